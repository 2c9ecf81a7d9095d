// This file has the queries for orders and SKUs. A query reads the leader's applied state and never
// enters the log.

package ledger

import "holdfast/stock"

// GetOrder reads an order.
type GetOrder struct {
	Order stock.OrderID
	// Caller selects only the share of the requests in flight; see PartyOf.
	Caller string
}

// Kind implements [Request].
func (*GetOrder) Kind() Kind { return kindGetOrder }

// Target implements [Request].
func (q *GetOrder) Target() Target { return orderTarget(q.Order) }

func (q *GetOrder) fields(codec *stock.Codec) {
	codeKind(codec, kindGetOrder, 2)
	codec.OrderID(&q.Order)
	codec.Text(&q.Caller, stock.MaxNameBytes)
}

func (q *GetOrder) caller() string { return q.Caller }

func (q *GetOrder) answer(_ *Admission, l *Ledger, _ stock.Time, _ *Flight) (Action, stock.Outcome) {
	r := l.order(q.Order)
	if r.state == 0 {
		return Reply, refuse(stock.OrderNotFound)
	}
	return Reply, stock.Outcome{Code: stock.OK, Order: l.view(q.Order.Counter, &r)}
}

// GetSKU reads a SKU.
type GetSKU struct {
	SKU string
}

// Kind implements [Request].
func (*GetSKU) Kind() Kind { return kindGetSKU }

// Target implements [Request].
func (q *GetSKU) Target() Target { return skuTarget(q.SKU) }

func (q *GetSKU) fields(codec *stock.Codec) {
	codeKind(codec, kindGetSKU, 1)
	codec.SKUName(&q.SKU)
}

func (*GetSKU) answer(_ *Admission, l *Ledger, _ stock.Time, _ *Flight) (Action, stock.Outcome) {
	return Reply, stock.Outcome{Code: stock.OK, SKU: l.View()}
}
