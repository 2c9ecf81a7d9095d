package sdktest

import (
	"cmp"
	"crypto/rand"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/rogpeppe/go-internal/testscript"

	"holdfast/api/access"
	"holdfast/bench/fleet"
	"holdfast/client"
	"holdfast/cluster/peer"
	"holdfast/cmd/holdfast/cli"
	"holdfast/cmd/holdfast/fleettest"
	"holdfast/internal/testkit/waittest"
)

// Main runs the tests with a holdfast program in PATH. Call it from TestMain. The program is the
// test binary itself, so nothing is built, and a change of the server invalidates cached results.
func Main(m *testing.M) {
	testscript.Main(m, map[string]func(){"holdfast": func() {
		os.Exit(cli.Run(cli.Process{Args: os.Args[1:], Env: os.Environ(), In: os.Stdin, Out: os.Stdout, Err: os.Stderr}))
	}})
}

// Cluster is a fleet of node processes with API keys and waiting-room listeners. The clients of its
// nodes use AdminKey.
type Cluster struct {
	*fleettest.Fleet
	// OrderKey has the name "shop", and AdminKey the name "ops". IdentityKey signs identity tokens.
	OrderKey, AdminKey, IdentityKey string
}

// StartCluster starts nodes that exit with the test, and waits until they have settled. args are
// additional flags of "holdfast serve". The package's TestMain must call Main.
func StartCluster(t testing.TB, nodes int, args ...string) *Cluster {
	t.Helper()
	var entries strings.Builder
	newKey := func(name, roleName string) string {
		role, roleErr := access.ParseRole(roleName)
		key, keyErr := access.NewKey(rand.Reader)
		entry, entryErr := access.KeyFileLine(access.Caller{Name: name, Role: role}, key)
		if err := cmp.Or(roleErr, keyErr, entryErr); err != nil {
			t.Fatal(err)
		}
		entries.WriteString(entry + "\n")
		return key
	}
	c := &Cluster{OrderKey: newKey("shop", "order"), AdminKey: newKey("ops", "admin"), IdentityKey: newKey("identity", "identity")}
	keys := filepath.Join(t.TempDir(), "keys.yaml")
	token := filepath.Join(t.TempDir(), "join.token")
	err := cmp.Or(os.WriteFile(keys, []byte(entries.String()), 0o600), os.WriteFile(token, []byte(peer.NewToken()), 0o600))
	if err != nil {
		t.Fatal(err)
	}
	args = append([]string{"--api-keys", keys, "--join-token-file", token, "--waiting-room", "127.0.0.1:0", "--body-timeout", "1m"}, args...)
	c.Fleet = fleettest.Start(t, fleettest.Options{Nodes: nodes, Shards: 2, APIKey: c.AdminKey, Args: args})
	return c
}

// WaitingRoom returns the URL of the first node's waiting-room listener. A restart changes it.
func (c *Cluster) WaitingRoom() string { return "http://" + c.Nodes[0].Process().Ready.WaitingRoom }

// Env describes the cluster to a test in another language. Lists of URLs are separated by commas.
// The names avoid the prefix HOLDFAST_, because holdfast rejects unknown variables that have it.
func (c *Cluster) Env() []string {
	var public, admin []string
	for _, n := range c.Nodes {
		public = append(public, "http://"+n.Addrs[0])
		admin = append(admin, "http://"+n.Addrs[1])
	}
	return []string{
		"TEST_NODES=" + strings.Join(public, ","), "TEST_ADMIN_NODES=" + strings.Join(admin, ","),
		"TEST_WAITING_ROOM=" + c.WaitingRoom(),
		"TEST_ORDER_KEY=" + c.OrderKey, "TEST_ADMIN_KEY=" + c.AdminKey, "TEST_IDENTITY_KEY=" + c.IdentityKey,
	}
}

// StartDefaultNodes returns the public listeners, separated by commas, and an admin client. It does
// not use fleettest, whose flags suit tests and not measurements. Calling stop is optional.
func StartDefaultNodes(b *testing.B) (nodes string, admin *client.Client, stop func()) {
	f, err := fleet.New(fleet.Config{
		Program: "holdfast", Dir: b.TempDir(), Nodes: 3,
		Flags: []string{"--disk-stall-exit", "1m", "--body-timeout", "1m"}, // for a busy machine
	})
	failOn(b, err)
	b.Cleanup(f.Kill)
	failOn(b, fleet.Start(waittest.Context(b), f.Nodes...))
	var public []string
	for _, n := range f.Nodes {
		public = append(public, n.HTTP())
	}
	admin, err = client.New(client.Config{AdminAddr: f.Nodes[0].Admin()})
	failOn(b, err)
	b.Cleanup(admin.Close)
	return "http://" + strings.Join(public, ",http://"), admin.Retrying(client.RetryPolicy{}), f.Kill
}

// ReportRatios reports the median and the range of a paired benchmark, instead of its time.
func ReportRatios(b *testing.B, name string, ratios []float64) {
	sorted := slices.Sorted(slices.Values(ratios))
	b.ReportMetric(0, "ns/op")
	b.ReportMetric((sorted[(len(sorted)-1)/2]+sorted[len(sorted)/2])/2, "median-"+name)
	b.ReportMetric(sorted[0], "min-"+name)
	b.ReportMetric(sorted[len(sorted)-1], "max-"+name)
}
