package apitest

import (
	"archive/tar"
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing/iotest"

	"holdfast/cluster/meta"
	"holdfast/cluster/meta/metatest"
)

// Cluster is an in-memory api.Cluster with fixed plans. Each call of Overview completes one step.
type Cluster struct {
	// Refuse, if its code is set, fails every operation. NoLeader and DeadlineExceeded also fail
	// reads.
	Refuse meta.Refusal
	// Archive is the result of Backup. The default is a tar with a manifest and one file.
	Archive []byte
	// Broken makes a backup fail halfway. Stalled stops the progress of changes.
	Broken, Stalled bool

	mu         sync.Mutex // guards the fields below
	overview   meta.Overview
	limits     meta.Limits
	promotions meta.Promotions
	shards     []meta.ShardStatus
	number     uint64 // of the next replica
	calls      []string
	now        func() meta.Timestamp
}

// NewCluster returns a healthy cluster of three nodes and four shards.
func NewCluster(now func() meta.Timestamp) *Cluster {
	overview, shards := metatest.HealthyCluster()
	return &Cluster{now: now, number: 13, limits: meta.DefaultLimits(), overview: overview, shards: shards}
}

// Change lets a test modify the cluster.
func (c *Cluster) Change(change func(o *meta.Overview, shards []meta.ShardStatus)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	change(&c.overview, c.shards)
}

// Calls returns the accepted operations in order.
func (c *Cluster) Calls() []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clone(c.calls)
}

// operation describes a call. Only operations with a name are recorded.
type operation struct {
	name, node    string
	shard         *uint32
	reads, begins bool
}

// run calls do under the lock unless the operation is refused.
func run[T any](ctx context.Context, c *Cluster, op operation, do func() T) (result T, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch code := c.Refuse.Code; {
	case op.shard != nil && (*op.shard < 1 || int(*op.shard) > len(c.shards)):
		return result, meta.Refusef(meta.UnknownShard, "there is no shard %d", *op.shard)
	case op.node != "" && !slices.ContainsFunc(c.overview.Nodes, func(n meta.NodeStatus) bool { return n.ID == op.node }):
		return result, meta.NewRefusal(meta.UnknownNode, meta.Detail{Node: op.node})
	case ctx.Err() != nil:
		return result, &meta.Refusal{Code: meta.DeadlineExceeded}
	case code == meta.NoLeader, code == meta.DeadlineExceeded, code != 0 && !op.reads:
		return result, new(c.Refuse)
	case op.begins && len(c.overview.Changes) > 0:
		return result, meta.NewRefusal(meta.ChangeInProgress, meta.Detail{Change: c.changeID()})
	case op.name != "" && !op.begins:
		c.calls = append(c.calls, op.name)
	}
	return do(), nil
}

// changeID returns the ID of the running or next change.
func (c *Cluster) changeID() meta.ChangeID { return meta.ChangeID(len(c.overview.Ended) + 1) }

// Overview returns the cluster and then advances the running change.
func (c *Cluster) Overview(ctx context.Context) (meta.Overview, error) {
	return run(ctx, c, operation{reads: true}, func() meta.Overview {
		o := c.overview
		o.Nodes = slices.Clone(o.Nodes)
		o.Changes = slices.Clone(o.Changes)
		if len(o.Changes) == 0 || c.Stalled {
			return o
		}
		if change := &c.overview.Changes[0]; change.StepsDone == change.StepsTotal {
			c.end(meta.Completed, "")
		} else {
			change.Steps = slices.Clone(change.Steps)
			change.Steps[change.StepsDone].State = meta.StepDone
			change.StepsDone++
		}
		return o
	})
}

func (c *Cluster) end(state meta.ChangeState, reason string) {
	ended := c.overview.Changes[0]
	ended.State = state
	ended.Reason = reason
	ended.EndedAt = c.now()
	ended.Steps = nil
	c.overview.Changes = nil
	c.overview.Ended = append(c.overview.Ended, ended)
}

// Shards returns the shards.
func (c *Cluster) Shards(ctx context.Context) ([]meta.ShardStatus, error) {
	return run(ctx, c, operation{reads: true}, func() []meta.ShardStatus { return slices.Clone(c.shards) })
}

// plans holds the steps of each kind of change.
var plans = map[meta.ChangeKind][]string{
	meta.AddingNode: {"SHARD add learner NEW", "SHARD wait until NEW has caught up", "SHARD promote NEW to voter",
		"SHARD remove n1#1"},
	meta.RemovingNode: {"SHARD demote NODE#9 to learner", "SHARD remove NODE#9", "forget node NODE"},
	meta.Balancing:    {"SHARD hand leadership to n2#5"},
	meta.Switching:    {"SHARD promote w1#13 to voter", "SHARD hand leadership to w1#13", "SHARD demote n1#1 to learner"},
	meta.Rebuilding: {"SHARD remove NODE#5", "SHARD add learner NEW", "SHARD wait until NEW has caught up",
		"SHARD promote NEW to voter"},
}

func (c *Cluster) begin(ctx context.Context, op operation, goal meta.Goal, dryRun bool) (meta.PlanResult, error) {
	op.begins = true
	return run(ctx, c, op, func() (result meta.PlanResult) {
		if goal.Kind == meta.Balancing && c.shards[0].Leader == "n2" {
			return result
		}
		if goal.Kind == meta.Switching && goal.Site == c.overview.PrimarySite {
			return result
		}
		fill := strings.NewReplacer("SHARD", fmt.Sprintf("shard %d:", max(1, goal.Shard)),
			"NODE", goal.Node, "NEW", meta.RaftID(goal.Node, c.number))
		var steps []meta.StepStatus
		for _, line := range plans[goal.Kind] {
			result.Plan = append(result.Plan, fill.Replace(line))
			steps = append(steps, meta.StepStatus{Step: fill.Replace(line), State: meta.StepPending})
		}
		if dryRun {
			return result
		}
		if goal.Kind == meta.AddingNode || goal.Kind == meta.Rebuilding {
			c.number++
		}
		result.Change = c.changeID().String()
		c.calls = append(c.calls, op.name)
		c.overview.Changes = []meta.ChangeStatus{{
			ID: result.Change, Kind: goal.Kind, Node: goal.Node, Shard: goal.Shard,
			State: meta.Running, StartedAt: c.now(), StepsTotal: len(steps), Steps: steps,
		}}
		return result
	})
}

// AddNode moves a replica of shard 1 to the node.
func (c *Cluster) AddNode(ctx context.Context, n meta.NewNode, dryRun bool) (meta.PlanResult, error) {
	op := operation{name: "add " + n.ID + " " + n.Peer}
	return c.begin(ctx, op, meta.Goal{Kind: meta.AddingNode, Node: n.ID}, dryRun)
}

// RemoveNode removes the node's replica of shard 1.
func (c *Cluster) RemoveNode(ctx context.Context, node string, dryRun bool) (meta.PlanResult, error) {
	op := operation{name: "remove " + node, node: node}
	return c.begin(ctx, op, meta.Goal{Kind: meta.RemovingNode, Node: node}, dryRun)
}

// Balance plans a transfer of shard 1 unless n2 leads it.
func (c *Cluster) Balance(ctx context.Context, dryRun bool) (meta.PlanResult, error) {
	return c.begin(ctx, operation{name: "balance"}, meta.Goal{Kind: meta.Balancing}, dryRun)
}

// Switch plans a switch of shard 1 unless the site is the primary site.
func (c *Cluster) Switch(ctx context.Context, to meta.SwitchRequest, dryRun bool) (meta.PlanResult, error) {
	op := operation{name: fmt.Sprintf("switch %s %t", to.Site, to.AllowFewerVoters)}
	return c.begin(ctx, op, meta.Goal{Kind: meta.Switching, Site: to.Site}, dryRun)
}

// Rebuild replaces a replica.
func (c *Cluster) Rebuild(ctx context.Context, shard uint32, node string, dryRun bool) (meta.PlanResult, error) {
	op := operation{name: fmt.Sprintf("rebuild %d %s", shard, node), node: node, shard: &shard}
	return c.begin(ctx, op, meta.Goal{Kind: meta.Rebuilding, Node: node, Shard: shard}, dryRun)
}

// Abort ends the running change.
func (c *Cluster) Abort(ctx context.Context, _, id string) (meta.ChangeStatus, error) {
	matches := func(change meta.ChangeStatus) bool { return change.ID == id }
	ended, err := run(ctx, c, operation{}, func() []meta.ChangeStatus {
		if slices.ContainsFunc(c.overview.Changes, matches) {
			c.end(meta.Aborted, "aborted by a caller")
		}
		return c.overview.Ended
	})
	if i := slices.IndexFunc(ended, matches); i >= 0 {
		return ended[i], nil
	}
	return meta.ChangeStatus{}, cmp.Or[error](err, meta.Refusef(meta.UnknownChange, "there is no change %s", id))
}

// Transfer makes a node the leader, by default n3.
func (c *Cluster) Transfer(ctx context.Context, shard uint32, to string) (meta.Leadership, error) {
	to = cmp.Or(to, "n3")
	op := operation{name: fmt.Sprintf("transfer %d %s", shard, to), node: to, shard: &shard}
	return run(ctx, c, op, func() meta.Leadership {
		s := &c.shards[shard-1]
		s.Leader = to
		s.Term++
		return meta.Leadership{Shard: shard, Leader: to, Term: s.Term}
	})
}

// Snapshot reports a snapshot at the commit index.
func (c *Cluster) Snapshot(ctx context.Context, shard uint32) (meta.SnapshotResult, error) {
	return run(ctx, c, operation{name: fmt.Sprint("snapshot ", shard), shard: &shard}, func() meta.SnapshotResult {
		return meta.SnapshotResult{Index: c.shards[shard-1].CommitIndex, Bytes: 4096}
	})
}

// ChangeSettings applies the patch.
func (c *Cluster) ChangeSettings(ctx context.Context, patch meta.SettingsPatch) (meta.Settings, error) {
	return run(ctx, c, operation{name: "settings"}, func() meta.Settings {
		c.overview.Settings = patch.Apply(c.overview.Settings)
		return c.overview.Settings
	})
}

// Limits returns the limits.
func (c *Cluster) Limits(ctx context.Context) (meta.Limits, error) {
	return run(ctx, c, operation{reads: true}, func() meta.Limits { return c.limits })
}

// ChangeLimits applies the patch.
func (c *Cluster) ChangeLimits(ctx context.Context, patch meta.LimitsPatch) (meta.Limits, error) {
	return run(ctx, c, operation{name: "limits"}, func() meta.Limits {
		c.limits = patch.Apply(c.limits)
		return c.limits
	})
}

// Promotions returns the promotions.
func (c *Cluster) Promotions(ctx context.Context) (meta.Promotions, error) {
	return run(ctx, c, operation{reads: true}, func() meta.Promotions { return c.promotions })
}

// ReplacePromotions stores the document as the meta group would.
func (c *Cluster) ReplacePromotions(ctx context.Context, document, ifTag string) (meta.Promotions, error) {
	out, err := run(ctx, c, operation{name: "promotions"}, func() meta.Outcome { return c.promotions.Replace(document, ifTag) })
	return meta.Promotions{Version: out.Detail.Version, Document: document}, cmp.Or(err, out.Err())
}

// RotateTicketKey records the call.
func (c *Cluster) RotateTicketKey(ctx context.Context, revoke bool) (meta.Rotation, error) {
	return run(ctx, c, operation{name: fmt.Sprint("rotate ", revoke)}, func() meta.Rotation {
		return meta.Rotation{RotatedAt: c.now(), Revoked: revoke}
	})
}

// Backup returns the archive.
func (c *Cluster) Backup(ctx context.Context) (io.ReadCloser, error) {
	return run(ctx, c, operation{name: "backup"}, func() io.ReadCloser {
		archive := c.Archive
		end := io.EOF
		if archive == nil {
			archive = Tar(map[string]string{"shard-1": "rows"})
		}
		if c.Broken {
			archive = archive[:len(archive)/2]
			end = io.ErrUnexpectedEOF
		}
		return io.NopCloser(io.MultiReader(bytes.NewReader(archive), iotest.ErrReader(end)))
	})
}

// Tar returns an archive with a manifest followed by the files, sorted by name.
func Tar(files map[string]string) []byte {
	var out bytes.Buffer // Writes to memory cannot fail.
	w := tar.NewWriter(&out)
	add := func(name, content string) {
		_ = w.WriteHeader(&tar.Header{Name: name, Mode: 0o600, Size: int64(len(content))})
		_, _ = io.WriteString(w, content)
	}
	add("manifest.json", `{"format":6}`)
	for _, name := range slices.Sorted(maps.Keys(files)) {
		add(name, files[name])
	}
	_ = w.Close()
	return out.Bytes()
}
