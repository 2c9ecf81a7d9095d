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
	if l.spec.MaxUnpaid == 0 || counter <= l.unpaidAfter || !r.state.unpaid() || r.qty == 0 {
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

// unpaidOrders includes the user's orders that are only prepared.
func (l *Ledger) unpaidOrders(d *demand) int32 {
	if !d.known {
		return 0
	}
	return l.unpaid[d.user] + l.records.newBy[d.user]
}
