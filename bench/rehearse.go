package bench

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"runtime/debug"
	"strings"
	"sync"
	"time"

	"holdfast/api/monitor/watch"
	"holdfast/api/operator"
	"holdfast/bench/adapter"
	"holdfast/bench/format"
	"holdfast/bench/load"
	"holdfast/client"
	"holdfast/stock"
)

// The values of Rehearsal.Stopped.
const (
	stoppedFinished    = "finished"
	stoppedGuard       = "guard"
	stoppedP99         = "p99"
	stoppedErrors      = "errors"
	stoppedInterrupted = "interrupted"
)

// Rehearsal is the part of a Result that only Rehearse fills in.
type Rehearsal struct {
	Sent    int64   `json:"sent"` // orders, without payments and cancellations
	Stopped string  `json:"stopped"`
	MaxRate float64 `json:"max_rate"` // of the last step of a ramp that passed, or 0

	cfg        *RehearsalConfig
	load       string // in words
	steps      []*rehearsalStep
	guard      *guard
	cause      string // why the guard or the ramp stopped
	audited    bool   // every step was audited
	incomplete error  // of an audit, a deletion or a later step
}

// ClonesError is an error about shadow SKUs that stay in the cluster.
type ClonesError struct {
	error
	SKUs      []string
	IDs       map[string]string // by name, if known
	AdminAddr string            // a listener that can delete them
	Expires   time.Time         // the latest end of their shadow_ttl_ms
}

// KeyRejected reports whether the cluster has stopped accepting the key as a shadow key.
func (e *ClonesError) KeyRejected() bool { return client.CodeOf(e.error) == "unauthenticated" }

// rehearser holds the state of Rehearse.
type rehearser struct {
	*Rehearsal
	result *Result
	target *adapter.Shadow
	clones []client.SKUSpec // Stock is also set with Variants, as their sum
	total  *load.Report
}

// Rehearse measures a running cluster on shadow clones of its SKUs. Each step creates the clones,
// generates load, audits the clones and deletes them. Only a ramp has several steps. The guard or
// the end of ctx stops the load, but neither the audit nor the deletion.
//
// Once load was sent, Rehearse returns a result, and Result.Err has any later error.
func Rehearse(ctx context.Context, cfg RehearsalConfig) (*Result, error) {
	if err := cfg.check(); err != nil {
		return nil, err
	}
	opts := cfg.Options
	opts.Connections = cfg.MaxOutstanding
	t, err := adapter.OpenShadow(ctx, strings.Split(cfg.Target, ","), cfg.ShadowKey, opts)
	if errors.Is(err, adapter.ErrNotShadow) {
		return nil, Invalidf("--shadow-key-file: %v; create one with 'holdfast keys new --name rehearsal --role admin --shadow', "+
			"and add it to the --api-keys file of every node, unless you have swapped the two key files", err)
	} else if err != nil {
		return nil, err
	}
	defer t.Close()
	for _, err := range t.Unreachable {
		cfg.Progress.Printf("warning: not using %v", err)
	}
	h := newRehearser(&cfg, t)
	if err := h.readSKUs(ctx); err != nil {
		return nil, err
	}
	h.incomplete = h.guarded(ctx)
	if len(h.steps) == 0 {
		return nil, h.incomplete
	}
	r := h.result
	r.addLoad(h.total)
	r.Interrupted = r.Interrupted || h.Stopped == stoppedInterrupted
	r.Rate = h.steps[len(h.steps)-1].rate
	h.Sent = r.Accepted + r.Refused + r.Errors + r.Unknown - r.Reasons["not_sent"]
	for _, threshold := range cfg.Thresholds {
		r.Thresholds = append(r.Thresholds, threshold.evaluate(r))
	}
	return r, nil
}

func newRehearser(cfg *RehearsalConfig, t *adapter.Shadow) *rehearser {
	build, _ := debug.ReadBuildInfo()
	r := &Result{
		Scenario: "rehearsal", Target: Redact(cfg.Target), Loop: load.Open, Batch: cfg.Batch, Seed: cfg.Seed, MaxOutstanding: cfg.MaxOutstanding,
		Started: time.Now().UTC().Truncate(time.Millisecond), Machine: thisMachine(), Commit: CommitOf(build),
		Rehearsal: &Rehearsal{Stopped: stoppedFinished, cfg: cfg, load: cfg.loadText()},
	}
	r.addTarget(t.About(), len(cfg.skus()))
	return &rehearser{Rehearsal: r.Rehearsal, result: r, target: t, total: load.NewReport()}
}

// readSKUs derives the settings of the clones from the real SKUs.
func (h *rehearser) readSKUs(ctx context.Context) error {
	for _, s := range h.cfg.skus() {
		twin, err := h.target.Real.SKU(ctx, s.SKU)
		if client.CodeOf(err) == "sku_not_found" {
			return fmt.Errorf("the real SKU %s does not exist; create it first, because its clone gets its settings", s.SKU)
		} else if err != nil {
			return fmt.Errorf("read the real SKU %s: %w", s.SKU, err)
		}
		if twin.Codes { // A clone would show the real codes to the shadow key.
			return fmt.Errorf("the SKU %s has single-use codes, which are secret and cannot be ordered; rehearse the goods instead", s.SKU)
		}
		var variants []client.Variant
		if twin.VariantCount > 0 {
			variants, err = h.target.Real.AllVariants(ctx, s.SKU)
		}
		if err != nil {
			return fmt.Errorf("read the variants of the real SKU %s: %w", s.SKU, err)
		}
		units := *cmp.Or(h.cfg.Stock, s.Stock, &twin.Stock)
		h.clones = append(h.clones, client.SKUSpec{
			SKU: s.SKU, Stock: units, Variants: cloneVariants(variants, units),
			Mode: twin.Mode, LimitPerUser: twin.LimitPerUser, MaxQty: twin.MaxQty, Hot: twin.Hot,
			HoldTTLMS:   min(max(1, int64(float64(twin.HoldTTLMS)/h.cfg.Speed)), stock.MaxHoldTTLMS),
			ShadowTTLMS: max(h.cfg.planned()+h.cfg.Grace, time.Second).Round(time.Millisecond).Milliseconds(),
		})
	}
	return nil
}

// guarded runs the steps under the guard.
func (h *rehearser) guarded(ctx context.Context) error {
	view, err := operator.Watch(ctx, h.target.Real, "", time.Now().Unix())
	if err != nil {
		return fmt.Errorf("the guard cannot read /v1/watch: %w", err)
	}
	var listeners []watchFunc
	for addr := range strings.SplitSeq(h.cfg.AdminAddr, ",") {
		c, err := client.New(client.Config{AdminAddr: addr, APIKey: h.cfg.APIKey, RootCAs: h.cfg.RootCAs, Timeout: guardSilence})
		if err != nil {
			return err
		}
		defer c.Close()
		listeners = append(listeners, func(ctx context.Context, since int64) (watch.View, error) { return operator.Watch(ctx, c, "", since) })
	}
	var polling sync.WaitGroup
	defer polling.Wait()
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	h.guard = newGuard(h.cfg.GuardP99, view.ServerTime.Time, stop)
	polling.Go(func() { h.guard.run(ctx, listeners) })

	err = h.runSteps(ctx)
	if len(h.steps) > 0 {
		h.guard.await(ctx, h.steps[len(h.steps)-1].end())
	}
	switch cause := context.Cause(ctx); {
	case errors.Is(cause, errGuard):
		h.Stopped = stoppedGuard
		h.cause = cause.Error()
	case h.Stopped != stoppedFinished:
	case cause != nil:
		h.Stopped = stoppedInterrupted
	case err != nil || !h.result.Audit.Passed():
		h.Stopped = stoppedErrors
	}
	return err
}

func (h *rehearser) runSteps(ctx context.Context) error {
	for rate := h.cfg.Rate; len(h.steps) < maxRampSteps; rate *= rampFactor {
		step := newRehearsalStep(h.cfg, h.target, h.clones, rate)
		err := h.withClones(context.WithoutCancel(ctx), func() error {
			h.steps = append(h.steps, step)
			step.offset = h.total.Window
			h.total.Append(step.run(ctx))
			return h.audit(ctx, step)
		})
		step.workload = nil // frees the log of the replies
		if err != nil || !h.cfg.Ramp || ctx.Err() != nil || !h.result.Audit.Passed() {
			return err
		}
		h.Stopped, h.cause = step.judge(h.cfg.P99)
		if h.Stopped != stoppedFinished {
			break
		}
		h.MaxRate = rate
	}
	return nil
}

// withClones creates the clones, calls use, and deletes them. ctx must outlive an interruption,
// because an abandoned creation could be applied after the deletion.
func (h *rehearser) withClones(ctx context.Context, use func() error) error {
	if err := h.checkNamesFree(ctx); err != nil {
		return err
	}
	created, err := h.createClones(ctx)
	expires := time.Now().Add(time.Duration(h.clones[0].ShadowTTLMS) * time.Millisecond)
	if err == nil {
		err = use()
	}
	h.cfg.Progress.Printf("deleting %s", format.Plural(len(created), "clone"))
	remaining, failure := h.target.Delete(ctx, created)
	if failure != nil {
		failure = fmt.Errorf("delete the shadow SKU %s: %w", strings.Join(remaining, ", "), failure)
		return errors.Join(err, &ClonesError{failure, remaining, h.target.CloneIDs, h.target.Admin, expires})
	}
	return err
}

// createClones returns the clones that may exist, also after an error.
func (h *rehearser) createClones(ctx context.Context) (created []string, _ error) {
	for _, spec := range h.clones {
		mayExist, err := h.target.Clone(ctx, spec)
		if mayExist {
			created = append(created, spec.SKU)
		}
		if err != nil {
			return created, fmt.Errorf("create the shadow SKU %s: %w", spec.SKU, err)
		}
	}
	return created, nil
}

func (h *rehearser) checkNamesFree(ctx context.Context) error {
	taken := &ClonesError{IDs: map[string]string{}, AdminAddr: h.target.Admin}
	for _, spec := range h.clones {
		s, err := h.target.Client().SKU(ctx, spec.SKU)
		if client.CodeOf(err) == "sku_not_found" {
			continue
		} else if err != nil {
			return fmt.Errorf("read the shadow SKU %s: %w", spec.SKU, err)
		}
		taken.SKUs = append(taken.SKUs, spec.SKU)
		taken.IDs[spec.SKU] = s.ID
		// CountedAt is the creation, or later if the stock was changed.
		if expires := s.CountedAt.Add(time.Duration(s.ShadowTTLMS) * time.Millisecond); expires.After(taken.Expires) {
			taken.Expires = expires
		}
	}
	if len(taken.SKUs) == 0 {
		return nil
	}
	taken.error = fmt.Errorf("a shadow SKU already exists for %s: another rehearsal is running, or was killed", strings.Join(taken.SKUs, ", "))
	return taken
}

func (h *rehearser) audit(ctx context.Context, step *rehearsalStep) error {
	if !h.cfg.generates() {
		return nil
	}
	// The lookups are load too, so few follow a stop. The totals of each SKU are always checked.
	h.target.LimitLookups(10_000)
	if ctx.Err() != nil {
		h.target.LimitLookups(500)
	}
	h.cfg.Progress.Printf("auditing")
	h.audited = false
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Minute)
	defer cancel()
	verdict, err := adapter.Audit(ctx, h.target, step.log, step.skus)
	// The orders of a clone that was deleted during the audit are not lost.
	for i := 0; i < len(step.skus) && err == nil; i++ {
		_, err = h.target.Counters(ctx, step.skus[i])
	}
	switch {
	case client.CodeOf(err) == "sku_not_found":
		return errors.New("audit incomplete: a clone was deleted early, by a user, at the end of --grace, or because a node was short of memory")
	case err != nil:
		return fmt.Errorf("audit incomplete: %w", err)
	case verdict.Contradictions > 0:
		return fmt.Errorf("%w: %w", ErrAudit, verdict.Err())
	}
	verdict.Checked += h.result.Audited
	verdict.Unresolved += h.result.Unresolved
	h.result.addVerdict(&verdict)
	h.audited = true
	return nil
}

// rehearsalMissed returns why the cluster did not hold a rehearsal, apart from the thresholds.
func (r *Result) rehearsalMissed() []string {
	switch h := r.Rehearsal; {
	case h == nil:
		return nil
	case h.cause != "" && (h.Stopped == stoppedGuard || h.MaxRate == 0):
		return []string{h.cause}
	case len(h.steps) == 0, h.Stopped != stoppedFinished, h.cfg.Ramp:
		return nil
	}
	if t := r.rehearsalTotals(); t.tooManyUnserved() {
		return []string{t.unservedText()}
	}
	return nil
}
