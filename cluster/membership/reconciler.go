package membership

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"holdfast/cluster/meta"
)

const (
	// maxConcurrentSteps bounds the groups that change at once, because a new replica copies a
	// whole snapshot.
	maxConcurrentSteps = 8
	// stepTimeout lets a step at a stalled leader fail, so that it is retried.
	stepTimeout = 10 * time.Second
	// After maxFailures, a step is shown as failed. It is still retried unless it is optional.
	maxFailures = 3
	// changeDeadline counts from the beginning of a change in log time, so it survives crashes.
	// After the deadline, an optional step is attempted only once.
	changeDeadline = 5 * time.Minute
	// joinDelay lets nodes that start together join in one change.
	joinDelay = time.Second
	// stuckTimeout is how long a change may be blocked while a lost replica needs a repair. Only
	// one change runs at a time, so the blocked one is then aborted.
	stuckTimeout = 30 * time.Second
	// idleInterval is the time between rounds when the previous round found no work. It keeps an
	// idle cluster from planning all the time.
	idleInterval = 5 * time.Second
)

// reconciler makes the Raft groups match the table during one term of the meta group's leader.
//
// A change such as "cluster add" proceeds as follows:
//
//  1. A Begin command writes the desired placement into the table. It comes from beginIfNeeded
//     when a node has joined, or from an operator through Manager.change.
//  2. Every node sees the table and opens its new replicas (runReplicas).
//  3. In each round, meta.Remaining compares the table with the observed Raft configurations. The
//     reconciler sends the next step of each group to that group's leader.
//  4. When no step remains, a Finish command ends the change.
//
// If this node crashes, the meta group elects another leader. That leader starts a new reconciler,
// finds the running change in the table and continues at 3. Completed steps are visible in the
// configurations, so they are not repeated. The fields below only pace retries and may be lost.
type reconciler struct {
	m         *Manager
	clock     *termClock
	remaining atomic.Int64 // steps, for the metric

	idleUntil, nextPlan     time.Time
	joining, damaged, stuck stopwatch
	blockedBy               string
	planRefusal             meta.Outcome

	mu       sync.Mutex      // guards the fields below
	inFlight map[uint32]bool // by shard
	retries  map[meta.Step]retryState
	change   meta.ChangeID // to which the retries belong
}

type retryState struct {
	failures  int // consecutive
	notBefore time.Time
	err       error
}

// runReconciler runs a reconciler whenever this node leads the meta group.
func (m *Manager) runReconciler() {
	m.repeat(func() {
		group := m.group(0)
		if group == nil {
			return
		}
		term := group.Term()
		if !group.Leads(term) {
			return
		}
		// After openTerm, the table contains every change that an earlier leader began.
		if err := m.openTerm(group, term); err != nil {
			m.log.Debug("cannot open the meta group's term", "term", term, "error", err)
			_ = m.sleep(m.ctx, retryInterval, nil)
			return
		}
		r := &reconciler{m: m, clock: m.clock.Load(), inFlight: map[uint32]bool{}, retries: map[meta.Step]retryState{}}
		m.reconciler.Store(r)
		defer m.reconciler.Store(nil)
		for m.sleep(m.ctx, pollInterval, nil) == nil && group.Leads(term) {
			r.reconcile()
		}
	})
}

// reconcile runs one round. It also runs without a change, to undo delayed steps of aborted
// changes.
func (r *reconciler) reconcile() {
	table := r.m.Table()
	change := table.ActiveChange()
	if change == nil && len(table.Joining()) == 0 && !table.Forming() && time.Now().Before(r.idleUntil) {
		return
	}
	// Copy inFlight and retries before calling observe. Otherwise a step could finish in between,
	// still look missing in the view, and run twice.
	r.mu.Lock()
	if change != nil && change.ID != r.change {
		r.change = change.ID
		clear(r.retries)
	}
	inFlight := maps.Clone(r.inFlight)
	retries := maps.Clone(r.retries)
	r.mu.Unlock()

	v := r.m.observe()
	work := meta.Remaining(table, v.View)
	overdue := change != nil && r.clock.now() > change.Began.Add(changeDeadline.Milliseconds())
	work.Steps = slices.DeleteFunc(work.Steps, func(s meta.PendingStep) bool {
		retry, attempted := retries[s.Step]
		outOfTime := attempted && overdue
		return s.Optional && (retry.failures >= maxFailures || outOfTime)
	})
	r.remaining.Store(int64(len(work.Steps)))
	for _, s := range work.Next() {
		if !inFlight[s.Shard] && len(inFlight) < maxConcurrentSteps && time.Now().After(retries[s.Step].notBefore) {
			inFlight[s.Shard] = true
			r.startStep(s, v.Group(s.Shard).Leader)
		}
	}

	r.idleUntil = time.Time{}
	switch {
	case r.isStuck(change, &work):
		r.abort(table, v)
	case change == nil:
		r.beginIfNeeded(table, v, slices.Concat(work.Repairs, formationRepairs(table, v)))
		if len(work.Steps) == 0 && len(work.Repairs) == 0 {
			r.idleUntil = time.Now().Add(idleInterval)
		}
	case work.Done() && len(inFlight) == 0:
		r.propose(&meta.Finish{Change: change.ID}, slog.LevelInfo, "membership change completed", change.Goal)
	}
	// Running steps end first, so that the first orders do not meet transfers of leadership.
	if table.Forming() && len(inFlight) == 0 && v.formed(table) {
		r.endFormation()
	}
}

// startStep sends a step to the leader of its group in the background.
func (r *reconciler) startStep(s meta.PendingStep, leader string) {
	r.mu.Lock()
	r.inFlight[s.Shard] = true
	r.mu.Unlock()

	m := r.m
	m.spawn(func() {
		ctx, cancel := context.WithTimeout(m.ctx, stepTimeout)
		defer cancel()
		err := m.runStep(ctx, s, leader)
		if err != nil {
			m.log.Warn("membership step failed", "step", s.String(), "leader", leader, "error", err)
		} else {
			m.log.Info("membership step done", "step", s.String(), "leader", leader)
		}
		m.metrics.steps.WithLabelValues(resultLabel(err)).Inc()

		// The group's next step must be based on the result of this step.
		m.pullStatus(m.ctx, leader)
		if s.Kind == meta.Transfer {
			m.pullStatus(m.ctx, s.Node)
		}
		r.finishStep(s.Step, err)
	})
}

// runStep promotes a replica only if its node responds now.
func (m *Manager) runStep(ctx context.Context, s meta.PendingStep, leader string) error {
	if s.Kind == meta.Promote {
		began := m.cfg.Now()
		m.pullStatus(ctx, s.Node)
		if !m.reportedSince(s.Node, began) {
			return meta.NewRefusal(meta.Unreachable, meta.Detail{Node: s.Node})
		}
	}
	_, err := m.admin(ctx, leader, adminRequest{
		Op: stepOps[s.Kind], Shard: s.Shard, Node: s.Node, Number: s.Number, Address: m.AddressOf(s.Node), Prev: s.Index,
	})
	return err
}

// finishStep records an attempt. The backoff doubles with each failure, up to 8 seconds.
func (r *reconciler) finishStep(step meta.Step, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	var next retryState
	if failures := r.retries[step].failures; err != nil {
		next = retryState{failures + 1, time.Now().Add(retryInterval << min(failures, 5)), err}
	}
	r.retries[step] = next
	delete(r.inFlight, step.Shard)
}

// beginIfNeeded begins a change for joining nodes or, if there are none, for a lost replica.
func (r *reconciler) beginIfNeeded(table *meta.Table, v *view, repairs []meta.Goal) {
	joining := slices.DeleteFunc(table.Joining(), func(node string) bool { return !v.Reaches(node) })
	repairs = slices.DeleteFunc(slices.Clone(repairs), func(g meta.Goal) bool {
		return g.Kind == meta.Rebuilding && (!v.committed(g.Shard) || !v.Reaches(g.Node))
	})
	joiningFor := r.joining.track(len(joining) > 0)
	damagedFor := r.damaged.track(len(repairs) > 0)

	var goal meta.Goal
	switch {
	case time.Now().Before(r.nextPlan):
		return
	case joiningFor >= joinDelay:
		goal = meta.Goal{Kind: meta.AddingNode, Node: joining[0]}
	case damagedFor >= nodeTimeout && len(joining) == 0: // A status report can be this old.
		goal = repairs[0]
	default:
		return
	}
	r.nextPlan = time.Now().Add(time.Second)
	begin, out := meta.NewPlan(table, v.View, goal)
	if err := out.Err(); err == nil {
		r.planRefusal = meta.Outcome{}
		r.damaged = stopwatch{}
		r.propose(begin, slog.LevelInfo, "membership change started", goal)
	} else if out != r.planRefusal {
		r.planRefusal = out
		r.m.log.Warn("cannot start a required membership change", "kind", goal.Kind.String(), "node", goal.Node, "error", err)
	}
}

// isStuck reports whether a blocked change has delayed a repair for too long. Only one change runs
// at a time, and the blocked change may even depend on the lost replica.
func (r *reconciler) isStuck(change *meta.Change, work *meta.Work) bool {
	blocked := change != nil && len(work.Repairs) > 0 && len(work.Next()) == 0
	cause := "a shard has no reachable replica"
	if i := slices.IndexFunc(work.Steps, func(s meta.PendingStep) bool { return s.Wait != meta.AwaitOthers }); i >= 0 {
		cause = fmt.Sprintf("%v: %s", work.Steps[i].Step, work.Steps[i].Wait)
	}
	unchanged := cause == r.blockedBy
	r.blockedBy = cause
	return r.stuck.track(blocked && unchanged) >= stuckTimeout
}

func (r *reconciler) abort(table *meta.Table, v *view) {
	r.stuck = stopwatch{}
	change := table.ActiveChange()
	reason := truncate("a replica was lost and the change is blocked: " + r.blockedBy)
	if abort, out := meta.NewAbort(table, v.View, change.ID, reason); out.Code == meta.OK {
		r.propose(abort, slog.LevelWarn, "membership change aborted: a replica was lost", change.Goal)
	}
}

// propose commits a command about a change, and logs its success.
func (r *reconciler) propose(cmd meta.Command, level slog.Level, event string, goal meta.Goal) {
	out, ok := r.commit(cmd)
	if ok {
		r.m.log.Log(r.m.ctx, level, event, "change", out.Change.String(), "kind", goal.Kind.String(), "node", goal.Node)
	}
}

// commit makes one attempt to commit a command. After a failure, a later round derives it again.
func (r *reconciler) commit(cmd meta.Command) (meta.Outcome, bool) {
	ctx, cancel := context.WithTimeout(r.m.ctx, commandTimeout)
	defer cancel()
	*cmd.Head() = newHeader(r.clock.now(), commandTimeout)
	out, err := r.m.propose(ctx, cmd)
	err = cmp.Or(err, out.Err())
	if err != nil {
		r.m.log.Debug("reconciler command failed", "command", fmt.Sprintf("%T", cmd), "error", err)
	}
	return out, err == nil
}

// stopwatch measures how long a condition has held without interruption.
type stopwatch struct{ since time.Time }

func (s *stopwatch) track(holds bool) time.Duration {
	if !holds {
		s.since = time.Time{}
		return 0
	}
	s.since = cmp.Or(s.since, time.Now())
	return time.Since(s.since)
}
