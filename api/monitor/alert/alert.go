// Package alert decides what needs an operator's attention. It has no state and does no I/O.
//
// Check runs the checks of holdfast cluster check on the cluster's status. Firing evaluates the
// conditions of the Prometheus alerts on the metrics of one node, without their "for" delay. List
// combines both for the console. A test keeps the rules equal to the Prometheus rules in deploy.
// Start reading at the table rules.
package alert

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"holdfast/api/monitor/watch"
	"holdfast/cluster/meta"
)

// The values of watch.Alert.Severity.
const (
	page   = "page"   // sales are affected or soon will be
	ticket = "ticket" // can wait for working hours
)

// Thresholds that the console also shows as limits.
const (
	// SlowFsync matters because every order waits for an fsync.
	SlowFsync = 50 * time.Millisecond
	// FlushLag is the age at which storage reports a backlog.
	FlushLag = time.Minute
	// StandbyLag is the default of --max-standby-lag.
	StandbyLag = 10 * time.Second
)

// Restarting fires if a node starts more than MaxRestarts times within RestartWindow. A process
// cannot observe its own restarts, so the caller of List counts them.
const (
	Restarting    = "HoldfastRestarting"
	MaxRestarts   = 2
	RestartWindow = 15 * time.Minute
)

const (
	// maxAlerts keeps the view small. The rules are sorted by urgency.
	maxAlerts       = 5
	nodeUnreachable = "HoldfastNodeUnreachable"
	maxClockSkew    = `holdfast_limit_seconds{bound="max-clock-skew"}`
	// twoWeeks leaves time to renew a certificate.
	twoWeeks = 14 * 24 * time.Hour
)

// rule fires if one of its conditions holds on a node, or if one of its checks fails.
type rule struct {
	name, severity, text, action string
	when                         []condition
	checks                       []string
}

func when(conditions ...condition) []condition { return conditions }

// rules are sorted by urgency. The checks of clocks, memory, storage and serving replicas have no
// rule, because a condition reports the same problem at least as early.
var rules = []rule{
	{"HoldfastNoLeader", page, "No leader", "Start a majority of the shard's nodes, then check their disks.",
		nil, []string{checkLeaders}},
	{"HoldfastReplicaDiverged", page, "a replica differs from the others",
		"Copy its data directory, test the machine, then rebuild the replica.",
		when(condition{increase, "holdfast_actors_hash_disagreements_total", time.Hour, 0, ""}), []string{checkHashes}},
	{"HoldfastSKUBroken", page, "the counters of a SKU do not add up", "Keep the data directory and report a bug.",
		when(condition{value, "holdfast_actors_broken_skus", 0, 0, ""}), nil},
	{"HoldfastReplicaDown", page, "a replica is down", "Keep the data directory and report a bug.",
		when(condition{value, "holdfast_cluster_replica_down", 0, 0, ""}), nil},
	{"HoldfastPanic", page, "a request or a replica failed with a panic", "Report the logged stack trace as a bug.",
		when(condition{increase, "holdfast_api_panics_total", 15 * time.Minute, 0, ""},
			condition{increase, "holdfast_actors_replica_faults_total", 15 * time.Minute, 0, ""}), nil},
	{"HoldfastDiskStalled", page, "an fsync took over a second", "Check the kernel log and the disk.",
		when(condition{p100, "holdfast_wal_fsync_seconds", 10 * time.Minute, 1, ""}), nil},
	{"HoldfastLogNearlyFull", page, "the log is nearly full", "Check that snapshots succeed, or raise the log's limits.",
		when(condition{value, "holdfast_wal_used_bytes", 0, 0.8, `holdfast_limit_bytes{bound="wal-soft-bytes"}`}), nil},
	{"HoldfastMemoryNearlyFull", page, "memory is nearly full", "Check the database lag, shorten retention, or add memory.",
		when(condition{value, "holdfast_memory_used_bytes", 0, 0.8, `holdfast_limit_bytes{bound="memory-limit"}`}), nil},
	{"HoldfastNotReady", page, "not ready", "Read the failed checks in /readyz?verbose.",
		when(condition{isZero, "holdfast_ready", 0, 0, ""}), nil},
	{Restarting, page, "restart loop", "Read the node's last log line.", nil, nil},
	{"HoldfastClockSkew", page, "the clock differs from log time", "Fix the clock before the next restart.",
		when(condition{value, "holdfast_actors_clock_ahead_seconds", 0, 0.5, maxClockSkew}), nil},
	{"HoldfastClocksDisagree", page, "clocks differ", "Run 'holdfast cluster nodes' and fix the wrong clock.",
		when(condition{increase, "holdfast_actors_clock_disagreements_total", 5 * time.Minute, 0, ""},
			condition{value, "holdfast_membership_clock_offset_seconds", 0, 0.5, maxClockSkew}), nil},
	{"HoldfastAuditLogFailing", page, "the audit log cannot be written", "Free disk space or change --audit-log.",
		when(condition{increase, "holdfast_audit_failures_total", 10 * time.Minute, 0, ""}), nil},
	{"HoldfastPeerCertificateExpiring", page, "the peer certificate expires within two weeks",
		"Replace the certificate's files.",
		when(condition{expiry, "holdfast_cluster_peer_certificate_not_after_timestamp_seconds", twoWeeks, 0, ""}), nil},

	{nodeUnreachable, ticket, "Node problem", "Run 'holdfast cluster nodes'.", nil, []string{checkNodesAnswer}},
	{"HoldfastStandbyBehind", ticket, "Standby site", "Check the standby nodes and the link between the sites.",
		nil, []string{checkStandby}},
	{"HoldfastSKUsRecovering", ticket, "SKUs are frozen after a restore",
		"Repeat the lost refunds, orders and payments. Then run 'holdfast cluster reopen'.",
		when(condition{value, "holdfast_actors_recovering_skus", 0, 0, ""}), nil},
	{"HoldfastSKUAutoFrozen", ticket, "a SKU exceeded a limit of auto_freeze",
		"Find it with 'holdfast sku list'. Unfreeze it to resume, or freeze it to keep it stopped.",
		when(condition{value, "holdfast_actors_auto_frozen_skus", 0, 0, ""}), nil},
	{"HoldfastShortfall", ticket, "a count found fewer units than are held or sold",
		"Run 'holdfast sku list --shortfall'. Then count again, restock, or cancel orders.",
		when(condition{value, "holdfast_actors_shortfall_skus", 0, 0, ""}), nil},
	{"HoldfastDrawWaiting", ticket, "a draw waits for its public value",
		"Run 'holdfast draw submit' before the sale closes, or all entries lose.",
		when(condition{value, "holdfast_actors_sealed_draw_seconds", 0, 600, ""}), nil},
	{"HoldfastOverloaded", ticket, "requests are rejected as overloaded", "Find the limit in holdfast_api_overloaded_total.",
		when(condition{rate, "holdfast_api_overloaded_total", 2 * time.Minute, 1, ""}), nil},
	{"HoldfastUnknownOutcomes", ticket, "clients got unknown outcomes", "Clients must retry with the same key.",
		when(condition{increase, `holdfast_api_problems_total{code="outcome_unknown"}`, 5 * time.Minute, 0, ""}), nil},
	{"HoldfastSinkFailing", ticket, "the database cannot be written, or is far behind",
		"Read the error in /readyz?verbose. Sales continue.",
		when(condition{value, "holdfast_storage_failing", 0, 0, ""}), nil},
	{"HoldfastFlushLag", ticket, "the database is over a minute behind", "Check the database. Sales continue.",
		when(condition{value, "holdfast_storage_lag_seconds", 0, FlushLag.Seconds(), ""}), nil},
	{"HoldfastFsyncSlow", ticket, "the disk is slow", "Look for other writers, or use a dedicated disk.",
		when(condition{p99, "holdfast_wal_fsync_seconds", 5 * time.Minute, SlowFsync.Seconds(), ""}), nil},
	{"HoldfastReleaseLag", ticket, "holds are released late", "Check CPU and commit latency.",
		when(condition{p99, "holdfast_actors_release_lag_seconds", 5 * time.Minute, 0.1, ""}), nil},
	{"HoldfastCartUnresolved", ticket, "lines of a cart do not follow their order", "Look for a shard without a leader, or a broken SKU.",
		when(condition{value, "holdfast_cart_unresolved_seconds", 0, 60, ""}), nil},
	{"HoldfastQueueIdleStock", ticket, "users wait while stock is idle", "Check commit latency, or turn the queue off.",
		when(condition{value, "holdfast_queue_idle_stock_seconds", 0, 60, ""}), nil},
	{"HoldfastReplicaStalled", ticket, "a follower of this leader is stalled", "Check the follower's disk and restart it.",
		when(condition{value, "holdfast_cluster_stalled_followers", 0, 0, ""}), nil},
	{"HoldfastSoldOrdersEvicted", ticket, "sold orders left memory early", "Add memory, or shorten the sold retention.",
		when(condition{increase, `holdfast_actors_orders_total{event="evicted_early"}`, time.Hour, 0, ""}), nil},
	{"HoldfastSnapshotFailing", ticket, "snapshots fail", "Read the node's log; the disk may be full.",
		when(condition{increase, `holdfast_cluster_snapshots_total{result="failed"}`, time.Hour, 1, ""}), nil},
	// Only Prometheus evaluates this rule, because a reader may have moved to another node.
	{"HoldfastFeedReaderBehind", ticket, "a reader of the change feed is behind", "Restart the reader.", nil, nil},
	{"HoldfastChangeStuck", ticket, "Membership change is stuck", "Run 'holdfast cluster status'.",
		nil, []string{checkChanges}},
	{"HoldfastZoneAtRisk", ticket, "The cluster depends on one zone", "Run nodes in three zones, then run 'holdfast cluster balance'.",
		nil, []string{checkZones}},
	{"HoldfastReloadFailing", ticket, "a key, password or certificate cannot be reloaded",
		"Correct the file that the node's log names.",
		when(condition{value, "holdfast_secrets_stale", 0, 0, ""}), nil},
	{"HoldfastCertificateExpiring", ticket, "the TLS certificate expires within two weeks",
		"Replace the certificate's files.",
		when(condition{expiry, "holdfast_api_certificate_not_after_timestamp_seconds", twoWeeks, 0, ""}), nil},

	// These checks have no Prometheus alert.
	{"HoldfastMetaGroupDegraded", ticket, "Meta group", "Start the missing nodes. Sales continue.",
		nil, []string{checkMetaGroup}},
	{"HoldfastVotersMissing", ticket, "Too few voters", "Wait for the running change, or run 'holdfast cluster balance'.",
		nil, []string{checkVoters}},
	{"HoldfastVersionsDiffer", ticket, "Versions differ", "Finish the upgrade.", nil, []string{checkVersions}},
	{"HoldfastUnbalanced", ticket, "Uneven leaders or replicas", "Run 'holdfast cluster balance' after the sale.",
		nil, []string{checkEvenLeaders, checkEvenReplicas}},
}

// Selectors returns the metrics that Firing needs: names, each with at most one label.
func Selectors() (selectors []string) {
	for _, r := range rules {
		for _, c := range r.when {
			selectors = append(selectors, c.metric)
			if c.limit != "" {
				selectors = append(selectors, c.limit)
			}
		}
	}
	return selectors
}

// Firing returns the names of the alerts whose condition holds on a node. h must not be empty.
func Firing(h History) (names []string) {
	for _, r := range rules {
		if slices.ContainsFunc(r.when, func(c condition) bool { return c.holds(h) }) {
			names = append(names, r.name)
		}
	}
	return names
}

// List returns the five most urgent alerts. firing has the names of the firing alerts by node.
func List(o meta.Overview, shards []meta.ShardStatus, firing map[string][]string, limits Tolerance) []watch.Alert {
	var alerts []watch.Alert
	failed := make(map[string]string)
	for _, f := range Check(o, shards, limits) {
		if !f.Pass {
			failed[f.Check] = f.Detail
		}
	}
	for _, r := range rules {
		if a, ok := r.alert(o, firing, failed); ok && len(alerts) < maxAlerts {
			alerts = append(alerts, a)
		}
	}
	return alerts
}

func (r rule) alert(o meta.Overview, firing map[string][]string, failed map[string]string) (watch.Alert, bool) {
	a := watch.Alert{Name: r.name, Severity: r.severity, Action: r.action}
	if down := o.NodesIn(meta.StatusUnreachable); r.name == nodeUnreachable && len(down) > 0 {
		names := strings.Join(down, ", ")
		verb := " is"
		if len(down) > 1 {
			verb = " are"
		}
		a.Text = names + verb + " unreachable"
		a.Action = "Restart " + names + "."
		return a, true
	}
	var nodes []string
	for _, n := range o.Nodes {
		if slices.Contains(firing[n.ID], r.name) {
			nodes = append(nodes, n.ID)
		}
	}
	if len(nodes) > 0 {
		a.Text = strings.Join(nodes, ", ") + ": " + r.text
	}
	for _, check := range r.checks {
		if detail, ok := failed[check]; ok {
			a.Text = cmp.Or(a.Text, r.text+": "+strings.TrimSuffix(detail, runBalance))
		}
	}
	return a, a.Text != ""
}
