package actors

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"holdfast/stock"
)

// clock is the leader's clock: max(log time, wall clock) when the term opened, plus the monotonic
// time since (rule R2).
type clock struct {
	wall func() time.Time
	base atomic.Pointer[clockBase]
}

type clockBase struct {
	log  stock.Time
	wall time.Time
}

// open starts the clock of a term.
func (c *clock) open(last stock.Time) {
	now := c.wall()
	c.base.Store(&clockBase{log: max(last, stock.TimeOf(now)), wall: now})
}

func (c *clock) now() stock.Time {
	b := c.base.Load()
	return b.log.Add(c.wall().Sub(b.wall).Milliseconds())
}

// CheckClock returns ErrClock if the wall clock is too far from the last log time, which is 0 for
// an empty log. A wrong clock would expire every hold or stop log time (rule R2).
func CheckClock(wall time.Time, last stock.Time, skew, downtime time.Duration) error {
	now := stock.TimeOf(wall).Std()
	today := now.UTC().Format(time.DateOnly)
	switch ahead := now.Sub(last.Std()); {
	case last == 0:
	case ahead < -skew:
		return fmt.Errorf("%w: %s is %v before it. Either this clock is behind: set it (timedatectl, chronyc tracking). "+
			"Or it was ahead when the entry was written: wait until that time, or start with --accept-clock %s",
			ErrClock, now.Format(time.RFC3339), ahead.Abs(), today)
	case ahead > downtime:
		return fmt.Errorf("%w: %s is %v after it, more than --max-downtime %v. Either the node was off for that long: "+
			"start it with --accept-clock %s, and overdue holds expire. "+
			"Or this clock is ahead: set it (timedatectl, chronyc tracking)",
			ErrClock, now.Format(time.RFC3339), ahead, downtime, today)
	}
	return nil
}

// alarmClock sends one wake message at a given log time. Only its actor uses it.
type alarmClock struct {
	timer *time.Timer
	at    stock.Time
}

// set replaces the alarm, or cancels it if ok is false.
func (a *alarmClock) set(c *clock, at stock.Time, ok bool, box *mailbox) {
	if ok && a.timer != nil && a.at == at {
		return
	}
	a.stop()
	if ok {
		after := time.Duration(at-c.now()) * time.Millisecond
		a.at = at
		a.timer = time.AfterFunc(max(after, time.Millisecond), func() { box.PostUserMessage(&wake{}) })
	}
}

func (a *alarmClock) stop() {
	if a.timer != nil {
		a.timer.Stop()
		a.timer = nil
	}
}

// clockRetry is the interval between clock checks after a failure. Each check sends requests to the
// other voters, and a clock is not corrected faster.
const clockRetry = time.Second

// flapWindow prevents leadership from flapping when no voter has a usable clock. A replica that is
// elected this soon after resigning waits for clockRetry before it resigns again.
const flapWindow = 10 * time.Second

// termGate lets a term open only if the local clock agrees with a majority of voters (rule R2).
// Otherwise it transfers leadership. It has its own goroutine because the check blocks.
type termGate struct {
	r    *Replica
	wake chan struct{} // capacity 1

	mu sync.Mutex // guards the fields below
	// term awaits its check; 0 for none.
	term uint64
	// cancel aborts the running check.
	cancel context.CancelFunc
	// agreed passed its check at time at. wall is at without the monotonic reading.
	agreed   uint64
	at, wall time.Time
	// refused is the error from the comparison with log time.
	refused error
	// logged is the last term whose failure was logged.
	logged   uint64
	resigned time.Time
}

func (g *termGate) lead(term uint64) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.r.cfg.ClocksAgree != nil && term > g.term && term > g.agreed {
		g.beginLocked(term)
	}
}

func (g *termGate) beginLocked(term uint64) {
	g.cancel()
	g.term = term
	g.agreed = 0
	notify(g.wake)
}

func (g *termGate) close(term uint64) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.term <= term {
		g.cancel()
		g.term = 0
	}
}

// agrees reports whether term passed its check and the clock was not stepped since. If not, the
// shard actor receives clocksAgreed after a later check.
func (g *termGate) agrees(term uint64) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	switch {
	case g.r.cfg.ClocksAgree == nil:
		return true
	case g.agreed != term:
		return false
	}
	now := g.r.clock.wall()
	// Wall time minus monotonic time is the size of the step.
	if moved := now.Round(0).Sub(g.wall) - now.Sub(g.at); moved.Abs() > g.r.cfg.MaxClockSkew {
		g.beginLocked(term)
		return false
	}
	return true
}

// refuse makes the next check of term fail with err.
func (g *termGate) refuse(term uint64, err error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.refused = err
	g.beginLocked(term)
}

func (g *termGate) run(ctx context.Context) {
	retry := time.NewTimer(clockRetry)
	defer retry.Stop()
	for {
		retry.Stop()
		select {
		case <-g.wake: // This iteration covers the signal.
		default:
		}
		if term := g.next(); term != 0 && !g.try(ctx, term) {
			retry.Reset(clockRetry)
		}
		select {
		case <-g.wake:
		case <-retry.C:
		case <-ctx.Done():
			return
		}
	}
}

// next returns the term to check, or 0.
func (g *termGate) next() uint64 {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.term != 0 && !g.r.log.Leads(g.term) {
		g.term = 0
	}
	return g.term
}

// try runs one check and resigns if it fails.
func (g *termGate) try(ctx context.Context, term uint64) (agreed bool) {
	err := g.checkClocks(ctx, term)
	if err == nil || ctx.Err() != nil {
		return true
	}
	g.mu.Lock()
	first := g.logged != term
	g.logged = term
	current := g.term == term
	keep := first && time.Since(g.resigned) < flapWindow
	if current && !keep {
		g.resigned = time.Now()
	}
	g.mu.Unlock()
	if !current {
		return true // The term ended during the check.
	}
	g.r.metrics.clocks.Inc()
	if first {
		g.r.logger.Error("transferring leadership: the clock check failed",
			"shard", g.r.shard, "term", term, "error", err)
	}
	if !keep {
		g.r.log.Resign()
	}
	return false
}

// checkClocks notifies the shard actor if the clocks agree.
func (g *termGate) checkClocks(ctx context.Context, term uint64) error {
	g.mu.Lock()
	refused := g.refused
	g.refused = nil
	ctx, g.cancel = context.WithCancel(ctx)
	cancel := g.cancel
	at := g.r.clock.wall()
	g.mu.Unlock()
	defer cancel()
	if refused != nil {
		return refused
	}
	if g.r.cfg.ClocksAgree != nil {
		if err := g.r.cfg.ClocksAgree(ctx); err != nil {
			return err
		}
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.term == term {
		g.term = 0
		g.agreed = term
		g.at = at
		g.wall = at.Round(0)
		g.r.send(&clocksAgreed{term})
	}
	return nil
}
