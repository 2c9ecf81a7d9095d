package simtest

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"holdfast/cmd/holdfast/node"
	"holdfast/internal/testkit/longtest"
	"holdfast/stock"
	"holdfast/stock/ledger"
)

// seedingOutage outlasts the time for which eviction waits for a database, so a peer must seed it.
const seedingOutage = 10*time.Minute + 30*time.Second

// The catalogue's workload runs on nodes with SQLite, while leaders die and one node lags. Then a
// backup is restored. With LONG_TESTS, the first seed's lagging node needs seeding.
func TestCatalogue(t *testing.T) {
	longtest.SkipOutsideGate(t, "TestSim has the same workload without SQLite")
	t.Parallel()
	for seed := *from; seed < *from+uint64(cmp.Or(*seeds, 1)); seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			r := simulate(t, seed, 3, useSQLite, func(s *sim) {
				stop := s.startSale(0, 0, s.catalogueTasks()...)
				s.killLeaders()
				lagging := s.stopFollower()
				<-time.After(15 * time.Second)
				stop()
				s.newClient(40).must(&ledger.EraseUser{User: shopper(0)})
				s.restoreBackup()
				if longtest.Or(seed == *from, false) {
					<-time.After(seedingOutage)
				}
				lagging.start()
			})
			t.Logf("%v: %v", r, r.counts)
			if missing := r.lacks(append([]string{"leader_changes", "item_carts"}, catalogueSituations...)); len(missing) > 0 {
				t.Errorf("the run lacks %q", missing)
			}
		})
	}
}

func TestChecksFindWrongCatalogues(t *testing.T) {
	meta := ledger.Meta{Key: "key", Deadline: 1500}
	create := &ledger.Create{Spec: stock.Spec{SKU: keptItem, Stock: 1, Mode: stock.ModeHold, HoldTTLMS: 1000, MaxQty: 1}}
	for want, spoil := range map[string]func(*saleFixture){
		"a copy of *ledger.Delete reached": func(k *saleFixture) {
			k.log.put(3000, create, &ledger.Delete{Meta: ledger.Meta{Key: "key", Deadline: 3001}, SKU: keptItem})
			k.log.put(4000, create, &ledger.Delete{Meta: ledger.Meta{Key: "key", Deadline: 4001}, SKU: keptItem})
		},
		"was acknowledged, but is not in the log": func(k *saleFixture) {
			k.reply(&ledger.EraseUser{Meta: meta, User: "paid"}, stock.OK)
			k.calls[len(k.calls)-1].SKU = itemPrefix
		},
		`as "@paid|`: func(k *saleFixture) {
			k.log.put(3000, &ledger.EraseUser{Meta: ledger.Meta{Key: "key", Deadline: 3001}, User: "paid"})
		},
	} {
		k := correctSale(t)
		spoil(k)
		var found strings.Builder
		r := replay{fail: func(format string, args ...any) { fmt.Fprintf(&found, format+"\n", args...) }}
		r.run(k.log.log, uint64(len(k.log.log)))
		r.checkItems(k.calls)
		r.checkSQLite("n1", k.rows.sqlRows())
		if !strings.Contains(found.String(), want) {
			t.Errorf("found %q, want %q", found.String(), want)
		}
	}
}

// killLeaders injects faults until the log has every situation, so that no schedule can miss one.
func (s *sim) killLeaders() {
	for round := range 40 {
		for _, kind := range []string{"kill", "duplication", "late-replies"}[:2+round%2] {
			<-time.After(2 * time.Second)
			s.inject(kind, cmp.Or(s.leader(), s.all()[0]), 500*time.Millisecond)
		}
		log, r := s.raft.log(), replay{fail: func(string, ...any) {}} // The final replay reports.
		r.run(log, log[len(log)-1].index)
		r.countOldKeys(s.calls.all())
		if round > 0 && len(r.stats.lacks(catalogueSituations)) == 0 {
			break
		}
	}
	s.awaitFaultsOver()
}

func (s *sim) stopFollower() *member {
	s.awaitStable()
	m := s.all()[slices.IndexFunc(s.all(), func(m *member) bool { return m != s.leader() })]
	m.kill(true)
	return m
}

// backUp returns a backup from the leader, or nil.
func (s *sim) backUp() []byte {
	m := s.leader()
	if m == nil {
		return nil
	}
	dial := func(ctx context.Context, _, address string) (net.Conn, error) {
		return s.net.dial(ctx, "operator", address, time.Second)
	}
	c := http.Client{Transport: &http.Transport{DialContext: dial, DisableKeepAlives: true}}
	response, err := c.Post("http://"+m.cfg.Admin+"/v1/backup", "application/json", nil)
	if err != nil {
		s.logf("backup: %v", err)
		return nil
	}
	defer response.Body.Close()
	archive, err := io.ReadAll(response.Body)
	if err != nil || response.StatusCode != http.StatusOK {
		s.logf("backup: %s, %v: %.200s", response.Status, err, archive)
		return nil
	}
	return archive
}

// restoreBackup starts a new cluster from a backup of the idle shard. It must have the same items,
// answer old keys from the deleted ledgers, and keep the erased name out of its database.
func (s *sim) restoreBackup() {
	c := s.newClient(41)
	<-time.After(copyWindow) // All holds and copies expire.
	var archive []byte
	if !s.await("there is a backup", time.Minute, func() bool { archive = s.backUp(); return archive != nil }) {
		return
	}
	m := &member{id: "restored", cfg: s.restoredConfig()}
	ctx, cancel := within(time.Minute)
	defer cancel()
	if _, err := node.Restore(ctx, bytes.NewReader(archive), m.cfg); err != nil {
		s.fail("restore: %v", err)
		return
	}
	n, err := node.Open(ctx, m.cfg)
	if err != nil {
		s.fail("starting the restored node: %v", err)
		return
	}
	defer n.Close()
	for _, call := range s.calls.all() {
		if o := call.out.Order; o != nil && o.Cart == nil && o.SKU == keptItem && s.elapsed()-time.Duration(call.Call) < maxKeyAge {
			out := n.Inside().Forwarder.Do(ctx, (&purchase{Order: *o}).retry())
			s.checkRetry(o, out)
		}
	}
	want := newTables()
	for _, sku := range items {
		was, is := c.decide(sku, &ledger.GetSKU{SKU: sku}), n.Inside().Forwarder.Do(ctx, &ledger.Freeze{SKU: sku, Recovery: true})
		if was.SKU != nil && is.SKU != nil {
			was.SKU = new(*was.SKU)
			was.SKU.Version = is.SKU.Version // The reopening is a change.
		}
		if was.Code != is.Code || (was.SKU != nil && *was.SKU != *is.SKU) {
			s.fail("%s was restored as %v %+v, want %v %+v", sku, is.Code, is.SKU, was.Code, was.SKU)
		} else if was.SKU != nil {
			want.skus[sku] = *was.SKU
		}
	}
	s.checkRestoredDatabase(m.cfg.DataDir, want.sqlRows())
}

func (s *sim) restoredConfig() node.Config {
	cfg := s.all()[0].cfg
	cfg.NodeID = "restored"
	cfg.DataDir = filepath.Join(s.dir, "restored")
	cfg.Join = nil
	cfg.Peer = "127.0.0.1:7100"
	cfg.HTTP = "127.0.0.1:8100"
	cfg.Admin = "127.0.0.1:9100"
	cfg.World.Entries = nil
	cfg.World.Listen = func(address string) (net.Listener, error) { return s.net.listen("restored", address) }
	return cfg
}

func (s *sim) checkRestoredDatabase(dataDir string, want sqlRows) {
	var rows sqlRows
	s.await("the restored node has flushed its items", time.Minute, func() bool {
		rows, _, _ = readSQLite(dataDir) // The purged orders are missing, as after any eviction.
		for key := range want {
			if rows[key] != want[key] {
				return false
			}
		}
		return len(rows) > 0
	})
	for key, columns := range rows {
		if strings.Contains(columns, "@"+shopper(0)) {
			s.fail("the restored database has an erased name in %s: %s", key, columns)
		}
	}
}
