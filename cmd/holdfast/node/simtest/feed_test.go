package simtest

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"holdfast/stock"
	"holdfast/stock/ledger"
)

func TestFeedCheckFindsWrongFeeds(t *testing.T) {
	log := correctSale(t).log.log
	withGap := func(f *replicaFeed) { f.events, f.gaps = f.events[2:], []feedGap{{1, 3}} }
	for name, c := range map[string]struct {
		change func(*replicaFeed)
		found  string
	}{
		"complete":              {func(*replicaFeed) {}, ""},
		"gap before a snapshot": {func(f *replicaFeed) { withGap(f); f.installed = 3 }, ""},
		"gap without a cause":   {withGap, "without a cause"},
		"missing event":         {func(f *replicaFeed) { f.events = slices.Delete(f.events, 2, 3) }, "want"},
		"missing last event":    {func(f *replicaFeed) { f.events = f.events[:len(f.events)-1] }, "want"},
		"repeated last event":   {func(f *replicaFeed) { f.events = append(f.events, lastN(f.events, 1)...) }, "extra"},
		"wrong balance":         {func(f *replicaFeed) { f.events[1].Held++ }, "want"},
	} {
		found := ""
		r := replay{fail: func(format string, args ...any) { found += fmt.Sprintf(format, args...) }}
		r.run(log, uint64(len(log)))
		f := replicaFeed{events: slices.Clone(r.events)}
		c.change(&f)
		r.checkFeed("n1", f)
		if !strings.Contains(found, c.found) || (found == "") != (c.found == "") {
			t.Errorf("%s: found %q, want %q", name, found, c.found)
		}
	}
}

// All nodes lose power directly after a snapshot, so no log has the entries before it (R30).
func TestFeedSurvivesPowerCutAfterSnapshot(t *testing.T) {
	stats := simulate(t, 1, 3, nil, func(s *sim) {
		b := s.newClient(10)
		b.must(&ledger.Create{Spec: stock.Spec{SKU: "shoe", Stock: 10, Mode: stock.ModeOnOrder, HoldTTLMS: 1000, MaxQty: 5}})
		for round := range 3 {
			b.must(&ledger.Place{Meta: ledger.Meta{Key: fmt.Sprint(round)}, SKU: "shoe", User: "u", Qty: 1})
			<-time.After(time.Second)
			for _, m := range s.all() {
				ctx, cancel := within(10 * time.Second)
				if _, _, err := m.group(dataShard).Snapshot(ctx); err != nil {
					s.fail("%s: %v", m.id, err)
				}
				cancel()
			}
			for _, m := range s.all() {
				m.kill(true)
			}
			for _, m := range s.all() {
				m.start()
			}
			if !s.awaitStable() {
				return
			}
		}
	})
	if stats.counts["feed_events"] < 3*4 {
		t.Errorf("vacuous: %v", stats.counts)
	}
}
