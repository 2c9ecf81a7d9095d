package api

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"net/url"
	"strings"
	"sync/atomic"
	"time"

	"holdfast/api/access"
	"holdfast/api/waitingroom"
	"holdfast/cluster/meta"
	"holdfast/stock"
	"holdfast/stock/ledger"
)

const (
	// maxJoinBytes limits a request body on the waiting-room listener. It is small because that
	// listener has no API keys; it must fit an identity token.
	maxJoinBytes = 4 << 10
	// maxTurnWait is how long a browser's join waits for its turn. After that it is rejected, so
	// that a flood of joins cannot build an endless backlog.
	maxTurnWait = time.Second
)

// queueService is the part of a Server that issues tickets and answers polls.
type queueService struct {
	signer atomic.Pointer[waitingroom.Signer] // nil until the cluster has a ticket key
	hasKey chan struct{}                      // closed when signer is set
	polls  *fairBucket
	// turns has one element per join that the waiting-room listener is processing. It leaves
	// half of the processors to orders.
	turns    chan struct{}
	captchas *captchaService
}

func newQueueService(cfg *Config) *queueService {
	return &queueService{
		hasKey:   make(chan struct{}),
		polls:    newBucket(int64(cfg.MaxQueuePolls)),
		turns:    make(chan struct{}, halfOfProcessors()),
		captchas: newCaptchaService(),
	}
}

// SetTicketKey sets the cluster's key for tickets and challenges. Until then, joins wait, and
// other requests that need the key get 503 no_leader. rotations are the keys that have replaced the
// first key, oldest first; see waitingroom.Signer.Rotate.
func (s *Server) SetTicketKey(key []byte, rotations ...[]byte) {
	signer := waitingroom.NewSigner(key)
	for _, next := range rotations {
		signer = signer.Rotate(next)
	}
	previous := s.signer.Swap(signer)
	if previous == nil {
		close(s.hasKey)
	}
}

// awaitSigner returns the signer, or nil if the request times out first. A new cluster creates its
// ticket key a moment after its nodes have become ready.
func (req *request) awaitSigner() *waitingroom.Signer {
	s := req.server
	if signer := s.signer.Load(); signer != nil {
		return signer
	}
	req.endTurn()
	start := time.Now()
	ctx, cancel := req.context()
	defer cancel()
	select {
	case <-s.hasKey:
	case <-ctx.Done():
	}
	req.timeout -= time.Since(start)
	return s.signer.Load()
}

// CheckCheckoutURL accepts an empty URL, an absolute path, and an http or https URL.
func CheckCheckoutURL(text string) error {
	u, err := url.Parse(text)
	switch {
	case text == "":
	case err != nil || u.User != nil || strings.Contains(text, `\`):
		return errors.New("must be a URL without user, password or backslash")
	case u.Scheme == "" && u.Host == "" && strings.HasPrefix(text, "/") && !strings.HasPrefix(text, "//"):
	case u.Scheme != "http" && u.Scheme != "https",
		u.Hostname() == "":
		return errors.New("must start with http://, https:// or a single /")
	}
	return nil
}

func queueRoutes(join func(req *request, sku string) *problem) []*route {
	return []*route{
		newRoute(command, "POST /v1/queues/{sku}/tickets", rejectedFrom(meta.DegradationPaymentsOnly, withSKU(join))).
			forShadow(shadowOpen),
		newRoute(query, "GET /v1/queues/{sku}/position", withSKU((*request).getPosition)).forShadow(shadowOpen),
	}
}

func waitingRoomRoutes(checkoutURL string) []*route {
	page := delegateTo(waitingroom.NewPage(checkoutURL).ServeHTTP)
	return append(queueRoutes((*request).joinWithIdentity),
		newRoute(query, "GET /v1/skus/{sku}/availability", (*request).getPublicAvailability),
		newRoute(query, "GET /v1/skus/{sku}/availability/variants", (*request).getPublicVariants),
		newRoute(query, "GET /v1/time", (*request).getTime),
		newRoute(query, "GET /draw.html", page),
		newRoute(query, "GET /queue/{sku}", page),
		newRoute(query, "GET /queue.js", page),
		newRoute(probe, "GET /livez", (*request).getLive),
		newRoute(probe, "GET /readyz", (*request).getReady),
	)
}

// joinAsUser serves the shop's server, which decides who may join.
func (req *request) joinAsUser(sku string) *problem {
	j := &waitingroom.Join{SKU: sku}
	if p := req.decode(requiredBody,
		field{name: "user", dst: &j.User, min: 1, max: stock.MaxUserBytes, required: true},
	); p != nil {
		return p
	}
	return req.join(j)
}

// joinWithIdentity serves browsers. It reads the body before it takes a turn, so that a slow client
// cannot block the others.
func (req *request) joinWithIdentity(sku string) *problem {
	j := &waitingroom.Join{SKU: sku}
	token := ""
	if p := req.readBody(maxJoinBytes, requiredBody); p != nil {
		return p
	}
	if p := req.takeTurn(); p != nil {
		return p
	}
	defer req.endTurn()
	if p := decodeFields(req.in,
		field{name: "identity_token", dst: &token, max: maxJoinBytes, required: true},
		field{name: "challenge", dst: &j.Challenge, max: maxJoinBytes},
		field{name: "answer", dst: &j.Answer, max: maxJoinBytes},
		field{name: "audio", dst: &j.Audio},
	); p != nil {
		return p
	}
	var reason string
	maxAge := time.Duration(req.server.limiter.Load().IdentityTTLMS) * time.Millisecond
	j.Identity, reason = waitingroom.VerifyIdentity(token, sku, identityKeys(req.server.cfg.Keys), maxAge, req.start)
	if reason != "" {
		return fieldProblem(identityInvalid, "", reason)
	}
	return req.join(j)
}

func identityKeys(keys *access.Keys) [][]byte {
	if keys == nil {
		return nil
	}
	return keys.IdentityKeys()
}

// join issues a ticket for the open cohort.
func (req *request) join(j *waitingroom.Join) *problem {
	s := req.server
	signer := req.awaitSigner()
	if signer == nil {
		return &problem{code: stock.NoLeader}
	}
	state, p := req.queueToJoin(j)
	if p != nil {
		return p
	}
	if req.router.waitingRoom {
		if p := req.challenge(signer, j, state); p != nil {
			return p
		}
	}
	ticket, text := signer.Issue(req.scope.ledgerName(j.SKU), j.User, &state.Queue)
	req.scope.queues.Joined(j.SKU, ticket, signer.UserHash(j.SKU, j.User, state.ID))
	req.scope.metrics.tickets.Inc()
	req.endTurn() // A browser that does not read can delay the write.
	now := stock.TimeOf(s.cfg.Now())
	b := req.beginPosition(j.SKU, state, waitingroom.StatusOf(state, ticket.QueuePosition, now, true), now)
	return req.writeJSON(http.StatusCreated, append(constField(b, "ticket", text), '}'))
}

// queueToJoin limits the user's rate and returns the queue. A browser can name any SKU, and each
// name costs a request to a leader, so its limit covers all SKUs together. A browser also must not
// learn that a SKU without a queue exists.
func (req *request) queueToJoin(j *waitingroom.Join) (*stock.QueueState, *problem) {
	browser := req.router.waitingRoom
	limitedSKU := j.SKU
	if browser {
		limitedSKU = ""
	}
	if p := req.limitUser(waitingroom.Joining, limitedSKU, j.User); p != nil {
		return nil, p
	}
	state, p := req.queueState(j.SKU, waitingroom.MaxJoinAge, req.timeout)
	noQueue := p == nil && state.ID == 0
	hideMissingSKU := browser && p != nil && p.code == stock.SKUNotFound
	if noQueue || hideMissingSKU {
		return nil, invalid("sku", "has no queue; check its name and its setting queue")
	}
	return state, p
}

// getPosition checks the ticket and the user's rate first, so that neither forged tickets nor one
// user can use up Config.MaxQueuePolls. A poll takes no turn: waiting costs more than the answer.
func (req *request) getPosition(sku string) *problem {
	s := req.server
	signer := s.signer.Load()
	values := withoutRepeats(req.r.Header["Queue-Ticket"])
	switch {
	case len(values) != 1:
		return &problem{code: stock.TicketRequired}
	case signer == nil:
		return &problem{code: stock.NoLeader}
	}
	ticket, user, ok := signer.Verify(req.scope.ledgerName(sku), values[0])
	switch {
	case !ok && s.cfg.CutOff != nil && s.cfg.CutOff():
		// A newer key may have signed the ticket, and a browser discards a refused ticket.
		return &problem{code: stock.NoLeader}
	case !ok:
		return &problem{code: stock.TicketRequired}
	}
	if p := req.limitUser(waitingroom.Polling, sku, user); p != nil {
		return p
	}
	if !req.allowPoll(user) {
		return overloaded(boundQueuePolls)
	}
	return req.writePosition(sku, ticket)
}

func (req *request) allowPoll(user string) bool {
	s := req.server
	if req.scope.shadow {
		return s.polls.allowShadow(1, int64(s.cfg.MaxQueuePolls))
	}
	return s.polls.allow(req.sender(waitingroom.Polling, user), int64(s.cfg.MaxQueuePolls))
}

func (req *request) writePosition(sku string, ticket stock.Ticket) *problem {
	state, p := req.queueState(sku, waitingroom.MaxPollAge, req.timeout)
	if p == nil && state.ID != 0 {
		newerCohort := state.ID == ticket.Queue && state.Open < ticket.Cohort
		if state.ID < ticket.Queue || newerCohort {
			state, p = req.queueState(sku, 0, req.timeout) // The issuing node had a newer state.
		}
	}
	if p != nil {
		return p
	}
	now := stock.TimeOf(req.server.cfg.Now())
	var status waitingroom.TicketStatus
	switch state.ID {
	case ticket.Queue:
		status = waitingroom.StatusOf(state, ticket.QueuePosition, now, false)
		if !state.Active(ticket.QueuePosition) {
			req.scope.queues.Polled(sku, ticket)
		}
	case 0: // The queue was turned off, so every user may order.
		status = waitingroom.TicketStatus{State: waitingroom.TicketActive, PollAfterMS: waitingroom.PollAfterMS(0, 1)}
	default:
		return &problem{code: stock.TicketRequired}
	}
	req.scope.metrics.polled[status.State].Inc()
	return req.writeJSON(http.StatusOK, append(req.beginPosition(sku, state, status, now), '}'))
}

// beginPosition leaves the object open for the ticket.
func (req *request) beginPosition(sku string, q *stock.QueueState, status waitingroom.TicketStatus, now stock.Time) []byte {
	b := constField(appendString(append(req.out, `{"sku":`...), sku), "state", status.State.String())
	if status.Ahead >= 0 {
		b = intField(b, "ahead", status.Ahead)
	}
	b = intField(b, "poll_after_ms", status.PollAfterMS)
	return timeField(timeField(b, "opens_at", q.OpensAt), "server_time", now)
}

func (req *request) limitUser(action waitingroom.Action, sku, user string) *problem {
	who := waitingroom.Subject{Caller: req.caller.Name, SKU: sku, Name: user}
	if req.scope.window.Allow(action, who, stock.TimeOf(req.start)) {
		return nil
	}
	return &problem{code: stock.RateLimited, detail: &stock.Detail{Limit: waitingroom.WindowMS}}
}

// queueState returns a state that is at most maxAge old. If it must wait for the leader, the
// request gives up its turn, so that one shard cannot block the whole listener.
func (req *request) queueState(sku string, maxAge, timeout time.Duration) (*stock.QueueState, *problem) {
	start := time.Now()
	if state := req.scope.queues.Cached(sku, start.Add(-maxAge)); state != nil {
		return state, nil
	}
	req.endTurn()
	ctx, cancel := context.WithTimeout(req.r.Context(), timeout)
	defer cancel()
	out := req.scope.queues.Await(ctx, req.caller.Name, sku, start.Add(-maxAge))
	req.timeout -= time.Since(start)
	return out.Queue, outcomeProblem(&out, out.Queue != nil)
}

// takeTurn waits until the waiting-room listener may process the join. The connection limit bounds
// the waiting requests.
func (req *request) takeTurn() *problem {
	select {
	case req.server.turns <- struct{}{}:
	default:
		timer := time.NewTimer(maxTurnWait)
		defer timer.Stop()
		select {
		case req.server.turns <- struct{}{}:
		case <-timer.C:
			return overloaded(boundWaitingRoom)
		}
	}
	req.hasTurn = true
	return nil
}

func (req *request) endTurn() {
	if req.hasTurn {
		req.hasTurn = false
		<-req.server.turns
	}
}

// verifyTicket sets o.Ticket if o.ticket belongs to the order's SKU and user. An order with an
// invalid ticket still goes to the leader, which looks up its idempotency key first.
func (req *request) verifyTicket(o *orderBody) *problem {
	if req.server.signer.Load() == nil {
		return &problem{code: stock.NoLeader}
	}
	o.Ticket = req.server.verify(o.ticket, req.scope.ledgerName(o.SKU), o.User)
	return nil
}

// verifiedTicket implements cart.Verifier. It requires a signer.
func (s *Server) verifiedTicket(text, sku, user string) *stock.Ticket {
	ticket, holder, ok := s.signer.Load().Verify(sku, text)
	if !ok || holder != user {
		return nil
	}
	return new(ticket)
}

// hasActiveTicket decides only about priority; the leader decides whether the user may order. A
// request waits for the leader at most once, even if it is a batch.
func (req *request) hasActiveTicket(o *orderBody) bool {
	for _, line := range o.lines {
		if line.Ticket != "" && req.isActive(line.SKU, req.server.verify(line.Ticket, req.scope.ledgerName(line.SKU), o.User)) {
			return true
		}
	}
	return req.isActive(o.SKU, o.Ticket)
}

func (req *request) isActive(sku string, ticket *stock.Ticket) bool {
	if ticket == nil {
		return false
	}
	state := req.scope.queues.Cached(sku, time.Time{})
	if state == nil && !req.awaitedQueue {
		req.awaitedQueue = true
		state, _ = req.queueState(sku, waitingroom.MaxPollAge, req.timeout/2)
	}
	return state != nil && state.ID == ticket.Queue && state.Active(ticket.QueuePosition)
}

// queueRetryAfterMS returns the time after which a request refused by the waiting room may succeed.
func (req *request) queueRetryAfterMS(p *problem) int64 {
	if p.code == stock.RateLimited {
		return cmp.Or(p.details().Limit, ledger.RetryIntervalMS)
	}
	return waitingroom.PollAfterMS(p.details().Ahead, int64(req.server.cfg.MaxQueuePolls))
}
