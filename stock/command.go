package stock

// Kind identifies a command type in the log. Numbers are never reused.
type Kind uint8

// Order commands have numbers below KindInit. The numbers are part of the log format.
const (
	KindPlace   Kind = 1
	KindConfirm Kind = 2
	KindCancel  Kind = 3
	KindReturn  Kind = 4
	KindFence   Kind = 5
	KindExpire  Kind = 6

	KindPay          Kind = 7
	KindMarkRefunded Kind = 8
	KindAmend        Kind = 9

	KindInit       Kind = 16
	KindOpenTerm   Kind = 17
	KindCreate     Kind = 18
	KindUpdate     Kind = 19
	KindAdjust     Kind = 20
	KindFreeze     Kind = 21
	KindSettings   Kind = 22
	KindFlushSpan  Kind = 24
	KindRaiseLevel Kind = 25
	KindHashMark   Kind = 26
	KindRaiseEpoch Kind = 27

	KindAdvanceQueue Kind = 28

	// Queries travel between nodes but never enter the log.
	kindGetOrder   Kind = 101
	kindGetOutcome Kind = 102
	kindGetSKU     Kind = 103
	kindSyncQueue  Kind = 104
)

// Position is where in the log a command is applied.
type Position struct {
	Index uint64
	// Now is log time: max(the proposal's clock, the previous log time).
	Now Time
}

// Command is one change in the log. Its outcome depends only on the state and the command (R1).
type Command interface {
	Kind() Kind
	// Head returns the client's metadata, or nil for an internal command.
	Head() *Meta
}

// Request is a client's command or query. It is routed by partition.
type Request interface {
	Partition() Partition
}

// Meta is the metadata of every client command.
type Meta struct {
	// Caller is the API key name, or "" without authentication. It scopes Key.
	Caller string
	// Key is the idempotency key. Clients choose it for orders, returns and adjustments; otherwise
	// the receiving node generates it (R5).
	Key string
	// Deadline is the log time from which Apply refuses the command. Zero means none.
	Deadline Time
	// Retry marks a command that may have a duplicate in flight. Its refusal goes through the log
	// and is remembered until Deadline, so the duplicate cannot succeed later (R4).
	Retry bool
	// Admin allows changing the orders of other callers. Only admission reads it.
	Admin bool `msgpack:"-"`
}

// Head returns m.
func (m *Meta) Head() *Meta { return m }

// Place claims Qty units of a SKU for a user.
type Place struct {
	Meta
	SKU       string
	User      string
	Qty       int64
	ClientRef string
	// HoldTTLMS replaces Spec.HoldTTLMS for this order, unless it is 0.
	HoldTTLMS int64
	// Ticket is nil unless the entry node verified a ticket for this SKU and user.
	Ticket *Ticket
}

// Confirm records the payment of an order.
type Confirm struct {
	Meta
	Order     OrderID
	PaymentID string
}

// Pay reports money that has arrived. The outcome is OK for either decision: the order is
// confirmed, or Outcome.Refund is due. Outcome.Order is nil if the order has left memory.
type Pay struct {
	Meta
	Order     OrderID
	PaymentID string
}

// MarkRefunded records that a refund was paid.
type MarkRefunded struct {
	Meta
	Order     OrderID
	PaymentID string
}

// Amend extends the deadline or lowers the quantity of an unpaid order. A zero field, an earlier
// deadline and a higher quantity change nothing, so a delayed duplicate is harmless.
type Amend struct {
	Meta
	Order     OrderID
	ExpiresAt Time
	Qty       int64
}

// Cancel cancels an unpaid order. Reason is stored only in the log.
type Cancel struct {
	Meta
	Order  OrderID
	Reason string
}

// Return refunds units of a sold order; Qty 0 means all remaining units. With Restock the units
// become available again, otherwise they leave the stock.
type Return struct {
	Meta
	Order   OrderID
	Qty     int64
	Restock bool
}

// Fence blocks an unused idempotency key, so that a delayed order with that key is refused.
type Fence struct {
	Meta
	SKU string
}

// Expire releases up to Settings.ExpiryBatch due holds of a SKU. The leader proposes it.
type Expire struct {
	SKU string
}

// Init is the first command in a shard's log.
type Init struct {
	Epoch      uint16
	Partitions []Partition
	Settings   Settings
}

// OpenTerm starts a term. The leader admits orders only after applying it (R14).
type OpenTerm struct {
	Term uint64
}

// Create creates a SKU.
type Create struct {
	Meta
	Spec Spec
}

// Update changes a SKU's spec. Existing orders are not affected (R7).
type Update struct {
	Meta
	SKU   string
	Patch Patch
}

// Adjust adds Delta units to a SKU's stock. A negative Delta removes only available units.
type Adjust struct {
	Meta
	SKU    string
	Delta  int64
	Reason string
}

// Freeze stops (or, with Frozen false, resumes) the sale of a SKU.
type Freeze struct {
	Meta
	SKU    string
	Frozen bool
}

// SetSettings replaces the shard's settings.
type SetSettings struct {
	Meta
	Settings Settings
}

// FlushSpan is a flush mark: it records that storage has every change up to Index. The SKUs with
// the numbers First to Last then evict their settled orders up to Index that are past retention
// (R27). The span bounds the work of one apply.
type FlushSpan struct {
	Index       uint64
	First, Last uint32
	// Early evicts sold orders after Settings.RetentionMS already, because memory is short.
	Early bool
}

// Kind returns the command's number in the log.
func (*Place) Kind() Kind        { return KindPlace }
func (*Confirm) Kind() Kind      { return KindConfirm }
func (*Cancel) Kind() Kind       { return KindCancel }
func (*Return) Kind() Kind       { return KindReturn }
func (*Fence) Kind() Kind        { return KindFence }
func (*Expire) Kind() Kind       { return KindExpire }
func (*Init) Kind() Kind         { return KindInit }
func (*OpenTerm) Kind() Kind     { return KindOpenTerm }
func (*Create) Kind() Kind       { return KindCreate }
func (*Update) Kind() Kind       { return KindUpdate }
func (*Adjust) Kind() Kind       { return KindAdjust }
func (*Freeze) Kind() Kind       { return KindFreeze }
func (*SetSettings) Kind() Kind  { return KindSettings }
func (*FlushSpan) Kind() Kind    { return KindFlushSpan }
func (*RaiseEpoch) Kind() Kind   { return KindRaiseEpoch }
func (*HashMark) Kind() Kind     { return KindHashMark }
func (*RaiseLevel) Kind() Kind   { return KindRaiseLevel }
func (*Pay) Kind() Kind          { return KindPay }
func (*MarkRefunded) Kind() Kind { return KindMarkRefunded }
func (*Amend) Kind() Kind        { return KindAmend }

// Head returns nil for internal commands.
func (*Expire) Head() *Meta     { return nil }
func (*Init) Head() *Meta       { return nil }
func (*OpenTerm) Head() *Meta   { return nil }
func (*FlushSpan) Head() *Meta  { return nil }
func (*RaiseEpoch) Head() *Meta { return nil }
func (*HashMark) Head() *Meta   { return nil }
func (*RaiseLevel) Head() *Meta { return nil }

// Partition returns the partition of the command's SKU.
func (c *Place) Partition() Partition        { return PartitionOf(c.SKU) }
func (c *Confirm) Partition() Partition      { return c.Order.Partition }
func (c *Cancel) Partition() Partition       { return c.Order.Partition }
func (c *Return) Partition() Partition       { return c.Order.Partition }
func (c *Pay) Partition() Partition          { return c.Order.Partition }
func (c *MarkRefunded) Partition() Partition { return c.Order.Partition }
func (c *Amend) Partition() Partition        { return c.Order.Partition }
func (c *Fence) Partition() Partition        { return PartitionOf(c.SKU) }
func (c *Create) Partition() Partition       { return PartitionOf(c.Spec.SKU) }
func (c *Update) Partition() Partition       { return PartitionOf(c.SKU) }
func (c *Adjust) Partition() Partition       { return PartitionOf(c.SKU) }
func (c *Freeze) Partition() Partition       { return PartitionOf(c.SKU) }

// OrderOf returns the order that a command or query addresses, if any.
func OrderOf(r any) (OrderID, bool) {
	switch r := r.(type) {
	case *Confirm:
		return r.Order, true
	case *Cancel:
		return r.Order, true
	case *Return:
		return r.Order, true
	case *Pay:
		return r.Order, true
	case *MarkRefunded:
		return r.Order, true
	case *Amend:
		return r.Order, true
	case *GetOrder:
		return r.Order, true
	}
	return OrderID{}, false
}

func (m *Meta) late(now Time) bool { return m.Deadline != 0 && now >= m.Deadline }

// RaiseLevel raises the shard's feature level. A binary that does not support the level fails to
// decode the command and stops its replica.
type RaiseLevel struct {
	Level uint16
}

// MaxEpoch is the highest epoch.
const MaxEpoch = 1<<15 - 1

// RaiseEpoch raises the epoch of new order IDs, so that they differ from IDs issued after a backup
// was taken (R6). A restore writes it as the first entry after the snapshot.
type RaiseEpoch struct {
	Epoch uint16
}

// GetOrder reads an order.
type GetOrder struct {
	Order OrderID
}

// GetOutcome reads the outcome of an idempotency key. It waits while the key is undecided.
type GetOutcome struct {
	SKU    string
	Caller string
	Key    string
}

// GetSKU reads a SKU.
type GetSKU struct {
	SKU string
}

// Partition returns the partition of the query's SKU.
func (q *GetOrder) Partition() Partition   { return q.Order.Partition }
func (q *GetOutcome) Partition() Partition { return PartitionOf(q.SKU) }
func (q *GetSKU) Partition() Partition     { return PartitionOf(q.SKU) }
