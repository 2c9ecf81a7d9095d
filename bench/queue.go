package bench

import (
	"cmp"
	"context"
	"fmt"
	"strconv"
	"sync"
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"

	"holdfast/bench/adapter"
	"holdfast/bench/format"
	"holdfast/bench/load"
	"holdfast/bench/sale"
	"holdfast/bench/visitors"
	"holdfast/client"
)

const (
	// ninetyWithinS is the time in which 90 % of the units must be taken.
	ninetyWithinS = 15
	// No hold expires within that time.
	queueHoldTTL = ninetyWithinS * time.Second
	// queueThink is the mean time from an active ticket to the order. It simulates a person.
	queueThink = 3500 * time.Millisecond
)

// queueSale is the queue scenario: visitors order through a waiting room, and three of four pay.
// The visitors determine the load, and the sale ends when the last unit is sold.
type queueSale struct {
	*workload
	cluster *adapter.Processes
	nodes   []*client.Client

	mu                sync.Mutex // guards the fields below
	result            *Result
	latency, refusals *hdrhistogram.Histogram
}

// runQueue runs the sale and fills in the result, except for the audit.
func runQueue(ctx context.Context, w *workload, r *Result) (err error) {
	cfg := w.cfg
	histogram := func() *hdrhistogram.Histogram { return hdrhistogram.New(64, int64(time.Hour), 3) }
	s := &queueSale{workload: w, result: r, latency: histogram(), refusals: histogram()}
	s.cluster = w.target.(*adapter.Processes)
	for _, n := range s.cluster.Nodes {
		c, err := client.New(client.Config{Addr: n.HTTP(), AdminAddr: n.Admin(), APIKey: s.cluster.APIKey, Timeout: time.Minute})
		if err != nil {
			return err
		}
		defer c.Close()
		s.nodes = append(s.nodes, c.Retrying(client.RetryPolicy{WaitForLeader: true}))
	}
	ttl := cmp.Or(cfg.holdTTL, queueHoldTTL)
	w.log.AddSKUs(sale.SKU{Name: w.skus[0], Stock: cfg.Units, LimitPerUser: 1, HoldTTL: ttl})
	crowd := visitors.New(visitors.Config{
		Clients: s.nodes, Visitors: cfg.Buyers, Callers: cfg.Clients, Seed: cfg.Seed, Order: s.order,
		Think: cmp.Or(cfg.queueThink, queueThink),
		SKU:   client.SKUSpec{SKU: w.skus[0], Stock: cfg.Units, LimitPerUser: 1, HoldTTLMS: ttl.Milliseconds(), Hot: true},
	})
	r.Reasons = make(map[string]int64)
	r.WarmupS = 0
	stop := s.showProgress(ctx, crowd)
	report, err := crowd.Run(ctx)
	stop()
	if err != nil {
		return err
	}
	if report.Moved+report.Stranded > 0 {
		w.log.Contradict("%d positions changed, and %d polls kept a user from idle stock", report.Moved, report.Stranded)
	}
	r.Queue = &report
	r.DurationS = report.DurationS
	r.AcceptedPerS = r.perSecond(r.Accepted)
	r.RefusedPerS = r.perSecond(r.Refused)
	r.Latency = load.PercentilesOf(s.latency)
	r.RefusedLatency = load.PercentilesOf(s.refusals)
	r.Thresholds = []ThresholdResult{
		{"unsold<1", float64(report.Unsold), report.Unsold == 0},
		{fmt.Sprintf("taken_90<=%ds", ninetyWithinS), report.NinetyS, report.NinetyS > 0 && report.NinetyS <= ninetyWithinS},
	}
	return nil
}

func (s *queueSale) showProgress(ctx context.Context, crowd *visitors.Crowd) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var loop sync.WaitGroup
	loop.Go(func() {
		for load.Sleep(ctx, 5*time.Second) {
			joined, polls, active := crowd.Status()
			s.cfg.Progress.Printf("%s joined, %s polls, %s active, %s orders",
				format.Commas(joined), format.Commas(polls), format.Commas(active), format.Commas(s.log.Accepted()))
		}
	})
	return func() {
		cancel()
		loop.Wait()
	}
}

// order is visitors.Config.Order. All orders of a visitor have one key.
func (s *queueSale) order(ctx context.Context, n int, ticket string) (accepted bool) {
	c := s.nodes[n%len(s.nodes)]
	start := time.Now()
	o := sale.Order{Key: s.prefix + strconv.Itoa(n), SKU: s.skus[0], User: visitors.User(n), Qty: 1}
	placed, err := c.PlaceOrder(ctx, o.Key, client.NewOrder{SKU: o.SKU, User: o.User, Ticket: ticket})
	reply := adapter.ReplyOfCall(placed.ID, err)
	switch reply.Reason {
	case "ticket_required", "ticket_not_active", "ticket_used":
		s.log.Contradict("the active ticket of %s was refused: %v", o.User, err)
	}
	s.log.Placed(o, reply)
	s.cluster.TrackIDs([]sale.Order{o}, []sale.Reply{reply})
	s.count(reply, time.Since(start))
	if err == nil && n%4 != 0 {
		s.pay(ctx, c, sale.Update{Order: o, ID: placed.ID, Step: sale.Pay, Payment: "pay-" + o.Key})
	}
	return err == nil
}

func (s *queueSale) pay(ctx context.Context, c *client.Client, u sale.Update) {
	switch _, err := c.Confirm(ctx, u.ID, client.Charge{PaymentID: u.Payment}); {
	case err == nil:
		s.log.Updated(u, sale.Accepted)
	case client.IsUnknown(err):
		s.log.Updated(u, sale.Unknown)
	}
}

func (s *queueSale) count(reply sale.Reply, took time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	// A call ends long before the histograms' limit.
	switch r := s.result; reply.Status {
	case sale.Accepted:
		r.Accepted++
		_ = s.latency.RecordValue(int64(took))
	case sale.Refused:
		r.Refused++
		r.Reasons[reply.Reason]++
		_ = s.refusals.RecordValue(int64(took))
	case sale.Failed:
		r.Errors++
	default:
		r.Unknown++
	}
}
