// This file limits what callers can keep in memory. Only admission enforces these limits, so they
// may differ between nodes without making replicas diverge (R1).

package ledger

import (
	"holdfast/internal/share"
	"holdfast/stock"
)

// MemoryPressure is how near the voters of a shard are to their memory limits. Each value includes
// the measures of the lower values.
type MemoryPressure int32

const (
	// NoPressure admits every command.
	NoPressure MemoryPressure = iota
	// RaisedPressure limits each caller's records that take no stock, such as fences, so that one
	// caller cannot cause HighPressure (Admission.MemoryShort). It also evicts sold orders early.
	RaisedPressure
	// HighPressure refuses new orders and fences.
	HighPressure
	// CriticalPressure also refuses returns, new SKUs and variants, and new refund records of
	// settled orders.
	CriticalPressure
)

// Refuses reports whether a request would add a record that the voters have no memory for. l is nil
// if the request's SKU does not exist yet.
func (p MemoryPressure) Refuses(r Request, l *Ledger) bool {
	if p == NoPressure {
		return false
	}
	from := TraitsOf(r).RefusedFrom
	if from == NoPressure || p < from {
		return false
	}
	return l == nil || !claimOf(r, l, l.now).settles
}

// callerUse counts a caller's rows in one SKU. Only admission reads the counters, so they affect no
// applied outcome (R1) and are in neither snapshot nor hash.
type callerUse struct {
	// open counts orders in StateOpen or StateEntered.
	open int64
	// records counts fences, returns, and orders that are neither held nor confirmed.
	records int64
	// refunds counts declined payments and refunds. They have their own count, so that a flood of
	// cancelled orders cannot keep a refund from being recorded.
	refunds int64
	// refundsDue counts the unpaid refunds, for ListRefunds.
	refundsDue int64
}

// DefaultMaxRecords is the default limit of records without stock (100 to 400 bytes each) per
// caller and SKU. Each unit of stock allows recordsPerUnit more.
const DefaultMaxRecords = 1_000_000

// recordsPerUnit allows for a sale in which most holds expire or are cancelled.
const recordsPerUnit = 10

func (a *Admission) recordsFull(l *Ledger, use callerUse) bool {
	return use.records >= a.recordLimit(l)
}

func (a *Admission) recordLimit(l *Ledger) int64 {
	limit := int64(orDefault(a.MaxRecords, DefaultMaxRecords))
	if a.MemoryShort {
		limit = 0
	}
	return limit + recordsPerUnit*l.balance.Stock()
}

func tooManyRecords() stock.Outcome {
	return refuseWith(stock.Overloaded, stock.Detail{Bound: "max-records-per-caller"})
}

// openFull reports whether a demand would exceed its caller's share of the unpaid orders that take
// no stock, if the given number of orders in flight were all the caller's.
func (l *Ledger) openFull(d *demand, use callerUse, inFlight int64) bool {
	takesNoStock := l.spec.Mode == stock.ModeOnPayment || d.entry
	if !takesNoStock {
		return false
	}
	return !share.Allows(d.caller, use.open, l.settings.MaxOpenOrders-l.waiting, inFlight+1)
}

func (l *Ledger) useOf(caller string) callerUse {
	if i, ok := l.findCaller(caller); ok {
		return l.uses[i]
	}
	return callerUse{}
}

// The costs in Ledger.MemoryBytes, each with its entries in indexes.
const (
	// ledgerBytes includes what the shard's actor keeps for a SKU.
	ledgerBytes = 2048
	// rowBytes and userBytes come on top of the packed bytes.
	rowBytes  = 32
	userBytes = 24
	// recordBytes is a return, refund, adjustment, vote or remembered outcome with long texts.
	recordBytes = 640
	// linkBytes is a participant's entry in cartRows, or a ranked entry.
	linkBytes = 56
)

// MemoryBytes estimates the ledger's share of the heap in constant time. It is not replicated.
func (l *Ledger) MemoryBytes() int64 {
	records := int64(len(l.returnKeys) + len(l.adjusts) + len(l.records.byOrder) + len(l.outcomes.list))
	records += min(int64(l.refunds.Len()), int64(len(l.refundsOf))*MaxOrderRefunds)
	links := int64(len(l.cartRows))
	if l.allocation != nil {
		links += l.allocation.entries
	}
	packed := l.rows.bytes + l.users.bytes
	spare := packed / 8
	return ledgerBytes + packed + spare + int64(l.rows.live())*rowBytes + int64(l.users.len())*userBytes +
		records*recordBytes + links*linkBytes + l.variantsBytes()
}
