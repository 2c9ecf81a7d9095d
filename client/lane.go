// This file decides which commands share a request, and when it leaves. group.go sends it.

package client

import (
	"context"
	"sync"
	"time"
)

const (
	// maxGroup bounds a lane. A full lane is sent without waiting for the request in flight. A
	// group is answered as a whole, so a larger one would delay its first commands.
	maxGroup = 256
	// paymentPatience is the duration of a request from which payments no longer wait for orders.
	paymentPatience = 100 * time.Millisecond
	// separationTime is how long classes have separate lanes after a slow request. It exceeds
	// stallTime, so a lane that stalls again and again keeps them separate.
	separationTime = 2 * stallTime
)

// grouper sends concurrent commands as batches. A command that finds no request in flight for its
// lane is sent at once, by its caller. Later commands wait in the lane, and leave together when
// that request ends or stalls. Groups therefore grow with the load.
//
// Commands of different classes can delay each other: a payment and an order, or carts that need
// different shards. A lane for each class would leave few commands per request, so they share a
// lane while requests are fast, and are separated after a slow request.
//
// Invariants:
//
//   - A group's orders belong to one shard, and commands with lines on further shards have separate
//     lanes. So an election does not delay the plain orders and payments of other shards.
//   - Orders that are spread have separate lanes, so a slow follower delays no order that can sell.
//   - A group has no marked retries. Idempotency-Retry would apply to all its commands, and a retry
//     needs its own timeout to outlast the earlier attempts (R4).
//   - The server's timeout ends before the deadline of every command in the group.
//   - A group's request is cancelled when its last caller has left, and not earlier.
type grouper struct {
	mu            sync.Mutex // guards lanes, their contents, separateUntil and group.callers
	lanes         map[laneKey]*lane
	separateUntil [laneKinds]time.Time

	// Each garbage collection scans the stacks of all callers, so a large crowd makes garbage
	// expensive.
	members, responses sync.Pool // of *member and *bytes.Buffer
}

type laneKind uint32

const (
	oneShardLane laneKind = iota
	refusingLane          // see routes.isRefusing
	crossShardLane
	laneKinds
)

// patience returns the duration of a request that separates the classes. That costs carts most of
// their grouping, so a busy cluster must not cause it.
func (k laneKind) patience() time.Duration {
	if k == oneShardLane {
		return paymentPatience
	}
	return stallTime
}

// class is paymentClass or 0 in a oneShardLane, and routes.otherShards in a crossShardLane.
type class uint64

const paymentClass class = 1

type laneKey struct {
	shard     uint32
	kind      laneKind
	partition int   // only while its shard is unknown
	class     class // only while the classes are separated
}

// lane exists while a request for its key is in flight. The sender of that request owns it.
type lane struct {
	key     laneKey
	sent    time.Time // of the request in flight
	waiting []*member
	// The timer sends the waiting members at due. It is nil if none wait.
	timer *time.Timer
	due   time.Time
}

// group is the members of one batch request.
type group struct {
	members          []*member
	callers          int       // that still wait
	earliest, latest time.Time // deadlines
	ctx              context.Context
	cancel           context.CancelFunc
}

// laneOf returns the lane that a command shares with the other classes, and its class.
func (r *routes) laneOf(k *call, cmd *command) (laneKey, class) {
	key := laneKey{shard: r.shard(k.partition)}
	if key.shard == 0 {
		key.partition = k.partition
	}
	others := r.otherShards(k.partition, cmd.lines)
	switch {
	case cmd.op == opPay || cmd.op == opConfirm:
		return key, paymentClass
	case k.refusing:
		key.kind = refusingLane
	case others != 0:
		key.kind = crossShardLane
	}
	return key, others
}

// otherShards returns the shards that lines need besides that of the partition home, as a set of
// bits. The upper half represents partitions whose shard is unknown.
func (r *routes) otherShards(home int, lines []NewLine) (set class) {
	const half = 32
	for i := range lines {
		partition := PartitionOf(lines[i].SKU)
		switch shard := r.shard(partition); {
		case partition == home:
		case shard == 0:
			set |= 1 << (half + partition%half)
		case shard != r.shard(home):
			set |= 1 << (shard % half)
		}
	}
	return set
}

// join adds m to its lane. If no request is in flight, it returns a new, empty lane instead, which
// the caller owns while it sends its command alone.
func (c *Client) join(key laneKey, m *member) *lane {
	g := c.grouper
	now := time.Now()
	g.mu.Lock()
	defer g.mu.Unlock()
	if now.Before(g.separateUntil[key.kind]) {
		key.class = m.class
	}
	l := g.lanes[key]
	if l == nil {
		g.lanes[key] = &lane{key: key, sent: now}
		return g.lanes[key]
	}
	l.waiting = append(l.waiting, m)
	due := l.sent.Add(stallTime)
	if m.class != key.class {
		due = l.sent.Add(key.kind.patience())
	}
	switch {
	case len(l.waiting) == maxGroup:
		c.overtake(l, now)
	case l.timer == nil:
		l.due = due
		l.timer = time.AfterFunc(due.Sub(now), func() { c.overtakeIfDue(l) })
	case due.Before(l.due):
		l.due = due
		l.timer.Reset(due.Sub(now))
	}
	return nil
}

func (c *Client) overtakeIfDue(l *lane) {
	c.grouper.mu.Lock()
	defer c.grouper.mu.Unlock()
	if now := time.Now(); len(l.waiting) > 0 && !now.Before(l.due) {
		c.overtake(l, now)
	}
}

// overtake passes the members of l to a new sender. The old sender finds its lane empty. It
// requires grouper.mu.
func (c *Client) overtake(l *lane, now time.Time) {
	c.grouper.separateIfSlow(l, now)
	next := &lane{key: l.key, sent: now}
	c.grouper.lanes[l.key] = next
	go c.drain(next, c.grouper.take(l, now))
}

// leave withdraws a caller and reports whether its command may have been sent.
func (g *grouper) leave(m *member) (sent bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	m.left = true
	if m.group == nil {
		return false
	}
	m.group.callers--
	if m.group.callers == 0 {
		m.group.cancel()
	}
	return true
}

// closeIfEmpty is called by the owner of l when its request has ended.
func (g *grouper) closeIfEmpty(l *lane) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.separateIfSlow(l, time.Now())
	if len(l.waiting) == 0 && g.lanes[l.key] == l {
		delete(g.lanes, l.key)
	}
	return len(l.waiting) == 0
}

// separateIfSlow requires g.mu.
func (g *grouper) separateIfSlow(l *lane, now time.Time) {
	if now.Sub(l.sent) >= l.key.kind.patience() {
		g.separateUntil[l.key.kind] = now.Add(separationTime)
	}
}

// next returns the groups that the owner of l must send now.
func (g *grouper) next(l *lane) []*group {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.take(l, time.Now())
}

// take empties l. It drops the members that have left or are about to time out. It requires g.mu.
func (g *grouper) take(l *lane, now time.Time) (groups []*group) {
	if l.timer != nil {
		l.timer.Stop()
	}
	rest := l.waiting
	l.waiting = nil
	l.timer = nil
	l.sent = now
	for {
		var last *member
		for _, m := range rest {
			if !m.left && (last == nil || m.deadline.After(last.deadline)) {
				last = m
			}
		}
		if last == nil || !last.deadline.After(now) {
			return groups
		}
		var next *group
		next, rest = groupWith(last, rest, now.Before(g.separateUntil[l.key.kind]), now)
		groups = append(groups, next)
	}
}

// groupWith forms the group of last, which has the latest deadline of the members. A batch has one
// timeout, so only similar deadlines share a group: each member keeps at least three quarters of
// its remaining time.
func groupWith(last *member, members []*member, byClass bool, now time.Time) (g *group, rest []*member) {
	cutoff := now.Add(min(last.deadline.Sub(now), maxServerTimeout) * 3 / 4)
	g = &group{earliest: last.deadline, latest: last.deadline, members: make([]*member, 0, len(members))}
	g.ctx, g.cancel = context.WithCancel(context.Background())
	for _, m := range members {
		otherClass := byClass && m.class != last.class
		if m.left || otherClass || m.deadline.Before(cutoff) {
			rest = append(rest, m)
			continue
		}
		m.group = g
		g.members = append(g.members, m)
		if m.deadline.Before(g.earliest) {
			g.earliest = m.deadline
		}
	}
	g.callers = len(g.members)
	return g, rest
}
