// This file ends calls early while a shard is down. An open circuit breaker may only mean that its
// node is cut off, so the call first tries each other node once, without a pause.

package client

import (
	"context"
	"errors"
	"slices"
	"time"
)

// probeInterval is how often one call tries a silent node during an outage. The other calls skip
// it, because a machine without power does not even refuse connections.
const probeInterval = 10 * time.Second

// outage is the state of a call that has met an open circuit breaker.
type outage struct {
	cause error   // the breaker's problem, or nil
	tried []*node // that have an open breaker or did not respond
}

func isBreakerOpen(err error) bool {
	p, ok := errors.AsType[*Problem](err)
	return ok && p.Bound == "circuit_breaker"
}

// record notes a failed attempt. Any other problem comes from a node that may still serve the call.
func (o *outage) record(n *node, err error) {
	if isBreakerOpen(err) {
		o.cause = err
	} else if CodeOf(err) != "" {
		*o = outage{}
	}
	if o.cause != nil {
		o.tried = append(o.tried, n)
	}
}

// noteOutage records the signs of an outage in the result of a request. It requires r.mu.
func (r *routes) noteOutage(n *node, sent time.Time, err error) {
	n.probeAt = time.Time{}
	switch {
	case err == nil, errors.Is(err, context.Canceled):
	case isBreakerOpen(err):
		r.outageUntil = time.Now().Add(probeInterval)
	case CodeOf(err) == "" && time.Since(sent) >= stallTime:
		n.probeAt = time.Now().Add(probeInterval)
	}
}

// candidates returns the nodes that a call can still try. It requires r.mu.
func (r *routes) candidates(tried []*node, now time.Time) []*node {
	if len(tried) == 0 && !now.Before(r.outageUntil) {
		return r.nodes
	}
	return slices.DeleteFunc(slices.Clone(r.nodes), func(n *node) bool {
		return now.Before(n.probeAt) || slices.Contains(tried, n)
	})
}

func (r *routes) exhausted(tried []*node) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(r.candidates(tried, time.Now())) == 0
}
