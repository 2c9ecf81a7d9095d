//go:build linux

package soaktest

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"holdfast/api/operator"
	"holdfast/bench/fleet/child"
	"holdfast/cluster/meta"
	"holdfast/cmd/holdfast/fleettest"
	"holdfast/internal/testkit/waittest"
	"holdfast/storage"
	"holdfast/storage/mysqltest"
	"holdfast/storage/pgtest"
)

const (
	shards = 3
	// primaries is the number of nodes at the primary site, and so the index of the standby.
	primaries = 3
)

// zones have one node each, except during a replacement. The last is the standby site.
var zones = [primaries + 1]string{"a", "b", "c", "west"}

// cluster has the processes of a run, and their clients.
type cluster struct {
	t       *testing.T
	dir     string
	fleet   *fleettest.Fleet
	nodes   [len(zones)]*fleettest.Node
	newZone int // of the next node, as an index
	network network
	db      sqlServer
	relay   *exec.Cmd
	credentials

	// There is one more of each address than there are zones. A new node takes the free
	// addresses, so the clients and the relay need no new configuration.
	public, admin, waitingRooms []string
	clients
	counts counts

	load, background sync.WaitGroup // the goroutines of a round, and those of the run
}

// sqlServer is PostgreSQL or MySQL.
type sqlServer struct {
	url         string
	kill, start func(testing.TB)
	rows        func(t testing.TB, url, query string) [][]any
}

func startDatabase(t *testing.T) (db sqlServer) {
	switch *database {
	case "postgres":
		server := pgtest.Start(t)
		_, url := server.Schema(t)
		return sqlServer{url, server.Kill, server.Start, pgtest.Rows}
	case "mysql":
		server := mysqltest.Start(t)
		_, url := server.Schema(t)
		return sqlServer{url, server.Kill, server.Start, mysqltest.Rows}
	}
	t.Fatalf("-database %s: must be postgres or mysql", *database)
	return db
}

func startCluster(t *testing.T) *cluster {
	c := &cluster{t: t, db: startDatabase(t)}
	c.makeDir()
	c.makeCredentials()
	t.Cleanup(c.background.Wait)
	t.Cleanup(c.load.Wait)
	c.public = c.freeAddrs(len(zones) + 1)
	c.admin = c.freeAddrs(len(zones) + 1)
	c.waitingRooms = c.freeAddrs(len(zones) + 1)
	c.fleet = fleettest.Start(t, fleettest.Options{
		Nodes: primaries, Shards: shards, Program: *binary, Dir: c.dir, Configure: c.configure,
		APIKey: c.keys["admin"], RootCAs: c.roots,
		Args: []string{
			"--api-keys", c.path("keys.yaml"), "--tls-cert", c.path("http.crt"), "--tls-key", c.path("http.key"),
			"--sink", c.db.url, "--checkout-url", "/checkout", "--hash-every", "5s",
			// Whatever has a limit must reach it in the first third of the run.
			"--retention", retention.String(), "--feed-age", (2 * *retention).String(),
			"--snapshot-age", (*retention / 4).String(), "--wal-segment-bytes", "1048576",
			"--audit-file-bytes", "65536", "--audit-files", "2", "--refusal-entries", "4096",
			// Pauses and a busy machine must neither end a node nor flood its log.
			"--disk-stall-exit", "10m", "--join-timeout", "3m", "--drain-timeout", "2m", "--body-timeout", "1m",
			"--log-requests", "off", "--slow-request", "1m",
		},
	})
	c.connect()
	c.addNode(primaries)
	c.awaitSettled()
	c.await("the retention is set", func(ctx context.Context) error {
		_, err := operator.UpdateSettings(ctx, c.operator.Client, meta.SettingsPatch{SoldRetentionMS: new(retention.Milliseconds())})
		return err
	})
	c.await("the tables exist", func(ctx context.Context) error {
		_, err := storage.ReadSKUs(ctx, c.db.url)
		return err
	})
	// These indexes keep the cost of a check constant.
	c.query("create index orders_by_sku on orders (sku)")
	c.query("create index stored_lines_by_sku on stored_lines (sku)")
	return c
}

func (c *cluster) makeDir() {
	var err error
	if *outputDir == "" {
		c.dir, err = os.MkdirTemp("", "holdfast-soak-")
	} else {
		c.dir, err = *outputDir, os.Mkdir(*outputDir, 0o700)
	}
	c.must(err)
	c.t.Logf("logs, profiles and samples.csv are in %s", c.dir)
	c.t.Cleanup(func() {
		for _, n := range c.nodes {
			if n != nil && !c.t.Failed() {
				c.must(os.RemoveAll(n.DataDir))
			}
		}
	})
}

func (c *cluster) path(name string) string { return filepath.Join(c.dir, name) }

func (c *cluster) openForAppend(name string) *os.File {
	file, err := os.OpenFile(c.path(name), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	c.must(err)
	return file
}

func (c *cluster) appendLine(name, line string) {
	file := c.openForAppend(name)
	_, err := fmt.Fprintln(file, line)
	c.must(errors.Join(err, file.Close()))
}

func (c *cluster) freeAddrs(n int) []string {
	addrs, err := child.FreeAddrs(n)
	c.must(err)
	return addrs
}

// configure makes n the node of the zone newZone.
func (c *cluster) configure(n *fleettest.Node) {
	free := slices.IndexFunc(c.public, func(addr string) bool {
		return !slices.ContainsFunc(c.nodes[:], func(n *fleettest.Node) bool { return n != nil && n.Addrs[0] == addr })
	})
	n.Addrs[0], n.Addrs[1] = c.public[free], c.admin[free]
	n.Flags = append(c.issuePeer(n.ID), "--waiting-room", c.waitingRooms[free], "--zone", zones[c.newZone])
	if c.newZone == primaries {
		n.Flags = append(n.Flags, "--site", "west")
	}
	n.Advertise = c.freeAddrs(1)[0]
	listener, err := net.Listen("tcp", n.Advertise)
	c.must(err)
	c.background.Go(func() { c.network.serve(c.t.Context(), listener, n) })
	c.nodes[c.newZone] = n
	c.newZone++
}

// newNode replaces the node of a zone in c.nodes. The new node is not started.
func (c *cluster) newNode(zone int, join ...string) *fleettest.Node {
	c.newZone = zone
	n := c.fleet.Add()
	n.Join = join
	return n
}

func (c *cluster) addNode(zone int) { c.fleet.StartAll(c.newNode(zone, c.nodes[0].Advertise)) }

// run executes a command of the program, and returns its standard output.
func (c *cluster) run(args ...string) []byte {
	c.t.Helper()
	var stderr bytes.Buffer
	cmd := exec.CommandContext(c.t.Context(), *binary, args...)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		c.t.Fatalf("holdfast %v: %v\n%s", args, err, &stderr)
	}
	return out
}

// awaitSettled waits until every node has every shard, and only the primary site votes.
func (c *cluster) awaitSettled() {
	c.await("the cluster settles", func(ctx context.Context) error {
		o, err := operator.Cluster(ctx, c.nodes[0].Client)
		if err != nil || len(o.Changes) > 0 || len(o.NodesIn(meta.StatusAlive)) != len(zones) || len(o.Meta.Voters) != primaries {
			return errors.Join(err, fmt.Errorf("cluster %+v", o))
		}
		list, err := operator.Shards(ctx, c.nodes[0].Client)
		for _, shard := range list {
			wrong := slices.ContainsFunc(shard.Replicas, func(r meta.ReplicaStatus) bool {
				return r.Down != "" || (r.Role == meta.Voter) == (r.Node == c.nodes[primaries].ID)
			})
			if wrong || len(shard.Replicas) != len(zones) || shard.Leader == "" {
				return fmt.Errorf("shard %+v", shard)
			}
		}
		return err
	})
}

func (c *cluster) must(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

// spawn runs a task whose error fails the test. The next await then ends the test.
func (c *cluster) spawn(group *sync.WaitGroup, task func() error) {
	group.Go(func() {
		err := task()
		if err != nil && c.t.Context().Err() == nil {
			c.t.Errorf("%s: %v", time.Now().Format(time.TimeOnly), err)
		}
	})
}

// poll repeats try until it succeeds, at most for waittest.Patience. Any goroutine may call it.
func (c *cluster) poll(event string, try func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(c.t.Context(), waittest.Patience)
	defer cancel()
	var previous error // The last error may only report the deadline.
	for pause := 100 * time.Millisecond; ; pause = min(2*pause, time.Second) {
		err := try(ctx)
		if err == nil {
			return nil
		}
		if ctx.Err() != nil {
			return fmt.Errorf("timed out waiting until %s: %w", event, cmp.Or(previous, err))
		}
		previous = err
		c.sleep(pause)
	}
}

// await is poll for the test's goroutine.
func (c *cluster) await(event string, try func(context.Context) error) {
	c.t.Helper()
	if c.t.Failed() {
		c.t.FailNow()
	}
	c.must(c.poll(event, try))
}

func (c *cluster) sleep(d time.Duration) {
	select {
	case <-time.After(d):
	case <-c.t.Context().Done():
	}
}
