package raftgroup

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"holdfast/cluster/meta"
	"holdfast/cluster/peer"
)

// These errors come with stock.ErrNotExecuted from a configuration change.
var (
	// ErrStaleConfiguration reports that the change was planned on an old configuration.
	ErrStaleConfiguration = errors.New("cluster: the members have changed")
	// ErrNotMember reports that the replica is missing or has the wrong role.
	ErrNotMember = errors.New("cluster: no such member")
	// ErrLastVoter reports that the change would leave the group without a voter.
	ErrLastVoter = errors.New("cluster: cannot remove the last voter")
)

// firstReplica is the number of the replicas that create a cluster. The meta group assigns later
// numbers and never reuses them, so a node that lost its disk cannot vote twice (R22).
const firstReplica = 1

func raftID(node string, number uint64) raft.ServerID {
	return raft.ServerID(meta.RaftID(node, number))
}

func nodeOf(id raft.ServerID) string {
	node, _, _ := meta.ParseRaftID(string(id))
	return node
}

// memberAddress prefixes an address with the Raft id. Raft rejects duplicate addresses, which occur
// when a new replica gets the address of an old one.
func memberAddress(id raft.ServerID, address string) raft.ServerAddress {
	return raft.ServerAddress(string(id) + " " + address)
}

// Configuration returns the local, possibly stale view of the members and the leader. It returns
// false if the replica is stopped or has no configuration. It does not set Member.CaughtUp.
func (g *Group) Configuration() (meta.Configuration, bool) {
	r := g.replica.Load()
	if r == nil {
		return meta.Configuration{}, false
	}
	c := r.members.newest()
	view := meta.Configuration{Shard: g.id, Index: c.index, Leader: g.Leader()}
	for _, member := range c.members {
		role := meta.Learner
		if member.Suffrage == raft.Voter {
			role = meta.Voter
		}
		if node, number, ok := meta.ParseRaftID(string(member.ID)); ok {
			view.Members = append(view.Members, meta.Member{Node: node, Number: number, Role: role})
		}
	}
	return view, c.index != 0
}

// AddLearner adds a non-voting replica and waits until the change is committed.
//
// All configuration changes are idempotent. Prev is the index of the configuration on which the
// change was planned, so only one of two concurrent changes succeeds. Errors are
// stock.ErrNotExecuted, or stock.ErrUnknown if the change may still take effect.
func (g *Group) AddLearner(ctx context.Context, node string, number uint64, address string, prev uint64) error {
	id := raftID(node, number)
	return g.change(ctx, prev, func(r *raft.Raft, c configuration, timeout time.Duration) error {
		switch member := c.find(id); {
		case peer.CheckNodeID(node) != nil || number == 0 || address == "":
			return notExecuted(fmt.Errorf("%w: %s at %q", ErrConfig, id, address))
		case member == nil:
			return changeOutcome(r.AddNonvoter(id, memberAddress(id, address), prev, timeout).Error())
		case member.Suffrage == raft.Voter:
			return notExecuted(fmt.Errorf("%w: %s is already a voter", ErrNotMember, id))
		}
		return nil
	})
}

// Promote makes a learner a voter. The learner should have caught up. See AddLearner.
func (g *Group) Promote(ctx context.Context, node string, number uint64, address string, prev uint64) error {
	id := raftID(node, number)
	return g.change(ctx, prev, func(r *raft.Raft, c configuration, timeout time.Duration) error {
		switch member := c.find(id); {
		case member == nil:
			return notExecuted(fmt.Errorf("%w: %s", ErrNotMember, id))
		case member.Suffrage == raft.Voter:
			return nil
		}
		return changeOutcome(r.AddVoter(id, memberAddress(id, address), prev, timeout).Error())
	})
}

// Demote makes a voter a learner. See AddLearner.
func (g *Group) Demote(ctx context.Context, node string, number, prev uint64) error {
	id := raftID(node, number)
	return g.change(ctx, prev, func(r *raft.Raft, c configuration, timeout time.Duration) error {
		switch member := c.find(id); {
		case member == nil:
			return notExecuted(fmt.Errorf("%w: %s", ErrNotMember, id))
		case member.Suffrage != raft.Voter:
			return nil
		case len(c.voters()) == 1:
			return notExecuted(fmt.Errorf("%w: %s", ErrLastVoter, id))
		}
		return changeOutcome(r.DemoteVoter(id, prev, timeout).Error())
	})
}

// RemoveMember removes a replica from the configuration. The replica keeps running until its node
// calls Host.RemoveReplica. A leader that removes itself steps down. See AddLearner.
func (g *Group) RemoveMember(ctx context.Context, node string, number, prev uint64) error {
	id := raftID(node, number)
	return g.change(ctx, prev, func(r *raft.Raft, c configuration, timeout time.Duration) error {
		switch member := c.find(id); {
		case member == nil:
			return nil
		case member.Suffrage == raft.Voter && len(c.voters()) == 1:
			return notExecuted(fmt.Errorf("%w: %s", ErrLastVoter, id))
		}
		return changeOutcome(r.RemoveServer(id, prev, timeout).Error())
	})
}

// change calls do on the leader if the newest configuration is at index prev.
func (g *Group) change(ctx context.Context, prev uint64, do func(*raft.Raft, configuration, time.Duration) error) error {
	r, err := g.running()
	if err != nil {
		return notExecuted(err)
	}
	return r.asLeader(ctx, r.changeSlot, func(timeout time.Duration) error {
		c := r.members.newest()
		if c.index != prev || prev == 0 {
			return notExecuted(fmt.Errorf("%w: planned at %d, now %d", ErrStaleConfiguration, prev, c.index))
		}
		return do(r.raft, c, timeout)
	})
}

// asLeader runs a blocking Raft call in a goroutine, so that ctx can end the wait. The slot limits
// abandoned goroutines to one. Close does not wait for it (raft#498).
func (r *replica) asLeader(ctx context.Context, slot chan struct{}, call func(timeout time.Duration) error) error {
	if r.leaderTerm() == 0 {
		return notExecuted(ErrNotLeader)
	}
	if ctx.Err() != nil {
		return notExecuted(ctx.Err())
	}
	select {
	case slot <- struct{}{}:
	case <-r.stop:
		return notExecuted(ErrDown)
	case <-ctx.Done():
		return notExecuted(ctx.Err())
	}
	timeout := r.cfg.rpcTimeout
	if deadline, ok := ctx.Deadline(); ok {
		timeout = max(time.Until(deadline), time.Millisecond)
	}
	outcome := make(chan error, 1)
	go func() {
		err := call(timeout)
		<-slot
		outcome <- err
	}()
	return r.await(ctx, outcome)
}

func (r *replica) await(ctx context.Context, outcome <-chan error) error {
	select {
	case err := <-outcome:
		return err
	case <-r.stop:
		return unknown(errAbandoned)
	case <-ctx.Done():
		return unknown(ctx.Err())
	}
}

// changeOutcome is outcomeOf for futures that have no response.
func changeOutcome(err error) error {
	switch {
	case err == nil:
		return nil
	// Raft has no sentinel error for a stale configuration index.
	case strings.HasPrefix(err.Error(), "configuration changed since"):
		return notExecuted(fmt.Errorf("%w: %w", ErrStaleConfiguration, err))
	case errors.Is(err, raft.ErrNotLeader):
		return notExecuted(fmt.Errorf("%w: %w", ErrNotLeader, err))
	}
	return outcomeOf(err, nil)
}

// configuration is an immutable Raft configuration with its log index.
type configuration struct {
	index   uint64
	members []raft.Server
}

func (c configuration) find(id raft.ServerID) *raft.Server {
	if i := slices.IndexFunc(c.members, func(m raft.Server) bool { return m.ID == id }); i >= 0 {
		return &c.members[i]
	}
	return nil
}

func (c configuration) voters() []raft.Server {
	return slices.DeleteFunc(slices.Clone(c.members), func(m raft.Server) bool { return m.Suffrage != raft.Voter })
}

// configTracker follows the configuration entries in the log. A change needs the index of the
// newest configuration, and Raft does not expose that index.
type configTracker struct {
	store *snapshotStore
	// started is false while raft.NewRaft scans the log in order. Later reads may be of old
	// entries.
	started atomic.Bool

	mu     sync.Mutex      // guards recent; taken before the store's lock
	recent []configuration // ascending by index
}

// keptConfigurations is ample: only the last configuration can be uncommitted and truncated.
const keptConfigurations = 8

func (t *configTracker) observe(entry *raft.Log) {
	if entry.Type != raft.LogConfiguration {
		return
	}
	t.truncate(entry.Index)
	t.mu.Lock()
	defer t.mu.Unlock()
	t.recent = append(t.recent, configuration{entry.Index, raft.DecodeConfiguration(entry.Data).Servers})
	t.recent = t.recent[max(0, len(t.recent)-keptConfigurations):]
}

func (t *configTracker) truncate(from uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.recent = slices.DeleteFunc(t.recent, func(c configuration) bool { return c.index >= from })
}

// newest returns the newest configuration in the log or the snapshot. Its index is 0 for none.
func (t *configTracker) newest() (c configuration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if n := len(t.recent); n > 0 {
		c = t.recent[n-1]
	}
	if snap := t.store.latest(); snap != nil && snap.MembersIndex > c.index {
		return configuration{snap.MembersIndex, snap.config.Servers}
	}
	return c
}
