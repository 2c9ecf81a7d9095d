package operator_test

import (
	"bytes"
	"net/http/httptest"
	"slices"
	"testing"
	"time"

	"holdfast/api"
	"holdfast/api/apitest"
	"holdfast/api/operator"
	"holdfast/client"
	"holdfast/cluster/meta"
	"holdfast/stock"
)

func clustered(t *testing.T) (*client.Client, *apitest.Cluster) {
	t.Helper()
	cluster := apitest.NewCluster(func() meta.Timestamp { return meta.Timestamp{Time: time.UnixMilli(1_800_000_000_000)} })
	core := apitest.NewCore(func() stock.Time { return 1_800_000_000_000 })
	server, err := api.New(api.Config{Core: core, Cluster: cluster, Backup: cluster.Backup, Ready: func() []api.Check { return nil }})
	if err != nil {
		t.Fatal(err)
	}
	listening := httptest.NewServer(server.Admin())
	t.Cleanup(listening.Close)
	c, err := client.New(client.Config{AdminAddr: listening.URL})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	return c, cluster
}

func TestClusterCalls(t *testing.T) {
	c, cluster := clustered(t)
	ctx := t.Context()
	o, err := operator.Cluster(ctx, c)
	if err != nil || len(o.Nodes) != 3 || o.Meta.Leader != "n1" || o.Nodes[1].ClockOffsetMS == nil || *o.Nodes[1].ClockOffsetMS != 2 {
		t.Errorf("%+v %v", o, err)
	}
	if shards, err := operator.Shards(ctx, c); err != nil || len(shards) != 4 || len(shards[0].Replicas) != 3 {
		t.Errorf("%+v %v", shards, err)
	}
	retention := int64(3_600_000)
	if s, err := operator.UpdateSettings(ctx, c, meta.SettingsPatch{RetentionMS: &retention}); err != nil || s.RetentionMS != retention || s.MaxNodes != 7 {
		t.Errorf("%+v %v", s, err)
	}
	if led, err := operator.Transfer(ctx, c, 2, "n3"); err != nil || led != (meta.Leadership{Shard: 2, Leader: "n3", Term: 6}) {
		t.Errorf("%+v %v", led, err)
	}
	if led, err := operator.Transfer(ctx, c, 1, ""); err != nil || led.Leader == "" {
		t.Errorf("%+v %v", led, err)
	}
	if taken, err := operator.Snapshot(ctx, c, 2); err != nil || taken.Index != 120 {
		t.Errorf("%+v %v", taken, err)
	}
	for _, begin := range []func(dryRun bool) (meta.PlanResult, error){
		func(dry bool) (meta.PlanResult, error) {
			return operator.AddNode(ctx, c, meta.NewNode{ID: "n4", Peer: "a:1"}, dry)
		},
		func(dry bool) (meta.PlanResult, error) { return operator.RemoveNode(ctx, c, "n3", dry) },
		func(dry bool) (meta.PlanResult, error) { return operator.Balance(ctx, c, dry) },
		func(dry bool) (meta.PlanResult, error) { return operator.Rebuild(ctx, c, 3, "n2", dry) },
		func(dry bool) (meta.PlanResult, error) {
			return operator.Switch(ctx, c, meta.SwitchRequest{Site: "west", AllowFewerVoters: true}, dry)
		},
	} {
		dry, err := begin(true)
		if err != nil || dry.Change != "" || len(dry.Plan) == 0 {
			t.Errorf("%+v %v", dry, err)
		}
		p, err := begin(false)
		if err != nil || !slices.Equal(p.Plan, dry.Plan) {
			t.Errorf("%+v %v", p, err)
		}
		if _, err := operator.Balance(ctx, c, false); !client.IsRefused(err) || client.CodeOf(err) != "invalid_state" {
			t.Errorf("a second change: %v", err)
		}
		stopped, err := operator.AbortChange(ctx, c, p.Change)
		if err != nil || stopped.State != meta.Aborted || stopped.StartedAt.IsZero() || stopped.EndedAt.IsZero() {
			t.Errorf("%+v %v", stopped, err)
		}
	}
	want := []string{"settings", "transfer 2 n3", "transfer 1 n3", "snapshot 2", "add n4 a:1", "remove n3", "balance", "rebuild 3 n2", "switch west true"}
	if calls := cluster.Calls(); !slices.Equal(calls, want) {
		t.Errorf("%q", calls)
	}
	if _, err := operator.RemoveNode(ctx, c, "n/9 x", false); client.CodeOf(err) != "node_not_found" {
		t.Errorf("%v", err)
	}
}

// An incomplete or refused backup returns an error.
func TestBackup(t *testing.T) {
	c, cluster := clustered(t)
	cluster.Archive = bytes.Repeat([]byte("backup! "), 50_000)
	var got bytes.Buffer
	if n, err := c.Backup(t.Context(), &got); err != nil || n != int64(got.Len()) || !bytes.Equal(got.Bytes(), cluster.Archive) {
		t.Errorf("%d bytes: %v", n, err)
	}
	cluster.Broken = true
	if n, err := c.Backup(t.Context(), &bytes.Buffer{}); err == nil || n >= int64(len(cluster.Archive)) {
		t.Errorf("a broken one: %d bytes: %v", n, err)
	}
	cluster.Refuse = meta.Refusal{Code: meta.NoLeader}
	if n, err := c.Backup(t.Context(), &bytes.Buffer{}); n != 0 || client.CodeOf(err) != "no_leader" || !client.IsNotExecuted(err) {
		t.Errorf("a refused one: %d bytes: %v", n, err)
	}
	unreachable, err := client.New(client.Config{AdminAddr: "127.0.0.1:1"})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := unreachable.Backup(t.Context(), &bytes.Buffer{}); !client.IsUnreachable(err) || !client.IsNotExecuted(err) {
		t.Errorf("unreachable server: %v", err)
	}
	unconfigured, err := client.New(client.Config{})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := unconfigured.Backup(t.Context(), &bytes.Buffer{}); err == nil {
		t.Error("without an address")
	}
}
