// Package share divides a bounded resource among parties, so that none of them can use it up.
//
// A party is the name of an API key. It may hold four fifths of what the other parties leave. The
// first party can therefore take four fifths of the resource, the second four fifths of the rest,
// and so on. A node without API keys has only one party, with the empty name, which can take
// everything. Shadow gets only a quarter of what the others leave. Room is the only formula for a
// share.
//
// The ledger's admission imports this package, so it must use no clock, randomness or I/O (R1).
package share

import "sync"

// Shadow is the one party of all shadow traffic. It is no valid key name, so shadow requests never
// use the share of a real key with the same name.
const Shadow = "(shadow)"

// Room returns how many of the free units a party may add to the units that it holds.
//
// Only a fifth stays free, because most nodes have one busy caller, which should get most of a
// limit. The fifth is rounded down, so that a limit of a few units can be used completely.
func Room(party string, held, free int64) int64 {
	if party == "" {
		return max(0, free)
	}
	leftByOthers := held + free
	if party == Shadow {
		quarter := max(1, leftByOthers/4)
		return max(0, min(free, quarter-held))
	}
	return max(0, free-leftByOthers/5)
}

// Allows reports whether a party that holds some units may take n of the free units.
func Allows(party string, held, free, n int64) bool { return n <= Room(party, held, free) }

// Pool counts the units that each party holds. The zero value is ready to use, and safe for
// concurrent use.
type Pool struct {
	mu   sync.Mutex
	used int64            // the sum of held
	held map[string]int64 // has no zero values
}

// Take takes n of the limit's units for a party, and reports whether its share allowed that.
func (p *Pool) Take(party string, n, limit int64) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !Allows(party, p.held[party], limit-p.used, n) {
		return false
	}
	p.addLocked(party, n)
	return true
}

// Return gives back n units that the party has taken.
func (p *Pool) Return(party string, n int64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.addLocked(party, -n)
}

func (p *Pool) addLocked(party string, n int64) {
	if p.held == nil {
		p.held = make(map[string]int64)
	}
	p.used += n
	p.held[party] += n
	if p.held[party] == 0 {
		delete(p.held, party)
	}
}

// Used returns the units that all parties hold together.
func (p *Pool) Used() int64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.used
}
