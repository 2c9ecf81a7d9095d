// Package historytest checks that the calls of concurrent clients are linearizable, per SKU.
//
// A [Recorder] records calls with their start and end times. [Check] uses porcupine to search for a
// sequential order that a model of the SKU accepts. Unlike the check of the final state in package
// sale, this also finds stale reads and wrong refusals.
//
// The model assumes one recording process and a new SKU without expiry, returns, adjustments or
// freezes. A refused key may be reused only if an earlier call with it had no reply.
package historytest

import (
	"cmp"
	"errors"
	"fmt"
	"hash/maphash"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/anishathalye/porcupine"
)

// Kind is the type of a call.
type Kind string

// The calls that the model supports.
const (
	Place       Kind = "place"
	Confirm     Kind = "confirm"
	Cancel      Kind = "cancel"
	ReadOrder   Kind = "read order"
	ReadOutcome Kind = "read outcome"
	Fence       Kind = "fence"
	ReadSKU     Kind = "read SKU"
)

// IsRead reports whether the call has no effect.
func (k Kind) IsRead() bool { return k == ReadOrder || k == ReadOutcome || k == ReadSKU }

// Unknown is the code of a call without a reply. The call may take effect at any later time.
const Unknown = "unknown"

// Op is one call. A history omits calls that were not executed and reads without a reply.
type Op struct {
	Kind   Kind
	Caller int
	// SKU may be empty if OrderID is set.
	SKU string
	// Key is set for Place, ReadOutcome and Fence; User and Qty only for Place.
	Key, User string
	Qty       int64
	// OrderID is set for Confirm, Cancel and ReadOrder; Payment only for Confirm.
	OrderID, Payment string
	// Call and Return are nanoseconds since the start of the recording.
	Call, Return int64
	Result       Result
}

// Result is the reply to a call. Fields that do not apply are zero.
type Result struct {
	// Code is "" for success, a refusal code, or Unknown.
	Code     string
	Replayed bool
	// State is the order's state, or Fenced.
	OrderID, State, Payment string
	// Version is the log index of the last change of the order or counters, or 0 if unknown.
	Version uint64
	// The SKU's counters, or the details of a refusal.
	Stock, Available, Held, Sold, Used int64
}

func (a *Result) unknown() bool { return a.Code == Unknown }

// String shows the call as a line of a report.
func (o *Op) String() string {
	return fmt.Sprintf("%9.3f to %9.3f ms, caller %d: %s %s key %s user %s qty %d order %s payment %s -> %+v",
		float64(o.Call)/1e6, float64(o.Return)/1e6, o.Caller, o.Kind, o.SKU,
		o.Key, o.User, o.Qty, o.OrderID, o.Payment, o.Result)
}

var (
	// ErrNotLinearizable means that no sequential order of the calls explains the results.
	ErrNotLinearizable = errors.New("historytest: the history is not linearizable")
	// ErrTooLong means that the search timed out.
	ErrTooLong = errors.New("historytest: the search took too long")
	// ErrMode means that the model does not support the SKU's mode.
	ErrMode = errors.New("historytest: unsupported mode")
)

// Check searches for a linearization of one SKU's calls. An ErrNotLinearizable shows where the
// longest attempt got stuck.
func Check(spec Spec, ops []Op, timeout time.Duration) error {
	if spec.Mode != "" && spec.Mode != "hold" && spec.Mode != "on_order" {
		return fmt.Errorf("%w %q of %s", ErrMode, spec.Mode, spec.SKU)
	}
	steps, keys := prepare(ops)
	all := collectEvidence(steps, keys)
	steps = narrow(withoutRepeats(steps), all)
	r := &rules{Spec: spec, seed: maphash.MakeSeed(), changes: newChangeIndexes(all, spec.Mode != "on_order")}
	history := make([]porcupine.Operation, len(steps))
	for i, p := range steps {
		history[i] = porcupine.Operation{ClientId: p.Caller, Input: p, Call: p.Call, Return: p.Return}
		if p.Return != Never {
			r.bounded++
		}
	}
	model := r.model()
	switch porcupine.CheckOperationsTimeout(model, history, timeout) {
	case porcupine.Ok:
		return nil
	case porcupine.Illegal:
		_, found := porcupine.CheckOperationsVerbose(model, history, timeout)
		return fmt.Errorf("%w: %s, %d calls: %s", ErrNotLinearizable, spec.SKU, len(ops),
			stuck(steps, found.PartialLinearizationsOperations()))
	}
	return fmt.Errorf("%w: %s, %d calls, %v", ErrTooLong, spec.SKU, len(ops), timeout)
}

// prepare copies the calls into steps, numbers keys and users, and maps order IDs to keys.
func prepare(ops []Op) (steps []*step, keys int) {
	number := make(map[string]int)
	user := make(map[string]int)
	numberOf := func(in map[string]int, name string) int {
		if _, ok := in[name]; !ok {
			in[name] = len(in)
		}
		return in[name]
	}
	keyOf := make(map[string]string)
	idOf := make(map[string]string)
	for i := range ops {
		if o := &ops[i]; o.Key != "" && o.Result.OrderID != "" {
			keyOf[o.Result.OrderID] = o.Key
			idOf[o.Key] = cmp.Or(idOf[o.Key], o.Result.OrderID)
		}
	}
	unanswered := make(map[string]int64) // by key, the earliest call
	for i := range ops {
		o := ops[i]
		p := &step{Op: &o}
		if o.Kind != ReadSKU {
			key := cmp.Or(o.Key, keyOf[o.OrderID], "order "+o.OrderID)
			p.key = numberOf(number, key)
			p.id = idOf[key]
		}
		if o.Kind == Place {
			p.user = numberOf(user, o.User)
			if first, ok := unanswered[o.Key]; o.Result.unknown() && (!ok || o.Call < first) {
				unanswered[o.Key] = o.Call
			}
		}
		steps = append(steps, p)
	}
	for _, p := range steps {
		if first, ok := unanswered[p.Key]; ok && p.Kind == Place {
			p.retried = first < p.Call
		}
	}
	return steps, len(number) + 1
}

// stuck formats the end of the longest linearization and the first calls that could not follow.
func stuck(steps []*step, attempts [][][]porcupine.Operation) string {
	var longest []porcupine.Operation
	for _, a := range slices.Concat(attempts...) {
		if len(a) > len(longest) {
			longest = a
		}
	}
	const shown = 8
	var text strings.Builder
	explained := make(map[*step]bool, len(longest))
	for i := range longest {
		p := longest[i].Input.(*step)
		explained[p] = true
		if i >= len(longest)-shown {
			fmt.Fprintf(&text, "\n  explained: %s", p)
		}
	}
	rest := slices.DeleteFunc(slices.Clone(steps), func(p *step) bool { return explained[p] })
	slices.SortFunc(rest, func(a, b *step) int { return cmp.Compare(a.Return, b.Return) })
	for _, p := range rest[:min(len(rest), shown)] {
		fmt.Fprintf(&text, "\n  not:       %s", p)
	}
	return fmt.Sprintf("%d are explained, %d are not%s", len(longest), len(rest), text.String())
}

// Never is the Return time of a call without a reply.
const Never = math.MaxInt64

// evidence collects the evidence about one key. The first four fields are the earliest Return of a
// call that observed that fact, or Never.
type evidence struct {
	exists, fenced, cancelled, paid int64
	payment                         string
	// placedAt and settledAt are log indexes, or 0 if unknown.
	placedAt, settledAt uint64
	// unseen and held are the latest Call that found no order, and a held order.
	unseen, held int64
}

func collectEvidence(steps []*step, keys int) []evidence {
	all := make([]evidence, keys)
	for i := range all {
		all[i] = evidence{exists: Never, fenced: Never, cancelled: Never, paid: Never}
	}
	for _, p := range steps {
		if p.Kind != ReadSKU && !p.Result.unknown() {
			all[p.key].observe(p)
		}
	}
	return all
}

// withoutRepeats keeps only the earliest of equal calls without a reply. At most one of them has
// an effect, and the earliest can have it whenever another can.
func withoutRepeats(steps []*step) []*step {
	type request struct {
		kind      Kind
		key, user int
		qty       int64
		payment   string
	}
	requestOf := func(p *step) request { return request{p.Kind, p.key, p.user, p.Qty, p.Payment} }
	earliest := make(map[request]*step)
	for _, p := range steps {
		first := earliest[requestOf(p)]
		if p.Result.unknown() && (first == nil || p.Call < first.Call) {
			earliest[requestOf(p)] = p
		}
	}
	return slices.DeleteFunc(steps, func(p *step) bool {
		return p.Result.unknown() && earliest[requestOf(p)] != p
	})
}

// narrow shrinks the intervals of calls without a reply, which the search would otherwise try at
// every point. No linearization is lost, because all effects are permanent: an observed effect
// happened before the observation, and rules out conflicting effects at all times.
func narrow(steps []*step, all []evidence) []*step {
	for _, p := range steps {
		if p.Kind != ReadSKU {
			p.at = all[p.key].effect(p)
		}
	}
	return slices.DeleteFunc(steps, func(p *step) bool {
		return p.Result.unknown() && !all[p.key].narrow(p)
	})
}

// effect returns the log index of a call's effect, if it had one.
func (k *evidence) effect(p *step) uint64 {
	switch {
	case p.Kind == Place:
		return k.placedAt
	case p.Kind == Confirm && k.paid != Never && k.payment == p.Payment, p.Kind == Cancel && k.cancelled != Never:
		return k.settledAt
	}
	return 0
}

func (k *evidence) observe(p *step) {
	a := &p.Result
	switch {
	case a.State == Fenced || a.Code == "fenced":
		k.fenced = min(k.fenced, p.Return)
		return
	case a.Code == "outcome_not_seen":
		k.unseen = max(k.unseen, p.Call)
		return
	case a.Code == "order_not_found", p.Kind == Place && a.Code != "":
		return
	}
	k.exists = min(k.exists, p.Return)
	if p.Kind != ReadOrder && p.Kind != Confirm && p.Kind != Cancel {
		k.placedAt = max(k.placedAt, a.Version) // these calls show the order as placed
		return
	}
	switch {
	case a.State == "cancelled":
		k.cancelled = min(k.cancelled, p.Return)
	case a.State == "confirmed" && a.Payment != "":
		k.paid = min(k.paid, p.Return)
		k.payment = a.Payment
	default:
		if a.State == "held" {
			k.held = max(k.held, p.Call)
		}
		k.placedAt = max(k.placedAt, a.Version)
		return
	}
	k.settledAt = max(k.settledAt, a.Version)
}

// narrow shrinks the interval of p, and returns false if p cannot have had an effect.
func (k *evidence) narrow(p *step) bool {
	seen := int64(Never)
	later := int64(0)
	excluded := false
	switch p.Kind {
	case Place:
		seen = k.exists
		later = k.unseen
		excluded = k.fenced != Never
	case Fence:
		seen = k.fenced
		later = k.unseen
		excluded = k.exists != Never
	case Cancel:
		seen = k.cancelled
		later = k.held
		excluded = k.paid != Never
	case Confirm:
		later = k.held
		excluded = k.cancelled != Never
		if k.payment == p.Payment {
			seen = k.paid
		} else if k.paid != Never {
			excluded = true
		}
	}
	if seen != Never {
		p.Return = max(p.Call, seen)
		return true
	}
	p.Call = max(p.Call, later)
	return !excluded
}
