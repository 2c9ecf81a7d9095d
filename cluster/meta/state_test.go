package meta

import (
	"bytes"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"holdfast/internal/testkit/longtest"
	"holdfast/stock"
	"holdfast/stock/stocktest"
)

// generator draws colliding commands: few nodes, keys and addresses, and slightly damaged plans.
type generator struct {
	t     *rapid.T
	state *State
	clock stock.Time
	sent  []Command
	keys  int
}

func (w *generator) roll(n int) int { return rapid.IntRange(0, n-1).Draw(w.t, "roll") }

func (w *generator) node() string { return fmt.Sprintf("n%d", 1+w.roll(5)) }

// nodeOrRemoved prefers a removed node, because few sequences have one.
func (w *generator) nodeOrRemoved() string {
	if retired := w.state.table.Retired; len(retired) > 0 && w.roll(2) == 0 {
		return retired[0]
	}
	return w.node()
}

func (w *generator) head() Header {
	w.keys++
	h := Header{Caller: "ops", Key: fmt.Sprintf("k%d", w.keys), Deadline: w.clock + 5000}
	switch w.roll(40) {
	case 0:
		h.Key = fmt.Sprintf("k%d", 1+w.roll(w.keys))
	case 1:
		h.Deadline = w.clock
	case 2:
		h.Deadline = w.clock + MaxDeadlineMS + 1
	}
	return h
}

func (w *generator) addresses() Addresses {
	a := Addresses{Peer: fmt.Sprintf("h%d:1", 1+w.roll(8)), HTTP: "h:2"}
	if w.roll(20) == 0 {
		a.Peer = ""
	}
	return a
}

func (w *generator) create() Command {
	c := &Create{
		Header: w.head(), ClusterID: [16]byte{1}, Epoch: uint16(1 + w.roll(2)), Level: 1, Node: "n1", Incarnation: 1,
		Addresses: Addresses{Peer: "h1:1"}, Binary: Binary{"0.2.0", 2}, Shards: 2, Partitions: Partitions(2), Settings: DefaultSettings(),
	}
	c.Settings.MaxNodes = 4
	if w.roll(10) == 0 {
		c.ClusterID = [16]byte{}
	}
	return c
}

func (w *generator) add() Command {
	c := &AddNode{Header: w.head(), Node: w.node(), Incarnation: 1, Addresses: w.addresses(), Binary: Binary{"0.2.0", 2}}
	switch w.roll(12) {
	case 0:
		c.ClusterID = [16]byte{2}
	case 1:
		c.Incarnation = 2
	case 2:
		c.Binary.Level = 0
	case 3, 4:
		c.Binary = Binary{"0.1.0", 1}
	}
	return c
}

func (w *generator) change() ChangeID { return max(1, w.state.table.NextChange-ChangeID(w.roll(3))) }

// plan draws a Begin command and sometimes damages it.
func (w *generator) plan() Command {
	c := w.state.Table()
	want := Goal{Kind: ChangeKind(1 + w.roll(4)), Node: w.node(), Shard: uint32(w.roll(3))}
	view := View{Reachable: []string{"n1", "n2", "n3", "n4", "n5"}}
	for _, s := range c.Shards {
		g := Configuration{Shard: s.ID, Leader: s.Nodes(Voter)[0]}
		for _, r := range s.Replicas {
			g.Members = append(g.Members, Member{r.Node, r.Number, r.Role, true})
		}
		view.Groups = append(view.Groups, g)
	}
	p, out := NewPlan(c, view, want)
	if out.Code != OK {
		p = &Begin{Goal: want, Base: c.Version, Shards: clonePlacements(c.Shards)}
	}
	b := p
	b.Header = w.head()
	if len(b.Shards) == 0 {
		return b
	}
	b.Shards = clonePlacements(b.Shards)
	switch s := &b.Shards[w.roll(len(b.Shards))]; w.roll(14) {
	case 0:
		b.Base--
	case 1:
		s.Replicas[0].Number += uint64(1 + w.roll(3))
	case 2:
		s.Replicas[0].Node = w.node()
	case 3:
		s.ID++
	case 4:
		s.Replicas = nil
	case 5:
		slices.Reverse(s.Replicas)
	case 6:
		b.Shards = b.Shards[:len(b.Shards)-1]
	}
	return b
}

func (w *generator) abort() Command {
	c := w.state.table
	a := &Abort{Header: w.head(), Change: w.change(), Reason: "enough", Shards: clonePlacements(c.Shards)}
	if r := c.ActiveChange(); r != nil && w.roll(2) == 0 {
		a.Shards = clonePlacements(r.Before)
	}
	if len(a.Shards) > 0 && w.roll(6) == 0 {
		a.Shards[1].Replicas[0].Number += 1000
	}
	return a
}

func (w *generator) any() Command {
	if !w.state.table.Created() && w.roll(3) > 0 {
		return w.create()
	}
	switch k := w.roll(100); {
	case k < 2:
		return w.create()
	case k < 22:
		return w.add()
	case k < 28:
		return &UpdateAddresses{Header: w.head(), Node: w.nodeOrRemoved(), Incarnation: uint64(1 + w.roll(5)/4), Addresses: w.addresses()}
	case k < 32:
		return &UpdateBinary{Header: w.head(), Node: w.node(), Incarnation: uint64(1 + w.roll(5)/4), Binary: Binary{"0.2.0", uint16(w.roll(5))}}
	case k < 54:
		return w.plan()
	case k < 62:
		return &RaiseLevel{Header: w.head(), Level: uint16(w.roll(3))}
	case k < 80:
		return &Finish{Header: w.head(), Change: w.change()}
	case k < 86:
		return w.abort()
	case k < 94:
		n := int64(w.roll(7))
		return &SetSettings{Header: w.head(), Patch: SettingsPatch{MaxNodes: &n}}
	}
	if len(w.sent) > 0 {
		return w.sent[w.roll(len(w.sent))] // a duplicate
	}
	return w.create()
}

// sequence draws n entries. They mix two feature levels, so the test must call
// stocktest.SupportNextLevel.
func sequence(t *rapid.T, n int) (entries [][]byte, commands []Command, clocks []stock.Time) {
	w := &generator{t: t, state: New(), clock: startMS}
	for range n {
		switch w.roll(8) {
		case 0:
			w.clock += 6000
		case 1:
			w.clock -= 3000 // another leader's clock
		}
		c := w.any()
		data := encoded(t, w.clock, c)
		if _, _, err := w.state.Apply(data); err != nil {
			t.Fatalf("%+v: %v", c, err)
		}
		w.sent = append(w.sent, c)
		entries = append(entries, data)
		commands = append(commands, c)
		clocks = append(clocks, w.clock)
	}
	return entries, commands, clocks
}

// compareWithOracle compares the state with the oracle and checks the invariants.
func compareWithOracle(t *rapid.T, s *State, o *oracle) {
	c := s.Table()
	if c.Version != o.version || c.NextReplica != o.nextReplica || c.Epoch != o.epoch || c.Level != o.level || c.Settings != o.settings {
		t.Fatalf("state %+v\noracle %+v", c, o)
	}
	if len(c.Nodes) != len(o.nodes) || !slices.Equal(c.Retired, o.retired) {
		t.Fatalf("nodes %v, %v; oracle %v, %v", c.Nodes, c.Retired, o.nodes, o.retired)
	}
	for i, n := range c.Nodes {
		if o.nodes[n.ID] != n || (i > 0 && c.Nodes[i-1].ID >= n.ID) || n.Level < c.Level {
			t.Fatalf("node %+v, oracle %+v", n, o.nodes[n.ID])
		}
	}
	for i, sh := range c.Shards {
		if !reflect.DeepEqual(asMap([]Placement{sh})[sh.ID], o.shards[uint32(i)]) {
			t.Fatalf("shard %+v, oracle %+v", sh, o.shards[uint32(i)])
		}
		for _, r := range sh.Replicas {
			if r.Number >= c.NextReplica || c.Node(r.Node) == nil {
				t.Fatalf("replica %+v, next %d", r, c.NextReplica)
			}
		}
	}
	kept := o.changes[max(0, len(o.changes)-keptChanges):]
	if o.running() != nil && len(o.changes) > keptChanges {
		kept = o.changes[len(o.changes)-keptChanges-1:]
	}
	if len(c.Changes) != len(kept) {
		t.Fatalf("%d changes, oracle %d", len(c.Changes), len(kept))
	}
	for i := range kept {
		a, b := c.Changes[i], kept[i]
		a.Began = 0
		a.Ended = 0
		a.Before = nil
		if !reflect.DeepEqual(a, b) {
			t.Fatalf("change %+v\noracle %+v", a, b)
		}
	}
}

func TestTheStateAgreesWithTheOracle(t *testing.T) {
	longtest.FewChecks(t, 20)
	stocktest.SupportNextLevel(t)
	rapid.Check(t, func(t *rapid.T) {
		entries, commands, clocks := sequence(t, 60)
		s, o := New(), newOracle()
		for i, data := range entries {
			before := string(s.Snapshot())
			_, got, err := s.Apply(data)
			if err != nil {
				t.Fatal(err)
			}
			want := o.apply(clocks[i], commands[i])
			if got.Code != want.Code || got.Replayed != want.Replayed || got.Change != want.Change {
				t.Fatalf("entry %d, %T %+v: %v %+v, oracle %v %+v", i, commands[i], commands[i], got.Code, got, want.Code, want)
			}
			if (got.Code == OK) != (RefusalOf(got.Err()).Hint == "") || (got.Code == OK) != (RefusalOf(got.Err()).Text == "") {
				t.Fatalf("%v: %q, %q", got.Code, RefusalOf(got.Err()).Text, RefusalOf(got.Err()).Hint)
			}
			if got.Code == OK && !got.Replayed && string(s.Snapshot()) == before {
				t.Fatalf("%T changed nothing", commands[i])
			}
			compareWithOracle(t, s, o)
		}
	})
}

func TestReplayFromEverySnapshotIsIdentical(t *testing.T) {
	longtest.FewChecks(t, 20)
	stocktest.SupportNextLevel(t)
	rapid.Check(t, func(t *rapid.T) {
		entries, _, _ := sequence(t, 28)
		s := New()
		var outcomes []Outcome
		var cuts [][]byte
		for _, data := range entries {
			cuts = append(cuts, s.Snapshot())
			_, out, _ := s.Apply(data)
			outcomes = append(outcomes, out)
		}
		final := s.Snapshot()
		for at, cut := range cuts {
			r, err := Restore(bytes.NewReader(cut))
			if err != nil {
				t.Fatalf("cut %d: %v", at, err)
			}
			for i := at; i < len(entries); i++ {
				if _, out, err := r.Apply(entries[i]); err != nil || out != outcomes[i] {
					t.Fatalf("cut %d, entry %d: %+v, %v; first %+v", at, i, out, err, outcomes[i])
				}
			}
			if !bytes.Equal(r.Snapshot(), final) {
				t.Fatalf("cut %d: another state", at)
			}
		}
	})
}

func TestDuplicatesChangeNothing(t *testing.T) {
	longtest.FewChecks(t, 20)
	stocktest.SupportNextLevel(t)
	rapid.Check(t, func(t *rapid.T) {
		entries, commands, clocks := sequence(t, 40)
		s := New()
		for i, data := range entries {
			_, first, _ := s.Apply(data)
			was := s.Snapshot()
			_, again, err := s.Apply(data)
			first.Replayed = true
			switch again.Code {
			case KeyReused, DeadlineExceeded, Overloaded:
			default:
				if remembers := s.recall(commands[i].Head()) != nil; (remembers && again != first) || err != nil {
					t.Fatalf("entry %d at %d: %+v, then %+v, %v", i, clocks[i], first, again, err)
				}
			}
			if !bytes.Equal(s.Snapshot(), was) {
				t.Fatalf("the copy of entry %d, %T, changed something", i, commands[i])
			}
		}
	})
}

func TestSequencesReachEveryCode(t *testing.T) {
	longtest.SkipOutsideGate(t, "checks the generator with 400 sequences")
	stocktest.SupportNextLevel(t)
	reached := map[string]int{}
	drawn := rapid.Custom(func(t *rapid.T) [][]byte {
		entries, _, _ := sequence(t, 60)
		return entries
	})
	for seed := range 400 {
		s := New()
		for _, data := range drawn.Example(seed) {
			c, out, _ := s.Apply(data)
			reached[strings.TrimPrefix(fmt.Sprintf("%T ", c), "*meta.")+out.Code.String()]++
		}
	}
	for name, codes := range map[string]string{
		"Create": "ok already_created invalid_value", "RaiseLevel": "ok invalid_value level_too_low",
		"AddNode":         "ok not_created other_cluster node_exists node_removed duplicate_address too_many_nodes invalid_value level_too_low",
		"UpdateAddresses": "ok node_exists node_removed unknown_node duplicate_address invalid_value",
		"UpdateBinary":    "ok node_exists unknown_node invalid_value idempotency_key_reused level_too_low",
		"Begin":           "ok change_in_progress stale_plan unknown_node unknown_shard last_voter node_leaving invalid_value deadline_exceeded",
		"Finish":          "ok unknown_change change_ended",
		"Abort":           "ok unknown_change change_ended invalid_value", "SetSettings": "ok too_many_nodes invalid_value",
	} {
		for code := range strings.FieldsSeq(codes) {
			if reached[name+" "+code] < 3 {
				t.Errorf("%s %s: %d times", name, code, reached[name+" "+code])
			}
		}
	}
	if testing.Verbose() {
		t.Log(reached)
	}
}
