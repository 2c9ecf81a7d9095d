package bench

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"holdfast/bench/adapter"
	"holdfast/bench/benchtest"
	"holdfast/bench/sale"
	"holdfast/internal/testkit/longtest"
	"holdfast/internal/testkit/waittest"
)

func entriesConfig(scenario string) *Config {
	cfg := DefaultConfig()
	cfg.Scenario = scenario
	cfg.Buyers = 95
	cfg.Units = 4
	cfg.Clients = 4
	cfg.Duration, cfg.holdTTL = 50*time.Millisecond, 500*time.Millisecond
	if scenario == raffle {
		cfg.Batch = 100 // One call has all entries, so they are in time however slow it is.
	} else {
		cfg.SKUs = 8
	}
	return &cfg
}

func measureEntries(ctx context.Context, cfg *Config, t adapter.Target) (*Result, error) {
	r := newResult(cfg)
	return r, measure(ctx, cfg, t, r)
}

func phaseNames(r *Result) (names string) {
	for _, p := range r.Allocation.Phases {
		names += p.Name + " "
	}
	return strings.TrimSpace(names)
}

func TestRaffleScenarioPassesUnpaidUnitsOn(t *testing.T) {
	longtest.Skip(t, "unpaid holds must expire")
	t.Parallel()
	cfg := entriesConfig(raffle)
	cluster := openNodes(t, 1, adapter.ViaHTTP)
	r, err := measureEntries(waittest.Context(t), cfg, cluster)
	if err != nil {
		t.Fatal(err)
	}
	a, p := r.Allocation, r.Allocation.Replay
	if !r.Audit.Passed() || p.Draws != 1 || p.Entries != r.Accepted || p.Won+p.Lost != p.Entries || r.Stored < p.Entries {
		t.Errorf("%+v, %+v", r, a)
	}
	// On a slow machine, payments are late and all entries may get their turn.
	if p.Won < min(p.Entries, cfg.Units+1) || (a.Sold != cfg.Units && p.Lost > 0) {
		t.Errorf("%d sold: %+v", a.Sold, p)
	}
	if got := phaseNames(r); got != "alone entries wait draw payments losses replay" || a.MemoryMB["n1"] == 0 {
		t.Errorf("%s, %v", got, a.MemoryMB)
	}
}

func TestDispatchScenarioSellsAndDeletesEveryJob(t *testing.T) {
	longtest.Skip(t, "the deletion waits for a flush")
	t.Parallel()
	cfg := entriesConfig(dispatch)
	cluster := openNodes(t, 1, adapter.ViaHTTP)
	r, err := measureEntries(waittest.Context(t), cfg, cluster)
	if err != nil {
		t.Fatal(err)
	}
	jobs, p := int64(cfg.SKUs), r.Allocation.Replay
	if r.Err() != nil || r.Allocation.Sold != jobs || p.Draws != jobs || p.Won <= jobs || p.Waves <= jobs ||
		p.Entries != jobs*jobEntries || r.Stored != p.Entries || phaseNames(r) != "jobs deletion" {
		t.Errorf("%+v, %+v", r, r.Allocation)
	}
}

// entryInventor acknowledges one entry that it never sends, and ends the run after that call.
type entryInventor struct {
	*adapter.Processes
	invent    bool
	interrupt context.CancelFunc
}

func (t entryInventor) Place(ctx context.Context, orders []sale.Order, replies []sale.Reply) {
	if strings.Contains(orders[0].SKU, "raffle") {
		defer t.interrupt()
		if t.invent {
			replies[0] = sale.Reply{Status: sale.Accepted, ID: "invented"}
			orders, replies = orders[1:], replies[1:]
		}
	}
	t.Processes.Place(ctx, orders, replies)
}

func TestInterruptedRaffleIsClosedAndAudited(t *testing.T) {
	t.Parallel()
	cluster := openNodes(t, 1, adapter.ViaHTTP)
	for _, invent := range []bool{false, true} {
		ctx, interrupt := context.WithCancel(waittest.Context(t))
		r, err := measureEntries(ctx, entriesConfig(raffle), entryInventor{cluster, invent, interrupt})
		if errors.Is(err, errNothingMeasured) {
			err = nil // The call took less than half a millisecond.
		}
		if invent {
			if !errors.Is(err, ErrAudit) || !strings.Contains(err.Error(), "but the change feed has") {
				t.Errorf("an invented entry: %v", err)
			}
		} else if p := r.Allocation.Replay; err != nil || !r.Interrupted || !r.Audit.Passed() || p.Lost == 0 || p.Lost != p.Entries {
			t.Errorf("%v: %+v, %+v", err, r, p)
		}
	}
}

func TestStoredLossesMustMatchTheFeed(t *testing.T) {
	a := &Allocation{Replay: sale.ReplayReport{Lost: 3}}
	for stored, passes := range map[int64]bool{2: false, 3: true, 4: false} {
		v := &sale.Verdict{Sources: []sale.Summary{{}, {Units: map[string]int64{"lost": stored}}}}
		if err := a.checkStored(v); (err == nil) != passes {
			t.Errorf("%d stored: %v", stored, err)
		}
	}
}

func TestReportShowsPhasesMemoryAndTheOtherSKU(t *testing.T) {
	r := sampleResult(t)
	r.Allocation = &Allocation{
		Phases:   []Phase{{Name: "draw", DurationS: 1.5, MemoryMB: 300, Other: &OtherSKU{Accepted: 1500}}},
		MemoryMB: map[string]float64{"n1": 300, "n2": 200}, OtherAloneP99MS: 2, OtherDrawP99MS: 5,
		Replay: sale.ReplayReport{Entries: 1000, Won: 15, Lost: 985, Draws: 1}, Sold: 10,
	}
	for _, text := range []string{fmt.Sprint(r.Summary()), page(t, r, nil)} {
		benchtest.MustContain(t, text, "1.50 s, at most 300 MB per node; other SKU: 1,500 accepted", "p99 5ms during the draw, 2ms alone: 2.5 times",
			"n1 300 MB, n2 200 MB", "PASS: 1,000 entries, 15 won, 985 lost")
	}
	text, _ := json.Marshal(r)
	benchtest.MustContain(t, string(text), `"allocation":{"phases":[{"name":"draw","duration_s":1.5,"memory_mb":300,`, `"other_p99_draw_ms":5`)
}
