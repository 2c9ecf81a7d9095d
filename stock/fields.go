package stock

import (
	"math"
)

// This file lists the fields of the outcomes between nodes and of the records in snapshots. Each
// list both encodes and decodes (see Codec), so changing a list changes stored bytes.

func (c *Codec) orderID(id *OrderID) {
	c.Array(4)
	Uint(c, &id.Issuer, MaxIssuer)
	Uint(c, &id.Partition, Partitions-1)
	Uint(c, &id.SKU, math.MaxUint32)
	Uint(c, &id.Counter, math.MaxUint64)
}

// skuName allows one more byte only for the prefix of a shadow SKU.
func (c *Codec) skuName(name *string) {
	c.Text(name, MaxLedgerNameBytes)
	c.Check(len(*name) <= MaxNameBytes || IsShadow(*name), "SKU too long")
}

// Outcome encodes or decodes an outcome.
func (c *Codec) Outcome(o *Outcome) {
	c.Array(12)
	Uint(c, &o.Code, MaxCode)
	c.Check(o.Code != 0, "missing outcome code")
	flags := bit(o.Replayed) | bit(o.Unconfirmed)<<1 | uint64(o.Result)<<2 | uint64(o.Current)<<4
	Uint(c, &flags, 15|uint64(StateLost)<<4)
	if c.decoding {
		o.Replayed, o.Unconfirmed = flags&1 != 0, flags&2 != 0
		o.Result, o.Current = Result(flags>>2&3), State(flags>>4)
	}
	if present(c, &o.Order) {
		c.order(o.Order)
	}
	if present(c, &o.SKU) {
		c.sku(o.SKU)
	}
	if present(c, &o.Detail) {
		c.detail(o.Detail)
	}
	if present(c, &o.Refund) {
		c.refund(o.Refund)
	}
	if present(c, &o.Queue) {
		c.queueState(o.Queue)
	}
	if present(c, &o.Page) {
		c.page(o.Page)
	}
	if present(c, &o.Transaction) {
		c.transaction(o.Transaction)
	}
	if present(c, &o.Decision) {
		c.decision(o.Decision)
	}
	if present(c, &o.Draw) {
		c.draw(o.Draw)
	}
	c.refundAmount(&o.RefundAmount)
}

func (c *Codec) refund(f *Refund) {
	c.Array(7)
	c.orderID(&f.Order)
	c.Text(&f.PaymentID, MaxPaymentIDBytes)
	c.Text(&f.Owner, MaxNameBytes)
	Uint(c, &f.Reason, math.MaxUint8)
	c.Time(&f.DueAt)
	c.Time(&f.RefundedAt)
	Uint(c, &f.Version, math.MaxUint64)
}

func bit(v bool) uint64 {
	if v {
		return 1
	}
	return 0
}

// maxDiffers exceeds the fields of any request, and bounds what the decoder allocates.
const maxDiffers = 32

func (c *Codec) detail(d *Detail) {
	c.Array(21)
	c.Time(&d.OpensAt)
	c.Time(&d.ClosesAt)
	c.Int(&d.MaxQty)
	c.Int(&d.Limit)
	c.Int(&d.Used)
	c.Int(&d.Available)
	c.Int(&d.Held)
	c.Time(&d.NextReleaseAt)
	c.Time(&d.ExpiredAt)
	Uint(c, &d.State, math.MaxUint8)
	c.Int(&d.Returnable)
	c.Text(&d.FirstPaymentID, MaxPaymentIDBytes)
	for i := range Slice(c, &d.Differs, maxDiffers) {
		c.Text(&d.Differs[i], MaxNameBytes)
	}
	c.Text(&d.Field, MaxNameBytes)
	c.Text(&d.Reason, MaxReasonBytes)
	c.Text(&d.Bound, MaxNameBytes)
	c.Int(&d.Ahead)
	c.orderID(&d.Order)
	c.Time(&d.CountedAt)
	c.Int(&d.Revision)
	c.skuName(&d.SKU)
}

func (c *Codec) user(u *userRow) {
	c.Array(3)
	c.textBytes(&u.name, MaxUserBytes)
	c.Int(&u.used)
	Uint(c, &u.validFrom, math.MaxUint64)
}

func (c *Codec) returnRecord(r *returnRecord) {
	c.Array(13)
	c.Text(&r.key, MaxKeyBytes)
	c.skuName(&r.sku)
	c.Text(&r.totals, maxCartBytes)
	Uint(c, &r.caller, math.MaxUint32)
	c.Bool(&r.restock)
	c.Bool(&r.paid)
	Uint(c, &r.state, StateReturned)
	c.Int(&r.qty)
	Uint(c, &r.counter, math.MaxUint64)
	Uint(c, &r.previous, math.MaxUint64)
	c.Int(&r.total)
	c.Time(&r.at)
	Uint(c, &r.version, math.MaxUint64)
}

func (c *Codec) refundRecord(f *refundRecord) {
	c.Array(9)
	Uint(c, &f.issuer, MaxIssuer)
	Uint(c, &f.counter, MaxOrders)
	c.Text(&f.paymentID, MaxPaymentIDBytes)
	Uint(c, &f.caller, math.MaxUint32)
	c.Bool(&f.ownsOrder)
	Uint(c, &f.reason, lastRefundReason)
	c.Time(&f.due)
	c.Time(&f.refunded)
	Uint(c, &f.version, math.MaxUint64)
}
