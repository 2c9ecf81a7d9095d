package compattest

import (
	"archive/zip"
	"bytes"
	"encoding/json"
	"errors"
	"flag"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"holdfast/cluster/meta"
	"holdfast/cmd/holdfast/node"
	"holdfast/internal/testkit/waittest"
	"holdfast/stock"
	"holdfast/stock/ledger"
)

var newRelease = flag.String("release", "", "version for which TestWriteRelease adds a folder to testdata")

// scenarioStart is long ago, so that a test that uses the machine's date fails at once.
var scenarioStart = time.Date(2020, 1, 1, 12, 0, 0, 0, time.UTC)

// TestWriteRelease is the generator. It runs once per release, by hand, and waits in real time.
func TestWriteRelease(t *testing.T) {
	if *newRelease == "" {
		t.Skip("runs only with -release VERSION; see docs/reference/compatibility.md")
	}
	if !regexp.MustCompile(`^\d+\.\d+\.\d+$`).MatchString(*newRelease) {
		t.Fatalf("-release %q is not a version such as 0.1.0", *newRelease)
	}
	folder, out := filepath.Join("testdata", *newRelease), t.TempDir()
	if _, err := os.Stat(folder); !errors.Is(err, fs.ErrNotExist) {
		t.Fatalf("%s exists, and the files of a release never change: pass the version of a new release", folder)
	}
	t.Run("fixtures", func(t *testing.T) {
		for name, write := range map[string]func(*scenario, string){
			"sqlite": writeBackup, "postgres": nil, "mysql": nil, "primary": writePromoted,
		} {
			t.Run(name, func(t *testing.T) {
				t.Parallel()
				writeFixture(t, out, name, write)
			})
		}
	})
	checkCoverage(t, out)
	if !t.Failed() {
		writeFile(t, out, "surface.txt", []byte(strings.Join(surface(t), "\n")+"\n"))
		writeFile(t, out, sumsFile, checksums(t, out))
		check(t, os.CopyFS(folder, os.DirFS(out)))
	}
}

func newConfig(t *testing.T, now func() time.Time) node.Config {
	dir := t.TempDir()
	writeKeys(t, dir)
	cfg := configIn(t, dir, now)
	cfg.Build.Version, cfg.HashEvery = *newRelease, time.Second
	return cfg
}

func writeFixture(t *testing.T, out, name string, more func(s *scenario, out string)) {
	cfg := newConfig(t, clockFrom(scenarioStart))
	dir := filepath.Dir(cfg.DataDir)
	db := databaseOf(t, name, dir)
	cfg.Sink = db.sink
	s := &scenario{server: start(t, cfg)}
	s.play("a-")
	if more != nil {
		more(s, out)
	}
	rec := s.finish()
	if db.dump != nil {
		writeFile(t, dir, "dump.sql", db.dump())
	}
	pack(t, dir, rec, out, name)
}

// awaitSweeps waits until each leader has flushed and run its periodic tasks. An erasure makes
// that visible, because a flush mark follows it.
func (s *scenario) awaitSweeps() {
	for shard := uint32(1); int(shard) <= s.cfg.Shards; shard++ {
		before := s.Replica(shard).Applied()
		s.operator("POST", "users:erase", `{"user":"nobody"}`)
		waittest.Until(s.t, "a new flush mark", func() bool {
			marked, err := s.Gateway().Slot(shard).FlushMark(s.t.Context())
			check(s.t, err)
			return marked > before
		})
	}
}

// record waits for the background work of the scenario, and then collects the responses.
func (s *scenario) record() record {
	s.awaitSweeps()
	rec := record{NodeID: s.cfg.NodeID, Site: s.cfg.Site, Level: stock.Level, SKU: s.sku, Hold: s.hold}
	for _, r := range s.repeatable {
		a := s.ask(r)
		for _, wording := range []string{"title", "detail", "request_id"} {
			delete(a.Body.(map[string]any), wording)
		}
		rec.Answers = append(rec.Answers, a)
	}
	return rec
}

// finish leaves a consumer and the relay in the middle of the feed, and stops the node.
func (s *scenario) finish() record {
	rec := s.record()
	middle := s.do(asOperator("GET", "feed?cursor=start&limit=5", ""))["next_cursor"].(string)
	rec.Feed = map[string]map[string]any{"start": s.events("start"), middle: s.events(middle)}
	s.relay(filepath.Dir(s.cfg.DataDir), func(m message) bool {
		first := rec.Webhook.ID == ""
		rec.Webhook = m
		return first
	})
	rec.Hashes = make(map[uint32]stateHash)
	for shard := uint32(1); int(shard) <= s.cfg.Shards; shard++ {
		hash, index, err := s.Replica(shard).Hash(s.t.Context())
		check(s.t, err)
		rec.Hashes[shard] = stateHash{index, hash}
	}
	check(s.t, s.Drain(waittest.Context(s.t)))
	rec.Time = s.cfg.World.Now()
	return rec
}

// unrestored reports whether a request is for what a restore omits: shadow SKUs.
func unrestored(r request) bool { return r.Caller == "rehearsal" }

// writeBackup also leaves the node with one round in its snapshots, and another in the log.
func writeBackup(s *scenario, out string) {
	t := s.t
	dir := s.t.TempDir()
	rec := s.record()
	rec.Answers = slices.DeleteFunc(rec.Answers, func(a answer) bool { return unrestored(a.Request) })
	status, archive := s.send(asOperator("POST", "backup", ""))
	if status != http.StatusOK {
		t.Fatalf("backup: %d %s", status, archive)
	}
	rec.Time = s.cfg.World.Now()
	writeKeys(t, dir)
	writeFile(t, dir, "backup.tar", archive)
	pack(t, dir, rec, out, "backup")
	_, _, err := s.Inside().Groups.Group(0).Snapshot(t.Context())
	check(t, err)
	s.play("b-")
}

// writePromoted adds a standby, and promotes it in the middle of a cart, which needs a repair.
func writePromoted(s *scenario, out string) {
	t, ctx := s.t, waittest.Context(s.t)
	cfg := newConfig(t, s.cfg.World.Now)
	cfg.NodeID = "n2"
	cfg.Site = "west"
	cfg.Join = []string{s.Addrs().Peer}
	standby := start(t, cfg)
	catchUp := func() {
		for shard := uint32(1); int(shard) <= s.cfg.Shards; shard++ {
			index := s.Replica(shard).Applied()
			waittest.Until(t, "the standby catches up", func() bool {
				r := standby.Replica(shard)
				return r != nil && r.Applied() >= index
			})
		}
	}
	catchUp()
	open := s.beginCart()
	catchUp()
	check(t, standby.Close())
	s.Inside().Forwarder.Do(ctx, ledger.NewDecide(open, nil))

	next := newConfig(t, s.cfg.World.Now)
	next.NodeID, next.Site = cfg.NodeID, cfg.Site
	site, err := node.OpenStandbySite(ctx, []string{cfg.DataDir}, next)
	check(t, err)
	var archive bytes.Buffer
	_, err = site.Backup(ctx, &archive)
	check(t, err)
	_, err = site.Promote(ctx, bytes.NewReader(archive.Bytes()))
	check(t, errors.Join(err, site.Close()))
	promoted := *s
	promoted.server, promoted.repeatable = start(t, next), slices.Clone(s.repeatable)
	promoted.do(asOperator("POST", "cluster/reopen", ""))
	promoted.play("b-")
	pack(t, filepath.Dir(next.DataDir), promoted.finish(), out, "promoted")
	s.forgetCart()
	s.rareCommands()
}

// forgetCart logs a Forget. No order of the scenario is old enough for an eviction.
func (s *scenario) forgetCart() {
	order := s.place(`"user":"eve","lines":[{"sku":"cap"},{"sku":"scarf"}]`)
	s.change(order, "confirm", `{"payment_id":"forgotten"}`)
	waittest.Until(s.t, "the reservation is sold", func() bool { return s.counter("scarf", "sold") == 1 })
	id, _ := stock.ParseOrderID(order)
	ctx, forwarder := waittest.Context(s.t), s.Inside().Forwarder
	number := forwarder.Do(ctx, &ledger.GetSKU{SKU: "scarf"}).SKU.Number
	forwarder.Do(ctx, &ledger.Forget{To: stock.Address{SKU: "scarf", Number: number}, Order: id})
}

// beginCart leaves a transaction open, as an entry node does that dies after step 2.
func (s *scenario) beginCart() *stock.Transaction {
	plan := ledger.Plan{HoldTTLMS: stock.DefaultHoldTTLMS, MaxHoldMS: stock.DefaultHoldTTLMS}
	for _, sku := range []string{"cap", "scarf"} {
		s.create(sku, `"stock":5`)
		number := s.Inside().Forwarder.Do(waittest.Context(s.t), &ledger.GetSKU{SKU: sku}).SKU.Number
		plan.Parts = append(plan.Parts, stock.WantedPart{Address: stock.Address{SKU: sku, Number: number}, Lines: []stock.Wanted{{Qty: 1}}})
	}
	begin := &ledger.BeginPlace{Meta: ledger.Meta{Key: "open"}, SKU: "cap", User: "bob", Plan: plan}
	out := s.Inside().Forwarder.Do(waittest.Context(s.t), begin)
	if out.Transaction == nil {
		s.t.Fatalf("no transaction: %+v", out)
	}
	return out.Transaction
}

// rareCommands logs the commands of the cluster's table that no request of the scenario causes.
// Some are refused, which a later build must repeat.
func (s *scenario) rareCommands() {
	control := s.Inside().Members
	table := control.Table()
	n := table.Node("n2")
	for _, c := range []meta.Command{
		&meta.UpdateAddresses{Node: n.ID, Incarnation: n.Incarnation, Addresses: n.Addresses},
		&meta.UpdateBinary{Node: n.ID, Incarnation: n.Incarnation, Binary: n.Binary},
		&meta.UpdateZone{Node: n.ID, Incarnation: n.Incarnation, Zone: "b"},
		&meta.RaiseLevel{Level: table.Level},
		&meta.Abort{Change: 1},
		&meta.EndFormation{},
	} {
		_, err := control.Do(waittest.Context(s.t), c)
		check(s.t, err)
	}
}

// pack writes a fixture. Log segments are mostly zeros, so a zip file is much smaller than dir.
func pack(t *testing.T, dir string, rec record, out, name string) {
	content, err := json.MarshalIndent(rec, "", " ")
	check(t, err)
	writeFile(t, dir, "record.json", content)
	var archive bytes.Buffer
	w := zip.NewWriter(&archive)
	check(t, w.AddFS(os.DirFS(dir)))
	check(t, w.Close())
	writeFile(t, out, name+".zip", archive.Bytes())
}
