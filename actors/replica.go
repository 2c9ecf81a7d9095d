package actors

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/asynkron/protoactor-go/actor"

	"holdfast/stock"
	"holdfast/stock/ledger"
	"holdfast/storage/feed"
)

// Replica is the state machine of one shard on this node; it implements raftgroup.Machine. It is
// never reused: after a fault the Raft group closes it and creates a new replica.
type Replica struct {
	shard       uint32
	cfg         ReplicaConfig
	log         Log
	logger      *slog.Logger
	metrics     *metrics
	system      *actor.ActorSystem
	workers     *workers
	incarnation uint64 // random; identifies this replica's proposals in the log

	shardPID, proposerPID *actor.PID
	shardBox              *mailbox
	proposer              *proposer
	checker               *leadershipChecker
	indexer               *readIndexer
	gate                  *termGate

	clock     clock
	directory directory
	progress  progress
	retained  retained
	hashes    hashReports

	term      atomic.Uint64 // for which admission is open; 0 while closed
	tokens    atomic.Int64  // admission tokens in use
	shares    sync.Map      // ledger.Party -> *tokenShare; one for each key name that was used
	pressure  atomic.Int32  // a MemoryPressure
	issued    atomic.Uint64 // sequence number of the newest proposal
	applying  atomic.Uint64 // last entry that the shard actor started
	expiredAt atomic.Uint64 // last entry that expired a hold
	flushed   atomic.Uint64 // the local sink has all rows up to this index
	broken    sync.Map      // numbers of the SKUs that were reported as broken
	idleStock sync.Map      // SKU number -> stock.Time; see ledger.Admission.IdleStockSince

	// changedAllAt is the last entry or snapshot that may have changed any ledger.
	changedAllAt atomic.Uint64

	shadowBudget   atomic.Pointer[ShadowBudget]
	shadowReserved atomic.Int64 // bytes for the shadow commands in flight

	completions atomic.Int64 // tokens in use by the class ledger.Completion
	// leading ends with the newest term that was opened. It is nil before the first.
	leading atomic.Pointer[context.Context]

	settings        atomic.Pointer[stock.Settings]
	evictable       atomic.Pointer[evictionBound]
	beforeFirstTerm atomic.Pointer[logHistory] // nil until admission first opens

	faulted   atomic.Bool
	closeOnce sync.Once
	ctx       context.Context
	stop      context.CancelFunc // ends ctx and closes closed
	closed    <-chan struct{}
	wg        sync.WaitGroup // the leadership checker, the read indexer and the term gate
}

// DefaultApplyBacklog is the default of ReplicaConfig.ApplyBacklog.
const DefaultApplyBacklog = 64

// ReplicaConfig configures a Replica. Zero limits take the defaults.
type ReplicaConfig struct {
	Shard uint32
	ID    string // in the Raft group; hash marks refer to it
	Log   Log
	// Feed, if set, receives the events of every applied entry. No order waits for it (R30).
	Feed *feed.Writer
	// Init and FirstLevel are proposed by the shard's first leader. All members must support
	// FirstLevel.
	Init       ledger.Init
	FirstLevel uint16

	// MaxTokens limits the requests in progress (--max-pending). One SKU may use half.
	MaxTokens int
	// HotRPS is the request rate above which the leader marks a SKU as hot. 0 disables detection.
	HotRPS int
	// MaxParked, MaxRemembered and MaxRecords are limits for each SKU; see ledger.Admission.
	MaxParked, MaxRemembered, MaxRecords int
	// ApplyBacklog limits the committed entries that wait in mailboxes. At the limit, Apply blocks.
	ApplyBacklog int
	// HashEvery is the minimum interval between hash marks. A negative value disables them.
	HashEvery time.Duration

	// MaxClockSkew and MaxDowntime limit how far the wall clock may be behind and ahead of log time
	// when the first term opens. AcceptClock disables that check.
	MaxClockSkew, MaxDowntime time.Duration
	AcceptClock               bool
	// ClocksAgree, if set, must return nil before a term opens. It compares the local clock with a
	// majority of voters. It may block.
	ClocksAgree func(ctx context.Context) error

	// ReadIndex, if set, calls Gateway.ReadIndex on the leader's node, for this replica. It may
	// block. Without it, a follower refuses nothing.
	ReadIndex func(ctx context.Context, leader string, term uint64) (ReadIndex, error)

	// HasRemoteLeader reports whether another node leads the shard. Slot.History requires it.
	HasRemoteLeader func() bool
	// Members returns new slices with the ids of the group's replicas. Nil disables hash marks.
	Members func() (voters, learners []string)
	// HasStandby, if set, reports whether the cluster has a standby site.
	HasStandby func() bool
	// Settings, if set, returns the desired settings and their version, which is 0 while unknown.
	Settings func(current stock.Settings) (want stock.Settings, version uint64)
	// Level, if set, returns the highest feature level that all members support. A higher level
	// would stop the older replicas (R1).
	Level func() uint16
	// OnDecision, if set, receives a leader's unacknowledged decisions of carts: all when a term
	// opens, and then each change (R34). d is nil if the order no longer has one. term ends when
	// admission closes, and now is the leader's clock. Several actors call it concurrently.
	OnDecision func(term context.Context, order stock.OrderID, d *stock.Decision, now stock.Time)
	// OnFault is called once, on a new goroutine, when the replica fails at an entry.
	OnFault func(index uint64, err error)

	// Unbatched limits each entry to one command. Tests use it to get a long log.
	Unbatched bool

	// Tests lower these limits.
	maxOutstanding   int // uncommitted proposals
	maxTokensPerSKU  int
	maxProposalBytes int
	maxJournalRows   int
}

func (c *ReplicaConfig) defaults() {
	// Tokens bound the memory of waiting requests. More would only lengthen the queue.
	c.MaxTokens = cmp.Or(c.MaxTokens, 65536)
	c.maxTokensPerSKU = cmp.Or(c.maxTokensPerSKU, max(1, c.MaxTokens/2))
	c.MaxParked = cmp.Or(c.MaxParked, ledger.DefaultMaxParked)
	c.MaxRemembered = cmp.Or(c.MaxRemembered, ledger.DefaultMaxRemembered)
	c.MaxRecords = cmp.Or(c.MaxRecords, ledger.DefaultMaxRecords)
	// The backlog lets Raft run ahead of the actors, and bounds the memory of decoded entries.
	c.ApplyBacklog = cmp.Or(c.ApplyBacklog, DefaultApplyBacklog)
	// Each mark is a log entry. The interval bounds how long a divergence goes unnoticed.
	c.HashEvery = cmp.Or(c.HashEvery, 10*time.Second)
	// Synchronized clocks differ by far less, and holds last far longer.
	c.MaxClockSkew = cmp.Or(c.MaxClockSkew, 500*time.Millisecond)
	// A longer pause is more likely a wrong clock, which would expire every hold.
	c.MaxDowntime = cmp.Or(c.MaxDowntime, 7*24*time.Hour)
	// One entry is replicated while the next is written. More would make entries smaller, and each
	// costs an fsync.
	c.maxOutstanding = cmp.Or(c.maxOutstanding, 2)
	if c.Unbatched {
		c.maxOutstanding = 60 // just below the limit of the Raft group
	}
	c.maxProposalBytes = cmp.Or(c.maxProposalBytes, ledger.MaxProposalBytes)
	c.maxJournalRows = cmp.Or(c.maxJournalRows, ledger.DefaultJournalRows)
}

func (g *Gateway) startReplica(cfg ReplicaConfig) *Replica {
	cfg.defaults()
	ctx, stop := context.WithCancel(context.Background())
	r := &Replica{
		shard: cfg.Shard, cfg: cfg, log: cfg.Log, incarnation: rand.Uint64(),
		ctx: ctx, stop: stop, closed: ctx.Done(),
		logger: g.cfg.Logger, metrics: g.metrics, system: g.system, workers: &g.workers,
		shardBox: newMailbox(undeliverable),
		clock:    clock{wall: g.cfg.Now},
		progress: progress{slots: make(chan struct{}, cfg.ApplyBacklog), advanced: make(chan struct{}, 1), feed: cfg.Feed},
		retained: retained{batches: make(map[uint64]*batch)},
	}
	r.clock.open(0)
	r.settings.Store(&stock.Settings{})
	r.checker = &leadershipChecker{r: r, wake: make(chan struct{}, 1)}
	r.indexer = &readIndexer{r: r, wake: make(chan struct{}, 1)}
	r.gate = &termGate{r: r, wake: make(chan struct{}, 1), cancel: func() {}}
	r.proposer = &proposer{r: r, box: newMailbox(undeliverable), writer: ledger.NewProposalWriter(cfg.maxProposalBytes)}
	shard := &shardActor{
		r: r, box: r.shardBox, book: ledger.NewBook(),
		handlers: make(map[uint32]*skuHandler), hot: make(map[uint32]*hotSKU),
		promoting: make(map[uint32]stock.Time), queues: make(map[uint32]string),
	}
	r.configure(shard.book)
	guardian := actor.WithGuardian(stopper{r})
	r.shardPID = r.system.Root.SpawnPrefix(r.props(shard, shard.box).Configure(guardian), "shard")
	r.proposerPID = r.system.Root.SpawnPrefix(r.props(r.proposer, r.proposer.box).Configure(guardian), "proposer")
	r.wg.Go(r.checker.run)
	r.wg.Go(func() { r.indexer.run(ctx) })
	r.wg.Go(func() { r.gate.run(ctx) })
	return r
}

func (r *Replica) props(a actor.Actor, box *mailbox) *actor.Props {
	return actor.PropsFromProducer(func() actor.Actor { return a },
		actor.WithMailbox(func() actor.Mailbox { return box }),
		actor.WithDispatcher(r.workers), actor.WithSupervisor(stopper{r}))
}

// send queues a message for the shard actor.
func (r *Replica) send(msg any) { r.system.Root.Send(r.shardPID, msg) }

func (r *Replica) isClosed() bool {
	select {
	case <-r.closed:
		return true
	default:
		return false
	}
}

// Lead signals that Raft elected this replica. Signals may be late, lost or repeated.
func (r *Replica) Lead(term uint64) {
	r.gate.lead(term)
	r.proposer.box.PostUserMessage(&elected{term})
}

// Follow closes all terms up to term.
func (r *Replica) Follow(term uint64) {
	r.gate.close(term)
	r.checker.close(term)
	r.proposer.box.PostUserMessage(&termClosed{term})
	r.send(&termClosed{term})
}

// Term returns the Raft term for which admission is open, or 0.
func (r *Replica) Term() uint64 { return r.term.Load() }

// Applied returns the index up to which all actors have applied the log.
func (r *Replica) Applied() uint64 { return r.progress.applied.Load() }

// LogTime returns the log time of the last applied entry, or 0 before the first.
func (r *Replica) LogTime() stock.Time { return stock.Time(r.progress.logTime.Load()) }

// Backlog returns the number of committed entries that are not applied yet.
func (r *Replica) Backlog() int { return len(r.progress.slots) }

// fail returns commands to the actors that admitted them, which reply with out.
func (r *Replica) fail(items []item, out stock.Outcome) {
	if len(items) > 0 {
		r.send(&failed{items: items, out: out})
	}
}

// checkClock compares the wall clock with log time, before the replica's first term only.
func (r *Replica) checkClock(last stock.Time) error {
	if r.cfg.AcceptClock || r.beforeFirstTerm.Load() != nil {
		return nil
	}
	return CheckClock(r.clock.wall(), last, r.cfg.MaxClockSkew, r.cfg.MaxDowntime)
}

func (r *Replica) reportBroken(number uint32) {
	if _, raised := r.broken.LoadOrStore(number, struct{}{}); !raised {
		r.metrics.broken.Inc()
		r.logger.Error("SKU frozen: its counters violate an invariant", "shard", r.shard, "sku_number", number)
	}
}

// fault reports the first failure of the replica.
func (r *Replica) fault(index uint64, err error) {
	if r.faulted.Swap(true) {
		return
	}
	r.metrics.faults.Inc()
	r.logger.Error("replica failed", "shard", r.shard, "index", index, "error", err)
	if r.cfg.OnFault != nil {
		go r.cfg.OnFault(index, err)
	}
}

// progress tracks the applied index. Raft's applied index only means "queued" (rule R13).
type progress struct {
	applied atomic.Uint64
	slots   chan struct{} // a semaphore of size ApplyBacklog
	feed    *feed.Writer  // may be nil
	// See stock.Progress.
	changes, logTime atomic.Int64
	from             atomic.Uint64
	// advanced wakes the read indexer. Its capacity is 1.
	advanced chan struct{}

	mu     sync.Mutex
	queued []*logEntry // the entries above applied, in log order
}

// takeSlot waits for space in the apply backlog. It returns false if the replica closes.
func (r *Replica) takeSlot() bool {
	select {
	case r.progress.slots <- struct{}{}:
		return true
	default:
		r.metrics.applyWaits.Inc()
	}
	select {
	case r.progress.slots <- struct{}{}:
		return true
	case <-r.closed:
		return false
	}
}

func (p *progress) restart(index uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.queued = nil
	if p.feed != nil {
		p.feed.Skip(index)
	}
	p.from.Store(index)
	p.applied.Store(index)
}

// complete records that all actors have applied an entry. Entries may complete out of order.
func (p *progress) complete(e *logEntry) {
	p.mu.Lock()
	defer p.mu.Unlock()
	e.applied = true
	for len(p.queued) > 0 && p.queued[0].applied {
		p.appendToFeed(p.queued[0])
		p.logTime.Store(max(p.logTime.Load(), int64(p.queued[0].now)))
		p.applied.Store(p.queued[0].index)
		p.queued[0] = nil
		p.queued = p.queued[1:]
	}
	notify(p.advanced)
}

// stopper replaces the library's default supervisor, which restarts with an empty state (R17).
type stopper struct{ r *Replica }

// HandleFailure stops the actor that panicked and reports the replica as failed.
func (s stopper) HandleFailure(
	_ *actor.ActorSystem, supervisor actor.Supervisor, child *actor.PID, _ *actor.RestartStatistics, reason, _ any,
) {
	supervisor.StopChildren(child)
	index := s.r.applying.Load()
	if p, ok := reason.(*panicked); ok && p.index != 0 {
		index = p.index
	}
	s.r.fault(index, fmt.Errorf("%w: %v", ErrPanic, reason))
}

// Close stops the actors and waits for them. Waiting requests get NoLeader or OutcomeUnknown.
func (r *Replica) Close() {
	r.closeOnce.Do(func() {
		r.stop()
		r.term.Store(0)
		// Each future completes when the actor and its children have stopped.
		_ = r.system.Root.StopFuture(r.shardPID).Wait()
		_ = r.system.Root.StopFuture(r.proposerPID).Wait()
		r.wg.Wait()
		for _, b := range r.retained.all() {
			finishItems(b.items, stock.Outcome{Code: stock.OutcomeUnknown})
		}
		for range r.broken.Range {
			r.metrics.broken.Dec()
		}
	})
}

// Apply queues a committed entry for the actors, which apply it and respond later (R13). The caller
// passes entries one at a time, in log order. data is nil for Raft's internal entries.
func (r *Replica) Apply(index, term uint64, data []byte) error {
	e := &logEntry{index: index, term: term, replica: r, header: ledger.Header{Term: term}}
	e.holders.Store(1)
	if data != nil {
		if err := r.decode(e, data); err != nil {
			return fmt.Errorf("actors: entry %d of shard %d: %w", index, r.shard, err)
		}
	}
	if e.header.Incarnation == r.incarnation && e.header.Term == term {
		r.checker.committed(term, e.header.Sequence)
	}
	if !r.takeSlot() {
		finishItems(e.items, stock.Outcome{Code: stock.OutcomeUnknown})
		return ErrClosed
	}
	r.progress.mu.Lock()
	r.progress.queued = append(r.progress.queued, e)
	r.progress.mu.Unlock()
	r.send(e)
	return nil
}

// decode fills e with the commands of an entry. If incarnation, sequence and checksum match a
// retained batch, it uses that batch, whose items link to the waiting requests. The match ensures
// that the leader applies the same commands as its followers (R1).
func (r *Replica) decode(e *logEntry, data []byte) error {
	h, checksum, err := ledger.PeekHeader(data)
	if err != nil {
		return err
	}
	if h.Incarnation == r.incarnation {
		if b := r.retained.take(h.Sequence); b != nil {
			if b.checksum == checksum && b.term == h.Term {
				e.header = h
				e.items = b.items
				return nil
			}
			r.fail(b.items, stock.Outcome{Code: stock.OutcomeUnknown})
		}
	}
	p, err := ledger.DecodeProposal(data)
	if err != nil {
		return err
	}
	e.header = p.Header
	e.items = make([]item, len(p.Commands))
	for i, c := range p.Commands {
		e.items[i].cmd = c
	}
	return nil
}
