package stock

// Records counts the SKUs, orders, fences, returns and refunds that the shard has ever stored.
func (b *Book) Records() (n uint64) {
	b.Each(func(l *Ledger) { n += 1 + l.rows.len() + l.returns.len() + l.refunds.len() })
	return n
}
