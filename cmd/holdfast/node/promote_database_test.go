package node

import (
	"errors"
	"maps"
	"slices"
	"strings"
	"testing"

	"holdfast/internal/testkit/longtest"
	"holdfast/internal/testkit/waittest"
	"holdfast/storage"
	"holdfast/storage/mysqltest"
	"holdfast/storage/pgtest"
)

func TestSitePromotionWithPostgres(t *testing.T) {
	longtest.Skip(t, "starts PostgreSQL")
	t.Parallel()
	promoteWithDatabase(t, pgtest.Start(t, "fsync = off"))
}

func TestSitePromotionWithMySQL(t *testing.T) {
	longtest.Skip(t, "starts MariaDB")
	t.Parallel()
	promoteWithDatabase(t, mysqltest.Start(t))
}

// Both sites reach one database, which is ahead of the standby. The old site keeps selling, and
// still has --adopt-sink from an earlier restore.
func promoteWithDatabase(t *testing.T, server databaseServer) {
	_, sink := server.Schema(t)
	f := fleetOf(t, 2, func(c *Config) {
		c.Shards, c.Sink = 2, sink
		c.AdoptSink = strings.Repeat("ab", 16)
		if c.NodeID == "n2" {
			c.Site = "west"
		}
	})
	awaitRows := func(what string, want map[string]string) {
		t.Helper()
		waittest.Until(t, what, func() bool {
			rows, err := storage.ReadOrders(t.Context(), sink)
			got := make(map[string]string)
			for _, row := range rows {
				got["/v1/orders/"+row.ID] = row.State
			}
			return err == nil && maps.Equal(got, want)
		})
	}
	east := &boxOffice{t: t, n: f.node("n1")}
	east.create("shoe", 5, farClose)
	held := east.order("shoe", "", 201)
	f.stopCaughtUp("n2", "n1")
	east.want("POST "+held+"/confirm", `{"payment_id":"p"}`, 200)
	lost := east.order("shoe", "", 201)
	awaitRows("the database has the old site's orders", map[string]string{held: "confirmed", lost: "held"})

	f.promoteSite("n2")
	cfg := config(f.config("n2").DataDir) // The old site does not find the new peer address.
	cfg.NodeID, cfg.Site = "n2", "west"
	cfg.Sink, cfg.AdoptSink = sink, f.config("n2").AdoptSink
	west := &boxOffice{t: t, n: open(t, cfg)}
	defer drain(t, west.n)
	awaitRows("the lost order is marked", map[string]string{held: "held", lost: "lost_in_restore"})

	east.order("shoe", "", 201)
	waittest.Until(t, "the database rejects the old site", func() bool {
		return slices.ContainsFunc(east.n.flusher.Status(), func(s storage.Status) bool { return errors.Is(s.Err, storage.ErrOtherCluster) })
	})
	west.want("POST "+held+"/confirm", `{"payment_id":"p"}`, 200)
	west.want("POST admin/v1/cluster/reopen", "", 200)
	next := west.order("shoe", "", 201)
	awaitRows("only the new site writes", map[string]string{held: "confirmed", lost: "lost_in_restore", next: "held"})
	f.end("n1", func(n *Node) {
		if err := n.closePatiently(); !errors.Is(err, storage.ErrNotFlushed) {
			t.Errorf("the old site closed with %v, although its last order cannot be flushed", err)
		}
	})
}
