package relay

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"holdfast/internal/testkit/docstest"
)

// The alerts are checked against the table in the guide, so the table must match the relay.
func TestDocsListTheMetrics(t *testing.T) {
	t.Parallel()
	registry, page := prometheus.NewRegistry(), docstest.Read(t, "docs/guides/webhooks.md")
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, "x")
		f.cfg.Registerer, f.problems = registry, []int{500}
		f.mustRun(time.Second)
	})
	families, err := registry.Gather()
	if rows := strings.Count(page, "\n| `holdfast_relay_"); err != nil || rows != len(families) {
		t.Errorf("%d rows for %d metrics: %v", rows, len(families), err)
	}
	for _, m := range families {
		if row := fmt.Sprintf("| `%s` | %s |", m.GetName(), strings.ToLower(m.GetType().String())); !strings.Contains(page, row) {
			t.Errorf("the guide lacks the row %s", row)
		}
	}
}
