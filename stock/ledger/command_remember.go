package ledger

import (
	"fmt"
	"math"
	"slices"
	"strings"

	"holdfast/internal/share"
	"holdfast/stock"
	"holdfast/stock/internal/statehash"
)

// outcomeCache remembers outcomes until a deadline in log time: refusals of retried commands (R4),
// retried extensions, and all outcomes of administrative commands (R5). It is replicated state.
type outcomeCache struct {
	// list is in insertion order. Entries are immutable, so a shallow copy is a snapshot.
	list   []*remembered
	shares *shares // nil while the list is empty
}

// shares counts the remembered outcomes per caller, for admission. It also has their hash and
// index, which thus take no room in an idle ledger.
type shares struct {
	hash  statehash.Chain
	index map[outcomeKey]*remembered // nil up to fewRemembered
	// admin counts administrative outcomes, and callers counts the rest by caller.
	admin   int64
	callers map[string]int64
}

type outcomeKey struct {
	Space   uint8
	Caller  string
	Counter uint64
	Key     string
}

// Values of outcomeKey.Space.
const (
	spaceRefusals uint8 = iota + 1
	spaceAdmin
	spaceRetries
	spaceExtensions
)

type remembered struct {
	Key     outcomeKey
	Until   stock.Time
	Outcome stock.Outcome
}

func (k *outcomeKey) isAdmin() bool {
	if k.Space == spaceAdmin {
		return true
	}
	return k.Space == spaceRetries && kinds[Kind(k.Counter)].Class != Client
}

// hash returns the outcomes' share of the state hash.
func (m *outcomeCache) hash() statehash.Chain {
	if m.shares == nil {
		return 0
	}
	return m.shares.hash
}

// get returns an outcome that has not expired.
func (m *outcomeCache) get(k outcomeKey, now stock.Time) (stock.Outcome, bool) {
	out, until := m.lookup(k)
	return out, now < until
}

func (m *outcomeCache) lookup(k outcomeKey) (stock.Outcome, stock.Time) {
	if r := m.last(k); r != nil {
		return r.Outcome, r.Until
	}
	return stock.Outcome{}, math.MinInt64
}

func (m *outcomeCache) remember(k outcomeKey, until, now stock.Time, out stock.Outcome) {
	if until <= now {
		return
	}
	// The strings alias a whole request or log entry.
	k.Caller = strings.Clone(k.Caller)
	k.Key = strings.Clone(k.Key)
	m.add(&remembered{Key: k, Until: until, Outcome: out})
}

func (m *outcomeCache) add(r *remembered) {
	if m.shares == nil {
		m.shares = new(shares)
	}
	m.list = append(m.list, r)
	m.shares.count(&r.Key, 1)
	m.shares.hash.Push(r.hash())
	switch {
	case m.shares.index != nil:
		m.shares.index[r.Key] = r
	case len(m.list) > fewRemembered:
		m.shares.index = make(map[outcomeKey]*remembered)
		for _, r := range m.list {
			m.shares.index[r.Key] = r
		}
	}
}

// fewRemembered is the longest list that is searched linearly. Most SKUs stay below it, and need no
// index.
const fewRemembered = 8

func (m *outcomeCache) last(k outcomeKey) *remembered {
	switch {
	case m.shares == nil:
		return nil
	case k.Space == spaceRefusals && len(m.shares.callers) == 0:
		return nil // The outcomes of an import do not slow down the orders that follow it.
	case m.shares.index != nil:
		return m.shares.index[k]
	}
	for i := len(m.list) - 1; i >= 0; i-- {
		if m.list[i].Key == k {
			return m.list[i]
		}
	}
	return nil
}

// extend prolongs an outcome to the deadline of a later retry.
func (m *outcomeCache) extend(k outcomeKey, until stock.Time) {
	if r := m.last(k); r != nil && until > r.Until {
		m.add(&remembered{Key: r.Key, Until: until, Outcome: r.Outcome})
	}
}

// expireOutcomes bounds the outcomes dropped per command. A command adds at most one.
const expireOutcomes = 64

// expire drops expired outcomes from the front. Others stay in the list, but get ignores them.
func (m *outcomeCache) expire(now stock.Time) {
	n := 0
	for n < min(len(m.list), expireOutcomes) && m.list[n].Until <= now {
		r := m.list[n]
		m.shares.hash.Shift(r.hash(), len(m.list)-n)
		m.shares.count(&r.Key, -1)
		if m.shares.index[r.Key] == r {
			delete(m.shares.index, r.Key)
		}
		m.list[n] = nil
		n++
	}
	if n == len(m.list) {
		m.list = nil
		m.shares = nil
		return
	}
	m.list = m.list[n:]
}

func (s *shares) count(k *outcomeKey, n int64) {
	if k.isAdmin() {
		s.admin += n
		return
	}
	if s.callers == nil {
		s.callers = make(map[string]int64)
	}
	s.callers[k.Caller] += n
	if s.callers[k.Caller] == 0 {
		delete(s.callers, k.Caller)
	}
}

// full reports whether the caller's share is used up and the next command would free nothing.
func (m *outcomeCache) full(limit int, caller string, now stock.Time) bool {
	if !m.frontLive(now) {
		return false
	}
	own := m.shares.callers[caller]
	free := int64(limit) - (int64(len(m.list)) - m.shares.admin)
	if share.Allows(caller, own, free, 1) {
		return false
	}
	// Commands in flight can take a caller beyond the largest share. That excess must not use up
	// the room of the others.
	for name, held := range m.shares.callers {
		if name != caller {
			free += max(0, held-share.Room(name, 0, int64(limit)))
		}
	}
	return !share.Allows(caller, own, free, 1)
}

// adminFull is like full for the separate budget of administrative commands.
func (m *outcomeCache) adminFull(limit int, now stock.Time) bool {
	return m.frontLive(now) && m.shares.admin >= int64(limit)
}

func (m *outcomeCache) frontLive(now stock.Time) bool {
	return len(m.list) > 0 && m.list[0].Until > now
}

// anyLive reports whether any outcome has not expired. The newest is the most likely.
func (m *outcomeCache) anyLive(now stock.Time) bool {
	for _, r := range slices.Backward(m.list) {
		if r.Until > now {
			return true
		}
	}
	return false
}

// allExpired reports whether the cache has outcomes, but only expired ones.
func (m *outcomeCache) allExpired(now stock.Time) bool { return len(m.list) > 0 && !m.anyLive(now) }

func (m *outcomeCache) restore(list []*remembered) error {
	for _, r := range list {
		if r == nil {
			return fmt.Errorf("%w: an outcome is missing", stock.ErrMalformed)
		}
		m.add(r)
	}
	return nil
}

func adminKey(m *Meta) outcomeKey { return outcomeKey{Space: spaceAdmin, Caller: m.Caller, Key: m.Key} }

func retryKey(c Command) outcomeKey {
	return outcomeKey{Space: spaceRetries, Caller: c.Head().Caller, Counter: uint64(c.Kind()), Key: c.Head().Key}
}
