package sale

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cespare/xxhash/v2"
)

const (
	// maxOrders are kept individually, in equal shares. The limit bounds the memory of a long
	// benchmark.
	maxOrders   = 4 << 20
	minPerShare = 512
)

// Log records the replies that clients received. AddSKUs and Check must not run concurrently with
// any other method. All other methods are safe for concurrent use.
type Log struct {
	started  time.Time
	perShare int
	shares   []share
	batches  atomic.Uint64 // selects the share, so that all shares fill evenly
	skus     []*skuLog
	byName   map[string]*skuLog
	// An order is in the sample if the hash of its ID starts with sampleBits zeros.
	sampleBits atomic.Uint32
	cartCount  atomic.Int64 // len(carts)

	mu             sync.Mutex // guards the fields below; acquired before share.mu
	keys           map[orderKey]keyLog
	ids            map[uint64]orderKey // orders accepted through Placed, by ID hash
	updates        map[uint64]updateLog
	cartKeys       map[orderKey]*cartLog
	carts          map[uint64]*cartLog // accepted carts, by ID hash
	payments       map[PaymentKey]paymentLog
	declined       map[PaymentKey]bool
	erased         map[uint64]bool // by hash of the user
	contradictions int64
	findings       findings
}

// share is a part of the sample. There is one share per client, to keep lock contention low.
type share struct {
	mu       sync.Mutex
	receipts []receipt
	_        [64]byte // avoids false sharing
}

// receipt is an accepted order in 40 bytes. It has no pointers, so the garbage collector skips it.
type receipt struct {
	id, user uint64 // hashes
	variant  uint64 // hash, or 0 unless the order names a variant
	qty      int64
	key, sku uint32 // hash of the key, index of the SKU
}

type orderKey struct{ sku, key string }

// keyLog is the combined outcome of all attempts with one key.
type keyLog struct {
	order Order
	Reply
}

// updateLog is the combined outcome of all updates of one order.
type updateLog struct {
	states  states
	payment uint64 // hash
}

// skuLog holds the exact totals of a SKU's orders, without carts.
type skuLog struct {
	SKU
	index         uint32
	variants      map[string]*variantLog
	orders, units atomic.Int64 // accepted
	soldOut       atomic.Bool  // an order was refused because no unit was available

	// The remaining fields are guarded by Log.mu.
	moved                 map[states]int64 // net units that updates moved into each state set
	minRefusedQty         int64            // smallest order refused with insufficient_stock
	mayExpire, mustExpire bool
	inCarts               bool // a cart or a change has requested the SKU
}

// NewLog returns an empty log for the given number of concurrent callers of PlacedBatch.
func NewLog(clients int) *Log {
	return &Log{
		started:  time.Now(),
		perShare: max(minPerShare, maxOrders/clients),
		shares:   make([]share, clients),
		byName:   make(map[string]*skuLog),
		keys:     make(map[orderKey]keyLog),
		ids:      make(map[uint64]orderKey),
		updates:  make(map[uint64]updateLog),
		cartKeys: make(map[orderKey]*cartLog),
		carts:    make(map[uint64]*cartLog),
		payments: make(map[PaymentKey]paymentLog),
		declined: make(map[PaymentKey]bool),
	}
}

// KeepAtMost lowers the number of orders that are kept individually, which shortens Check. Totals
// stay exact. It must be called before the first reply is recorded.
func (l *Log) KeepAtMost(orders int) { l.perShare = max(minPerShare, orders/len(l.shares)) }

// AddSKUs registers SKUs. A reply about any other SKU is a contradiction.
func (l *Log) AddSKUs(skus ...SKU) {
	for _, s := range skus {
		if l.byName[s.Name] == nil {
			l.byName[s.Name] = &skuLog{SKU: s, index: uint32(len(l.skus)), variants: newVariantLogs(s.Variants)}
			l.skus = append(l.skus, l.byName[s.Name])
		}
	}
}

// Placed records the reply to one attempt to place an order, and reports whether it is the first
// acceptance of the key. Once a key is accepted, later attempts must not be refused (R4) or return
// another order.
func (l *Log) Placed(o Order, r Reply) (first bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.placed(o, r)
}

func (l *Log) placed(o Order, r Reply) (first bool) {
	s := l.byName[o.SKU]
	key := orderKey{o.SKU, o.Key}
	before, repeated := l.keys[key]
	cart := l.cartKeys[key]
	switch {
	case s == nil:
		l.contradict("key %s: SKU %s is not on sale", o.Key, o.SKU)
	case before.Status == Accepted:
		if r.Status == Refused || r.Status == Fenced {
			l.contradict("key %s was accepted and then refused with %s", o.Key, r.Reason)
		} else if r.Status == Accepted && (r.ID != before.ID || o != before.order) {
			l.contradict("key %s was accepted as order %s and as order %s", o.Key, before.ID, r.ID)
		}
	case before.Status == Fenced:
		if r.Status == Accepted {
			l.contradict("key %s was not executed (%s) and then accepted", o.Key, before.Reason)
		}
	case r.Status == Accepted:
		if other, taken := l.ids[hash(r.ID)]; taken {
			l.contradict("order %s was returned for keys %s and %s", r.ID, other.key, o.Key)
			return false
		}
		l.keys[key] = keyLog{o, r}
		l.ids[hash(r.ID)] = key
		if cart != nil {
			l.acceptCart(cart, o, r.ID)
		} else {
			l.record(&l.shares[0], s, []Order{o}, []Reply{r})
		}
		return true
	case r.Status != Failed || !repeated: // a failed retry leaves the earlier outcome unchanged
		l.keys[key] = keyLog{o, r}
		l.record(&l.shares[0], s, []Order{o}, []Reply{r})
		if r.Reason == "insufficient_stock" && s.variants == nil {
			s.minRefusedQty = min(cmp.Or(s.minRefusedQty, o.Qty), o.Qty)
		}
	}
	return false
}

// PlacedBatch is the fast form of Placed for keys that are used only once. It retains no strings
// and takes no shared lock, except for rare replies such as unknown outcomes.
func (l *Log) PlacedBatch(orders []Order, replies []Reply) {
	part := &l.shares[l.batches.Add(1)%uint64(len(l.shares))]
	rare := func(r *Reply) bool { return r.Status == Unknown || r.Reason == "insufficient_stock" }
	for len(orders) > 0 {
		s := l.byName[orders[0].SKU]
		n := 1
		if s == nil || rare(&replies[0]) {
			l.Placed(orders[0], replies[0])
		} else {
			for n < len(orders) && orders[n].SKU == s.Name && !rare(&replies[n]) {
				n++
			}
			l.record(part, s, orders[:n], replies[:n])
		}
		orders = orders[n:]
		replies = replies[n:]
	}
}

// record adds replies about one SKU to the totals and to the sample.
func (l *Log) record(c *share, s *skuLog, orders []Order, replies []Reply) {
	c.mu.Lock()
	defer c.mu.Unlock()
	var accepted, units int64
	for i := range orders {
		o := &orders[i]
		r := &replies[i]
		if r.Status != Accepted {
			if r.Reason == "sold_out" || r.Reason == "sold_out_pending" {
				s.noteSoldOut(o)
			}
			continue
		}
		accepted++
		units += o.Qty
		var variant uint64
		if v := s.variants[o.Variant]; v != nil {
			v.units.Add(o.Qty)
			variant = hash(o.Variant)
		}
		if id := hash(r.ID); sampled(id, l.sampleBits.Load()) {
			l.makeRoom(c)
			c.receipts = append(c.receipts, receipt{id, hash(o.User), variant, o.Qty, uint32(hash(o.Key)), s.index})
		}
	}
	if accepted > 0 {
		s.orders.Add(accepted)
		s.units.Add(units)
	}
}

// makeRoom ensures capacity for one more order. If the client's share is full, it drops orders
// that have left the sample, and halves the sample if that frees nothing.
func (l *Log) makeRoom(c *share) {
	for len(c.receipts) >= l.perShare {
		bits := l.sampleBits.Load()
		c.receipts = slices.DeleteFunc(c.receipts, func(e receipt) bool { return !sampled(e.id, bits) })
		if len(c.receipts) >= l.perShare {
			l.sampleBits.CompareAndSwap(bits, bits+1)
		}
	}
	if n := len(c.receipts); n == cap(c.receipts) {
		c.receipts = append(make([]receipt, 0, min(2*n+minPerShare, l.perShare)), c.receipts...)
	}
}

// Updated records the reply to an update, and reports whether it is the first acceptance of that
// step. Updates may be repeated as long as the log keeps all orders and not only a sample.
func (l *Log) Updated(u Update, status Status) (first bool) {
	if status != Accepted && status != Unknown {
		return false
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	s := l.byName[u.Order.SKU]
	id := hash(u.ID)
	bits := l.sampleBits.Load()
	if k := l.carts[id]; k != nil {
		return l.updateCart(k, u, status)
	}
	if s == nil {
		l.contradict("order %s: SKU %s is not on sale", u.ID, u.Order.SKU)
		return false
	}
	before, updated := l.updates[id]
	if !updated {
		before.states = s.initialState()
		if u.Step == Return && !sampled(id, bits) {
			before.states = confirmed
		}
	}
	after, possible := l.follow(before, u, status)
	if !possible {
		return false
	}
	if s.moved == nil {
		s.moved = make(map[states]int64)
	}
	s.moved[before.states] -= u.Order.Qty
	s.moved[after.states] += u.Order.Qty
	if sampled(id, bits) {
		l.updates[id] = after
	}
	if len(l.updates) > 2*l.perShare*len(l.shares) {
		maps.DeleteFunc(l.updates, func(id uint64, _ updateLog) bool { return !sampled(id, bits) })
	}
	return status == Accepted && after.states != before.states
}

// follow returns the result of an update, and whether the update is possible at all.
func (l *Log) follow(before updateLog, u Update, status Status) (after updateLog, possible bool) {
	from := unpaid
	to := stateAfter[u.Step]
	if u.Step == Return {
		from = confirmed
	} else if u.mayBeLate {
		from |= expired
	}
	after = updateLog{to, before.payment}
	if status == Unknown {
		after.states |= before.states
	}
	if u.Step == Pay {
		after.payment = hash(u.Payment)
	}
	repeated := before.states&to != 0 && (before.payment == 0 || before.payment == after.payment)
	possible = before.states&from != 0 || repeated
	if !possible && status == Accepted {
		l.contradict("order %s was %s and then %s %s", u.ID, before.states, to, u.Payment)
	}
	return after, possible
}

// Contradict records a reply that the client itself recognized as wrong.
func (l *Log) Contradict(format string, args ...any) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.contradict(format, args...)
}

func (l *Log) contradict(format string, args ...any) {
	l.contradictions++
	l.findings.add(format, args...)
}

// AllowExpiry declares that unpaid orders of a SKU may have expired. By default they may expire
// only after the log has existed for the SKU's HoldTTL.
func (l *Log) AllowExpiry(sku string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.byName[sku].mayExpire = true
}

// RequireExpiry declares that all unpaid orders of a SKU must have expired, or lost.
func (l *Log) RequireExpiry(sku string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.byName[sku].mustExpire = true
}

// Erased records that a user may have been erased. The user's orders may then lack the name, and
// the user may exceed the limit, which starts again.
func (l *Log) Erased(user string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.erased == nil {
		l.erased = map[uint64]bool{hash(""): true}
	}
	l.erased[hash(user)] = true
}

// Accepted returns the number of accepted orders.
func (l *Log) Accepted() (orders int64) {
	for _, s := range l.skus {
		orders += s.orders.Load()
	}
	return orders + l.cartCount.Load()
}

// Unresolved returns the orders whose outcome is unknown. To resolve an order, retry or fence its
// key and pass the reply to Placed.
func (l *Log) Unresolved() (orders []Order) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, k := range l.keys {
		if k.Status == Unknown {
			orders = append(orders, k.order)
		}
	}
	return orders
}

func hash(s string) uint64 { return xxhash.Sum64String(s) }

func sampled(hash uint64, bits uint32) bool { return hash>>(64-bits) == 0 }

// maxFindings keeps the report readable when one bug affects every order.
const maxFindings = 20

// findings is a bounded list of messages.
type findings []string

func (f *findings) add(format string, args ...any) {
	if len(*f) < maxFindings-1 {
		*f = append(*f, fmt.Sprintf(format, args...))
	} else if len(*f) < maxFindings {
		*f = append(*f, "further findings omitted")
	}
}
