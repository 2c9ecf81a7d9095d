// This file has the queries that return a page of records: the orders of a user, and the refunds
// that are due (ADR 81). They run in the actor that sells the SKU, so their work is bounded.

package stock

import (
	"cmp"
	"math"
	"slices"
)

const (
	// MaxPageSize is the most records that a page returns.
	MaxPageSize = 1000
	// MaxExamined is the most records that a page examines. Those of other callers count too, so a
	// page may be short or empty although more follow.
	MaxExamined = 4096
	// MaxRefundSKUs is the most SKUs whose refunds a page reads, because each takes one request.
	MaxRefundSKUs = 256

	// MaxOrderBytes and MaxRefundBytes exceed the size of a record in a page, in memory and between
	// nodes. The parts of carts come on top; see maxOrderPageBytes.
	MaxOrderBytes  = 2048
	MaxRefundBytes = 768
	// maxRefundSKUBytes is the same for a RefundSKU, and maxPartBytes for a Part or a DroppedLine.
	maxRefundSKUBytes = 32
	maxPartBytes      = 224
)

// Page is the result of ListOrders, ListRefunds or FindRefunds.
type Page struct {
	// SKU and Number identify the ledger that was read.
	SKU    string
	Number uint32
	// Next is the From of the next page, or 0 at the end.
	Next uint64

	Orders  []Order
	Refunds []DueRefund
	SKUs    []RefundSKU
}

// DueRefund is an unpaid refund and its position among the refund records of its SKU.
type DueRefund struct {
	Refund
	Position uint64
}

// RefundSKU names a ledger with unpaid refunds. Their positions are below Records.
type RefundSKU struct {
	Partition Partition
	Number    uint32
	Records   uint64
}

func (c *Codec) page(p *Page) {
	c.Array(6)
	c.skuName(&p.SKU)
	Uint(c, &p.Number, math.MaxUint32)
	Uint(c, &p.Next, math.MaxUint64)
	for i := range Slice(c, &p.Orders, MaxPageSize) {
		c.order(&p.Orders[i])
	}
	for i := range Slice(c, &p.Refunds, MaxPageSize) {
		c.Array(2)
		c.refund(&p.Refunds[i].Refund)
		Uint(c, &p.Refunds[i].Position, math.MaxUint64)
	}
	for i := range Slice(c, &p.SKUs, MaxRefundSKUs) {
		c.Array(3)
		Uint(c, &p.SKUs[i].Partition, Partitions-1)
		Uint(c, &p.SKUs[i].Number, math.MaxUint32)
		Uint(c, &p.SKUs[i].Records, math.MaxUint64)
	}
}

// MaxPageBytes returns an upper bound for the size of the page that a request returns, or 0 if it
// returns none.
func MaxPageBytes(r Request) int {
	if q, ok := r.(interface{ maxPageBytes() int }); ok {
		return q.maxPageBytes()
	}
	return 0
}

// maxPageParts is the number of parts above which a page of up to limit orders ends early. They
// need about as many bytes as the orders. Without it, a page of large carts would exceed a frame.
func maxPageParts(limit int) int { return 8*limit + MaxParts }

// maxOrderPageBytes includes the largest cart, which may be the order that exceeds maxPageParts.
func maxOrderPageBytes(limit int) int {
	return limit*MaxOrderBytes + (maxPageParts(limit)+MaxParts+MaxLines)*maxPartBytes
}

func (o *Order) listedParts() int {
	if o.Cart == nil {
		return 0
	}
	return len(o.Cart.Parts) + len(o.Cart.Dropped)
}

// Reader is the caller of a listing.
type Reader struct {
	Caller string
	// Admin shows the records of all callers.
	Admin bool
}

func (r Reader) caller() string { return r.Caller }

func (r Reader) mayRead(l *Ledger, owner uint32) bool { return r.Admin || l.callers[owner] == r.Caller }

func (c *Codec) reader(r *Reader) {
	c.Text(&r.Caller, MaxNameBytes)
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

func (q *ListOrders) fields(codec *Codec) {
	codec.kind(kindListOrders, 7)
	codec.reader(&q.Reader)
	codec.skuName(&q.SKU)
	codec.Text(&q.User, MaxUserBytes)
	Uint(codec, &q.Limit, MaxPageSize)
	Uint(codec, &q.Number, math.MaxUint32)
	Uint(codec, &q.From, math.MaxUint64)
}

func (q *ListOrders) maxPageBytes() int { return maxOrderPageBytes(q.Limit) }

func (q *ListOrders) answer(_ *Admission, l *Ledger, _ Time, _ *Flight) (Action, Outcome) {
	page := &Page{SKU: l.spec.SKU, Number: l.number}
	user, known := l.userAt(q.User)
	if !known || q.Number != 0 && q.Number != l.number {
		return Reply, Outcome{Code: OK, Page: page}
	}
	counter, examined := l.seekOrder(user, cmp.Or(q.From, math.MaxUint64))
	parts := 0
	for ; counter != 0 && examined < MaxExamined; examined++ {
		r := l.find(uint64(counter))
		if !r.isOrderOf(user) { // seekOrder has not reached the user's list
			counter--
			continue
		}
		if r.isOrder() && q.mayRead(l, r.caller) {
			if len(page.Orders) == q.Limit || parts > maxPageParts(q.Limit) {
				break
			}
			page.Orders = append(page.Orders, *l.view(uint64(counter), &r))
			parts += page.Orders[len(page.Orders)-1].listedParts()
		}
		counter = l.rows.link(counter).older
	}
	page.Next = uint64(counter)
	return Reply, Outcome{Code: OK, Page: page}
}

// FindRefunds reads which SKUs of a shard have unpaid refunds, deleted SKUs included. It is the
// first step of a listing; ListRefunds is the second.
type FindRefunds struct {
	// Caller selects only the share of the requests in flight; see PartyOf.
	Caller string
	// Partition is any partition of the shard.
	Partition Partition
	// From is the lowest SKU number.
	From uint32
	// Shadow selects shadow SKUs instead of real ones, whatever From is.
	Shadow bool
}

// Kind implements [Request].
func (*FindRefunds) Kind() Kind { return kindFindRefunds }

// Target implements [Request].
func (q *FindRefunds) Target() Target { return shardTarget(q.Partition) }

func (q *FindRefunds) fields(codec *Codec) {
	codec.kind(kindFindRefunds, 4)
	codec.Text(&q.Caller, MaxNameBytes)
	Uint(codec, &q.Partition, Partitions-1)
	Uint(codec, &q.From, math.MaxUint32)
	codec.Bool(&q.Shadow)
}

func (q *FindRefunds) caller() string { return q.Caller }

func (*FindRefunds) maxPageBytes() int { return MaxRefundSKUs * maxRefundSKUBytes }

// RefundSKUs is the set of a shard's SKUs with unpaid refunds, sorted by number. The actors keep
// it, because a Book cannot read the ledgers of hot SKUs.
type RefundSKUs []RefundSKU

func (s RefundSKUs) search(number uint32) (int, bool) {
	return slices.BinarySearchFunc(s, number, func(k RefundSKU, n uint32) int { return cmp.Compare(k.Number, n) })
}

// Set stores a result of Ledger.RefundSKU, or removes the SKU if it has no unpaid refunds.
func (s *RefundSKUs) Set(k RefundSKU) {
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
func (s RefundSKUs) Answer(q *FindRefunds) Outcome {
	firstShadow, _ := s.search(ShadowBit)
	if q.Shadow {
		s = s[firstShadow:]
	} else {
		s = s[:firstShadow]
	}
	first, _ := s.search(q.From)
	rest, page := s[first:], &Page{}
	if len(rest) > MaxRefundSKUs {
		rest, page.Next = rest[:MaxRefundSKUs], uint64(rest[MaxRefundSKUs].Number)
	}
	page.SKUs = append(page.SKUs, rest...)
	return Outcome{Code: OK, Page: page}
}

// RefundSKU returns the ledger's element of RefundSKUs. Records is 0 if no refund is unpaid.
func (l *Ledger) RefundSKU() RefundSKU {
	k := RefundSKU{Partition: l.partition, Number: l.number}
	if l.refundsDue > 0 {
		k.Records = l.refunds.len()
	}
	return k
}

// ListRefunds reads up to Limit unpaid refunds of a ledger, in the order of their records.
type ListRefunds struct {
	Reader
	// Ledger has only the partition and the number, which also reach a deleted SKU.
	Ledger OrderID
	Limit  int
	// The query examines up to Examine records, starting at position From.
	From    uint64
	Examine int
}

// Kind implements [Request].
func (*ListRefunds) Kind() Kind { return kindListRefunds }

// Target implements [Request].
func (q *ListRefunds) Target() Target { return orderTarget(q.Ledger) }

func (q *ListRefunds) fields(codec *Codec) {
	codec.kind(kindListRefunds, 6)
	codec.reader(&q.Reader)
	codec.orderID(&q.Ledger)
	Uint(codec, &q.Limit, MaxPageSize)
	Uint(codec, &q.From, math.MaxUint64)
	Uint(codec, &q.Examine, MaxExamined)
}

func (q *ListRefunds) maxPageBytes() int { return min(q.Limit, q.Examine) * MaxRefundBytes }

func (q *ListRefunds) answer(_ *Admission, l *Ledger, _ Time, _ *Flight) (Action, Outcome) {
	page := &Page{SKU: l.spec.SKU, Number: l.number}
	if !q.Admin && l.useOf(q.Caller).refundsDue == 0 {
		return Reply, Outcome{Code: OK, Page: page}
	}
	i := q.From
	for examined := 0; i < l.refunds.len() && examined < q.Examine; examined++ {
		f := l.refunds.at(i)
		if f == nil { // the whole page was evicted
			i += pageRows - i%pageRows
			continue
		}
		if f.unpaid() && q.mayRead(l, f.caller) {
			if len(page.Refunds) == q.Limit {
				break
			}
			page.Refunds = append(page.Refunds, DueRefund{*l.viewRefund(f), i})
		}
		i++
	}
	if i < l.refunds.len() {
		page.Next = i
	}
	return Reply, Outcome{Code: OK, Page: page}
}
