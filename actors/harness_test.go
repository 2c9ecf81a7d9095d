package actors

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.uber.org/goleak"

	"holdfast/internal/testkit/longtest"
	"holdfast/internal/testkit/waittest"
	"holdfast/stock"
	"holdfast/stock/ledger"
)

// testLog is an in-memory Raft group. It commits in order and keeps all entries for replay.
type testLog struct {
	peers *peers
	queue chan proposalInFlight
	done  chan struct{}
	hook  atomic.Pointer[commitHook]
	// learner is set if no other replica is a majority together with this one.
	learner atomic.Bool

	commits sync.Mutex // held while an entry is appended and handed over, before mu
	mu      sync.Mutex // guards the fields below
	replica *Replica
	term    uint64
	leads   bool
	closed  bool
	entries [][]byte
	terms   []uint64
}

// commitHook runs before each commit and may block. The proposer receives err even if commit is
// true.
type commitHook func(data []byte) (commit bool, err error)

func (l *testLog) decide(f commitHook) { l.hook.Store(&f) }

// slow makes every commit take a while.
func (l *testLog) slow(d time.Duration) {
	l.decide(func([]byte) (bool, error) { <-time.After(d); return true, nil })
}

// lose drops the next count proposals and reports err for them.
func (l *testLog) lose(count int64, err error) (left *atomic.Int64) {
	left = new(atomic.Int64)
	left.Store(count)
	l.decide(func([]byte) (bool, error) {
		if left.Add(-1) >= 0 {
			return false, err
		}
		return true, nil
	})
	return left
}

// hold blocks commits until release is called. waiting counts the blocked proposals.
func (l *testLog) hold() (release func(), waiting *atomic.Int64) {
	gate := make(chan struct{})
	waiting = new(atomic.Int64)
	l.decide(func([]byte) (bool, error) {
		waiting.Add(1)
		<-gate
		return true, nil
	})
	return sync.OnceFunc(func() { close(gate) }), waiting
}

type proposalInFlight struct {
	data []byte
	done func(error)
}

func newTestLog() *testLog {
	return &testLog{term: 1, leads: true, queue: make(chan proposalInFlight, 16), done: make(chan struct{})}
}

func (l *testLog) Propose(data []byte, done func(error)) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closed {
		done(stock.ErrNotExecuted)
		return
	}
	l.queue <- proposalInFlight{data, done}
}

func (l *testLog) Leads(term uint64) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.leads && term == l.term
}

func (l *testLog) LeadsWith(term uint64, _ string) bool { return l.Leads(term) && !l.learner.Load() }
func (l *testLog) Following() (string, uint64)          { return "", 0 }
func (l *testLog) Commit(_, _ uint64)                   {}

func (l *testLog) run() {
	defer close(l.done)
	for p := range l.queue {
		commit, err := true, error(nil)
		if f := l.hook.Load(); f != nil {
			commit, err = (*f)(p.data)
		}
		if commit {
			if failed := l.commit(p.data); failed != nil {
				err = failed
			}
		}
		p.done(err)
	}
}

// commit appends an entry of the present term and hands it over.
func (l *testLog) commit(data []byte) error {
	l.commits.Lock()
	defer l.commits.Unlock()
	l.mu.Lock()
	l.entries, l.terms = append(l.entries, data), append(l.terms, l.term)
	index := uint64(len(l.entries))
	term := l.term
	r := l.replica
	l.mu.Unlock()
	return r.Apply(index, term, data)
}

// enter changes the term, and whether this node leads in it.
func (l *testLog) enter(term uint64, leads bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.term, l.leads = term, leads
}

func (l *testLog) length() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.entries)
}

func (l *testLog) close() {
	l.mu.Lock()
	l.closed = true
	l.mu.Unlock()
	close(l.queue)
	<-l.done
}

// each visits the commands of the log in order. void marks commands admitted in another term.
func (l *testLog) each(t testing.TB, visit func(index uint64, h ledger.Header, c ledger.Command, void bool)) {
	t.Helper()
	l.mu.Lock()
	entries, terms := l.entries[:len(l.entries):len(l.entries)], l.terms
	l.mu.Unlock()
	for i, data := range entries {
		if data == nil {
			continue
		}
		p, err := ledger.DecodeProposal(data)
		if err != nil {
			t.Fatal(err)
		}
		for _, c := range p.Commands {
			visit(uint64(i+1), p.Header, c, p.Term != terms[i])
		}
	}
}

// count returns the number of chosen commands that are not void.
func (l *testLog) count(t testing.TB, chosen func(ledger.Command) bool) (n int) {
	t.Helper()
	l.each(t, func(_ uint64, _ ledger.Header, c ledger.Command, void bool) {
		if !void && chosen(c) {
			n++
		}
	})
	return n
}

func isA[C ledger.Command](c ledger.Command) bool {
	_, ok := c.(C)
	return ok
}

func keyed(key string) func(ledger.Command) bool {
	return func(c ledger.Command) bool { return c.Head() != nil && c.Head().Key == key }
}

// replay applies the entries after an index, up to another or to the end, to a plain book.
func (l *testLog) replay(t testing.TB, b *ledger.Book, after uint64) *ledger.Book {
	t.Helper()
	return l.replayTo(t, b, after, uint64(l.length()))
}

func (l *testLog) replayTo(t testing.TB, b *ledger.Book, after, upTo uint64) *ledger.Book {
	t.Helper()
	l.mu.Lock()
	defer l.mu.Unlock()
	for i := after; i < upTo; i++ {
		p := ledger.Proposal{Header: ledger.Header{Term: l.terms[i]}}
		if l.entries[i] != nil {
			var err error
			p, err = ledger.DecodeProposal(l.entries[i])
			if err != nil {
				t.Fatal(err)
			}
		}
		if p.Term != l.terms[i] {
			continue
		}
		at := b.Begin(p.Header, i+1)
		for _, c := range p.Commands {
			b.Apply(at, c)
		}
	}
	return b
}

// node is a gateway with one leading replica.
type node struct {
	t       testing.TB
	log     *testLog
	replica *Replica
	gateway *Gateway
	cfg     ReplicaConfig
	faults  chan fault
}

type fault struct {
	index uint64
	err   error
}

func allPartitions() []stock.Partition {
	ps := make([]stock.Partition, stock.Partitions)
	for i := range ps {
		ps[i] = stock.Partition(i)
	}
	return ps
}

func start(t testing.TB, change func(*ReplicaConfig)) *node {
	t.Helper()
	return launch(t, change, nil)
}

// startLosing starts a node with a commit hook already in place.
func startLosing(t testing.TB, f commitHook) *node {
	t.Helper()
	return launch(t, nil, f)
}

func launch(t testing.TB, change func(*ReplicaConfig), f commitHook) *node {
	t.Helper()
	n := &node{t: t, faults: make(chan fault, 16)}
	n.gateway = newGateway(Config{Logger: slog.New(slog.NewTextHandler(t.Output(), nil))})
	n.log = newTestLog()
	if f != nil {
		n.log.decide(f)
	}
	n.cfg = ReplicaConfig{
		Shard: 1, Log: n.log, Init: ledger.Init{Partitions: allPartitions(), Settings: stock.DefaultSettings()},
		OnFault: func(index uint64, err error) { n.faults <- fault{index, err} },
	}
	if change != nil {
		change(&n.cfg)
	}
	n.replica = n.gateway.NewReplica(n.cfg)
	n.log.replica = n.replica
	go n.log.run()
	n.replica.Lead(1)
	n.eventually("the replica opens", func() bool { return n.replica.Term() == 1 })
	return n
}

// close stops the node and requires that no request is pending and no fault occurred.
func (n *node) close() {
	n.t.Helper()
	n.settled()
	n.shut()
	select {
	case f := <-n.faults:
		n.t.Errorf("fault at entry %d: %v", f.index, f.err)
	default:
	}
}

// settled waits until no request is pending, parked or in flight (rule R11).
func (n *node) settled() {
	n.t.Helper()
	n.eventually("all tokens come back", func() bool { return n.gateway.Pending() == 0 && n.replica.Backlog() == 0 })
	n.eventually("nothing is in flight", n.idle)
}

func (n *node) idle() bool {
	idle := true
	n.eachHandler(func(d *skuHandler) {
		idle = idle && d.admission.Idle() && len(d.replies) == 0 && d.dirRecord.tokens.Load() == 0
	})
	return idle
}

// eachHandler visits the SKU handlers one at a time, on their actors.
func (n *node) eachHandler(visit func(*skuHandler)) {
	n.t.Helper()
	var one sync.Mutex
	m := &visitor{handler: func(d *skuHandler) {
		one.Lock()
		defer one.Unlock()
		visit(d)
	}}
	if err := n.replica.visit(context.Background(), m); err != nil {
		n.t.Fatal(err)
	}
}

func (n *node) shut() {
	n.log.close()
	n.replica.Close()
	n.gateway.Close()
	// wait for the library's dead-letter throttle
	<-time.After(2 * time.Millisecond)
}

// elect makes the node leader of a term. Without signal, the call of Follow is lost.
func (n *node) elect(term uint64, signal bool) {
	was := n.log.term
	n.log.enter(term, true)
	if signal {
		n.replica.Follow(was)
	}
	n.replica.Lead(term)
}

// depose makes the node a follower in a term.
func (n *node) depose(term uint64) {
	was := n.log.term
	n.log.enter(term, false)
	n.replica.Follow(was)
}

func (n *node) eventually(what string, ok func() bool) {
	n.t.Helper()
	waittest.Until(n.t, what, ok)
}

func (n *node) do(r ledger.Request) stock.Outcome { return n.within(10*time.Second, r) }

func (n *node) within(d time.Duration, r ledger.Request) stock.Outcome {
	ctx, cancel := context.WithTimeout(context.Background(), d)
	defer cancel()
	return n.gateway.Do(ctx, r)
}

// begin sends a request and returns where its answer will come.
func (n *node) begin(ctx context.Context, r ledger.Request) <-chan stock.Outcome {
	answer := make(chan stock.Outcome, 1)
	go func() { answer <- n.gateway.Do(ctx, r) }()
	return answer
}

func (n *node) must(r ledger.Request) stock.Outcome {
	n.t.Helper()
	out := n.do(r)
	if out.Code != stock.OK {
		n.t.Fatalf("%T: %v %+v", r, out.Code, out.Detail)
	}
	return out
}

func (n *node) available(sku string) stock.Availability {
	n.t.Helper()
	a, ok := n.replica.Availability(sku)
	if !ok {
		n.t.Fatalf("%s is not listed", sku)
	}
	return a
}

// setHot promotes or demotes a SKU.
func (n *node) setHot(sku string, hot bool) {
	n.t.Helper()
	n.must(&ledger.Update{SKU: sku, Patch: stock.Patch{Hot: &hot}})
}

// sameAsReplay compares the state with a plain replay of the log.
func (n *node) sameAsReplay() {
	n.t.Helper()
	got, index, err := n.replica.Hash(context.Background())
	if err != nil {
		n.t.Fatal(err)
	}
	if plain := n.log.replayTo(n.t, ledger.NewBook(), 0, index); plain.Hash() != got {
		n.t.Errorf("actors have %x at %d, the log replays to %x at %d", got, index, plain.Hash(), plain.Index())
	}
}

func spec(sku string, units int64, hot bool) *ledger.Create {
	return &ledger.Create{Spec: stock.Spec{SKU: sku, Stock: units, Mode: stock.ModeHold, HoldTTLMS: 600_000, MaxQty: 10, Hot: hot}}
}

func place(sku, user, key string) *ledger.Place {
	return &ledger.Place{Meta: ledger.Meta{Key: key}, SKU: sku, User: user, Qty: 1}
}

func want(t testing.TB, what string, out stock.Outcome, code stock.Code) {
	t.Helper()
	if out.Code != code {
		t.Fatalf("%s: %v %+v, want %v", what, out.Code, out.Detail, code)
	}
}

// forColdAndHot runs a test for a cold SKU, and for one with an actor of its own.
func forColdAndHot(t *testing.T, test func(t *testing.T, hot bool)) {
	t.Run("cold", func(t *testing.T) { test(t, false) })
	t.Run("hot", func(t *testing.T) { test(t, true) })
}

func TestMain(m *testing.M) {
	longtest.RelaxGC()
	goleak.VerifyTestMain(m)
}

// newGateway returns a gateway with a single shard.
func newGateway(cfg Config) *Gateway {
	cfg.Partitions = slices.Repeat([]uint32{1}, stock.Partitions)
	return NewGateway(cfg)
}

// flushed reports that the only sink has all rows up to index.
func (n *node) flushed(index uint64) {
	n.gateway.Slot(1).Flushed(index)
	n.replica.FlushedEverywhere(n.replica.Term(), index)
}
