// Package explain answers the support question of GET /v1/explain: what happened to an order, or
// why did a user get no unit?
//
// Package monitor collects [Evidence] from all nodes. [Evidence.Explain] turns it into a verdict
// and a summary. The JSON of [Explanation] is part of the HTTP API.
//
// Evidence can be incomplete. The summary therefore describes only what was found, and each reason
// for missing facts has a warning.
package explain

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"holdfast/cluster/meta"
	"holdfast/stock"
)

// Query has either Order, or SKU and User, or SKU and Key. Inside the cluster, an Order may come
// with its User, which speeds up the search.
type Query struct {
	Order string `json:",omitempty"`
	SKU   string `json:",omitempty"`
	User  string `json:",omitempty"`
	Key   string `json:",omitempty"`
}

// NotSeen is the verdict without any fact. Other verdicts are the state of an order or a problem
// code.
const NotSeen = "not_seen"

// Types of facts that are not events of the change feed.
const (
	Refused        = "refused"
	OutcomeUnknown = "outcome_unknown"
)

// Explanation is the response of GET /v1/explain.
type Explanation struct {
	Verdict string `json:"verdict"`
	Summary string `json:"summary"`
	// Facts begins with the oldest fact.
	Facts meta.List[Fact] `json:"facts"`
	// RefusalsSince is the time after which all responding nodes have every refusal.
	RefusalsSince meta.Timestamp `json:"refusals_since"`
	// Unreachable has the nodes that contributed no facts.
	Unreachable meta.List[string] `json:"unreachable"`
	// Warnings has a sentence for each other reason why facts may be missing, and for Unreachable.
	Warnings meta.List[string] `json:"warnings"`
	// LacksOrder is set if no replica has responded for the shard of an order that the query
	// selects. The verdict could then be wrong, so the API returns an error instead.
	LacksOrder bool `json:"-"`
}

// Fact is an event of the change feed, or all responses with one code that a node sent to a user.
type Fact struct {
	At   meta.Timestamp `json:"at"`
	Type string         `json:"type"`

	// Count responses were sent from FirstAt to At.
	Node    string          `json:"node,omitempty"`
	Code    string          `json:"code,omitempty"`
	Count   int64           `json:"count,omitempty"`
	FirstAt *meta.Timestamp `json:"first_at,omitempty"`

	SKU       string          `json:"sku,omitempty"`
	Order     string          `json:"order,omitempty"`
	User      string          `json:"user,omitempty"`
	Qty       int64           `json:"qty,omitempty"`
	ExpiresAt *meta.Timestamp `json:"expires_at,omitempty"`
	PaymentID string          `json:"payment_id,omitempty"`
	Owner     string          `json:"owner,omitempty"`
	Late      bool            `json:"late,omitempty"`
	Reason    string          `json:"reason,omitempty"`
	// Total is what the order costs. PaidAmount is what the payment has named, also for a refund.
	Total      *int64 `json:"total,omitempty"`
	PaidAmount *int64 `json:"paid_amount,omitempty"`
	// RefundAmount is what to pay back for an order.returned.
	RefundAmount *int64 `json:"refund_amount,omitempty"`
	// Score is set for order.entered, and Won for the order.held of an entry.
	Score     int32  `json:"score,omitempty"`
	Won       bool   `json:"won,omitempty"`
	Wave      string `json:"wave,omitempty"`
	Incentive int64  `json:"incentive,omitempty"`
	// Lines and Revision are omitted if the event has one line of SKU without a variant or a ref.
	Lines    []Line `json:"lines,omitempty"`
	Revision int64  `json:"revision,omitempty"`
	// SKUDeleted is set by LabelDeleted.
	SKUDeleted bool `json:"sku_deleted,omitempty"`
}

// OrderedSKUs returns the sorted names of the SKUs of the orders among the facts.
func (x *Explanation) OrderedSKUs() (names []string) {
	for _, f := range x.Facts {
		for _, line := range f.allLines() {
			names = append(names, line.SKU)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// LabelDeleted marks the orders of deleted SKUs. current has the number of the SKU that has a name
// now, or 0 if there is none. It lacks the names whose number is unknown.
func (x *Explanation) LabelDeleted(current map[string]uint32) {
	deleted := func(line Line) bool {
		number, known := current[line.SKU]
		return known && line.Number != number
	}
	var orders []string
	for i, f := range x.Facts {
		x.Facts[i].SKUDeleted = slices.ContainsFunc(f.allLines(), deleted)
		if x.Facts[i].SKUDeleted && !slices.Contains(orders, f.Order) {
			orders = append(orders, f.Order)
		}
	}
	switch {
	case len(orders) == 1:
		x.Summary += fmt.Sprintf(" Order %s belongs to a deleted SKU.", orders[0])
	case len(orders) > 1:
		x.Summary += fmt.Sprintf(" %d orders belong to a deleted SKU.", len(orders))
	}
}

// Evidence is what the nodes have recorded about a query.
type Evidence struct {
	Query
	// Events are the events of the orders. Those of one order are in log order.
	Events   []Fact
	Refusals []Fact
	// Shortage is the stock.depleted event before SoldOutAt, and the next stock.replenished if
	// there is one. It may be empty.
	Shortage      []Fact
	RefusalsSince time.Time
	Unreachable   []string
	Warnings      []string
	LacksOrder    bool
}

// SoldOutAt returns the time of the last refusal for lack of units, or the zero time.
func (e *Evidence) SoldOutAt() (at time.Time) {
	for _, f := range e.Refusals {
		if (f.Code == "sold_out" || f.Code == "sold_out_pending") && f.At.After(at) {
			at = f.At.Time
		}
	}
	return at
}

// Explain draws the conclusion. Times on the day of now are written without a date.
func (e *Evidence) Explain(now time.Time) *Explanation {
	x := &Explanation{
		Facts: slices.Concat(e.Events, e.Shortage, e.Refusals), RefusalsSince: meta.Timestamp{Time: e.RefusalsSince},
		Unreachable: e.Unreachable, Warnings: e.Warnings, LacksOrder: e.LacksOrder,
	}
	slices.SortStableFunc(x.Facts, func(a, b Fact) int { return a.At.Compare(b.At.Time) })
	if len(e.Unreachable) > 0 {
		x.Warnings = append(x.Warnings, fmt.Sprintf("The facts of %s are missing: no response.", strings.Join(e.Unreachable, ", ")))
	}
	orders := replay(e.Events)
	w := writer{now: now}
	x.Verdict = verdict(orders, e.Refusals)
	if len(orders)+len(e.Refusals) == 0 {
		w.nothing(e)
	}
	w.orders(orders)
	w.refusals(e, len(orders) > 0)
	x.Summary = strings.Join(w.sentences, " ")
	return x
}

// order is the result of the events of an order.
type order struct {
	Fact               // the event that set state
	state       string // empty if only events without a state were found
	lines       []Line // without returned units
	expiresAt   *meta.Timestamp
	wonAt       time.Time // zero unless the order was an entry and has won
	refundsDue  []Fact
	total, paid *int64
}

// stateAfter returns the state that an event of the named type gives its order, or "".
func stateAfter(eventType string) string {
	for _, t := range stock.AllEventTypes() {
		if info := t.Info(); info.Name == eventType && info.State != 0 {
			return info.State.String()
		}
	}
	return ""
}

// replay returns the orders in the order of their first event.
func replay(events []Fact) (orders []*order) {
	byID := make(map[string]*order)
	for _, f := range events {
		o := byID[f.Order]
		if o == nil {
			o = &order{Fact: f}
			byID[f.Order] = o
			orders = append(orders, o)
		}
		if f.Total != nil { // Refunds have no total, so their amounts are not the order's.
			o.total = f.Total
			o.paid = cmp.Or(f.PaidAmount, o.paid)
		}
		if f.Won {
			o.wonAt = f.At.Time
		}
		switch state := stateAfter(f.Type); {
		case state != "":
			o.Fact = f
			o.state = state
			o.lines = f.allLines()
			o.expiresAt = f.ExpiresAt
		case f.Type == "order.changed":
			o.lines = f.allLines()
			o.expiresAt = f.ExpiresAt
		case f.Type == "order.returned" && o.state != "":
			o.subtract(f.allLines())
			if len(o.lines) == 0 {
				o.Fact = f
				o.state = "returned"
			}
		case f.Type == "payment.refund_due":
			o.refundsDue = append(o.refundsDue, f)
		case f.Type == "payment.refunded":
			o.refundsDue = slices.DeleteFunc(o.refundsDue, func(due Fact) bool {
				return due.PaymentID == f.PaymentID && due.Owner == f.Owner
			})
		}
	}
	return orders
}

// verdict prefers an order that is sold, can still be paid, or can still win. Otherwise the latest
// outcome counts.
func verdict(orders []*order, refusals []Fact) string {
	for _, state := range []string{"confirmed", "held", "open", "entered"} {
		if slices.ContainsFunc(orders, func(o *order) bool { return o.state == state }) {
			return state
		}
	}
	latest := NotSeen
	at := time.Time{}
	for _, o := range orders {
		if !o.At.Before(at) {
			latest = cmp.Or(o.state, OutcomeUnknown)
			at = o.At.Time
		}
	}
	for _, f := range refusals {
		if f.At.After(at) {
			latest = f.Code
			at = f.At.Time
		}
	}
	return latest
}

// describedOrders is the number of orders that get a sentence. More would bury the answer.
const describedOrders = 3

// writer collects the sentences of a summary.
type writer struct {
	now       time.Time
	sentences []string
}

func (w *writer) add(format string, args ...any) {
	w.sentences = append(w.sentences, fmt.Sprintf(format, args...))
}

func (w *writer) clock(t time.Time) string {
	t = t.UTC()
	if t.Format(time.DateOnly) == w.now.UTC().Format(time.DateOnly) {
		return t.Format(time.TimeOnly)
	}
	return t.Format(time.DateTime)
}

func (w *writer) at(t time.Time) string { return w.clock(t) + " UTC" }

func (w *writer) period(from, to time.Time) string {
	if w.clock(from) == w.clock(to) {
		return "at " + w.at(to)
	}
	return "from " + w.clock(from) + " to " + w.at(to)
}

func plural(n int64, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return fmt.Sprintf("%d %ss", n, noun)
}

func (w *writer) nothing(e *Evidence) {
	switch {
	case e.Order != "":
		w.add("No event of order %s was found.", e.Order)
	case e.Key != "":
		w.add("No order with this key was found for %s. The key of a refused order is not stored: search by user.", e.SKU)
	default:
		w.add("No order of %s was found for %s, and no refusal since %s.", e.User, e.SKU, w.at(e.RefusalsSince))
	}
}

func (w *writer) orders(orders []*order) {
	if len(orders) > describedOrders {
		w.add("%d orders were accepted; the last %d follow.", len(orders), describedOrders)
		orders = orders[len(orders)-describedOrders:]
	}
	for _, o := range orders {
		name := "Order " + o.Order
		units := o.units()
		at := w.at(o.At.Time)
		if o.User != "" {
			name += " of " + o.User
		}
		switch {
		case o.state == "":
			w.add("%s exists, but the events with its state are missing.", name)
		case o.state == "held" && o.expiresAt != nil:
			w.add("%s holds %s until %s.", name, units, w.at(o.expiresAt.Time))
		case o.state == "open":
			w.add("%s for %s awaits its payment and holds no stock.", name, units)
		case o.state == "entered":
			w.add("%s is an entry for %s since %s. It holds no stock until it wins.", name, units, at)
		case o.state == "lost":
			w.add("%s was an entry for %s. It had not won when the sale closed, and lost at %s.", name, units, at)
		case o.state == "confirmed" && o.Late:
			w.add("%s bought %s at %s, with a payment after its deadline.", name, units, at)
		case o.state == "confirmed":
			w.add("%s bought %s at %s.", name, units, at)
		case o.state == "expired":
			w.add("%s expired unpaid at %s.", name, at)
		default:
			w.add("%s was %s at %s.", name, o.state, at)
		}
		if !o.wonAt.IsZero() {
			w.add("It was an entry, and won at %s.", w.at(o.wonAt))
		}
		if released := o.state == "expired" || o.state == "cancelled"; released && len(o.Lines) > 0 {
			w.add("It was for %s.", units)
		}
		if o.paid != nil {
			w.add("Its total is %d, and %d was paid.", *o.total, *o.paid)
		} else if o.total != nil {
			w.add("Its total is %d.", *o.total)
		}
		for _, f := range o.refundsDue {
			if f.User == "" && f.Owner != "" { // any key can name an order that has left memory
				w.add("Payment %s, reported by key %s, must be refunded (%s).", f.PaymentID, f.Owner, f.Reason)
			} else {
				w.add("Payment %s must be refunded (%s).", f.PaymentID, f.Reason)
			}
		}
	}
}

func (w *writer) refusals(e *Evidence, hasOrders bool) {
	var first, last time.Time
	var refused, unknown int64
	counts := make(map[string]int64)
	for _, f := range e.Refusals {
		if f.Type == OutcomeUnknown {
			unknown += f.Count
			continue
		}
		if refused == 0 || f.FirstAt.Before(first) {
			first = f.FirstAt.Time
		}
		if f.At.After(last) {
			last = f.At.Time
		}
		refused += f.Count
		counts[f.Code] += f.Count
	}
	codes := slices.SortedFunc(maps.Keys(counts), func(a, b string) int {
		return cmp.Or(cmp.Compare(counts[b], counts[a]), cmp.Compare(a, b))
	})
	for i := 0; len(codes) > 1 && i < len(codes); i++ {
		codes[i] = fmt.Sprint(counts[codes[i]], " ", codes[i])
	}
	if noun := map[bool]string{false: "order", true: "other order"}[hasOrders]; refused > 0 {
		w.add("%s sent %s %s, refused with: %s.", e.User, plural(refused, noun), w.period(first, last), strings.Join(codes, ", "))
	}
	if counts[stock.EntriesWaiting.String()] > 0 {
		w.add("Available units were kept for entries, which go first.")
	}
	if counts[stock.WaveSoldOut.String()] > 0 {
		w.add("The wave's cap left no room for the order.")
	}
	switch s := e.Shortage; len(s) {
	case 1:
		w.add("No unit has been available since %s.", w.at(s[0].At.Time))
	case 2:
		w.add("No unit was available %s.", w.period(s[0].At.Time, s[1].At.Time))
	}
	if unknown > 0 {
		w.add("%s of %s got no definite response; an accepted order appears among the facts.", plural(unknown, "request"), e.User)
	}
}
