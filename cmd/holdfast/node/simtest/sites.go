// This file places the machines of a run at two sites, with a slow link between them.

package simtest

import (
	"slices"
	"time"

	"holdfast/cluster/meta"
)

// The founder is at firstSite, so secondSite is the standby site until a switch.
const (
	firstSite  = meta.DefaultSite
	secondSite = "second"
)

// addStandbys starts machines at secondSite, and waits until they have joined. Messages between the
// sites take delay longer in each direction. It returns nil after a violation.
func (s *sim) addStandbys(count int, delay time.Duration) []*member {
	s.net.setSiteDelay(delay)
	var join []string
	for _, m := range s.atSite(firstSite) {
		join = append(join, m.cfg.Peer)
	}
	var added []*member
	for range count {
		m := s.addMember()
		m.cfg.Site = secondSite
		m.cfg.Join = join
		s.net.update(func() { s.net.remote[m.id] = true })
		m.start()
		added = append(added, m)
	}
	if !s.awaitStable() || !s.await("the standby replicas follow", time.Minute, s.replicasFollow) {
		return nil
	}
	return added
}

// replicasFollow reports whether every desired replica is open and has a leader. A change does not
// wait for that at a standby site.
func (s *sim) replicasFollow() bool {
	for _, p := range s.table().Shards {
		for _, m := range s.all() {
			if g := m.group(p.ID); p.On(m.id) != nil && (g == nil || g.Leader() == "") {
				return false
			}
		}
	}
	return true
}

func (s *sim) atSite(site string) []*member {
	return slices.DeleteFunc(slices.Clone(s.all()), func(m *member) bool { return m.cfg.Site != site })
}

// cutSites blocks the link between the sites in both directions, or restores it.
func (s *sim) cutSites(cut bool) {
	first := s.atSite(firstSite)
	second := s.atSite(secondSite)
	s.net.update(func() {
		for _, a := range first {
			for _, b := range second {
				s.net.blocked[link{a.id, b.id}] = cut
				s.net.blocked[link{b.id, a.id}] = cut
			}
		}
	})
}

func (n *network) setSiteDelay(d time.Duration) { n.update(func() { n.siteDelay = d }) }

func (n *network) siteRoundTrip() time.Duration {
	n.mu.Lock()
	defer n.mu.Unlock()
	return 2 * n.siteDelay
}

// delay returns how long a message takes without faults. It requires n.mu.
func (n *network) delay(l link) time.Duration {
	if n.remote[l.from] != n.remote[l.to] {
		return minDelay + n.siteDelay
	}
	return minDelay
}
