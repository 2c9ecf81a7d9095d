package e2e

import (
	"io"
	"net/http"
	"strings"
	"testing"

	"holdfast/internal/testkit/longtest"
)

func TestConsoleAndMetricsShowTheStandby(t *testing.T) {
	longtest.Skip(t, needsBrowser)
	b := newBrowser(t)
	primary := launch(t, t.TempDir(), "--node-id", "n1", "--site", "east", "--zone", "a")
	standby := launch(t, t.TempDir(), "--node-id", "d1", "--site", "west", "--join", primary.Ready.Peer)
	awaitMetric := func(sample string) {
		b.Until("the metrics have "+sample, func() bool {
			response, err := http.Get("http://" + primary.Ready.Admin + "/metrics")
			b.Must(err)
			defer response.Body.Close()
			text, err := io.ReadAll(response.Body)
			b.Must(err)
			return strings.Contains(string(text), "\nholdfast_cluster_"+sample)
		})
	}
	awaitMetric(`standby_lag_seconds{node="d1"}`)
	awaitMetric("standby_behind 0")
	awaitMetric("zone_at_risk 1")
	b.Open("http://" + primary.Ready.Admin + "/#cluster")
	b.Await(".site:first-child > h2", "Site east primary")
	b.Await(".site:first-child .zone", "zone a")
	b.Await(".site:last-child > h2", "Site west standby")
	b.Await(".alerts", "depends on one zone")

	standby.Kill()
	awaitMetric("standby_behind 1")
	b.Await(".alerts", "Standby site")
}
