package node

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"holdfast/client"
	"holdfast/internal/testkit/longtest"
	"holdfast/internal/testkit/waittest"
	"holdfast/stock"
	"holdfast/stock/ledger"
	"holdfast/storage"
)

// withStandby opens n1 and the standby node n2, whose site is west.
func withStandby(t *testing.T) *fleet {
	return fleetOf(t, 2, func(c *Config) {
		c.Shards = 2
		if c.NodeID == "n2" {
			c.Site = "west"
		}
	})
}

// stopCaughtUp kills a standby once it has the primary's entries.
func (f *fleet) stopCaughtUp(standby, primary string) {
	for shard := range uint32(f.node(primary).id.Shards + 1) {
		want, _ := f.node(primary).log.Group(shard).LastIndex()
		waittest.Until(f.t, "the standby has the log", func() bool {
			got, _ := f.node(standby).log.Group(shard).LastIndex()
			return got >= want
		})
	}
	f.kill(standby)
}

// promoteSite promotes a stopped node, whose next start then uses the new directory.
func (f *fleet) promoteSite(id string) Restored {
	f.t.Helper()
	cfg, ctx := f.config(id), f.t.Context()
	from := cfg.DataDir
	cfg.DataDir = from + "-promoted"
	site, err := OpenStandbySite(ctx, []string{from}, cfg)
	if err != nil {
		f.t.Fatal(err)
	}
	defer site.Close()
	var archive bytes.Buffer
	if _, err := site.Backup(ctx, &archive); err != nil {
		f.t.Fatal(err)
	}
	r, err := site.Promote(ctx, bytes.NewReader(archive.Bytes()))
	if err != nil {
		f.t.Fatal(err)
	}
	cfg.AdoptSink = r.Contents.ClusterID
	f.configs[id] = cfg
	return r
}

func TestSitePromotionFreezesEverySKU(t *testing.T) {
	t.Parallel()
	f := withStandby(t)
	o := &boxOffice{t: t, n: f.node("n1")}
	o.create("hot", 5, `"hot":true`)
	o.create("venue", 5, farClose)
	o.create("seat", 5, farClose)
	o.create("raffle", 1, `"allocation":"raffle","limit_per_user":1,"window_ms":1,"public_source":"dice",`+farClose)
	o.create("paused", 5, farClose)
	o.create("deleted", 5, farClose)
	o.want("POST admin/v1/skus/paused/freeze", "", 200)
	o.want("DELETE admin/v1/skus/deleted", "", 200)
	placed := o.want("POST /v1/orders", `{"user":"ada","lines":[{"sku":"seat"},{"sku":"venue"}]}`, 201)
	cart := fmt.Sprint("/v1/orders/", placed["id"])
	entry := o.order("raffle", "", 201, "state=entered")
	o.await("GET admin/v1/skus/raffle/draw", `"state":"sealed"`)
	o.want("PATCH admin/v1/cluster/limits", `{"reject_rps":777}`, 200)
	discounts := storePromotions(t, f.client("n1"), largestPromotions(t)[:2])
	f.stopCaughtUp("n2", "n1")
	lost := o.order("hot", "", 201)
	f.kill("n1")

	f.promoteSite("n2")
	o.n = f.start("n2")
	o.want("GET admin/v1/cluster/limits", "", 200, "reject_rps=777")
	wantPromotions(t, "after the site promotion", f.client("n2"), discounts)
	if table := o.n.members.Table(); table.PrimarySite != "west" || len(table.Nodes) != 1 {
		t.Errorf("the primary site is %q, with the nodes %+v", table.PrimarySite, table.Nodes)
	}
	var frozen []string
	waittest.Until(t, "the feed has the freezes", func() bool {
		page, _ := f.client("n2").Feed(t.Context(), client.FeedQuery{Cursor: client.FeedStart})
		frozen = nil
		for _, e := range page.Events {
			if e.Type == "sku.frozen" && string(e.Data) == `{"reason":"recovery"}` {
				frozen = append(frozen, e.SKU)
			}
		}
		return len(frozen) == 4
	})
	o.want("GET "+lost, "", 404)
	o.want("POST "+cart+"/confirm", `{"payment_id":"p"}`, 200)
	o.want("POST admin/v1/skus/raffle/draw", `{"public_value":"six"}`, 200, "state=drawn")
	for _, sku := range frozen {
		o.order(sku, "", 423, "code=frozen")
		o.await("GET /v1/skus/"+sku+"/availability", `"frozen"`)
	}
	o.want("GET "+entry, "", 200, "state=entered")
	reopen(t, o.n)
	o.await("GET "+entry, `"state":"held"`)

	f.kill("n2") // The replay must not freeze the SKUs again.
	o.n = f.start("n2")
	o.order("hot", "", 201)
	o.order("seat", "", 201)
	o.order("paused", "", 423)
}

func TestSitePromotionRepairsCartsAndAdoptsTheDatabase(t *testing.T) {
	longtest.SkipOutsideGate(t, realCluster)
	t.Parallel()
	f := withStandby(t)
	o := &boxOffice{t: t, n: f.node("n1")}
	var parts []stock.WantedPart
	for _, sku := range []string{"cap", "shoe"} {
		o.create(sku, 10, `"max_qty":10`)
		parts = append(parts, wantedPart(o.n.carts.Do(waittest.Context(t), &ledger.GetSKU{SKU: sku}).SKU, 2))
	}
	partial := sellWithoutVote(t, o.n, parts)
	o.create("hot", 70, `"hot":true`)
	o.create("last", 1, farClose)
	o.create("paused", 60, farClose)
	o.want("POST admin/v1/skus/paused/freeze", "", 200)
	holder, waiting := o.order("last", "", 201), o.order("last", `,"waitlist":true`, 201, "state=entered")
	f.stopCaughtUp("n2", "n1")
	o.order("hot", "", 201)
	f.stop("n1")

	r := f.promoteSite("n2")
	if len(r.Cancelled) != 1 || r.Cancelled[0].ID != partial {
		t.Errorf("cancelled %+v, want %v", r.Cancelled, partial)
	}
	dir := f.config("n2").DataDir
	// Like a shared database, that of n1 is ahead of the standby.
	database := filepath.Join(dir, "orders.db")
	if err := os.Rename(filepath.Join(f.config("n1").DataDir, "orders.db"), database); err != nil {
		t.Fatal(err)
	}
	o.n = f.start("n2")
	o.want("POST "+holder+"/cancel", "", 200)
	o.want("GET "+waiting, "", 200, "state=entered")
	reopen(t, o.n)
	o.await("GET "+waiting, `"state":"held"`)
	o.order("hot", "", 201)
	f.stop("n2")

	rows, err := storage.ReadSKUs(t.Context(), database)
	var got []string
	for _, row := range rows {
		got = append(got, fmt.Sprintf("%s %d/%d", row.SKU, row.Available, row.Stock))
	}
	slices.Sort(got)
	if want := []string{"cap 10/10", "hot 69/70", "last 0/1", "paused 60/60", "shoe 10/10"}; err != nil || !slices.Equal(got, want) {
		t.Errorf("the database has %q, want %q: %v", got, want, err)
	}
}

func wantReplaced(t *testing.T, when string, cfg Config) {
	t.Helper()
	cfg.World.PresenceTimeout = waittest.Patience
	n, err := Open(waittest.Context(t), cfg)
	if err == nil {
		_ = n.Close()
	}
	if !errors.Is(err, ErrReplaced) || ExitCode(err) != 1 {
		t.Errorf("%s: %v", when, err)
	}
}

func TestSitePromotionStopsARunningOldSite(t *testing.T) {
	longtest.SkipOutsideGate(t, "starts two sites")
	t.Parallel()
	f := withStandby(t)
	f.stopCaughtUp("n2", "n1")
	f.promoteSite("n2")
	f.start("n2")
	select {
	case err := <-f.node("n1").Fatal():
		if !errors.Is(err, ErrReplaced) {
			t.Errorf("n1 stopped with %v", err)
		}
	case <-waittest.Context(t).Done():
		t.Error("n1 keeps selling")
	}
	f.kill("n1")
	f.kill("n2")
	wantReplaced(t, "a start without the promoted node", f.config("n1"))
}

// The first cluster returns when n2 is an ordinary member of the third.
func TestSitePromotionRemembersEarlierOnes(t *testing.T) {
	longtest.SkipOutsideGate(t, realCluster)
	t.Parallel()
	f := withStandby(t)
	f.stopCaughtUp("n2", "n1")
	f.stop("n1")
	f.promoteSite("n2")
	f.start("n2")
	f.start("n3")
	f.settle()
	f.stopCaughtUp("n3", "n2")
	f.stop("n2")
	f.promoteSite("n3")
	third := f.start("n3")
	cfg := f.config("n2")
	wantReplaced(t, "the second cluster", cfg)
	cfg.DataDir, cfg.Join = cfg.DataDir+"-empty", []string{third.Addrs().Peer}
	f.configs["n2"] = cfg
	f.start("n2")
	f.settle()
	wantReplaced(t, "the first cluster", f.config("n1"))
}

func TestOnlyAMemberCanReportASitePromotion(t *testing.T) {
	t.Parallel()
	n := open(t, config(t.TempDir()))
	defer drain(t, n)
	n.stopReplaced("stranger")
	if err := n.checkReplaced(); err != nil {
		t.Error(err)
	}
}
