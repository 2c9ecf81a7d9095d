// This file retries requests. Its invariants:
//
//   - Once an attempt may have been executed, the call is in doubt, and all later attempts are
//     marked with Idempotency-Retry. Only a decision ends the doubt.
//   - A marked retry gives the server as much time as the first attempt did, even if the caller
//     waits less, because the server remembers a refusal only for that time (R4).
//   - A call sends nothing to a node before the end of that node's Retry-After, except for its last
//     round of the nodes in an outage (outage.go).

package client

import (
	"cmp"
	"context"
	"errors"
	"math/rand/v2"
	"net/http"
	"time"
)

// RetryPolicy controls retries after a 5xx status or a lost response.
//
// A retry waits for the whole Retry-After, and the call fails at once if that wait would pass its
// deadline. After no_leader or draining, the retry does not wait if it can use another node.
type RetryPolicy struct {
	// Attempts limits the number of attempts. By default only the deadline limits them.
	Attempts int
	// AttemptTimeout limits each attempt. The default is 5s.
	AttemptTimeout time.Duration
	// The pause between attempts doubles from Backoff (default 20ms) to MaxBackoff (default 1s).
	Backoff, MaxBackoff time.Duration
	// WaitForLeader keeps retrying while a shard is down, which suits a background job. By default
	// a call ends once a node reports an open circuit breaker and no other node can serve it.
	WaitForLeader bool
	// Random returns jitter in [0, 1). The default is rand.Float64.
	Random func() float64
}

// Retrying returns a client that shares c's connections and retries according to p.
func (c *Client) Retrying(p RetryPolicy) *Client {
	p.AttemptTimeout = cmp.Or(max(0, p.AttemptTimeout), 5*time.Second)
	p.Backoff = cmp.Or(max(0, p.Backoff), 20*time.Millisecond)
	p.MaxBackoff = cmp.Or(max(0, p.MaxBackoff), time.Second)
	if p.Random == nil {
		p.Random = rand.Float64
	}
	retrying := *c
	retrying.retry = &p
	return &retrying
}

// alwaysRetrying returns c if it retries, and otherwise a client with the default policy.
func (c *Client) alwaysRetrying() *Client {
	if c.retry != nil {
		return c
	}
	return c.Retrying(RetryPolicy{})
}

// AsRetry returns a client that shares c's connections, for repeating a call that may have been
// executed. For example, a shop that has crashed repeats PlaceOrderUntilKnown with its stored key.
// The client marks even its first attempt with Idempotency-Retry, and reports every failure as
// unknown unless the server has decided the call. Keep the timeouts of the earlier call, because
// the server remembers a refusal only for the duration of one attempt.
func (c *Client) AsRetry() *Client {
	marked := *c
	marked.inDoubt = true
	return &marked
}

// attemptUntilKnown retries k until it is decided, fails permanently, or has no time left.
func (c *Client) attemptUntilKnown(ctx context.Context, k *call, attempt func(context.Context) error) error {
	end := k.deadline
	firstTimeout := c.retry.AttemptTimeout
	for {
		now := time.Now()
		if k.inDoubt {
			k.serverDeadline = now.Add(firstTimeout)
		} else if k.attempts == 0 {
			firstTimeout = min(firstTimeout, end.Sub(now))
		}
		k.deadline = now.Add(c.retry.AttemptTimeout)
		if end.Before(k.deadline) {
			k.deadline = end
		}
		k.attempts++
		err := attempt(ctx)
		if k.isDecision(err) {
			return err
		}
		k.inDoubt = k.inDoubt || IsUnknown(err)
		if !c.retry.WaitForLeader {
			k.outage.record(k.node, err)
		}
		if k.outage.cause != nil && c.routesOf(k).exhausted(k.outage.tried) {
			return k.keepDoubt(k.outage.cause)
		}
		if !k.mayRetry(err) || k.attempts == c.retry.Attempts || !sleep(ctx, c.pause(k, err), end) {
			return k.keepDoubt(err)
		}
	}
}

// isDecision reports whether the result of an attempt also holds for the earlier attempts. The
// server does not remember frozen for a call without a key, so a delayed payment may still succeed.
func (k *call) isDecision(err error) bool {
	if err == nil {
		return true
	}
	return isBusinessRefusal(err) && (k.key != "" || CodeOf(err) != "frozen")
}

// mayRetry is true after a transient error. A call in doubt also outwaits a rate limit, because its
// caller cannot act on that refusal.
func (k *call) mayRetry(err error) bool {
	if p, ok := errors.AsType[*Problem](err); ok && k.inDoubt && p.Status == http.StatusTooManyRequests {
		return true
	}
	return isTransient(err)
}

// keepDoubt returns the error of a call whose last attempt has returned err.
func (k *call) keepDoubt(err error) error {
	if !k.inDoubt || k.isDecision(err) || IsUnknown(err) {
		return err
	}
	return &NoResponseError{Sent: true, Err: err}
}

// pause returns the time between an attempt that has returned err and the next attempt.
func (c *Client) pause(k *call, err error) time.Duration {
	if k.outage.cause != nil {
		return 0
	}
	routes := c.routesOf(k)
	wait := retryAfter(err)
	code := CodeOf(err)
	end := time.Now().Add(wait)
	if end.After(k.retryAt) {
		k.retryAt = end
	}
	// These codes describe one node. Overload or degradation would follow the retry to any node.
	concernsOneNode := code == "no_leader" || code == "draining"
	if concernsOneNode {
		routes.avoidUntil(k.node, end)
	}
	backoff := c.retry.backoff(k.attempts)
	if (concernsOneNode || wait == 0) && routes.anyAvailable() {
		return backoff
	}
	return max(backoff, time.Until(k.retryAt))
}

func (p *RetryPolicy) backoff(attempts int) time.Duration {
	limit := min(p.Backoff<<min(attempts-1, 20), p.MaxBackoff)
	return limit/2 + time.Duration(p.Random()*float64(limit/2))
}

// sleep waits for d. It returns false as soon as ctx ends, and at once if d reaches the deadline.
func sleep(ctx context.Context, d time.Duration, deadline time.Time) bool {
	if d >= time.Until(deadline) || ctx.Err() != nil {
		return false
	}
	select {
	case <-time.After(d):
		return true
	case <-ctx.Done():
		return false
	}
}
