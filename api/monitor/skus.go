package monitor

import (
	"cmp"
	"iter"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"holdfast/api/monitor/watch"
	"holdfast/cluster/meta"
	"holdfast/stock"
)

// The table admits a SKU only while it has fewer entries than the room for that kind of SKU. Each
// sample evicts all but keptSKUs. The first SKUs to be ordered take the free entries, so a busy SKU
// enters within about a second, and its activity then protects it.
const (
	roomForIdle      = 32
	keptSKUs         = 52
	roomForRequested = 60
	// maxSKUs is the room for watched and hot SKUs. It is small because each SKU has a history that
	// nodes exchange.
	maxSKUs = 64
)

const (
	// watchedFor is how long a SKU counts as watched after a poll. A short pause of the console
	// then does not lose the SKU's history.
	watchedFor = time.Minute
	// activityDecay is the share of a SKU's activity that remains after a second. It halves in
	// about 14 s, so one quiet second does not evict a busy SKU.
	activityDecay = 0.95
	// maxSKUEvents bounds a list that is part of every view.
	maxSKUEvents = 16
	// soldOutQuiet suppresses repeated sold_out events while expired holds are sold again.
	soldOutQuiet = time.Minute
)

// skuTable holds the tracked SKUs. Its map is immutable, so lookups take no lock.
type skuTable struct {
	mu      sync.Mutex // serializes changes
	byName  atomic.Pointer[map[string]*trackedSKU]
	evicted atomic.Int64
}

// skuTraffic is the traffic of one SKU at one node, or its sum over nodes.
type skuTraffic struct {
	// Orders and Refused belong to the last complete second.
	Orders  int64 `json:",omitempty"`
	Refused int64 `json:",omitempty"`
	// LastOrder is the last second with an order.
	LastOrder int64            `json:",omitempty"`
	Refusals  map[string]int64 `json:",omitempty"` // totals
	Hot       bool             `json:",omitempty"`
}

type trackedSKU struct {
	name     string
	outcomes outcomeCounters

	// Monitor.mu guards the remaining fields.
	skuTraffic
	activity  float64
	watchedAt time.Time
	// last is the availability at lastAt, the time of the last sample with a local replica.
	last    stock.Availability
	lastAt  stock.Time
	history series[*watch.Units]
	events  []watch.Event // oldest first
	// orders is the sample of recent orders from the Unix second ordersAt.
	orders   []watch.Event
	ordersAt int64
	// backfilled is set once other nodes have supplied the history before history.From.
	backfilled bool
}

func (t *skuTable) all() map[string]*trackedSKU {
	if all := t.byName.Load(); all != nil {
		return *all
	}
	return nil
}

// track returns the entry of a SKU. It adds the entry if the table has fewer than room entries, and
// returns nil otherwise.
func (t *skuTable) track(name string, room int) *trackedSKU {
	if all := t.all(); all[name] != nil || len(all) >= room {
		return all[name]
	}
	t.change(func(all map[string]*trackedSKU) {
		if all[name] == nil && len(all) < room {
			s := &trackedSKU{name: strings.Clone(name)}
			all[s.name] = s
		}
	})
	return t.all()[name]
}

func (t *skuTable) change(edit func(map[string]*trackedSKU)) {
	t.mu.Lock()
	defer t.mu.Unlock()
	all := make(map[string]*trackedSKU, len(t.all())+1)
	maps.Copy(all, t.all())
	edit(all)
	t.byName.Store(&all)
}

// localSKUs is the part of actors.Gateway that the table reads.
type localSKUs interface {
	SKUNames() iter.Seq2[string, bool]
	Availability(sku string) (stock.Availability, bool)
	HasReplica(sku string) bool
}

// sample completes the second before now for all SKUs, and evicts the least important SKUs.
func (t *skuTable) sample(local localSKUs, now time.Time) {
	for name, s := range t.all() {
		s.Hot = false
		// A deleted SKU would keep its room, and pass its history on to a new SKU with its name.
		if _, exists := local.Availability(name); !exists && local.HasReplica(name) {
			t.change(func(all map[string]*trackedSKU) { delete(all, name) })
		}
	}
	listed := 0
	for name, hot := range local.SKUNames() {
		listed++
		if listed > roomForIdle {
			break
		}
		if !hot {
			t.track(name, roomForIdle)
		} else if s := t.track(name, maxSKUs); s != nil {
			s.Hot = true
		}
	}
	for name, s := range t.all() {
		s.sampleTraffic(now.Unix() - 1)
		if a, ok := local.Availability(name); ok {
			s.sampleUnits(a, now)
		}
	}
	if len(t.all()) > keptSKUs {
		t.change(func(all map[string]*trackedSKU) {
			ranked := slices.SortedFunc(maps.Values(all), func(a, b *trackedSKU) int {
				watched := func(s *trackedSKU) bool { return now.Sub(s.watchedAt) < watchedFor }
				return cmp.Or(trueFirst(watched(a), watched(b)), trueFirst(a.Hot, b.Hot), cmp.Compare(b.activity, a.activity))
			})
			for _, s := range ranked[keptSKUs:] {
				delete(all, s.name)
				t.evicted.Add(1)
			}
		})
	}
}

func trueFirst(a, b bool) int {
	switch {
	case a == b:
		return 0
	case a:
		return -1
	}
	return 1
}

func (s *trackedSKU) sampleTraffic(second int64) {
	orders, refusals := s.outcomes.take()
	s.Orders = orders
	s.Refused = 0
	s.Refusals = addCounts(s.Refusals, refusals)
	for _, n := range refusals {
		s.Refused += n
	}
	if orders > 0 {
		s.LastOrder = second
	}
	s.activity = s.activity*activityDecay + float64(s.Orders+s.Refused)
}

func (s *trackedSKU) sampleUnits(a stock.Availability, now time.Time) {
	previous := s.history.at(s.history.end() - 1)
	units := previous // An idle SKU allocates nothing.
	if current := (watch.Units{a.Available, a.Held, a.Sold}); previous == nil || *previous != current {
		units = new(current)
	}
	s.history.put(now.Unix()-1, units, previous)
	if s.lastAt == 0 {
		s.last = a
		s.lastAt = stock.TimeOf(now.Add(-time.Second))
		if a.OpensAt > s.lastAt { // The sale may have opened just before this first sample.
			s.last.Available += a.Held + a.Sold
		}
	}
	s.recordEvents(a, stock.TimeOf(now))
	s.last = a
	s.lastAt = stock.TimeOf(now)
}

// recordEvents compares a with the last sample.
func (s *trackedSKU) recordEvents(a stock.Availability, now stock.Time) {
	record := func(kind string, at stock.Time, available *int64) {
		if at <= s.lastAt || at > now { // A changed setting took effect at an unknown time.
			at = now
		}
		e := watch.Event{At: meta.Timestamp{Time: at.Std()}, Type: kind, SKU: s.name, Available: available}
		s.events = appendNewest(s.events, maxSKUEvents, e)
	}
	before := s.last
	switch {
	case a.Frozen && !before.Frozen:
		record(watch.Frozen, now, nil)
	case before.Frozen && !a.Frozen:
		record(watch.Unfrozen, now, nil)
	}
	before.Frozen = false
	a.Frozen = false
	was := before.State(s.lastAt)
	is := a.State(now)
	running := func(state string) bool { return state != "upcoming" && state != "ended" }
	if running(is) && !running(was) {
		record(watch.SaleOpened, a.OpensAt, new(before.Available))
	}
	if a.Draw == stock.DrawDrawn && before.Draw != stock.DrawDrawn {
		record(watch.Drawn, now, nil)
	}
	// While entries wait, the units go to winners and return to further winners.
	if running(is) && a.Entries == 0 && a.Available == 0 && before.Available > 0 && !s.recentlySoldOut(now) {
		record(watch.SoldOut, now, nil)
	}
	if is == "ended" && was != "ended" {
		record(watch.SaleEnded, a.ClosesAt, nil)
	}
}

func (s *trackedSKU) recentlySoldOut(now stock.Time) bool {
	return slices.ContainsFunc(s.events, func(e watch.Event) bool {
		return e.Type == watch.SoldOut && now.Std().Sub(e.At.Time) < soldOutQuiet
	})
}

// backfill adopts the record of another node if it begins earlier. That also replaces the samples
// that this node took while it replayed its log.
func (s *trackedSKU) backfill(d skuDetail) {
	if len(d.History.Values) == 0 {
		return
	}
	if len(s.history.Values) > 0 && s.history.From <= d.History.From {
		return
	}
	end := d.History.end()
	later := slices.DeleteFunc(s.events, func(e watch.Event) bool { return e.At.Unix() <= end })
	d.History.extend(s.history.since(end))
	s.history = d.History
	s.events = appendNewest(d.Events, maxSKUEvents, later...)
}
