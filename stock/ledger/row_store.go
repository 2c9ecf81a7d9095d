package ledger

import (
	"slices"
	"strings"

	"github.com/cespare/xxhash/v2"

	"holdfast/stock"
	"holdfast/stock/internal/statehash"
)

// add stores a new row and returns its counter. Counters start at 1.
func (l *Ledger) add(r *row) uint64 {
	counter := l.rows.len() + 1
	journaled := l.setVersion(r)
	l.rows.push(r)
	if r.hasKey() {
		l.keys.Add(keyHash(r.caller, xxhash.Sum64(r.key)), uint32(counter))
	}
	l.afterStore(counter, r, journaled)
	return counter
}

// find returns a zero row if the counter is unused or evicted.
func (l *Ledger) find(counter uint64) row { return l.rows.load(counter - 1) }

// issues reports whether the ID names this SKU.
func (l *Ledger) issues(id stock.OrderID) bool {
	return id.SKU == l.number && id.Partition == l.partition
}

// order returns a zero row if the ID matches no order in memory.
func (l *Ledger) order(id stock.OrderID) row {
	if !l.issues(id) {
		return row{}
	}
	r := l.find(id.Counter)
	if !r.isOrder() || id.Issuer != r.issuer {
		return row{}
	}
	return r
}

// edit begins a change of a row; save must follow.
func (l *Ledger) edit(counter uint64, r *row) {
	l.retire(counter, r)
	if r.sold() {
		l.revenue.Remove(l.worthOf(r))
	}
}

// retire is edit for a row that leaves memory. Its sale stays in the revenue.
func (l *Ledger) retire(counter uint64, r *row) {
	l.hash -= r.hash(counter)
	l.countRow(r, -1)
	l.countUnpaid(counter, r, -1)
}

func (l *Ledger) save(counter uint64, r *row) {
	journaled := l.setVersion(r)
	l.rows.store(counter-1, r)
	l.afterStore(counter, r, journaled)
}

// store is save for a change that neither clients nor storage can see.
func (l *Ledger) store(counter uint64, r *row) {
	l.rows.store(counter-1, r)
	l.afterStore(counter, r, true)
}

func (l *Ledger) unindexKey(counter uint64, r *row) {
	if r.hasKey() {
		l.keys.Remove(keyHash(r.caller, xxhash.Sum64(r.key)), uint32(counter))
	}
}

// setVersion reports whether an earlier command of the same log entry already changed the row.
func (l *Ledger) setVersion(r *row) (journaled bool) {
	journaled = r.version == l.index
	r.updated = l.now
	r.version = l.index
	return journaled
}

// afterStore updates the hash, the counters, the revenue, the eviction queue and the journal.
func (l *Ledger) afterStore(counter uint64, r *row, journaled bool) {
	l.hash += r.hash(counter)
	l.countRow(r, 1)
	l.countUnpaid(counter, r, 1)
	if r.sold() {
		l.revenue.Add(l.worthOf(r))
	}
	if r.settled() {
		l.queueForEviction(counter, r)
	}
	if r.isOrder() && !journaled {
		l.noteChange(counter)
	}
}

// worthOf returns the worth of this SKU's lines in a sold row.
func (l *Ledger) worthOf(r *row) stock.Worth {
	switch {
	case r.participant():
		return l.readCart(r).worth
	case r.coordinator():
		return stock.WorthOf(l.readCart(r).LinesOf(l.address())...)
	case r.amount.Present():
		return stock.WorthOf(stock.Line{Qty: r.qty, Returned: r.returned, Amount: r.amount})
	}
	return stock.Worth{}
}

// countRow adds n, 1 or -1, to the numbers that follow from a row's state. Held and sold orders are
// not records of their caller, because the stock bounds them.
func (l *Ledger) countRow(r *row, n int64) {
	switch r.state {
	case stock.StateConfirmed:
	case stock.StateHeld:
		l.waiting += n
		if r.qty > 0 && !r.participant() {
			l.expiring.add(r.expires/1000*1000, n*r.qty)
			if l.hasVariants() {
				l.countReleases(r, n)
			}
		}
	case stock.StateOpen, stock.StateEntered:
		l.waiting += n
		l.uses[r.caller].records += n
		l.uses[r.caller].open += n
		if r.state == stock.StateEntered {
			l.countEntry(r, n)
		}
	default:
		l.uses[r.caller].records += n
	}
}

// addUsed is the part of Ledger.move for a user's total.
func (l *Ledger) addUsed(user uint32, delta int64) {
	var buf nameBuffer
	u := l.users.get(user, &buf)
	name := xxhash.Sum64(u.name)
	l.hash -= u.hashWith(uint64(user), name)
	u.used += delta
	l.users.setUsed(user, u.used)
	l.hash += u.hashWith(uint64(user), name)
}

// usedBy returns the units that count towards a user's limit. It takes the results of userAt.
func (l *Ledger) usedBy(user uint32, known bool) int64 {
	if known {
		return l.users.used(user)
	}
	return 0
}

func (l *Ledger) userAt(name string) (uint32, bool) {
	return l.findUser(nameHash(xxhash.Sum64String(name)), []byte(name))
}

func (l *Ledger) newUser(name string) uint32 { return l.addUser(name, xxhash.Sum64String(name)) }

// addUser is newUser for a caller that has hashed the name.
func (l *Ledger) addUser(name string, hash uint64) uint32 {
	i := l.users.push([]byte(name))
	if name != "" { // the index has no empty name, as after an erasure
		l.names.Add(nameHash(hash), i+1)
	}
	l.hash += new(userRow).hashWith(uint64(i), hash)
	return i
}

// fewCallers is the longest list of callers that is searched linearly. Most SKUs have one or two,
// and need no index.
const fewCallers = 8

func (l *Ledger) findCaller(name string) (uint32, bool) {
	if l.callerAt != nil {
		i, ok := l.callerAt[name]
		return i, ok
	}
	i := slices.Index(l.callers, name)
	return uint32(max(i, 0)), i >= 0
}

func (l *Ledger) internCaller(name string) uint32 {
	i, ok := l.findCaller(name)
	if ok {
		return i
	}
	i = uint32(len(l.callers))
	l.callers = append(l.callers, strings.Clone(name))
	l.uses = append(l.uses, callerUse{})
	switch {
	case l.callerAt != nil:
		l.callerAt[l.callers[i]] = i
	case len(l.callers) > fewCallers:
		l.callerAt = make(map[string]uint32)
		for i, c := range l.callers {
			l.callerAt[c] = uint32(i)
		}
	}
	return i
}

// indexSeed decorrelates index hashes from state hashes. No outcome depends on it.
const indexSeed = 0x2545F4914F6CDD1D

func keyHash(caller uint32, key uint64) uint32 {
	return uint32(statehash.Mix(key^indexSeed, uint64(caller)) >> 32)
}

func nameHash(name uint64) uint32 { return uint32(statehash.Mix(name, indexSeed) >> 32) }

// counterByKey finds the order or fence that uses a key.
func (l *Ledger) counterByKey(caller, key string) (uint64, bool) {
	i, ok := l.findCaller(caller)
	if !ok {
		return 0, false
	}
	return l.findKey(keyHash(i, xxhash.Sum64String(key)), i, []byte(key))
}

func (l *Ledger) findUser(hash uint32, name []byte) (uint32, bool) {
	p := l.names.Seek(hash)
	for i := p.Next(); i != 0; i = p.Next() {
		if l.users.hasName(i-1, name) {
			return i - 1, true
		}
	}
	return 0, false
}

func (l *Ledger) findKey(hash, caller uint32, key []byte) (uint64, bool) {
	p := l.keys.Seek(hash)
	for counter := p.Next(); counter != 0; counter = p.Next() {
		if b, pg := l.rows.packed(uint64(counter) - 1); b.key().Equal(&pg.base.key, key) && b.caller() == caller {
			return uint64(counter), true
		}
	}
	return 0, false
}

// scratch returns s as bytes that are valid until the next command.
func (l *Ledger) scratch(s string) (b []byte) {
	l.buf, b = appendCopy(l.buf, s)
	return b
}

// appendCopy appends s to buf and also returns the appended part.
func appendCopy[T string | []byte](buf []byte, s T) (grown, text []byte) {
	at := len(buf)
	buf = append(buf, s...)
	return buf, buf[at:len(buf):len(buf)]
}
