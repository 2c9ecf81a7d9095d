package bench

import (
	"cmp"
	"fmt"
	"io"
	"maps"
	"math"
	"slices"
	"strings"
	"sync"
	"text/tabwriter"
	"time"

	"holdfast/bench/format"
	"holdfast/bench/load"
)

// Summary returns the result as rows of a label and a text.
func (r *Result) Summary() (rows [][]string) {
	add := func(label, format string, args ...any) {
		rows = append(rows, []string{label, fmt.Sprintf(format, args...)})
	}
	add("scenario", "%s, %s, %s per call, seed %d", r.Scenario, format.Plural(r.SKUs, "SKU"), format.Plural(r.Batch, "order"), r.Seed)
	add("loop", "%s", r.loopText())
	add("target", "%s, %s, %s, %s%s%s", r.Target, format.Plural(r.Nodes, "node"), format.Plural(r.About.Replicas, "replica"),
		r.About.Durability, format.When(r.About.Version != "", ", version "+r.About.Version), format.When(r.Sink != "", ", sink "+r.Sink))
	add("measured", "%.1f s after %.1f s of warm-up%s", r.DurationS, r.WarmupS, format.When(r.Interrupted, "; INTERRUPTED"))
	add("accepted", "%s orders/s (%s)", format.Number(r.AcceptedPerS), format.Commas(r.Accepted))
	add("  latency", "%s", formatPercentiles(r.Latency))
	add("refused", "%s orders/s (%s)", format.Number(r.RefusedPerS), format.Commas(r.Refused))
	if r.Refused > 0 {
		add("  latency", "%s", formatPercentiles(r.RefusedLatency))
	}
	add("errors", "%s not executed, %s with an unknown outcome", format.Commas(r.Errors), format.Commas(r.Unknown))
	if r.FailedLatency.Max > 0 {
		add("  latency", "%s", formatPercentiles(r.FailedLatency))
	}
	if len(r.Reasons) > 0 {
		add("reasons", "%s%s", formatReasons(r.Reasons), format.When(r.Rehearsal == nil, " (including the warm-up)"))
	}
	if q := r.Queue; q != nil {
		add("queue", "%s joined (%s/s), %s polls, %s active", format.Commas(q.Joined), format.Number(q.JoinsPerS),
			format.Commas(q.Polls), format.Commas(q.Activated))
		add("  stock", "90 %% taken after %.1f s, idle for at most %.1f s, %s units unsold", q.NinetyS, q.LongestIdleS, format.Commas(q.Unsold))
	}
	r.Allocation.summarize(add)
	for _, g := range r.Gaps {
		add("leader lost", "at %.1f s; no order accepted for %.0f ms", g.AtS, g.GapMS)
	}
	if r.CatchUpS > 0 {
		add("database", "caught up %.1f s after the load%s", r.CatchUpS,
			format.When(r.Allocation == nil, "; "+format.Number(r.StoredPerS())+" orders/s including that time"))
	}
	if r.Cost != (Cost{}) {
		add("per request", "%s", r.Cost.Text())
	}
	if r.FeedGaps != nil {
		add("change feed", "%s", format.Plural(*r.FeedGaps, "gap"))
	}
	if r.Loop == load.Open {
		add("late", "%s calls by more than 1ms, %s calls found all clients busy, %s orders never sent",
			format.Commas(r.Late), format.Commas(r.Delayed), format.Commas(r.Abandoned))
		add("  lag", "%s", formatPercentiles(r.Lag))
	}
	if r.Rehearsal == nil {
		add("generator", "at most %s orders/s", format.Number(r.CeilingPerS))
		add("fsync", "4 KiB, before the run: p50 %s, p99 %s, max %s", format.MS(r.Fsync.P50), format.MS(r.Fsync.P99),
			format.MS(r.FsyncSlowest))
	}
	add("machine", "%s", r.Machine.Text(r.Commit))
	if r.Rehearsal == nil || r.Rehearsal.audited {
		add("audit", "%s: %v; %s orders checked%s", format.PassOrFail(r.Audit.Passed()), r.Audit, format.Commas(r.Audited),
			format.When(r.Stored > 0, ", "+format.Commas(r.Stored)+" in storage"))
	}
	r.Rehearsal.summarize(add)
	for _, t := range r.Thresholds {
		add("threshold", "%s %s (%.6g)", format.PassOrFail(t.Passed), t.Text, t.Value)
	}
	return rows
}

func (r *Result) loopText() string {
	if r.Rehearsal != nil {
		return r.Rehearsal.load
	}
	if r.Scenario == queue {
		return "visitors poll and order through " + format.Plural(r.Clients, "client")
	}
	if r.Scenario == dispatch {
		return "closed loop: " + format.Plural(r.Clients, "job") + " at once; latency is from a job's creation to its closing"
	}
	if r.Rate > 0 {
		return fmt.Sprintf("open loop: %s orders/s, at most %d calls in flight, latency from the scheduled start",
			format.Number(r.Rate), r.MaxOutstanding)
	}
	return "closed loop: " + format.Plural(r.Clients, "client")
}

// Diff compares the result with an earlier result, as a text table.
func (r *Result) Diff(base *Result) string {
	const tolerance = 0.10 // the noise of a shared machine
	const (
		higher  = 1
		neither = 0
		lower   = -1
	)
	var b strings.Builder
	if notes := r.differentConditions(base); len(notes) > 0 {
		fmt.Fprintf(&b, "NOT COMPARABLE with the baseline:\n  %s\n", strings.Join(notes, "\n  "))
	}
	w := tabwriter.NewWriter(&b, 0, 0, 2, ' ', 0)
	worse := 0
	fmt.Fprintln(w, "metric\tunit\tbaseline\tthis run\tratio\t")
	row := func(name, unit string, before, now float64, better int) {
		var verdict string
		switch {
		case before == 0 && now == 0:
			return
		case better == neither:
		case math.Abs(now-before) <= tolerance*before:
			verdict = "same"
		case cmp.Compare(now, before) == better:
			verdict = "better"
		default:
			verdict = "worse"
			worse++
		}
		fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%s\t%s\n", name, unit, format.Number(before), format.Number(now),
			format.Number(now/before), verdict)
	}
	percentiles := func(name string, before, now load.Percentiles) {
		row(name+" p50", "ms", before.P50, now.P50, lower)
		row(name+" p90", "ms", before.P90, now.P90, lower)
		row(name+" p99", "ms", before.P99, now.P99, lower)
		row(name+" p99.9", "ms", before.P999, now.P999, lower)
		row(name+" max", "ms", before.Max, now.Max, lower)
	}
	row("accepted", "orders/s", base.AcceptedPerS, r.AcceptedPerS, higher)
	row("refused", "orders/s", base.RefusedPerS, r.RefusedPerS, higher)
	percentiles("latency", base.Latency, r.Latency)
	percentiles("refusals", base.RefusedLatency, r.RefusedLatency)
	row("errors", "orders/s", base.perSecond(base.Errors), r.perSecond(r.Errors), lower)
	row("unknown", "orders/s", base.perSecond(base.Unknown), r.perSecond(r.Unknown), lower)
	row("longest gap", "ms", base.longestGap(), r.longestGap(), lower)
	row("fsync p50", "ms", base.Fsync.P50, r.Fsync.P50, neither)
	row("fsync p99", "ms", base.Fsync.P99, r.Fsync.P99, neither)
	_ = w.Flush() // writes to memory
	fmt.Fprintf(&b, "%d worse; within %.0f %% counts as the same\n", worse, 100*tolerance)
	return b.String()
}

func (r *Result) longestGap() (ms float64) {
	for _, g := range r.Gaps {
		ms = max(ms, g.GapMS)
	}
	return ms
}

func (r *Result) differentConditions(base *Result) (notes []string) {
	compare := func(name string, before, now any) {
		if before != now {
			notes = append(notes, fmt.Sprintf("%s: %#v in the baseline, %#v in this run", name, before, now))
		}
	}
	compare("scenario", base.Scenario, r.Scenario)
	compare("target", base.Target, r.Target)
	compare("nodes", base.Nodes, r.Nodes)
	compare("loop", base.loopText(), r.loopText())
	compare("batch", base.Batch, r.Batch)
	compare("SKUs", base.SKUs, r.SKUs)
	compare("skew", base.Skew, r.Skew)
	compare("shards", base.Shards, r.Shards)
	compare("sink", base.Sink, r.Sink)
	compare("durability", base.About.Durability, r.About.Durability)
	compare("replicas", base.About.Replicas, r.About.Replicas)
	compare("machine", fmt.Sprint(base.Machine), fmt.Sprint(r.Machine))
	if max(base.Fsync.P50, r.Fsync.P50) > 1.5*min(base.Fsync.P50, r.Fsync.P50) {
		compare("fsync in ms", base.Fsync.P50, r.Fsync.P50)
	}
	if !base.Audit.Passed() {
		notes = append(notes, "the baseline failed its audit")
	}
	if !r.Audit.Passed() {
		notes = append(notes, "this run failed its audit")
	}
	return notes
}

// Progress prints the progress of a run. A terminal shows the latest interval as a bar, and any
// other output gets one line per interval. A nil Progress prints nothing.
type Progress struct {
	columns int // 0 if the output is not a terminal
	start   time.Time

	mu      sync.Mutex
	out     io.Writer
	showing bool // the current line is the bar
}

// NewProgress returns a Progress for a terminal of the given width, or for a file if columns is 0.
func NewProgress(out io.Writer, columns int) *Progress {
	return &Progress{out: out, columns: columns, start: time.Now()}
}

// Printf prints one line, which replaces the bar.
func (p *Progress) Printf(format string, args ...any) {
	if p != nil {
		p.write(fmt.Sprintf(format, args...), false)
	}
}

func (p *Progress) write(text string, bar bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	line := fmt.Sprintf("%6.1fs  %s\n", time.Since(p.start).Seconds(), text)
	if bar {
		line = line[:min(len(line), p.columns)-1] // a wrapped line could not be erased
	}
	fmt.Fprint(p.out, format.When(p.showing, "\r\x1b[K")+line)
	p.showing = bar
}

func (p *Progress) interval(i load.Interval, total time.Duration) {
	shortDrain := i.Phase == load.Draining && i.Length < 100*time.Millisecond
	if p == nil || shortDrain {
		return
	}
	rate := func(n int64) string { return format.Number(math.Round(float64(n) / i.Length.Seconds())) }
	text := fmt.Sprintf("%-8s %9s accepted/s  p50 %-8s p99 %-8s max %-8s", i.Phase, rate(i.Accepted),
		format.MS(i.Latency.P50), format.MS(i.Latency.P99), format.MS(i.Latency.Max))
	text += format.When(i.Refused > 0, "  "+rate(i.Refused)+" refused/s p99 "+format.MS(i.Refusals.P99))
	text += format.When(i.Failed > 0, "  "+format.Commas(i.Failed)+" errors")
	text += format.When(i.Unknown > 0, "  "+format.Commas(i.Unknown)+" unknown")
	if p.columns > 0 {
		const width = 20
		left := int(width * i.Left / total)
		text = "[" + strings.Repeat("#", width-left) + strings.Repeat(".", left) + "] " + text
	}
	p.write(strings.TrimSpace(text), p.columns > 0)
}

func formatPercentiles(p load.Percentiles) string {
	return fmt.Sprintf("p50 %s  p90 %s  p99 %s  p99.9 %s  max %s",
		format.MS(p.P50), format.MS(p.P90), format.MS(p.P99), format.MS(p.P999), format.MS(p.Max))
}

// formatReasons lists the most frequent reason first.
func formatReasons(counts map[string]int64) string {
	reasons := slices.SortedFunc(maps.Keys(counts), func(a, b string) int {
		return cmp.Or(cmp.Compare(counts[b], counts[a]), cmp.Compare(a, b))
	})
	for i, reason := range reasons {
		reasons[i] += " " + format.Commas(counts[reason])
	}
	return strings.Join(reasons, ", ")
}

// Text describes the machine and the measured commit in one line.
func (m Machine) Text(commit string) string {
	hash, dirty := strings.CutSuffix(commit, "-dirty")
	return fmt.Sprintf("%s, %d cores, %s, %s, commit %.12s%s", m.CPU, m.Cores, m.OS, m.Go, hash, format.When(dirty, "-dirty"))
}
