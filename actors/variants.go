// This file publishes the availability of a SKU's variants (R12, R42). A new copy after each log
// entry would cost as much as the SKU has seats. So the actor updates only the variants that have
// changed, and each reader makes its own copy.

package actors

import (
	"slices"
	"sync"

	"holdfast/stock"
	"holdfast/stock/ledger"
)

// publishedVariants has the state after a whole log entry. The actor can wait for a reader only
// while that copies 8 bytes per variant.
type publishedVariants struct {
	// secret keeps single-use codes out of state, which order keys and browsers can read.
	secret bool

	mu sync.RWMutex
	// state.Names is append-only, so readers share it.
	state stock.VariantAvailability
}

// publishVariants must precede the publication of the SKU's availability, so that a reader who has
// seen an index gets variants that are at least as new.
func (e *directoryRecord) publishVariants(l *ledger.Ledger, count int64) {
	p := e.variants.Load()
	switch {
	case count > 0 && p == nil:
		p = &publishedVariants{secret: l.View().Codes, state: stock.VariantAvailability{Number: l.Number()}}
		p.update(l)
		e.variants.Store(p)
	case count > 0:
		p.update(l)
	case p != nil: // The deletion of a shadow SKU frees its memory at once (R40).
		e.variants.Store(nil)
	}
}

func (p *publishedVariants) update(l *ledger.Ledger) {
	if p.secret {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	s := &p.state
	for v := range l.TakeAvailability() {
		if v.Position == len(s.Names) {
			s.Names = append(s.Names, v.Name)
			s.Available = append(s.Available, 0)
		}
		s.Available[v.Position] = v.Available
	}
}

func (p *publishedVariants) read(from, limit int) stock.VariantAvailability {
	p.mu.RLock()
	defer p.mu.RUnlock()
	s := &p.state
	from = min(from, len(s.Names))
	end := from + min(limit, len(s.Names)-from)
	return stock.VariantAvailability{Number: s.Number, Names: s.Names[from:end:end], Available: slices.Clone(s.Available[from:end])}
}

// VariantAvailability is like Availability, for up to limit variants from a position on.
func (g *Gateway) VariantAvailability(sku string, from, limit int) (stock.VariantAvailability, bool) {
	r := g.healthyReplica(sku)
	if r == nil {
		return stock.VariantAvailability{}, false
	}
	e := r.directory.find(sku)
	if e == nil || e.published.Load() == nil {
		return stock.VariantAvailability{}, false
	}
	if p := e.variants.Load(); p != nil {
		return p.read(from, limit), true
	}
	return stock.VariantAvailability{}, true
}
