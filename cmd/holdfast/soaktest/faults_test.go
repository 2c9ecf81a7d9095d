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

// Each fault is repaired before its function returns.
var faults = map[string]func(*soak){
	"leader killed":  func(s *soak) { s.kill(s.leaderIn(s.restartableZone())) },
	"standby killed": func(s *soak) { s.kill(s.nodes[primaries]) },
	"majority killed": func(s *soak) {
		s.leaderIn(1).Kill()
		s.nodes[2].Kill()
		s.sleepUpTo(maxOutage / 2)
		s.fleet.StartAll(s.nodes[1], s.nodes[2])
	},
	"leader drained": func(s *soak) {
		n := s.leaderIn(s.restartableZone())
		n.Stop()
		n.Restart()
	},
	"leader paused": func(s *soak) {
		n := s.leaderIn(s.random.IntN(primaries))
		n.Pause()
		s.sellDuringOutage()
		n.Resume()
	},
	"leader cut off":         func(s *soak) { s.cut(s.leaderIn(s.random.IntN(primaries)), false) },
	"standby cut off":        func(s *soak) { s.cut(s.nodes[primaries], false) },
	"leader cut off one way": func(s *soak) { s.cut(s.leaderIn(s.random.IntN(primaries)), true) },
	"node added and another removed": func(s *soak) {
		zone := s.restartableZone()
		old := s.leaderIn(zone)
		s.addNode(zone)
		s.remove(old)
	},
	"dead node replaced": func(s *soak) {
		zone := s.restartableZone()
		s.leaderIn(zone).Kill()
		s.remove(s.nodes[zone])
		s.addNode(zone)
	},
	"sites switched and back": func(s *soak) {
		s.switchTo("west")
		s.sellDuringOutage()
		s.switchTo("main")
	},
	"database killed": func(s *soak) {
		s.db.kill(s.t)
		s.sellDuringOutage()
		s.db.start(s.t)
	},
	"relay killed": func(s *soak) {
		s.killRelay()
		s.sleepUpTo(maxOutage / 2)
		s.startRelay(s.relay.Args[1:]...)
	},
}

func faultNames() []string { return slices.Sorted(maps.Keys(faults)) }

// injectFault injects every kind once before it repeats any.
func (s *soak) injectFault() (name string) {
	if len(s.nextFaults) == 0 {
		names := faultNames()
		s.random.Shuffle(len(names), func(i, j int) { names[i], names[j] = names[j], names[i] })
		s.nextFaults = names
	}
	name, s.nextFaults = s.nextFaults[0], s.nextFaults[1:]
	s.appendLine("faults.log", time.Now().Format(time.RFC3339Nano)+" "+name)
	faults[name](s)
	s.awaitSettled()
	s.buyOnEveryShard()
	s.counts.add(name, 1)
	s.injected++
	return name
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

// sellDuringOutage requires the sale to continue before the fault is repaired.
func (s *soak) sellDuringOutage() {
	s.sleepUpTo(maxOutage)
	s.buyOnEveryShard()
}

func (s *soak) kill(n *fleettest.Node) {
	n.Kill()
	s.sellDuringOutage()
	n.Restart()
}

func (s *soak) cut(n *fleettest.Node, oneWay bool) {
	p := s.network.cut(n, oneWay)
	waittest.Until(s.t, "the partition holds back data", p.blocked.Load)
	s.sellDuringOutage()
	s.network.heal()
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
	n.Kill()
	s.must(checkLog(n.ID, n.Log()))
	s.must(os.RemoveAll(n.DataDir))
}

func (s *soak) switchTo(site string) {
	s.change(site+" is the primary site", func(ctx context.Context) (meta.PlanResult, error) {
		return operator.Switch(ctx, s.nodes[0].Client, meta.SwitchRequest{Site: site, AllowFewerVoters: true}, false)
	}, func(o meta.Overview) bool { return o.PrimarySite == site })
}
