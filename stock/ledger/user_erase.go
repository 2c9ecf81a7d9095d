// This file erases a user's name from a shard. A ledger has the name in one place, its
// table of users; orders, refunds and remembered outcomes refer to users by number or not at all.
// The database has the name in every order, even if the order has left memory. So the shard
// keeps a pending Erasure for storage, until a flush mark passes it.

package ledger

import (
	"slices"
	"strings"

	"github.com/cespare/xxhash/v2"

	"holdfast/stock"
	"holdfast/stock/internal/deadline"
)

// MaxPendingErasures bounds the names that a shard keeps while its database lags. It also bounds
// the names in one SQL statement.
const MaxPendingErasures = 1000

// EraseUser empties a user's name in all SKUs of one shard. The orders remain, but the next Expire
// cancels the user's entries. A later order with that name belongs to a new user. A success has
// Outcome.Erased, so all ledgers must be attached.
type EraseUser struct {
	Meta
	// Partition is any partition of the shard.
	Partition stock.Partition
	User      string
}

// Kind implements [Request].
func (*EraseUser) Kind() Kind { return KindEraseUser }

// Target implements [Request].
func (c *EraseUser) Target() Target { return shardTarget(c.Partition) }

func (c *EraseUser) fields(codec *stock.Codec) {
	codeKeyed(codec, KindEraseUser, &c.Meta, 2)
	stock.Uint(codec, &c.Partition, stock.Partitions-1)
	codec.Text(&c.User, stock.MaxUserBytes)
}

// check returns the outcome of a command that erases nothing, or else zero. A duplicate is such a
// command, because it must not erase the orders that the user has placed since the first copy (R5).
func (c *EraseUser) check(b *Book, at stock.Position) stock.Outcome {
	if out, ok := b.outcomes.get(adminKey(&c.Meta), at.Now); ok {
		return out
	}
	switch {
	case !b.Owns(c.Partition):
		return b.NotFound(c)
	case c.late(at.Now):
		return refuse(stock.DeadlineExceeded)
	case len(b.erasures) >= MaxPendingErasures:
		return refuseWith(stock.Overloaded, stock.Detail{Bound: "max_pending_erasures"})
	}
	return stock.Outcome{}
}

func (c *EraseUser) applyToShard(b *Book, at stock.Position) stock.Outcome {
	b.outcomes.expire(at.Now)
	if out := c.check(b, at); out.Code != 0 {
		return out
	}
	b.erasures = append(b.erasures, stock.Erasure{User: strings.Clone(c.User), Index: at.Index})
	out := stock.Outcome{Code: stock.OK, Erased: new(stock.Erased)}
	for _, s := range b.slots {
		if user, known := s.ledger.userAt(c.User); known {
			b.markDirty(s)
			s.ledger.eraseName(user, c.User)
			out.Erased.Add(s.ledger.withdrawUser(user))
			b.reschedule(s)
		}
	}
	b.outcomes.remember(adminKey(&c.Meta), c.Deadline, at.Now, out)
	return out
}

// eraseName leaves the user's number and totals, which the orders need when they end. A broken
// ledger erases the name too, because that builds on no counter (R8).
func (l *Ledger) eraseName(user uint32, name string) {
	l.unindexName(user)
	l.names.Remove(nameHash(xxhash.Sum64String(name)), user+1)
	l.hash -= l.users.hash(user)
	l.users.erase(user)
	l.hash += l.users.hash(user)
}

// withdrawUser counts an erased user's orders, and queues the entries for cancelErased. It changes
// no row, because one user may have any number of entries (R3).
func (l *Ledger) withdrawUser(user uint32) *stock.Erased {
	var entries []uint64
	found := &stock.Erased{SKUs: 1}
	for counter := l.newestOrder(user); counter != 0; counter = l.rows.link(counter).older {
		r := l.rows.numbers(uint64(counter) - 1)
		if !r.isOrder() {
			continue
		}
		switch r.state {
		case stock.StateEntered:
			found.Entries++
			entries = append(entries, uint64(counter))
		case stock.StateOpen, stock.StateHeld:
			found.Unpaid++
		}
		found.Orders++
	}
	for _, counter := range slices.Backward(entries) { // The queue is fastest in ascending order.
		l.allocation.erased.Push(deadline.Item{Counter: counter})
	}
	return found
}

// nextErased returns the counter of the oldest entry whose user was erased.
func (l *Ledger) nextErased() (uint64, bool) {
	e, ok := l.allocation.erased.FirstCurrent(func(e deadline.Item) bool {
		return l.rows.state(e.Counter-1) == stock.StateEntered
	})
	return e.Counter, ok
}

// cancelErased comes before all other steps of an allocation, so an erased user never wins.
func (l *Ledger) cancelErased() {
	counter, _ := l.nextErased()
	r := l.find(counter)
	l.cancelOrder(counter, &r, l.now)
}

// erasuresUpTo returns how many pending erasures have at most the given index.
func (b *Book) erasuresUpTo(index uint64) (n int) {
	for n < len(b.erasures) && b.erasures[n].Index <= index {
		n++
	}
	return n
}

// dropErasures forgets the names that storage has erased. It copies the rest, so that the old array
// does not keep these names in memory.
func (b *Book) dropErasures(flushed uint64) {
	if n := b.erasuresUpTo(flushed); n > 0 {
		b.journal.noteEvicted(b.erasures[n-1].Index)
		b.erasures = append([]stock.Erasure(nil), b.erasures[n:]...)
	}
}

// ErasureMark returns a flush mark that covers no SKU if it would drop a pending erasure, and
// otherwise nil. Without it, a shard that evicts no orders would keep the names.
func (b *Book) ErasureMark(flushed uint64) *FlushSpan {
	if b.erasuresUpTo(flushed) == 0 {
		return nil
	}
	return &FlushSpan{Index: flushed}
}

// erasuresIn returns the pending erasures with an index in (since, upTo].
func (b *Book) erasuresIn(since, upTo uint64) []stock.Erasure {
	return append([]stock.Erasure(nil), b.erasures[b.erasuresUpTo(since):b.erasuresUpTo(upTo)]...)
}
