package adapter

import (
	"bytes"
	"slices"
	"sync/atomic"
	"time"

	"holdfast/bench/sale"
	"holdfast/stock"
)

// voterCooldown is how long a failed listener gets no spread calls, as in package client.
const voterCooldown = 30 * time.Second

// hints are the routing headers of a response.
type hints struct {
	leader, voters []byte
}

// router follows the hints like package client; see docs/guides/ordering.md. A hint selects only
// among the listeners of the target, so a target with one listener sends everything there.
type router struct {
	pools    []*connPool
	next     atomic.Uint64
	leaders  [stock.Partitions]atomic.Pointer[connPool]
	refusing [stock.Partitions]atomic.Pointer[refusingSKU]
}

// refusingSKU is a SKU that cannot sell. Its voters take turns.
type refusingSKU struct {
	name   string
	voters []*connPool
	turn   atomic.Uint64
}

// pick returns the listener for a call. It is a voter if all orders are for one refusing SKU.
func (r *router) pick(orders []sale.Order) (pool *connPool, spread bool) {
	partition := stock.PartitionOf(orders[0].SKU)
	s := r.refusing[partition].Load()
	if s != nil && !slices.ContainsFunc(orders, func(o sale.Order) bool { return o.SKU != s.name }) {
		for range s.voters {
			voter := s.voters[s.turn.Add(1)%uint64(len(s.voters))]
			if failed := voter.failedAt.Load(); failed == nil || time.Since(*failed) >= voterCooldown {
				return voter, true
			}
		}
	}
	if leader := r.leaders[partition].Load(); leader != nil {
		return leader, false
	}
	return r.pools[r.next.Add(1)%uint64(len(r.pools))], false
}

// learn records the response of a listener to a call. reply belongs to its first order.
func (r *router) learn(pool *connPool, sku string, reply sale.Reply, h hints) {
	partition := stock.PartitionOf(sku)
	if hinted := r.poolAt(h.leader); hinted != r.leaders[partition].Load() {
		r.leaders[partition].Store(hinted)
	}
	s := r.refusing[partition].Load()
	known := s != nil && s.name == sku
	switch {
	case reply.Status == sale.Accepted && known:
		r.refusing[partition].Store(nil)
	case reply.Status == sale.Refused && !known && len(h.voters) > 0:
		s = &refusingSKU{name: sku}
		for addr := range bytes.SplitSeq(h.voters, []byte(",")) {
			if voter := r.poolAt(bytes.TrimSpace(addr)); voter != nil {
				s.voters = append(s.voters, voter)
			}
		}
		r.refusing[partition].Store(s)
	case reply.Status == sale.Unknown, reply.Status == sale.Failed && reply.Reason != "overloaded":
		pool.failedAt.Store(new(time.Now()))
	}
}

// poolAt returns nil unless addr is a listener of the target.
func (r *router) poolAt(addr []byte) *connPool {
	for _, p := range r.pools {
		if equalFold(addr, p.addr) {
			return p
		}
	}
	return nil
}
