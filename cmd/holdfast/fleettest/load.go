package fleettest

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"sort"
	"strconv"
	"sync"
	"time"

	"holdfast/bench/adapter"
	"holdfast/bench/load"
	"holdfast/bench/sale"
	"holdfast/client"
	"holdfast/internal/testkit/waittest"
)

// LoadConfig describes a group of clients. Only SKUs is required.
type LoadConfig struct {
	SKUs    []string      // each client orders one of them
	Clients int           // default 3 per SKU
	Pace    time.Duration // pause between a client's orders; default 10 ms
	Timeout time.Duration // of one call; default 1 minute
	// Percentages of the orders to pay and to cancel: 30 and 15 by default, none if negative.
	PayPercent, CancelPercent int
	Nodes                     []*Node // default all
	IncludeDown               bool    // also call nodes that are down or paused
}

// Op is one call. Its Step is 0 if it places the order.
type Op struct {
	sale.Update
	Client     int
	Node       string
	Start, End time.Time
	Result     client.Order // valid if Err is nil
	Err        error
}

// Load is a running group of clients.
type Load struct {
	// Cancel prevents new calls and does not wait for calls in flight.
	Cancel context.CancelFunc

	cfg     LoadConfig
	fleet   *Fleet
	clients sync.WaitGroup
}

// Load starts clients that send each call to a random node. They run until Stop or the end of the
// test.
func (f *Fleet) Load(cfg LoadConfig) *Load {
	if cfg.Nodes == nil {
		cfg.Nodes = f.Nodes
	}
	ctx, cancel := context.WithCancel(context.Background())
	l := &Load{Cancel: cancel, cfg: cfg, fleet: f}
	for i := range cmp.Or(cfg.Clients, 3*len(cfg.SKUs)) {
		l.clients.Go(func() { l.runClient(ctx, i) })
	}
	f.t.Cleanup(l.Stop)
	return l
}

// Stop prevents new calls and waits for the calls in flight.
func (l *Load) Stop() {
	l.Cancel()
	l.clients.Wait()
}

func (l *Load) runClient(ctx context.Context, number int) {
	sku := l.cfg.SKUs[number%len(l.cfg.SKUs)]
	pay := cmp.Or(l.cfg.PayPercent, 30)
	cancel := cmp.Or(l.cfg.CancelPercent, 15)
	for load.Sleep(ctx, cmp.Or(l.cfg.Pace, 10*time.Millisecond)) {
		n := strconv.FormatInt(l.fleet.lastKey.Add(1), 10)
		order := sale.Order{Key: "key-" + n, SKU: sku, User: "user-" + n, Qty: 1}
		op := Op{Update: sale.Update{Order: order, Payment: "pay-" + n}, Client: number}
		op.ID = l.retry(ctx, op).ID
		switch percent := rand.IntN(100); {
		case op.ID == "" || percent >= pay+cancel:
			continue
		case percent < pay:
			op.Step = sale.Pay
		default:
			op.Step = sale.Cancel
		}
		l.retry(ctx, op)
	}
}

// retry repeats a call while it is known not to have been executed, and logs the last reply. A
// refusal is final: a node may replay it (R4), which package historytest does not model.
func (l *Load) retry(ctx context.Context, op Op) sale.Reply {
	for start := time.Now(); ; {
		l.try(&op)
		final := client.IsRefused(op.Err) || !client.IsNotExecuted(op.Err)
		if final || !load.Sleep(ctx, 5*time.Millisecond+rand.N(30*time.Millisecond)) {
			break
		}
		if time.Since(start) > waittest.Patience {
			l.fleet.t.Errorf("gave up on a call: %+v", op)
			break
		}
	}
	return l.fleet.logReply(&op)
}

func (l *Load) try(op *Op) {
	nodes := l.cfg.Nodes
	if !l.cfg.IncludeDown {
		nodes = liveNodes(nodes)
	}
	if len(nodes) == 0 {
		op.Err = &client.NoResponseError{Err: errors.New("no node is up")}
		return
	}
	n := pick(nodes)
	ctx, cancel := context.WithTimeout(context.Background(), cmp.Or(l.cfg.Timeout, time.Minute))
	defer cancel()
	uptime := n.uptime.Load()
	op.Node = n.ID
	op.Start = time.Now()
	l.fleet.Stats.begin(op)
	op.send(ctx, n.Client)
	op.End = time.Now()
	l.fleet.Stats.end(op, uptime != nil && uptime == n.uptime.Load())
	if observe := l.fleet.opts.Observe; observe != nil {
		observe(*op)
	}
}

func pick(nodes []*Node) *Node { return nodes[rand.IntN(len(nodes))] }

func (op *Op) send(ctx context.Context, c *client.Client) {
	switch op.Step {
	case sale.Pay:
		op.Result, op.Err = c.Confirm(ctx, op.ID, client.Charge{PaymentID: op.Payment})
	case sale.Cancel:
		op.Result, op.Err = c.Cancel(ctx, op.ID, "")
	default:
		placed, err := c.PlaceOrder(ctx, op.Order.Key, client.NewOrder{SKU: op.Order.SKU, User: op.Order.User})
		op.Result = placed.Order
		op.Err = err
	}
}

var wantState = map[sale.Step]string{0: "held", sale.Pay: "confirmed", sale.Cancel: "cancelled"}

func (f *Fleet) logReply(op *Op) sale.Reply {
	r := adapter.ReplyOfCall(op.Result.ID, op.Err)
	wrongRefusal := r.Status == sale.Refused && r.Reason != "sold_out" && r.Reason != "sold_out_pending"
	otherOrder := op.Step != 0 && r.ID != op.ID
	wrongOrder := r.Status == sale.Accepted && (op.Result.State != wantState[op.Step] || otherOrder)
	if wrongRefusal || wrongOrder {
		f.log.Contradict("unexpected reply: %+v", *op)
	}
	if op.Step == 0 {
		f.log.Placed(op.Order, r)
	} else {
		f.log.Updated(op.Update, r.Status)
	}
	return r
}

// ResponseKind groups responses for counting.
type ResponseKind struct {
	Live   bool // the node was neither killed nor paused during the call
	Status int  // HTTP status; 0 without a response
	Code   string
}

// Unexpected reports whether a live node did not respond, or returned a 5xx other than 503.
func (k ResponseKind) Unexpected() bool {
	return k.Live && (k.Status == 0 || (k.Status >= 500 && k.Status != http.StatusServiceUnavailable))
}

// AcceptedOrder is an order whose acceptance a client received.
type AcceptedOrder struct {
	sale.Order
	ID string
	At time.Time
}

// Stats describes the availability that the clients saw. It is safe for concurrent use.
type Stats struct {
	mu        sync.Mutex
	inFlight  map[*Op]bool
	responses map[ResponseKind]int
	accepted  map[string][]AcceptedOrder // by SKU, oldest first
	unknown   []Op                       // calls that Fleet.Resolve must resolve
	slowest   time.Duration              // of the successful calls to live nodes
}

func newStats() *Stats {
	return &Stats{
		inFlight: make(map[*Op]bool), responses: make(map[ResponseKind]int), accepted: make(map[string][]AcceptedOrder),
	}
}

func (s *Stats) begin(op *Op) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.inFlight[op] = true
}

func (s *Stats) end(op *Op, live bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.inFlight, op)
	kind := ResponseKind{Live: live}
	if p, ok := errors.AsType[*client.Problem](op.Err); ok {
		kind.Status = p.Status
		kind.Code = p.Code
	} else if op.Err == nil {
		kind.Status = http.StatusOK
	}
	s.responses[kind]++
	if client.IsUnknown(op.Err) {
		s.unknown = append(s.unknown, *op)
	}
	if op.Err == nil && live {
		s.slowest = max(s.slowest, op.End.Sub(op.Start))
	}
	if sku := op.Order.SKU; op.Err == nil && op.Step == 0 {
		s.accepted[sku] = append(s.accepted[sku], AcceptedOrder{op.Order, op.Result.ID, time.Now()})
	}
}

// Responses returns the number of calls by response.
func (s *Stats) Responses() map[ResponseKind]int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return maps.Clone(s.responses)
}

// AcceptedSince returns the orders of a SKU that were accepted after a time, oldest first.
func (s *Stats) AcceptedSince(sku string, since time.Time) []AcceptedOrder {
	s.mu.Lock()
	defer s.mu.Unlock()
	all := s.accepted[sku]
	return all[sort.Search(len(all), func(i int) bool { return all[i].At.After(since) }):]
}

// LongestGap returns the longest time without an accepted order for any one of the SKUs.
func (s *Stats) LongestGap(skus []string, since time.Time) (longest time.Duration) {
	for _, sku := range skus {
		last := since
		for _, o := range s.AcceptedSince(sku, since) {
			longest = max(longest, o.At.Sub(last))
			last = o.At
		}
		longest = max(longest, time.Since(last))
	}
	return longest.Round(time.Millisecond)
}

// String summarizes the responses and the calls in flight.
func (s *Stats) String() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	oldest := make(map[string]time.Duration)
	for op := range s.inFlight {
		route := op.Order.SKU + "@" + op.Node
		oldest[route] = max(oldest[route], time.Since(op.Start))
	}
	return fmt.Sprintf("responses %+v, slowest %v, oldest calls in flight %v", s.responses, s.slowest, oldest)
}

// AwaitSales waits until each SKU has accepted the given number of further orders.
func (f *Fleet) AwaitSales(skus []string, orders int) {
	f.t.Helper()
	start := time.Now()
	f.Await("every SKU sells", func() error {
		for _, sku := range skus {
			if n := len(f.Stats.AcceptedSince(sku, start)); n < orders {
				return fmt.Errorf("%d orders of %s; %v", n, sku, f.Stats)
			}
		}
		return nil
	})
}
