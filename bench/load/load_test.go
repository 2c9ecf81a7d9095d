package load

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	hdrhistogram "github.com/HdrHistogram/hdrhistogram-go"
)

// run must be called in a synctest bubble.
func run(ctx context.Context, cfg Config, call Call) *Report {
	cfg.Batch = cmp.Or(cfg.Batch, 1)
	cfg.Clients = cmp.Or(cfg.Clients, 1024)
	cfg.sleep = sleep
	return Run(ctx, cfg, call)
}

type durations struct{ P50, P99, Max time.Duration }

func durationsOf(h *hdrhistogram.Histogram) durations {
	return durations{time.Duration(h.ValueAtPercentile(50)), time.Duration(h.ValueAtPercentile(99)), time.Duration(h.Max())}
}

func sleep(d time.Duration) { <-time.After(d) }

// stalling replies in a millisecond, except between two times.
func stalling(from, to time.Duration) Call {
	begin := time.Now()
	return func(_ context.Context, _ int, r *CallResult) {
		if at := time.Since(begin); at >= from && at < to {
			sleep(to - at)
		}
		sleep(time.Millisecond)
		r.Accepted = 1
	}
}

func p99(r *Report) time.Duration { return durationsOf(r.Latency).P99 }

func TestOnlyOpenLoopShowsAStall(t *testing.T) {
	for _, outstanding := range []int{4, 4096} {
		t.Run(fmt.Sprintf("outstanding=%d", outstanding), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				cfg := Config{Rate: 500, Clients: outstanding, Warmup: time.Second, Duration: 10 * time.Second, Seed: 1}
				r := run(t.Context(), cfg, stalling(3*time.Second, 4*time.Second))
				if p := p99(r); p < 850*time.Millisecond || p > 1100*time.Millisecond {
					t.Errorf("the 99th percentile is %v", p)
				}
				if p := durationsOf(r.Latency).P50; p > 3*time.Millisecond {
					t.Errorf("the median is %v", p)
				}
			})
		})
	}
	synctest.Test(t, func(t *testing.T) {
		cfg := Config{Clients: 4, Warmup: time.Second, Duration: 10 * time.Second}
		r := run(t.Context(), cfg, stalling(3*time.Second, 4*time.Second))
		if p := p99(r); p > 2*time.Millisecond {
			t.Errorf("the 99th percentile is %v", p)
		}
	})
}

func TestCallsInFlightAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var inFlight, most atomic.Int64
		clients := make([]atomic.Bool, 2)
		r := run(t.Context(), Config{Rate: 300, Clients: 2, Duration: 2 * time.Second}, func(_ context.Context, client int, r *CallResult) {
			if clients[client].Swap(true) {
				t.Error("a client makes two calls at once")
			}
			if n := inFlight.Add(1); n >= 2 {
				most.Store(n)
			}
			sleep(10 * time.Millisecond)
			inFlight.Add(-1)
			clients[client].Store(false)
			r.Accepted = 1
		})
		if most.Load() != 2 {
			t.Errorf("%d calls in flight", most.Load())
		}
		if p := p99(r); p < 700*time.Millisecond || r.Delayed < 400 || r.Late < 400 || r.Totals.Calls != r.Latency.TotalCount() {
			t.Errorf("p99 %v, %d found it full, %d missed, %d of %d measured", p, r.Delayed, r.Late, r.Latency.TotalCount(), r.Totals.Calls)
		}
		if got := float64(r.Within.Accepted) / r.Window.Seconds(); got < 195 || got > 200 {
			t.Errorf("%v orders/s were answered within the time", got)
		}
	})
}

func TestWarmupIsNotMeasured(t *testing.T) {
	for _, cfg := range []Config{
		{Rate: 1000, Warmup: time.Second, Duration: 2 * time.Second},
		{Clients: 1, Warmup: time.Second, Duration: 2 * time.Second},
	} {
		t.Run(cfg.Loop(), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				begin, sent := time.Now(), atomic.Int64{}
				r := run(t.Context(), cfg, func(_ context.Context, _ int, r *CallResult) {
					sent.Add(1)
					d := time.Millisecond
					if time.Since(begin) < 990*time.Millisecond {
						d = 2 * time.Millisecond
					}
					sleep(d)
					r.Accepted = 1
				})
				if warm := sent.Load() - r.Totals.Calls; warm < 400 || warm > 1100 || r.Totals.Calls < 1800 {
					t.Errorf("%d of %d calls were measured", r.Totals.Calls, sent.Load())
				}
				if p := durationsOf(r.Latency); (cfg.Loop() == Closed && p.Max > 1100*time.Microsecond) || r.Latency.TotalCount() != r.Totals.Calls {
					t.Errorf("%+v of %d", p, r.Latency.TotalCount())
				}
			})
		})
	}
}

func TestEachOutcomeHasItsHistogram(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := 0
		r := run(t.Context(), Config{Batch: 10, Clients: 1, Duration: 2 * time.Second}, func(_ context.Context, _ int, r *CallResult) {
			n++
			switch n % 4 {
			case 0:
				sleep(time.Millisecond)
				r.Accepted = 10
			case 1:
				sleep(2 * time.Millisecond)
				r.Refused = 10
				r.Reasons["sold_out"]++
			case 2:
				sleep(3 * time.Millisecond)
				r.Failed = 10
				r.Reasons["overloaded"]++
			case 3:
				sleep(4 * time.Millisecond)
				r.Unknown = 10
			}
		})
		most := func(p durations) time.Duration { return p.Max.Truncate(time.Millisecond) }
		if l, f := most(durationsOf(r.Refusals)), most(durationsOf(r.Failures)); l != 2*time.Millisecond || f != 3*time.Millisecond {
			t.Errorf("refusals %v, failures %v", l, f)
		}
		if p := durationsOf(r.Latency); most(p) != 4*time.Millisecond || p.P50.Truncate(time.Millisecond) != time.Millisecond {
			t.Errorf("%+v", p)
		}
		want := Counts{Calls: 400, Accepted: 1000, Refused: 1000, Failed: 1000, Unknown: 1000}
		if r.Totals != want || r.Reasons["sold_out"] != 100 || r.Reasons["overloaded"] != 100 || len(r.Reasons) != 2 {
			t.Errorf("%+v, %v", r.Totals, r.Reasons)
		}
	})
}

func TestClosedLoopBacksOffAfterFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := run(t.Context(), Config{Clients: 2, Duration: time.Second}, func(_ context.Context, _ int, r *CallResult) { r.Failed = 1 })
		if r.Totals.Calls != 200 || durationsOf(r.Failures).Max > time.Millisecond {
			t.Errorf("%+v, %+v", r.Totals, durationsOf(r.Failures))
		}
	})
}

func TestIntervalsCoverAllPhases(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var reported []Interval
		cfg := Config{Rate: 1000, Warmup: 1500 * time.Millisecond, Duration: 2500 * time.Millisecond, OnInterval: func(i Interval) { reported = append(reported, i) }}
		var calls atomic.Int64
		stall := stalling(3900*time.Millisecond, 4200*time.Millisecond)
		r := run(t.Context(), cfg, func(ctx context.Context, client int, r *CallResult) {
			calls.Add(1)
			stall(ctx, client, r)
		})
		var phases []string
		var sum, within int64
		at := -cfg.Warmup
		for _, i := range r.Intervals {
			phases = append(phases, fmt.Sprintf("%s %v", i.Phase, i.Length.Round(time.Millisecond)))
			sum += i.Accepted
			if i.At != at {
				t.Errorf("an interval begins at %v, not %v", i.At, at)
			}
			at += i.Length
			if i.Phase == Measuring {
				within += i.Accepted
			}
		}
		want := "[warm-up 1s warm-up 500ms measured 1s measured 1s measured 500ms draining 201ms]"
		if got := fmt.Sprint(phases); got != want || len(reported) != len(phases) {
			t.Errorf("%s, not %s; reported %d", got, want, len(reported))
		}
		if sum != calls.Load() || within != r.Within.Accepted {
			t.Errorf("%d of %d; %d of %d", sum, calls.Load(), within, r.Within.Accepted)
		}
		if last := r.Intervals[len(r.Intervals)-1]; last.Latency.Max < 200 || r.Intervals[2].Latency.Max > 2 {
			t.Errorf("%+v", last)
		}
	})
}

func TestInterruptLetsCallsFinish(t *testing.T) {
	for _, cfg := range []Config{{Rate: 1000, Clients: 1, Duration: time.Hour}, {Clients: 2, Duration: time.Hour}} {
		t.Run(cfg.Loop(), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
				defer cancel()
				r := run(ctx, cfg, func(ctx context.Context, _ int, r *CallResult) {
					sleep(50 * time.Millisecond)
					if ctx.Err() != nil {
						t.Error("a call in flight was cut off")
					}
					r.Accepted = 1
				})
				if !r.Interrupted || r.Window != 2*time.Second || r.Totals.Calls == 0 {
					t.Errorf("%v, %v, %+v", r.Interrupted, r.Window, r.Totals)
				}
				arrived := r.Totals.Calls + int64(r.Abandoned)
				if cfg.Loop() == Open && (arrived < 1800 || arrived > 2200 || r.Latency.TotalCount() != arrived) {
					t.Errorf("%d arrived, %d were sent, %d measured", arrived, r.Totals.Calls, r.Latency.TotalCount())
				}
			})
		})
	}
}

func TestDrainTimeoutCancelsCalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cfg := Config{Rate: 100, Batch: 2, Clients: 3, Duration: time.Second}
		begin := time.Now()
		r := run(t.Context(), cfg, func(ctx context.Context, _ int, r *CallResult) {
			<-ctx.Done()
			r.Unknown = 2
		})
		if took := time.Since(begin); took != time.Second+drainTimeout {
			t.Errorf("it took %v", took)
		}
		if r.Totals.Unknown != 6 || r.Abandoned < 60 || r.Latency.TotalCount() != 6+int64(r.Abandoned) || p99(r) < drainTimeout {
			t.Errorf("%+v, %d abandoned, p99 %v", r.Totals, r.Abandoned, p99(r))
		}
		if r.Interrupted {
			t.Error("the run is marked as interrupted")
		}
	})
}

func TestCallsBeyondTheBacklogAreCounted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cfg := Config{Rate: 4 * backlogLength, Clients: 1, Duration: time.Second}
		r := run(t.Context(), cfg, func(_ context.Context, _ int, r *CallResult) {
			sleep(time.Millisecond)
			r.Accepted = 1
		})
		arrived := float64(r.Totals.Calls) + float64(r.Abandoned)
		if math.Abs(arrived-cfg.Rate) > 0.02*cfg.Rate || r.Totals.Calls < 1900 || float64(r.Latency.TotalCount()) != arrived {
			t.Errorf("%d sent, %d abandoned, %d measured", r.Totals.Calls, r.Abandoned, r.Latency.TotalCount())
		}
	})
}

func TestBurstSkipsTheWarmup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		begin := time.Now()
		cfg := Config{Rate: 2000, Warmup: time.Second, Duration: 5 * time.Second, Burst: time.Second, Seed: 3}
		r := run(t.Context(), cfg, func(_ context.Context, _ int, r *CallResult) {
			if at := time.Since(begin); at < time.Second || at > 2100*time.Millisecond {
				t.Errorf("a call started at %v", at)
			}
			r.Accepted = 1
		})
		if r.Intervals[0].Calls != 0 || r.Totals.Calls < 1800 || r.Totals.Calls > 2200 {
			t.Errorf("%d in the warm-up, %d then", r.Intervals[0].Calls, r.Totals.Calls)
		}
	})
}

func TestOpenLoopSendsAllCallsInRealTime(t *testing.T) {
	cfg := Config{Rate: 200_000, Batch: 100, Clients: 64, Duration: 300 * time.Millisecond, Seed: 7}
	r := Run(t.Context(), cfg, func(_ context.Context, _ int, r *CallResult) { r.Accepted = 100 })
	if r.Totals.Calls < 450 || r.Totals.Calls > 750 || r.Lag.TotalCount() != r.Totals.Calls || r.Abandoned != 0 {
		t.Errorf("%+v, %d abandoned", r.Totals, r.Abandoned)
	}
	for _, cfg := range []Config{{Clients: 2, Batch: 1}, {Rate: 1, Clients: 2, Batch: 10}} {
		if c := Ceiling(cfg); !(c > 0) {
			t.Errorf("the ceiling of the %s loop is %v orders/s", cfg.Loop(), c)
		}
	}
}

func TestArrivalsArePoisson(t *testing.T) {
	times := func(seed uint64) (all []float64) {
		for at := range arrivals(seed, 1000, 2*time.Second, 12*time.Second) {
			all = append(all, at.Seconds())
		}
		return all
	}
	first := times(1)
	again := times(1)
	other := times(2)
	if fmt.Sprint(first) != fmt.Sprint(again) || fmt.Sprint(first) == fmt.Sprint(other) {
		t.Error("the seed does not decide")
	}
	if n := len(first); n < 9_600 || n > 10_400 || first[0] < 2 || first[n-1] >= 12 {
		t.Fatalf("%d arrivals from %v", len(first), first[0])
	}
	var sum, squares float64
	for i, at := range first[1:] {
		gap := at - first[i]
		sum, squares = sum+gap, squares+gap*gap
	}
	n := float64(len(first) - 1)
	mean := sum / n
	if spread := math.Sqrt(squares/n-mean*mean) / mean; spread < 0.95 || spread > 1.05 {
		t.Errorf("gaps spread by %v of their mean; by 1 in a Poisson process", spread)
	}
}

func TestRecordingDoesNotAllocate(t *testing.T) {
	g := newGenerator(t.Context(), Config{Clients: 1, Duration: time.Hour}, func(_ context.Context, _ int, r *CallResult) {
		r.Refused = 1
		r.Reasons["sold_out"]++
	})
	if n := testing.AllocsPerRun(1000, func() { g.invoke(0, 0, 0) }); n != 0 {
		t.Errorf("%v allocations per call", n)
	}
}
