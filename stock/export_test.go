package stock

import "bytes"

// Records counts the SKUs, orders, fences, returns and refunds that the shard has ever stored.
func (b *Book) Records() (n uint64) {
	b.Each(func(l *Ledger) { n += l.rows.len() + l.returns.len() + l.refunds.len() })
	return n + uint64(b.lastNumber)
}

// Erasures returns the pending erasures.
func (b *Book) Erasures() []Erasure { return b.erasures }

// HasUserBytes reports whether the memory of any table of users contains the text.
func (b *Book) HasUserBytes(text string) (found bool) {
	b.Each(func(l *Ledger) {
		for _, chunk := range l.users.names.chunks {
			found = found || bytes.Contains(chunk[:cap(chunk)], []byte(text))
		}
	})
	return found
}
