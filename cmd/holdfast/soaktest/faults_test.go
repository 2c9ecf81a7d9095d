//go:build linux

package soaktest

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"time"

	"holdfast/api/operator"
	"holdfast/cluster/meta"
	"holdfast/cmd/holdfast/fleettest"
	"holdfast/internal/testkit/waittest"
)

// maxOutage exceeds the timeout of an attempt and the hold time.
const maxOutage = 8 * time.Second

// An outage takes one process away until repair is called. Any goroutine may call repair.
type outage struct {
	process string // a node's ID, database or relay
	repair  func()
}

// Each fault calls overlap once, and is repaired before its function returns.
var faults = map[string]func(*soak){
	"leader killed":          func(s *soak) { s.sellDuring(s.kill(s.leaderIn(s.restartableZone()))) },
	"leader drained":         func(s *soak) { s.sellDuring(s.drain(s.leaderIn(s.restartableZone()))) },
	"leader paused":          func(s *soak) { s.sellDuring(s.pause(s.leaderIn(s.random.IntN(primaries)))) },
	"leader cut off":         func(s *soak) { s.sellDuring(s.cut(s.leaderIn(s.random.IntN(primaries)), false)) },
	"leader cut off one way": func(s *soak) { s.sellDuring(s.cut(s.leaderIn(s.random.IntN(primaries)), true)) },
	"standby killed":         func(s *soak) { s.sellDuring(s.kill(s.nodes[primaries])) },
	"standby cut off":        func(s *soak) { s.sellDuring(s.cut(s.nodes[primaries], false)) },
	"database killed":        func(s *soak) { s.sellDuring(s.killDatabase()) },
	"relay killed":           func(s *soak) { s.sellDuring(s.interruptRelay()) },
	"majority killed": func(s *soak) {
		s.leaderIn(1).Kill()
		s.nodes[2].Kill()
		s.overlap(s.nodes[1].ID, s.nodes[2].ID)
		s.sleepUpTo(maxOutage / 2)
		s.fleet.StartAll(s.nodes[1], s.nodes[2])
	},
	"node added and another removed": func(s *soak) {
		zone := s.restartableZone()
		old := s.leaderIn(zone)
		s.overlap(old.ID)
		s.addNode(zone)
		s.remove(old)
	},
	"dead node replaced": func(s *soak) {
		zone := s.restartableZone()
		s.leaderIn(zone).Kill()
		s.overlap(s.nodes[zone].ID)
		s.remove(s.nodes[zone])
		s.addNode(zone)
	},
	"sites switched and back": func(s *soak) {
		s.switchTo("west")
		s.overlap()
		s.sleepUpTo(maxOutage)
		s.buyOnEveryShard()
		s.switchTo("main")
	},
}

func faultNames() []string { return slices.Sorted(maps.Keys(faults)) }

// The kinds of the second fault.
const (
	alsoKilled   = "and a node killed"
	alsoPaused   = "and a node paused"
	alsoCutOff   = "and a node cut off"
	alsoDatabase = "and the database killed"
	alsoRelay    = "and the relay killed"
)

func outageNames() []string {
	return []string{alsoKilled, alsoPaused, alsoCutOff, alsoDatabase, alsoRelay}
}

// injectFault injects every kind once before it repeats any.
func (s *soak) injectFault() (name string) {
	if len(s.nextFaults) == 0 {
		names := faultNames()
		s.random.Shuffle(len(names), func(i, j int) { names[i], names[j] = names[j], names[i] })
		s.nextFaults = names
	}
	name, s.nextFaults = s.nextFaults[0], s.nextFaults[1:]
	s.logFault(name)
	faults[name](s)
	s.repairs.Wait()
	s.awaitSettled()
	s.buyOnEveryShard()
	s.counts.add(name, 1)
	s.injected++
	return name
}

func (s *soak) logFault(name string) {
	s.appendLine("faults.log", time.Now().Format(time.RFC3339Nano)+" "+name)
}

// overlap begins a second fault in a process that the first has left alone. The second fault ends
// by itself, because it may take away the majority for which the first one waits.
func (s *soak) overlap(busy ...string) {
	if len(s.nextOutages) == 0 {
		names := outageNames()
		s.random.Shuffle(len(names), func(i, j int) { names[i], names[j] = names[j], names[i] })
		s.nextOutages = names
	}
	kind := s.nextOutages[0]
	nodes := slices.DeleteFunc(slices.Clone(s.nodes[:]), func(n *fleettest.Node) bool {
		keepsRunning := kind == alsoKilled && n == s.nodes[0]
		return keepsRunning || slices.Contains(busy, n.ID)
	})
	n := nodes[s.random.IntN(len(nodes))]
	s.sleepUpTo(time.Second)
	var second outage
	switch {
	case kind == alsoKilled:
		second = s.kill(n)
	case kind == alsoPaused:
		second = s.pause(n)
	case kind == alsoDatabase && !slices.Contains(busy, "database"):
		second = s.killDatabase()
	case kind == alsoRelay && !slices.Contains(busy, "relay"):
		second = s.interruptRelay()
	default:
		kind = alsoCutOff
		second = s.cut(n, s.random.IntN(2) == 0)
	}
	if kind == s.nextOutages[0] {
		s.nextOutages = s.nextOutages[1:]
	}
	s.logFault(kind + ": " + second.process)
	s.counts.add(kind, 1)
	lasts := time.Duration(s.random.Int64N(int64(maxOutage)))
	s.repairs.Go(func() {
		s.sleep(lasts)
		second.repair()
	})
}

// restartableZone returns a zone of the primary site, but not that of n1.
func (s *soak) restartableZone() int { return 1 + s.random.IntN(primaries-1) }

// leaderIn makes the node of a zone the leader of a random shard, and returns the node.
func (s *soak) leaderIn(zone int) *fleettest.Node {
	s.transfer(1+s.random.Uint32N(shards), s.nodes[zone])
	s.sleepUpTo(time.Second)
	return s.nodes[zone]
}

func (s *soak) transfer(shard uint32, to *fleettest.Node) {
	s.await(fmt.Sprintf("%s leads shard %d", to.ID, shard), func(ctx context.Context) error {
		_, err := operator.Transfer(ctx, to.Client, shard, to.ID)
		return err
	})
}

// sellDuring requires the sale to continue before the outage is repaired.
func (s *soak) sellDuring(o outage) {
	s.overlap(o.process)
	s.sleepUpTo(maxOutage)
	s.buyOnEveryShard()
	o.repair()
}

func (s *soak) kill(n *fleettest.Node) outage {
	n.Kill()
	return s.untilRestart(n)
}

func (s *soak) drain(n *fleettest.Node) outage {
	n.Stop()
	return s.untilRestart(n)
}

func (s *soak) untilRestart(n *fleettest.Node) outage {
	return outage{n.ID, func() { n.Restart() }}
}

func (s *soak) pause(n *fleettest.Node) outage {
	n.Pause()
	return outage{n.ID, n.Resume}
}

func (s *soak) cut(n *fleettest.Node, oneWay bool) outage {
	p := s.network.cut(n, oneWay)
	waittest.Until(s.t, "the partition holds back data", p.isEffective)
	return outage{n.ID, func() { s.network.heal(p) }}
}

func (s *soak) killDatabase() outage {
	s.db.kill(s.t)
	return outage{"database", func() { s.db.start(s.t) }}
}

func (s *soak) interruptRelay() outage {
	s.killRelay()
	return outage{"relay", func() { s.startRelay(s.relay.Args[1:]...) }}
}

// change repeats a request whenever no change is running, until the cluster has its result.
func (s *soak) change(event string, request func(context.Context) (meta.PlanResult, error), done func(meta.Overview) bool) {
	s.await(event, func(ctx context.Context) error {
		o, err := operator.Cluster(ctx, s.nodes[0].Client)
		if err == nil && len(o.Changes) == 0 {
			if done(o) {
				return nil
			}
			_, err = request(ctx)
		}
		return errors.Join(err, fmt.Errorf("cluster %+v", o))
	})
}

func (s *soak) remove(n *fleettest.Node) {
	s.change(n.ID+" is removed", func(ctx context.Context) (meta.PlanResult, error) {
		return operator.RemoveNode(ctx, s.nodes[0].Client, n.ID, false)
	}, func(o meta.Overview) bool {
		return !slices.ContainsFunc(o.Nodes, func(member meta.NodeStatus) bool { return member.ID == n.ID })
	})
	s.discard(n)
}

func (s *soak) discard(n *fleettest.Node) {
	n.Kill()
	s.must(checkLog(n.ID, n.Log()))
	s.must(os.RemoveAll(n.DataDir))
}

func (s *soak) switchTo(site string) {
	s.change(site+" is the primary site", func(ctx context.Context) (meta.PlanResult, error) {
		return operator.Switch(ctx, s.nodes[0].Client, meta.SwitchRequest{Site: site, AllowFewerVoters: true}, false)
	}, func(o meta.Overview) bool { return o.PrimarySite == site })
}
