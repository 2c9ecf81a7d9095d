package bench

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"holdfast/api/monitor/watch"
	"holdfast/bench/format"
	"holdfast/bench/load"
	"holdfast/bench/recording"
)

const (
	guardSeconds = 3 // bad seconds in a row that stop the load
	guardSilence = 5 * time.Second
)

var errGuard = errors.New("the guard stopped the load")

// watchFunc calls /v1/watch on one admin listener.
type watchFunc func(ctx context.Context, since int64) (watch.View, error)

// guard stops a rehearsal that harms real traffic, or whose effect it cannot see.
//
// It polls all listeners at once and keeps the worst report of each second. So a node that hangs
// does not delay it, and a node that is cut off from its peers does not hide their trouble.
type guard struct {
	limit time.Duration
	stop  context.CancelCauseFunc
	first int64     // the Unix second of seconds[0], on the cluster's clock
	start time.Time // the same moment on the local clock

	mu      sync.Mutex
	seconds []realSecond
}

// realSecond is one second of real traffic. It is zero if there was none.
type realSecond struct {
	p99MS      float64
	overloaded int64
}

func newGuard(limit time.Duration, serverTime time.Time, stop context.CancelCauseFunc) *guard {
	return &guard{limit: limit, stop: stop, first: serverTime.Unix(), start: time.Now().Add(-time.Duration(serverTime.Nanosecond()))}
}

// run polls until ctx ends.
func (g *guard) run(ctx context.Context, listeners []watchFunc) {
	silence := time.AfterFunc(guardSilence, func() {
		g.stop(fmt.Errorf("%w: no admin address responded to /v1/watch for %v", errGuard, guardSilence))
	})
	defer silence.Stop()
	var pollers sync.WaitGroup
	for _, poll := range listeners {
		pollers.Go(func() {
			for since := g.first; ctx.Err() == nil; {
				next := time.Now().Add(time.Second)
				view, err := poll(ctx, since)
				if err == nil {
					silence.Reset(guardSilence)
					g.observe(&view.Seconds)
					since = view.Seconds.End()
				}
				load.Sleep(ctx, time.Until(next))
			}
		})
	}
	pollers.Wait()
}

func (g *guard) observe(s *watch.Seconds) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for second := max(s.From, g.first); second < s.End(); second++ {
		for int64(len(g.seconds)) <= second-g.first {
			g.seconds = append(g.seconds, realSecond{})
		}
		worst := &g.seconds[second-g.first]
		worst.p99MS = max(worst.p99MS, s.P99MS[second-s.From])
		if counts := s.Refusals["overloaded"]; counts != nil {
			worst.overloaded = max(worst.overloaded, counts[second-s.From])
		}
	}
	inARow := 0
	for _, second := range g.seconds {
		inARow++
		if !g.isBad(second) {
			inARow = 0
		}
		if inARow == guardSeconds {
			g.stop(fmt.Errorf("%w: real traffic suffered for %d seconds in a row, the last with a p99 of %s (--guard-p99 is %v) "+
				"and %s orders refused as overloaded", errGuard, guardSeconds, format.MS(second.p99MS), g.limit, format.Commas(second.overloaded)))
			return
		}
	}
}

func (g *guard) isBad(s realSecond) bool {
	return s.p99MS > load.Milliseconds(g.limit) || s.overloaded > 0
}

// endOf returns the local time at which seconds[i] ends.
func (g *guard) endOf(i int) time.Time { return g.start.Add(time.Duration(i+1) * time.Second) }

// await waits until the guard has seen the traffic up to t, because /v1/watch reports it late.
func (g *guard) await(ctx context.Context, t time.Time) {
	for time.Since(t) < recording.WatchDelay {
		g.mu.Lock()
		seen := g.endOf(len(g.seconds) - 1)
		g.mu.Unlock()
		if seen.After(t) || !load.Sleep(ctx, 50*time.Millisecond) {
			return
		}
	}
}
