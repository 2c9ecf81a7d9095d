package forward

import (
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"holdfast/cluster/meta"
	"holdfast/cluster/peer"
	"holdfast/stock"
	"holdfast/stock/ledger"
)

// A frame is a MessagePack array in the canonical encoding of stock.Codec, version first:
//
//	requests       [1, shard, [request...]]
//	response       [1, verdict, leader, address, term, clock, [outcome...]]
//	list request   [1, [shard...], after, limit, shadow, shortfall]
//	list response  [1, [outcome with a SKU...]]
const frameVersion = 1

// The decoder enforces these limits regardless of the sender's configuration, so that a corrupt
// length cannot cause a large allocation.
const (
	maxFrameItems   = 8192
	maxNodeBytes    = meta.MaxNodeIDBytes
	maxAddressBytes = 512
	// maxListedSKUs is the API's largest page, plus one to detect that more follow.
	maxListedSKUs = 1001
	// requestsHeadroom is preallocated for the head of a frame.
	requestsHeadroom = 16
	// typicalOutcomeBytes is what an accepted order adds to the fields of its request, so that the
	// buffer of a response rarely grows.
	typicalOutcomeBytes = 96
)

type verdict uint8

const (
	verdictAnswered  verdict = iota + 1 // one outcome for each request
	verdictNoLeader                     // not the leader; nothing was executed
	verdictClock                        // implausible deadline; nothing was executed
	verdictTruncated                    // lacks the last outcomes, which are unknown
)

// route is the leader of a shard. node is "" if no leader is known.
type route struct {
	node, address string
	term          uint64
}

type requests struct {
	shard uint32
	list  []ledger.Request
}

func appendRequestsHead(b []byte, shard uint32, count int) []byte {
	c := stock.NewEncoder(b)
	requestsHead(c, &shard)
	c.Len(count, maxFrameItems)
	return c.Bytes()
}

func requestsHead(c *stock.Codec, shard *uint32) {
	head(c, 3)
	stock.Uint(c, shard, math.MaxUint32)
}

func readRequests(body []byte) (q requests, err error) {
	c := stock.NewDecoder(body)
	requestsHead(c, &q.shard)
	ledger.CodeRequests(c, stock.Slice(c, &q.list, maxFrameItems))
	return q, endFrame(c)
}

type response struct {
	verdict  verdict
	leader   route      // a hint for the sender
	clock    stock.Time // zero unless the node is the leader
	outcomes []stock.Outcome
}

func (a *response) fields(c *stock.Codec) {
	head(c, 7)
	stock.Uint(c, &a.verdict, verdictTruncated)
	c.Text(&a.leader.node, maxNodeBytes)
	c.Text(&a.leader.address, maxAddressBytes)
	stock.Uint(c, &a.leader.term, math.MaxUint64)
	c.Time(&a.clock)
	codeOutcomes(c, &a.outcomes, maxFrameItems)
}

func codeOutcomes(c *stock.Codec, outs *[]stock.Outcome, limit int) {
	for i := range stock.Slice(c, outs, limit) {
		c.Outcome(&(*outs)[i])
	}
}

func (a *response) append(b []byte) ([]byte, error) {
	c := stock.NewEncoder(b)
	a.fields(c)
	return c.Bytes(), c.End()
}

func readResponse(body []byte) (a response, err error) {
	c := stock.NewDecoder(body)
	a.fields(c)
	c.Check(a.verdict != 0, "missing verdict")
	return a, endFrame(c)
}

type listRequest struct {
	shards []uint32
	after  string
	limit  int
	filter stock.SKUFilter
}

func (l *listRequest) fields(c *stock.Codec) {
	head(c, 5)
	for i := range stock.Slice(c, &l.shards, meta.MaxShards) {
		stock.Uint(c, &l.shards[i], math.MaxUint32)
	}
	c.Text(&l.after, stock.MaxLedgerNameBytes)
	stock.Uint(c, &l.limit, maxListedSKUs)
	c.Bool(&l.filter.Shadow)
	c.Bool(&l.filter.Shortfall)
}

func (l *listRequest) append(b []byte) []byte {
	c := stock.NewEncoder(b)
	l.fields(c)
	return c.Bytes()
}

func readListRequest(body []byte) (l listRequest, err error) {
	c := stock.NewDecoder(body)
	l.fields(c)
	return l, endFrame(c)
}

func appendListResponse(b []byte, skus []stock.SKU) ([]byte, error) {
	outs := make([]stock.Outcome, len(skus))
	for i := range skus {
		outs[i] = stock.Outcome{Code: stock.OK, SKU: &skus[i]}
	}
	c := stock.NewEncoder(b)
	head(c, 2)
	codeOutcomes(c, &outs, maxListedSKUs)
	return c.Bytes(), c.End()
}

func readListResponse(body []byte) ([]stock.SKU, error) {
	var outs []stock.Outcome
	c := stock.NewDecoder(body)
	head(c, 2)
	codeOutcomes(c, &outs, maxListedSKUs)
	if err := endFrame(c); err != nil {
		return nil, err
	}
	skus := make([]stock.SKU, len(outs))
	for i, out := range outs {
		if out.SKU == nil || out.Order != nil || out.Detail != nil || out.Replayed || out.Code != stock.OK {
			return nil, fmt.Errorf("%w: list element is not a SKU", errFrame)
		}
		skus[i] = *out.SKU
	}
	return skus, nil
}

// head encodes or checks the number of fields and the version.
func head(c *stock.Codec, fields int) {
	c.Array(fields)
	c.Const(frameVersion)
}

func endFrame(c *stock.Codec) error {
	if err := c.End(); err != nil {
		return fmt.Errorf("%w: %w", errFrame, err)
	}
	return nil
}

var errFrame = errors.New("forward: invalid frame")

func rejected(err error) error { return fmt.Errorf("%w: %w", stock.ErrNotExecuted, err) }

// Handlers returns the handlers for requests from other nodes. They forward no request.
func (f *Forwarder) Handlers() map[peer.Kind]peer.Handler {
	return map[peer.Kind]peer.Handler{
		peer.KindRequests: f.serveRequests, peer.KindRefusals: f.serveRefusals,
		peer.KindListing: f.serveList, peer.KindAvailability: f.serveAvailability, peer.KindVariants: f.serveVariants,
	}
}

func (f *Forwarder) serveRequests(ctx context.Context, r peer.Request) ([]byte, error) {
	q, err := f.readFrame(r, true)
	if err != nil {
		return nil, err
	}
	resp := f.execute(ctx, q.list)
	return f.respond(&q, &resp, len(r.Body))
}

// readFrame decodes and validates the requests of a frame. Commands to execute need a key and a
// deadline.
func (f *Forwarder) readFrame(r peer.Request, execute bool) (requests, error) {
	q, err := readRequests(r.Body)
	if err == nil {
		err = f.validate(&q, caller{r.Caller, r.Admin}, execute)
	}
	if err != nil {
		f.metrics.served[0].Inc()
		f.cfg.Logger.Warn("rejected an invalid frame from a peer", "node", r.From, "error", err)
		return q, rejected(err)
	}
	return q, nil
}

// respond encodes a response. requestBytes only sizes the buffer.
func (f *Forwarder) respond(q *requests, resp *response, requestBytes int) ([]byte, error) {
	resp.leader = f.route(q.shard)
	body, err := resp.append(make([]byte, 0, requestBytes+len(resp.outcomes)*typicalOutcomeBytes))
	// The outcome of a cart can have 100 KiB, and any order may turn out to be a cart.
	for err == nil && len(body) > f.cfg.maxResponseBytes && len(resp.outcomes) > 1 {
		resp.verdict = verdictTruncated
		resp.outcomes = resp.outcomes[:len(resp.outcomes)/2]
		body, err = resp.append(body[:0])
	}
	if len(q.list) > 0 {
		f.metricsOf(q.list[0]).served[resp.verdict].Add(float64(len(q.list)))
	}
	return body, err
}

// validate checks each request against its frame. It also sets Meta.Admin, which is not encoded.
func (f *Forwarder) validate(q *requests, by caller, execute bool) error {
	if len(q.list) == 0 {
		return fmt.Errorf("%w: no requests", errFrame)
	}
	for _, r := range q.list {
		switch c, isCommand := r.(ledger.Command); {
		case f.cfg.Gateway.ShardOf(r.Target().Partition()) != q.shard:
			return fmt.Errorf("%w: %T does not belong to shard %d", errFrame, r, q.shard)
		case callerOf(r).name != by.name:
			return fmt.Errorf("%w: %T from another caller", errFrame, r)
		case isCommand && execute && (c.Head().Key == "" || c.Head().Deadline == 0):
			return fmt.Errorf("%w: %T without key or deadline", errFrame, r)
		case isCommand:
			c.Head().Admin = by.admin
		}
	}
	return nil
}

// execute runs forwarded requests if this node is their leader and their deadlines are plausible.
// An early deadline would cost the caller half of its time. A late deadline could outlive the
// remembered refusal of another copy, and the refused order would then succeed.
func (f *Forwarder) execute(ctx context.Context, rs []ledger.Request) response {
	clock, leads := f.cfg.Gateway.Clock(rs[0].Target().Partition())
	if !leads {
		return response{verdict: verdictNoLeader}
	}
	if until, bounded := ctx.Deadline(); bounded {
		left := time.Until(until)
		earliest := clock.Add(left.Milliseconds() / 2)
		latest := clock.Add((2*left + 3*f.cfg.MaxClockSkew).Milliseconds())
		for _, r := range rs {
			if c, ok := r.(ledger.Command); ok && (c.Head().Deadline < earliest || c.Head().Deadline > latest) {
				return response{verdict: verdictClock, clock: clock}
			}
		}
	}
	return response{verdict: verdictAnswered, clock: clock, outcomes: f.cfg.Gateway.DoAll(ctx, rs)}
}
