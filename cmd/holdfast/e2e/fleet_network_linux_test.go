package e2e

import (
	"flag"
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	"holdfast/client"
	"holdfast/cluster/meta"
	"holdfast/cmd/holdfast/fleettest"
	"holdfast/internal/testkit/longtest"
	"holdfast/internal/testkit/waittest"
)

var (
	cutRounds = flag.Int("cutrounds", 1, "how often each way to cut a leader off is tried")
	cutTime   = flag.Duration("cuttime", 1200*time.Millisecond, "how long a leader stays cut off after others sell")
)

const (
	partitionTimeout = time.Second
)

// partitionTest is a fleet on a network that can be partitioned.
type partitionTest struct {
	t       *testing.T
	net     *network
	fleet   *fleettest.Fleet
	history *historyRecorder
	many    []string // SKUs with plenty of stock
	// few is a scarce SKU that sells out and regains units through cancellations.
	few string
}

func startPartitionTest(t *testing.T, nodes int) *partitionTest {
	s := &partitionTest{t: t, net: newNetwork(t, nodes), history: newHistoryRecorder(t)}
	s.fleet = fleettest.Start(t, fleettest.Options{
		Nodes: nodes, Args: []string{"--insecure"}, Configure: s.net.configure, Observe: s.history.observe,
	})
	s.many, s.few = s.history.createSKUs(s.fleet, 4)
	return s
}

// sell starts ordering and reading through all nodes.
func (s *partitionTest) sell() (stop func()) {
	load := s.fleet.Load(fleettest.LoadConfig{
		SKUs: s.many, Clients: 12, Pace: 20 * time.Millisecond, Timeout: partitionTimeout,
	})
	// Keep the rate low: each unknown outcome on a scarce SKU enlarges the linearizability search.
	scarce := s.fleet.Load(fleettest.LoadConfig{
		SKUs: []string{s.few}, Clients: 4, Pace: 80 * time.Millisecond, Timeout: partitionTimeout, PayPercent: -1, CancelPercent: 98,
	})
	s.history.read(s.fleet, append([]string{s.few}, s.many...))
	return func() {
		load.Stop()
		scarce.Stop()
	}
}

// cut separates nodes from the majority.
type cut struct {
	name string
	make func()
	// The nodes in off lose the majority for the affected SKUs. They lead the SKUs in led.
	off           []*fleettest.Node
	affected, led []string
}

// leader waits for a healthy cluster and returns its busiest leader with that leader's SKUs.
func (s *partitionTest) leader() (*fleettest.Node, []string) {
	s.t.Helper()
	s.fleet.AwaitSettled()
	s.fleet.AwaitSales(s.many, 3)
	return s.fleet.BusiestLeader(s.many)
}

func (s *partitionTest) isFew(sku string) bool { return sku == s.few }

func (s *partitionTest) all() []string { return append([]string{s.few}, s.many...) }

// partitionAndHeal checks that the majority keeps selling while the minority neither accepts nor
// refuses orders.
func (s *partitionTest) partitionAndHeal(c cut) {
	s.t.Helper()
	begun := time.Now()
	c.make()
	done := time.Now()
	s.fleet.AwaitSales(slices.DeleteFunc(slices.Clone(c.affected), s.isFew), 3)
	gap := s.fleet.Stats.LongestGap(slices.DeleteFunc(slices.Clone(c.led), s.isFew), begun)
	minority := s.fleet.Load(fleettest.LoadConfig{
		SKUs: c.affected, Nodes: c.off, Clients: 2 * len(c.affected), Timeout: partitionTimeout / 2,
	})
	<-time.After(*cutTime)
	waittest.Until(s.t, "the minority is called", func() bool {
		return slices.ContainsFunc(s.history.between(c.off[0].ID, done, time.Now()), func(op fleettest.Op) bool {
			return slices.Contains(c.affected, op.Order.SKU)
		})
	})
	minority.Stop()
	healing := time.Now()
	codes := make(map[string]int)
	for _, n := range c.off {
		for _, op := range s.history.between(n.ID, done, healing) {
			if slices.Contains(c.affected, op.Order.SKU) {
				codes[s.checkMinorityReply(c.name, n, op)]++
			}
		}
	}
	s.net.heal()
	s.fleet.AwaitSales(s.many, 3)
	s.t.Logf("%s: %s led %d of %d SKUs; no sale of those for %s; its responses: %s", c.name, c.off[0].ID, len(c.led), len(s.many),
		gap, fmt.Sprint(codes))
}

func (s *partitionTest) checkMinorityReply(name string, n *fleettest.Node, op fleettest.Op) (code string) {
	if op.Err == nil || client.IsRefused(op.Err) {
		s.t.Errorf("%s: %s decided a call without a majority: %+v", name, n.ID, op)
	}
	code = client.CodeOf(op.Err)
	if code == "" {
		return "no answer"
	}
	return code
}

func (s *partitionTest) end(stop func()) {
	s.t.Helper()
	stop()
	s.fleet.Audit()
	s.history.check(s.fleet.Nodes[0].Retrying)
}

// A leader loses its inbound traffic, its outbound traffic, or both. After healing, the replicas
// must match and the history must be linearizable.
func TestLeaderIsCutOff(t *testing.T) {
	longtest.Skip(t, wholeProcesses)
	t.Parallel()
	s := startPartitionTest(t, 3)
	stop := s.sell()
	ways := map[string]func(leader int){
		"isolated": func(leader int) { s.net.isolate(leader) }, "inbound dropped": s.net.dropInbound, "outbound dropped": s.net.dropOutbound,
	}
	for range *cutRounds {
		for _, name := range slices.Sorted(maps.Keys(ways)) {
			leader, led := s.leader()
			s.partitionAndHeal(cut{name: name, make: func() { ways[name](leader.Index) }, off: []*fleettest.Node{leader}, affected: s.all(), led: led})
		}
	}
	s.end(stop)
}

// Two of five nodes are isolated together: a shard's leader and a node without a replica of that
// shard. Other shards may keep their majority on either side.
func TestLeaderIsCutOffWithAMinority(t *testing.T) {
	longtest.Skip(t, wholeProcesses)
	t.Parallel()
	s := startPartitionTest(t, 5)
	stop := s.sell()
	for range *cutRounds {
		leader, led := s.leader()
		shard, hasReplica := s.fleet.ShardOf(led[0]), make(map[string]bool)
		shards := s.fleet.Shards()
		for _, r := range shards[slices.IndexFunc(shards, func(s meta.ShardStatus) bool { return s.ID == shard })].Replicas {
			hasReplica[r.Node] = true
		}
		other := s.fleet.Nodes[slices.IndexFunc(s.fleet.Nodes, func(n *fleettest.Node) bool { return !hasReplica[n.ID] })]
		affected := slices.DeleteFunc(s.all(), func(sku string) bool { return s.fleet.ShardOf(sku) != shard })
		s.partitionAndHeal(cut{
			name: "with a minority", make: func() { s.net.isolate(leader.Index, other.Index) }, off: []*fleettest.Node{leader, other}, affected: affected, led: affected,
		})
	}
	s.end(stop)
}
