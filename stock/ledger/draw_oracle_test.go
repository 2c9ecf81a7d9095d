package ledger_test

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"
	"testing"

	"holdfast/internal/testkit/longtest"
	"holdfast/stock"
	"holdfast/stock/ledger"
	"holdfast/stock/stocktest"
)

// Entries, draws, waves and timed deletions match an oracle that sorts a list, in combination with
// all other commands, and also after a snapshot.
func TestAllocation(t *testing.T) {
	t.Parallel()
	n := uint64(cmp.Or(*sequences, longtest.Or(500, 60)))
	reached := map[string]int{}
	for seed := *from; seed < *from+n; seed++ {
		steps := stocktest.RandomAllocations(seed, 150)
		diff := auditAllocation(t, steps, reached)
		if diff == "" && (seed%5 == 0 || n == 1) {
			diff, _, _ = compareWithOracle(steps, true, 25)
		}
		if diff != "" {
			t.Fatalf("seed %d: %s\nrun it alone: go test ./stock/ledger -run 'TestAllocation$' -args -sequences 1 -from %d", seed, diff, seed)
		}
	}
	checkReached(t, allocationSituations, reached, n >= 300)
}

func TestAllocationSurvivesPromotion(t *testing.T) {
	t.Parallel()
	checkPlacement(t, 40, stocktest.RandomAllocations)
}

// allocationSituations has the codes of outcomes, and the names that allocationAudit.count gives.
var allocationSituations = map[string]string{
	"Place": "entered entries_waiting wave_sold_out not_started qty_above_max limit_exceeded too_many_unpaid overloaded " +
		"invalid_value idempotency_key_reused replayed_after_win refused_by_admission refused_by_follower",
	"BeginPlace": "entries_waiting invalid_value",
	"Prepare":    "entries_waiting",
	"Confirm":    "invalid_state payment_refused",
	"Pay":        "not_won sold_out_despite_units",
	"SubmitDraw": "ok invalid_state",
	"GetDraw":    "entering sealed drawn called_off draw_expired",
	"Update":     "invalid_value",
	"Upsert":     "ok sku_exists invalid_value",
	"Create":     "invalid_value",
	"Delete":     "timed sku_in_use",
	"EraseUser":  "with_entries",
	"Expire":     "wins_after_closing loses_after_extension",
	"event":      "order.entered order.lost sku.drawn wave.opened",
}

// allocationAudit applies a sequence to a book and to the oracle.
type allocationAudit struct {
	t       *testing.T
	book    *ledger.Book
	oracle  *stocktest.Oracle
	reached map[string]int
	// announced and secrets are indexed by SKU number. secrets has the seeds before their draw.
	announced map[uint32][]string
	secrets   map[uint32]stock.Hash
}

// auditAllocation returns the first difference or broken promise, or "".
func auditAllocation(t *testing.T, steps []stocktest.Step, reached map[string]int) string {
	a := &allocationAudit{t, ledger.NewBook(), stocktest.NewOracle(), reached, map[uint32][]string{}, map[uint32]stock.Hash{}}
	a.book.RecordEvents()
	for i, s := range steps {
		why := a.apply(s)
		if why == "" && (i%10 == 9 || *sequences == 1) {
			why = compareState(a.oracle, a.book)
		}
		if why != "" {
			return fmt.Sprintf("step %d, %v: %s", i, s, why)
		}
	}
	return ""
}

func (a *allocationAudit) apply(s stocktest.Step) string {
	at := a.book.Begin(ledger.Header{Clock: s.At.Now}, s.At.Index)
	l := a.book.Owner(s.Command).Ledger
	var atLeader, atFollower stock.Outcome
	due := hasDueVariant(l, at.Now)
	if c, ok := s.Command.(*ledger.Place); ok && l != nil {
		_, atLeader = new(ledger.Admission).Admit(l, at.Now, &ledger.Flight{Req: c})
		atFollower, _ = l.DecideAtFollower(c, at.Now)
	}
	got := a.book.Apply(at, s.Command)
	want, meaningful := a.oracle.Apply(s.At, s.Command)
	if diff := stocktest.Compare(want, got); meaningful && diff != "" {
		return diff
	}
	a.count(l, s.Command, got)
	if c, ok := s.Command.(*ledger.Create); ok && got.Code == stock.OK && c.Spec.Ranked() && l == nil {
		a.secrets[got.SKU.Number] = c.Seed
	}
	why := cmp.Or(a.compareEarly("admission", atLeader, got, due), a.compareEarly("follower", atFollower, got, due), a.checkEvents(at, l))
	if why != "" || l == nil || l.Deleted() {
		return why
	}
	return cmp.Or(stocktest.CompareSKUs(a.oracle.Counters(l.Name()), *l.View()), a.compareSteps(l, at.Now), a.compareDraw(l))
}

// compareEarly checks a reply without a log entry. The log must have given the same one, so no
// order is refused that could have become an entry.
func (a *allocationAudit) compareEarly(who string, early, applied stock.Outcome, due bool) string {
	if !early.Code.DependsOnState() {
		return ""
	}
	if early.Code.Refused() {
		a.reached["Place refused_by_"+who]++
	}
	if diff := compareWithLog(early, applied, due); diff != "" {
		return who + " differs from the log: " + diff
	}
	return ""
}

// compareSteps checks that the leader wakes when there is work, and only then.
func (a *allocationAudit) compareSteps(l *ledger.Ledger, now stock.Time) string {
	want, wanted := a.oracle.NextStep(l.Name(), now)
	got, ok := l.NextStep()
	if ok != wanted || (ok && max(got, now) != want) {
		return fmt.Sprintf("next step: want %d (%t), got %d (%t)", want, wanted, got, ok)
	}
	if want, got := a.oracle.Announced(l.Name()), a.announced[l.Number()]; !slices.Equal(want, got) {
		return fmt.Sprintf("announced waves: want %v, got %v", want, got)
	}
	return ""
}

// checkEvents checks that no event has a seed before the draw. l is the command's ledger, or nil.
func (a *allocationAudit) checkEvents(at stock.Position, l *ledger.Ledger) string {
	data := a.book.TakeEvents()
	for _, e := range decodeEvents(a.t, data, at) {
		a.reached["event "+e.Type.String()]++
		switch e.Type {
		case stock.EventWaveOpened:
			a.announced[e.Number] = append(a.announced[e.Number], e.Wave)
		case stock.EventDrawn:
			d := a.oracle.Read(&ledger.GetDraw{SKU: e.SKU}).Draw
			if d != nil && (e.Seed != d.Seed || e.Digest != d.Digest || e.PublicValue != d.PublicValue) {
				return fmt.Sprintf("the event %+v differs from the draw %+v", e, d)
			}
			delete(a.secrets, e.Number)
		case stock.EventHeld:
			a.note("Expire wins_after_closing", e.Won && l.View().ClosesAt <= at.Now)
			if e.Won && e.User == "" {
				return "an erased user wins"
			}
		case stock.EventLost:
			a.note("Expire loses_after_extension", l.EntriesEndAt() > l.View().ClosesAt)
			if l.View().Frozen {
				return "an entry loses in a freeze"
			}
		}
	}
	if l == nil {
		return ""
	}
	if seed, secret := a.secrets[l.Number()]; secret && bytes.Contains(data, seed[:]) {
		return "an event has the seed"
	}
	return ""
}

// compareDraw compares a draw without its entries, and then in pages.
func (a *allocationAudit) compareDraw(l *ledger.Ledger) string {
	for q := (&ledger.GetDraw{SKU: l.Name()}); ; q.Limit = 3 {
		got := l.Read(q)
		if diff := stocktest.Compare(a.oracle.Read(q), got); diff != "" {
			return fmt.Sprintf("%+v: %s", q, diff)
		}
		if got.Draw == nil {
			a.reached["GetDraw "+got.Code.String()]++
			return ""
		}
		a.reached["GetDraw "+got.Draw.State.String()]++
		if q.Limit > 0 && got.Draw.Next == 0 {
			return ""
		}
		q.After = got.Draw.Next
	}
}

func (a *allocationAudit) note(what string, happened bool) {
	if happened {
		a.reached[what]++
	}
}

func (a *allocationAudit) count(l *ledger.Ledger, c ledger.Command, out stock.Outcome) {
	a.reached[c.Kind().String()+" "+out.Code.String()]++
	switch c := c.(type) {
	case *ledger.Place:
		entered := out.Order != nil && out.Order.State == stock.StateEntered
		a.note("Place entered", entered)
		a.note("Place replayed_after_win", entered && out.Current == stock.StateHeld)
	case *ledger.Pay:
		reason := cmp.Or(out.Refund, new(stock.Refund)).Reason
		a.note("Pay not_won", reason == stock.RefundNotWon)
		a.note("Pay sold_out_despite_units", reason == stock.RefundSoldOut && out.Order != nil && out.Order.Entry != nil &&
			out.Order.Qty <= l.View().Available)
	case *ledger.EraseUser:
		a.note("EraseUser with_entries", out.Erased != nil && out.Erased.Entries > 0)
	case *ledger.Delete:
		a.note("Delete timed", c.Number != 0 && out.Code == stock.OK)
	}
}

// The promises of payments need no oracle, and also hold for entries.
func TestAllocationKeepsThePromisesOfPayments(t *testing.T) {
	t.Parallel()
	for seed := range longtest.Or[uint64](100, 30) {
		// That audit supports neither deletions nor carts. Even seeds have no carts.
		steps := withoutDeletions(stocktest.RandomAllocations(2*seed, 150))
		if why := auditPayments(steps, map[string]int{}); why != "" {
			t.Fatalf("seed %d: %s", 2*seed, why)
		}
	}
}

func withoutDeletions(steps []stocktest.Step) []stocktest.Step {
	return slices.DeleteFunc(steps, func(s stocktest.Step) bool { return s.Command.Kind() == ledger.KindDelete })
}
