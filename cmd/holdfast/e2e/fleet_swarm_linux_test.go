package e2e

import (
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"holdfast/cmd/holdfast/fleettest"
	"holdfast/internal/testkit/longtest"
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
	// swarmFiles bounds the growth of open files other than sockets, such as new log segments.
	swarmFiles              = 20
	swarmNodes, swarmShards = 3, 4
	// swarmSockets bounds a node's sockets when it has no clients. Elections fill the connection
	// pools, which never shrink, so the bound is their capacity and not a multiple of the first
	// measurement. Each term counts both directions.
	swarmSockets = 2*(swarmNodes-1)*(swarmShards+1)*3 + // Raft: three per peer and group
		2*swarmNodes*2 + // RPC: two per node, including the node itself
		3 + 1 // the listeners and the test's scrape of the metrics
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
	kind, node := kinds[s.random.IntN(len(kinds))], s.fleet.Nodes[s.random.IntN(swarmNodes)]
	if leader, _ := s.fleet.BusiestLeader(s.skus); s.random.IntN(3) > 0 {
		node = leader
	}
	s.done[kind]++
	faults[kind](s, node)
}

type usage struct {
	bytes          float64
	files, sockets int
}

// usage returns the highest values of all nodes.
func (s *swarm) usage() (most usage) {
	for _, n := range s.fleet.Nodes {
		most.bytes = max(most.bytes, gauge(s.t, n.Process(), "process_resident_memory_bytes"))
		descriptors, err := filepath.Glob(fmt.Sprintf("/proc/%d/fd/*", n.Process().PID()))
		if err != nil || len(descriptors) == 0 {
			s.t.Fatalf("cannot list the descriptors of %s: %v", n.ID, err)
		}
		sockets := 0
		for _, descriptor := range descriptors {
			target, err := os.Readlink(descriptor)
			if err == nil && strings.HasPrefix(target, "socket:") {
				sockets++
			}
		}
		most.files, most.sockets = max(most.files, len(descriptors)-sockets), max(most.sockets, sockets)
	}
	return most
}

// After a sequence of random faults under load, the audit must pass, and no node may have leaked
// memory, files or sockets.
func TestSwarmOfFaults(t *testing.T) {
	longtest.Skip(t, wholeProcesses)
	t.Parallel()
	if *swarmSeed == 0 {
		*swarmSeed = uint64(time.Now().UnixNano())
	}
	t.Logf("again: go test ./cmd/holdfast/e2e -v -run TestSwarmOfFaults -args -swarm %v -swarm-seed %d", *swarmFor, *swarmSeed)
	s := &swarm{t: t, random: rand.New(rand.NewPCG(*swarmSeed, 1)), net: newNetwork(t, swarmNodes), done: make(map[string]int)}
	s.fleet = fleettest.Start(t, fleettest.Options{
		Nodes: swarmNodes, Shards: swarmShards, Args: []string{"--insecure"}, Configure: s.net.configure,
	})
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
	if (*swarmFor >= swarmKinds && len(s.done) < len(faults)) || injected == 0 || orders < 100 {
		s.t.Errorf("vacuous: %d orders, %d faults: %v", orders, injected, s.done)
	}
	s.t.Logf("%d faults: %s; memory %.0f to %.0f MiB, files %d to %d", injected, fmt.Sprint(s.done), before.bytes/(1<<20), after.bytes/(1<<20),
		before.files, after.files)
	for _, n := range s.fleet.Nodes {
		n.Client.Close()
	}
	s.fleet.Await("no descriptor has leaked when the clients have gone", func() error {
		if now := s.usage(); now.files > before.files+swarmFiles || now.sockets > swarmSockets {
			return fmt.Errorf("%d files (at most %d) and %d sockets (at most %d)", now.files, before.files+swarmFiles, now.sockets, swarmSockets)
		}
		return nil
	})
}
