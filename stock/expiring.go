package stock

import (
	"cmp"
	"slices"
)

// expiringUnits counts held units by the second in which their hold ends. It is derived from the
// rows and not replicated. It omits the units of participants, which do not expire here (R31).
// Invariant: sorted by second, and the units are positive.
type expiringUnits []expiringSecond

type expiringSecond struct{ second, units int64 }

// add counts units whose hold ends at the given time. Negative units undo an earlier call.
func (e *expiringUnits) add(at Time, units int64) {
	s, second := *e, int64(at)/1000
	i := len(s) - 1 // A new hold usually ends last.
	found := i >= 0 && s[i].second == second
	if !found {
		i, found = slices.BinarySearchFunc(s, second, func(c expiringSecond, second int64) int {
			return cmp.Compare(c.second, second)
		})
	}
	switch {
	case !found:
		*e = slices.Insert(s, i, expiringSecond{second, units})
	case s[i].units+units != 0:
		s[i].units += units
	case len(s) == 1:
		*e = nil
	case i == 0:
		*e = s[1:]
	default:
		*e = slices.Delete(s, i, i+1)
	}
}

// ExpiringSeconds is the length of the result of Ledger.Expiring.
const ExpiringSeconds = 60

// Expiring returns the units whose hold ends in the second of now and in each following second. The
// first count includes overdue holds.
func (l *Ledger) Expiring(now Time) (units [ExpiringSeconds]int64) {
	for _, c := range l.expiring {
		i := max(0, c.second-int64(now)/1000)
		if i >= ExpiringSeconds {
			break
		}
		units[i] += c.units
	}
	return units
}
