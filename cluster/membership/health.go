package membership

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"holdfast/cluster/meta"
)

const (
	// maxSampleAge discards old measurements of a clock, which may have been changed since.
	maxSampleAge = 5 * time.Second
	// maxSamples of a peer's clock are kept, because a single slow round trip is imprecise.
	maxSamples = 8
)

// ErrClocks is returned by ClocksAgree.
var ErrClocks = errors.New("membership: a majority does not confirm the clock of this node")

// ClocksAgree returns nil if the local wall clock is within skew of a majority of a shard's voters.
// A leader with a wrong clock would expire holds early (R2). It measures missing offsets, and waits
// for slow nodes only while it lacks a majority.
func (m *Manager) ClocksAgree(ctx context.Context, shard uint32, skew time.Duration) error {
	voters := m.votersOf(shard)
	if len(voters) == 0 {
		return fmt.Errorf("%w: the voters of shard %d are unknown", ErrClocks, shard)
	}
	var agree int
	var details string
	var unknown []string
	majority := func() bool {
		agree, details, unknown = m.compareClocks(voters, skew)
		return 2*agree > len(voters)
	}
	for round := 0; !majority(); round++ {
		if round == 3 || len(unknown) == 0 || ctx.Err() != nil {
			advice := "set the clock that is wrong (timedatectl, chronyc tracking)"
			if 2*(agree+len(unknown)) > len(voters) {
				advice = "no clock is known to be wrong: some nodes did not respond in time"
			}
			return fmt.Errorf("%w: shard %d: %d of %d voters agree within %v%s; %s",
				ErrClocks, shard, agree, len(voters), skew, details, advice)
		}
		m.pullStatuses(ctx, unknown, majority)
	}
	return nil
}

// votersOf takes the voters from the local replica, else from other nodes, else from the table.
func (m *Manager) votersOf(shard uint32) []string {
	if g := m.group(shard); g != nil {
		if c, ok := g.Configuration(); ok && len(c.Members) > 0 {
			return c.Voters()
		}
	}
	if c := m.observe().Group(shard); c != nil {
		return c.Voters()
	}
	if p := m.Table().Shard(shard); p != nil {
		return p.Nodes(meta.Voter)
	}
	return nil
}

func (m *Manager) compareClocks(nodes []string, skew time.Duration) (agree int, details string, unknown []string) {
	for _, node := range nodes {
		r := m.lastReport(node)
		now := m.cfg.Now()
		age := now.Sub(r.ClockAt)
		offset := r.Clock - clockJump(r.ClockAt, now)
		switch {
		case node == m.cfg.NodeID:
			agree++
		case age < 0 || age > maxSampleAge || r.ClockError > skew:
			unknown = append(unknown, node)
			details += fmt.Sprintf(", %s: unknown", node)
		case offset.Abs() <= skew:
			agree++
		default:
			details += fmt.Sprintf(", %s: %v", node, offset.Round(time.Millisecond))
		}
	}
	return agree, details, unknown
}

// clockJump returns how far the local clock was set between two readings: the elapsed wall time
// minus the elapsed monotonic time.
func clockJump(from, to time.Time) time.Duration {
	return to.Round(0).Sub(from.Round(0)) - to.Sub(from)
}

// clockSample is one measurement of another node's clock.
type clockSample struct {
	at                  time.Time
	offset, uncertainty time.Duration
}

// newClockSample assumes that the remote clock was read in the middle of the round trip. It counts
// back from the response, because the local clock may have been set since the request.
func newClockSample(sent, received time.Time, remoteNS int64) *clockSample {
	half := received.Sub(sent) / 2
	return &clockSample{received, time.Unix(0, remoteNS).Sub(received.Add(-half)), half + time.Millisecond}
}

// addSample publishes the most precise of the recent samples.
func (p *peerState) addSample(sample clockSample) {
	recent := slices.DeleteFunc(p.samples, func(s clockSample) bool {
		age := sample.at.Sub(s.at)
		return age < 0 || age > maxSampleAge || clockJump(s.at, sample.at).Abs() > s.uncertainty
	})
	p.samples = slices.Insert(recent[:min(len(recent), maxSamples-1)], 0, sample)
	best := slices.MinFunc(p.samples, func(a, b clockSample) int { return cmp.Compare(a.uncertainty, b.uncertainty) })
	p.report.Clock = best.offset
	p.report.ClockError = best.uncertainty
	p.report.ClockAt = sample.at
}

func (m *Manager) updateGauges() {
	table := m.Table()
	var unreachable, steps int64
	var offset time.Duration
	for _, n := range table.Nodes {
		if r := m.lastReport(n.ID); r.Reachable {
			offset = max(offset, r.Clock.Abs())
		} else if n.ID != m.cfg.NodeID {
			unreachable++
		}
	}
	if table.ActiveChange() != nil {
		steps = 1
		if r := m.reconciler.Load(); r != nil {
			steps = max(1, r.remaining.Load())
		}
	}
	m.metrics.version.Set(float64(table.Version))
	m.metrics.unreachable.Set(float64(unreachable))
	m.metrics.clockOffset.Set(offset.Seconds())
	m.metrics.openSteps.Set(float64(steps))
	m.metrics.openBreakers.Set(float64(len(m.routes.Load().open)))
}

// outageLog replaces Raft's frequent messages about unreachable nodes and missing leaders.
type outageLog struct{ nodes, leaders outage }

// outage is a condition that is logged after nodeTimeout, then once a minute, and at its end.
type outage struct {
	stopwatch
	logged time.Time
}

func (o *outage) update(holds bool) (due, ended bool, lasted time.Duration) {
	lasted = time.Since(o.since).Round(time.Second)
	due = o.track(holds) >= nodeTimeout && time.Since(o.logged) >= time.Minute
	ended = !holds && !o.logged.IsZero()
	if due {
		o.logged = time.Now()
	} else if ended {
		o.logged = time.Time{}
	}
	return due, ended, lasted
}

func (m *Manager) logOutages(o *outageLog, leaders map[uint32]leaderTerm) {
	leaderless := 0
	for _, l := range leaders {
		if l.node == "" {
			leaderless++
		}
	}
	unreachable := strings.Join(m.unreachable(), "; ")
	switch due, ended, lasted := o.leaders.update(leaderless > 0); {
	case due:
		m.log.Error("no leader: a shard needs a majority of its replicas",
			"shards", leaderless, "total_shards", len(leaders), "unreachable", unreachable, "duration", lasted)
		if unreachable != "" {
			o.nodes.logged = time.Now() // The message already lists the nodes.
		}
	case ended:
		m.log.Info("every shard has a leader again", "duration", lasted)
	}
	switch due, ended, lasted := o.nodes.update(unreachable != ""); {
	case due:
		m.log.Warn("nodes are unreachable", "unreachable", unreachable, "duration", lasted)
	case ended:
		m.log.Info("all nodes are reachable again", "duration", lasted)
	}
}

// unreachable describes each unreachable node with its address and its last error.
func (m *Manager) unreachable() []string {
	m.mu.Lock()
	defer m.mu.Unlock()
	var lines []string
	for _, n := range m.Table().Nodes {
		p := cmp.Or(m.peers[n.ID], &peerState{})
		if n.ID == m.cfg.NodeID || p.report.Reachable {
			continue
		}
		line := n.ID + " at " + n.Peer
		if op, ok := errors.AsType[*net.OpError](p.lastErr); ok {
			line += ": " + op.Err.Error()
		} else if p.lastErr != nil {
			line += ": " + truncate(Plain(p.lastErr).Error())
		}
		lines = append(lines, line)
	}
	return lines
}
