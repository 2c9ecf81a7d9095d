package simtest

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"holdfast/cluster/backup"
	"holdfast/cluster/raftgroup"
	"holdfast/cmd/holdfast/node"
	"holdfast/internal/testkit/longtest"
	"holdfast/stock"
	"holdfast/stock/ledger"
)

// exportDisks copies the simulated disks of stopped machines to real directories, which the offline
// commands need.
func exportDisks(t *testing.T, members ...*member) (dirs []string) {
	for _, m := range members {
		dir, err := os.MkdirTemp(m.sim.dir, m.id+"-")
		must(t, err)
		files, err := readMetadata(m.cfg.DataDir)
		must(t, err)
		for _, name := range m.currentDisk().Names() {
			files[filepath.FromSlash(name)] = m.currentDisk().ReadFile(name)
		}
		for name, content := range files {
			relative, err := filepath.Rel(m.cfg.DataDir, name)
			must(t, err)
			path := filepath.Join(dir, relative)
			must(t, errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, content, 0o644)))
		}
		dirs = append(dirs, dir)
	}
	return dirs
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// A standby writes its wrong state into a snapshot. If that follows the hash mark, no replay can
// compute the hash at the mark.
func TestDivergedStandbyIsNotPromoted(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T) {
		s := newSim(t, *from, 1, corruptOwnOrders)
		defer s.report(t)
		defer s.close()
		s.awaitStable()
		for _, m := range s.addStandbys(1, farthestSite) {
			sale := &standbySale{sim: s, buyer: s.clientAt(10, s.leader()), sku: s.lastUnit("last")}
			sale.sell(m.id)
			sold := s.leader().node().Replica(dataShard).Applied()
			s.await("the standby has hashed its wrong state", time.Minute, func() bool {
				marked, _ := m.node().Replica(dataShard).MarkedHash()
				return marked >= sold
			})
			_, _, err := m.group(dataShard).Snapshot(context.Background())
			must(t, err)
			stopped := func() bool {
				g := m.group(dataShard)
				return g != nil && errors.Is(g.Fault(), stock.ErrDiverged)
			}
			s.await("the standby has stopped", time.Minute, stopped)
			<-time.After(time.Second)
			m.kill(true)

			site, err := node.OpenStandbySite(t.Context(), exportDisks(t, m), m.cfg)
			must(t, err)
			_, err = site.Backup(t.Context(), new(bytes.Buffer))
			if !errors.Is(err, backup.ErrIncomplete) || !errors.Is(err, stock.ErrDiverged) {
				t.Errorf("the promotion returned %v", err)
			}
			must(t, site.Close())

			m.start()
			s.await("the replica is down after a restart", time.Minute, stopped)
			s.awaitStable()
			<-time.After(5 * time.Second) // The primary site must find the node reachable.
			sale.rebuild(m)
		}
	})
}

// The standby site stops during a sale under faults, and the primary site is lost a little later.
// The operator promotes the standby, repeats lost requests and reopens the sale, under faults too.
func TestSitePromotion(t *testing.T) {
	longtest.SkipOutsideGate(t, "simulates two clusters")
	t.Parallel()
	for seed := *from; seed < *from+uint64(cmp.Or(*seeds, 1)); seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			inVirtualTime(t, func(t *testing.T) {
				d := &disaster{t: t, random: rand.New(rand.NewPCG(seed, 8))}
				d.sim = newSim(t, seed, 3, func(m *member) {
					if seed%2 == 1 { // The old log then usually has everything that was lost.
						m.cfg.SnapshotBytes = 1 << 30
					}
				})
				defer d.report(t)
				defer d.close()
				for _, step := range []func(){d.loseSite, d.promote, d.checkLoss, d.startPromoted, d.recoverOrders, d.reopen, d.checkEnd} {
					if len(d.violations.all()) == 0 {
						step()
					}
				}
			})
		})
	}
}

// disaster is the loss of the primary site. After promote, its sim describes the new cluster.
type disaster struct {
	*sim
	t      *testing.T
	random *rand.Rand

	primaries, standbys []*member
	// old and kept are the replays of the two sites' logs, which the offline commands must match.
	old, kept *replay
	loss      *backup.Loss
	oldCalls  int
}

func (d *disaster) loseSite() {
	d.awaitStable()
	d.primaries = d.all()
	d.standbys = d.addStandbys(1+d.random.IntN(2), millis(d.random, 1, 74))
	shopper, cutAfter := d.newClient(20), millis(d.random, 4000, 12_000)
	tasks := slices.Concat(d.catalogueTasks(), d.allocationTasks(), []func(context.Context){
		d.newClient(2).operate,
		func(ctx context.Context) { shopper.buyCarts(ctx, 400*time.Millisecond) },
		func(ctx context.Context) {
			sleep(ctx, cutAfter)
			powerOff(d.standbys)
		},
	})
	stop := d.startSale(3, 200*time.Millisecond, tasks...)
	d.injectFaults(12 * time.Second)
	d.awaitFaultsOver()
	stop()
	powerOff(d.primaries)
	d.oldCalls = len(d.calls.all())
	<-time.After(time.Minute) // Most holds are overdue when the new cluster starts.
}

func powerOff(members []*member) {
	for _, m := range members {
		m.kill(true)
		m.retire()
	}
}

// logOn returns the newest log on the disks. The committed entries replace its snapshot.
func (d *disaster) logOn(dirs []string) *raftObserver {
	var newest *raftgroup.DiskReplica
	for _, dir := range dirs {
		disk, err := raftgroup.OpenDisk(filepath.Join(dir, "wal"), filepath.Join(dir, "snapshots"))
		must(d.t, err)
		defer disk.Close()
		r, err := disk.Replica(dataShard)
		must(d.t, err)
		if newest == nil || r.Compare(newest) > 0 {
			newest = r
		}
	}
	log := newRaftObserver(d.fail)
	log.started = d.raft.started
	for _, e := range d.raft.log() {
		if e.index <= newest.Index {
			log.entries[e.index] = e
		}
	}
	must(d.t, newest.Replay(func(io.Reader) error { return nil }, func(e raftgroup.LogEntry) error {
		log.entries[e.Index] = committed{e.Index, e.Term, bytes.Clone(e.Data), d.elapsed()}
		return nil
	}))
	return log
}

// stateOf replays a log without checking it.
func stateOf(log *raftObserver) *replay {
	r := &replay{fail: func(string, ...any) {}}
	r.run(log.log(), math.MaxUint64)
	return r
}

func (d *disaster) promote() {
	t, ctx := d.t, d.t.Context()
	first := d.standbys[0]
	oldDirs, standbyDirs := exportDisks(t, d.primaries...), exportDisks(t, d.standbys...)
	majority := slices.Delete(oldDirs, int(d.seed%3), int(d.seed%3)+1)
	d.old = stateOf(d.logOn(majority))
	d.raft = d.logOn(standbyDirs)
	d.kept = stateOf(d.raft)

	first.cfg.DataDir += "-promoted"
	first.cfg.Join = nil
	site, err := node.OpenStandbySite(ctx, standbyDirs, first.cfg)
	must(t, err)
	defer site.Close()
	must(t, site.CheckUnreachable(ctx))
	var archive bytes.Buffer
	sources, err := site.Backup(ctx, &archive)
	must(t, err)
	_, err = site.Promote(ctx, bytes.NewReader(archive.Bytes()))
	must(t, err)
	d.loss, err = node.Lost(ctx, &archive, majority)
	must(t, err)

	// The feed starts at the promotion, and the database has failed over to the same point.
	first.gaps.installed.Store(sources[0].Index)
	d.database.rows = stateOf(d.raft).tables
	d.database.rows.index = sources[0].Index
	d.database.rollbacks.items = nil
	d.offers.items = slices.DeleteFunc(d.offers.items, func(s stock.Spec) bool { return d.kept.skus[s.SKU].Number == 0 })
}

// checkLoss requires every order that differs. A gap excuses only those of purged SKUs.
func (d *disaster) checkLoss() {
	d.t.Logf("lost: %d orders, %d changes, %d erasures; %d gaps", len(d.loss.Orders), len(d.loss.Changes), len(d.loss.Erasures), len(d.loss.Gaps))
	d.checkAcknowledged(d.old, d.calls.all())
	same := func(a, b stock.Order) bool { return a.Key == b.Key && a.State == b.State && a.PaymentID == b.PaymentID }
	listed := make(map[stock.OrderID]bool)
	for _, o := range d.loss.Orders {
		listed[o.ID] = true
		if !same(o.Order, d.old.orders[o.ID]) || reflect.DeepEqual(o.Order, d.kept.orders[o.ID]) {
			d.fail("the list has %+v, the old log %+v, and the standby's %+v", o, d.old.orders[o.ID], d.kept.orders[o.ID])
		}
	}
	for id, o := range d.old.orders {
		excused := len(d.loss.Gaps) > 0 && isPurged(o.SKU)
		if !listed[id] && !excused && !same(o, d.kept.orders[id]) {
			d.fail("the list lacks %+v", o)
		}
	}
	for _, gap := range d.loss.Gaps {
		if !strings.Contains(gap, "snapshot") {
			d.fail("a majority of the disks has the gap %q", gap)
		}
	}
}

func (d *disaster) checkAcknowledged(r *replay, calls []call) {
	for _, c := range calls {
		if o := c.out.Order; c.out.Code == stock.OK && o != nil && r.orders[o.ID].Version < o.Version {
			d.fail("%+v was acknowledged, but the log has %+v", o, r.orders[o.ID])
		}
	}
}

// startPromoted grows the new cluster to three nodes. An old node that reaches it must stop.
func (d *disaster) startPromoted() {
	first := d.standbys[0]
	must(d.t, filepath.WalkDir(first.cfg.DataDir, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		content, err := os.ReadFile(path)
		first.disk.WriteFile(path, content)
		return err
	}))
	d.net.setSiteDelay(0)
	d.members = []*member{first}
	first.retired = false
	first.start()
	d.awaitStable()

	old := pick(d.random, d.primaries)
	cfg := old.cfg
	cfg.LogFS, cfg.World.SnapshotFS = old.disk, old.disk
	cfg.World.FeedFS, cfg.World.Entries = old.disk, nil
	d.expectExit(cfg, 1, "this cluster was replaced")

	for range 2 {
		m := d.addMember()
		m.cfg.Site = secondSite
		m.start()
	}
	d.awaitStable()
}

// recoverOrders checks that nothing final has happened, and repeats lost sales and payments.
func (d *disaster) recoverOrders() {
	d.injectFaults(3 * time.Second)
	d.awaitFaultsOver()
	d.awaitStable()
	c := d.newClient(90)
	for _, p := range d.products.all() {
		if out := c.decide(p.SKU, &ledger.Place{Meta: ledger.Meta{Key: c.newKey()}, SKU: p.SKU, User: "early", Qty: 1}); out.Code != stock.Frozen {
			d.fail("an order of %s before the reopening: %v", p.SKU, out.Code)
		}
	}
	now := stateOf(d.raft)
	for id, o := range d.kept.orders {
		if now.orders[id].State != o.State {
			d.fail("%+v became %v before the reopening", o, now.orders[id].State)
		}
	}
	for _, o := range d.loss.Orders {
		// This SKU has no returns or adjustments, so only uncommitted orders can have its units.
		if o.Promoted == 0 && o.SKU == "sold-0" && !d.keptUncommitted(o.SKU) {
			again := &ledger.Place{Meta: ledger.Meta{Key: o.Key}, SKU: o.SKU, User: o.User, Qty: o.Qty, Ticket: stock.RecoveryTicket()}
			c.must(again)
		}
		if o.Promoted != stock.StateHeld || o.Reused || !o.State.Sold() || o.PaymentID == "" {
			continue
		}
		kept := now.orders[o.ID]
		pay := &ledger.Pay{Order: o.ID, PaymentID: o.PaymentID, Revision: kept.Revision()}
		if slices.Equal(kept.Lines(), o.Lines()) { // The test repeats no lost changes.
			pay.Amount = o.PaidAmount
		}
		out := c.decide(o.SKU, pay)
		if out.Order == nil || out.Order.State != stock.StateConfirmed {
			d.fail("the lost payment of %+v: %+v", o, out)
		}
	}
}

func (d *disaster) keptUncommitted(sku string) bool {
	for id, o := range d.kept.orders {
		if o.SKU == sku && d.old.orders[id].Key != o.Key {
			return true
		}
	}
	return false
}

func (d *disaster) reopen() {
	c := d.newClient(91)
	for name, before := range d.kept.skus {
		if before.DeletedAt != 0 {
			continue
		}
		if k := c.must(&ledger.Freeze{SKU: name, Recovery: true}).SKU; k != nil && k.Frozen != before.Frozen {
			d.fail("%+v was reopened as %+v", before, k)
		}
	}
	d.faults.add(faultSpan{"promotion", 0, d.elapsed()})
	ctx, cancel := context.WithCancel(context.Background())
	var buyers sync.WaitGroup
	buyer, shopper := d.newClient(92), d.newClient(93)
	buyers.Go(func() { buyer.buy(ctx, 100*time.Millisecond) })
	buyers.Go(func() { shopper.buyCarts(ctx, 400*time.Millisecond) })
	d.injectFaults(5 * time.Second)
	cancel()
	buyers.Wait()
}

// checkEnd replays the standby's log and the new cluster's as one history.
func (d *disaster) checkEnd() {
	final := d.converge()
	if final == nil {
		return
	}
	r := &replay{fail: d.fail, start: stock.TimeOf(d.started), faults: d.faults.all(), rollbacks: d.database.rollbacks.all()}
	r.run(d.raft.log(), final.index)
	r.checkHashes(final)
	r.checkSettled()
	r.checkDatabase(final.database)
	for id, f := range final.feeds {
		r.checkFeed(id, f)
	}
	d.checkAcknowledged(r, d.calls.all()[d.oldCalls:])
	for id, o := range r.orders {
		if was, used := d.old.orders[id]; used && d.kept.orders[id].State == 0 && was.Key != o.Key {
			d.fail("%+v has the ID of the lost order %+v (R6)", o, was)
		}
	}
}
