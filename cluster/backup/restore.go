package backup

import (
	"cmp"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
	"slices"

	"holdfast/cluster/membership"
	"holdfast/cluster/meta"
	"holdfast/cluster/raftgroup"
	"holdfast/stock"
	"holdfast/stock/ledger"
)

var (
	// ErrUnsound reports states that are intact but contradict each other or break an invariant.
	ErrUnsound = errors.New("backup: the states in the archive are inconsistent")
	// ErrChanged reports that Restore read a different archive than Verify.
	ErrChanged = errors.New("backup: the archive has changed since it was verified")
	// ErrEpochs reports that the backup already has the highest epoch.
	ErrEpochs = errors.New("backup: the maximum epoch is reached")
)

// Contents summarizes a verified archive.
type Contents struct {
	Manifest
	Files      []File // in archive order, without the checksums
	Bytes      int64  // total size of Files
	Settings   meta.Settings
	Limits     meta.Limits     `json:"-"` // zero if they were never changed
	Promotions meta.Promotions `json:"-"`
	Replaced   []string        `json:"-"` // see meta.Table
	// Partitions maps each partition to its shard.
	Partitions []uint32
	Shards     []ShardSummary
	// NewSeeds names the ranked SKUs that get a new seed and commitment in a restore.
	NewSeeds []string `json:"-"`

	skus []string // the real SKUs that are not deleted
}

// ShardSummary summarizes the state of a shard.
type ShardSummary struct {
	ID           uint32
	Index, Term  uint64 // of the last entry in the state
	Epoch, Level uint16
	Clock        stock.Time // log time
	// Orders counts the orders and fences in memory. Broken counts SKUs frozen by a broken
	// invariant.
	SKUs, Orders, Broken uint64
	// These sums over all SKUs saturate instead of overflowing.
	Available, Held, Sold int64

	hasCarts bool
}

// Check verifies the checksums of an archive without decoding the states. It returns ErrDamaged,
// ErrFormat or a read error.
func Check(from io.Reader) (Manifest, []File, error) {
	r, err := newReader(from)
	if err != nil {
		return Manifest{}, nil, err
	}
	files, err := r.readStates(func(uint32, io.Reader) error { return nil })
	return r.manifest, files, err
}

// Verify is like Check but also decodes each state and checks its invariants, which may return
// ErrUnsound. It holds one shard in memory at a time.
func Verify(from io.Reader) (*Contents, error) {
	r, err := newReader(from)
	if err != nil {
		return nil, err
	}
	c := &Contents{Manifest: r.manifest}
	var table *meta.Table
	c.Files, err = r.readStates(func(group uint32, state io.Reader) (err error) {
		if group == 0 {
			table, err = c.verifyMeta(state)
			return err
		}
		return c.verifyShard(group, table.Owned(group), state)
	})
	if err != nil {
		return nil, err
	}
	for _, f := range c.Files {
		c.Bytes += f.Bytes
	}
	for i, f := range c.Files[2:] { // after the manifest and the meta group
		s := &c.Shards[i]
		if f.Term == 0 || f.Index < s.Index {
			return nil, fmt.Errorf("%w: %s is listed at index %d of term %d but holds entry %d",
				ErrUnsound, f.Name, f.Index, f.Term, s.Index)
		}
		s.Index = f.Index
		s.Term = f.Term
	}
	return c, nil
}

func (c *Contents) verifyMeta(from io.Reader) (*meta.Table, error) {
	state, _, _, err := membership.ReadState(from)
	if err != nil {
		return nil, undecodable(err)
	}
	table := state.Table()
	switch {
	case fmt.Sprintf("%x", table.ID) != c.ClusterID:
		return nil, fmt.Errorf("%w: the table has cluster id %x, but the manifest has %s", ErrUnsound, table.ID, c.ClusterID)
	case table.Epoch != c.Epoch:
		return nil, fmt.Errorf("%w: the table has epoch %d, but the manifest has %d", ErrUnsound, table.Epoch, c.Epoch)
	case len(table.Shards) != c.Manifest.Shards+1:
		return nil, fmt.Errorf("%w: the table has %d groups, but the manifest needs %d", ErrUnsound, len(table.Shards), c.Manifest.Shards+1)
	case len(table.Partitions) != stock.Partitions:
		return nil, fmt.Errorf("%w: the table has %d partitions, want %d", ErrUnsound, len(table.Partitions), stock.Partitions)
	}
	c.Settings = table.Settings
	c.Limits = table.StoredLimits
	c.Promotions = table.Promotions
	c.Partitions = table.Partitions
	c.Replaced = table.Replaced
	return table, nil
}

func (c *Contents) verifyShard(id uint32, owned []stock.Partition, from io.Reader) error {
	book, err := ledger.ReadSnapshot(from)
	if err != nil {
		return undecodable(err)
	}
	if !slices.Equal(book.Partitions(), owned) {
		return fmt.Errorf("%w: the shard's partitions differ from the cluster table", ErrUnsound)
	}
	s := ShardSummary{ID: id, Index: book.Index(), Epoch: book.Epoch(), Level: book.Level(), Clock: book.Now()}
	book.EachReal(func(l *ledger.Ledger) {
		s.Orders += l.Live() - uint64(len(l.Reservations()))
		s.hasCarts = s.hasCarts || l.HasCarts()
		if l.Deleted() {
			return
		}
		v := l.View()
		c.skus = append(c.skus, v.SKU)
		s.SKUs++
		if l.SeedAtRisk() {
			c.NewSeeds = append(c.NewSeeds, l.Name())
		}
		s.Available = saturatingAdd(s.Available, v.Available)
		s.Held = saturatingAdd(s.Held, v.Held)
		s.Sold = saturatingAdd(s.Sold, v.Sold)
		if v.Broken {
			s.Broken++
		} else if min(v.Available, v.Held, v.Sold) < 0 || v.Spec.Stock-v.Available-v.Held != v.Sold {
			err = fmt.Errorf("%w: SKU %q has stock %d but %d available, %d held and %d sold",
				ErrUnsound, v.Spec.SKU, v.Spec.Stock, v.Available, v.Held, v.Sold)
		}
	})
	c.Shards = append(c.Shards, s)
	return err
}

// undecodable distinguishes a state of a newer build from a damaged state.
func undecodable(err error) error {
	if errors.Is(err, stock.ErrUnknownCommand) || errors.Is(err, meta.ErrUnknownCommand) ||
		errors.Is(err, meta.ErrUnknownLevel) {
		return fmt.Errorf("%w: %w", ErrFormat, err)
	}
	return damaged("%w", err)
}

// saturatingAdd ignores a negative counter, which a broken SKU may have.
func saturatingAdd(sum, counter int64) int64 { return sum + min(max(counter, 0), math.MaxInt64-sum) }

// NextEpoch returns the epoch of a cluster that is restored from the archive, or ErrEpochs.
func (c *Contents) NextEpoch() (uint16, error) {
	highest := c.Epoch
	for _, s := range c.Shards {
		highest = max(highest, s.Epoch)
	}
	if highest >= ledger.MaxEpoch {
		return 0, fmt.Errorf("%w above %d", ErrEpochs, highest)
	}
	return highest + 1, nil
}

// Lineage returns the ancestors of a cluster that is restored from the archive, nearest first.
func (c *Contents) Lineage() []string {
	all := append([]string{c.ClusterID}, c.Ancestors...)
	return all[:min(len(all), maxAncestors)]
}

// Destination is the empty storage of the first node of a new cluster.
type Destination struct {
	NodeID    string
	ClusterID [16]byte
	// Dir and Log are as in raftgroup.Config.
	Dir string
	Log func(shard uint32) raftgroup.Log
}

// Restore rereads an archive that Verify summarized as c, and durably seeds each shard from it.
// Each log starts with an entry that raises the epoch and sets the new cluster's issuer, so that
// order ids never repeat (R6). The next entries begin the recovery of every SKU (R41) and repair
// the carts. Restore returns the orders that the repairs cancel (R37). The meta group stays empty.
// After an error, discard the destination.
func Restore(from io.Reader, c *Contents, to *Destination) ([]ledger.PartialOrder, error) {
	if err := seed(from, c, to); err != nil {
		return nil, err
	}
	extend := func(s *ShardSummary, proposal []byte) error {
		return raftgroup.ExtendSeed(to.Log(s.ID), s.Term, proposal)
	}
	if err := writeFreezes(c, extend); err != nil {
		return nil, err
	}
	if !slices.ContainsFunc(c.Shards, func(s ShardSummary) bool { return s.hasCarts }) {
		return nil, nil
	}
	// These states fit in memory, because the first node of the new cluster loads them all too.
	var books []*ledger.Book
	for _, s := range c.Shards {
		book, err := readSeed(to.Dir, s.ID)
		if err != nil {
			return nil, fmt.Errorf("backup: read the restored shard %d: %w", s.ID, err)
		}
		books = append(books, book)
	}
	return writeRepairs(books, c, ledger.MaxProposalBytes, extend)
}

// freezeEntryBytes keeps the events of one entry few, however many SKUs a shard has.
const freezeEntryBytes = 16 << 10

func writeFreezes(c *Contents, write func(*ShardSummary, []byte) error) error {
	entries := newEntryWriter(c, freezeEntryBytes, write)
	for _, sku := range c.skus {
		entries.add(&ledger.Freeze{SKU: sku, Frozen: true, Recovery: true})
	}
	if err := entries.close(); err != nil {
		return fmt.Errorf("backup: freeze the SKUs: %w", err)
	}
	return nil
}

func seed(from io.Reader, c *Contents, to *Destination) error {
	epoch, err := c.NextEpoch()
	if err != nil {
		return err
	}
	r, err := newReader(from)
	if err != nil {
		return err
	}
	if r.files[0] != c.Files[0] {
		return ErrChanged
	}
	files, err := r.readStates(func(group uint32, state io.Reader) error {
		if group == 0 {
			return nil
		}
		s := c.Shards[group-1]
		first := ledger.NewProposalWriter(0)
		first.Reset(ledger.Header{Term: s.Term})
		raise := &ledger.RaiseEpoch{Epoch: epoch, Issuer: stock.IssuerOf(to.ClusterID)}
		_, _ = rand.Read(raise.Secret[:]) // never fails
		if err := first.Add(raise); err != nil {
			return err
		}
		return raftgroup.Seed(&raftgroup.SeedConfig{
			NodeID: to.NodeID, ClusterID: to.ClusterID, Dir: to.Dir, Log: to.Log(group),
			// The first entry carries the state's own clock, so log time does not advance.
			Shard: group, Index: s.Index, Term: s.Term, First: first.Seal(s.Clock),
		}, state)
	})
	if err == nil && !slices.Equal(files, c.Files) {
		return ErrChanged
	}
	return err
}

func readSeed(dir string, shard uint32) (*ledger.Book, error) {
	state, _, err := raftgroup.ReadSnapshot(nil, dir, shard)
	if err != nil || state == nil {
		return nil, cmp.Or(err, fs.ErrNotExist)
	}
	defer state.Close()
	return ledger.ReadSnapshot(state)
}

// writeRepairs passes the repairs of each shard to write, in proposals of at most maxBytes.
func writeRepairs(
	books []*ledger.Book, c *Contents, maxBytes int, write func(*ShardSummary, []byte) error,
) (cancelled []ledger.PartialOrder, err error) {
	entries := newEntryWriter(c, maxBytes, write)
	cancelled = ledger.PlanRepairs(books, func(r *ledger.Repair) { entries.add(r) })
	if err := entries.close(); err != nil {
		return nil, fmt.Errorf("backup: write the repairs of carts: %w", err)
	}
	return cancelled, nil
}

// repairInMemory gives the books the balances that their replicas have after the entries of
// writeRepairs (R37).
func repairInMemory(books []*ledger.Book) {
	var repairs []*ledger.Repair
	ledger.PlanRepairs(books, func(r *ledger.Repair) { repairs = append(repairs, r) })
	for _, b := range books {
		at := b.Begin(ledger.Header{Clock: b.Now()}, b.Index()+1)
		for _, r := range repairs {
			if b.Owns(r.Target().Partition()) {
				b.Apply(at, r)
			}
		}
	}
}

// logEntryWriter batches commands into proposals for the shards of their SKUs.
type logEntryWriter struct {
	contents *Contents
	batches  []*ledger.ProposalWriter // in the order of contents.Shards
	write    func(*ShardSummary, []byte) error
	err      error // the first one; nothing is written after it
}

func newEntryWriter(c *Contents, maxBytes int, write func(*ShardSummary, []byte) error) *logEntryWriter {
	w := &logEntryWriter{contents: c, write: write}
	for _, s := range c.Shards {
		batch := ledger.NewProposalWriter(maxBytes)
		batch.Reset(ledger.Header{Term: s.Term})
		w.batches = append(w.batches, batch)
	}
	return w
}

func (w *logEntryWriter) add(c ledger.Command) {
	i := int(w.contents.Partitions[c.Target().Partition()]) - 1
	err := w.batches[i].Add(c)
	if errors.Is(err, stock.ErrTooLarge) {
		w.flush(i)
		err = w.batches[i].Add(c)
	}
	w.err = cmp.Or(w.err, err)
}

func (w *logEntryWriter) flush(i int) {
	s := &w.contents.Shards[i]
	batch := w.batches[i]
	if w.err == nil && batch.Count() > 0 {
		w.err = w.write(s, batch.Seal(s.Clock))
		batch.Reset(ledger.Header{Term: s.Term})
	}
}

func (w *logEntryWriter) close() error {
	for i := range w.batches {
		w.flush(i)
	}
	return w.err
}
