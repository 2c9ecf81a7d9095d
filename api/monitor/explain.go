package monitor

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"holdfast/api/monitor/explain"
	"holdfast/api/monitor/watch"
	"holdfast/cluster/meta"
	"holdfast/cluster/peer"
	"holdfast/stock"
	"holdfast/storage/feed"
)

const (
	// maxEvents is the number of events in an explanation. The newest are kept. The limit bounds
	// the response for a user who ordered in a loop.
	maxEvents = 500
	// feedCatchUp limits the wait for events that are applied but not yet readable. They normally
	// become readable within the feed's write delay.
	feedCatchUp = 500 * time.Millisecond
	// shortageTimeout limits the search for a shortage, which decodes all events of the SKU and
	// only adds context.
	shortageTimeout = 2 * time.Second
)

// RecordRefusals records, for Explain, that one order of each user was not accepted.
func (m *Monitor) RecordRefusals(sku string, users []string, code string, at stock.Time) {
	m.refusals.add(sku, users, code, at)
}

type evidenceRequest struct {
	explain.Query
	Shard uint32
	// SoldOutAt, if set, requests the shortage at that time instead of the orders and refusals.
	SoldOutAt stock.Time
	// Carts, if set, requests the events of these orders in all shards that the node leads.
	Carts []string `json:",omitempty"`
	// Budget limits the scan, including the wait for other scans.
	Budget time.Duration
}

// evidence is what one node has recorded about a query.
type evidence struct {
	Refusals      []explain.Fact
	RefusalsSince stock.Time
	Events        []locatedFact
	// Scanned means that the node has read its feed of the shard to the end.
	Scanned  bool
	Coverage feed.Coverage
	Leads    bool
	Disabled bool
}

type locatedFact struct {
	explain.Fact
	Position feed.Position
}

// Explain queries all nodes, and returns before the deadline of ctx with the facts it has by then.
func (m *Monitor) Explain(ctx context.Context, q explain.Query) *explain.Explanation {
	partition := stock.PartitionOf(q.SKU)
	if id, ok := stock.ParseOrderID(q.Order); ok {
		partition = id.Partition
	}
	req := evidenceRequest{Query: q, Shard: m.cfg.Gateway.ShardOf(partition)}
	var nodes, reachable []string
	for _, n := range m.cfg.Members.Nodes() {
		nodes = append(nodes, n.Node)
		if n.Reachable {
			reachable = append(reachable, n.Node)
		}
	}
	all := m.gather(ctx, reachable, req)
	e, source := combine(q, nodes, all)
	m.addCartRows(ctx, reachable, e)
	if at := e.SoldOutAt(); !at.IsZero() && source != "" {
		req.SoldOutAt = stock.TimeOf(at)
		ctx, cancel := context.WithTimeout(ctx, shortageTimeout)
		defer cancel()
		// A gap after the depletion could hide the replenishment.
		if r := m.gather(ctx, []string{source}, req)[source]; r.Scanned && len(r.Events) > 0 &&
			completeFrom(all[source].Coverage) <= stock.TimeOf(r.Events[0].At.Time) {
			for _, f := range r.Events {
				e.Shortage = append(e.Shortage, f.Fact)
			}
		}
	}
	return e.Explain(time.Now())
}

// gather gives the scans half of the time until the deadline, and the responses another tenth.
func (m *Monitor) gather(ctx context.Context, nodes []string, req evidenceRequest) map[string]evidence {
	deadline, _ := ctx.Deadline()
	req.Budget = time.Until(deadline) / 2
	return peer.CallAll(ctx, nodes, req.Budget*6/5, func(ctx context.Context, node string) (evidence, error) {
		if node == m.cfg.NodeID {
			return m.localEvidence(ctx, node, req)
		}
		return evidenceMethod.Call(ctx, m.cfg.Port.Call, node, m.cfg.Members.AddressOf(node), req)
	})
}

// completeFrom returns the time from which no event is missing.
func completeFrom(c feed.Coverage) stock.Time {
	if c.Complete {
		return 0
	}
	return cmp.Or(c.Since, math.MaxInt64)
}

// combine merges the evidence of the nodes. source is the node whose feed reaches back furthest,
// or "".
func combine(q explain.Query, nodes []string, all map[string]evidence) (e *explain.Evidence, source string) {
	e = &explain.Evidence{Query: q}
	events := make(map[feed.Position]explain.Fact)
	var refusalsSince stock.Time
	var best feed.Coverage
	var current, disabled bool
	for _, node := range nodes {
		r, ok := all[node]
		if !ok {
			e.Unreachable = append(e.Unreachable, node)
			continue
		}
		for _, f := range r.Refusals {
			f.Node = node
			e.Refusals = append(e.Refusals, f)
		}
		for _, f := range r.Events {
			events[f.Position] = f.Fact
		}
		refusalsSince = max(refusalsSince, r.RefusalsSince)
		if r.Scanned && r.Leads {
			current = true
		}
		if r.Disabled {
			disabled = true
		}
		if r.Scanned && (source == "" || completeFrom(r.Coverage) < completeFrom(best)) {
			source = node
			best = r.Coverage
		}
	}
	positions := slices.SortedFunc(maps.Keys(events), feed.Position.Compare)
	for _, p := range positions[max(0, len(positions)-maxEvents):] {
		e.Events = append(e.Events, events[p])
	}
	e.RefusalsSince = refusalsSince.Std()
	warn := func(applies bool, format string, args ...any) {
		if applies {
			e.Warnings = append(e.Warnings, fmt.Sprintf(format, args...))
		}
	}
	warn(len(positions) > maxEvents, "Only the newest %d events are considered.", maxEvents)
	switch {
	case source == "" && disabled:
		warn(true, "Accepted orders are missing: the change feed is disabled (--feed-bytes 0).")
	case source == "":
		warn(true, "Accepted orders may be missing: no replica has read its change feed to the end. Retry with a longer timeout.")
	default:
		warn(!current, "The latest events may be missing: the shard's leader has not read its change feed to the end.")
		warn(!best.Complete && best.Since == 0, "Accepted orders may be missing: the change feed ends with a gap.")
		warn(!best.Complete && best.Since != 0, "Events before %s UTC may be missing: the change feed was trimmed or has a gap.",
			best.Since.Std().UTC().Format(time.DateTime))
	}
	return e, source
}

func (m *Monitor) localEvidence(ctx context.Context, _ string, req evidenceRequest) (e evidence, _ error) {
	ctx, cancel := context.WithTimeout(ctx, req.Budget)
	defer cancel()
	if len(req.Carts) > 0 {
		return m.localCartRows(ctx, req), nil
	}
	e.RefusalsSince, _ = m.refusals.completeness()
	text := req.User
	visit := e.ordersOf(req.Query)
	switch {
	case req.SoldOutAt != 0:
		text = req.SKU
		visit = e.shortageAt(req.SKU, req.SoldOutAt)
	case req.Key != "":
		text = m.userOfKey(ctx, req)
	case req.Order == "":
		e.Refusals, e.RefusalsSince = m.refusals.find(req.SKU, req.User)
	}
	leader, _, _ := m.cfg.Members.Leader(req.Shard)
	var err error
	e.Coverage, err = m.scan(ctx, req.Shard, text, visit)
	e.Scanned = err == nil
	e.Leads = leader == m.cfg.NodeID
	e.Disabled = errors.Is(err, feed.ErrDisabled)
	return e, nil
}

// userOfKey returns the text for a scan that finds all events of the orders with a key. Only an
// order's first event has the key, but all have the user.
func (m *Monitor) userOfKey(ctx context.Context, req evidenceRequest) string {
	text := req.Key
	found := false
	_, err := m.scan(ctx, req.Shard, req.Key, func(e *stock.Event) bool {
		if e.Key == req.Key && e.SKU == req.SKU {
			if found && e.User != text {
				text = req.SKU
				return false
			}
			text = strings.Clone(e.User)
			found = true
		}
		return true
	})
	if err != nil {
		return req.SKU
	}
	return text
}

// scan visits the events of a local replica. One scan runs at a time, so queries use at most one
// core.
func (m *Monitor) scan(ctx context.Context, shard uint32, text string, visit func(*stock.Event) bool) (feed.Coverage, error) {
	bounds, err := m.cfg.Feed.Bounds(shard)
	err = cmp.Or(err, m.cfg.Fault(shard))
	if err != nil {
		return feed.Coverage{}, err
	}
	waiting, cancel := context.WithTimeout(ctx, feedCatchUp)
	defer cancel()
	behind := m.cfg.Feed.Wait(waiting, map[uint32]feed.Position{shard: {Index: bounds.End.Index - 1}})
	select {
	case m.scanning <- struct{}{}:
		defer func() { <-m.scanning }()
	case <-ctx.Done():
		return feed.Coverage{}, ctx.Err()
	}
	coverage, err := m.cfg.Feed.Scan(ctx, shard, text, visit)
	return coverage, errors.Join(err, behind)
}

// ordersOf returns a visitor that collects the events of the orders that q selects.
func (e *evidence) ordersOf(q explain.Query) func(*stock.Event) bool {
	// Callers can use the same key, and a key can be used again after its retention.
	var orders []stock.OrderID
	if id, ok := stock.ParseOrderID(q.Order); ok {
		orders = append(orders, id)
	}
	return func(event *stock.Event) bool {
		if q.Key != "" && event.Key == q.Key && event.SKU == q.SKU {
			orders = appendNewest(orders, maxEvents, event.Order)
		}
		// The refund of an order that has left memory has no user, so it is found by its order.
		ofUser := q.Order == "" && q.User != "" && event.User == q.User && event.SKU == q.SKU
		if ofUser && !slices.Contains(orders, event.Order) {
			orders = appendNewest(orders, maxEvents, event.Order)
		}
		if event.Order.Counter != 0 && slices.Contains(orders, event.Order) {
			e.Events = appendNewest(e.Events, maxEvents+1, factOf(event))
		}
		return true
	}
}

// shortageAt returns a visitor that keeps the last depletion up to a time, and its replenishment.
func (e *evidence) shortageAt(sku string, at stock.Time) func(*stock.Event) bool {
	return func(event *stock.Event) bool {
		switch {
		case event.Time > at && len(e.Events) != 1:
			return false
		case event.SKUDeleted: // These units were not on sale.
		case event.Type == stock.EventDepleted && event.SKU == sku:
			e.Events = append(e.Events[:0], factOf(event))
		case event.Type == stock.EventReplenished && event.SKU == sku && len(e.Events) == 1:
			e.Events = append(e.Events, factOf(event))
		}
		return true
	}
}

// factOf copies the strings, which share the memory of a whole log entry.
func factOf(e *stock.Event) locatedFact {
	f := explain.Fact{At: meta.Timestamp{Time: e.Time.Std()}, Type: e.Type.String(), SKU: strings.Clone(e.SKU)}
	if e.Order.Counter != 0 {
		f.Order = e.Order.String()
		f.User = strings.Clone(e.User)
		f.Qty = e.Qty
		f.PaymentID = strings.Clone(e.PaymentID)
		f.Reason = strings.Clone(e.Reason)
		f.Late = e.Late
		f.Owner = strings.Clone(e.Owner)
		f.Score = e.Score
		f.Won = e.Won
		f.Wave = strings.Clone(e.Wave)
		f.Incentive = e.Incentive
	}
	if link := e.Link; link.Cart != (stock.OrderID{}) {
		f.CartID = link.Cart.String()
		f.CartRows = link.Rows
		f.Revision = link.Revision
	}
	if e.Type.Has(stock.FieldExpiresAt) {
		f.ExpiresAt = timestamp(e.ExpiresAt)
	}
	return locatedFact{f, feed.Position{Index: e.Index, Number: e.Number, Seq: e.Seq}}
}

// The recent orders of a watched SKU are a sample from the newest log entries. It is small because
// every poll reads it.
const (
	recentOrders       = 2
	recentOrderEntries = 64
	recentOrderEvents  = 256
)

// sampleOrders updates s.orders, at most once a second.
func (m *Monitor) sampleOrders(ctx context.Context, s *trackedSKU, now time.Time) {
	shard := m.cfg.Gateway.ShardOf(stock.PartitionOf(s.name))
	bounds, err := m.cfg.Feed.Bounds(shard)
	m.mu.Lock()
	due := err == nil && s.ordersAt != now.Unix()
	s.ordersAt = now.Unix()
	m.mu.Unlock()
	if !due {
		return
	}
	from := feed.Position{Index: max(bounds.Recent.Index, max(bounds.End.Index, recentOrderEntries)-recentOrderEntries)}
	page, err := m.cfg.Feed.Read(ctx, feed.Query{
		Shard: shard, From: from, Limit: recentOrderEvents, SKU: s.name, Types: stock.EventTypesOf("order"),
	})
	if err != nil || len(page.Events) == 0 {
		return // The last sample stays.
	}
	var orders []watch.Event
	for _, e := range page.Events[max(0, len(page.Events)-recentOrders):] {
		f := factOf(&e)
		orders = append(orders, watch.Event{At: f.At, Type: f.Type, SKU: s.name, Order: f.Order, User: f.User})
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	s.orders = orders
}
