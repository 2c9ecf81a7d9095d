package meta

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"holdfast/stock"
)

// steadyCluster is a healthy, balanced cluster whose groups match the table.
type steadyCluster struct {
	t     *testing.T
	state *State
	view  View
	keys  int
}

func newSteadyCluster(t *testing.T, shards, nodes int) *steadyCluster {
	t.Helper()
	w := &steadyCluster{t: t, state: New()}
	w.send(&Create{
		ClusterID: [16]byte{7}, Epoch: 1, Level: 1, Node: "n1", Incarnation: 1, Addresses: Addresses{Peer: "n1:1"}, Binary: Binary{Level: 1},
		Shards: uint32(shards), Partitions: Partitions(shards), Settings: DefaultSettings(),
	})
	w.syncView()
	for _, id := range []string{"n2", "n3", "n4", "n5", "n6", "n7"}[:nodes-1] {
		w.send(joining(id))
		w.syncView()
		w.change(Goal{Kind: AddingNode, Node: id})
	}
	return w
}

func joining(id string) *AddNode {
	return &AddNode{Node: id, Incarnation: 1, Addresses: Addresses{Peer: id + ":1"}, Binary: Binary{Level: 1}}
}

func (w *steadyCluster) send(c Command) Outcome {
	w.t.Helper()
	w.keys++
	*c.Head() = Header{Key: strings.Repeat("k", w.keys%7+1) + ChangeID(w.keys).String(), Deadline: startMS + 1}
	_, out, err := w.state.Apply(encoded(w.t, startMS, c))
	if err != nil {
		w.t.Fatal(err)
	}
	return out
}

// syncView makes the view match the table. It keeps leaders where possible.
func (w *steadyCluster) syncView() {
	c := w.state.Table()
	led := map[uint32]string{}
	for _, g := range w.view.Groups {
		led[g.Shard] = g.Leader
	}
	w.view = View{}
	for _, n := range c.Nodes {
		w.view.Reachable = append(w.view.Reachable, n.ID)
	}
	leaders := spreadLeaders(c.layout(), led)
	leaders[0] = c.Shards[0].Nodes(Voter)[0]
	for _, s := range c.Shards {
		g := Configuration{Shard: s.ID, Index: 1, Leader: leaders[s.ID]}
		for _, r := range s.Replicas {
			g.Members = append(g.Members, Member{r.Node, r.Number, r.Role, true})
		}
		if g.On(g.Leader).Role != Voter {
			g.Leader = s.Nodes(Voter)[0]
		}
		w.view.Groups = append(w.view.Groups, g)
	}
}

// change begins and finishes a change.
func (w *steadyCluster) change(want Goal) {
	w.t.Helper()
	p, out := NewPlan(w.state.Table(), w.view, want)
	if out.Code != OK {
		w.t.Fatalf("%+v: %v", want, out.Err())
	}
	out = w.send(p)
	if out.Code == OK {
		out = w.send(&Finish{Change: out.Change})
	}
	if out.Code != OK {
		w.t.Fatalf("%+v: %v", want, out.Err())
	}
	w.syncView()
}

func (w *steadyCluster) crash(nodes ...string) {
	w.view.Reachable = slices.DeleteFunc(w.view.Reachable, func(n string) bool { return slices.Contains(nodes, n) })
	for i := range w.view.Groups {
		g := &w.view.Groups[i]
		if slices.Contains(nodes, g.Leader) {
			g.Leader = ""
		}
		for _, m := range g.Members {
			if g.Leader == "" && g.hasQuorum(&w.view) && m.Role == Voter && w.view.Reaches(m.Node) {
				g.Leader = m.Node
			}
		}
	}
}

func TestUnsafePlansAreRefused(t *testing.T) {
	for _, tc := range []struct {
		name       string
		nodes      int
		dead       []string
		unseen     bool
		want       Goal
		code       Code
		text, hint string
	}{
		{"the only node", 1, nil, false, Goal{Kind: RemovingNode, Node: "n1"}, LastVoter, "last voter of the meta group", "add a node"},
		{"an unknown node", 3, nil, false, Goal{Kind: RemovingNode, Node: "n9"}, UnknownNode, "no node n9", "cluster nodes"},
		{"a live one of two", 2, []string{"n1"}, false, Goal{Kind: RemovingNode, Node: "n2"}, QuorumLoss, "majority", "bring a node back"},
		{"a live one of three", 3, []string{"n2"}, false, Goal{Kind: RemovingNode, Node: "n1"}, QuorumLoss, "majority", "bring a node back"},
		{"two of three are dead", 3, []string{"n1", "n2"}, false, Goal{Kind: RemovingNode, Node: "n1"}, QuorumLoss, "majority", "bring a node back"},
		{"the dead one of three", 3, []string{"n2"}, false, Goal{Kind: RemovingNode, Node: "n2"}, OK, "", ""},
		{"the dead one of five", 5, []string{"n2"}, false, Goal{Kind: RemovingNode, Node: "n2"}, OK, "", ""},
		{"unseen shard", 3, nil, true, Goal{Kind: Balancing}, ShardUnreachable, "no replica of shard 2", "bring a node"},
		{"rebuild nothing", 5, nil, false, Goal{Kind: Rebuilding, Node: "n1", Shard: 9}, UnknownShard, "shard 9", "cluster shards"},
		{"rebuild the only one", 1, nil, false, Goal{Kind: Rebuilding, Node: "n1", Shard: 1}, LastVoter, "last voter of shard 1", "add a node"},
		{"rebuild on a dead node", 3, []string{"n2"}, false, Goal{Kind: Rebuilding, Node: "n2", Shard: 1}, Unreachable, "n2", "start the node"},
		{"rebuild beside a dead node", 3, []string{"n2"}, false, Goal{Kind: Rebuilding, Node: "n1", Shard: 1}, QuorumLoss, "shard 1", "bring"},
		{"no kind", 3, nil, false, Goal{}, InvalidValue, "kind", "correct"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			w := newSteadyCluster(t, 4, tc.nodes)
			w.crash(tc.dead...)
			if tc.unseen {
				w.view.Groups = slices.Delete(w.view.Groups, 2, 3)
			}
			_, out := NewPlan(w.state.Table(), w.view, tc.want)
			if out.Code != tc.code || !strings.Contains(RefusalOf(out.Err()).Text, tc.text) || !strings.Contains(RefusalOf(out.Err()).Hint, tc.hint) {
				t.Errorf("%v: %q, %q; want %v", out.Code, RefusalOf(out.Err()).Text, RefusalOf(out.Err()).Hint, tc.code)
			}
		})
	}
}

// One of two dead nodes can be removed unless a shard has lost its majority. The other dead node
// gets no new replicas.
func TestOneOfTwoDeadNodesIsRemoved(t *testing.T) {
	can, cannot := 0, 0
	for _, pair := range [][2]string{{"n1", "n2"}, {"n1", "n3"}, {"n2", "n5"}, {"n3", "n7"}, {"n4", "n6"}, {"n5", "n6"}, {"n6", "n7"}} {
		w := newSteadyCluster(t, 4, 7)
		w.crash(pair[:]...)
		stranded := slices.ContainsFunc(w.view.Groups, func(g Configuration) bool { return !g.hasQuorum(&w.view) })
		p, out := NewPlan(w.state.Table(), w.view, Goal{Kind: RemovingNode, Node: pair[0]})
		if stranded {
			cannot++
			if out.Code != QuorumLoss && out.Code != OK { // the stranded shard may need nothing
				t.Errorf("%v: %v", pair, out.Err())
			}
			continue
		}
		can++
		if out.Code != OK {
			t.Errorf("%v: %v", pair, out.Err())
		}
		for _, s := range p.Steps {
			if s.Kind != Remove && s.Kind != Forget && s.Kind != Demote && slices.Contains(pair[:], s.Node) {
				t.Errorf("%v: %v", pair, s)
			}
		}
	}
	if can < 2 || cannot < 1 {
		t.Errorf("%d pairs can go, %d cannot", can, cannot)
	}
}

func TestInvalidJoinsAreRefused(t *testing.T) {
	w := newSteadyCluster(t, 4, 3)
	w.change(Goal{Kind: RemovingNode, Node: "n2"})
	limit := int64(2)
	for _, tc := range []struct {
		name   string
		change func(*AddNode)
		code   Code
		hint   string
	}{
		{"as before", func(a *AddNode) { a.Node, a.Peer = "n3", "n3:1" }, OK, ""},
		{"an empty disk under a known id", func(a *AddNode) { a.Node, a.Incarnation = "n3", 2 }, NodeExists, "holdfast cluster remove n3"},
		{"another cluster's disk", func(a *AddNode) { a.ClusterID = [16]byte{8} }, OtherCluster, "empty data directory"},
		{"a removed node", func(a *AddNode) { a.Node = "n2" }, NodeRemoved, "new --node-id"},
		{"an address that is taken", func(a *AddNode) { a.Peer = "n3:1" }, DuplicateAddress, "--advertise-peer"},
		{"an id that cannot be", func(a *AddNode) { a.Node = "n#4" }, InvalidValue, "correct"},
		{"no port", func(a *AddNode) { a.Peer = "n4" }, InvalidValue, "correct"},
		{"no level", func(a *AddNode) { a.Level = 0 }, InvalidValue, "correct"},
		{"one too many", func(*AddNode) { w.send(&SetSettings{Patch: SettingsPatch{MaxNodes: &limit}}) }, TooManyNodes, "max-nodes"},
	} {
		a := joining("n4")
		tc.change(a)
		with, dry := w.state.Table().With(a)
		if dry.Code == OK && (dry.Replayed || with.Node(a.Node) == nil) != (tc.name == "as before") {
			t.Errorf("%s: shown as %+v", tc.name, with.Nodes)
		}
		before := len(w.state.Table().Nodes)
		if out := w.send(a); out.Code != tc.code || !strings.Contains(RefusalOf(out.Err()).Hint, tc.hint) || out != dry || len(w.state.Table().Nodes) != before {
			t.Errorf("%s: %v %q, shown %v; want %v", tc.name, out.Code, RefusalOf(out.Err()).Hint, dry.Code, tc.code)
		}
	}
}

func TestEveryRefusalHasHint(t *testing.T) {
	for c := NotCreated; int(c) < len(codes); c++ {
		out := refuse(c, Detail{Node: "n1", Field: "f", Reason: "r"})
		if RefusalOf(out.Err()).Hint == "" || RefusalOf(out.Err()).Text == "" || strings.Contains(c.String(), "(") || RefusalOf(out.Err()).Text == c.String() {
			t.Errorf("%v: %q, %q", c, RefusalOf(out.Err()).Text, RefusalOf(out.Err()).Hint)
		}
	}
	if !NewRefusal(StalePlan, Detail{}).Retryable || NewRefusal(LastVoter, Detail{}).Retryable {
		t.Error("what may be tried again")
	}
}

func TestGoldenPlans(t *testing.T) {
	var b bytes.Buffer
	show := func(title string, c *Table, v View, want Goal) {
		p, out := NewPlan(c, v, want)
		if out.Code != OK {
			t.Fatalf("%s: %v", title, out.Err())
		}
		b.WriteString("# " + title + "\n" + planText(p) + "\n")
	}
	w := newSteadyCluster(t, 2, 1)
	with, _ := w.state.Table().With(joining("n2"))
	w.view.Reachable = append(w.view.Reachable, "n2", "n3", "n4")
	show("the second node", with, w.view, Goal{Kind: AddingNode, Node: "n2"})
	w.send(joining("n2"))
	with, _ = w.state.Table().With(joining("n3"))
	show("two nodes at once", with, w.view, Goal{Kind: AddingNode, Node: "n2"})
	w = newSteadyCluster(t, 2, 3)
	with, _ = w.state.Table().With(joining("n4"))
	w.view.Reachable = append(w.view.Reachable, "n4")
	show("the fourth node", with, w.view, Goal{Kind: AddingNode, Node: "n4"})
	show("three nodes become two", w.state.Table(), w.view, Goal{Kind: RemovingNode, Node: "n1"})
	show("a replica is rebuilt", w.state.Table(), w.view, Goal{Kind: Rebuilding, Node: "n3", Shard: 2})
	show("balance what is balanced", w.state.Table(), w.view, Goal{Kind: Balancing})
	w = newSteadyCluster(t, 2, 4)
	w.crash("n2")
	show("a dead node of four", w.state.Table(), w.view, Goal{Kind: RemovingNode, Node: "n2"})

	path := filepath.Join("testdata", "plans.txt")
	if *update {
		if err := os.WriteFile(path, b.Bytes(), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	want, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if !bytes.Equal(b.Bytes(), want) {
		t.Errorf("now:\n%s", b.Bytes())
	}
}

func TestFiveNodesAndSixteenShardsAreEven(t *testing.T) {
	w := newSteadyCluster(t, 16, 5)
	replicas, leads := map[string]int{}, map[string]int{}
	for i := range w.view.Groups[1:] {
		g := &w.view.Groups[i+1]
		g.Leader = g.Members[0].Node // uneven
		for _, m := range g.Members {
			replicas[m.Node]++
		}
	}
	p, out := NewPlan(w.state.Table(), w.view, Goal{Kind: Balancing})
	if out.Code != OK {
		t.Fatal(out.Err())
	}
	for _, s := range p.Steps {
		if s.Kind != Transfer {
			t.Fatalf("%v although replicas are even", s)
		}
		w.view.Group(s.Shard).Leader = s.Node
	}
	for _, g := range w.view.Groups[1:] {
		leads[g.Leader]++
	}
	for n, k := range leads {
		if k < 3 || k > 4 || replicas[n] < 9 || replicas[n] > 10 {
			t.Errorf("%s leads %d and has %d replicas", n, k, replicas[n])
		}
	}
	if len(leads) != 5 || len(p.Steps) == 0 {
		t.Errorf("leaders %v after %d transfers", leads, len(p.Steps))
	}
}

func TestUnsupportedLevelsAreRejected(t *testing.T) {
	w := newSteadyCluster(t, 1, 2)
	_, _, err := w.state.Apply(encoded(t, startMS, &RaiseLevel{Header: keyed("k"), Level: stock.Level + 1}))
	if !errors.Is(err, ErrUnknownLevel) {
		t.Errorf("an unknown level: %v", err)
	}
	was := string(w.state.Snapshot())
	if _, _, err := w.state.Apply([]byte{9}); !errors.Is(err, ErrUnknownCommand) || string(w.state.Snapshot()) != was {
		t.Errorf("an unknown version: %v", err)
	}
	// Simulate a cluster at the level of a later build.
	w.state.table.Level = stock.Level + 1
	if out := w.send(joining("n3")); out.Code != LevelTooLow || out.Detail.Limit != 1 {
		t.Errorf("an old binary joins: %+v", out)
	}
	if out := w.send(&UpdateBinary{Node: "n2", Incarnation: 1, Binary: Binary{Level: 1}}); out.Code != LevelTooLow {
		t.Errorf("an old binary comes back: %+v", out)
	}
	if _, err := Restore(bytes.NewReader(w.state.Snapshot())); !errors.Is(err, ErrUnknownLevel) {
		t.Errorf("a snapshot of a later level: %v", err)
	}
}

func TestMemoryIsBounded(t *testing.T) {
	w := newSteadyCluster(t, 1, 1)
	for i := len(w.state.memory); i < maxRemembered; i++ {
		w.send(&SetPromotions{Document: "a"})
	}
	if out := w.send(&SetPromotions{Document: "b"}); out.Code != Overloaded || w.state.table.Promotions.Document != "a" {
		t.Errorf("beyond the bound: %+v", out)
	}
	late := &SetPromotions{Header: Header{Key: "later", Deadline: startMS + 10}, Document: "b"}
	if _, out, err := w.state.Apply(encoded(t, startMS+2, late)); err != nil || out.Code != OK || len(w.state.memory) != 1 {
		t.Errorf("after the deadlines: %+v, %v, %d remembered", out, err, len(w.state.memory))
	}
	if w.state.Now() != startMS+2 {
		t.Errorf("log time %d", w.state.Now())
	}
}

func TestRetiredIDsAreBounded(t *testing.T) {
	s := New()
	for i := range maxRetired + 3 {
		s.table.retire(ChangeID(i).String())
	}
	if len(s.table.Retired) != maxRetired || s.table.Retired[0] != "c3" {
		t.Errorf("%d ids, the first %s", len(s.table.Retired), s.table.Retired[0])
	}
}

func TestRaftIDRoundTrips(t *testing.T) {
	for _, id := range []string{"n1#1", "a-b.c#18446744073709551615"} {
		if node, n, ok := ParseRaftID(id); !ok || RaftID(node, n) != id {
			t.Errorf("%s: %s, %d, %v", id, node, n, ok)
		}
	}
	for _, id := range []string{"", "n1", "n1#", "#1", "n1#0", "n1#01", "n1#+1", "n1#1#2", "n 1#1", "n1#18446744073709551616"} {
		if _, _, ok := ParseRaftID(id); ok {
			t.Errorf("%q is taken for a raft id", id)
		}
	}
}

func planText(p *Begin) (text string) {
	if p == nil || len(p.Steps) == 0 {
		return "nothing to do\n"
	}
	for i, s := range p.Steps {
		text += fmt.Sprintf("%3d  %v\n", i+1, s)
	}
	return text
}

func TestPublishedTableIsImmutable(t *testing.T) {
	w := newSteadyCluster(t, 2, 2)
	shown := w.state.Table()
	before := len(shown.Nodes)
	if w.state.Table() != shown {
		t.Error("another copy although nothing changed")
	}
	w.send(joining("n3"))
	now := w.state.Table()
	if len(shown.Nodes) != before || len(now.Nodes) != before+1 || !slices.Equal(now.Joining(), []string{"n3"}) {
		t.Errorf("shown %v, now %v", shown.Nodes, now.Nodes)
	}
	owned := 0
	for _, s := range now.Shards {
		for _, p := range now.Owned(s.ID) {
			owned++
			if now.ShardOf(p) != s.ID {
				t.Fatalf("partition %d", p)
			}
		}
	}
	if owned != stock.Partitions || now.Shard(3) != nil || now.Shard(2).ID != 2 {
		t.Errorf("%d partitions are owned", owned)
	}
}

func TestRefusalOfClassifiesErrors(t *testing.T) {
	for want, err := range map[Code]error{
		OK:               nil,
		LastVoter:        fmt.Errorf("wrapped: %w", Outcome{Code: LastVoter}.Err()),
		Internal:         Outcome{Code: 200}.Err(),
		NoLeader:         stock.ErrNotExecuted,
		DeadlineExceeded: errors.Join(stock.ErrNotExecuted, context.DeadlineExceeded),
		OutcomeUnknown:   errors.Join(stock.ErrUnknown, context.DeadlineExceeded),
	} {
		if got := RefusalOf(err).Code; got != want {
			t.Errorf("%v: %v, want %v", err, got, want)
		}
	}
}
