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
	cfg.Scenario, cfg.Buyers, cfg.Units, cfg.Nodes, cfg.Clients = queue, 200, 10, 1, 4
	cfg.Dir, cfg.Program, cfg.ServeFlags, cfg.SkipProbes = t.TempDir(), benchtest.Program(t), benchtest.SmallLog, true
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
