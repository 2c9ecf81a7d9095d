package node

import (
	"context"
	"io"
	"net/http"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/push"

	"holdfast/cluster/meta"
	"holdfast/internal/secrets"
)

const (
	// reportTimeout keeps a hanging Pushgateway from stopping later reports.
	reportTimeout = 10 * time.Second
	// maxReportResponseBytes limits the Pushgateway's response, which the log quotes.
	maxReportResponseBytes = 1024
)

// limitsFollower passes the limits and the ticket key from the cluster's table to the HTTP server
// and runs the reports.
type limitsFollower struct {
	*Node
	limits      meta.Limits
	ticketKeys  meta.TicketKeys
	report      reportConfig
	stopReports context.CancelFunc
	reports     *prometheus.CounterVec
}

// reportConfig is zero while reports are off.
type reportConfig struct {
	url      string
	interval time.Duration
}

// startLimits applies the current limits before the first request, and then each change.
func (n *Node) startLimits() {
	f := &limitsFollower{Node: n, stopReports: func() {}, reports: prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "holdfast_limits_reports_total", Help: "Pushes to report_url, by result.",
	}, []string{"result"})}
	f.reports.WithLabelValues("ok")
	f.reports.WithLabelValues("failed")
	n.registry.MustRegister(f.reports)
	changed := f.apply()
	n.wg.Go(func() {
		for {
			select {
			case <-changed:
				changed = f.apply()
			case <-n.ctx.Done():
				return
			}
		}
	})
}

// apply returns a channel that is closed when the table may have changed again.
func (f *limitsFollower) apply() <-chan struct{} {
	changed := f.members.Changed()
	table := f.members.Table()
	if limits := table.Limits(); limits != f.limits {
		f.limits = limits
		f.server.SetLimits(limits)
		f.scheduleReports()
	}
	if keys := table.TicketKeys; keys != f.ticketKeys {
		f.ticketKeys = keys
		f.server.SetTicketKey(keys.Draw[:], keys.Previous[:], keys.Current[:])
	}
	return changed
}

// scheduleReports restarts the reports if their configuration has changed.
func (f *limitsFollower) scheduleReports() {
	var report reportConfig
	if l := f.limits; l.Enabled && l.ReportURL != "" {
		report = reportConfig{l.ReportURL, time.Duration(l.ReportIntervalMS) * time.Millisecond}
	}
	if report == f.report {
		return
	}
	f.stopReports()
	f.report = report
	if report.url != "" {
		ctx, cancel := context.WithCancel(f.ctx)
		f.stopReports = cancel
		f.wg.Go(func() { f.runReports(ctx, report) })
	}
}

// runReports pushes all metrics at once and then in each interval. The cluster id is part of the
// group, because an overflow cluster may have the same node ids.
func (f *limitsFollower) runReports(ctx context.Context, report reportConfig) {
	transport := &http.Transport{Proxy: http.ProxyFromEnvironment}
	defer transport.CloseIdleConnections()
	pusher := push.New(report.url, "holdfast").Client(reportClient{transport}).Gatherer(f.registry).
		Grouping("cluster", f.id.ClusterID).Grouping("instance", f.cfg.NodeID)
	ticker := time.NewTicker(report.interval)
	defer ticker.Stop()
	for failing := false; ; {
		pushCtx, cancel := context.WithTimeout(ctx, reportTimeout)
		err := pusher.PushContext(pushCtx)
		cancel()
		switch {
		case ctx.Err() != nil:
			return
		case err == nil:
			f.reports.WithLabelValues("ok").Inc()
		default:
			f.reports.WithLabelValues("failed").Inc()
			if !failing {
				f.cfg.Logger.Warn("pushing metrics to report_url failed; retrying", "error", secrets.WithClockHint(err))
			}
		}
		failing = err != nil
		select {
		case <-ticker.C:
		case <-ctx.Done():
			return
		}
	}
}

// reportClient follows no redirects and truncates responses.
type reportClient struct{ transport *http.Transport }

// Do implements push.HTTPDoer.
func (c reportClient) Do(r *http.Request) (*http.Response, error) {
	resp, err := c.transport.RoundTrip(r)
	if err == nil {
		resp.Body = struct {
			io.Reader
			io.Closer
		}{io.LimitReader(resp.Body, maxReportResponseBytes), resp.Body}
	}
	return resp, err
}
