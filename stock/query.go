// This file has the queries for orders and SKUs. A query reads the leader's applied state and never
// enters the log.

package stock

import "slices"

// GetOrder reads an order.
type GetOrder struct {
	Order OrderID
	// Caller selects only the share of the requests in flight; see PartyOf.
	Caller string
}

// Kind implements [Request].
func (*GetOrder) Kind() Kind { return kindGetOrder }

// Target implements [Request].
func (q *GetOrder) Target() Target { return orderTarget(q.Order) }

func (q *GetOrder) fields(codec *Codec) {
	codec.kind(kindGetOrder, 2)
	codec.orderID(&q.Order)
	codec.Text(&q.Caller, MaxNameBytes)
}

func (q *GetOrder) caller() string { return q.Caller }

func (q *GetOrder) answer(_ *Admission, l *Ledger, _ Time, _ *Flight) (Action, Outcome) {
	r := l.order(q.Order)
	if r.state == 0 {
		return Reply, refuse(OrderNotFound)
	}
	return Reply, Outcome{Code: OK, Order: l.view(q.Order.Counter, &r)}
}

// GetSKU reads a SKU.
type GetSKU struct {
	SKU string
}

// Kind implements [Request].
func (*GetSKU) Kind() Kind { return kindGetSKU }

// Target implements [Request].
func (q *GetSKU) Target() Target { return skuTarget(q.SKU) }

func (q *GetSKU) fields(codec *Codec) {
	codec.kind(kindGetSKU, 1)
	codec.skuName(&q.SKU)
}

func (*GetSKU) answer(_ *Admission, l *Ledger, _ Time, _ *Flight) (Action, Outcome) {
	return Reply, Outcome{Code: OK, SKU: l.View()}
}

// SKUFilter selects the SKUs of a listing. Its zero value selects all real SKUs. Shortfall and Pool
// exclude each other.
type SKUFilter struct {
	// Shadow selects shadow SKUs instead of real ones. Pool and the cursor are internal names.
	Shadow bool
	// Shortfall selects the SKUs with a shortfall.
	Shortfall bool
	// Pool selects the SKUs that draw from this pool.
	Pool string
}

// Matches reports whether the filter selects a SKU.
func (f SKUFilter) Matches(s *SKU) bool {
	if IsShadow(s.SKU) != f.Shadow {
		return false
	}
	return (!f.Shortfall || s.Shortfall > 0) && (f.Pool == "" || slices.Contains(s.Pools.Names(), f.Pool))
}

// Start returns the name above which a listing with the cursor after begins. It skips the shadow
// SKUs unless the filter selects them.
func (f SKUFilter) Start(after string) string {
	if f.Shadow {
		return after
	}
	return max(after, ShadowName("\xff")) // UTF-8 has no such byte.
}
