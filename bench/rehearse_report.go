package bench

import (
	"cmp"
	"errors"
	"fmt"
	"html/template"
	"io"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"holdfast/bench/chart"
	"holdfast/bench/format"
	"holdfast/bench/load"
)

// The values of RehearsalVerdict.Kind, which are also classes in the report's style sheet.
const (
	verdictHeld     = "held"
	verdictUnproven = "unproven"
	verdictFailed   = "failed"
)

// RehearsalVerdict states whether the cluster held the load.
type RehearsalVerdict struct {
	Kind, Headline string
	Reasons        []string
}

// rehearsalTotals are sums over all steps.
type rehearsalTotals struct {
	planned, unserved       int64 // orders
	updates, failedUpdates  int64
	lateUpdates             int64
	p99MS, realP99MS        float64
	realSeconds, badSeconds int
}

// tooManyUnserved reports whether at least 1 % of the planned orders were not served.
func (t rehearsalTotals) tooManyUnserved() bool { return t.unserved > 0 && 100*t.unserved >= t.planned }

func (t rehearsalTotals) unservedText() string {
	return shareOf(t.unserved, t.planned) + " orders were shed, failed or not sent"
}

func (r *Result) rehearsalTotals() (t rehearsalTotals) {
	h := r.Rehearsal
	for _, s := range h.steps {
		t.planned += s.plan.orders()
		t.lateUpdates += s.lateUpdates.Load()
		t.updates += s.updates.Load()
		t.failedUpdates += s.failedUpdates.Load()
	}
	t.unserved = t.planned - r.Accepted - r.Refused
	t.p99MS = max(r.Latency.P99, r.RefusedLatency.P99)
	for _, s := range h.guard.seconds {
		t.realP99MS = max(t.realP99MS, s.p99MS)
		if s != (realSecond{}) {
			t.realSeconds++
		}
		if h.guard.isBad(s) {
			t.badSeconds++
		}
	}
	return t
}

// RehearsalVerdict judges a result of Rehearse. Apart from a ramp, which is meant to reach the
// limit, the cluster held only if it served every planned request.
func (r *Result) RehearsalVerdict() (v RehearsalVerdict) {
	h := r.Rehearsal
	t := r.rehearsalTotals()
	v.Kind, v.Headline = r.headline(t)
	add := func(applies bool, format string, args ...any) {
		if applies {
			text := fmt.Sprintf(format, args...)
			v.Reasons = append(v.Reasons, strings.ToUpper(text[:1])+strings.TrimSuffix(text[1:], ".")+".")
		}
	}
	failures := maps.Clone(r.Reasons)
	maps.DeleteFunc(failures, func(code string, _ int64) bool { return strings.HasPrefix(code, "sold_out") || code == "not_sent" })
	shed := failures["overloaded"] + failures["degraded"]
	delete(failures, "overloaded")
	delete(failures, "degraded")

	add(h.cause != "", "%s", h.cause)
	add(h.incomplete != nil, "%v", h.incomplete)
	add(v.Kind != verdictHeld && t.planned > 0, "the load was %s", h.load)
	add(t.planned > 0, "%s planned orders were served: %s accepted and %s refused as sold out, with a p99 of %s",
		shareOf(t.planned-t.unserved, t.planned), format.Commas(r.Accepted), format.Commas(r.Refused), format.MS(t.p99MS))
	add(shed > 0, "%s orders were shed. Shadow traffic is shed before real traffic, so the real limit may be higher", format.Commas(shed))
	add(len(failures) > 0, "orders failed: %s", formatReasons(failures))
	add(r.Unknown > 0, "%s orders got no definite response", format.Commas(r.Unknown))
	add(t.planned > h.Sent, "%s orders were never sent", format.Commas(t.planned-h.Sent))
	add(t.failedUpdates > 0, "%s payments and cancellations failed or were never sent", shareOf(t.failedUpdates, t.updates))
	add(t.lateUpdates > 0, "%s payments and cancellations arrived after the order had expired", shareOf(t.lateUpdates, t.updates))
	add(r.Delayed > 0, "%s calls waited for --max-outstanding, which counts as latency", format.Commas(r.Delayed))
	add((v.Kind != verdictHeld || h.cfg.Ramp) && r.Delayed == 0 && r.Lag.P99 > t.p99MS/4 && t.p99MS > 0,
		"the generator started calls late (p99 %s), so its machine may be the limit", format.MS(r.Lag.P99))
	add(h.cfg.Replay == nil && r.Refused > r.Accepted, "most orders were refusals, which cost less; raise --stock to measure sales")
	for _, threshold := range r.Thresholds {
		add(!threshold.Passed, "the threshold %s was missed with %.6g", threshold.Text, threshold.Value)
	}
	add(t.realSeconds == 0, "the guard saw no real traffic, so the effect on real buyers is unknown")
	add(t.realSeconds > 0, "real traffic had a p99 of at most %s; it was above %v or overloaded in %d of %s",
		format.MS(t.realP99MS), h.cfg.GuardP99, t.badSeconds, format.Plural(t.realSeconds, "second"))
	add(h.audited && r.Audit.Passed(), "the audit passed")
	add(true, "the database and the change feed were not loaded, so the rates are upper bounds")
	return v
}

func (r *Result) headline(t rehearsalTotals) (kind, text string) {
	switch h := r.Rehearsal; {
	case errors.Is(r.Err(), ErrAudit):
		return verdictFailed, "The audit failed, so the figures are invalid"
	case h.Stopped == stoppedGuard:
		return verdictFailed, "The cluster did not hold: the guard stopped the load"
	case h.Stopped == stoppedInterrupted:
		return verdictUnproven, "Not proven: the rehearsal was interrupted"
	case h.incomplete != nil:
		return verdictUnproven, "Not proven: the rehearsal ended with an error"
	case !h.cfg.generates():
		return verdictUnproven, "The guard did not stop the run; your load test has the result"
	case h.cfg.Ramp && h.MaxRate == 0:
		return verdictFailed, "The cluster did not hold the first step of the ramp"
	case slices.ContainsFunc(r.Thresholds, func(t ThresholdResult) bool { return !t.Passed }):
		return verdictFailed, "The cluster did not hold: a threshold was missed"
	case h.cfg.Ramp:
		return verdictHeld, "The cluster held up to " + format.Number(h.MaxRate) + " orders/s"
	case t.tooManyUnserved():
		return verdictFailed, "The cluster did not hold: " + t.unservedText()
	case t.unserved+t.failedUpdates > 0:
		return verdictUnproven, "Not proven: " + shareOf(t.unserved+t.failedUpdates, t.planned+t.updates) + " requests were shed, failed or not sent"
	case t.p99MS > load.Milliseconds(h.cfg.GuardP99):
		return verdictUnproven, fmt.Sprintf("Not proven: all orders were served, but their p99 of %s is above %v", format.MS(t.p99MS), h.cfg.GuardP99)
	case t.badSeconds > 0:
		return verdictUnproven, "Not proven: all orders were served, but real traffic suffered for " + format.Plural(t.badSeconds, "second")
	}
	return verdictHeld, "The cluster held " + r.Rehearsal.load
}

// summarize adds rows to Result.Summary. h may be nil.
func (h *Rehearsal) summarize(add func(label, format string, args ...any)) {
	if h == nil {
		return
	}
	add("rehearsal", "%s orders sent; stopped: %s%s", format.Commas(h.Sent), h.Stopped, format.When(!h.audited, "; no audit"))
	if !h.cfg.Ramp {
		return
	}
	for i, s := range h.steps {
		add(fmt.Sprintf("  step %d", i+1), "%s %s orders/s, p99 %s, %s failed",
			cmp.Or(format.When(s.rate <= h.MaxRate, "PASS"), "STOP"), format.Number(s.rate), format.MS(s.p99MS), format.Commas(s.failed))
	}
}

// panels returns the three plots. The time axis omits the pauses between the steps of a ramp.
func (h *Rehearsal) panels() []chart.Panel {
	orders := []chart.Line{{Name: "offered"}, {Name: "accepted"}, {Name: "refused"}, {Name: "shed or failed"}}
	p99 := []chart.Line{{Name: "shadow"}, {Name: "real"}}
	units := []chart.Line{{Name: "available"}, {Name: "held"}, {Name: "sold"}}
	for _, s := range h.steps {
		add := func(lines []chart.Line, at time.Duration, values ...float64) {
			for i, value := range values {
				lines[i].Add(seconds(s.offset+min(max(at, 0), s.window)), value)
			}
		}
		for _, i := range s.intervals {
			// The last interval can be so short that its rate is noise.
			shortEnd := i.At > 0 && i.Length < time.Second/4
			if i.Phase != load.Measuring || shortEnd {
				continue
			}
			length := i.Length.Seconds()
			offered := s.plan.offered(i.At, min(i.At+i.Length, s.window))
			for _, at := range []time.Duration{i.At, i.At + i.Length} {
				add(orders, at, offered/length, float64(i.Accepted)/length, float64(i.Refused)/length, float64(i.Failed+i.Unknown)/length)
				add(p99, at, gapIfZero(max(i.Latency.P99, i.Refusals.P99)))
			}
		}
		for i, second := range h.guard.seconds {
			if end := h.guard.endOf(i).Sub(s.started); end > 0 && end-time.Second < s.window {
				add(p99[1:], end-time.Second, gapIfZero(second.p99MS))
				add(p99[1:], end, gapIfZero(second.p99MS))
			}
		}
		for _, u := range s.units {
			add(units, u.at, float64(u.available), float64(u.held), float64(u.sold))
		}
		// A gap separates the steps, and gives all plots the same time axis.
		for _, lines := range [][]chart.Line{orders, p99, units} {
			add(lines, s.window, slices.Repeat([]float64{math.NaN()}, len(lines))...)
		}
	}
	return []chart.Panel{
		{Title: "Shadow orders per second", Lines: orders}, {Title: "p99 latency in ms", Lines: p99}, {Title: "Stock of the clones", Lines: units},
	}
}

// WriteRehearsalHTML writes the self-contained report of a result of Rehearse.
func (r *Result) WriteRehearsalHTML(w io.Writer) error {
	var plots []template.HTML
	for _, p := range r.Rehearsal.panels() {
		svg, err := chart.OverTime(p.Title+" over time", p)
		if err != nil {
			return err
		}
		plots = append(plots, template.HTML(svg)) // Package chart escapes all text.
	}
	return writePage(w, "rehearsal", "", map[string]any{
		"Result": r, "Verdict": r.RehearsalVerdict(), "Plots": plots, "Summary": r.Summary(),
	})
}
