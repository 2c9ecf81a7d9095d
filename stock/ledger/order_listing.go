// This file has the queries that return a page of records: the orders of a user, and the refunds
// that are due. They run in the actor that sells the SKU, so their work is bounded.

package ledger

import (
	"cmp"
	"math"
	"slices"

	"holdfast/stock"
	"holdfast/stock/internal/paged"
)

// maxRefundSKUBytes exceeds the size of a RefundSKU in a page.
const maxRefundSKUBytes = 32

// MaxPageBytes returns an upper bound for the size of the page that a request returns, or 0 if it
// returns none.
func MaxPageBytes(r Request) int {
	if q, ok := r.(interface{ maxPageBytes() int }); ok {
		return q.maxPageBytes()
	}
	return 0
}

// MaxPageLines is the number of lines above which a page of up to limit orders ends early.
// Without it, a page of large carts would exceed a frame.
func MaxPageLines(limit int) int { return 8*limit + stock.MaxLines }

// MaxOrderPageBytes includes the largest cart, which may be the order that exceeds MaxPageLines.
func MaxOrderPageBytes(limit int) int {
	return limit*stock.MaxOrderBytes + (MaxPageLines(limit)+stock.MaxContentsSize)*stock.MaxLineBytes
}

// list adds the order of a row to a page, and returns its Contents.Size for MaxPageLines. For
// a reservation, it adds only the ID, and the entry node reads the order from its coordinator.
func (l *Ledger) list(page *stock.Page, counter uint64, r *row) (lines int) {
	if r.participant() {
		k := r.loadCart()
		page.Orders = append(page.Orders, stock.Order{ID: k.order})
		return k.orderLines
	}
	o := l.view(counter, r)
	page.Orders = append(page.Orders, *o)
	if o.Cart == nil {
		return 0
	}
	return o.Cart.Size()
}

// Reader is the caller of a listing.
type Reader struct {
	Caller string
	// Admin shows the records of all callers.
	Admin bool
}

func (r Reader) caller() string { return r.Caller }

func (r Reader) mayRead(l *Ledger, owner uint32) bool { return r.Admin || l.callers[owner] == r.Caller }

func codeReader(c *stock.Codec, r *Reader) {
	c.Text(&r.Caller, stock.MaxNameBytes)
	c.Bool(&r.Admin)
}

// ListOrders reads up to Limit orders of a user that are in memory, newest first.
type ListOrders struct {
	Reader
	SKU, User string
	Limit     int
	// Number and From continue an earlier page: the orders have counters up to From. If the name
	// now belongs to another SKU number, the page is empty. Both are 0 for the first page.
	Number uint32
	From   uint64
}

// Kind implements [Request].
func (*ListOrders) Kind() Kind { return kindListOrders }

// Target implements [Request].
func (q *ListOrders) Target() Target { return skuTarget(q.SKU) }

func (q *ListOrders) fields(codec *stock.Codec) {
	codeKind(codec, kindListOrders, 7)
	codeReader(codec, &q.Reader)
	codec.SKUName(&q.SKU)
	codec.Text(&q.User, stock.MaxUserBytes)
	stock.Uint(codec, &q.Limit, stock.MaxPageSize)
	stock.Uint(codec, &q.Number, math.MaxUint32)
	stock.Uint(codec, &q.From, math.MaxUint64)
}

func (q *ListOrders) maxPageBytes() int { return MaxOrderPageBytes(q.Limit) }

func (q *ListOrders) answer(_ *Admission, l *Ledger, _ stock.Time, _ *Flight) (Action, stock.Outcome) {
	page := &stock.Page{SKU: l.spec.SKU, Number: l.number}
	user, known := l.userAt(q.User)
	otherLedger := q.Number != 0 && q.Number != l.number
	if !known || otherLedger {
		return Reply, stock.Outcome{Code: stock.OK, Page: page}
	}
	counter, examined := l.seekOrder(user, cmp.Or(q.From, math.MaxUint64))
	lines := 0
	for ; counter != 0 && examined < stock.MaxExamined; examined++ {
		r := l.find(uint64(counter))
		if !r.isOrderOf(user) { // seekOrder has not reached the user's list
			counter--
			continue
		}
		// A placement, a stub and an order that has removed this SKU have no units.
		if r.qty > 0 && q.mayRead(l, r.caller) {
			if len(page.Orders) == q.Limit || lines > MaxPageLines(q.Limit) {
				break
			}
			lines += l.list(page, uint64(counter), &r)
		}
		counter = l.rows.link(counter).older
	}
	page.Next = uint64(counter)
	return Reply, stock.Outcome{Code: stock.OK, Page: page}
}

// FindRefunds reads which SKUs of a shard have unpaid refunds, deleted SKUs included. It is the
// first step of a listing; ListRefunds is the second.
type FindRefunds struct {
	// Caller selects only the share of the requests in flight; see PartyOf.
	Caller string
	// Partition is any partition of the shard.
	Partition stock.Partition
	// From is the lowest SKU number.
	From uint32
	// Shadow selects shadow SKUs instead of real ones, whatever From is.
	Shadow bool
}

// Kind implements [Request].
func (*FindRefunds) Kind() Kind { return kindFindRefunds }

// Target implements [Request].
func (q *FindRefunds) Target() Target { return shardTarget(q.Partition) }

func (q *FindRefunds) fields(codec *stock.Codec) {
	codeKind(codec, kindFindRefunds, 4)
	codec.Text(&q.Caller, stock.MaxNameBytes)
	stock.Uint(codec, &q.Partition, stock.Partitions-1)
	stock.Uint(codec, &q.From, math.MaxUint32)
	codec.Bool(&q.Shadow)
}

func (q *FindRefunds) caller() string { return q.Caller }

func (q *FindRefunds) forShadow() bool { return q.Shadow }

// AnswerShard implements [ShardQuery].
func (q *FindRefunds) AnswerShard(_ *Book, refunds func(*FindRefunds) stock.Outcome) stock.Outcome {
	return refunds(q)
}

func (*FindRefunds) maxPageBytes() int { return stock.MaxRefundSKUs * maxRefundSKUBytes }

// RefundSKUs is the set of a shard's SKUs with unpaid refunds, sorted by number. The actors keep
// it, because a Book cannot read the ledgers of hot SKUs.
type RefundSKUs []stock.RefundSKU

func (s RefundSKUs) search(number uint32) (int, bool) {
	return slices.BinarySearchFunc(s, number, func(k stock.RefundSKU, n uint32) int { return cmp.Compare(k.Number, n) })
}

// Set stores a result of Ledger.RefundSKU, or removes the SKU if it has no unpaid refunds.
func (s *RefundSKUs) Set(k stock.RefundSKU) {
	switch i, found := s.search(k.Number); {
	case found && k.Records == 0:
		*s = slices.Delete(*s, i, i+1)
	case found:
		(*s)[i] = k
	case k.Records != 0:
		*s = slices.Insert(*s, i, k)
	}
}

// Answer executes a FindRefunds.
func (s RefundSKUs) Answer(q *FindRefunds) stock.Outcome {
	firstShadow, _ := s.search(stock.ShadowBit)
	if q.Shadow {
		s = s[firstShadow:]
	} else {
		s = s[:firstShadow]
	}
	first, _ := s.search(q.From)
	rest := s[first:]
	page := &stock.Page{}
	if len(rest) > stock.MaxRefundSKUs {
		page.Next = uint64(rest[stock.MaxRefundSKUs].Number)
		rest = rest[:stock.MaxRefundSKUs]
	}
	page.SKUs = append(page.SKUs, rest...)
	return stock.Outcome{Code: stock.OK, Page: page}
}

// RefundSKU returns the ledger's element of RefundSKUs. Records is 0 if no refund is unpaid.
func (l *Ledger) RefundSKU() stock.RefundSKU {
	k := stock.RefundSKU{Partition: l.partition, Number: l.number}
	if l.refundsDue > 0 {
		k.Records = l.refunds.Len()
	}
	return k
}

// ListRefunds reads up to Limit unpaid refunds of a ledger, in the order of their records.
type ListRefunds struct {
	Reader
	// Ledger has the partition and the number, which also reach a deleted SKU. If it is the whole
	// ID of an order, the page has only the refunds of that order, including the paid ones.
	Ledger stock.OrderID
	Limit  int
	// The query examines up to Examine records, starting at position From.
	From    uint64
	Examine int
}

// Kind implements [Request].
func (*ListRefunds) Kind() Kind { return kindListRefunds }

// Target implements [Request].
func (q *ListRefunds) Target() Target { return orderTarget(q.Ledger) }

func (q *ListRefunds) fields(codec *stock.Codec) {
	codeKind(codec, kindListRefunds, 6)
	codeReader(codec, &q.Reader)
	codec.OrderID(&q.Ledger)
	stock.Uint(codec, &q.Limit, stock.MaxPageSize)
	stock.Uint(codec, &q.From, math.MaxUint64)
	stock.Uint(codec, &q.Examine, stock.MaxExamined)
}

func (q *ListRefunds) maxPageBytes() int { return min(q.Limit, q.Examine) * stock.MaxRefundBytes }

func (q *ListRefunds) answer(_ *Admission, l *Ledger, _ stock.Time, _ *Flight) (Action, stock.Outcome) {
	page := &stock.Page{SKU: l.spec.SKU, Number: l.number}
	if q.Ledger.Counter != 0 {
		q.listOrder(l, page)
		return Reply, stock.Outcome{Code: stock.OK, Page: page}
	}
	if !q.Admin && l.useOf(q.Caller).refundsDue == 0 {
		return Reply, stock.Outcome{Code: stock.OK, Page: page}
	}
	i := q.From
	for examined := 0; i < l.refunds.Len() && examined < q.Examine; examined++ {
		f := l.refunds.At(i)
		if f == nil { // the whole page was evicted
			i += paged.PageRows - i%paged.PageRows
			continue
		}
		if f.unpaid() && q.mayRead(l, f.caller) {
			if len(page.Refunds) == q.Limit {
				break
			}
			page.Refunds = append(page.Refunds, stock.DueRefund{Refund: *l.viewRefund(f), Position: i})
		}
		i++
	}
	if i < l.refunds.Len() {
		page.Next = i
	}
	return Reply, stock.Outcome{Code: stock.OK, Page: page}
}

// listOrder fills a page with the refunds of the order q.Ledger.
func (q *ListRefunds) listOrder(l *Ledger, page *stock.Page) {
	for _, i := range l.refundsFor(q.Ledger) {
		f := l.refunds.At(i)
		if i < q.From || f.declined() || !q.mayRead(l, f.caller) {
			continue
		}
		if len(page.Refunds) == min(q.Limit, q.Examine) {
			page.Next = i
			return
		}
		page.Refunds = append(page.Refunds, stock.DueRefund{Refund: *l.viewRefund(f), Position: i})
	}
}
