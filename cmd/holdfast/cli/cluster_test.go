package cli

import (
	"bytes"
	"crypto/tls"
	"encoding/json"
	"errors"
	"io"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"holdfast/api/apitest"
	"holdfast/cluster/meta"
	"holdfast/cluster/peer"
)

var midnight = time.Date(2026, 11, 11, 0, 0, 0, 0, time.UTC)

func TestClusterCheckDetectsEachProblem(t *testing.T) {
	within := tolerance{flushLag: time.Minute, clockSkew: 500 * time.Millisecond, now: midnight.Add(time.Hour)}
	ms := func(n int64) *int64 { return &n }
	running := func(c meta.ChangeStatus) func(o *meta.Overview, shards []meta.ShardStatus) {
		return func(o *meta.Overview, _ []meta.ShardStatus) {
			c.ID, c.Kind, c.Node, c.State = "c7", meta.RemovingNode, "n3", meta.Running
			o.Changes = append(o.Changes, c)
		}
	}
	for name, row := range map[string]struct {
		change func(o *meta.Overview, shards []meta.ShardStatus)
		fails  string // the checks that fail, with commas
		detail string
	}{
		"all is well": {func(*meta.Overview, []meta.ShardStatus) {}, "", ""},
		"a dead node": {func(o *meta.Overview, _ []meta.ShardStatus) { o.Nodes[1].State = meta.StatusUnreachable },
			"nodes answer,shards have a leader", "n2 is unreachable: start it, or run"},
		"no node":         {func(o *meta.Overview, _ []meta.ShardStatus) { o.Nodes = nil }, "nodes answer,shards have a leader", "there are no nodes"},
		"another version": {func(o *meta.Overview, _ []meta.ShardStatus) { o.Nodes[2].Version = "1.3.0" }, "versions are equal", "n3 runs 1.3.0 instead of 1.2.3"},
		"a fast clock":    {func(o *meta.Overview, _ []meta.ShardStatus) { o.Nodes[0].ClockOffsetMS = ms(600) }, "clocks agree", "601ms apart, more than 500ms"},
		"two clocks": {func(o *meta.Overview, _ []meta.ShardStatus) {
			o.Nodes[1].ClockOffsetMS, o.Nodes[2].ClockOffsetMS = ms(-300), ms(300)
		}, "clocks agree", "600ms"},
		"no clock":         {func(o *meta.Overview, _ []meta.ShardStatus) { o.Nodes[0].ClockOffsetMS = nil }, "clocks agree", "n1 was not measured"},
		"meta leaderless":  {func(o *meta.Overview, _ []meta.ShardStatus) { o.Meta.Leader = "" }, "meta group", "it has no leader"},
		"meta of two":      {func(o *meta.Overview, _ []meta.ShardStatus) { o.Meta.Voters = o.Meta.Voters[:2] }, "meta group", "2 voters, not 3"},
		"no leader":        {func(_ *meta.Overview, s []meta.ShardStatus) { s[0].Leader = "" }, "shards have a leader", "shard 1 has none"},
		"a stranger leads": {func(_ *meta.Overview, s []meta.ShardStatus) { s[0].Leader = "n9" }, "shards have a leader", "n9, which leads shard 1"},
		"a learner":        {func(_ *meta.Overview, s []meta.ShardStatus) { s[2].Replicas[0].Role = meta.Learner }, "shards have their voters", "shard 3 has 2, not 3"},
		"a replica less":   {func(_ *meta.Overview, s []meta.ShardStatus) { s[2].Replicas = s[2].Replicas[:2] }, "shards have their voters", "shard 3 has 2"},
		"a node's": {func(_ *meta.Overview, s []meta.ShardStatus) {
			s[0].Replicas[2].Down, s[1].Replicas[2].Down, s[1].Replicas[0].Down = "silent", "silent", "it differs"
		}, "replicas serve", "shards 1 2 on n3: silent; shard 2 on n1: it differs"},
		"a dead node leads none": {func(o *meta.Overview, s []meta.ShardStatus) {
			o.Nodes[1].State = meta.StatusUnreachable
			for i := range s {
				s[i].Leader = []string{"n1", "n3"}[i%2]
			}
		}, "nodes answer", "n2 is unreachable"},
		"down":      {func(_ *meta.Overview, s []meta.ShardStatus) { s[1].Replicas[2].Down = "it differs" }, "replicas serve", "shard 2 on n3: it differs"},
		"different": {func(_ *meta.Overview, s []meta.ShardStatus) { s[1].Replicas[2].StateHash = "00" }, "replicas are identical", "shard 2 at index 100"},
		"behind": {func(_ *meta.Overview, s []meta.ShardStatus) {
			s[1].Replicas[2].StateHash, s[1].Replicas[2].HashIndex = "00", 90
		}, "", ""},
		"not yet hashed": {func(_ *meta.Overview, s []meta.ShardStatus) {
			s[1].Replicas[2].StateHash, s[1].Replicas[2].HashIndex, s[1].Replicas[1].HashIndex = "00", 0, 0
		}, "", ""},
		"uneven": {func(_ *meta.Overview, s []meta.ShardStatus) {
			s[0].Replicas[0].Node, s[1].Replicas[0].Node = "n2", "n2"
		}, "replicas are even", "n1 has 2 and n2 has 6: run 'holdfast cluster balance'"},
		"one leads all": {func(_ *meta.Overview, s []meta.ShardStatus) {
			for i := range s {
				s[i].Leader = "n1"
			}
		}, "leaderships are even", "n2 has 0 and n1 has 4"},
		"storage behind": {func(_ *meta.Overview, s []meta.ShardStatus) {
			s[3].Flush[0].LagMS, s[3].Flush[0].LagOrders = 61_000, 7
		}, "storage keeps up", "shard 4 on n1: 7 orders, 1m1s"},
		"a change":        {running(meta.ChangeStatus{BeganAt: meta.Timestamp{Time: midnight.Add(45 * time.Minute)}}), "", ""},
		"a change of old": {running(meta.ChangeStatus{BeganAt: meta.Timestamp{Time: midnight}}), "no change is stuck", "c7 has been running for 1h0m0s"},
		"a step that failed": {running(meta.ChangeStatus{BeganAt: meta.Timestamp{Time: midnight.Add(59 * time.Minute)},
			Steps: []meta.StepStatus{{Step: "shard 1: promote", State: meta.StepFailed, Reason: "no answer"}}}), "no change is stuck", "shard 1: promote: no answer"},
	} {
		o, shards := clusterWith(t, row.change)
		fails, details := failing(t, checkCluster(o, shards, within))
		if fails != row.fails || !strings.Contains(details, row.detail) {
			t.Errorf("%s: %q fails: %s", name, fails, details)
		}
	}
}

func TestClusterCheckDetectsFullMemory(t *testing.T) {
	o, shards := clusterWith(t, func(o *meta.Overview, _ []meta.ShardStatus) {
		o.Nodes[0].MemoryUsedBytes, o.Nodes[0].MemoryLimitBytes = 91_000, 0
		o.Nodes[1].MemoryUsedBytes, o.Nodes[1].MemoryLimitBytes = 91_000, 100_000
		o.Nodes[2].MemoryUsedBytes, o.Nodes[2].MemoryLimitBytes = 89_000, 100_000
	})
	within := tolerance{flushLag: time.Minute, clockSkew: time.Second, now: midnight}
	fails, details := failing(t, checkCluster(o, shards, within))
	if fails != "memory is left" || details != "n2 uses 91 % of its limit: its shards admit no new orders\n" {
		t.Errorf("%q fails: %s", fails, details)
	}
}

func failing(t *testing.T, found []finding) (fails, details string) {
	t.Helper()
	for _, f := range found {
		if !f.Pass {
			fails, details = fails+","+f.Check, details+f.Detail+"\n"
		} else if f.Detail == "" {
			t.Errorf("%s passes without a detail", f.Check)
		}
	}
	return strings.TrimPrefix(fails, ","), details
}

func clusterWith(t *testing.T, change func(o *meta.Overview, shards []meta.ShardStatus)) (meta.Overview, []meta.ShardStatus) {
	t.Helper()
	c := apitest.NewCluster(func() meta.Timestamp { return meta.Timestamp{Time: midnight} })
	c.Change(change)
	o, r := c.Overview(t.Context())
	shards, more := c.Shards(t.Context())
	if r != nil || more != nil {
		t.Fatal(r, more)
	}
	return o, shards
}

func TestExpectedVotersFollowClusterSize(t *testing.T) {
	for n, want := range map[int]int{0: 0, 1: 1, 2: 1, 3: 3, 4: 3, 5: 5, 7: 7} {
		if got := meta.VoterCount(n, 7); got != want {
			t.Errorf("%d nodes: %d", n, got)
		}
	}
	one, shards := clusterWith(t, func(o *meta.Overview, shards []meta.ShardStatus) {
		o.Nodes, o.Meta.Voters = o.Nodes[:1], o.Meta.Voters[:1]
		for i := range shards {
			shards[i].Leader, shards[i].Replicas, shards[i].Flush = "n1", shards[i].Replicas[:1], shards[i].Flush[:1]
		}
	})
	if fails, details := failing(t, checkCluster(one, shards, tolerance{flushLag: time.Minute, clockSkew: time.Second, now: midnight})); fails != "" {
		t.Errorf("a cluster of one: %s: %s", fails, details)
	}
	if got := (violations{"a", "b", "c", "d", "e", "f", "g"}).finding("", "").Detail; got != "a; b; c; d; e; and 2 more" {
		t.Error(got)
	}
}

func TestProgressIsPrintedOnce(t *testing.T) {
	var errs bytes.Buffer
	a, printed := &app{Process: Process{Err: &errs}}, map[meta.StepStatus]bool{}
	c := meta.ChangeStatus{StepsTotal: 2, Steps: []meta.StepStatus{{Step: "one", State: meta.StepOpen}, {Step: "two", State: meta.StepOpen}}}
	for _, s := range []meta.StepStatus{
		{Step: "one", State: meta.StepOpen}, {Step: "one", State: meta.StepFailed, Reason: "no answer"},
		{Step: "one", State: meta.StepFailed, Reason: "no answer"}, {Step: "one", State: meta.StepFailed, Reason: "no vote"},
		{Step: "one", State: meta.StepDone}, {Step: "one", State: meta.StepDone},
	} {
		c.Steps[0] = s
		a.printProgress(c, printed)
	}
	want := "[1/2] failed: one: no answer\n[1/2] failed: one: no vote\n[1/2] done: one\n"
	if errs.String() != want {
		t.Errorf("%s", &errs)
	}
}

func TestDamagedAndNewerArchivesHaveDistinctExitCodes(t *testing.T) {
	newer := apitest.Tar(map[string]string{"shard-1": "rows"})
	for _, c := range []struct {
		name    string
		archive []byte
		code    int
	}{
		{"nothing", nil, ExitCorrupt}, {"only an end", make([]byte, 1024), ExitCorrupt}, {"no manifest", newer[1024:], ExitCorrupt},
		{"a manifest alone", newer, ExitCorrupt}, {"a newer format", bytes.Replace(newer, []byte(`{"format":1}`), []byte(`{"format":9}`), 1), ExitFailed},
	} {
		if _, err := checkArchive(bytes.NewReader(c.archive)); !errors.Is(err, errBadBackup) || codeOf(err, true) != c.code {
			t.Errorf("%s: exit code %d: %v", c.name, codeOf(err, true), err)
		}
	}
}

type issuedCert struct {
	Node, Cert, Key string
	Flags           []string
}

func TestClusterCerts(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "my certs")
	made := func(node string) issuedCert {
		t.Helper()
		code, out, errs := run(nil, "cluster", "certs", dir, "--node", node, "-o", "json")
		var result struct {
			NewAuthority bool `json:"new_authority"`
			Nodes        []issuedCert
		}
		if err := json.Unmarshal([]byte(out), &result); code != ExitOK || err != nil || len(result.Nodes) != 1 || !strings.Contains(errs, "ca.key") {
			t.Fatalf("exit code %d, %v: %s%s", code, err, out, errs)
		}
		if result.NewAuthority != (node == "n1") || result.Nodes[0].Node != node {
			t.Errorf("%+v", result)
		}
		return result.Nodes[0]
	}
	first, second := made("n1"), made("n2")
	load := func(n issuedCert) *peer.Identity {
		t.Helper()
		id, err := peer.LoadIdentity(n.Node, n.Cert, n.Key, filepath.Join(dir, "ca.crt"))
		if err != nil {
			t.Fatal(err)
		}
		return id
	}
	here, there := net.Pipe()
	served := make(chan error, 1)
	go func() {
		server := tls.Server(there, load(first).ServerConfig())
		_, err := server.Write([]byte("x"))
		served <- err
	}()
	client := tls.Client(here, load(second).ClientConfig("n1"))
	if _, err := io.ReadFull(client, make([]byte, 1)); err != nil {
		t.Errorf("n2 connects to n1: %v", err)
	}
	if err := <-served; err != nil {
		t.Errorf("n1 connects to n2: %v", err)
	}
	_, _ = here.Close(), there.Close()

	args := append([]string{"config", "check", "--peer", "0.0.0.0:0"}, first.Flags...)
	if code, out, errs := run(nil, args...); code != ExitOK {
		t.Errorf("%q: exit code %d: %s%s", args, code, out, errs)
	}
	args[slices.Index(args, "n1")] = "n2"
	if code, _, errs := run(nil, args...); code != ExitUsage || !strings.Contains(errs, "node n2 has a certificate of node n1") {
		t.Errorf("%q: exit code %d: %s", args, code, errs)
	}
	code, out, errs := run(nil, "cluster", "certs", dir, "--node", "n3", "--node", "n1")
	if code != ExitFailed || out != "" || !strings.Contains(errs, "nothing was written") {
		t.Errorf("a node that is there: exit code %d: %s%s", code, out, errs)
	}
	code, out, _ = run(nil, "cluster", "certs", dir, "--node", "n3,n4", "--days", "2")
	if code != ExitOK || strings.Count(out, "\n") != 3 || !strings.Contains(out, "--peer-ca '"+dir+"/ca.crt'") {
		t.Errorf("a table: exit code %d: %s", code, out)
	}
}

func TestClusterCertsRefuses(t *testing.T) {
	dir := t.TempDir()
	for _, row := range []struct {
		args []string
		want string
	}{
		{nil, "DIR is missing"}, {[]string{dir}, "--node is missing"}, {[]string{dir, "--node", "a b"}, "without space"},
		{[]string{dir, "--node", ""}, "--node"}, {[]string{dir, "--node", "n1", "--days", "0"}, "--days must be 1 to"},
	} {
		code, out, errs := run(nil, append([]string{"cluster", "certs"}, row.args...)...)
		if code != ExitUsage || out != "" || !strings.Contains(errs, row.want) {
			t.Errorf("%q: exit code %d: %s%s", row.args, code, out, errs)
		}
	}
	if left, err := os.ReadDir(dir); err != nil || len(left) != 0 {
		t.Errorf("%v, %v", left, err)
	}
	if code, _, errs := run(nil, "cluster", "rebalance"); code != ExitUsage || !strings.Contains(errs, `unknown command "rebalance"`) {
		t.Errorf("a command that is not there: %d %s", code, errs)
	}
}

func TestPartialPeerTLSFlagsAreRejected(t *testing.T) {
	for _, args := range [][]string{
		{"--peer-cert", "x"}, {"--peer-key", "x"}, {"--peer-ca", "x"}, {"--peer-cert", "x", "--peer-key", "x"}, {"--peer-key", "x", "--peer-ca", "x"},
	} {
		if code, _, errs := run(nil, append([]string{"config", "check"}, args...)...); code != ExitUsage || !strings.Contains(errs, "must be set together") {
			t.Errorf("%q: exit code %d: %s", args, code, errs)
		}
	}
}
