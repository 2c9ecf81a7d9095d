package historytest

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"holdfast/client"
)

// Recorder collects the calls of its clients. It is safe for concurrent use.
type Recorder struct {
	started time.Time

	mu      sync.Mutex // guards the fields below
	ops     []Op
	skus    map[string]string // by order id
	callers int
}

// NewRecorder starts a recording.
func NewRecorder() *Recorder { return &Recorder{started: time.Now(), skus: make(map[string]string)} }

// Client is an API client that records its calls.
type Client struct {
	c      *client.Client
	r      *Recorder
	caller int
}

// Client wraps c. A call and its automatic retries are recorded as one call.
func (r *Recorder) Client(c *client.Client) *Client {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.callers++
	return &Client{c, r, r.callers - 1}
}

// PlaceOrder places an order.
func (c *Client) PlaceOrder(ctx context.Context, key string, o client.NewOrder) (client.Placed, error) {
	op := c.begin(Op{Kind: Place, SKU: o.SKU, Key: key, User: o.User, Qty: max(o.Qty, 1)})
	p, err := c.c.PlaceOrder(ctx, key, o)
	op.Result = ResultOf(p.Order)
	op.Result.Replayed = p.Replayed && p.Attempts < 2 // a retry may replay its own first attempt
	c.end(op, err)
	return p, err
}

// Confirm records a payment.
func (c *Client) Confirm(ctx context.Context, id, payment string) (client.Order, error) {
	op := c.begin(Op{Kind: Confirm, OrderID: id, Payment: payment})
	o, err := c.c.Confirm(ctx, id, client.Charge{PaymentID: payment})
	op.Result = ResultOf(o)
	c.end(op, err)
	return o, err
}

// Cancel cancels an order.
func (c *Client) Cancel(ctx context.Context, id string) (client.Order, error) {
	op := c.begin(Op{Kind: Cancel, OrderID: id})
	o, err := c.c.Cancel(ctx, id, "")
	op.Result = ResultOf(o)
	c.end(op, err)
	return o, err
}

// Order reads an order.
func (c *Client) Order(ctx context.Context, id string) (client.Order, error) {
	op := c.begin(Op{Kind: ReadOrder, OrderID: id})
	o, err := c.c.Order(ctx, id)
	op.Result = ResultOf(o)
	c.end(op, err)
	return o, err
}

// Fence makes the outcome of a key definite.
func (c *Client) Fence(ctx context.Context, sku, key string) (client.Outcome, error) {
	op := c.begin(Op{Kind: Fence, SKU: sku, Key: key})
	o, err := c.c.Fence(ctx, sku, key)
	op.Result = Result{State: o.Outcome}
	if o.Outcome != client.Fenced && o.Order != nil {
		op.Result = ResultOf(*o.Order)
	}
	c.end(op, err)
	return o, err
}

// SKU reads the counters.
func (c *Client) SKU(ctx context.Context, sku string) (client.SKU, error) {
	op := c.begin(Op{Kind: ReadSKU, SKU: sku})
	s, err := c.c.SKU(ctx, sku)
	op.Result = Result{Stock: s.Stock, Available: s.Available, Held: s.Held, Sold: s.Sold, Version: s.AsOfIndex}
	c.end(op, err)
	return s, err
}

// ResultOf converts an order in a reply.
func ResultOf(o client.Order) Result {
	return Result{OrderID: o.ID, State: o.State, Payment: o.PaymentID, Version: o.AsOfIndex}
}

func (c *Client) begin(o Op) Op {
	o.Caller = c.caller
	o.Call = c.r.At(time.Now())
	return o
}

func (c *Client) end(o Op, err error) {
	o.Return = c.r.At(time.Now())
	c.r.Ended(o, err)
}

// At converts a time for Op.Call and Op.Return.
func (r *Recorder) At(moment time.Time) int64 { return int64(moment.Sub(r.started)) }

// Ended records a finished call. An error of package client replaces the call's result.
func (r *Recorder) Ended(o Op, err error) {
	if err != nil {
		problem, replied := errors.AsType[*client.Problem](err)
		switch {
		case client.IsUnknown(err) && !o.Kind.IsRead():
			o.Return = Never
			o.Result = Result{Code: Unknown}
		case client.IsRefused(err) && replied:
			o.Result = refusalResult(problem)
		default:
			return
		}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if o.SKU != "" && o.Result.OrderID != "" {
		r.skus[o.Result.OrderID] = o.SKU
	}
	r.ops = append(r.ops, o)
}

// refusalResult keeps only the details that the model checks.
func refusalResult(p *client.Problem) Result {
	a := Result{Code: p.Code, State: p.State}
	switch p.Code {
	case "insufficient_stock":
		a.Available = p.Available
	case "sold_out_pending":
		a.Held = p.Held
	case "limit_exceeded":
		a.Used = p.Used
	}
	return a
}

// Check checks the history of every SKU, with a timeout for each. An empty history fails.
func (r *Recorder) Check(t testing.TB, timeout time.Duration, specs ...Spec) {
	t.Helper()
	r.mu.Lock()
	defer r.mu.Unlock()
	all := make(map[string][]Op)
	for _, o := range r.ops {
		o.SKU = cmp.Or(o.SKU, r.skus[cmp.Or(o.OrderID, o.Result.OrderID)])
		all[o.SKU] = append(all[o.SKU], o)
	}
	for _, spec := range specs {
		ops := all[spec.SKU]
		delete(all, spec.SKU)
		if len(ops) == 0 {
			t.Errorf("%s has no history", spec.SKU)
		} else if err := Check(spec, ops, timeout); err != nil {
			t.Error(err)
		}
	}
	for _, sku := range slices.Sorted(maps.Keys(all)) {
		t.Errorf("%d calls belong to the unchecked SKU %q, such as %s", len(all[sku]), sku, &all[sku][0])
	}
}

// Resolve reads the order or fences the key of every call without a reply, which keeps the search
// short. It then reads all counters, and returns the number of resolved calls.
func (r *Recorder) Resolve(ctx context.Context, t testing.TB, c *Client, specs ...Spec) int {
	t.Helper()
	r.mu.Lock()
	unknown := slices.DeleteFunc(slices.Clone(r.ops), func(o Op) bool { return !o.Result.unknown() })
	r.mu.Unlock()
	var all sync.WaitGroup
	for part := range slices.Chunk(unknown, len(unknown)/8+1) {
		all.Go(func() {
			for _, o := range part {
				var err error
				if o.OrderID != "" {
					_, err = c.Order(ctx, o.OrderID)
				} else {
					_, err = c.Fence(ctx, o.SKU, o.Key)
				}
				if err != nil {
					t.Errorf("resolve %s: %v", &o, err)
				}
			}
		})
	}
	all.Wait()
	for _, spec := range specs {
		if _, err := c.SKU(ctx, spec.SKU); err != nil {
			t.Errorf("%s at the end: %v", spec.SKU, err)
		}
	}
	return len(unknown)
}

// Traders is a closed-loop workload that places, pays, cancels and reads orders.
type Traders struct {
	// Each call uses a random client and SKU.
	Clients []*Client
	Specs   []Spec
	// Each of the Workers makes at most one call per Pace.
	Workers int
	Pace    time.Duration
	// Patience is the timeout of a call.
	Patience time.Duration
	Seed     uint64
	// Prefix makes the keys unique across runs.
	Prefix string

	mu      sync.Mutex // guards the fields below
	calls   int
	refused map[string]int
}

// Run sends calls until ctx ends, and waits for their replies.
func (tr *Traders) Run(ctx context.Context) {
	tr.mu.Lock()
	tr.refused = make(map[string]int)
	tr.mu.Unlock()
	var all sync.WaitGroup
	for w := range tr.Workers {
		all.Go(func() {
			t := &trader{tr: tr, name: fmt.Sprint(tr.Prefix, w), rng: rand.New(rand.NewPCG(tr.Seed, uint64(w)))}
			tick := time.NewTicker(tr.Pace)
			defer tick.Stop()
			for i := 0; ctx.Err() == nil; i++ {
				t.trade(i)
				select {
				case <-tick.C:
				case <-ctx.Done():
				}
			}
		})
	}
	all.Wait()
}

// trader is one worker.
type trader struct {
	tr   *Traders
	name string
	rng  *rand.Rand
	open []client.Order
}

func (t *trader) trade(i int) {
	ctx, cancel := context.WithTimeout(context.Background(), t.tr.Patience)
	defer cancel()
	c := t.tr.Clients[t.rng.IntN(len(t.tr.Clients))]
	spec := t.tr.Specs[t.rng.IntN(len(t.tr.Specs))]
	what := t.rng.IntN(100)
	switch {
	case what < 10:
		_, err := c.SKU(ctx, spec.SKU)
		t.tr.count(err)
	case what < 55 || len(t.open) == 0:
		key := fmt.Sprintf("%s-%d", t.name, i)
		user := t.name
		if spec.LimitPerUser == 0 {
			user = key
		}
		p, err := c.PlaceOrder(ctx, key, client.NewOrder{SKU: spec.SKU, User: user})
		t.tr.count(err)
		if err == nil {
			t.open = append(t.open, p.Order)
		}
	default:
		t.settle(ctx, c, what)
	}
}

// settle reads, pays or cancels an order. It sometimes keeps a settled order for another call.
func (t *trader) settle(ctx context.Context, c *Client, what int) {
	at := t.rng.IntN(len(t.open))
	o := t.open[at]
	var err error
	switch {
	case what < 65:
		_, err = c.Order(ctx, o.ID)
	case what < 73:
		_, err = c.Confirm(ctx, o.ID, "pay-"+o.ID)
	default:
		_, err = c.Cancel(ctx, o.ID)
	}
	t.tr.count(err)
	if what >= 65 && t.rng.IntN(3) > 0 {
		t.open = append(t.open[:at], t.open[at+1:]...)
	}
}

func (tr *Traders) count(err error) {
	tr.mu.Lock()
	defer tr.mu.Unlock()
	tr.calls++
	if err != nil {
		tr.refused[cmp.Or(client.CodeOf(err), "no answer")]++
	}
}

// Refused returns the number of calls, and the failed calls by code or under "no answer".
func (tr *Traders) Refused() (calls int, codes map[string]int) {
	tr.mu.Lock()
	defer tr.mu.Unlock()
	return tr.calls, maps.Clone(tr.refused)
}
