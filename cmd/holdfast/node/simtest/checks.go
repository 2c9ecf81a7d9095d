package simtest

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"maps"
	"math"
	"reflect"
	"slices"
	"strings"
	"sync"
	"time"

	"holdfast/bench/sale"
	"holdfast/cluster/cart"
	"holdfast/cluster/raftgroup"
	"holdfast/cmd/holdfast/node/historytest"
	"holdfast/stock"
	"holdfast/stock/ledger"
)

const (
	// maxExpiryLag is how late a leader may release a hold while no fault is active.
	maxExpiryLag = 50 * time.Millisecond
	// recoveryTime is how long after a fault the expiry lag stays unchecked.
	recoveryTime = 3 * time.Second
	// maxClockLead is how far log time may be ahead: the tolerated skew plus the simulated skew.
	maxClockLead = time.Second
	// searchTimeout bounds one linearizability check in real time, even on an overloaded machine.
	searchTimeout = 5 * time.Minute
)

type failFunc func(format string, args ...any)

// raftObserver collects the committed log of the data shard and checks Raft's safety properties.
type raftObserver struct {
	fail    failFunc
	started time.Time

	mu       sync.Mutex // guards the fields below
	entries  map[uint64]committed
	replicas map[uint64]bool // replica numbers that have applied an entry
	installs int             // snapshots received from a peer
	terms    map[replicaID]uint64
}

type committed struct {
	index, term uint64
	data        []byte
	at          time.Duration // of the first apply
}

type replicaID struct {
	shard  uint32
	number uint64 // never reused
}

func newRaftObserver(fail failFunc) *raftObserver {
	return &raftObserver{
		fail: fail, started: time.Now(),
		entries: map[uint64]committed{}, replicas: map[uint64]bool{}, terms: map[replicaID]uint64{},
	}
}

// entryHook checks that a replica applies the same entries as the others, in index order.
func (o *raftObserver) entryHook(node string, replica uint64) func(raftgroup.LogEntry) raftgroup.LogEntry {
	last := uint64(0)
	return func(e raftgroup.LogEntry) raftgroup.LogEntry {
		o.mu.Lock()
		defer o.mu.Unlock()
		if e.Index <= last {
			o.fail("%s applied entry %d after %d", node, e.Index, last)
		}
		if _, skipped := o.entries[e.Index-1]; skipped && e.Index > last+1 && (last > 0 || !o.replicas[replica]) {
			o.installs++
		}
		last = e.Index
		o.replicas[replica] = true
		if first, ok := o.entries[e.Index]; !ok {
			o.entries[e.Index] = committed{e.Index, e.Term, bytes.Clone(e.Data), time.Since(o.started)}
		} else if first.term != e.Term || !bytes.Equal(first.data, e.Data) {
			o.fail("%s applied a different entry %d: term %d, others %d", node, e.Index, e.Term, first.term)
		}
		return e
	}
}

// log returns the entries in order, without Raft's internal entries.
func (o *raftObserver) log() []committed {
	o.mu.Lock()
	defer o.mu.Unlock()
	return slices.SortedFunc(maps.Values(o.entries), func(a, b committed) int { return cmp.Compare(a.index, b.index) })
}

// checkTerm checks that a term never decreases, even across restarts. A stopped replica reports 0.
func (o *raftObserver) checkTerm(r replicaID, term uint64) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if term != 0 && term < o.terms[r] {
		o.fail("replica %d of shard %d went from term %d to %d", r.number, r.shard, o.terms[r], term)
	}
	o.terms[r] = max(o.terms[r], term)
}

func (s *sim) watchTerms(ctx context.Context) {
	for sleep(ctx, 50*time.Millisecond) {
		for _, m := range s.all() {
			for shard := range uint32(dataShard + 1) {
				p := m.process.Load()
				g := m.group(shard)
				if g != nil {
					// a killed process persists no term
					if term := g.Term(); m.process.Load() == p {
						s.raft.checkTerm(replicaID{shard, g.Number()}, term)
					}
				}
			}
		}
	}
}

// replay applies the committed log to a new Book and checks invariants after every entry. Its final
// state is the reference for replicas, clients and the database.
type replay struct {
	fail   failFunc
	start  stock.Time // true time at the start of the run
	faults []faultSpan
	// rollbacks of the database excuse what the shard had already forgotten.
	rollbacks []rollback

	book       *ledger.Book
	tables                           // every SKU and order, including evicted orders
	effects    map[commandKey]uint64 // log index at which a key took effect
	termStart  map[uint64]stock.Time // the leader's first clock reading
	catalogue  catalogueHistory
	allocation allocationHistory
	events     []stock.Event
	stats      stats
}

// commandKey identifies all attempts of a command with a client's idempotency key.
type commandKey struct {
	kind       ledger.Kind
	scope, key string
}

func keyOf(request any) (commandKey, bool) {
	switch c := request.(type) {
	case *ledger.Place:
		return commandKey{c.Kind(), c.SKU, c.Key}, true
	case *ledger.Return:
		return commandKey{c.Kind(), c.Order.String(), c.Key}, true
	case *ledger.Adjust:
		return commandKey{c.Kind(), c.SKU, c.Key}, true
	}
	return commandKey{}, false
}

// run applies the entries up to an index.
func (r *replay) run(log []committed, upTo uint64) {
	r.book = ledger.NewBook()
	r.tables = newTables()
	r.stats = newStats()
	r.effects = map[commandKey]uint64{}
	r.termStart = map[uint64]stock.Time{}
	r.catalogue = catalogueHistory{decided: map[commandKey]uint32{}, erased: map[stock.OrderID]uint64{}}
	r.allocation = newAllocationHistory()
	r.book.RecordEvents()
	for _, e := range log {
		if e.index <= upTo {
			r.apply(e)
		}
	}
	if r.book.Index() != upTo {
		r.fail("the log ends at %d, but replicas are at %d", r.book.Index(), upTo)
	}
}

func (r *replay) apply(e committed) {
	p := ledger.Proposal{Header: ledger.Header{Term: e.term}}
	if e.data != nil {
		var err error
		p, err = ledger.DecodeProposal(e.data)
		if err != nil {
			r.fail("entry %d: %v", e.index, err)
		}
	}
	if p.Term != e.term { // every replica drops it (R14)
		return
	}
	if lead := time.Duration(p.Clock-r.start)*time.Millisecond - e.at; lead > maxClockLead && p.Clock > r.book.Now() {
		r.fail("entry %d of term %d moves log time %v ahead of all clocks", e.index, p.Term, lead)
	}
	if r.termStart[p.Term] == 0 && len(p.Commands) > 0 {
		r.termStart[p.Term] = p.Clock // still 0 in the entry that opens the term
	}
	at := r.book.Begin(p.Header, e.index)
	for _, c := range p.Commands {
		r.checkCommand(e.index, c, r.book.Apply(at, c))
	}
	earlier := len(r.events)
	r.recordEvents(at)
	r.checkReservationLag(e, p.Clock, r.events[earlier:])
	changes := r.book.Changes(ledger.Span{Since: e.index - 1, Limit: math.MaxInt, Durable: e.index})
	for _, s := range changes.SKUs {
		r.checkCounters(e.index, s)
	}
	for _, v := range changes.Variants {
		r.checkVariant(e.index, &v)
	}
	r.putVariants(&changes)
	for _, o := range changes.Orders {
		r.checkTransition(e, p.Clock, o)
	}
	r.putRefunds(changes.Refunds)
	r.stats.counts["refunds"] += len(changes.Refunds)
}

func (r *replay) checkCommand(index uint64, c ledger.Command, out stock.Outcome) {
	r.stats.counts["commands"]++
	if out.Code == stock.OK {
		r.checkCatalogue(index, c, out)
	}
	r.countStep(c, &out)
	if key, ok := keyOf(c); ok && out.Code == stock.OK && !out.Replayed {
		if first := r.effects[key]; first != 0 && !r.forgot(key.scope, first) {
			r.fail("entry %d: %T with key %s already took effect at %d", index, c, key.key, first)
		}
		r.effects[key] = index
	}
}

func (r *replay) checkCounters(index uint64, s stock.SKU) {
	unbalanced := s.Stock != s.Available+s.Held+s.Sold
	negative := min(s.Available, s.Held, s.Sold, s.Shortfall) < 0
	availableDespiteShortfall := s.Shortfall > 0 && s.Available > 0 && s.Variants == 0
	if s.Broken || unbalanced || negative || availableDespiteShortfall {
		r.fail("entry %d: inconsistent counters: %+v", index, s)
	}
	if s.Available == 0 && !isItem(s.SKU) {
		r.stats.counts["sold_out"]++
	}
	r.skus[s.SKU] = s
}

func (r *replay) checkTransition(e committed, clock stock.Time, o stock.Order) {
	from := r.orders[o.ID].State
	to := o.State
	switch {
	case from == to, from == stock.StateConfirmed && to == stock.StateReturned:
	case from == stock.StateExpired && o.PaidLate() && o.ConfirmedAt < o.ExpiresAt.Add(r.lateWindow(&o)):
		r.stats.counts["paid_late"]++
	case from.Settled(), from != 0 && to == stock.StateEntered:
		r.fail("entry %d: order %v went from %v to %v", e.index, o.ID, from, to)
	case to == stock.StateExpired:
		r.checkExpiryLag(e, clock, o, maxExpiryLag)
	}
	r.countCart(new(r.orders[o.ID]), &o)
	r.orders[o.ID] = o
}

// checkReservationLag checks the other SKUs of an expired order, which follow one commit later.
// Only their first release counts, because a late payment can take the units again.
func (r *replay) checkReservationLag(e committed, clock stock.Time, events []stock.Event) {
	for _, event := range events {
		o := r.orders[event.Order]
		key := commandKey{ledger.KindResolve, event.SKU, o.ID.String()}
		hasLine := slices.ContainsFunc(o.Lines(), func(line stock.Line) bool { return line.SKU == event.SKU })
		released := event.Type == stock.EventStockChanged && o.State == stock.StateExpired
		if released && hasLine && event.SKU != o.SKU && r.effects[key] == 0 {
			r.effects[key] = e.index
			r.checkExpiryLag(e, clock, o, 2*maxExpiryLag)
		}
	}
}

// checkExpiryLag applies only if the term started before the deadline and no fault interfered.
func (r *replay) checkExpiryLag(e committed, clock stock.Time, o stock.Order, limit time.Duration) {
	lag := time.Duration(clock-o.ExpiresAt) * time.Millisecond
	disturbed := slices.ContainsFunc(r.faults, func(f faultSpan) bool {
		return f.kind != membershipChange && f.from <= e.at && f.to >= e.at-lag-recoveryTime
	})
	if start := r.termStart[e.term]; start == 0 || start >= o.ExpiresAt || lag < 0 || disturbed {
		return
	}
	r.stats.counts["released"]++
	r.stats.slowestRelease = max(r.stats.slowestRelease, lag)
	if lag > limit {
		r.fail("entry %d: order %v was released %v after its deadline, at %v", e.index, o.ID, lag, e.at)
	}
}

// checkSale compares the replies about orders with the replayed state, using package sale.
// That package identifies a SKU by its name, so checkItems covers the counters and the single
// orders of the names that can be reused.
func (r *replay) checkSale(products []product, calls []call) {
	log := sale.NewLog(1)
	source := sale.Source{Name: "log", Counters: map[string]sale.Counters{}}
	for name, s := range r.skus {
		if !isItem(name) {
			source.Counters[name] = sale.CountersOf(&s)
		}
		modeled := slices.ContainsFunc(products, func(p product) bool { return p.SKU == name && p.modeled })
		log.AddSKUs(sale.SKU{
			Name: name, Stock: s.Stock, LimitPerUser: s.LimitPerUser, Mode: s.Mode.String(), Mutable: !modeled,
			Entries: s.Ranked() || strings.HasPrefix(name, waitlistPrefix), Variants: r.variantsOf(name),
		})
		if !modeled {
			log.AllowExpiry(name)
		}
	}
	for i := range shoppers {
		log.Erased(shopper(i))
	}
	logReplies(log, slices.DeleteFunc(slices.Clone(calls), func(c call) bool { return isItem(c.SKU) }))
	omitted := func(o stock.Order) bool { return isItem(o.SKU) && o.Cart == nil }
	var records []sale.Record
	for _, o := range r.orders {
		if !omitted(o) {
			records = append(records, sale.RecordOf(&o))
		}
	}
	refunds := slices.DeleteFunc(slices.Collect(maps.Values(r.refunds)), func(f stock.Refund) bool {
		return omitted(r.orders[f.Order])
	})
	source.Orders = sale.List(records)
	source.Refunds = sale.RefundsOf(refunds)
	if verdict, err := log.Check(source); err != nil || verdict.Err() != nil {
		r.fail("%v", errors.Join(err, verdict.Err()))
	}
}

func logReplies(log *sale.Log, calls []call) {
	placed := make(map[stock.OrderID]sale.Order)
	for i, c := range calls {
		reply := sale.ReplyOf(&c.out)
		reason := ""
		if f := c.out.Refund; f != nil {
			reason = f.Reason.String()
		}
		switch q := c.request.(type) {
		case *ledger.Place:
			order := sale.Order{Key: q.Key, SKU: q.SKU, Variant: q.Variant, User: q.User, Qty: q.Qty}
			log.Placed(order, reply)
			if o := c.out.Order; o != nil {
				placed[o.ID] = order
				if order != (sale.Order{Key: o.Key, SKU: o.SKU, Variant: o.Variant, User: o.User, Qty: o.Qty}) {
					log.Contradict("the reply to %+v shows %+v", order, o)
				}
			}
		case *cart.Placement:
			order := logPlacement(log, q, &c.out)
			if o := c.out.Order; o != nil {
				placed[o.ID] = order
			}
		case *cart.Change:
			if reply.Status != sale.Unknown || !refusedLater(q, calls[i+1:]) {
				change := sale.Change{Order: placed[q.Order], ID: q.Order.String(), Revision: q.Revision, Lines: saleLines(q.Lines)}
				log.Changed(change, reply.Status, sale.LinesOf(c.out.Order))
			}
		case *ledger.Fence:
			if reply.Status == sale.Fenced {
				log.Placed(sale.Order{Key: q.Key, SKU: q.SKU}, reply)
			}
		case *ledger.Confirm:
			log.Updated(sale.Update{Order: placed[q.Order], ID: q.Order.String(), Step: sale.Pay, Payment: q.PaymentID}, reply.Status)
			if reply.Status == sale.Refused && c.out.Code != stock.Frozen && c.out.Code != stock.OrderNotFound {
				log.Declined(sale.PaymentKey{Order: q.Order.String(), Payment: q.PaymentID})
			}
		case *ledger.MarkRefunded:
			log.Refunded(sale.PaymentKey{Order: q.Order.String(), Payment: q.PaymentID}, reply.Status, reason)
		case *ledger.Pay:
			u := sale.Update{Order: placed[q.Order], ID: q.Order.String(), Step: sale.Pay, Payment: q.PaymentID, Revision: q.Revision}
			log.Reported(u, reply.Status, reason)
		case *ledger.Cancel:
			log.Updated(sale.Update{Order: placed[q.Order], ID: q.Order.String(), Step: sale.Cancel}, reply.Status)
		}
	}
}

// checkReturnsAndAdjustments covers the commands whose keys only the Raft log shows. A refusal is
// final for all attempts (R4), but "not executed" applies only to its own attempt.
func (r *replay) checkReturnsAndAdjustments(calls []call) {
	attempts := make(map[commandKey][]sale.Status)
	for _, c := range calls {
		if key, ok := keyOf(c.request); ok && key.kind != ledger.KindPlace {
			attempts[key] = append(attempts[key], statusOf(c.out))
		}
	}
	for key, statuses := range attempts {
		accepted := slices.Contains(statuses, sale.Accepted)
		possible := (accepted || slices.Contains(statuses, sale.Unknown)) && !slices.Contains(statuses, sale.Refused)
		if index := r.effects[key]; index == 0 && accepted {
			r.fail("command %+v was acknowledged, but is not in the log", key)
		} else if index != 0 && !possible {
			r.fail("command %+v was refused or not executed, but took effect at %d", key, index)
		}
	}
}

// checkDatabase requires exactly the replayed rows.
func (r *replay) checkDatabase(db tables) {
	r.excuseRollbacks(db)
	if len(db.orders) != len(r.orders) {
		r.fail("the database has %d orders, want %d", len(db.orders), len(r.orders))
	}
	for id, want := range r.orders {
		if got := db.orders[id]; !reflect.DeepEqual(got, want) {
			r.fail("the database has order %+v, want %+v", got, want)
		}
	}
	if !maps.Equal(db.variants, r.variants) {
		r.fail("the database has the variants %+v, want %+v", db.variants, r.variants)
	}
	if !maps.Equal(db.refunds, r.refunds) {
		r.fail("the database has the refunds %+v, want %+v", db.refunds, r.refunds)
	}
	for name, want := range r.skus {
		got := db.skus[name]
		got.CountedAt = want.CountedAt // It has no column, because it can change without a version.
		if got != want {
			r.fail("the database has SKU %+v, want %+v", got, want)
		}
	}
}

// excuseRollbacks corrects the copy of the database for changes that a rollback has undone and that
// no flush can repeat. A shard drops erasures and purged ledgers within seconds of their flush.
func (r *replay) excuseRollbacks(db tables) {
	lost := func(index uint64) bool {
		return slices.ContainsFunc(r.rollbacks, func(b rollback) bool { return b.to < index && index <= b.from })
	}
	for id, want := range r.orders {
		if got, ok := db.orders[id]; ok && lost(r.catalogue.erased[id]) {
			got.User = ""
			db.orders[id] = got
		}
		if isPurged(want.SKU) && lost(want.Version) {
			db.orders[id] = want
		}
	}
	for key, want := range r.refunds {
		if isPurged(r.orders[want.Order].SKU) && lost(want.Version) {
			db.refunds[key] = want
		}
	}
	for name, want := range r.skus {
		if isPurged(name) && want.DeletedAt != 0 && lost(want.Version) {
			db.skus[name] = want
			db.putVariants(&stock.Changes{DeletedVariants: []stock.Address{{SKU: name, Number: want.Number}}})
		}
	}
}

func isPurged(sku string) bool { return sku == purgedItem || isJob(sku) }

func checkLinearizable(fail failFunc, products []product, calls []call) {
	histories := make(map[string][]historytest.Op)
	for _, c := range calls {
		unknown := c.Result.Code == historytest.Unknown
		unansweredRead := unknown && c.Kind.IsRead()
		if c.Kind == "" || statusOf(c.out) == sale.Failed || unansweredRead {
			continue
		}
		if unknown {
			c.Return = historytest.Never
		}
		histories[c.SKU] = append(histories[c.SKU], c.Op)
	}
	for _, p := range products {
		if !p.modeled {
			continue
		}
		spec := historytest.Spec{SKU: p.SKU, Stock: p.Stock, Mode: p.Mode.String(), LimitPerUser: p.LimitPerUser}
		if err := historytest.Check(spec, histories[p.SKU], searchTimeout); err != nil {
			fail("%v", err)
		}
	}
}
