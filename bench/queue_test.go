package bench

import (
	"fmt"
	"testing"
	"time"

	"holdfast/bench/benchtest"
	"holdfast/internal/testkit/longtest"
)

func TestQueueScenarioSellsEveryUnit(t *testing.T) {
	longtest.Skip(t, "visitors wait for the opening and between polls")
	t.Parallel()
	cfg := DefaultConfig()
	cfg.Scenario = queue
	cfg.Buyers = 200
	cfg.Units = 10
	cfg.Nodes = 1
	cfg.Clients = 4
	cfg.Dir = t.TempDir()
	cfg.Program = benchtest.Program(t)
	cfg.ServeFlags = benchtest.SmallLog
	cfg.SkipProbes = true
	cfg.holdTTL, cfg.queueThink = time.Second, time.Millisecond
	r, err := Run(t.Context(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	// The second threshold depends on the machine's speed.
	if q := r.Queue; !r.Audit.Passed() || !r.Thresholds[0].Passed || q.Joined != 200 || q.NinetyS == 0 || r.Stored < cfg.Units {
		t.Errorf("%+v, %+v", r, q)
	}
	benchtest.MustContain(t, fmt.Sprint(r.Summary()), "200 joined", "0 units unsold")
}
