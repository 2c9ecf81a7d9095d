package membership

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"holdfast/cluster/meta"
	"holdfast/cluster/peer"
	"holdfast/cluster/raftgroup"
	"holdfast/stock"
)

const (
	// maxCommands bounds the commands that wait for an outcome on one node, and thus their memory
	// while there is no leader.
	maxCommands = 256
	// attemptTimeout leaves time within commandTimeout to try another leader.
	attemptTimeout = 2 * time.Second
	// deadlineSlack extends the deadline of a command, because the clocks of two nodes differ.
	deadlineSlack = time.Minute
)

var errBusy = &meta.Refusal{
	Code: meta.Overloaded, Text: "too many commands in flight", Hint: "try again", Retryable: true, Bound: "max-commands",
}

// Do sends a command to the meta group's leader and retries under the same key until there is an
// outcome; a key takes effect once (R5). It fills in an empty header. A refusal is an outcome, not
// an error. Errors wrap stock.ErrNotExecuted or stock.ErrUnknown; after the latter, repeat the call
// with the same command.
func (m *Manager) Do(ctx context.Context, cmd meta.Command) (meta.Outcome, error) {
	ctx, cancel := withDefaultTimeout(ctx)
	defer cancel()
	if cmd.Head().Key == "" {
		deadline, _ := ctx.Deadline()
		_, _, logTime := m.machine.Load().position()
		*cmd.Head() = newHeader(max(logTime, stock.TimeOf(m.cfg.Now())), time.Until(deadline))
	}
	out, err := m.submit(ctx, cmd)
	result := "ok"
	switch {
	case errors.Is(err, stock.ErrUnknown):
		result = "unknown"
	case err != nil:
		result = "not_executed"
	case out.Code != meta.OK:
		result = "refused"
	}
	m.metrics.commands.WithLabelValues(result).Inc()
	return out, err
}

func newHeader(now stock.Time, timeout time.Duration) meta.Header {
	lifetime := min((timeout + deadlineSlack).Milliseconds(), meta.MaxDeadlineMS/2)
	return meta.Header{Key: rand.Text(), Deadline: now.Add(lifetime)}
}

func (m *Manager) submit(ctx context.Context, cmd meta.Command) (meta.Outcome, error) {
	entry, err := meta.EncodeEntry(0, cmd)
	if err != nil {
		return meta.Outcome{}, notExecuted(err)
	}
	if reason := m.Forming(); reason != "" && !meta.AllowedWhileForming(cmd) {
		return meta.Outcome{}, unavailable(reason)
	}
	verdict := stock.ErrNotExecuted // until an attempt may have reached a log
	for attempt := uint16(1); ; attempt++ {
		switch reason := m.Leaderless(0); {
		case reason != "" && verdict == stock.ErrUnknown:
			return meta.Outcome{}, unknownOutcome(errors.New(reason))
		case reason != "":
			return meta.Outcome{}, BreakerError(reason)
		}
		out, err := m.attempt(ctx, cmd, peer.Request{Kind: peer.KindMetaCommand, Attempt: attempt, Body: entry})
		switch {
		case verdict == stock.ErrNotExecuted && (err == nil || errors.Is(err, errBusy)):
			return out, err
		case err == nil && out.Code == meta.DeadlineExceeded:
			// An earlier attempt may have been executed and its outcome forgotten.
			return meta.Outcome{}, unknownOutcome(context.DeadlineExceeded)
		case err == nil && out.Code != meta.Overloaded:
			return out, nil
		case !errors.Is(err, stock.ErrNotExecuted):
			verdict = stock.ErrUnknown
		}
		if ended := m.sleep(ctx, retryInterval/2, nil); ended != nil {
			// The last error is not wrapped, because its verdict covers only one attempt.
			return meta.Outcome{}, fmt.Errorf("%w: %v: %w", verdict, cmp.Or(err, out.Err()), ended)
		}
	}
}

func (m *Manager) attempt(ctx context.Context, cmd meta.Command, r peer.Request) (out meta.Outcome, err error) {
	ctx, cancel := context.WithTimeout(ctx, attemptTimeout)
	defer cancel()
	switch leader, address, _ := m.Leader(0); {
	case leader == "" || m.ctx.Err() != nil:
		return out, errNoLeader
	case leader == m.cfg.NodeID:
		return m.propose(ctx, cmd)
	default:
		body, err := m.send(ctx, leader, address, r)
		if err != nil {
			return out, err
		}
		if err := meta.DecodeMessage(body, &out); err != nil {
			return out, unknownOutcome(err)
		}
		return out, nil
	}
}

// serveCommand proposes the command of another node. It never forwards the command.
func (m *Manager) serveCommand(ctx context.Context, r peer.Request) ([]byte, error) {
	_, cmd, err := meta.DecodeEntry(r.Body)
	if err != nil {
		return nil, notExecuted(err)
	}
	out, err := m.propose(ctx, cmd)
	if err != nil {
		return nil, err
	}
	return meta.EncodeMessage(&out)
}

// propose commits a command if this node leads the meta group in an open term.
func (m *Manager) propose(ctx context.Context, cmd meta.Command) (meta.Outcome, error) {
	group := m.group(0)
	clock := m.clock.Load()
	if group == nil || clock == nil || !group.Leads(clock.term) {
		return meta.Outcome{}, errNoLeader
	}
	return m.commit(ctx, group, clock.now(), cmd)
}

// commit appends an entry and waits until the machine applies any entry with the command's key.
func (m *Manager) commit(ctx context.Context, group raftGroup, now stock.Time, cmd meta.Command) (meta.Outcome, error) {
	entry, err := meta.EncodeEntry(now, cmd)
	if err != nil {
		return meta.Outcome{}, notExecuted(err)
	}
	outcome := m.addWaiter(cmd.Head())
	if outcome == nil {
		m.metrics.bound.WithLabelValues("commands").Inc()
		return meta.Outcome{}, errBusy
	}
	defer m.removeWaiter(outcome)

	proposed := make(chan error, 1)
	group.Propose(entry, func(err error) { proposed <- err })
	for err == nil || len(outcome) > 0 {
		select {
		case out := <-outcome:
			return out, nil
		case err = <-proposed:
		case <-ctx.Done():
			err = unknownOutcome(ctx.Err())
		case <-m.ctx.Done():
			err = unknownOutcome(errClosed)
		}
	}
	return meta.Outcome{}, err
}

// addWaiter returns a channel for the first outcome of a key, or nil at maxCommands.
func (m *Manager) addWaiter(h *meta.Header) chan meta.Outcome {
	m.mu.Lock()
	defer m.mu.Unlock()
	if len(m.waiters) >= maxCommands {
		return nil
	}
	outcome := make(chan meta.Outcome, 1)
	m.waiters[outcome] = *h
	return outcome
}

func (m *Manager) removeWaiter(outcome chan meta.Outcome) {
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.waiters, outcome)
}

func (m *Manager) deliver(h *meta.Header, out meta.Outcome) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for outcome, waiter := range m.waiters {
		if waiter.Caller == h.Caller && waiter.Key == h.Key {
			outcome <- out
			delete(m.waiters, outcome)
		}
	}
}

// termClock is the clock of the meta group's leader. It is monotonic within a term, because log
// time never goes back (R2).
type termClock struct {
	term   uint64
	start  stock.Time
	opened time.Time
}

func (c *termClock) now() stock.Time { return c.start.Add(time.Since(c.opened).Milliseconds()) }

// openTerm prepares a new leader to accept commands. It commits an entry of the new term, which
// proves that all earlier entries are applied. It then compares the wall clock with a majority and
// transfers leadership if they disagree, because log time could never recover from a clock that is
// far ahead (R2).
func (m *Manager) openTerm(group raftGroup, term uint64) error {
	if clock := m.clock.Load(); clock != nil && clock.term == term {
		return nil
	}
	ctx, cancel := context.WithTimeout(m.ctx, commandTimeout)
	defer cancel()
	if _, applied, logTime := m.machine.Load().position(); applied != term {
		var cmd meta.Command = &meta.UpdateBinary{Node: m.cfg.NodeID, Incarnation: m.cfg.Incarnation, Binary: m.cfg.Binary}
		if !m.Table().Created() && m.cfg.Create != nil {
			cmd = new(*m.cfg.Create)
		}
		// The wall clock is not checked yet, so it must not advance an existing log time.
		logTime = cmp.Or(logTime, stock.TimeOf(m.cfg.Now()))
		*cmd.Head() = newHeader(logTime, 0)
		if _, err := m.commit(ctx, group, logTime, cmd); err != nil {
			return err
		}
	}
	_, applied, logTime := m.machine.Load().position()
	if applied != term {
		return errNoLeader
	}
	m.tableLoaded.Store(true)
	if err := m.ClocksAgree(ctx, 0, m.cfg.MaxClockSkew); err != nil {
		if m.ctx.Err() == nil {
			m.log.Error("clock check failed; transferring leadership of the meta group", "error", err)
		}
		return errors.Join(err, group.Transfer(ctx, ""))
	}
	m.clock.Store(&termClock{term: term, start: max(logTime, stock.TimeOf(m.cfg.Now())), opened: time.Now()})
	return nil
}

// machine connects a meta.State to Raft. It applies entries synchronously.
type machine struct {
	manager *Manager

	mu          sync.Mutex // guards the fields below
	state       *meta.State
	index, term uint64 // of the last applied entry
}

// Machine returns an empty state machine for the meta group. It replaces the previous machine.
func (m *Manager) Machine() raftgroup.Machine {
	sm := &machine{manager: m, state: meta.New()}
	m.machine.Store(sm)
	return sm
}

// position returns the last applied entry and the log time, or zeros for a nil machine.
func (sm *machine) position() (index, term uint64, now stock.Time) {
	if sm == nil {
		return 0, 0, 0
	}
	sm.mu.Lock()
	defer sm.mu.Unlock()
	return sm.index, sm.term, sm.state.Now()
}

func (sm *machine) Apply(index, term uint64, data []byte) error {
	sm.mu.Lock()
	defer sm.mu.Unlock()
	if data != nil {
		cmd, out, err := sm.state.Apply(data)
		if err != nil {
			return fmt.Errorf("membership: entry %d: %w", index, err)
		}
		sm.manager.publish(sm.state.Table())
		sm.manager.deliver(cmd.Head(), out)
	}
	sm.index = index
	sm.term = term
	return nil
}

func (sm *machine) Snapshot() (io.WriterTo, error) {
	sm.mu.Lock()
	defer sm.mu.Unlock()
	return bytes.NewReader(EncodeState(sm.state, sm.index, sm.term)), nil
}

func (sm *machine) Restore(r io.Reader) error {
	state, index, term, err := ReadState(r)
	if err != nil {
		return err
	}
	sm.mu.Lock()
	defer sm.mu.Unlock()
	sm.state = state
	sm.index = index
	sm.term = term
	sm.manager.publish(state.Table())
	return nil
}

func (sm *machine) Lead(uint64)   { sm.manager.notify() }
func (sm *machine) Follow(uint64) {}
func (sm *machine) Close()        { sm.manager.machine.CompareAndSwap(sm, nil) }

// A snapshot begins with a version byte and the big-endian index and term of its last entry.
const (
	snapshotVersion   = 1
	snapshotHeadBytes = 17
)

// EncodeState returns a snapshot of the meta group.
func EncodeState(state *meta.State, index, term uint64) []byte {
	b := binary.BigEndian.AppendUint64([]byte{snapshotVersion}, index)
	b = binary.BigEndian.AppendUint64(b, term)
	return append(b, state.Snapshot()...)
}

// ReadState reads a snapshot of the meta group to the end of r.
func ReadState(r io.Reader) (state *meta.State, index, term uint64, err error) {
	var head [snapshotHeadBytes]byte
	if _, err := io.ReadFull(r, head[:]); err != nil {
		return nil, 0, 0, fmt.Errorf("membership: read snapshot: %w", err)
	}
	if head[0] != snapshotVersion {
		return nil, 0, 0, fmt.Errorf("%w: snapshot version %d, want %d", meta.ErrUnknownCommand, head[0], snapshotVersion)
	}
	state, err = meta.Restore(r)
	return state, binary.BigEndian.Uint64(head[1:]), binary.BigEndian.Uint64(head[9:]), err
}
