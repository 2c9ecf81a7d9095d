package forward

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"holdfast/cluster/peer"
	"holdfast/internal/share"
	"holdfast/stock"
	"holdfast/stock/ledger"
)

const (
	// maxFrameBytes keeps a frame from occupying the connection that all shards share.
	maxFrameBytes = 512 << 10
	// maxBatchBytes ends an attempt, which is never split among frames. A batch of SKUs with their
	// variants could otherwise exceed the peer port's frame limit.
	maxBatchBytes = 4 << 20
	// maxPageBytes keeps the response to a frame of listings below the peer port's frame limit.
	maxPageBytes = 4 << 20
	// operatorRequests is the extra room for changes of a SKU and for queue state, which must pass
	// even under overload. ledger.Class.Reserved divides it.
	operatorRequests = 64
	// maxSkipped bounds the search for batches with a similar deadline, which holds the lock.
	maxSkipped = 256
	// maxReplyTime limits the part of a deadline that is reserved for the response. With that
	// reserve, the leader's "not executed" can arrive before the caller gives up with "unknown".
	maxReplyTime = 100 * time.Millisecond
)

// batch holds the encoded requests of one remote attempt.
type batch struct {
	body  []byte
	count int
	// pageBytes bounds the size of the pages in the response.
	pageBytes int
	deadline  time.Time
	attempt   uint16
	onDone    func(delivery) // called once, with outbox.mu held; must not block

	// Guarded by outbox.mu.
	owner loadKey
	done  bool
	frame *frame // nil until it is sent
}

// delivery is the result of an attempt. The response is zero unless status is responded.
type delivery struct {
	status deliveryStatus
	response
}

type deliveryStatus uint8

const (
	responded deliveryStatus = iota
	notSent                  // never executed
	// maybe executed; a new connection to the same leader is worth trying
	connectionLost
	noResponse // maybe executed; the leader may still hold the requests
)

// laneKey separates shards, so that a stalled shard delays no other. It separates callers because
// a frame has one authenticated caller. It separates classes and parties because the leader admits
// a whole frame like its first request. It separates listings, whose large responses would delay
// orders.
type laneKey struct {
	node, address string
	shard         uint32
	caller        caller
	class         ledger.Class
	party         ledger.Party
	listings      bool
	kind          peer.Kind
}

func laneOf(r ledger.Request, to route, shard uint32, kind peer.Kind) laneKey {
	return laneKey{
		node: to.node, address: to.address, shard: shard,
		caller: callerOf(r), class: ledger.TraitsOf(r).Class, party: partyOf(r), kind: kind,
	}
}

// partyOf separates the ledger.ShedFirst requests, so that they share neither a frame nor a part of
// a bound with a real key of the same name.
func partyOf(r ledger.Request) ledger.Party {
	if ledger.ShedFirst(r) {
		return share.Shadow
	}
	return ledger.PartyOf(r)
}

// lane exists while it has a sender goroutine. Invariant: 0 < senders <= maxFrames
type lane struct {
	laneKey
	batches []*batch
	senders int
}

// frame is one call to another node.
type frame struct {
	batches  []*batch
	requests int
	waiting  int // batches that are not abandoned
	cancel   context.CancelFunc
}

// loadKey names one party's part of the load for a node.
type loadKey struct {
	node  string
	party ledger.Party
}

// completions is the party of the class ledger.Completion. Its load is not part of the node's load,
// so that orders cannot hold it up, and it cannot lock out an operator (R34). No key has this name.
const completions ledger.Party = "(completions)"

// load counts unsent and in-flight requests.
type load struct {
	requests, bytes int64
}

// outbox combines batches into frames. A batch leaves at once if its lane has fewer than maxFrames
// frames in flight. Otherwise it joins the frame that follows the next response.
type outbox struct {
	f *Forwarder

	mu    sync.Mutex // acquired before Forwarder.mu
	lanes map[laneKey]*lane
	loads map[string]load // by node
	parts map[loadKey]load
}

// post adds a batch to its lane, or returns the name of the bound that it would exceed.
func (o *outbox) post(key laneKey, b *batch) (bound string) {
	owner := loadKey{key.node, key.party}
	reserve := int64(key.class.Reserved(operatorRequests))
	maxRequests := int64(o.f.cfg.MaxForwarded) + reserve
	maxBytes := o.f.cfg.MaxForwardedBytes + reserve*MaxRequestBytes
	o.mu.Lock()
	defer o.mu.Unlock()
	used := o.loads[key.node]
	own := o.parts[owner]
	if key.class == ledger.Completion {
		owner.party = completions
		used = o.parts[owner]
		maxRequests = int64(ledger.CompletionLimit(o.f.cfg.MaxForwarded))
		maxBytes = maxRequests * MaxRequestBytes
	}
	switch {
	case key.party == share.Shadow && used.requests+int64(b.count) > int64(ledger.ShadowLimit(o.f.cfg.MaxForwarded)),
		key.party == share.Shadow && used.bytes+int64(len(b.body)) > ledger.ShadowLimit(o.f.cfg.MaxForwardedBytes):
		return ledger.BoundShadowPending
	case int64(b.count) > key.party.Room(own.requests, maxRequests-used.requests):
		return boundForwarded
	case int64(len(b.body)) > key.party.Room(own.bytes, maxBytes-used.bytes):
		return boundForwardedBytes
	}
	b.owner = owner
	o.addLoadLocked(owner, b.count, len(b.body))
	l := o.lanes[key]
	if l == nil {
		l = &lane{laneKey: key}
	}
	if l.senders < o.f.cfg.maxFrames {
		if !o.f.start(func() { o.sendLoop(l) }) {
			o.finishLocked(b, delivery{status: notSent})
			return ""
		}
		l.senders++
		o.lanes[key] = l
	}
	l.batches = append(l.batches, b)
	return ""
}

func (o *outbox) addLoadLocked(owner loadKey, requests, bytes int) {
	if owner.party != completions {
		addLoad(o.loads, owner.node, requests, bytes)
	}
	addLoad(o.parts, owner, requests, bytes)
	o.f.metrics.forwarded.Add(float64(requests))
}

func addLoad[K comparable](loads map[K]load, key K, requests, bytes int) {
	sum := load{loads[key].requests + int64(requests), loads[key].bytes + int64(bytes)}
	loads[key] = sum
	if sum.requests == 0 {
		delete(loads, key)
	}
}

func (o *outbox) finishLocked(b *batch, d delivery) {
	if !b.done {
		b.done = true
		o.addLoadLocked(b.owner, -b.count, -len(b.body))
		b.onDone(d)
	}
}

// abandon finishes a batch at once. A batch that is still in its lane will never be sent.
func (o *outbox) abandon(b *batch) {
	o.mu.Lock()
	defer o.mu.Unlock()
	switch {
	case b.done:
	case b.frame == nil:
		o.finishLocked(b, delivery{status: notSent})
	default:
		b.frame.waiting--
		if b.frame.waiting == 0 {
			b.frame.cancel()
		}
		o.finishLocked(b, delivery{status: noResponse})
	}
}

func (o *outbox) sendLoop(l *lane) {
	for {
		ctx, fr, body, attempt := o.gather(l)
		if fr == nil {
			return
		}
		o.f.metrics.frames.Inc()
		o.f.metrics.frameRequests.Observe(float64(fr.requests))
		d := o.call(ctx, l, fr.requests, peer.Request{
			Kind: l.kind, Caller: l.caller.name, Admin: l.caller.admin, Attempt: attempt, Body: body,
		})
		fr.cancel()
		o.deliver(fr, d)
	}
}

// gather builds the next frame, or retires the sender and returns nil. A frame has the earliest
// deadline of its batches, so it only combines deadlines within an eighth of the remaining time.
// It skips other batches, because the steps of carts alternate and have different timeouts.
func (o *outbox) gather(l *lane) (ctx context.Context, fr *frame, body []byte, attempt uint16) {
	o.mu.Lock()
	defer o.mu.Unlock()
	var earliest time.Time
	var tolerance time.Duration
	var bytes, pageBytes int
	var skipped []*batch
	next := 0
	for ; next < len(l.batches) && len(skipped) < maxSkipped; next++ {
		b := l.batches[next]
		if b.done {
			continue
		}
		if fr == nil {
			fr = &frame{}
			earliest = b.deadline
			tolerance = time.Until(b.deadline) / 8
		} else if fr.requests+b.count > o.f.cfg.maxFrameRequests || bytes+len(b.body) > maxFrameBytes ||
			pageBytes+b.pageBytes > maxPageBytes {
			break
		} else if b.deadline.Sub(fr.batches[0].deadline).Abs() > tolerance {
			skipped = append(skipped, b)
			continue
		}
		if b.deadline.Before(earliest) {
			earliest = b.deadline
		}
		b.frame = fr
		fr.batches = append(fr.batches, b)
		fr.requests += b.count
		pageBytes += b.pageBytes
		bytes += len(b.body)
		attempt = max(attempt, b.attempt)
	}
	clear(l.batches[:next])
	l.batches = l.batches[next-len(skipped):]
	copy(l.batches, skipped)
	if fr == nil {
		l.senders--
		if l.senders == 0 {
			delete(o.lanes, l.laneKey)
		}
		return nil, nil, nil, 0
	}
	fr.waiting = len(fr.batches)
	body = appendRequestsHead(make([]byte, 0, bytes+requestsHeadroom), l.shard, fr.requests)
	for _, b := range fr.batches {
		body = append(body, b.body...)
	}
	// The leader times out first, so that its "not executed" still reaches the caller.
	left := time.Until(earliest)
	ctx, fr.cancel = context.WithTimeout(o.f.ctx, left-min(left/8, maxReplyTime))
	return ctx, fr, body, attempt
}

func (o *outbox) call(ctx context.Context, l *lane, count int, r peer.Request) delivery {
	body, err := o.f.cfg.Peers.Call(ctx, l.node, l.address, r)
	switch {
	case errors.Is(err, stock.ErrNotExecuted):
		return delivery{status: notSent}
	case errors.Is(err, peer.ErrMaybeSent) && ctx.Err() == nil:
		return delivery{status: connectionLost}
	case err != nil:
		return delivery{status: noResponse}
	}
	resp, err := readResponse(body)
	if err == nil && resp.verdict == verdictAnswered && len(resp.outcomes) != count {
		err = fmt.Errorf("%w: %d outcomes for %d requests", errFrame, len(resp.outcomes), count)
	}
	if err != nil {
		o.f.cfg.Logger.Error("invalid response from a peer", "node", l.node, "shard", l.shard, "error", err)
		return delivery{status: noResponse}
	}
	return delivery{response: resp}
}

// deliver splits the result of a frame among its batches.
func (o *outbox) deliver(fr *frame, d delivery) {
	o.mu.Lock()
	defer o.mu.Unlock()
	rest := d.outcomes
	for _, b := range fr.batches {
		n := min(b.count, len(rest))
		d.outcomes = rest[:n]
		rest = rest[n:]
		o.finishLocked(b, d)
	}
}
