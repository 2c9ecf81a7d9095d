package membership

import (
	"context"
	"fmt"
	"slices"
	"time"

	"holdfast/cluster/meta"
	"holdfast/cluster/raftgroup"
	"holdfast/stock"
)

// fakeShard is a replica.
type fakeShard struct {
	n      *fakeNode
	g      *fakeGroup
	number uint64
}

// follows reports whether the replica is a running member. w.mu is held.
func (s *fakeShard) follows() bool {
	m := s.g.member(s.n.id)
	return m != nil && m.Number == s.number && s.n.w.present(s.g, m)
}

func (s *fakeShard) Number() uint64 { return s.number }

func (s *fakeShard) Fault() error { return nil }

func (s *fakeShard) Term() uint64 {
	s.n.w.mu.Lock()
	defer s.n.w.mu.Unlock()
	switch {
	case s.g.staleLeader == s.n.id:
		return s.g.term - 1
	case s.follows():
		return s.g.term
	}
	return 0
}

func (s *fakeShard) Leads(term uint64) bool {
	s.n.w.mu.Lock()
	defer s.n.w.mu.Unlock()
	if s.g.staleLeader == s.n.id {
		return term == s.g.term-1
	}
	return s.follows() && s.g.leader == s.n.id && s.g.term == term
}

func (s *fakeShard) Leader() string {
	s.n.w.mu.Lock()
	defer s.n.w.mu.Unlock()
	switch {
	case s.g.staleLeader == s.n.id:
		return s.n.id
	case s.follows():
		return s.g.leader
	}
	return ""
}

func (s *fakeShard) CommitIndex() uint64 {
	s.n.w.mu.Lock()
	defer s.n.w.mu.Unlock()
	return max(s.n.seen[s.g.id].Index, s.n.applied[s.g.id])
}

func (s *fakeShard) Configuration() (meta.Configuration, bool) {
	s.n.w.mu.Lock()
	defer s.n.w.mu.Unlock()
	g := s.n.seen[s.g.id]
	g.Members = slices.Clone(g.Members)
	return g, s.n.up
}

func (s *fakeShard) Snapshot(context.Context) (uint64, int64, error) {
	s.n.w.mu.Lock()
	defer s.n.w.mu.Unlock()
	return s.g.index, 100, nil
}

// Propose commits an entry on the leader. The entry or its result may be lost.
func (s *fakeShard) Propose(data []byte, done func(error)) {
	w := s.n.w
	w.wg.Go(func() {
		<-time.After(time.Millisecond)
		w.mu.Lock()
		if s.g.staleLeader == s.n.id || s.g.leader != s.n.id || !s.follows() || !w.quorum(s.g, s.g.config.Members) {
			w.mu.Unlock()
			done(fmt.Errorf("%w: not the leader", stock.ErrNotExecuted))
			return
		}
		lost, late := w.lose(), w.lose()
		if !lost {
			s.g.index++
			s.g.log = append(s.g.log, raftgroup.LogEntry{Index: s.g.index, Term: s.g.term, Data: data})
			if !late {
				w.replicate(s.g)
			}
		}
		w.mu.Unlock()
		if lost || late {
			done(fmt.Errorf("%w: leadership lost", stock.ErrUnknown))
			return
		}
		done(nil)
	})
}

// alter runs a configuration change.
func (s *fakeShard) alter(what string, prev uint64, do func(g *fakeGroup) string) error {
	w := s.n.w
	w.mu.Lock()
	g := s.g
	switch {
	case g.leader != s.n.id || !s.follows() || !w.quorum(g, g.config.Members):
		w.mu.Unlock()
		return fmt.Errorf("%w: not the leader", stock.ErrNotExecuted)
	case prev != g.config.Index:
		w.mu.Unlock()
		return fmt.Errorf("%w: the configuration is that of %d, not %d", stock.ErrNotExecuted, g.config.Index, prev)
	}
	before := slices.Clone(g.config.Members)
	if wrong := do(g); wrong != "" {
		w.t.Errorf("%s of shard %d: %s", what, g.id, wrong)
	}
	if !w.quorum(g, g.config.Members) {
		w.t.Errorf("%s of shard %d leaves %+v without a majority", what, g.id, g.config.Members)
		g.config.Members = before
	}
	g.index++
	g.config.Index = g.index
	w.elect(g)
	w.replicate(g)
	w.steps = append(w.steps, what)
	hook, lost := w.onStep, w.lose()
	w.mu.Unlock()
	if hook != nil {
		hook(s.n.id, what)
	}
	if lost {
		return fmt.Errorf("%w: leadership lost", stock.ErrUnknown)
	}
	return nil
}

func (s *fakeShard) AddLearner(_ context.Context, node string, number uint64, address string, prev uint64) error {
	return s.alter("add "+node, prev, func(g *fakeGroup) string {
		if g.member(node) != nil || g.gone[meta.RaftID(node, number)] || address != node+":1" {
			return fmt.Sprintf("%s at %q beside %+v", meta.RaftID(node, number), address, g.config.Members)
		}
		g.config.Members = append(g.config.Members, meta.Member{Node: node, Number: number, Role: meta.Learner})
		return ""
	})
}

func (s *fakeShard) Promote(_ context.Context, node string, number uint64, _ string, prev uint64) error {
	return s.alter("promote "+node, prev, func(g *fakeGroup) string {
		m := g.member(node)
		if m == nil || m.Number != number || m.Role != meta.Learner {
			return fmt.Sprintf("%s among %+v", meta.RaftID(node, number), g.config.Members)
		}
		if n := s.n.w.nodes[node]; g.id != 0 && n.applied[g.id]+64 < g.index {
			return fmt.Sprintf("%s has applied %d of %d", node, n.applied[g.id], g.index)
		}
		m.Role = meta.Voter
		return ""
	})
}

func (s *fakeShard) Demote(_ context.Context, node string, number uint64, prev uint64) error {
	return s.alter("demote "+node, prev, func(g *fakeGroup) string {
		m := g.member(node)
		if m == nil || m.Number != number || m.Role != meta.Voter {
			return fmt.Sprintf("%s among %+v", meta.RaftID(node, number), g.config.Members)
		}
		m.Role = meta.Learner
		return ""
	})
}

func (s *fakeShard) RemoveMember(_ context.Context, node string, number uint64, prev uint64) error {
	return s.alter("remove "+node, prev, func(g *fakeGroup) string {
		m := g.member(node)
		if m == nil || m.Number != number {
			return fmt.Sprintf("%s among %+v", meta.RaftID(node, number), g.config.Members)
		}
		g.gone[meta.RaftID(node, number)] = true
		g.config.Members = slices.DeleteFunc(g.config.Members, func(m meta.Member) bool { return m.Node == node })
		return ""
	})
}

func (s *fakeShard) Transfer(ctx context.Context, to string) error {
	w := s.n.w
	w.mu.Lock()
	defer w.mu.Unlock()
	if after := s.g.late; after > 0 {
		s.g.late = 0
		time.AfterFunc(after, func() { _ = s.Transfer(ctx, to) })
		return fmt.Errorf("%w: it took too long", stock.ErrUnknown)
	}
	if s.g.leader != s.n.id {
		return fmt.Errorf("%w: not the leader", stock.ErrNotExecuted)
	}
	if s.g.failing != nil {
		return s.g.failing()
	}
	if s.g.wrongWinner != "" {
		to, s.g.wrongWinner = s.g.wrongWinner, ""
	}
	for i := range s.g.config.Members {
		m := &s.g.config.Members[i]
		if (m.Node == to || (to == "" && m.Node != s.n.id)) && m.Role == meta.Voter && w.present(s.g, m) {
			s.g.leader = m.Node
			s.g.term++
			s.g.index++
			w.replicate(s.g)
			w.steps = append(w.steps, fmt.Sprintf("transfer %d to %s", s.g.id, m.Node))
			return nil
		}
	}
	return fmt.Errorf("%w: no such voter", stock.ErrNotExecuted)
}
