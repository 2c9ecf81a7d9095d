package main

import (
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"holdfast/cmd/holdfast/fleettest"
	"holdfast/internal/longtest"
	"holdfast/internal/waittest"
)

var (
	swarmFor  = flag.Duration("swarm", 10*time.Second, "how long TestSwarmOfFaults runs; 30m for acceptance")
	swarmSeed = flag.Uint64("swarm-seed", 0, "seed of TestSwarmOfFaults; 0 is random")
)

const (
	// swarmKinds is the duration from which a run must include every kind of fault.
	swarmKinds = 5 * time.Minute
	// swarmBytesPerOrder bounds a node's memory growth, including the garbage collector's overhead.
	swarmBytesPerOrder = 1200
	// swarmFiles bounds the growth of open files, measured without clients.
	swarmFiles = 40
)

// swarm injects random faults into a fleet.
type swarm struct {
	t      *testing.T
	random *rand.Rand
	net    *network
	fleet  *fleettest.Fleet
	skus   []string
	done   map[string]int
}

// Each fault is repaired before its function returns.
var faults = map[string]func(s *swarm, n *fleettest.Node){
	"killed": func(s *swarm, n *fleettest.Node) {
		n.Kill()
		s.sleepUpTo(2 * time.Second)
		n.Restart()
	},
	"killed while it starts": func(s *swarm, n *fleettest.Node) {
		n.Kill()
		long := time.Now().Add(time.Duration(s.random.Int64N(int64(500 * time.Millisecond))))
		n.StartAndKillWhen("a random delay passed", func() bool { return time.Now().After(long) })
		n.Restart()
	},
	"all killed": func(s *swarm, _ *fleettest.Node) {
		s.fleet.KillAll()
		s.fleet.StartAll(s.fleet.Nodes...)
	},
	"drained": func(_ *swarm, n *fleettest.Node) {
		n.Stop()
		n.Restart()
	},
	"stopped": func(s *swarm, n *fleettest.Node) {
		n.Pause()
		s.sleepUpTo(3 * time.Second)
		n.Resume()
	},
	"cut off":          func(s *swarm, n *fleettest.Node) { s.cut(func() { s.net.isolate(n.Index) }) },
	"inbound dropped":  func(s *swarm, n *fleettest.Node) { s.cut(func() { s.net.dropInbound(n.Index) }) },
	"outbound dropped": func(s *swarm, n *fleettest.Node) { s.cut(func() { s.net.dropOutbound(n.Index) }) },
	"leads everything": func(s *swarm, n *fleettest.Node) { leadAllShards(s.t, s.fleet, n) },
}

func (s *swarm) cut(how func()) {
	how()
	s.sleepUpTo(4 * time.Second)
	s.net.heal()
}

func (s *swarm) sleepUpTo(most time.Duration) {
	<-time.After(time.Duration(s.random.Int64N(int64(most))))
}

// injectFault prefers the busiest leader.
func (s *swarm) injectFault() {
	kinds := slices.Sorted(maps.Keys(faults))
	kind, node := kinds[s.random.IntN(len(kinds))], s.fleet.Nodes[s.random.IntN(3)]
	if leader, _ := s.fleet.BusiestLeader(s.skus); s.random.IntN(3) > 0 {
		node = leader
	}
	s.done[kind]++
	faults[kind](s, node)
}

type usage struct{ bytes, files float64 }

func (s *swarm) usage() (most usage) {
	for _, n := range s.fleet.Nodes {
		most.bytes = max(most.bytes, gauge(s.t, n.Process(), "process_resident_memory_bytes"))
		most.files = max(most.files, gauge(s.t, n.Process(), "process_open_fds"))
	}
	return most
}

// After a sequence of random faults under load, the audit must pass, and no node may have leaked
// memory or files.
func TestSwarmOfFaults(t *testing.T) {
	longtest.Skip(t, wholeProcesses)
	t.Parallel()
	if *swarmSeed == 0 {
		*swarmSeed = uint64(time.Now().UnixNano())
	}
	t.Logf("again: go test ./cmd/holdfast -v -run TestSwarmOfFaults -args -swarm %v -swarm-seed %d", *swarmFor, *swarmSeed)
	s := &swarm{t: t, random: rand.New(rand.NewPCG(*swarmSeed, 1)), net: newNetwork(t, 3), done: make(map[string]int)}
	s.fleet = fleettest.Start(t, fleettest.Options{Args: []string{"--insecure"}, Configure: s.net.configure})
	s.skus = s.fleet.CreateSKUs(8, ampleStock)
	before, injected := s.usage(), 0
	load := s.fleet.Load(fleettest.LoadConfig{SKUs: s.skus, Clients: 32 * len(s.skus), Pace: 80 * time.Millisecond})
	s.fleet.AwaitSales(s.skus, 20)
	for end := time.Now().Add(*swarmFor); time.Now().Before(end); injected++ {
		s.injectFault()
		s.fleet.AwaitSales(s.skus, 3)
	}
	load.Stop()
	s.check(before, injected, s.fleet.Audit().Orders)
}

// check looks for leaks and rejects a run in which too little happened.
func (s *swarm) check(before usage, injected int, orders int64) {
	s.t.Helper()
	after := s.usage()
	if grown := after.bytes - before.bytes; grown > 256<<20+swarmBytesPerOrder*float64(orders) {
		s.t.Errorf("a node has grown by %.0f MiB with %d orders", grown/(1<<20), orders)
	}
	if *swarmFor >= swarmKinds && len(s.done) < len(faults) || injected == 0 || orders < 100 {
		s.t.Errorf("vacuous: %d orders, %d faults: %v", orders, injected, s.done)
	}
	s.t.Logf("%d faults: %s; memory %.0f to %.0f MiB, files %.0f to %.0f", injected, fmt.Sprint(s.done), before.bytes/(1<<20), after.bytes/(1<<20),
		before.files, after.files)
	for _, n := range s.fleet.Nodes {
		n.Client.Close()
	}
	waittest.Until(s.t, fmt.Sprintf("%v files or fewer are open when the clients have gone", before.files+swarmFiles), func() bool {
		return s.usage().files <= before.files+swarmFiles
	})
}
