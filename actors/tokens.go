// This file hands out admission tokens. A request is charged to its SKU, its shard and its party,
// so that neither one SKU nor one caller can take all tokens.

package actors

import (
	"strings"
	"sync/atomic"

	"holdfast/stock/ledger"
)

// operatorTokens is the number of extra admission tokens for changes of a SKU and for queue state.
// With them, an operator can still freeze a SKU when orders have taken all other tokens.
const operatorTokens = 64

// tokenShare counts one party's part of Replica.tokens. It is nil for ledger.Unlimited.
type tokenShare struct {
	party ledger.Party
	held  atomic.Int64
}

func (r *Replica) shareOf(party ledger.Party) *tokenShare {
	if party == ledger.Unlimited {
		return nil
	}
	share, ok := r.shares.Load(party)
	if !ok {
		name := ledger.Party(strings.Clone(string(party))) // party may be part of a large frame
		share, _ = r.shares.LoadOrStore(name, &tokenShare{party: name})
	}
	return share.(*tokenShare)
}

func (s *tokenShare) add(n int64) {
	if s != nil {
		s.held.Add(n)
	}
}

// take adds up to n to a counter without exceeding the party's part of limit, and returns the
// amount added. claimed counts the earlier requests of the same batch, which held lacks.
func (s *tokenShare) take(tokens *atomic.Int64, n, limit, claimed int) int {
	for {
		used := tokens.Load()
		free := int64(limit) - used
		if s != nil {
			// held covers the whole shard, so it can exceed the tokens of one SKU.
			held := min(s.held.Load()+int64(claimed), used)
			free = s.party.Room(held, free)
		}
		free = min(free, int64(n))
		if free <= 0 {
			return 0
		}
		if tokens.CompareAndSwap(used, used+free) {
			return int(free)
		}
	}
}

// acquirePerSKU charges the requests to their SKUs and rejects those above a SKU's share of the
// admission tokens. It returns the number of remaining requests.
func (r *Replica) acquirePerSKU(requests []pending, share *tokenShare) (remaining int) {
	for len(requests) > 0 {
		n := 1
		for n < len(requests) && sameSKU(requests[0].flight.Req, requests[n].flight.Req) {
			n++
		}
		sku := r.directory.of(requests[0].flight.Req)
		taken := n
		if sku != nil {
			taken = share.take(&sku.tokens, n, r.cfg.maxTokensPerSKU, remaining)
		}
		for i := range taken {
			requests[i].sku = sku
		}
		for i := taken; i < n; i++ {
			r.reject(&requests[i], boundPendingPerSKU)
		}
		remaining += taken
		requests = requests[n:]
	}
	return remaining
}

// acquire takes up to n admission tokens for a batch that starts with first.
func (r *Replica) acquire(n int, first ledger.Request, share *tokenShare) int {
	tokens, limit := r.tokensFor(first)
	taken := share.take(tokens, n, limit, 0)
	share.add(int64(taken))
	return taken
}

// tokensFor returns the counter that a request is charged to. The last steps of carts have a
// separate one, so that orders cannot hold them up, and they cannot lock out an operator (R34).
func (r *Replica) tokensFor(req ledger.Request) (tokens *atomic.Int64, limit int) {
	class := ledger.TraitsOf(req).Class
	if class == ledger.Completion {
		return &r.completions, ledger.CompletionLimit(r.cfg.MaxTokens)
	}
	if ledger.ShedFirst(req) {
		return &r.tokens, ledger.ShadowLimit(r.cfg.MaxTokens)
	}
	return &r.tokens, r.cfg.MaxTokens + class.Reserved(operatorTokens)
}
