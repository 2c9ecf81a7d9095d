package meta

import (
	"fmt"
	"maps"
	"slices"
	"testing"

	"pgregory.net/rapid"
)

// The founder of a world has no site label.
const home, away = "", "away"

func inSync(uint32, Replica) string { return "" }

func (w *world) register(site, zone string) Goal {
	id := fmt.Sprintf("m%d", w.keys)
	w.must(&AddNode{Node: id, Incarnation: 9, Addresses: Addresses{Peer: id + ":1"}, Binary: Binary{Level: 1}, Site: site, Zone: zone})
	w.up[id] = true
	return Goal{Kind: AddingNode, Node: id}
}

// newSites returns a settled world with a founder and further nodes in random zones.
func newSites(t *rapid.T, primaries, standbys int) *world {
	w := newWorld(t, rapid.IntRange(1, 5).Draw(t, "shards"))
	w.must(&SetSettings{Patch: SettingsPatch{MaxNodes: new(int64(MaxNodesLimit))}})
	for range primaries - 1 {
		w.register(home, w.drawZone())
	}
	for range standbys {
		w.register(away, w.drawZone())
	}
	w.begin(Goal{Kind: Balancing})
	w.settle()
	return w
}

func (w *world) drawZone() string { return []string{"a", "b", "", "c"}[w.roll(4)] }

func (w *world) nodesAt(site string) (ids []string) {
	for _, n := range w.state.table.Nodes {
		if n.Site == site {
			ids = append(ids, n.ID)
		}
	}
	return ids
}

func (w *world) checkNoStandbyVotes() {
	for i, g := range w.groups {
		voters := slices.Concat(g.Voters(), w.state.table.Shards[i].Nodes(Voter))
		if slices.ContainsFunc(voters, w.state.table.IsStandby) {
			w.t.Fatalf("a standby votes in group %d: %v of %+v", i, voters, w.state.table.Nodes)
		}
	}
}

// perZone counts the nodes that are at a site, by zone.
func (w *world) perZone(site string, nodes []string) (counts map[string]int, total int) {
	counts = map[string]int{}
	for _, id := range nodes {
		if n := w.state.table.Node(id); n.Site == site {
			counts[n.Zone]++
			total++
		}
	}
	return counts, total
}

// checkZones checks the layout of a site after a balance.
func (w *world) checkZones(site string) {
	zones, nodes := w.perZone(site, w.nodesAt(site))
	load := map[string]int{}
	for _, p := range w.state.table.Shards {
		voters, total := w.perZone(site, p.Nodes(Voter))
		if total > 0 && len(zones) >= 3 && 2*slices.Max(slices.Collect(maps.Values(voters))) >= total {
			w.t.Fatalf("group %d does not survive a zone loss: voters %v, nodes %v", p.ID, voters, zones)
		}
		if p.ID == 0 {
			continue
		}
		used, replicas := w.perZone(site, p.Nodes(Voter, Learner))
		if replicas != min(nodes, 3) || len(used) != min(len(zones), 3) {
			w.t.Fatalf("shard %d has the replicas %v on the nodes %v", p.ID, used, zones)
		}
		for _, r := range p.Replicas {
			load[r.Node]++
		}
	}
	for _, a := range w.nodesAt(site) {
		for _, b := range w.nodesAt(site) {
			if w.state.table.Node(a).Zone == w.state.table.Node(b).Zone && load[a] > load[b]+1 {
				w.t.Fatalf("%s and %s are uneven: %v", a, b, load)
			}
		}
	}
}

// Nodes join, leave and change their zones, and the sites switch, all under faults.
func TestSites(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		w := newSites(t, rapid.IntRange(1, 7).Draw(t, "primaries"), rapid.IntRange(0, 5).Draw(t, "standbys"))
		for range 4 {
			w.changeSites()
			w.checkNoStandbyVotes()
			w.begin(Goal{Kind: Balancing})
			w.settle()
			w.checkSettled(false)
			w.checkZones(home)
			w.checkZones(away)
			if again, _ := NewPlan(w.state.table, w.view(), Goal{Kind: Balancing}); len(again.Steps) > 0 {
				t.Fatalf("a second balance plans %v", again.Steps)
			}
		}
	})
}

func (w *world) changeSites() {
	before := w.state.table
	some := before.Nodes[w.roll(len(before.Nodes))]
	goal := Goal{Kind: Balancing}
	switch w.roll(4) {
	case 0:
		goal = Goal{Kind: Switching, Site: some.Site}
	case 1:
		goal = Goal{Kind: RemovingNode, Node: some.ID}
	case 2:
		goal = w.register([]string{home, away}[w.roll(2)], w.drawZone())
	default:
		w.must(&UpdateZone{Node: some.ID, Incarnation: some.Incarnation, Zone: w.drawZone()})
	}
	for range w.roll(3) {
		w.kill()
	}
	if w.begin(goal) {
		w.runWithFaults()
	}
	w.settle()
	if goal.Kind != Switching {
		return
	}
	site := before.Nodes[w.roll(len(before.Nodes))].Site // Either site follows an abort.
	begin, out := NewSwitch(w.state.table, w.view(), SwitchRequest{site, true}, inSync)
	if out != accepted {
		w.t.Fatalf("switch to %q: %v", site, out.Err())
	}
	w.must(begin)
	w.settle()
	if after := w.state.table; after.PrimarySite != site || after.NextReplica != before.NextReplica {
		w.t.Fatalf("the switch to %q ended at %q, or moved data: %+v", site, after.PrimarySite, after.Shards)
	}
}

func TestSitesRefuseUnsafeChanges(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		w := newSites(t, 3, 1)
		expect := func(want Code, r SwitchRequest, problem func(uint32, Replica) string) {
			if _, out := NewSwitch(w.state.table, w.view(), r, problem); out.Code != want {
				t.Fatalf("%+v: %v, want %v", r, out.Code, want)
			}
		}
		expect(InvalidValue, SwitchRequest{"third", true}, inSync)
		expect(FewerVoters, SwitchRequest{away, false}, inSync)
		expect(StandbyBehind, SwitchRequest{away, true}, func(uint32, Replica) string { return "lags" })
		standby := w.nodesAt(away)[0]
		w.up[standby] = false
		expect(SiteUnreachable, SwitchRequest{away, true}, inSync)
		w.heal()
		for _, id := range w.nodesAt(home) {
			w.up[id] = false
		}
		expect(NoLeader, SwitchRequest{away, true}, func(uint32, Replica) string { return "lags" })
		w.heal()

		w.begin(Goal{Kind: Switching, Site: away})
		w.abort()
		if w.state.table.PrimarySite != home {
			t.Fatalf("a site without voters is primary")
		}
		w.begin(Goal{Kind: Switching, Site: away})
		w.settle()
		if _, out := NewPlan(w.state.table, w.view(), Goal{Kind: RemovingNode, Node: standby}); out.Code != LastVoter {
			t.Fatalf("removing the last primary node: %v", out.Code)
		}
	})
}

// A standby site fails while a node joins it, and is then removed node by node.
func TestSitesNeverWaitForAStandby(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		w := newSites(t, 3, rapid.IntRange(0, 4).Draw(t, "standbys"))
		complete := func() {
			for rounds := 0; w.state.table.ActiveChange() != nil; rounds++ {
				d := reconciler{cluster: w.state.table, left: Remaining(w.state.table, w.view())}
				d.todo = d.left.Next()
				if rounds > 200 {
					t.Fatalf("the change waits: %+v", d.left)
				}
				d.act(w)
			}
		}
		w.begin(w.register(away, ""))
		for _, id := range w.nodesAt(away) {
			w.up[id] = false
		}
		complete()
		for _, id := range w.nodesAt(away) {
			w.begin(Goal{Kind: RemovingNode, Node: id})
			complete()
		}
		if w.state.table.HasStandby() {
			t.Fatalf("a standby remains: %+v", w.state.table.Nodes)
		}
	})
}

func TestSitesRefillPrefersAnUnusedZone(t *testing.T) {
	z := zones{"a1": "a", "a2": "a", "b1": "b", "c1": "c"}
	nodes := slices.Sorted(maps.Keys(z))
	got := refill(layout{1: {"a1", "b1", "lost"}, 2: {"a1", "b1", "c1"}}, nodes, nodes, 3, z)
	if !slices.Equal(got[1], got[2]) {
		t.Errorf("got %v, want c1 in place of the lost node, although a2 is idle", got)
	}
}
