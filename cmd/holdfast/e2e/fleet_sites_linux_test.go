package e2e

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"holdfast/client"
	"holdfast/cluster/meta"
	"holdfast/cmd/holdfast/cli"
	"holdfast/cmd/holdfast/fleettest"
	"holdfast/internal/testkit/longtest"
	"holdfast/internal/testkit/waittest"
)

// twoSites is a cluster with the sites "main" and "west".
type twoSites struct {
	*siteLink
	fleet      *fleettest.Fleet
	main, west []*fleettest.Node
	archive    string
	raffle     *raffle
	ranking    []string
	// old has what the first cluster has acknowledged, and promoted what the second must have.
	old, promoted *siteRecord
	// replicated has the orders that must survive the promotion.
	replicated map[string]siteOrder
}

// A sale moves to the standby site and back without loss. Then the link is cut, the standby is
// promoted, and both sites sell. When the link returns, the old site stops, and "cluster lost"
// lists exactly what its clients have lost.
func TestTwoSites(t *testing.T) {
	longtest.Skip(t, wholeProcesses)
	t.Parallel()
	s := &twoSites{siteLink: newSiteLink(t), archive: filepath.Join(t.TempDir(), "point.tar")}
	t.Logf("network namespaces: %t", s.net != nil)
	s.step("start the primary site", s.startMain)
	s.step("add the standby site", s.startWest)
	s.switchTo("west", s.west)
	s.step("draw the raffle", s.draw)
	s.switchTo("main", s.main)
	s.step("cut the link during the sale", s.cutLink)
	s.step("promote", s.promote)
	s.step("start the promoted node", s.startPromoted)
	s.step("check the promoted node", s.checkPromoted)
	s.step("unfreeze, and sell at both sites", s.sellAtBothSites)
	s.step("heal the link until the old site stops", s.heal)
	s.step("list the lost orders", s.checkLost)
}

func (s *twoSites) step(name string, do func()) {
	s.t.Helper()
	start := time.Now()
	do()
	s.t.Logf("%5.1f s  %s", time.Since(start).Seconds(), name)
}

// try runs the program on a node's machine, and returns an error unless it has the exit code.
func (s *twoSites) try(n *fleettest.Node, code int, args ...string) (stdout, stderr string, err error) {
	line := slices.Concat(n.Prefix, []string{"holdfast"}, args)
	cmd := exec.CommandContext(waittest.Context(s.t), line[0], line[1:]...)
	cmd.Env = slices.Concat(os.Environ(), slowMachine, []string{"HOLDFAST_ADMIN_ADDR=" + n.Addrs[1]})
	var out, errs bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &errs
	result := cmd.Run()
	if cmd.ProcessState.ExitCode() != code {
		err = fmt.Errorf("%v: %v, want exit code %d\n%.3000s%s", args, result, code, &out, &errs)
	}
	return out.String(), errs.String(), err
}

func (s *twoSites) run(n *fleettest.Node, code int, args ...string) (stdout, stderr string) {
	s.t.Helper()
	stdout, stderr, err := s.try(n, code, args...)
	s.must(err)
	return stdout, stderr
}

func fromFlags(nodes ...*fleettest.Node) (flags []string) {
	for _, n := range nodes {
		flags = append(flags, "--from", n.DataDir)
	}
	return flags
}

func (s *twoSites) startMain() {
	s.fleet = fleettest.Start(s.t, fleettest.Options{Nodes: siteNodes, Shards: 3, Args: []string{"--insecure"}, Configure: s.configure})
	s.main = slices.Clone(s.fleet.Nodes)
	s.old = newSiteRecord(s.t, s.fleet, "old", createSiteSKUs(s.t, s.fleet))
	s.raffle = &raffle{node: s.main[0].Process(), client: s.main[0].Retrying}
	s.raffle.enter(s.t)
}

func (s *twoSites) startWest() {
	for range siteNodes {
		n := s.fleet.Add()
		n.Flags, n.Join = []string{"--site", "west"}, s.main[0].Join
		s.west = append(s.west, n)
	}
	s.fleet.StartAll(s.west...)
	s.fleet.Await("both sites have every shard", func() error { return s.checkVoters(s.main) })
}

// checkVoters requires a replica on every node, and the voters at one site.
func (s *twoSites) checkVoters(site []*fleettest.Node) error {
	for _, shard := range s.fleet.Shards() {
		wrong := slices.ContainsFunc(shard.Replicas, func(r meta.ReplicaStatus) bool {
			return r.Down != "" || (r.Role == meta.Voter) != slices.Contains(site, s.fleet.LiveNode(r.Node))
		})
		if wrong || len(shard.Replicas) != 2*siteNodes || !slices.Contains(site, s.fleet.LiveNode(shard.Leader)) {
			return fmt.Errorf("%+v", shard)
		}
	}
	return nil
}

// switchTo switches while buyers use the nodes of both sites.
func (s *twoSites) switchTo(name string, site []*fleettest.Node) {
	stop := s.old.sell(s.fleet.Nodes)
	s.step("switch to "+name, func() {
		// On a slow machine, the standby may lag or a leader may change.
		s.fleet.Await("the switch succeeds", func() error {
			_, _, err := s.try(site[0], cli.ExitOK, "cluster", "switch", name)
			if err != nil {
				s.t.Log(err)
			}
			return err
		})
	})
	s.step("sell, and check the databases and the feed", func() {
		s.fleet.Await("only "+name+" votes", func() error { return s.checkVoters(site) })
		s.old.awaitSales()
		s.t.Logf("the slowest purchase took %v", stop())
		s.old.check(site[0], s.fleet.Nodes)
	})
}

// draw draws at the second site the entries that the first site has accepted.
func (s *twoSites) draw() {
	ctx := waittest.Context(s.t)
	c := s.west[0].Retrying
	sku := s.raffle.sku
	s.fleet.Await("the draw is sealed", func() error {
		_, err := c.SubmitDraw(ctx, sku, raffleValue)
		return err
	})
	waittest.Until(s.t, "all wins, which leave at most one unit", func() bool {
		v, err := c.SKU(ctx, sku)
		return err == nil && v.Available < 2
	})
	export, err := c.ExportDraw(ctx, sku)
	s.must(err)
	text, err := json.Marshal(export)
	s.must(err)
	_, ranking := verifyExport(string(text))
	s.ranking, s.raffle.client = strings.Fields(ranking), c
	s.raffle.checkWinners(s.t, s.ranking)
}

func (s *twoSites) cutLink() {
	s.replicated = maps.Clone(s.old.orders) // Every database has them.
	stop := s.old.sell(s.main)
	s.cut.Store(true)
	s.old.awaitSales()
	stop()
	for id, o := range s.replicated {
		if o.State == "held" { // The standby has this order, but not its payment.
			paid, err := s.main[0].Retrying.Confirm(waittest.Context(s.t), id, client.Charge{PaymentID: "late"})
			s.must(err)
			s.old.add(o.Key, paid)
			delete(s.replicated, id)
			return
		}
	}
	s.t.Fatal("no order is held")
}

func (s *twoSites) promote() {
	for _, n := range s.west {
		n.Kill()
	}
	dir := filepath.Join(filepath.Dir(s.archive), "promoted")
	args := append([]string{"cluster", "promote", s.archive, "--data-dir", dir}, fromFlags(s.west...)...)
	if s.net == nil { // The proxies accept every connection.
		s.run(s.west[0], cli.ExitFailed, args...)
		args = append(args, "--ignore-reachable")
	}
	stdout, _ := s.run(s.west[0], cli.ExitOK, append(args, "-o", "json")...)
	var result struct {
		Replaced string `json:"replaced_cluster_id"`
	}
	s.must(json.Unmarshal([]byte(stdout), &result))
	database, err := filepath.Glob(filepath.Join(s.west[0].DataDir, "orders.db*"))
	s.must(err)
	for _, file := range database {
		s.must(os.Rename(file, filepath.Join(dir, filepath.Base(file))))
	}
	s.west[0].DataDir, s.west[0].Flags = dir, append(s.west[0].Flags, "--adopt-sink", result.Replaced)
}

// startPromoted leaves the old site in --join, as an operator in a hurry may.
func (s *twoSites) startPromoted() { s.west[0].Restart() }

// checkPromoted reads every acknowledged order from the promoted node.
func (s *twoSites) checkPromoted() {
	ctx, c := waittest.Context(s.t), s.west[0].Retrying
	s.promoted = newSiteRecord(s.t, s.fleet, "new", s.old.skus)
	for id, o := range s.old.orders {
		kept, err := c.Order(ctx, id)
		if client.CodeOf(err) != "order_not_found" {
			s.must(err)
			s.promoted.add(o.Key, kept)
		}
	}
	for id, o := range s.replicated {
		if s.promoted.orders[id] != o {
			s.t.Fatalf("the replicated order %+v is now %+v", o, s.promoted.orders[id])
		}
	}
	s.raffle.checkWinners(s.t, s.ranking)
	if _, err := c.PlaceOrder(ctx, "early", client.NewOrder{SKU: "shoe", User: "early"}); client.CodeOf(err) != "frozen" {
		s.t.Fatalf("an order before the SKUs are reopened: %v", err)
	}
	s.old.check(s.main[0], s.main)
	if _, err := c.Feed(ctx, client.FeedQuery{Cursor: s.old.cursor}); client.CodeOf(err) != "cluster_restored" {
		s.t.Fatalf("a cursor after lost events: %v", err)
	}
	s.promoted.resynchronize(s.west[0])
}

func (s *twoSites) sellAtBothSites() {
	n := s.west[0]
	s.run(n, cli.ExitOK, "cluster", "reopen")
	s.old.sell(s.main)()
	s.promoted.sell(s.west[:1])()
	s.promoted.check(n, s.west[:1])
}

func (s *twoSites) heal() {
	const message = "this cluster was replaced"
	s.cut.Store(false)
	ctx := waittest.Context(s.t)
	for _, n := range s.main {
		n.MarkDown()
		select {
		case <-n.Process().Done():
		case <-ctx.Done():
			s.t.Fatalf("%s still runs", n.ID)
		}
		if code := n.Process().ExitCode(); code != cli.ExitFailed || !strings.Contains(n.Log(), message) {
			s.t.Fatalf("%s has exit code %d", n.ID, code)
		}
	}
	s.cut.Store(true) // Now only node.json can prevent a start.
	if _, stderr := s.run(s.main[0], cli.ExitFailed, s.main[0].Args()...); !strings.Contains(stderr, message) {
		s.t.Fatalf("a restart of the old site: %s", stderr)
	}
}

type lostOrder struct {
	siteOrder
	Lines []client.Line
}

func (s *twoSites) checkLost() {
	want := make(map[string]siteOrder)
	for id, o := range s.old.orders {
		if kept := s.promoted.orders[id]; kept != o {
			o.PromotedState = kept.State
			want[id] = o
		}
	}
	var got struct {
		Complete bool
		Orders   []lostOrder
	}
	list := func(code int, disks ...*fleettest.Node) {
		stdout, _ := s.run(s.main[0], code, append([]string{"cluster", "lost", s.archive, "-o", "json"}, fromFlags(disks...)...)...)
		s.must(json.Unmarshal([]byte(stdout), &got))
	}
	list(cli.ExitOK, s.main[1:]...)
	s.t.Logf("%d of %d acknowledged orders are lost", len(want), len(s.old.orders))
	for _, o := range got.Orders {
		if len(o.Lines) > 1 { // The list names a cart's coordinator, and the API does not.
			o.SKU, o.Qty = "", 0
		}
		if o.siteOrder != want[o.ID] || !reflect.DeepEqual(o.Lines, s.old.lines[o.ID]) {
			s.t.Errorf("the list has %+v, want %+v with %+v", o, want[o.ID], s.old.lines[o.ID])
		}
		delete(want, o.ID)
	}
	paidLate := slices.ContainsFunc(got.Orders, func(o lostOrder) bool { return o.PaymentID == "late" && o.PromotedState == "held" })
	if !got.Complete || !paidLate || len(want) > 0 {
		s.t.Errorf("complete: %t, has the lost payment: %t, lacks %+v", got.Complete, paidLate, want)
	}
	list(cli.ExitCorrupt, s.main[0], s.west[1], s.west[2])
	if got.Complete {
		s.t.Error("one voter and two standbys give a complete list")
	}
}
