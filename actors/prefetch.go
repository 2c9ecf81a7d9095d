package actors

import "holdfast/stock/ledger"

// coldPrefetcher loads the state of the cold SKUs that the next requests address into the CPU
// cache; see ledger.Prefetch. It only reads, and keeps no reference after fetch.
type coldPrefetcher struct {
	requests []ledger.Request
	ledgers  []*ledger.Ledger
	handlers []*skuHandler
}

// add queues a request, unless the previous request has the same SKU.
func (p *coldPrefetcher) add(req ledger.Request) {
	if n := len(p.requests); n == 0 || !sameSKU(p.requests[n-1], req) {
		p.requests = append(p.requests, req)
	}
}

// prefetchRequests prepares the admission of up to ledger.PrefetchOrders requests.
func (s *shardActor) prefetchRequests(requests []*pending) {
	for _, p := range requests[:min(len(requests), ledger.PrefetchOrders)] {
		s.prefetcher.add(p.flight.Req)
	}
	s.prefetch(false)
}

// prefetchItems prepares the application of the first items, and returns their number.
func (s *shardActor) prefetchItems(items []item) int {
	items = items[:min(len(items), ledger.PrefetchOrders)]
	for i := range items {
		s.prefetcher.add(items[i].cmd)
	}
	s.prefetch(true)
	return len(items)
}

// prefetch uses one short loop for each step, so that the cache misses of a step overlap.
func (s *shardActor) prefetch(writes bool) {
	p := &s.prefetcher
	defer p.reset()
	if len(p.requests) < 2 {
		return
	}
	for _, req := range p.requests {
		if l := s.book.Owner(req).Ledger; l != nil {
			p.requests[len(p.ledgers)] = req
			p.ledgers = append(p.ledgers, l)
		}
	}
	ledger.Prefetch(p.ledgers)
	for _, l := range p.ledgers {
		p.handlers = append(p.handlers, s.handlers[l.Number()])
	}
	for _, h := range p.handlers {
		if h != nil {
			loadHandler(*h)
			h.dirRecord.published.Load()
		}
	}
	var slots ledger.Prefetcher
	for i, h := range p.handlers {
		if h != nil {
			slots.Add(h.ledger, &h.admission, p.requests[i])
		}
	}
	slots.Fetch()
	if writes {
		ledger.PrefetchEnds(p.ledgers)
	}
}

// loadHandler makes its caller read the whole handler.
//
//go:noinline
func loadHandler(skuHandler) {}

func (p *coldPrefetcher) reset() {
	clear(p.requests)
	clear(p.ledgers)
	clear(p.handlers)
	p.requests = p.requests[:0]
	p.ledgers = p.ledgers[:0]
	p.handlers = p.handlers[:0]
}
