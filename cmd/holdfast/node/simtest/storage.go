package simtest

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"holdfast/bench/sale"
	"holdfast/internal/vfs/vfstest"
	"holdfast/stock"
	"holdfast/storage"
)

// disk holds the log, snapshots and feed of one process. The next process gets a copy of its files.
type disk struct {
	*vfstest.FS
	syncLatency time.Duration
	snapshots   *atomic.Int64
	gaps        *gapCauses
	stalled     atomic.Pointer[chan struct{}] // closed when the stall ends
	// failSync makes the next sync fail. A later power cut may lose the data of that sync.
	failSync atomic.Bool
}

func newDisk(files *vfstest.FS, syncLatency time.Duration, snapshots *atomic.Int64, gaps *gapCauses) *disk {
	d := &disk{FS: files, syncLatency: syncLatency, snapshots: snapshots, gaps: gaps}
	files.SetHook(d.before)
	return d
}

func (d *disk) before(op vfstest.Op) (err error) {
	defer func() { d.gaps.observe(op, err) }()
	if op.Kind == vfstest.OpRename && strings.HasSuffix(op.Name, ".snap") {
		d.snapshots.Add(1)
	}
	if stalled := d.stalled.Load(); stalled != nil && (op.Kind == vfstest.OpSync || op.Kind == vfstest.OpWrite) {
		<-*stalled
	}
	if op.Kind == vfstest.OpSync {
		if d.failSync.Swap(false) {
			return vfstest.ErrForgotten
		}
		<-time.After(d.syncLatency)
	}
	return nil
}

// stall blocks writes and syncs until resume.
func (d *disk) stall() { d.stalled.CompareAndSwap(nil, new(make(chan struct{}))) }

func (d *disk) resume() {
	if stalled := d.stalled.Swap(nil); stalled != nil {
		close(*stalled)
	}
}

// metadata holds the JSON files of a data directory by path. They are on the real file system.
type metadata map[string][]byte

func readMetadata(dir string) (metadata, error) {
	paths, err := filepath.Glob(filepath.Join(dir, "*.json"))
	files := make(metadata)
	for _, path := range paths {
		data, readErr := os.ReadFile(path)
		if !errors.Is(readErr, os.ErrNotExist) { // the process is still running
			files[path] = data
			err = errors.Join(err, readErr)
		}
	}
	return files, err
}

// restore undoes the changes that a process made after its simulated death.
func (files metadata) restore(dir string) error {
	current, err := readMetadata(dir)
	for path := range current {
		err = errors.Join(err, os.Remove(path))
	}
	for path, data := range files {
		err = errors.Join(err, os.WriteFile(path, data, 0o644))
	}
	return err
}

// database is an in-memory storage.Sink that all nodes share. There is only one shard, so it is
// also its own storage.Session.
type database struct {
	down    atomic.Bool
	latency atomic.Int64 // nanoseconds in each direction

	rollbacks syncList[rollback]

	mu   sync.Mutex
	rows tables
}

// rollback is the loss of the log indexes in (to, from].
type rollback struct{ from, to uint64 }

type tables struct {
	orders      map[stock.OrderID]stock.Order
	skus        map[string]stock.SKU
	variants    map[sale.Item]stock.Variant
	refunds     map[sale.PaymentKey]stock.Refund
	term, index uint64 // the cursor
}

func newTables() tables {
	return tables{
		orders: map[stock.OrderID]stock.Order{}, skus: map[string]stock.SKU{}, refunds: map[sale.PaymentKey]stock.Refund{},
		variants: map[sale.Item]stock.Variant{},
	}
}

func (t *tables) putRefunds(refunds []stock.Refund) {
	for _, f := range refunds {
		if key := (sale.PaymentKey{Order: f.Order.String(), Payment: f.PaymentID}); f.Version >= t.refunds[key].Version {
			t.refunds[key] = f
		}
	}
}

func (d *database) Name() string                     { return "simulated" }
func (d *database) Verify(ctx context.Context) error { return d.Check(ctx) }
func (d *database) Close() error                     { return nil }

func (d *database) Check(ctx context.Context) error {
	down := d.down.Load()
	latency := time.Duration(d.latency.Load())
	if latency > 0 && !sleep(ctx, latency) {
		return ctx.Err()
	}
	if down {
		return errors.New("database is down")
	}
	return nil
}

func (d *database) Connect(ctx context.Context, _ uint32) (storage.Session, uint64, error) {
	if err := d.Check(ctx); err != nil {
		return nil, 0, err
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	return d, d.rows.index, nil
}

// Write can fail after the commit, as when the reply is lost.
func (d *database) Write(ctx context.Context, b storage.Batch) error {
	if err := d.Check(ctx); err != nil {
		return err
	}
	if err := d.commit(&b); err != nil {
		return err
	}
	return d.Check(ctx)
}

func (d *database) commit(b *storage.Batch) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	switch {
	case d.rows.term > b.Term:
		return fmt.Errorf("%w: term %d", storage.ErrStaleTerm, b.Term)
	case d.rows.index != b.Since:
		return fmt.Errorf("%w: at %d, want %d", storage.ErrCursorMoved, d.rows.index, b.Since)
	case b.StillLeader != nil && !b.StillLeader():
		return storage.ErrTermOver
	}
	for _, o := range b.Orders {
		if o.Version > d.rows.orders[o.ID].Version {
			d.rows.orders[o.ID] = o
		}
	}
	for _, s := range b.SKUs {
		if s.Version > d.rows.skus[s.SKU].Version {
			d.rows.skus[s.SKU] = s
		}
	}
	d.rows.putVariants(&b.Changes)
	d.rows.putRefunds(b.Refunds)
	for _, e := range b.Erasures {
		for id, o := range d.rows.orders {
			if o.User == e.User && o.Version < e.Index {
				o.User = ""
				d.rows.orders[id] = o
			}
		}
	}
	d.rows.term = b.Term
	d.rows.index = b.UpTo
	return nil
}

func (d *database) backup() tables {
	d.mu.Lock()
	defer d.mu.Unlock()
	return tables{
		orders: maps.Clone(d.rows.orders), skus: maps.Clone(d.rows.skus), variants: maps.Clone(d.rows.variants),
		refunds: maps.Clone(d.rows.refunds), term: d.rows.term, index: d.rows.index,
	}
}

func (d *database) restore(backup tables) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.rollbacks.add(rollback{d.rows.index, backup.index})
	d.rows = backup
}
