package stock

// Erasure is an applied EraseUser. It covers the user's orders that last changed before Index; the
// orders that changed since then are flushed without the name anyway.
type Erasure struct {
	User  string
	Index uint64
}

// Erased is what an EraseUser has matched in memory.
type Erased struct {
	// SKUs counts the SKUs that had the name. A SKU keeps it after the orders have left memory.
	SKUs int64
	// Orders counts a cart only at its coordinator.
	Orders int64
	// Of these orders, Entries are cancelled, and Unpaid stay open or held.
	Entries, Unpaid int64
}

// Add adds the counts of another SKU or shard.
func (e *Erased) Add(other *Erased) {
	e.SKUs += other.SKUs
	e.Orders += other.Orders
	e.Entries += other.Entries
	e.Unpaid += other.Unpaid
}

func (c *Codec) erased(e *Erased) {
	c.Array(4)
	c.Int(&e.SKUs)
	c.Int(&e.Orders)
	c.Int(&e.Entries)
	c.Int(&e.Unpaid)
}

// Changes are the rows of a shard that changed after an index, for storage.
type Changes struct {
	// UpTo guarantees that every row last changed in (Since, UpTo] is included. Rows may be newer.
	UpTo uint64
	// More means that the limit has ended the span, which may still have few rows.
	More    bool
	Orders  []Order
	SKUs    []SKU
	Refunds []Refund
	// Variants has only the variants that changed, and none of a deleted SKU.
	Variants []Variant
	// DeletedVariants has the deleted SKUs whose variants storage must remove.
	DeletedVariants []Address
	// Erasures apply to the stored orders after these rows are written.
	Erasures []Erasure
}

// Rows returns the number of rows.
func (c *Changes) Rows() int { return len(c.Orders) + len(c.SKUs) + len(c.Refunds) + len(c.Variants) }

// Progress describes how much a replica has changed, so that storage can estimate its backlog
// without reading rows. It is not replicated state.
type Progress struct {
	Index uint64 // of the last applied entry
	Time  Time   // the log time at Index, or 0 if it is unknown
	// Changes is a running count of changed rows. It lacks the changes up to the index From, which
	// came from a snapshot.
	Changes int64
	From    uint64
}
