// This file has the state of a cart: an order that has lines or was changed. If it has several
// SKUs, they may be on different shards, so they agree by two-phase commit (ADR 84, R31 to R36):
//
//	1 Check                    every SKU that rises  cart_prepare.go  refuses without a log entry
//	2 BeginPlace, BeginChange  coordinator           cart_begin.go    opens a transaction
//	3 Prepare                  participants          cart_prepare.go  reserves units and votes
//	4 Decide                   coordinator           cart_decide.go   the commit point
//	5 Resolve                  participants          cart_resolve.go  follows the decision
//	6 Done                     coordinator           cart_decide.go   ends the delivery
//
// Only the coordinator has the order. A participant has a reservation: a row that no client, event
// or database sees. Package cluster/cart sends the steps. A late payment takes the place of step 2
// (cart_payment.go), and cart_evict.go ends the order. These invariants hold for each variant:
//
//   - A participant has at least the units of a held or sold order, reserved or prepared, until the
//     order is evicted or the participant is deleted.
//   - Once the order's last decision is acknowledged, it has exactly these units.
//   - While a participant has units, the coordinator has a row with that participant's address.

package ledger

import (
	"cmp"
	"math"
	"slices"

	"github.com/vmihailenco/msgpack/v5/msgpcode"

	"holdfast/stock"
)

// maxCartBytes exceeds the largest encoded cart.
const maxCartBytes = 1 << 20

func addressTarget(a stock.Address) Target { return ledgerTarget(stock.PartitionOf(a.SKU), a.Number) }

func (l *Ledger) address() stock.Address { return stock.Address{SKU: l.spec.SKU, Number: l.number} }

// cart is the decoded form of row.cart. Storing it in the row gives it the row's hash, snapshots
// and eviction.
type cart struct {
	// participant marks a reservation. Only that has order, orderLines, which is Status.Lines, and
	// derived and worth, which are those of its Part. worth is set by the sale.
	participant bool
	order       stock.OrderID
	orderLines  int
	derived     int64
	worth       stock.Worth
	// seq rises with every transaction and decision. A participant has the seq of its last Resolve.
	seq uint64
	// until is the deadline of the order's latest transaction.
	until stock.Time
	// A reservation has one line for each variant. Only an order has the remaining fields.
	stock.Contents

	Revision int64
	// placed is the first revision, for replays. It is nil until the order is changed.
	placed *stock.Contents
	// request is the digest of the placement's lines, and change that of the latest change's key.
	request, change uint64
	// latest bounds the shop's extensions. If it is zero, the SKU's MaxHold applies.
	latest stock.Time
	open   *transaction
	// unresolvedSince is the time of the oldest decision that lacks its Done, or zero. Until then,
	// decisions also go to formerParts: removed SKUs, and voters of aborted attempts.
	unresolvedSince stock.Time
	formerParts     []stock.Address

	// windows has Spec.LatePaymentMS of each of Addresses(), so that a removed line no longer
	// shortens the order's window. It is empty unless a line belongs to another SKU.
	windows []int64
	// closesAt is the latest closes_at of the votes, until a flush mark finds it passed (R44).
	closesAt stock.Time
	// keyExpired is set if the order has outlived the keys of its deleted coordinator.
	keyExpired bool
	// evicted marks a stub.
	evicted bool
}

// The second byte of an order's encoded cart has flags, which save decoding the rest.
const (
	flagSeveral uint8 = 1 << iota
	flagClosing
	flagKeyExpired
	flagEvicted
)

func (k *cart) flags() uint8 {
	return flagSeveral*uint8(bit(len(k.windows) > 0)) | flagClosing*uint8(bit(k.closesAt != 0)) |
		flagKeyExpired*uint8(bit(k.keyExpired)) | flagEvicted*uint8(bit(k.evicted))
}

func (r *row) hasFlag(flag uint8) bool { return len(r.cart) > 1 && r.cart[1]&flag != 0 }

// several reports whether the row is an order with a line of another SKU.
func (r *row) several() bool { return r.hasFlag(flagSeveral) }

// hasKey reports whether Ledger.keys has the row. A reservation, a stub and an aborted placement
// have no key.
func (r *row) hasKey() bool {
	return len(r.cart) == 0 || (len(r.key) > 0 && !r.hasFlag(flagKeyExpired))
}

// newCart returns the cart of a new order with one SKU. request is the result of DigestLines.
func newCart(contents stock.Contents, request uint64) *cart {
	return &cart{Contents: contents, Revision: 1, request: request}
}

// others returns the participants that have lines.
func (k *cart) others(coordinator stock.Address) []stock.Address {
	return without(k.Addresses(), coordinator)
}

func addressesOf(parts []stock.WantedPart) []stock.Address {
	all := make([]stock.Address, 0, len(parts))
	for _, p := range parts {
		all = append(all, p.Address)
	}
	return all
}

// union and without reuse the memory of their first argument.
func union(all, more []stock.Address) []stock.Address {
	return append(all, without(slices.Clone(more), all...)...)
}

func without(all []stock.Address, removed ...stock.Address) []stock.Address {
	return slices.DeleteFunc(all, func(a stock.Address) bool { return slices.Contains(removed, a) })
}

// transaction is an open placement, change or late payment, with the number cart.seq.
type transaction struct {
	// Contents is the next revision without the lines of the voters. For a late payment, it has
	// only the gifts that the coordinator has dropped.
	stock.Contents
	voters []stock.WantedPart
	// paymentID is set for a late payment, whose order is expired and keeps its lines.
	paymentID string
	// paid is the amount of that payment.
	paid stock.Amount
	// change is the digest of a change's key.
	change uint64
	// holdTTLMS and maxHoldMS are those of the Plan, and expiresAt is that of the BeginChange.
	holdTTLMS, maxHoldMS int64
	expiresAt            stock.Time
}

// participant reports whether the row is a reservation, without decoding it.
func (r *row) participant() bool { return len(r.cart) > 0 && r.cart[0] == msgpcode.True }

// coordinator reports whether the row is an order with a cart.
func (r *row) coordinator() bool { return len(r.cart) > 0 && !r.participant() }

// loadCart decodes the cart of a row that has one. Ledger.readCart is cheaper.
func (r *row) loadCart() *cart {
	k := new(cart)
	r.decodeCart(k)
	return k
}

func (r *row) decodeCart(k *cart) {
	c := stock.NewDecoder(r.cart)
	codeCart(c, k)
	if err := c.End(); err != nil {
		panic("stock: a stored cart is unreadable: " + err.Error())
	}
}

// revisionAndSeq returns these two fields of a row's cart. They follow the flags, and msgpack
// encodes a small number as itself, so that rarely needs decoding.
func (r *row) revisionAndSeq() (revision int64, seq uint64) {
	if max(r.cart[2], r.cart[3]) <= msgpcode.PosFixedNumHigh {
		return int64(r.cart[2]), uint64(r.cart[3])
	}
	k := r.loadCart()
	return k.Revision, k.seq
}

func (r *row) revision() int64 {
	if len(r.cart) == 0 {
		return 1
	}
	revision, _ := r.revisionAndSeq()
	return revision
}

// hasHadDecision reports whether an order has had a decision or a transaction since its Place.
func (r *row) hasHadDecision() bool {
	if len(r.cart) == 0 {
		return false
	}
	_, seq := r.revisionAndSeq()
	return seq > 0
}

// cartOf returns the cart of a row. For an unchanged single order, it returns an equivalent cart.
func (l *Ledger) cartOf(r *row) *cart {
	if len(r.cart) > 0 {
		return r.loadCart()
	}
	return newCart(stock.Contents{Lines: []stock.Line{l.onlyLine(r)}}, l.requestOf(r))
}

// setCart puts a cart into a row. Call it between edit and save.
func (l *Ledger) setCart(counter uint64, r *row, k *cart) {
	l.buf, r.cart = appendCopy(l.buf, l.journal.lastCart.keep(k))
	l.indexCart(counter, k)
}

// storeCart replaces the cart of a row in a way that clients and storage cannot see.
func (l *Ledger) storeCart(counter uint64, r *row, k *cart) {
	l.edit(counter, r)
	l.setCart(counter, r, k)
	l.store(counter, r)
}

// indexCart updates the derived tables for a row's cart.
func (l *Ledger) indexCart(counter uint64, k *cart) {
	if l.carts == nil && (k.participant || k.flags() != 0) {
		l.carts = new(cartQueues)
	}
	switch {
	case k.participant:
		if l.cartRows == nil {
			l.cartRows = make(map[packedID]uint32)
		}
		l.cartRows[packID(k.order)] = uint32(counter)
	case k.open != nil || k.unresolvedSince != 0:
		if l.inProgress == nil {
			l.inProgress = make(map[uint64]bool)
		}
		l.inProgress[counter] = true
	default:
		delete(l.inProgress, counter)
	}
}

// asPlaced returns the cart as the first response showed it.
func (k *cart) asPlaced() *stock.Cart {
	first := &stock.Cart{Revision: 1, Contents: *cmp.Or(k.placed, &k.Contents)}
	for i := range first.Lines {
		first.Lines[i].Returned = 0
		first.Lines[i].Discarded = 0
	}
	return first
}

func codeCart(c *stock.Codec, k *cart) {
	c.Bool(&k.participant)
	flags := k.flags()
	stock.Uint(c, &flags, math.MaxInt8)
	c.Int(&k.Revision)
	stock.Uint(c, &k.seq, math.MaxUint64)
	c.Time(&k.until)
	c.Contents(&k.Contents)
	if k.participant {
		c.OrderID(&k.order)
		stock.Uint(c, &k.orderLines, stock.MaxContentsSize)
		c.Int(&k.derived)
		c.Worth(&k.worth)
		c.Check(flags == 0, "flags of a reservation")
		return
	}
	if stock.Present(c, &k.placed) {
		c.Contents(k.placed)
	}
	stock.Uint(c, &k.request, math.MaxUint64)
	stock.Uint(c, &k.change, math.MaxUint64)
	c.Time(&k.latest)
	if stock.Present(c, &k.open) {
		c.Contents(&k.open.Contents)
		c.WantedParts(&k.open.voters)
		c.Text(&k.open.paymentID, stock.MaxPaymentIDBytes)
		c.Amount(&k.open.paid)
		stock.Uint(c, &k.open.change, math.MaxUint64)
		c.Int(&k.open.holdTTLMS)
		c.Int(&k.open.maxHoldMS)
		c.Time(&k.open.expiresAt)
	}
	c.Time(&k.unresolvedSince)
	for i := range stock.Slice(c, &k.formerParts, stock.MaxParticipants) {
		c.Address(&k.formerParts[i])
	}
	for i := range stock.Slice(c, &k.windows, stock.MaxLines) {
		c.Int(&k.windows[i])
	}
	c.Time(&k.closesAt)
	k.keyExpired = flags&flagKeyExpired != 0
	k.evicted = flags&flagEvicted != 0
	c.Check(flags == k.flags(), "inconsistent flags")
}
