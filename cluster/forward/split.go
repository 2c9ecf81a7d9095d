// This file divides a call into parts that can travel and wait together. The parts run in
// parallel, so a slow shard delays only its own requests.

package forward

import (
	"context"
	"slices"
	"sync"

	"holdfast/stock"
	"holdfast/stock/ledger"
)

// splitCall is the state of one DoAll or DoEach.
type splitCall struct {
	f     *Forwarder
	ctx   context.Context
	began stock.Time
	rs    []ledger.Request
	// At first, outs has the gateway's outcomes if triedLocally is set. Otherwise each element is
	// zero or final.
	outs         []stock.Outcome
	triedLocally bool
	// useFollowers lets a follower try to refuse each part before it goes to its leader.
	useFollowers bool
	// onOutcome is the callback of DoEach, or nil.
	onOutcome func(int, stock.Outcome)
}

// partKey is what the requests of a shardCall have in common. The first of them can therefore
// select the lane and the bounds of all.
type partKey struct {
	shard  uint32
	class  ledger.Class
	caller caller
	party  ledger.Party
}

type part struct {
	partKey
	indexes []int // in the call
	// refused is closed after the parts' shared attempt at the followers. If it is nil, the part
	// makes its own attempt.
	refused chan struct{}
}

// admittedAlike reports whether requests may share a call of the gateway, which admits them all
// like the first.
func admittedAlike(rs []ledger.Request) bool {
	if len(rs) < 2 {
		return true
	}
	class := ledger.TraitsOf(rs[0]).Class
	party := partyOf(rs[0])
	return !slices.ContainsFunc(rs[1:], func(r ledger.Request) bool {
		return ledger.TraitsOf(r).Class != class || partyOf(r) != party
	})
}

// run returns when every request has its final outcome.
func (c splitCall) run() {
	parts := c.split()
	switch len(parts) {
	case 0:
	case 1:
		c.runPart(&parts[0])
	default:
		c.runParts(parts)
	}
}

func (c splitCall) runParts(parts []part) {
	var others sync.WaitGroup
	if c.useFollowers {
		c.shareRefusal(parts, &others)
	}
	for i := 1; i < len(parts); i++ {
		others.Go(func() { c.runPart(&parts[i]) })
	}
	c.runPart(&parts[0])
	others.Wait()
}

// shareRefusal gives the parts with Checks one attempt at the followers, so that a cart with a
// sold-out line reaches no leader. Such a cart holds no units while it waits.
func (c splitCall) shareRefusal(parts []part, running *sync.WaitGroup) {
	isCheck := func(i int) bool { return ledger.TraitsOf(c.rs[i]).Forecast }
	var indexes []int
	refused := make(chan struct{})
	for i := range parts {
		if p := &parts[i]; slices.ContainsFunc(p.indexes, isCheck) {
			indexes = append(indexes, p.indexes...)
			p.refused = refused
		}
	}
	if len(indexes) > 0 {
		running.Go(func() {
			defer close(refused)
			c.try(c.f.refuse, indexes)
		})
	}
}

// split returns the parts of the undecided requests, and reports the others.
func (c splitCall) split() (parts []part) {
	for i, r := range c.rs {
		code := c.outs[i].Code
		retry := c.triedLocally && code.NextLeaderMayDecide()
		if code != 0 && !retry {
			c.report(i)
			continue
		}
		key := partKey{c.f.cfg.Gateway.ShardOf(r.Target().Partition()), ledger.TraitsOf(r).Class, callerOf(r), partyOf(r)}
		at := slices.IndexFunc(parts, func(p part) bool { return p.partKey == key })
		if at < 0 {
			at = len(parts)
			parts = append(parts, part{partKey: key, indexes: make([]int, 0, (len(c.rs)-i)/(at+1))})
		}
		parts[at].indexes = append(parts[at].indexes, i)
	}
	return parts
}

func (c splitCall) report(i int) {
	if c.onOutcome != nil {
		c.onOutcome(i, c.outs[i])
	}
}

// runPart needs a shardCall only for the requests that the local leader does not decide at once.
func (c splitCall) runPart(p *part) {
	remote := c.f.isRemote(c.rs[p.indexes[0]])
	switch {
	case !c.useFollowers:
	case p.refused != nil:
		<-p.refused
	case remote:
		c.try(c.f.refuse, p.indexes)
	}
	if !c.triedLocally && c.ctx.Err() == nil && !remote {
		c.try(c.f.cfg.Gateway.DoAll, p.indexes)
	}
	var open []request
	timeLeft := c.ctx.Err() == nil
	for k, i := range p.indexes {
		out := &c.outs[i]
		undecided := out.Code == 0 || out.Code.NextLeaderMayDecide()
		if timeLeft && undecided {
			open = append(slices.Grow(open, len(p.indexes)-k), newRequest(c.rs[i], i, out))
			continue
		}
		*out = timedOut(*out)
		c.report(i)
	}
	if len(open) > 0 {
		c.newShardCall(p.shard, open).run()
		c.f.noteRefusals(open)
	}
}

// try sets the outcomes of the requests at indexes to the results of attempt.
func (c splitCall) try(attempt func(context.Context, []ledger.Request) []stock.Outcome, indexes []int) {
	rs := make([]ledger.Request, len(indexes))
	for k, i := range indexes {
		rs[k] = c.rs[i]
	}
	for k, out := range attempt(c.ctx, rs) {
		c.outs[indexes[k]] = out
	}
}
