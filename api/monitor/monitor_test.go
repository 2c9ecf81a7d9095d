package monitor

import (
	"fmt"
	"iter"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"holdfast/api/monitor/alert"
	"holdfast/api/monitor/watch"
	"holdfast/cluster/meta"
	"holdfast/stock"
)

var noon = time.Date(2026, 11, 11, 12, 0, 0, 0, time.UTC)

func after(seconds int) time.Time { return noon.Add(time.Duration(seconds) * time.Second) }

// replica implements localSKUs. SKUs whose name begins with "hot" are hot.
type replica map[string]stock.Availability

func (r replica) Availability(sku string) (stock.Availability, bool) {
	a, ok := r[sku]
	return a, ok
}

// HasReplica returns false for SKUs on other nodes, which are all but those named "local".
func (r replica) HasReplica(sku string) bool { return strings.HasPrefix(sku, "local") }

func (r replica) SKUNames() iter.Seq2[string, bool] {
	return func(yield func(string, bool) bool) {
		for _, name := range slices.Sorted(maps.Keys(r)) {
			if !yield(name, strings.HasPrefix(name, "hot")) {
				return
			}
		}
	}
}

func TestSeriesFollowsTheClock(t *testing.T) {
	var s series[int]
	for _, step := range []struct {
		second int64
		want   string
	}{
		{10, "{10 [1]}"}, {11, "{10 [1 1]}"}, {14, "{10 [1 1 0 0 1]}"}, {12, "{10 [1 1 1]}"}, {5, "{5 [1]}"}, {1 << 40, "{1099511627776 [1]}"},
	} {
		s.put(step.second, 1, 0)
		if fmt.Sprint(s) != step.want {
			t.Errorf("after second %d: %v", step.second, s)
		}
	}
	for i := range 2 * historySeconds {
		s.put(int64(i), i, 0)
	}
	if len(s.Values) != historySeconds || s.at(historySeconds) != historySeconds || s.at(historySeconds-1) != 0 {
		t.Errorf("%d values from %d", len(s.Values), s.From)
	}
}

// Orders for very many SKUs must not displace a watched, a hot or a busy SKU.
func TestTableKeepsTheImportantSKUs(t *testing.T) {
	var m Monitor
	local := replica{}
	for second := range 30 {
		if second == 5 {
			local["hot"] = stock.Availability{}
			m.skus.track("watched", maxSKUs).watchedAt = after(second)
		}
		var wg sync.WaitGroup
		for client := range 4 {
			wg.Go(func() {
				for i := range 200 {
					m.CountOrders(fmt.Sprint("rare", second, client, i), stock.OK, 1)
					if second >= 5 {
						m.CountOrders("busy", stock.SoldOut, 1)
					}
				}
			})
		}
		wg.Wait()
		m.skus.sample(local, after(second))
		if len(m.skus.all()) > keptSKUs {
			t.Fatalf("%d SKUs", len(m.skus.all()))
		}
	}
	all := m.skus.all()
	if all["watched"] == nil || all["hot"] == nil || all["busy"] == nil || all["busy"].Refusals["sold_out"] != 25*800 {
		t.Errorf("watched %v, hot %v, busy %v", all["watched"], all["hot"], all["busy"])
	}
}

func TestDeletedSKUsLeaveTheTable(t *testing.T) {
	var table skuTable
	local := replica{}
	for i := range roomForIdle {
		local[fmt.Sprint("local", i)] = stock.Availability{}
	}
	table.sample(local, after(0))
	table.track("remote", maxSKUs)
	table.sample(replica{"local-new": {}}, after(1))
	if names := slices.Sorted(maps.Keys(table.all())); !slices.Equal(names, []string{"local-new", "remote"}) {
		t.Errorf("the table has %q", names)
	}
}

func TestEventsOfASale(t *testing.T) {
	a := stock.Availability{Available: 9, OpensAt: stock.TimeOf(noon) + 1500, ClosesAt: stock.TimeOf(noon) + 8250}
	var table skuTable
	for second, change := range []func(){
		func() {}, func() {},
		func() { a.Available, a.Held = 4, 5 },
		func() { a.Frozen = true },
		func() { a.Frozen = false },
		func() { a.Available, a.Held = 0, 9 },
		func() { a.Available, a.Held = 1, 8 },
		func() { a.Available, a.Held = 0, 9 },
		func() {}, func() {}, func() {},
	} {
		change()
		table.sample(replica{"cup": a}, after(second))
	}
	var got []string
	s := table.all()["cup"]
	for _, e := range s.events {
		got = append(got, fmt.Sprint(e.At.Sub(noon), " ", e.Type))
	}
	if want := []string{"1.5s sale_opened", "3s frozen", "4s unfrozen", "5s sold_out", "8.25s sale_ended"}; !slices.Equal(got, want) || *s.events[0].Available != 9 {
		t.Errorf("got %q, want %q", got, want)
	}
	if units := s.history.at(noon.Unix() + 1); *units != (watch.Units{4, 5, 0}) {
		t.Errorf("the second in which the sale opened ends with %v", units)
	}
}

func TestEventsOfARaffle(t *testing.T) {
	a := stock.Availability{Available: 9, Draw: stock.DrawEntering, DrawAt: stock.TimeOf(noon) + 1500}
	var table skuTable
	for second, change := range []func(){
		func() {},
		func() { a.Entries = 50 },
		func() { a.Draw = stock.DrawSealed },
		func() {
			a.Draw = stock.DrawDrawn
			a.Entries = 41
			a.Available = 0
			a.Held = 9
		},
		func() {},
	} {
		change()
		table.sample(replica{"cup": a}, after(second))
	}
	if got := table.all()["cup"].events; len(got) != 1 || got[0].Type != watch.Drawn || !got[0].At.Equal(after(3)) {
		t.Errorf("got %+v, want only the draw, after 3 seconds", got)
	}
}

func TestSecondsWaitForSlowNodesOnly(t *testing.T) {
	orders := func(from int64, n int, each int64) series[second] {
		return series[second]{from, slices.Repeat([]second{{Orders: each}}, n)}
	}
	for name, c := range map[string]struct {
		peer  peerState
		since int64
		want  string
	}{
		"current peer":        {peerState{seconds: orders(95, 5, 10)}, 97, "97 [11 11 11]"},
		"slow peer":           {peerState{seconds: orders(95, 4, 10)}, 97, "97 [11 11]"},
		"very slow peer":      {peerState{seconds: orders(95, 1, 10)}, 0, "95 [11 1]"},
		"dead peer":           {peerState{seconds: orders(95, 2, 10), failing: true}, 0, "95 [11 11 1 1 1]"},
		"older peer":          {peerState{seconds: orders(94, 6, 10)}, 0, "94 [10 11 11 11 11 11]"},
		"client ahead":        {peerState{seconds: orders(95, 3, 10)}, 99, "99 []"},
		"since in the future": {peerState{seconds: orders(95, 5, 10)}, 500, "100 []"},
	} {
		m := Monitor{sampledAt: time.Unix(100, 0), seconds: orders(95, 5, 1), peers: map[string]*peerState{"n2": &c.peer}}
		if s := m.sumSecondsLocked(c.since); fmt.Sprint(s.From, s.Orders) != c.want {
			t.Errorf("%s: %d %v", name, s.From, s.Orders)
		}
	}
}

func TestPercentilesAreUpperBounds(t *testing.T) {
	var m Monitor
	for i := range 100 {
		m.ObserveLatency(map[bool]time.Duration{true: time.Millisecond, false: 3 * time.Millisecond}[i < 50])
	}
	m.ObserveLatency(time.Hour)
	m.ObserveLatency(0)
	var counts []int64
	for i := range m.latency {
		counts = append(counts, m.latency[i].Load())
	}
	if got := fmt.Sprint(percentile(counts, 50), percentile(counts, 99), percentile(counts, 100)); got != "1 5 60000" {
		t.Error(got)
	}
}

func TestRestartsOfAPeer(t *testing.T) {
	var p peerState
	for i := range 4 {
		if got := p.firing(noon); got != nil {
			t.Fatalf("%q after %d starts", got, i)
		}
		r := report{Started: int64(1 + i), SKUs: map[string]skuReport{"cup": {skuTraffic: skuTraffic{Refusals: map[string]int64{"ended": 5}}}}}
		p.update(r, map[string]*trackedSKU{"cup": nil}, noon)
	}
	if !slices.Equal(p.firing(noon), []string{alert.Restarting}) || p.firing(noon.Add(alert.RestartWindow)) != nil || p.earlier["cup"]["ended"] != 15 {
		t.Errorf("%q, earlier refusals %v", p.firing(noon), p.earlier)
	}
}

func TestVerifiedDoesNotFlickerAtANewMark(t *testing.T) {
	shard := meta.ShardStatus{Replicas: slices.Repeat([]meta.ReplicaStatus{{HashIndex: 7, StateHash: "a"}}, 3)}
	v := verification{}.update(shard, noon)
	shard.Replicas[0].HashIndex = 9
	if soon, later := v.update(shard, after(1)), v.update(shard, after(5)); soon.replicas != 3 || later.replicas != 2 {
		t.Errorf("%d, then %d", soon.replicas, later.replicas)
	}
}

func TestMetricHistoryIsBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var h metricHistory
		h.start(NewRegistry(), time.Now())
		for range alert.MaxWindow/time.Second + 100 {
			<-time.After(time.Second)
			h.read(time.Second)
		}
		if all := h.read(time.Second); len(all) > 362 || time.Since(all[0].At) < alert.MaxWindow || !all[len(all)-1].At.Equal(time.Now()) {
			t.Errorf("%d readings, the oldest of %v", len(all), time.Since(all[0].At))
		}
	})
}
