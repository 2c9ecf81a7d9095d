package membership

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"holdfast/cluster/meta"
	"holdfast/cluster/peer"
	"holdfast/stock"
)

func setMaxNodes(n int64) *meta.SetSettings {
	return &meta.SetSettings{Patch: meta.SettingsPatch{MaxNodes: &n}}
}

func TestCommandsTakeEffectOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newThreeNodes(t, 1)
		defer w.close()
		w.set(func() { w.lossy = 30 })
		version := w.node("n1").manager.Table().Version
		var wg sync.WaitGroup
		const each = 20
		for at, id := range w.names() {
			c := w.node(id).manager
			wg.Go(func() {
				for i := range each {
					ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
					retention := int64(100_000 + 1000*at + i) // unique
					out, err := c.Do(ctx, &meta.SetSettings{Patch: meta.SettingsPatch{RetentionMS: &retention}})
					cancel()
					if err != nil || out.Code != meta.OK {
						t.Errorf("%s: %v %v", id, out.Err(), err)
					}
				}
			})
		}
		wg.Wait()
		w.set(func() { w.lossy = 0 })
		// A repeated execution would raise the version a second time.
		<-time.After(5 * time.Second)
		for _, id := range w.names() {
			table := w.node(id).manager.Table()
			if n := table.Version - version; n != 3*each {
				t.Errorf("%s: %d effects of %d commands", id, n, 3*each)
			}
		}
		if w.logged() <= 3*each {
			t.Error("no command was sent twice: nothing was lost")
		}
	})
}

func TestUnknownOutcomeIsNeverReportedAsNotExecuted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newThreeNodes(t, 1)
		defer w.close()
		asks := "n1"
		if w.leader(0) == "n1" {
			asks = "n2"
		}
		c := w.node(asks).manager
		w.set(func() { w.lossy = 100 })
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
		defer cancel()
		cmd := setMaxNodes(20)
		if _, err := c.Do(ctx, cmd); !errors.Is(err, stock.ErrUnknown) || errors.Is(err, stock.ErrNotExecuted) {
			t.Errorf("all answers lost: %v", err)
		}
		if cmd.Key == "" || cmd.Deadline == 0 {
			t.Error("the command does not say under which key it was sent")
		}
		w.set(func() { w.lossy = 0 })
		if out, err := c.Do(t.Context(), cmd); err != nil || out.Code != meta.OK {
			t.Errorf("asked again: %v %v", out.Err(), err)
		}
		for _, id := range w.names() {
			if id != asks {
				w.node(id).crash()
			}
		}
		<-time.After(5 * time.Second)
		if _, err := c.Do(t.Context(), setMaxNodes(21)); !errors.Is(err, stock.ErrNotExecuted) || errors.Is(err, stock.ErrUnknown) {
			t.Errorf("no leader: %v", err)
		}
	})
}

func TestCommandsAreBounded(t *testing.T) {
	m := newIdleManager(t)
	var waiters []chan meta.Outcome
	for range maxCommands {
		waiters = append(waiters, m.addWaiter(&meta.Header{Key: "a"}))
	}
	if _, err := m.commit(t.Context(), nil, 0, setMaxNodes(9)); codeOf(err) != meta.Overloaded || slices.Contains(waiters, nil) {
		t.Fatalf("beyond the limit: %v", err)
	}
	m.removeWaiter(waiters[0])
	m.deliver(&meta.Header{Key: "a", Caller: "other"}, meta.Outcome{Code: meta.OK})
	m.deliver(&meta.Header{Key: "a"}, meta.Outcome{Code: meta.StalePlan})
	m.deliver(&meta.Header{Key: "a"}, meta.Outcome{Code: meta.OK})
	for _, outcome := range waiters[1:] {
		if out := <-outcome; out.Code != meta.StalePlan {
			t.Errorf("delivered %v", out)
		}
	}
	if len(m.waiters) != 0 || len(waiters[0]) != 0 {
		t.Errorf("%d waiters are left", len(m.waiters))
	}
}

func TestJoinIsRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newThreeNodes(t, 1)
		defer w.close()
		limit := int64(3)
		try := func(change func(*JoinConfig)) error {
			cfg := JoinConfig{
				Request: meta.AddNode{Node: "n9", Incarnation: 90, Addresses: meta.Addresses{Peer: "n9:1"}, Binary: build()},
				Self:    emptyNode("n9", 90, "n3:1"),
				Timeout: 5 * time.Second,
			}
			change(&cfg)
			cfg.Send = w.askToJoin(cfg.Request.Node)
			_, err := Join(t.Context(), cfg)
			return err
		}
		if err := try(func(c *JoinConfig) {
			c.Request.Node = "n2"
			c.Request.Incarnation = w.node("n2").inc
			c.Request.Peer = "n2:1"
		}); err != nil {
			t.Errorf("the same node again: %v", err)
		}
		if err := try(func(c *JoinConfig) { c.Self = emptyNode("n9", 90, "n7:1") }); !errors.Is(err, ErrJoinTimeout) {
			t.Errorf("no node there: %v", err)
		}
		cases := []struct {
			name    string
			change  func(*JoinConfig)
			code    meta.Code
			message string
		}{
			{"a known id on an empty disk", func(c *JoinConfig) { c.Request.Node = "n2" }, meta.NodeExists, "new --node-id"},
			{"another cluster's id", func(c *JoinConfig) { c.Request.ClusterID = [16]byte{8} }, meta.OtherCluster, "empty data directory"},
			{"an address that another has", func(c *JoinConfig) { c.Request.Peer = "n1:1" }, meta.DuplicateAddress, "--advertise-peer"},
			{"an address that is none", func(c *JoinConfig) { c.Request.Peer = "n9" }, meta.InvalidValue, "host:port"},
			{"too many nodes", func(*JoinConfig) {}, meta.TooManyNodes, "max_nodes"},
		}
		for i, c := range cases {
			if i == len(cases)-1 {
				limitNodes(t, w, limit)
			}
			err := try(c.change)
			if codeOf(err) != c.code || !strings.Contains(err.Error(), c.message) || errors.Is(err, ErrJoinTimeout) {
				t.Errorf("%s: %v", c.name, err)
			}
		}
	})
}

func limitNodes(t *testing.T, w *world, limit int64) {
	t.Helper()
	if out, err := w.node("n2").manager.Do(t.Context(), setMaxNodes(limit)); err != nil || out.Code != meta.OK {
		t.Fatal(out.Err(), err)
	}
}

func TestMachineRestoresAndRejectsUnknownEntries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newThreeNodes(t, 1)
		defer w.close()
		m := w.node("n1").machine.(*machine)
		index, term, last := m.position()
		cut, err := m.Snapshot()
		if err != nil {
			t.Fatal(err)
		}
		var b bytes.Buffer
		if _, err := cut.WriteTo(&b); err != nil {
			t.Fatal(err)
		}
		other := newIdleManager(t)
		again := other.Machine().(*machine)
		if err := again.Restore(bytes.NewReader(b.Bytes())); err != nil {
			t.Fatal(err)
		}
		if i, at, now := again.position(); i != index || at != term || now != last || other.Table().Version != m.state.Table().Version {
			t.Errorf("restored at %d of term %d", i, at)
		}
		err = errors.Join(again.Apply(index+1, term, nil), again.Apply(index+2, term, []byte{9}))
		if !errors.Is(err, meta.ErrUnknownCommand) {
			t.Errorf("an unknown entry: %v", err)
		}
		for at := range b.Len() {
			if err := again.Restore(bytes.NewReader(b.Bytes()[:at])); err == nil {
				t.Fatalf("restored from %d of %d bytes", at, b.Len())
			}
		}
	})
}

func TestNodeRegistersNewAddressOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newThreeNodes(t, 1)
		defer w.close()
		n := w.node("n2")
		n.crash()
		w.set(func() { n.http = "h:8080" })
		n.start()
		w.await("the table has it", func() bool { return w.node("n3").manager.Table().Node("n2").HTTP == "h:8080" })
		before := w.logged()
		<-time.After(time.Minute)
		if after := w.logged(); after != before {
			t.Errorf("%d entries more", after-before)
		}
	})
}

func TestTransferAndSnapshot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newThreeNodes(t, 2)
		defer w.close()
		if err := w.join("n4", "n1:1"); err != nil {
			t.Fatal(err)
		}
		w.await("four nodes", func() bool { return w.settled(4) })
		c := w.node("n2").manager
		for _, to := range []string{"n1", "n2", "n3"} {
			if led, err := c.transfer(t.Context(), 0, to); err != nil || led != to || w.leader(0) != to {
				t.Errorf("transfer to %s: %s, %v", to, led, err)
			}
		}
		for to, want := range map[string]meta.Code{"n4": meta.NotVoter, "n9": meta.UnknownNode} {
			if _, err := c.transfer(t.Context(), 0, to); codeOf(err) != want || meta.RefusalOf(err).Retryable || !errors.Is(err, stock.ErrNotExecuted) {
				t.Errorf("transfer to %s: %v", to, err)
			}
		}
		_, err := c.Snapshot(t.Context(), 9)
		if _, of := c.Transfer(t.Context(), 9, ""); codeOf(of) != meta.UnknownShard || codeOf(err) != meta.UnknownShard {
			t.Errorf("a shard that is none: %v, %v", of, err)
		}
		was := w.leader(1)
		if led, err := c.transfer(t.Context(), 1, ""); err != nil || led == was || led == "" {
			t.Errorf("transfer to anybody: %s, %v", led, err)
		}
		for _, shard := range []uint32{1, 2} {
			if s, err := c.Snapshot(t.Context(), shard); err != nil || s.Index == 0 || s.Bytes != 100 {
				t.Errorf("snapshot of %d: %+v, %v", shard, s, err)
			}
		}
		both := w.votesInAll(1, 2)
		for _, shard := range []uint32{1, 2} {
			if _, err := c.transfer(t.Context(), shard, both); err != nil {
				t.Fatal(err)
			}
		}
		answer, err := c.Balance(t.Context(), false)
		if err != nil || answer.Change == "" {
			t.Fatalf("balance: %+v %v", answer, err)
		}
		w.await("balanced", func() bool { return w.settled(4) && w.leader(1) != w.leader(2) })
		if answer, err := c.Balance(t.Context(), false); err != nil || answer.Change != "" || len(answer.Plan) > 0 {
			t.Errorf("balance what is even: %+v %v", answer, err)
		}
	})
}

// votesInAll returns a node that votes in all of these shards.
func (w *world) votesInAll(shards ...uint32) string {
	w.mu.Lock()
	defer w.mu.Unlock()
	votes := map[string]int{}
	for _, shard := range shards {
		for _, m := range w.groups[shard].config.Members {
			if m.Role == meta.Voter {
				votes[m.Node]++
			}
		}
	}
	for node, n := range votes {
		if n == len(shards) {
			return node
		}
	}
	return ""
}

// Every message gets a response or a "not executed" error. A rejected status is not recorded.
func FuzzMessages(f *testing.F) {
	seed := func(kind byte, v any) {
		b, err := meta.EncodeMessage(v)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(kind, b)
	}
	seed(0, &statusMessage{Version: statusVersion, Node: "n2", Incarnation: 2, Replicas: []ReplicaReport{{Term: 1, Leader: "n2"}}})
	seed(0, &statusMessage{Version: statusVersion + 1, Node: "n2"})
	seed(0, &statusMessage{Version: statusVersion, Node: "n3"})
	seed(1, &tableRequest{Version: 7})
	seed(2, &adminRequest{Op: opTransfer, Shard: 3})
	seed(5, meta.ChangeID(1))
	entry, err := meta.EncodeEntry(0, &meta.AddNode{Node: "n2", Incarnation: 2, Addresses: meta.Addresses{Peer: "n2:1"}, Binary: build()})
	if err != nil {
		f.Fatal(err)
	}
	f.Add(byte(3), entry)
	f.Add(byte(4), entry)
	f.Fuzz(func(t *testing.T, kind byte, body []byte) {
		c := newIdleManager(t)
		ctx, cancel := context.WithCancel(t.Context())
		cancel() // Without a leader, commands would wait.
		r := peer.Request{From: "n2", Body: body}
		handlers := []peer.Handler{statusMethod.Handler(c.serveStatus), tableMethod.Handler(c.serveTable), adminMethod.Handler(c.serveAdmin), c.serveCommand, func(ctx context.Context, r peer.Request) ([]byte, error) {
			return c.ServeJoin(ctx, r.From, r.Body)
		}, failuresMethod.Handler(c.serveFailures)}
		answer, err := handlers[int(kind)%len(handlers)](ctx, r)
		switch {
		case err != nil && !errors.Is(err, stock.ErrNotExecuted):
			t.Errorf("refused with %v", err)
		case err == nil && len(answer) == 0:
			t.Error("no answer and no error")
		}
		c.observe()
		if s := c.lastReport("n2"); s.Reachable && (s.Node != "n2" || err != nil) {
			t.Errorf("took %+v, %v", s, err)
		}
	})
}
