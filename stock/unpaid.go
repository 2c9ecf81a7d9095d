// This file counts each user's unpaid orders for Spec.MaxUnpaid, which keeps one user from holding
// stock in many orders without paying.

package stock

// switchUnpaid starts or stops counting when the spec has turned the limit on or off.
func (l *Ledger) switchUnpaid(before *Spec) {
	if (l.spec.MaxUnpaid == 0) == (before.MaxUnpaid == 0) || l.idle() {
		return
	}
	l.unpaid, l.unpaidAfter = nil, 0
	if l.spec.MaxUnpaid != 0 {
		l.unpaidAfter = l.rows.len()
	}
}

// countUnpaid adds n, 1 or -1, to the unpaid orders of a row's user.
func (l *Ledger) countUnpaid(counter uint64, r *row, n int32) {
	if l.spec.MaxUnpaid == 0 || counter <= l.unpaidAfter || !r.pending() {
		return
	}
	if l.unpaid == nil {
		l.unpaid = make(map[uint32]int32)
	}
	l.unpaid[r.user] += n
	if l.unpaid[r.user] == 0 {
		delete(l.unpaid, r.user)
	}
}

func (l *Ledger) unpaidOrders(user string) int32 {
	if i, ok := l.userAt(user); ok {
		return l.unpaid[i]
	}
	return 0
}
