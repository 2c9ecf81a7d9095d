package demo

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"testing"
	"time"

	"go.uber.org/goleak"

	"holdfast/bench/fleet"
	"holdfast/client"
	"holdfast/cluster/meta"
	"holdfast/internal/testkit/waittest"
)

func threeReplicas() []meta.ShardStatus {
	s := meta.ShardStatus{ID: 1, Leader: "n1", CommitIndex: 9}
	for _, name := range []string{"n1", "n2", "n3"} {
		s.Replicas = append(s.Replicas, meta.ReplicaStatus{Node: name, Role: meta.Voter, AppliedIndex: 9, HashIndex: 8, StateHash: "aa"})
	}
	return []meta.ShardStatus{s}
}

func TestInSyncNamesTheLaggingReplica(t *testing.T) {
	for name, test := range map[string]struct {
		change func(s *meta.ShardStatus)
		want   string
	}{
		"no leader":              {func(s *meta.ShardStatus) { s.Leader = "" }, "led by"},
		"a replica is missing":   {func(s *meta.ShardStatus) { s.Replicas = s.Replicas[:2] }, "2 replicas"},
		"one has no vote":        {func(s *meta.ShardStatus) { s.Replicas[1].Role = meta.Learner }, "n2, a learner"},
		"one is down":            {func(s *meta.ShardStatus) { s.Replicas[2].Down = "broken" }, "broken"},
		"one has entries to do":  {func(s *meta.ShardStatus) { s.Replicas[0].Trailing = 1 }, "n1"},
		"one has applied others": {func(s *meta.ShardStatus) { s.Replicas[2].AppliedIndex = 8 }, "8 of 9"},
	} {
		t.Run(name, func(t *testing.T) {
			shards := threeReplicas()
			test.change(&shards[0])
			if err := inSync(shards, 3); err == nil || !strings.Contains(err.Error(), test.want) {
				t.Errorf("%v", err)
			}
		})
	}
	if err := inSync(threeReplicas(), 3); err != nil {
		t.Error(err)
	}
	if err := inSync(nil, 3); err == nil {
		t.Error("no shards are in step")
	}
}

func TestAwaitHashesEndsOnAgreementOrDivergence(t *testing.T) {
	for name, changes := range map[string][]func(s *meta.ShardStatus){
		"they catch up":   {func(s *meta.ShardStatus) { s.Replicas[2].AppliedIndex-- }, func(*meta.ShardStatus) {}},
		"they hash":       {func(s *meta.ShardStatus) { s.Replicas[0].HashIndex = 3 }, func(s *meta.ShardStatus) { s.Replicas[1].HashIndex++ }, func(*meta.ShardStatus) {}},
		"one is diverged": {func(s *meta.ShardStatus) { s.Replicas[1].Diverged, s.Replicas[1].HashIndex = true, 0 }},
	} {
		t.Run(name, func(t *testing.T) {
			polls := 0
			at := fakeNode(t, func(w http.ResponseWriter, _ *http.Request) {
				shards := threeReplicas()
				changes[min(polls, len(changes)-1)](&shards[0])
				polls++
				if err := json.NewEncoder(w).Encode(meta.ShardList{Shards: shards}); err != nil {
					t.Error(err)
				}
			})
			c, err := client.New(client.Config{AdminAddr: at.Admin()})
			if err != nil {
				t.Fatal(err)
			}
			defer c.Close()
			if shards, err := awaitHashes(t.Context(), c, 3, 1, 8); err != nil || polls != len(changes) || len(shards) != 1 {
				t.Errorf("%v after %d polls of %d: %v", err, polls, len(changes), shards)
			}
		})
	}
}

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// scriptCluster has one node, which is a shell script that can call "ready".
func scriptCluster(script string) *cluster {
	prefix := []string{"/bin/sh", "-c", `ready() { echo '{"ready":true}'; }; ` + script}
	return &cluster{Fleet: &fleet.Fleet{Nodes: []*fleet.Node{{ID: "n1", Prefix: prefix}}}}
}

func TestUnexpectedExitAbortsTheRun(t *testing.T) {
	err := scriptCluster("ready; echo 'no disk' >&2; exit 4").run(t.Context(), func(ctx context.Context) error {
		<-ctx.Done()
		return ctx.Err()
	})
	if !strings.Contains(fmt.Sprint(err), "n1 exited unexpectedly with code 4\nno disk") {
		t.Error(err)
	}
}

func TestFailedDrainIsReported(t *testing.T) {
	c := scriptCluster("trap 'echo lost >&2; exit 4' TERM; ready; while :; do sleep 0.01; done")
	if err := c.run(t.Context(), c.Nodes[0].Stop); fmt.Sprint(err) != "drain n1: exit code 4\nlost" {
		t.Error(err)
	}
}

func TestNodeLogPrintsWholeLines(t *testing.T) {
	var out strings.Builder
	log := &nodeLog{console: &console{w: &out}, name: "n1"}
	fmt.Fprint(log, "one\ntw")
	fmt.Fprint(log, "o\nthree")
	if !regexp.MustCompile(`^.*n1 \| one\n.*n1 \| two\n$`).MatchString(out.String()) {
		t.Errorf("%q", out.String())
	}
}

func fakeNode(t *testing.T, handler http.HandlerFunc) *fleet.Node {
	s := httptest.NewServer(handler)
	t.Cleanup(s.Close)
	p := scriptCluster("ready; exec sleep 3600").Nodes[0]
	p.Addrs = [3]string{s.Listener.Addr().String(), s.Listener.Addr().String()}
	if err := p.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(p.Kill)
	return p
}

func TestBalancerCountsUnknownOutcomes(t *testing.T) {
	for _, test := range []struct {
		status  int // 0: the connection closes
		killed  bool
		unknown int64
	}{
		{201, false, 0}, {409, false, 0}, {503, false, 0}, {504, false, 1}, {504, true, 1}, {500, false, 1},
		{0, false, 1}, {0, true, 0},
	} {
		p := fakeNode(t, func(w http.ResponseWriter, _ *http.Request) {
			if test.status == 0 {
				panic(http.ErrAbortHandler)
			}
			w.WriteHeader(test.status)
		})
		if test.killed {
			p.Kill()
		}
		b := newBalancer([]*fleet.Node{p}, 4)
		if resp, err := (&http.Client{Transport: b}).Post("http://public/v1/orders", "", nil); err == nil {
			_ = resp.Body.Close()
		}
		if got := b.unknown.Load(); got != test.unknown {
			t.Errorf("%+v: %d unknown", test, got)
		}
	}
}

// The client would cut a follower's time short after the hints of a refusal.
func TestEveryAttemptOutlastsAnElection(t *testing.T) {
	var nodes []*fleet.Node
	refuse := func(w http.ResponseWriter, r *http.Request) {
		timeout, _ := time.ParseDuration(r.Header.Get("Request-Timeout-Ms") + "ms")
		if timeout < retryPolicy.AttemptTimeout/2 {
			t.Errorf("%s got only %v", r.Host, timeout)
		}
		w.Header().Set("Holdfast-Shard", "1")
		w.Header().Set("Holdfast-Leader", nodes[0].HTTP())
		w.Header().Set("Holdfast-Voters", nodes[0].HTTP()+","+nodes[1].HTTP())
		w.WriteHeader(http.StatusConflict)
		fmt.Fprint(w, `{"type":"urn:holdfast:problem:sold_out","code":"sold_out"}`)
	}
	nodes = []*fleet.Node{fakeNode(t, refuse), fakeNode(t, refuse)}
	c, err := newBalancer(nodes, 4).client()
	if err != nil {
		t.Fatal(err)
	}
	for range 2 * len(nodes) {
		_, err := c.PlaceOrder(waittest.Context(t), "k", client.NewOrder{SKU: sku, User: "u"})
		if client.CodeOf(err) != "sold_out" {
			t.Fatal(err)
		}
	}
}

func TestLostResponseIsRetriedOnAnotherNode(t *testing.T) {
	b := newBalancer([]*fleet.Node{
		fakeNode(t, func(w http.ResponseWriter, r *http.Request) {
			w.WriteHeader(http.StatusCreated)
			fmt.Fprintf(w, `{"id":"%s %s","state":"held"}`, r.Header.Get("Idempotency-Key"), r.Header.Get("Idempotency-Retry"))
		}),
		// picked first
		fakeNode(t, func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }),
		{ID: "stopped"},
	}, 4)
	c, err := b.client()
	if err != nil {
		t.Fatal(err)
	}
	p, err := c.PlaceOrder(waittest.Context(t), "k", client.NewOrder{SKU: sku, User: "u"})
	if err != nil || p.ID != "k true" || b.retries.Load() != 1 {
		t.Errorf("%+v, %v, %d retries", p, err, b.retries.Load())
	}
}
