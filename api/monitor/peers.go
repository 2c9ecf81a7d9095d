package monitor

import (
	"context"
	"maps"
	"slices"
	"time"

	"holdfast/api/monitor/alert"
	"holdfast/api/monitor/audit"
	"holdfast/api/monitor/watch"
	"holdfast/cluster/peer"
	"holdfast/stock"
)

// The requests that monitors send to each other.
var (
	reportMethod   = peer.Method[reportRequest, report]{Kind: peer.KindWatch, Encoding: peer.JSON}
	detailMethod   = peer.Method[detailRequest, skuDetail]{Kind: peer.KindWatchSKU, Encoding: peer.JSON}
	auditMethod    = peer.Method[auditRequest, []audit.Line]{Kind: peer.KindAudit, Encoding: peer.JSON}
	evidenceMethod = peer.Method[evidenceRequest, evidence]{Kind: peer.KindExplain, Encoding: peer.JSON}
)

const (
	// peerWait limits how long a poll waits for other nodes. A slower pull serves the next poll.
	peerWait = 500 * time.Millisecond
	// pullTimeout exceeds peerWait, so that a slow node's data still arrives for the next poll.
	pullTimeout = 2 * time.Second
	// maxLagSeconds limits how long a second waits for a slow node before it counts as complete.
	maxLagSeconds = 3
	// auditTimeout keeps one hanging node from blocking a page of the audit log.
	auditTimeout = 2 * time.Second
)

type reportRequest struct {
	// Since is the first second that the sender lacks, and 0 in its first request.
	Since int64
	// Polled makes the receiver pull too, so that the history survives the sender's death.
	Polled bool
	// Wanted has SKUs for the receiver to track, if it has a replica.
	Wanted []string
}

// report is what one node contributes to a view.
type report struct {
	Started  int64 // identifies the process
	Seconds  series[second]
	SKUs     map[string]skuReport
	CPU      float64
	Pipeline []watch.Stage
	Firing   []string
	// Returned holds the seconds of the requesting node's earlier processes, in the first report.
	Returned series[second]
}

type skuReport struct {
	skuTraffic
	// Availability is nil if the node has no replica.
	Availability *stock.Availability `json:",omitempty"`
}

// peerState is what this node has pulled from another node. Monitor.mu guards it.
type peerState struct {
	pulledAt time.Time     // start of the last pull
	pulling  chan struct{} // closed at the end of the running pull; nil without one
	failing  bool          // the last pull failed
	heardAt  time.Time     // end of the last successful pull
	report   report
	seconds  series[second]
	// earlier holds the refusals of the node's earlier processes, for the SKUs tracked here.
	earlier  map[string]map[string]int64
	restarts []time.Time // the most recent
}

// current reports whether p.report describes the present.
func (p *peerState) current(now time.Time) bool {
	return !p.failing && now.Sub(p.heardAt) <= maxLagSeconds*time.Second
}

// responsive reports whether the node is worth waiting for.
func (p *peerState) responsive(now time.Time) bool {
	return !p.failing && (p.pulling == nil || now.Sub(p.pulledAt) < peerWait)
}

// localReport describes this node, without seconds.
func (m *Monitor) localReport() report {
	m.sample()
	h := m.metrics.read(time.Second)
	r := report{
		Started: m.started.UnixNano(), SKUs: make(map[string]skuReport),
		Pipeline: pipeline(h, m.cfg.SlowRequest), Firing: alert.Firing(h),
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	r.CPU = m.cpu
	for name, s := range m.skus.all() {
		sku := skuReport{skuTraffic: s.skuTraffic}
		sku.Refusals = maps.Clone(sku.Refusals)
		if a, ok := m.cfg.Gateway.Availability(name); ok {
			sku.Availability = &a
		}
		r.SKUs[name] = sku
	}
	return r
}

func (m *Monitor) serveReport(_ context.Context, from string, req reportRequest) (report, error) {
	if req.Polled {
		m.pullAll(false)
	}
	for _, name := range req.Wanted {
		if _, ok := m.cfg.Gateway.Availability(name); ok {
			m.skus.track(name, maxSKUs)
		}
	}
	r := m.localReport()
	m.mu.Lock()
	defer m.mu.Unlock()
	r.Seconds = m.seconds.since(req.Since)
	if p := m.peers[from]; p != nil && req.Since == 0 {
		r.Returned = p.seconds.since(0)
	}
	return r, nil
}

// pullAll starts a pull from each node that was not pulled in this second. It returns the running
// pulls from responsive nodes.
func (m *Monitor) pullAll(polled bool) (pending []<-chan struct{}) {
	table := m.cfg.Members.Table()
	now := time.Now()
	m.mu.Lock()
	defer m.mu.Unlock()
	for node, p := range m.peers {
		if table.Node(node) == nil { // The seconds of a removed node stay until they are too old.
			p.failing = true
			if now.Sub(p.pulledAt) > historySeconds*time.Second {
				delete(m.peers, node)
			}
		}
	}
	for _, n := range table.Nodes {
		if n.ID == m.cfg.NodeID || m.ctx.Err() != nil {
			continue
		}
		p := m.peers[n.ID]
		if p == nil {
			p = &peerState{}
			m.peers[n.ID] = p
		}
		if p.pulling == nil && p.pulledAt.Unix() != now.Unix() {
			p.pulling = make(chan struct{})
			p.pulledAt = now
			req := reportRequest{Since: p.seconds.end(), Polled: polled, Wanted: m.wanted}
			m.wg.Go(func() { m.pull(n.ID, p, req) })
		}
		if table.IsStandby(n.ID) && p.current(now) {
			continue // Its previous report serves this poll, which saves a slow round trip.
		}
		if p.pulling != nil && p.responsive(now) {
			pending = append(pending, p.pulling)
		}
	}
	return pending
}

func (m *Monitor) pull(node string, p *peerState, req reportRequest) {
	ctx, cancel := context.WithTimeout(m.ctx, pullTimeout)
	defer cancel()
	r, err := reportMethod.Call(ctx, m.cfg.Port.Call, node, m.cfg.Members.AddressOf(node), req)
	m.mu.Lock()
	defer m.mu.Unlock()
	p.failing = err != nil
	if err == nil {
		m.seconds.prepend(r.Returned)
		p.update(r, m.skus.all(), time.Now())
	}
	close(p.pulling)
	p.pulling = nil
}

func (p *peerState) update(r report, tracked map[string]*trackedSKU, now time.Time) {
	if p.report.Started != 0 && p.report.Started != r.Started {
		earlier := make(map[string]map[string]int64)
		for name := range tracked {
			earlier[name] = addCounts(p.earlier[name], p.report.SKUs[name].Refusals)
		}
		p.earlier = earlier
		p.restarts = append(p.restarts[max(0, len(p.restarts)-alert.MaxRestarts):], now)
	}
	p.seconds.extend(r.Seconds)
	if len(p.seconds.Values) == 0 {
		p.seconds.From = r.Seconds.From
	}
	r.Seconds = series[second]{}
	r.Returned = series[second]{}
	p.report = r
	p.heardAt = now
}

// firing returns the node's alerts. Only a current report counts.
func (p *peerState) firing(now time.Time) (names []string) {
	if p.current(now) {
		names = slices.Clone(p.report.Firing)
	}
	if len(p.restarts) > alert.MaxRestarts && now.Sub(p.restarts[0]) < alert.RestartWindow {
		names = append(names, alert.Restarting)
	}
	return names
}

type auditRequest struct {
	From  audit.Position
	Limit int
}

// maxAuditLines keeps a response below the frame limit of the peer port.
const maxAuditLines = 1024

func (m *Monitor) readAudit(_ context.Context, _ string, req auditRequest) ([]audit.Line, error) {
	return m.cfg.Audit.Read(req.From, min(req.Limit, maxAuditLines))
}

// Audit returns up to limit records from the audit logs of all nodes. It consumes the cursor.
func (m *Monitor) Audit(ctx context.Context, from audit.Cursor, limit int) audit.Page {
	var nodes, reachable []string
	for _, n := range m.cfg.Members.Nodes() {
		if from.Exhausted(n.Node) {
			continue
		}
		nodes = append(nodes, n.Node)
		if n.Reachable {
			reachable = append(reachable, n.Node)
		}
	}
	logs := peer.CallAll(ctx, reachable, auditTimeout, func(ctx context.Context, node string) ([]audit.Line, error) {
		req := auditRequest{from[node], limit + 1}
		if node == m.cfg.NodeID {
			return m.readAudit(ctx, node, req)
		}
		return auditMethod.Call(ctx, m.cfg.Port.Call, node, m.cfg.Members.AddressOf(node), req)
	})
	missing := slices.DeleteFunc(nodes, func(node string) bool {
		_, ok := logs[node]
		return ok
	})
	return from.Merge(logs, missing, limit)
}
