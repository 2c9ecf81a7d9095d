// This file spreads the orders for a SKU that cannot sell over the voters of its shard, because
// every voter can refuse them. All other orders go to the leader; see route.go.

package client

import (
	"bytes"
	"cmp"
	"context"
	"net/http"
	"strings"
	"time"
)

const (
	// minVoterTimeout is the least time that a voter gets. An order with less time goes to the
	// leader, so that impatient callers cannot make healthy voters look dead.
	minVoterTimeout = 100 * time.Millisecond
	// voterCooldown is how long a failed voter gets no spread orders. It is long, because trying a
	// silent voter delays orders, while avoiding a healthy one delays none.
	voterCooldown = 30 * time.Second
)

// rotation is the configured voters of a shard, which take turns.
type rotation struct {
	header string // the value of Holdfast-Voters that nodes was built from
	nodes  []*node
	turn   int
}

// learnVoters records the header Holdfast-Voters, which only refusals have. It requires r.mu.
func (r *routes) learnVoters(shard uint32, header string) {
	old := r.voters[shard]
	unchanged := old != nil && old.header == header
	if header == "" || unchanged {
		return
	}
	voters := &rotation{header: header}
	for addr := range strings.SplitSeq(header, ",") {
		if n := r.nodeAt(strings.TrimSpace(addr)); n != nil {
			voters.nodes = append(voters.nodes, n)
		}
	}
	r.voters[shard] = voters
}

// isRefusing reports whether the SKU has refused an order because it cannot sell, and has accepted
// no new order since.
func (r *routes) isRefusing(sku string) bool {
	refusing := r.refusing[PartitionOf(sku)].Load()
	return refusing != nil && *refusing == sku
}

// spreadSKU returns the SKU whose voters can refuse o, or "". They cannot refuse a cart, or an
// order for the waitlist, which becomes an entry.
func (o *NewOrder) spreadSKU() string {
	if o.Lines != nil || o.Waitlist {
		return ""
	}
	return o.SKU
}

// allRefusing reports whether the voters of one shard can refuse a whole batch.
func (r *routes) allRefusing(items []BatchItem) bool {
	for i := range items {
		sku := items[i].spreadSKU()
		if !r.isRefusing(sku) || r.shard(PartitionOf(sku)) != r.shard(PartitionOf(items[0].SKU)) {
			return false
		}
	}
	return len(items) > 0
}

// noteResult updates isRefusing. Replays and other errors say nothing about the SKU's stock.
func (r *routes) noteResult(sku string, replayed bool, err error) {
	if sku == "" { // a cart
		return
	}
	if err == nil {
		if !replayed && r.isRefusing(sku) {
			r.refusing[PartitionOf(sku)].Store(nil)
		}
		return
	}
	switch CodeOf(err) {
	case "sold_out", "sold_out_pending", "not_started", "ended", "frozen":
		if !r.isRefusing(sku) {
			r.refusing[PartitionOf(sku)].Store(new(sku))
		}
	}
}

// nextVoter returns the follower whose turn it is, or nil if it is the leader's turn.
func (r *routes) nextVoter(partition int) *node {
	r.mu.Lock()
	defer r.mu.Unlock()
	now := time.Now()
	shard := r.shard(partition)
	voters := r.voters[shard]
	if voters == nil {
		return nil
	}
	for range voters.nodes {
		n := voters.nodes[voters.turn]
		voters.turn = (voters.turn + 1) % len(voters.nodes)
		if n == r.leaders[shard] || len(r.nodes) == 1 {
			return nil
		}
		if n.available(now) && !now.Before(n.spreadAfter) {
			return n
		}
	}
	return nil
}

func (r *routes) avoidVoter(n *node) {
	r.mu.Lock()
	defer r.mu.Unlock()
	n.spreadAfter = time.Now().Add(voterCooldown)
}

// attemptSpread is attempt for orders that will probably be refused. A follower gets at most half
// of their time. If it fails, the leader gets the other half, so a follower never costs an order.
func (c *Client) attemptSpread(ctx context.Context, k *call) ([]byte, error) {
	deadline, _ := ctx.Deadline()
	timeout := min(stallTime, time.Until(cmp.Or(k.serverDeadline, deadline))/2)
	if timeout < minVoterTimeout {
		return c.attemptAtLeader(ctx, k)
	}
	k.node = c.routes.nextVoter(k.partition)
	k.sent = time.Now()
	if k.node == nil {
		return c.attemptAtLeader(ctx, k)
	}
	voterCtx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	short := *k
	short.serverDeadline = time.Time{}
	body, err := c.exchange(voterCtx, &short)
	k.header = short.header
	c.routes.report(k.node, k.sent, err)
	failed, inDoubt := voterFailed(body, err, k.items)
	if !failed || ctx.Err() != nil {
		c.routes.learn(k.partition, k.header)
		return body, err
	}

	// The hints of a failed voter are ignored, because it may be cut off from its leader.
	c.routes.avoidVoter(k.node)
	k.inDoubt = inDoubt
	k.resends++
	body, err = c.attemptAtLeader(ctx, k)
	if inDoubt && err != nil && !isBusinessRefusal(err) && !IsUnknown(err) {
		err = stillUnknown(err)
	}
	return body, err
}

// voterFailed reports whether the leader may do better than a voter's response, and whether the
// voter may have executed an order. items is the size of a batch, or 0. An overloaded voter has not
// failed: resending its orders would pass the overload on to the leader.
func voterFailed(body []byte, err error, items int) (failed, inDoubt bool) {
	isFailure := func(err error) bool { return isTransient(err) && CodeOf(err) != "overloaded" }
	if err != nil || items == 0 || !bytes.Contains(body, []byte(`"status":5`)) {
		return isFailure(err), IsUnknown(err)
	}
	results, err := decodeResults(body, items)
	for _, r := range results {
		failed = failed || isFailure(r.Err())
		inDoubt = inDoubt || !IsNotExecuted(r.Err())
	}
	return failed || err != nil, inDoubt || err != nil
}

// stillUnknown replaces the error of a marked retry that does not cover the earlier attempt.
func stillUnknown(err error) *Problem {
	return &Problem{
		Status: http.StatusGatewayTimeout, Code: "outcome_unknown", Retryable: true, RetryAfter: retryAfter(err),
		Detail: "An earlier attempt may have been executed; resend it as a marked retry. The retry failed: " + err.Error(),
	}
}

// leavesDoubt reports whether an earlier attempt may have executed an item of a marked batch,
// although its problem reports that this attempt did not. An invalid item was invalid then too.
func leavesDoubt(p *Problem) bool {
	return p != nil && IsNotExecuted(p) && !isBusinessRefusal(p) && p.Status != http.StatusBadRequest
}

// batchResults decodes the response to a batch.
func (k *call) batchResults(body []byte) ([]BatchResult, error) {
	results, err := decodeResults(body, k.items)
	if !k.inDoubt {
		return results, err
	}
	for i, r := range results {
		if leavesDoubt(r.Problem) {
			results[i] = BatchResult{Status: http.StatusGatewayTimeout, Problem: stillUnknown(r.Problem)}
		}
	}
	return results, err
}
