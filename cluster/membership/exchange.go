package membership

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"holdfast/cluster/meta"
)

// Every node exchanges status reports with every other node. Request and response both carry one.
const (
	// idleExchange is long because n nodes exchange n² reports, even in an idle cluster.
	idleExchange = time.Second
	// activeExchange applies during a change, whose steps wait for reports, and for activePeriod
	// after an event.
	activeExchange = 250 * time.Millisecond
	activePeriod   = 5 * time.Second
	// exchangeTimeout lets a hanging exchange end before the next idle one is due.
	exchangeTimeout = time.Second
	// nodeTimeout without a report makes a node unreachable. It spans three idle exchanges, so one
	// lost report does not.
	nodeTimeout   = 3 * time.Second
	statusVersion = 2
)

// statusMessage is the wire form of a NodeReport.
type statusMessage struct {
	Version      uint64
	Node         string
	Incarnation  uint64
	Process      uint64
	Addresses    meta.Addresses
	Binary       meta.Binary
	WallNS       int64
	TableVersion uint64
	Memory       Memory
	Replicas     []ReplicaReport
	TableLoaded  bool
}

// peerState is the local state about another node. Manager.mu guards it.
type peerState struct {
	report NodeReport
	// due wakes the node's exchange goroutine, and closing it ends the goroutine.
	due        chan struct{}
	lastErr    error
	samples    []clockSample
	newerTable stopwatch
}

// LeaderMoved announces a new leader of a local replica without waiting for the next poll. It never
// blocks.
func (m *Manager) LeaderMoved() { wake(m.leaderMoved) }

func wake(ch chan<- struct{}) {
	select {
	case ch <- struct{}{}:
	default:
	}
}

// runObserver watches the leaders of the local replicas and schedules the status exchanges.
func (m *Manager) runObserver() {
	var previous map[uint32]leaderTerm
	var exchanged time.Time
	var outages outageLog
	observed := time.Now()
	for ok := true; ok; ok = m.sleep(m.ctx, pollInterval, m.leaderMoved) == nil {
		leaders := make(map[uint32]leaderTerm)
		for shard, g := range m.groups {
			leaders[shard] = leaderTerm{g.Leader(), g.Term()}
		}
		moved := !maps.Equal(previous, leaders)
		previous = leaders
		if expired := m.expirePeers(); expired || moved {
			m.mu.Lock()
			m.lastEvent = time.Now()
			m.mu.Unlock()
			m.notify()
		}
		switched := m.advanceBreakers(time.Since(observed), leaders)
		observed = time.Now()
		if switched {
			m.notify()
		}
		if moved || time.Since(exchanged) >= m.exchangeInterval() {
			exchanged = time.Now()
			m.exchangeWithAll()
		}
		m.updateGauges()
		m.logOutages(&outages, leaders)
	}
}

func (m *Manager) exchangeInterval() time.Duration {
	m.mu.Lock()
	defer m.mu.Unlock()
	table := m.Table()
	if time.Since(m.lastEvent) < activePeriod || !table.Created() || table.ActiveChange() != nil || len(table.Joining()) > 0 {
		return activeExchange
	}
	return idleExchange
}

func (m *Manager) exchangeWithAll() {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, n := range m.Table().Nodes {
		if n.ID != m.cfg.NodeID {
			wake(m.peerLocked(n.ID).due)
		}
	}
}

// peerLocked returns the state of a node. Each node gets a goroutine, so that a slow node does not
// delay the exchanges with other nodes.
func (m *Manager) peerLocked(node string) *peerState {
	p := m.peers[node]
	if p == nil {
		p = &peerState{report: NodeReport{Node: node}, due: make(chan struct{}, 1)}
		m.peers[node] = p
		if m.ctx.Err() == nil {
			m.wg.Go(func() { m.runExchanges(node, p) })
		}
	}
	return p
}

func (m *Manager) runExchanges(node string, p *peerState) {
	for {
		select {
		case <-m.ctx.Done():
			return
		case _, open := <-p.due:
			if !open {
				return
			}
		}
		err := m.exchange(m.ctx, node, m.AddressOf(node))
		m.metrics.exchanges.WithLabelValues(resultLabel(err)).Inc()
		m.mu.Lock()
		p.lastErr = err
		m.mu.Unlock()
	}
}

// expirePeers reports whether a node has become unreachable. It also drops the state of removed
// nodes and replicas.
func (m *Manager) expirePeers() (expired bool) {
	var removed []NodeReport
	m.mu.Lock()
	table := m.Table()
	now := m.cfg.Now()
	for node, p := range m.peers {
		if age := now.Sub(p.report.Heard); age >= 0 && age <= nodeTimeout {
			continue
		}
		expired = expired || p.report.Reachable
		p.report.Reachable = false
		if table.Created() && table.Node(node) == nil {
			removed = append(removed, p.report)
			close(p.due)
			delete(m.peers, node)
		}
	}
	maps.DeleteFunc(m.seedingSince, func(r replicaID, _ time.Time) bool {
		return table.Shard(r.shard) == nil || table.Shard(r.shard).RoleOf(r.node, r.number) == 0
	})
	m.mu.Unlock()
	for _, n := range removed {
		m.host.Load().port.Forget(n.Node, n.Peer)
	}
	return expired
}

// pullStatus refreshes the report of another node. After a failure, the previous report stays.
func (m *Manager) pullStatus(ctx context.Context, node string) {
	if node != "" && node != m.cfg.NodeID && ctx.Err() == nil {
		_ = m.exchange(ctx, node, m.AddressOf(node))
	}
}

// pullStatuses refreshes several reports concurrently. It returns early once enough returns true.
func (m *Manager) pullStatuses(ctx context.Context, nodes []string, enough func() bool) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(m.ctx, cancel)()
	done := make(chan struct{}, len(nodes))
	for _, node := range nodes {
		m.spawn(func() {
			m.pullStatus(ctx, node)
			done <- struct{}{}
		})
	}
	for range nodes {
		if m.sleep(ctx, 2*exchangeTimeout, done) != nil || enough() {
			return
		}
	}
}

func (m *Manager) exchange(ctx context.Context, node, address string) error {
	ctx, cancel := context.WithTimeout(ctx, exchangeTimeout)
	defer cancel()
	sent := m.cfg.Now()
	status, err := statusMethod.Call(ctx, m.send, node, address, m.ownStatus())
	if err != nil {
		m.log.Debug("status exchange failed", "node", node, "address", address, "error", err)
		return err
	}
	if err := m.record(node, status, newClockSample(sent, m.cfg.Now(), status.WallNS)); err != nil {
		return err
	}

	// The log normally delivers a newer table. It is copied if the local replica is absent or lags.
	newer := status.TableVersion > m.Table().Version
	m.mu.Lock()
	lagging := m.peerLocked(node).newerTable.track(newer) >= idleExchange
	m.mu.Unlock()
	if lagging || (newer && m.machine.Load() == nil) {
		m.fetchTable(ctx, node, address)
	}
	return nil
}

func (m *Manager) serveStatus(_ context.Context, from string, status statusMessage) (statusMessage, error) {
	err := m.record(from, status, nil)
	return m.ownStatus(), err
}

func (m *Manager) ownStatus() statusMessage {
	loaded := m.tableLoaded.Load() // first, because an earlier TableVersion could be too old
	return statusMessage{
		Version: statusVersion, Node: m.cfg.NodeID, Incarnation: m.cfg.Incarnation, Process: m.cfg.Process,
		Addresses: m.cfg.Addresses, Binary: m.cfg.Binary, WallNS: m.cfg.Now().UnixNano(),
		TableVersion: m.Table().Version, Memory: m.cfg.Memory(), Replicas: m.ownReplicas(), TableLoaded: loaded,
	}
}

// record stores the status of a node. Only a round trip has a clock sample.
func (m *Manager) record(from string, status statusMessage, sample *clockSample) error {
	table := m.Table()
	switch member := table.Node(from); {
	case status.Version != statusVersion || status.Node != from || len(status.Replicas) > meta.MaxShards+1:
		return notExecuted(fmt.Errorf("%w: status version %d of %q from %q", meta.ErrMalformed, status.Version, status.Node, from))
	case from == m.cfg.NodeID,
		member == nil && table.Created():
		return nil
	case member != nil && member.Incarnation != status.Incarnation:
		m.log.Warn("ignoring a node that uses a member's id with another data directory", "node", from)
		return nil
	}

	if status.TableLoaded && table.Version >= status.TableVersion {
		m.tableLoaded.Store(true)
	}
	m.mu.Lock()
	p := m.peerLocked(from)
	old := p.report
	p.report.update(status, m.cfg.Now())
	closed := m.resetBreakersLocked(status.Replicas)
	if sample != nil {
		p.addSample(*sample)
	}
	if !old.Reachable {
		m.lastEvent = time.Now()
	}
	m.mu.Unlock()
	if closed || !old.Reachable || old.Addresses != status.Addresses || !slices.EqualFunc(old.Replicas, status.Replicas, sameState) {
		m.notify()
	}
	return nil
}

// sameState compares two reports without the positions that advance with every order.
func sameState(a, b ReplicaReport) bool {
	return a.Shard == b.Shard && a.Number == b.Number && a.Leader == b.Leader && a.Term == b.Term &&
		a.Config == b.Config && a.Down == b.Down && a.Seeding == b.Seeding &&
		a.RetentionMS == b.RetentionMS && a.SoldRetentionMS == b.SoldRetentionMS && a.MaxOpenOrders == b.MaxOpenOrders
}

type (
	tableRequest  struct{ Version uint64 }
	tableResponse struct{ Table *meta.Table } // nil unless newer than the request's version
)

func (m *Manager) fetchTable(ctx context.Context, node, address string) {
	ctx, cancel := context.WithTimeout(ctx, exchangeTimeout)
	defer cancel()
	response, err := tableMethod.Call(ctx, m.send, node, address, tableRequest{m.Table().Version})
	if err != nil {
		m.log.Debug("cannot fetch the cluster table", "node", node, "address", address, "error", err)
	} else if response.Table != nil && response.Table.ID == m.cfg.ClusterID {
		m.publish(response.Table)
	}
}

func (m *Manager) serveTable(_ context.Context, _ string, r tableRequest) (tableResponse, error) {
	if table := m.Table(); table.Version > r.Version {
		return tableResponse{table}, nil
	}
	return tableResponse{}, nil
}

// runDiscovery contacts the seeds while the table is unknown or a node is unreachable. A status
// exchange gives both sides the current address, so a cluster recovers even if all nodes have
// moved.
func (m *Manager) runDiscovery() {
	for ok := len(m.cfg.Seeds) > 0; ok; ok = m.sleep(m.ctx, m.exchangeInterval(), nil) == nil {
		for _, address := range m.cfg.Seeds {
			if !m.Table().Created() {
				m.spawn(func() { m.fetchTable(m.ctx, "", address) })
			} else if len(m.unreachable()) > 0 {
				m.discover(address)
			}
		}
	}
}

// discover requests the ID of the node at an address. The exchange that follows verifies the ID.
func (m *Manager) discover(address string) {
	ctx, cancel := context.WithTimeout(m.ctx, exchangeTimeout)
	defer cancel()
	status, err := statusMethod.Call(ctx, m.send, "", address, m.ownStatus())
	if err != nil {
		return
	}
	m.host.Load().port.Forget("", address)
	if status.Node != "" && status.Node != m.cfg.NodeID {
		_ = m.exchange(m.ctx, status.Node, address)
	}
}
