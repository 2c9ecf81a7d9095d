package e2e

import (
	"context"
	"flag"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"holdfast/bench/sale"
	"holdfast/client"
	"holdfast/cmd/holdfast/fleettest"
	"holdfast/cmd/holdfast/node/historytest"
	"holdfast/internal/testkit/longtest"
	"holdfast/internal/testkit/waittest"
)

var historyKills = flag.Int("historykills", 2, "how often TestHistoriesOfKilledLeaders kills or stops a leader")

const (
	readEvery      = 15 * time.Millisecond
	historyTimeout = 3 * time.Second
)

// historyRecorder records the calls of a fleet's loads, and its own reads through all nodes.
type historyRecorder struct {
	t        *testing.T
	recorder *historytest.Recorder
	specs    []historytest.Spec
	quit     chan struct{}
	once     sync.Once
	readers  sync.WaitGroup

	mu     sync.Mutex // guards the fields below
	calls  []fleettest.Op
	recent []string // order IDs
}

func newHistoryRecorder(t *testing.T) *historyRecorder {
	return &historyRecorder{t: t, recorder: historytest.NewRecorder(), quit: make(chan struct{})}
}

func (w *historyRecorder) observe(op fleettest.Op) {
	o := historytest.Op{
		Caller: op.Client, SKU: op.Order.SKU, Call: w.recorder.At(op.Start), Return: w.recorder.At(op.End), Result: historytest.ResultOf(op.Result),
	}
	switch op.Step {
	case 0:
		o.Kind = historytest.Place
		o.Key = op.Order.Key
		o.User = op.Order.User
		o.Qty = 1
	case sale.Pay:
		o.Kind = historytest.Confirm
		o.OrderID = op.ID
		o.Payment = op.Payment
	case sale.Cancel:
		o.Kind, o.OrderID = historytest.Cancel, op.ID
	}
	w.recorder.Ended(o, op.Err)
	w.mu.Lock()
	defer w.mu.Unlock()
	w.calls = append(w.calls, op)
	if op.Err == nil && op.Step == 0 {
		w.recent = append(w.recent[max(0, len(w.recent)-50):], op.Result.ID)
	}
}

// read starts one reader of orders and counters per node.
func (w *historyRecorder) read(f *fleettest.Fleet, skus []string) {
	for _, n := range f.Nodes {
		c := w.recorder.Client(n.Client)
		w.readers.Go(func() {
			tick := time.NewTicker(readEvery)
			defer tick.Stop()
			for i := 0; ; i++ {
				select {
				case <-tick.C:
					w.readOne(c, skus[i%len(skus)])
				case <-w.quit:
					return
				}
			}
		})
	}
	w.t.Cleanup(w.stop)
}

func (w *historyRecorder) readOne(c *historytest.Client, sku string) {
	ctx, cancel := context.WithTimeout(context.Background(), historyTimeout)
	defer cancel()
	w.mu.Lock()
	id := ""
	if len(w.recent) > 0 {
		id = w.recent[rand.IntN(len(w.recent))]
	}
	w.mu.Unlock()
	// The recorder keeps the results and errors.
	if id != "" && rand.IntN(2) == 0 {
		_, _ = c.Order(ctx, id)
		return
	}
	_, _ = c.SKU(ctx, sku)
}

func (w *historyRecorder) stop() {
	w.once.Do(func() { close(w.quit) })
	w.readers.Wait()
}

// check stops the readers, resolves unknown outcomes and checks linearizability.
func (w *historyRecorder) check(through *client.Client) {
	w.t.Helper()
	w.stop()
	ctx := waittest.Context(w.t)
	resolved := w.recorder.Resolve(ctx, w.t, w.recorder.Client(through), w.specs...)
	w.recorder.Check(w.t, waittest.Patience, w.specs...)
	w.t.Logf("%d calls without an answer were resolved", resolved)
}

// between returns the calls to a node that started and ended between two times.
func (w *historyRecorder) between(node string, from, to time.Time) (calls []fleettest.Op) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, op := range w.calls {
		if op.Node == node && op.Start.After(from) && op.End.Before(to) {
			calls = append(calls, op)
		}
	}
	return calls
}

// The history must stay linearizable while leaders are killed and paused.
func TestHistoriesOfKilledLeaders(t *testing.T) {
	longtest.Skip(t, wholeProcesses)
	t.Parallel()
	history := newHistoryRecorder(t)
	f := fleettest.Start(t, fleettest.Options{Observe: history.observe})
	skus, few := history.createSKUs(f, 3)
	load := f.Load(fleettest.LoadConfig{SKUs: skus, Clients: 9, Pace: 20 * time.Millisecond, Timeout: historyTimeout})
	scarce := f.Load(fleettest.LoadConfig{
		SKUs: []string{few}, Clients: 6, Pace: 20 * time.Millisecond, Timeout: historyTimeout, PayPercent: -1, CancelPercent: 98,
	})
	history.read(f, append([]string{few}, skus...))
	for round := range *historyKills {
		f.AwaitSales(skus, 5)
		leader, _ := f.BusiestLeader(skus)
		if round%2 == 0 {
			leader.Kill()
		} else {
			leader.Pause()
		}
		f.AwaitSales(skus, 5)
		if round%2 == 0 {
			leader.Restart()
		} else {
			leader.Resume()
		}
		f.AwaitSettled()
	}
	load.Stop()
	scarce.Stop()
	f.Audit()
	history.check(f.Nodes[0].Retrying)
}

// createSKUs creates SKUs with ample stock, and one scarce SKU.
func (w *historyRecorder) createSKUs(f *fleettest.Fleet, count int) (ample []string, scarce string) {
	const scarceStock = 6
	ample, scarce = f.CreateSKUs(count, ampleStock), f.CreateSKUs(1, scarceStock)[0]
	w.specs = []historytest.Spec{{SKU: scarce, Stock: scarceStock}}
	for _, sku := range ample {
		w.specs = append(w.specs, historytest.Spec{SKU: sku, Stock: ampleStock})
	}
	return ample, scarce
}
