package actors

import (
	"fmt"
	"runtime"
	"runtime/debug"
	"sync"
	"sync/atomic"

	"github.com/asynkron/protoactor-go/actor"
)

// maxBatchRequests limits a message batch, so that committed entries never wait long.
const maxBatchRequests = 1024

// messageBatch is valid during one Receive. The actor handles priority first, so that requests
// never delay committed entries (R15).
type messageBatch struct {
	priority []any // committed entries, control messages, and commands for the proposer
	requests []*pending
}

// mailbox has one queue for requests and a priority queue for all other messages. It has no
// separate limit: admission tokens bound the requests, and ApplyBacklog bounds the entries.
type mailbox struct {
	// guards the queues, closed and suspended
	mu        sync.Mutex
	system    []any
	priority  []any
	requests  []*pending
	closed    bool
	suspended bool

	running atomic.Bool

	// applying is the actor's current entry, for panic reports. Only the actor writes it.
	applying uint64

	invoker    actor.MessageInvoker
	dispatcher actor.Dispatcher
	spare      messageBatch
	// lost receives the messages that arrive after close.
	lost func(message any)
}

func newMailbox(lost func(any)) *mailbox { return &mailbox{lost: lost} }

// PostUserMessage implements actor.Mailbox.
func (m *mailbox) PostUserMessage(message any) {
	m.mu.Lock()
	if m.closed {
		m.mu.Unlock()
		m.lost(message)
		return
	}
	switch msg := message.(type) {
	case *pending:
		m.requests = append(m.requests, msg)
	case *bundle:
		m.requests = append(m.requests, msg.requests...)
	default:
		m.priority = append(m.priority, message)
	}
	m.mu.Unlock()
	m.schedule()
}

// PostSystemMessage queues a message ahead of all user messages.
func (m *mailbox) PostSystemMessage(message any) {
	m.mu.Lock()
	m.system = append(m.system, message)
	m.mu.Unlock()
	m.schedule()
}

// RegisterHandlers implements actor.Mailbox.
func (m *mailbox) RegisterHandlers(invoker actor.MessageInvoker, dispatcher actor.Dispatcher) {
	m.invoker = invoker
	m.dispatcher = dispatcher
}

// Start implements actor.Mailbox.
func (m *mailbox) Start() {}

// UserMessageCount implements actor.Mailbox.
func (m *mailbox) UserMessageCount() int {
	priority, requests := m.depth()
	return priority + requests
}

func (m *mailbox) depth() (priority, requests int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return len(m.priority), len(m.requests)
}

func (m *mailbox) schedule() {
	if m.running.CompareAndSwap(false, true) {
		m.dispatcher.Schedule(m.process)
	}
}

func (m *mailbox) process() {
	for {
		m.run()
		m.running.Store(false)
		if !m.more() || !m.running.CompareAndSwap(false, true) {
			return
		}
	}
}

// more reports whether a message is deliverable. A suspended actor takes system messages only.
func (m *mailbox) more() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return len(m.system) > 0 || (!m.suspended && len(m.priority)+len(m.requests) > 0)
}

// run delivers messages until the queues are empty.
func (m *mailbox) run() {
	var current any
	defer func() {
		if r := recover(); r != nil {
			m.invoker.EscalateFailure(&panicked{r, debug.Stack(), m.applying}, current)
		}
	}()
	for current = m.take(); current != nil; current = m.take() {
		b, user := current.(*messageBatch)
		if !user {
			m.invoker.InvokeSystemMessage(current)
			continue
		}
		m.invoker.InvokeUserMessage(b)
		// The yield lets more requests collect, and keeps a busy actor from starving others. It
		// also wakes an idle thread, so an actor that is about to sleep anyway skips it.
		if len(b.requests) > 0 || m.more() {
			runtime.Gosched()
		}
	}
}

// take returns the next system message, the next message batch, or nil. A batch reuses the slices
// of the previous batch.
func (m *mailbox) take() any {
	m.mu.Lock()
	defer m.mu.Unlock()
	for len(m.system) > 0 {
		msg := m.system[0]
		m.system = m.system[1:]
		switch msg.(type) {
		case *actor.SuspendMailbox:
			m.suspended = true
		case *actor.ResumeMailbox:
			m.suspended = false
		default:
			return msg
		}
	}
	if m.suspended || len(m.priority)+len(m.requests) == 0 {
		return nil
	}
	clear(m.spare.priority)
	clear(m.spare.requests)
	m.spare.priority, m.priority = m.priority, m.spare.priority[:0]
	if len(m.requests) <= maxBatchRequests {
		m.spare.requests, m.requests = m.requests, m.spare.requests[:0]
	} else {
		m.spare.requests = append(m.spare.requests[:0], m.requests[:maxBatchRequests]...)
		m.requests = m.requests[maxBatchRequests:]
	}
	return &m.spare
}

// close rejects further messages and returns the undelivered messages.
func (m *mailbox) close() (priority []any, requests []*pending) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.closed = true
	priority = m.priority
	requests = m.requests
	m.priority = nil
	m.requests = nil
	m.spare = messageBatch{} // References to the mailbox can outlive its actor.
	return priority, requests
}

// panicked describes a panic and the entry that the actor was applying.
type panicked struct {
	reason any
	stack  []byte
	index  uint64
}

// String returns the reason and the stack.
func (p *panicked) String() string { return fmt.Sprintf("%v\n%s", p.reason, p.stack) }

// maxIdleWorkers bounds the stacks that stay allocated after a burst.
const maxIdleWorkers = 256

// workers is a goroutine pool for mailboxes. Reuse avoids growing a new stack at each wake-up.
type workers struct {
	wg sync.WaitGroup

	mu sync.Mutex // guards the fields below
	// idle is a stack. Invariant: len(idle) <= maxIdleWorkers
	idle   []chan func()
	closed bool
}

// Schedule implements actor.Dispatcher.
func (w *workers) Schedule(f func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if last := len(w.idle) - 1; last >= 0 {
		w.idle[last] <- f // capacity 1
		w.idle = w.idle[:last]
		return
	}
	if w.closed {
		go f()
		return
	}
	w.wg.Go(func() { w.work(f) })
}

// Throughput implements actor.Dispatcher. mailbox ignores it.
func (w *workers) Throughput() int { return 1 }

func (w *workers) work(f func()) {
	for next := make(chan func(), 1); f != nil; f = <-next {
		f()
		if !w.park(next) {
			return
		}
	}
}

// park adds a worker to the idle stack. If it returns false, the worker exits.
func (w *workers) park(next chan func()) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.closed || len(w.idle) == maxIdleWorkers {
		return false
	}
	w.idle = append(w.idle, next)
	return true
}

// close stops the workers and waits. Functions scheduled later still run.
func (w *workers) close() {
	w.mu.Lock()
	w.closed = true
	for _, next := range w.idle {
		close(next)
	}
	w.idle = nil
	w.mu.Unlock()
	w.wg.Wait()
}
