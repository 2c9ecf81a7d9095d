package e2e

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"sync"
	"testing"

	"holdfast/cmd/holdfast/fleettest"
	"holdfast/internal/testkit/programtest"
)

// network has one network namespace per node. Each node has a link to the client bridge, which
// always works, and a link to the peer bridge, which tests partition.
type network struct {
	t     *testing.T
	ip    string // the program
	name  string // prefix of all namespaces and links
	net   int    // third byte of the addresses
	nodes int
}

// Both networks are reserved for benchmarks (RFC 2544) and are not routed.
const (
	clientsNet = "198.18"
	peersNet   = "198.19"
	unusedMAC  = "02:00:00:00:fe:fe"
)

// networks serializes the search for a free subnet.
var networks struct {
	sync.Mutex
	made int
}

func newNetwork(t *testing.T, nodes int) *network {
	t.Helper()
	networks.Lock()
	defer networks.Unlock()
	networks.made++
	ip := programtest.Find(t, "ip", "iproute2")
	if os.Geteuid() != 0 {
		t.Skip("skipped: network namespaces need root")
	}
	w := &network{t: t, ip: ip, name: fmt.Sprintf("hf%d%c", os.Getpid(), 'f'+networks.made%16), nodes: nodes}
	if out, err := exec.CommandContext(t.Context(), ip, "netns", "add", w.name+"try").CombinedOutput(); err != nil {
		programtest.Missing(t, fmt.Sprintf("this machine gives no network namespaces: %v: %s", err, out))
	}
	w.try("netns", "del", w.name+"try")
	t.Cleanup(w.remove)
	w.net = w.free()
	for _, bridge := range []string{"c", "p", "q"} {
		w.do("link", "add", w.name+bridge, "type", "bridge")
		w.do("link", "set", w.name+bridge, "up")
	}
	w.do("addr", "add", fmt.Sprintf("%s.%d.1/24", clientsNet, w.net), "dev", w.name+"c")
	for i := range nodes {
		w.do("netns", "add", w.namespace(i))
		w.within(i, "link", "set", "lo", "up")
		w.link(i, "c", clientsNet)
		w.link(i, "p", peersNet)
	}
	return w
}

// free returns the third byte of an unused subnet.
func (w *network) free() int {
	taken := w.do("-o", "-4", "addr", "show")
	for i := range 256 {
		if n := (os.Getpid() + i) % 256; !strings.Contains(taken, fmt.Sprintf(" %s.%d.", clientsNet, n)) {
			return n
		}
	}
	w.t.Fatal("every network is taken")
	return 0
}

// link connects a node to a bridge.
func (w *network) link(i int, bridge, net string) {
	w.t.Helper()
	w.do("link", "add", w.port(i, bridge), "type", "veth", "peer", "name", bridge+"0", "netns", w.namespace(i))
	w.do("link", "set", w.port(i, bridge), "master", w.name+bridge, "up")
	w.within(i, "addr", "add", fmt.Sprintf("%s.%d.%d/24", net, w.net, 10+i), "dev", bridge+"0")
	w.within(i, "link", "set", bridge+"0", "up")
}

func (w *network) namespace(i int) string           { return fmt.Sprintf("%sn%d", w.name, i) }
func (w *network) port(i int, bridge string) string { return fmt.Sprintf("%s%s%d", w.name, bridge, i) }
func (w *network) host(i int) string                { return fmt.Sprintf("%s.%d.%d", clientsNet, w.net, 10+i) }
func (w *network) peer(i int) string                { return fmt.Sprintf("%s.%d.%d", peersNet, w.net, 10+i) }

// isolate moves nodes to a separate bridge, where they reach only each other.
func (w *network) isolate(nodes ...int) {
	w.t.Helper()
	for _, i := range nodes {
		w.do("link", "set", w.port(i, "p"), "master", w.name+"q")
	}
}

func (w *network) dropInbound(i int) {
	w.t.Helper()
	for other := range w.nodes {
		if other != i {
			w.drop(other, i)
		}
	}
}

func (w *network) dropOutbound(i int) {
	w.t.Helper()
	for other := range w.nodes {
		if other != i {
			w.drop(i, other)
		}
	}
}

// drop discards the packets from one node to another.
func (w *network) drop(from, to int) {
	w.t.Helper()
	w.within(from, "neigh", "replace", w.peer(to), "lladdr", unusedMAC, "dev", "p0", "nud", "permanent")
}

// heal ends all partitions.
func (w *network) heal() {
	w.t.Helper()
	for i := range w.nodes {
		w.do("link", "set", w.port(i, "p"), "master", w.name+"p")
		for _, line := range strings.Split(w.within(i, "neigh", "show", "dev", "p0"), "\n") {
			if address, _, _ := strings.Cut(line, " "); strings.Contains(line, unusedMAC) {
				w.within(i, "neigh", "del", address, "dev", "p0")
			}
		}
	}
}

func (w *network) within(i int, args ...string) string {
	w.t.Helper()
	return w.do(append([]string{"-n", w.namespace(i)}, args...)...)
}

func (w *network) do(args ...string) string {
	w.t.Helper()
	out, err := w.try(args...)
	if err != nil {
		w.t.Fatalf("ip %s: %v: %s", strings.Join(args, " "), err, out)
	}
	return out
}

func (w *network) try(args ...string) (string, error) {
	var out bytes.Buffer
	cmd := exec.Command(w.ip, args...)
	cmd.Stdout, cmd.Stderr = &out, &out
	err := cmd.Run()
	return out.String(), err
}

// remove ignores errors, because the setup may have been incomplete.
func (w *network) remove() {
	for i := range w.nodes {
		for _, bridge := range []string{"c", "p"} {
			_, _ = w.try("link", "del", w.port(i, bridge))
		}
		_, _ = w.try("netns", "del", w.namespace(i))
	}
	for _, bridge := range []string{"c", "p", "q"} {
		_, _ = w.try("link", "del", w.name+bridge)
	}
	left, err := w.try("-o", "link", "show")
	spaces, err2 := w.try("netns", "list")
	if err != nil || err2 != nil || strings.Contains(left+spaces, w.name) {
		w.t.Errorf("the network was not fully removed: %v %v\n%s%s", err, err2, left, spaces)
	}
}

// configure runs a node in its namespace.
func (w *network) configure(n *fleettest.Node) {
	host := w.host(n.Index)
	n.Addrs = [3]string{host + ":8080", host + ":8081", w.peer(n.Index) + ":8082"}
	n.Prefix = []string{w.ip, "netns", "exec", w.namespace(n.Index)}
}
