package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"holdfast/cluster/membership"
	"holdfast/cluster/meta"
	"holdfast/cluster/raftgroup"
	"holdfast/stock"
	"holdfast/stock/ledger"
)

// ErrIncomplete reports that the disks lack all or part of a shard.
var ErrIncomplete = errors.New("backup: the directories do not hold every shard")

// Offline creates a backup from the disks of stopped nodes, for a cluster that lost its majority.
//
// For each shard it replays the whole log of the most up-to-date replica. The last entries may be
// uncommitted, but they may also hold acknowledged orders, so they are applied too.
type Offline struct {
	// Disks must belong to one cluster.
	Disks []SourceDisk
	// Partial accepts lost shards, damaged logs and diverged states instead of returning
	// ErrIncomplete.
	Partial bool
	// Version and Ancestors are as in Config.
	Version   string
	Ancestors []string
	Now       time.Time
}

// SourceDisk is the disk of a stopped node. Dir names it in errors and results.
type SourceDisk struct {
	Dir string
	*raftgroup.Disk
}

// Source describes the origin of a shard's state in an offline backup.
type Source struct {
	Shard uint32
	// Dir is the data directory, "" for a lost shard, which is empty in the backup.
	Dir string
	// Index and Term identify the last entry. LastEntry is its log time.
	Index, Term uint64
	LastEntry   stock.Time
	// Complete means that the disks hold a majority of voters, so no acknowledged order is missing.
	Complete bool
	// Problems lists the errors of this replica and of skipped replicas.
	Problems []error
}

// Write writes an archive in the format of Backups.Stream and returns the source of each shard.
func (o *Offline) Write(ctx context.Context, to io.Writer) ([]Source, error) {
	root, state, err := o.replayMeta(ctx)
	if err != nil {
		return nil, err
	}
	table := state.Table()
	if err := o.check(table); err != nil {
		return nil, err
	}
	w := newWriter(to, newManifest(table, o.Ancestors, nodeOf(table, root.replica.Number), o.Version, o.Now))
	if err := w.metaFile(state, root.replica.Index, root.replica.Term); err != nil {
		return nil, err
	}
	var sources []Source
	for group := uint32(1); group < uint32(len(table.Shards)); group++ {
		source, err := o.writeShard(ctx, w, table, group)
		if err != nil {
			return nil, err
		}
		sources = append(sources, source)
	}
	return sources, w.close()
}

// Table returns the newest table on the disks, without replaying a shard.
func (o *Offline) Table(ctx context.Context) (*meta.Table, error) {
	_, state, err := o.replayMeta(ctx)
	if err != nil {
		return nil, err
	}
	return state.Table(), nil
}

// replayMeta also checks that all disks belong to the cluster.
func (o *Offline) replayMeta(ctx context.Context) (replayed, *meta.State, error) {
	root, err := o.replay(ctx, 0, nil)
	if err != nil {
		return root, nil, err
	}
	if root.state == nil {
		err := fmt.Errorf("%w: no directory has the meta group, which a node writes at its first start", ErrNoCluster)
		return root, nil, errors.Join(err, errors.Join(root.problems...))
	}
	state := root.state.(*metaReplay).State
	table := state.Table()
	if !table.Created() {
		return root, nil, ErrNoCluster
	}
	for _, disk := range o.Disks {
		if disk.ClusterID != table.ID {
			return root, nil, fmt.Errorf("%w: %s belongs to cluster %x, %s to %x",
				ErrUnsound, disk.Dir, disk.ClusterID, root.disk.Dir, table.ID)
		}
	}
	return root, state, nil
}

// nodeOf returns the node of a meta group replica, or "" if the replica was removed.
func nodeOf(table *meta.Table, number uint64) string {
	for _, r := range table.Shards[0].Replicas {
		if r.Number == number {
			return r.Node
		}
	}
	return ""
}

// check reports lost shards and damaged logs before the slow replay starts.
func (o *Offline) check(table *meta.Table) error {
	if o.Partial {
		return nil
	}
	var lost []string
	for group := uint32(0); group < uint32(len(table.Shards)); group++ {
		found, problems := o.candidates(group)
		switch {
		case len(found) == 0 && len(problems) == 0:
			nodes := table.Shards[group].Nodes(meta.Voter, meta.Learner)
			lost = append(lost, fmt.Sprintf("shard %d was on %s", group, strings.Join(nodes, ", ")))
		case len(found) == 0:
			lost = append(lost, fmt.Sprintf("shard %d: %v", group, errors.Join(problems...)))
		case found[0].disk.Damage != nil:
			return fmt.Errorf("%w: %s: %w", ErrIncomplete, found[0].disk.Dir, found[0].disk.Damage)
		}
	}
	if len(lost) > 0 {
		return fmt.Errorf("%w: %s", ErrIncomplete, strings.Join(lost, "; "))
	}
	return nil
}

type candidate struct {
	disk    *SourceDisk
	replica *raftgroup.DiskReplica
}

// candidates returns the usable replicas of a group: intact logs first, then the most up to date.
func (o *Offline) candidates(group uint32) (found []candidate, problems []error) {
	for i := range o.Disks {
		disk := &o.Disks[i]
		r, err := disk.Replica(group)
		switch {
		case err == nil:
			found = append(found, candidate{disk, r})
		case !errors.Is(err, raftgroup.ErrNoReplica):
			problems = append(problems, fmt.Errorf("%s: %w", disk.Dir, err))
		}
	}
	slices.SortStableFunc(found, func(a, b candidate) int {
		if damaged := a.disk.Damage != nil; damaged != (b.disk.Damage != nil) {
			if damaged {
				return 1
			}
			return -1
		}
		return b.replica.Compare(a.replica)
	})
	return found, problems
}

type replayed struct {
	candidate
	state            groupState
	intact, complete bool
	problems         []error
}

// replay returns the first state without problems, else the first suspect state, else a nil state.
// If promoted is set, the shard's state has its history since that book.
func (o *Offline) replay(ctx context.Context, group uint32, promoted *ledger.Book) (best replayed, err error) {
	found, problems := o.candidates(group)
	for i, c := range found {
		state := newGroupState(group, c.replica)
		if promoted != nil {
			state.(*shardReplay).history = newHistory(promoted)
		}
		failed := c.replica.Replay(state.restore, func(e raftgroup.LogEntry) error {
			if ctx.Err() != nil {
				return ctx.Err()
			}
			return state.apply(e)
		})
		if ctx.Err() != nil {
			return best, ctx.Err()
		}
		suspect := errors.Join(failed, c.disk.Damage, state.suspect())
		if suspect == nil {
			return replayed{c, state, true, i == 0 && majority(c.replica.Voters(), found), problems}, nil
		}
		problems = append(problems, fmt.Errorf("%s: %w", c.disk.Dir, suspect))
		if failed == nil && best.state == nil {
			best = replayed{candidate: c, state: state}
		}
	}
	best.problems = problems
	return best, nil
}

// majority reports whether the intact disks hold a majority of voters. If so, the most up-to-date
// log among them has every committed entry.
func majority(voters []uint64, found []candidate) bool {
	held := make(map[uint64]bool)
	for _, c := range found {
		if c.disk.Damage == nil && slices.Contains(voters, c.replica.Number) {
			held[c.replica.Number] = true
		}
	}
	return 2*len(held) > len(voters)
}

// writeShard writes the state of a shard, or an empty state if the shard is lost.
func (o *Offline) writeShard(ctx context.Context, w *writer, table *meta.Table, group uint32) (s Source, err error) {
	r, err := o.replay(ctx, group, nil)
	if err != nil {
		return s, err
	}
	if !r.intact && !o.Partial {
		return s, fmt.Errorf("%w: shard %d: %w", ErrIncomplete, group, errors.Join(r.problems...))
	}
	s = Source{Shard: group, Index: 1, Term: 1, Complete: r.complete, Problems: r.problems}
	book := emptyShard(table, group)
	if r.state != nil {
		book = r.state.(*shardReplay).book
		s.Dir = r.disk.Dir
		s.Index = r.replica.Index
		s.Term = r.replica.Term
		s.LastEntry = book.Now()
	}
	cut := book.Cut()
	size, err := cut.WriteTo(io.Discard) // the tar header needs the size
	if err != nil {
		return s, fmt.Errorf("backup: shard %d: %w", group, err)
	}
	return s, w.file(File{Name: stateName(group), Index: s.Index, Term: s.Term, Bytes: size}, cut)
}

// groupState is a state machine for replaying a log.
type groupState interface {
	restore(from io.Reader) error
	apply(e raftgroup.LogEntry) error
	// suspect returns evidence that the state is wrong, or nil.
	suspect() error
}

func newGroupState(group uint32, replica *raftgroup.DiskReplica) groupState {
	if group == 0 {
		return &metaReplay{meta.New()}
	}
	s := &shardReplay{shard: group, book: ledger.NewBook(), number: replica.Number, hashes: make(map[uint64]uint64)}
	if replica.Diverged {
		s.diverged = fmt.Errorf("shard %d: %w, so this replica had stopped", group, stock.ErrDiverged)
	}
	return s
}

type metaReplay struct{ *meta.State }

func (s *metaReplay) restore(from io.Reader) (err error) {
	s.State, _, _, err = membership.ReadState(from)
	return err
}

func (s *metaReplay) apply(e raftgroup.LogEntry) error {
	if e.Data == nil {
		return nil
	}
	_, _, err := s.Apply(e.Data)
	return err
}

func (*metaReplay) suspect() error { return nil }

type shardReplay struct {
	shard uint32
	book  *ledger.Book
	// number identifies the replica on the disk.
	number uint64
	// hashes holds the state's hash at each replayed hash mark, by index.
	hashes map[uint64]uint64
	// diverged is the newest evidence against the state. Only a later matching hash clears it.
	diverged error
	history  *history // only for Lost
}

func (s *shardReplay) restore(from io.Reader) (err error) {
	s.book, err = ledger.ReadSnapshot(from)
	if err == nil && s.history != nil {
		s.history.startAt(s.book)
	}
	return err
}

// apply drops a proposal whose term differs from its entry's term, as the actors do: its requests
// were reported as not executed (R14).
func (s *shardReplay) apply(e raftgroup.LogEntry) error {
	if e.Data == nil {
		return nil
	}
	p, err := ledger.DecodeProposal(e.Data)
	if err != nil || p.Term != e.Term {
		return err
	}
	at := s.book.Begin(p.Header, e.Index)
	marked := false
	for _, c := range p.Commands {
		if s.history != nil {
			s.history.before(s.book, c)
		}
		s.book.Apply(at, c)
		if m, ok := c.(*ledger.HashMark); ok {
			marked = true
			s.compare(m)
		}
	}
	if marked {
		s.hashes[e.Index] = s.book.Hash()
	}
	return nil
}

// compare checks the hash at an earlier mark against the replicas' reports, of which the majority
// counts as correct (R24). A replica that was stopped as diverged is usable if its replay matches
// the majority: only its memory was corrupt. A single report counts unless it is the replica's own,
// because the standby of a single voter gets no other.
func (s *shardReplay) compare(m *ledger.HashMark) {
	diverged := m.Diverged()
	if !slices.ContainsFunc(m.Reports, func(r ledger.HashReport) bool { return !s.isLocal(r.Replica) }) {
		return
	}
	hash, known := s.hashes[m.Index]
	agreed := slices.IndexFunc(m.Reports, func(r ledger.HashReport) bool { return !slices.Contains(diverged, r.Replica) })
	switch {
	case known && agreed >= 0 && m.Reports[agreed].Hash == hash:
		s.diverged = nil
	case known && agreed >= 0, !known && slices.ContainsFunc(diverged, s.isLocal):
		s.diverged = fmt.Errorf("shard %d: %w at entry %d", s.shard, stock.ErrDiverged, m.Index)
	case known:
		s.diverged = fmt.Errorf("shard %d: %w at entry %d, and the replicas had no majority", s.shard, stock.ErrDiverged, m.Index)
	}
}

func (s *shardReplay) isLocal(id string) bool {
	_, number, ok := meta.ParseRaftID(id)
	return ok && number == s.number
}

func (s *shardReplay) suspect() error { return s.diverged }

func emptyShard(table *meta.Table, shard uint32) *ledger.Book {
	settings := table.Settings.ForShard(stock.DefaultSettings())
	book := ledger.NewBook()
	first := &ledger.Init{Epoch: table.Epoch, Issuer: stock.IssuerOf(table.ID), Partitions: table.Owned(shard), Settings: settings}
	book.Apply(book.Begin(ledger.Header{}, 1), first)
	return book
}
