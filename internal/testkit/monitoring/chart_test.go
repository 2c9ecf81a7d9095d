package monitoring

import (
	"path"
	"testing"

	"holdfast/internal/testkit/docstest"
)

// The chart has copies, because Helm reads only its own directory and Go modules omit links.
func TestDocsOfTheChart(t *testing.T) {
	for _, source := range []string{"deploy/prometheus/alerts.yml", dashboardPath} {
		docstest.File(t, "deploy/helm/holdfast/files/"+path.Base(source), docstest.Read(t, source))
	}
}
