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
	// maxLines bounds the lines in the events from one node, so that they fit into a frame.
	maxLines = 3000
	// feedCatchUp limits the wait for events that are applied but not yet readable. They normally
	// become readable within the feed's write delay.
	feedCatchUp = 500 * time.Millisecond
	// shortageTimeout limits the search for a shortage, which decodes all events of the SKU and
	// only adds context.
	shortageTimeout = 2 * time.Second
)

var onlyNewestEvents = fmt.Sprintf("Only the newest %d events are considered.", maxEvents)

// RecordRefusals records, for Explain, that one order of each user was not accepted.
func (m *Monitor) RecordRefusals(sku string, users []string, code string, at stock.Time) {
	m.refusals.add(sku, users, code, at)
}

type evidenceRequest struct {
	explain.Query
	Shard uint32
	// SoldOutAt, if set, requests the shortage at that time instead of the orders and refusals.
	SoldOutAt stock.Time
	// OnlyOrders omits the refusals, which do not depend on the shard.
	OnlyOrders bool `json:",omitempty"`
	// Budget limits the scan, including the wait for other scans.
	Budget time.Duration
}

// evidence is what one node has recorded about a query.
type evidence struct {
	Refusals      []explain.Fact
	RefusalsSince stock.Time
	Events        []locatedFact
	// Scanned means that the node has read its feed of the shard to the end.
	Scanned   bool
	Coverage  feed.Coverage
	Leads     bool
	Disabled  bool
	NoReplica bool `json:",omitempty"`
	// Coordinators has the partitions of the user's orders in the SKU's stock.changed events.
	Coordinators []stock.Partition `json:",omitempty"`
	// Trimmed is set if older events were left out because of maxLines.
	Trimmed bool `json:",omitempty"`
}

type locatedFact struct {
	explain.Fact
	Position feed.Position
	// Numbers has the Number of each line, which the JSON of a fact omits.
	Numbers []uint32      `json:",omitempty"`
	id      stock.OrderID // only on the node that has read the event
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
	if q.Order == "" {
		m.addOtherShards(ctx, slices.Sorted(maps.Keys(all)), e, m.otherShards(req.Shard, e, all))
	} else {
		e.LacksOrder = !anyReplica(all)
	}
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
	var current, disabled, trimmed bool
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
			for i := range min(len(f.Lines), len(f.Numbers)) {
				f.Lines[i].Number = f.Numbers[i]
			}
			events[f.Position] = f.Fact
		}
		refusalsSince = max(refusalsSince, r.RefusalsSince)
		if r.Scanned && r.Leads {
			current = true
		}
		disabled = disabled || r.Disabled
		trimmed = trimmed || r.Trimmed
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
	warn(len(positions) > maxEvents, "%s", onlyNewestEvents)
	warn(trimmed, "Only the newest events with %d lines are considered.", maxLines)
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
	e.RefusalsSince, _ = m.refusals.completeness()
	text := req.User
	visit := e.ordersOf(req.Query)
	switch {
	case req.SoldOutAt != 0:
		text = req.SKU
		visit = e.shortageAt(req.SKU, req.SoldOutAt)
	case req.Key != "":
		text = m.userOfKey(ctx, req)
	case req.Order == "" && !req.OnlyOrders:
		e.Refusals, e.RefusalsSince = m.refusals.find(req.SKU, req.User)
	}
	leader, _, _ := m.cfg.Members.Leader(req.Shard)
	var err error
	e.Coverage, err = m.scan(ctx, req.Shard, text, visit)
	e.Scanned = err == nil
	e.Leads = leader == m.cfg.NodeID
	e.Disabled = errors.Is(err, feed.ErrDisabled)
	e.NoReplica = errors.Is(err, feed.ErrNoShard)
	e.trimLines()
	return e, nil
}

func (e *evidence) trimLines() {
	lines := 0
	for i := len(e.Events) - 1; i >= 0; i-- {
		lines += len(e.Events[i].Lines)
		if lines > maxLines {
			e.Events = e.Events[i+1:]
			e.Trimmed = true
			return
		}
	}
}

// userOfKey returns the text for a scan that finds all events of the orders with a key. Only an
// order's first event has the key, but all have the user.
func (m *Monitor) userOfKey(ctx context.Context, req evidenceRequest) string {
	s := keySearch{key: req.Key, text: req.Key}
	_, err := m.scan(ctx, req.Shard, req.Key, s.visit)
	if err != nil {
		return req.SKU
	}
	return s.text
}

type keySearch struct {
	key, text string
	found     bool
}

// visit selects all events if several users have the key. The SKU's name would miss the returns of
// an order's other lines.
func (s *keySearch) visit(e *stock.Event) bool {
	if e.Key != s.key {
		return true
	}
	if s.found && e.User != s.text {
		s.text = ""
		return false
	}
	s.text = strings.Clone(e.User)
	s.found = true
	return true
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
		f.Total = optionalAmount(e.Total)
		f.PaidAmount = optionalAmount(e.PaidAmount)
		if e.Type == stock.EventRefundDue || e.Type == stock.EventRefunded {
			f.PaidAmount = optionalAmount(e.Amount)
		}
		f.RefundAmount = optionalAmount(e.RefundAmount)
		f.Late = e.Late
		f.Owner = strings.Clone(e.Owner)
		f.Score = e.Score
		f.Won = e.Won
		f.Wave = strings.Clone(e.Wave)
		f.Incentive = e.Incentive
	}
	if e.Type.Has(stock.FieldExpiresAt) {
		f.ExpiresAt = timestamp(e.ExpiresAt)
	}
	located := locatedFact{Fact: f, Position: feed.Position{Index: e.Index, Number: e.Number, Seq: e.Seq}, id: e.Order}
	special := func(line stock.EventLine) bool { return line.SKU != e.SKU || line.Variant != "" || line.Ref != "" }
	if !slices.ContainsFunc(e.Lines, special) {
		return located
	}
	located.Revision = e.Revision
	for _, line := range e.Lines {
		located.Numbers = append(located.Numbers, line.Number)
		located.Lines = append(located.Lines, explain.Line{
			SKU: strings.Clone(line.SKU), Variant: strings.Clone(line.Variant), Ref: strings.Clone(line.Ref), Qty: line.Qty,
			Kind: line.Kind.String(),
		})
	}
	return located
}

func optionalAmount(a stock.Amount) *int64 {
	if !a.Present() {
		return nil
	}
	return new(a.Value())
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
	m.mu.Lock()
	due := s.ordersAt != now.Unix()
	s.ordersAt = now.Unix()
	m.mu.Unlock()
	if !due {
		return
	}
	types := stock.EventTypesOf("order")
	events := m.recentEvents(ctx, s.name, stock.PartitionOf(s.name), types|1<<stock.EventStockChanged)
	ofOtherSKU := func(e stock.Event) bool { return e.Type == stock.EventStockChanged }
	if n := len(events); n > 0 && ofOtherSKU(events[n-1]) {
		events = m.recentEvents(ctx, s.name, events[n-1].Order.Partition, types)
	}
	events = slices.DeleteFunc(events, ofOtherSKU)
	if len(events) == 0 {
		return // The last sample stays.
	}
	var orders []watch.Event
	for _, e := range events[max(0, len(events)-recentOrders):] {
		f := factOf(&e)
		orders = append(orders, watch.Event{At: f.At, Type: f.Type, SKU: s.name, Order: f.Order, User: f.User})
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	s.orders = orders
}

// recentEvents reads the newest entries of a partition's shard. It returns nil after an error.
func (m *Monitor) recentEvents(ctx context.Context, sku string, at stock.Partition, types stock.EventTypes) []stock.Event {
	shard := m.cfg.Gateway.ShardOf(at)
	bounds, err := m.cfg.Feed.Bounds(shard)
	if err != nil {
		return nil
	}
	from := feed.Position{Index: max(bounds.Recent.Index, max(bounds.End.Index, recentOrderEntries)-recentOrderEntries)}
	page, _ := m.cfg.Feed.Read(ctx, feed.Query{Shard: shard, From: from, Limit: recentOrderEvents, SKU: sku, Types: types})
	return page.Events
}
