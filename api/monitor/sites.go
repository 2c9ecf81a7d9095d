package monitor

import (
	"github.com/prometheus/client_golang/prometheus"

	"holdfast/api/monitor/alert"
	"holdfast/api/monitor/watch"
)

var (
	standbyLag = prometheus.NewDesc("holdfast_cluster_standby_lag_seconds",
		"Log time by which the slowest replica of a standby node trails its leader.", []string{"node"}, nil)
	standbyBehind = prometheus.NewDesc("holdfast_cluster_standby_behind",
		"1 while the check 'standby keeps up' fails.", nil, nil)
	zoneAtRisk = prometheus.NewDesc("holdfast_cluster_zone_at_risk",
		"1 while the check 'survives a zone loss' fails.", nil, nil)
)

// siteMetrics runs the checks of zones and sites at each scrape, so that Prometheus, the console
// and holdfast cluster check apply the same rules.
type siteMetrics struct{ monitor *Monitor }

// Describe implements prometheus.Collector.
func (siteMetrics) Describe(descs chan<- *prometheus.Desc) {
	descs <- standbyLag
	descs <- standbyBehind
	descs <- zoneAtRisk
}

// Collect implements prometheus.Collector.
func (c siteMetrics) Collect(metrics chan<- prometheus.Metric) {
	overview, shards, err := c.monitor.status(c.monitor.ctx)
	if err != nil {
		metrics <- prometheus.NewInvalidMetric(standbyLag, err)
		return
	}
	for node, ms := range watch.StandbyLagsMS(overview, shards) {
		metrics <- prometheus.MustNewConstMetric(standbyLag, prometheus.GaugeValue, float64(ms)/1000, node)
	}
	metrics <- failureGauge(standbyBehind, alert.CheckStandby(overview, shards, c.monitor.cfg.MaxStandbyLag))
	metrics <- failureGauge(zoneAtRisk, alert.CheckZones(overview, shards))
}

func failureGauge(desc *prometheus.Desc, f alert.Finding) prometheus.Metric {
	value := 1.0
	if f.Pass {
		value = 0
	}
	return prometheus.MustNewConstMetric(desc, prometheus.GaugeValue, value)
}
