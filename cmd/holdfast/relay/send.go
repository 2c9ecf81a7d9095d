package relay

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"
)

const (
	// The pause after a failure doubles from firstSendPause to the destination's maximum.
	firstSendPause = time.Second
	// dividePause precedes a smaller page. It is short, because finding one event among 10,000
	// takes 14 divisions.
	dividePause = 100 * time.Millisecond
)

// failures describes the attempts since the last accepted message.
type failures struct {
	count int
	pause time.Duration // the last backoff
	items []int         // the lengths of the failed messages, each once
	// timedOut is the length of the shortest message that timed out, or 0.
	timedOut int
}

func (f *failures) add(m *message, cause *cause) {
	f.count++
	if !slices.Contains(f.items, m.items) {
		f.items = append(f.items, m.items)
	}
	if cause == causeTimeout && (f.timedOut == 0 || m.items < f.timedOut) {
		f.timedOut = m.items
	}
}

// backOff returns a pause that is twice as long as the last one.
func (f *failures) backOff(limit time.Duration) time.Duration {
	f.pause = min(max(2*f.pause, firstSendPause), limit)
	return jitter(f.pause)
}

// blameSize reports whether the pages probably failed because of their size, now that m has been
// accepted. Otherwise the receiver was down, and the next pages need not be small.
func (f *failures) blameSize(m *message) bool {
	// After a timeout, a repetition may be quick only because the first attempt did the work.
	if f.timedOut > 0 {
		return f.timedOut > 1
	}
	return f.count > 0 && !slices.Contains(f.items, m.items) && !slices.Contains(f.items, 1)
}

// send makes one attempt to deliver pending items, and waits if it fails.
func (r *relay) send(ctx context.Context) error {
	if r.Single && !r.state.Pending[0].hasEvent() { // The receiver has no cursor to move.
		r.state.remove(1, true)
		return nil
	}
	m := r.nextMessage()
	r.state.addCut(m.items)
	if err := r.save(); err != nil {
		return err
	}
	start := time.Now()
	fail := r.Destination.deliver(ctx, &m)
	switch {
	case fail == nil:
		r.adaptSize(&m, time.Since(start))
		return r.accepted(&m)
	case ctx.Err() != nil:
		return ctx.Err()
	case errors.Is(fail.err, ErrGone):
		return fmt.Errorf("%w; the next start sends %s again", ErrGone, m.id)
	}
	return r.failed(ctx, &m, fail)
}

// failed plans the next attempt and waits for it, unless the response shows that none is needed.
func (r *relay) failed(ctx context.Context, m *message, fail *failure) error {
	cause := fail.cause
	if cause == causeCursor && r.Single { // The receiver has no cursor.
		cause = causeRejected
	}
	if n := r.state.cutAt(fail.cursor); cause == causeCursor && n > 0 {
		// The receiver has committed that page, and its response was lost.
		committed := r.state.page(n)
		return r.accepted(&committed)
	}
	pause := max(r.planRetry(m, cause), fail.retryAfter)
	r.logFailure(m, cause, fail, pause)
	r.metrics.failures.WithLabelValues(cause.name).Inc()
	return r.wait(ctx, pause)
}

func (r *relay) nextMessage() message {
	s := &r.state
	switch {
	case r.Single:
		return s.single()
	case r.repeat > 0:
		return s.page(r.repeat)
	case len(s.Cuts) > 0:
		return s.page(s.fit(min(r.MaxEvents, s.Cuts[0]), r.size.bytes))
	}
	return s.page(s.fit(r.MaxEvents, r.size.bytes))
}

// adaptSize sets the size of the next pages after the destination has accepted m.
func (r *relay) adaptSize(m *message, took time.Duration) {
	switch {
	case r.failures.blameSize(m):
		r.size.keep()
	case r.failures.count > 0:
		r.size.release()
	case took < r.traits.timeout/4: // Twice the size then still leaves a margin.
		r.size.grow(m.size())
	}
}

// accepted removes the items of a message that the destination has committed.
func (r *relay) accepted(m *message) error {
	if r.failures.count > 0 {
		r.Logger.Info("delivery succeeded", "id", m.id, "events", len(m.events), "attempt", r.failures.count+1)
	}
	if err := r.removeFiles(r.state.Pending[:m.items]); err != nil {
		return err
	}
	r.state.remove(m.items, r.Single)
	r.failures = failures{}
	r.repeat = 0
	r.lastAccepted = time.Now()
	r.metrics.events.Add(float64(len(m.events)))
	return nil
}

// planRetry chooses the next message after m has failed, and returns the pause before it.
//
// The relay first divides the page until one event is left. If that fails too, the receiver may
// have committed a larger page whose response was lost, and then rejects every other page because
// of its cursor. So the relay goes through all cuts, the largest first, until one is accepted.
// Kafka has no cursor, so larger pages would only fill its other partitions with repetitions.
func (r *relay) planRetry(m *message, cause *cause) time.Duration {
	cuts := r.state.Cuts
	f := &r.failures
	f.add(m, cause)
	if cause == causeTimeout {
		r.size.shrink(m.size())
	}
	if r.Single {
		return f.backOff(r.traits.maxPause)
	}
	if i := slices.Index(cuts, m.items); i > 0 { // Go on to the next smaller cut.
		r.repeat = cuts[i-1]
		if cause.content {
			return dividePause
		}
		return f.backOff(r.traits.maxPause)
	}
	// Most failures pass, so an undivided page is first repeated with the same ID.
	repeatFirst := f.count == 1 && len(cuts) == 1 && cause != causeTooLarge
	if cause.content && m.items > 1 && !repeatFirst { // Divide the smallest cut.
		r.size.shrink(m.size())
		r.repeat = 0
		return dividePause
	}
	r.repeat = m.items
	if r.traits.checksCursor {
		r.repeat = cuts[len(cuts)-1] // Begin again with the largest cut.
	}
	return f.backOff(r.traits.maxPause)
}

// passEmptyPage plans a page that ends with the first event, if only pages without events have
// failed so far. A receiver that rejects those pages still gets its events.
func (r *relay) passEmptyPage() {
	s := &r.state
	if first := s.firstEvent(); r.failures.count > 0 && first > 0 && !slices.Contains(s.Cuts, first+1) {
		r.repeat = first + 1
	}
}

func (r *relay) logFailure(m *message, cause *cause, fail *failure, pause time.Duration) {
	log := r.Logger.With("id", m.id, "events", len(m.events), "bytes", m.size(), "attempt", r.failures.count,
		"reason", cause.name, "error", fail.err, "retry_in", pause.Round(time.Millisecond), "advice", cause.advice)
	switch {
	case cause == causeCursor && len(m.events) <= 1:
		log.Error("delivery failed; retrying; the receiver is at another cursor, so skipping does not help",
			"receiver_cursor", cmp.Or(fail.cursor, "unknown; send it in the header "+cursorHeader))
	case cause.content && len(m.events) == 1:
		log.Error("delivery failed; retrying; later events wait, so if only this event fails, skip it",
			"event", m.events[0].ID, "command", r.SkipCommand(m.events[0].ID))
	case cause.content && len(m.events) == 0:
		log.Warn("delivery failed; retrying; if the receiver rejects pages without events, correct it or pass --heartbeat 0")
	case r.repeat == 0 && !r.Single:
		log.Warn("delivery failed; sending a smaller page")
	default:
		log.Warn("delivery failed; retrying")
	}
}
