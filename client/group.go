// This file sends a command alone or in a group, with the same result. lane.go forms the groups.

package client

import (
	"bytes"
	"context"
	"errors"
	"net/http"
	"runtime"
	"slices"
	"sync"
	"time"
)

const (
	// maxItemBytes keeps a full group at 1 MiB, far below the size limit of a batch. A larger
	// command is sent alone.
	maxItemBytes = 4 << 10
	// typicalItemBytes is used to preallocate.
	typicalItemBytes = 128
)

// The values of a batch item's op.
const (
	opPlace   = ""
	opPay     = "pay"
	opConfirm = "confirm"
	opCancel  = "cancel"
	opChange  = "change"
	opReturn  = "return"
)

// errSendAlone makes a caller send its command as a plain request. The command was not executed.
var errSendAlone = errors.New("client: group rejected")

// command is a call that a batch can carry: a new order, or an op on the order with an ID.
type command struct {
	op, id    string
	lines     []NewLine
	spreadSKU string // see NewOrder.spreadSKU
	validUTF8 bool   // see checkUTF8
}

// fields appends the fields of a command's body. It is not part of command, because that would
// move the caller's arguments to the heap.
type fields func([]byte) []byte

// reply is the result of a command that has succeeded. It has a payment after opPay, and otherwise
// an order.
type reply struct {
	*BatchResult
	requestID string
}

// member is one caller's command in a lane. The sender writes reply or err, sends true to answered,
// and then no longer touches the member. Only a member that was answered in time is reused.
type member struct {
	item      []byte // of a batch
	partition int
	class     class
	spreadSKU string
	deadline  time.Time
	group     *group // nil until the command is sent
	left      bool   // the caller has stopped waiting

	answered chan bool   // has room for the sender's value and the timer's
	timer    *time.Timer // sends false at the deadline; nil until it is first needed

	reply   reply
	err     error
	node    *node // that returned err
	resends int   // of the group
}

// submit executes a command. k is the request that sends it alone.
func (c *Client) submit(ctx context.Context, k *call, cmd *command, body fields) (r reply, err error) {
	err = c.execute(ctx, k, func(ctx context.Context) (err error) {
		switch {
		case !cmd.validUTF8:
			err = &NoResponseError{Err: ErrNotUTF8, permanent: true}
		case c.grouper != nil && cmd.fitsGroup(k) && ctx.Err() == nil:
			r, err = c.attemptInLane(ctx, k, cmd, body)
		default:
			r, err = c.attemptAlone(ctx, k, cmd, body)
		}
		return err
	})
	return r, err
}

// fitsGroup is false if the attempt needs its own headers or node, or has an invalid key or ID.
func (cmd *command) fitsGroup(k *call) bool {
	if k.inDoubt || k.priority || k.outage.cause != nil || k.partition == noPartition {
		return false
	}
	needsKey := cmd.op == opPlace || cmd.op == opReturn
	return !needsKey || ValidKey(k.key)
}

func (c *Client) attemptInLane(ctx context.Context, k *call, cmd *command, body fields) (reply, error) {
	g := c.grouper
	m := g.newMember(k, cmd, body)
	if len(m.item) > maxItemBytes {
		return c.attemptAlone(ctx, k, cmd, body)
	}
	var key laneKey
	key, m.class = c.routes.laneOf(k, cmd)
	if l := c.join(key, m); l != nil {
		g.recycle(m)
		defer c.release(l)
		return c.attemptAlone(ctx, k, cmd, body)
	}
	reusable, err := m.wait(ctx)
	if err != nil {
		return reply{}, &NoResponseError{Sent: g.leave(m), Err: err}
	}
	if reusable {
		defer g.recycle(m)
	}
	k.node = m.node
	k.resends += m.resends
	if m.err != nil && c.maySucceedAlone(cmd, m.err) {
		return c.attemptAlone(ctx, k, cmd, body)
	}
	if m.err == nil && (m.reply.payment != nil) != (cmd.op == opPay) {
		return reply{}, notHoldfast(errWrongResult)
	}
	return m.reply, m.err
}

// maySucceedAlone reports whether a command was rejected only because it was in a batch. New orders
// accept the limits on batches, because those protect the node from a flood of orders.
func (c *Client) maySucceedAlone(cmd *command, err error) bool {
	switch {
	case err == errSendAlone:
		return true
	case cmd.op == opPlace:
		return c.overflow != nil && isRateLimit(err) // Nodes divert only single orders.
	}
	return isBatchLimit(err)
}

func (g *grouper) newMember(k *call, cmd *command, body fields) *member {
	m, _ := g.members.Get().(*member)
	if m == nil {
		m = &member{answered: make(chan bool, 2), item: make([]byte, 0, typicalItemBytes)}
	}
	b := textField(m.item, "op", cmd.op)
	b = textField(b, "id", cmd.id)
	b = textField(b, "key", k.key)
	m.item = closeObject(body(b), 0)
	m.partition = k.partition
	m.spreadSKU = cmd.spreadSKU
	m.deadline = k.deadline
	return m
}

func (g *grouper) recycle(m *member) {
	*m = member{answered: m.answered, timer: m.timer, item: m.item[:0]}
	g.members.Put(m)
}

// wait returns an error if ctx ends or the deadline passes before m is answered. The member is
// not reusable if its timer has fired, because the next caller would receive that value.
func (m *member) wait(ctx context.Context) (reusable bool, err error) {
	deadline, _ := ctx.Deadline()
	timed := !deadline.Equal(m.deadline)
	if timed && m.timer == nil {
		answered := m.answered
		m.timer = time.AfterFunc(time.Until(m.deadline), func() { answered <- false })
	} else if timed {
		m.timer.Reset(time.Until(m.deadline))
	}
	select {
	case answered := <-m.answered:
		if !answered {
			err = context.DeadlineExceeded
		}
	case <-ctx.Done():
		err = ctx.Err()
	}
	return !timed || m.timer.Stop(), err
}

func (c *Client) attemptAlone(ctx context.Context, k *call, cmd *command, body fields) (reply, error) {
	k.body = encodedBody(closeObject(body(make([]byte, 0, typicalItemBytes)), 0))
	response, err := c.attempt(ctx, k)
	if err != nil {
		return reply{}, err
	}
	r := &BatchResult{Replayed: k.header.Get("Idempotent-Replayed") == "true"}
	if cmd.op == opPay {
		r.payment, err = decodeWith((*orderScanner).payment, response)
	} else {
		r.Order, err = decodeWith((*orderScanner).order, response)
	}
	r.Order.setCurrentState(k.header.Get(orderStateHeader))
	return reply{r, k.header.Get("X-Request-Id")}, err
}

// release ends a caller's ownership of l.
func (c *Client) release(l *lane) {
	if !c.grouper.closeIfEmpty(l) {
		go c.drain(l, nil)
	}
}

// drain sends groups, and then the members of l until l is empty. It never outlives their callers.
func (c *Client) drain(l *lane, groups []*group) {
	c.sendGroups(groups)
	for !c.grouper.closeIfEmpty(l) {
		c.sendGroups(c.grouper.next(l))
	}
}

func (c *Client) sendGroups(groups []*group) {
	var others sync.WaitGroup
	for i, g := range groups {
		if i < len(groups)-1 {
			others.Go(func() { c.sendGroup(g) })
		} else {
			c.sendGroup(g)
		}
	}
	others.Wait()
	runtime.Gosched() // The woken callers may join the next group.
}

func (c *Client) sendGroup(g *group) {
	defer g.cancel()
	k := c.groupCall(g)
	k.buffer, _ = c.grouper.responses.Get().(*bytes.Buffer)
	if k.buffer == nil {
		k.buffer = new(bytes.Buffer)
	}
	defer c.grouper.responses.Put(k.buffer)
	body, err := c.attempt(g.ctx, k)
	var results []BatchResult
	if err == nil {
		results, err = k.batchResults(body)
	}
	if err == nil && results[0].Problem != nil {
		c.routes.report(k.node, k.sent, results[0].Problem)
	}
	p, _ := errors.AsType[*Problem](err)
	malformed := p != nil && (p.Status == http.StatusBadRequest || p.Status == http.StatusRequestEntityTooLarge)
	id := k.header.Get("X-Request-Id")
	for i, m := range g.members {
		switch {
		case malformed:
			m.err = errSendAlone
		case p != nil:
			m.err = new(*p)
		case err != nil:
			m.err = err
		case results[i].Problem != nil:
			m.err = withRetryAfter(results[i].Problem)
		default:
			m.reply = reply{&results[i], id}
		}
		m.node = k.node
		m.resends = k.resends
		m.answered <- true
	}
}

// groupCall allocates a new body, because net/http may read it after the request has ended.
func (c *Client) groupCall(g *group) *call {
	size := len(`{"orders":[]}`)
	for _, m := range g.members {
		size += len(m.item) + len(",")
	}
	b := append(make([]byte, 0, size), `{"orders":[`...)
	for i, m := range g.members {
		b = append(appendComma(b, i), m.item...)
	}
	k := c.public.call("POST", batchPath, encodedBody(append(b, "]}"...)))
	k.items = len(g.members)
	k.partition = g.members[0].partition
	k.refusing = !slices.ContainsFunc(g.members, func(m *member) bool { return !c.routes.isRefusing(m.spreadSKU) })
	k.serverDeadline = g.earliest
	k.deadline = g.latest
	return k
}

// withRetryAfter sets the pause that the response to a plain request would have in its header.
func withRetryAfter(p *Problem) *Problem {
	if p.Status == http.StatusServiceUnavailable {
		p.RetryAfter = time.Second
	} else if p.Code == "rate_limited" || p.Code == "ticket_not_active" {
		p.RetryAfter = 2 * time.Second
	} else if p.Code == "not_started" && p.OpensAt != nil {
		p.RetryAfter = min(max(time.Until(*p.OpensAt), time.Second), 24*time.Hour)
	}
	return p
}
