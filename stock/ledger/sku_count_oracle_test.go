package ledger_test

import (
	"cmp"
	"testing"

	"holdfast/internal/testkit/longtest"
	"holdfast/stock"
	"holdfast/stock/ledger"
	"holdfast/stock/stocktest"
)

// Counts and shortfalls match the oracle, also after a snapshot. The test fails if the sequences
// miss a result, or a command that can lower a shortfall.
func TestCatalogue(t *testing.T) {
	t.Parallel()
	n := uint64(cmp.Or(*sequences, longtest.Or(3000, 150)))
	reached := map[string]int{}
	for seed := *from; seed < *from+n; seed++ {
		steps := stocktest.RandomCounts(seed, 90)
		if diff, _, _ := compareWithOracle(steps, seed%4 == 0, 10); diff != "" {
			t.Fatalf("seed %d: %s\nrun it alone: go test ./stock/ledger -run 'TestCatalogue$' -args -sequences 1 -from %d", seed, diff, seed)
		}
		noteCorners(reached, steps, seed%4 == 0)
	}
	t.Log(reached)
	for _, corner := range []string{
		"created", "updated", "unchanged", "stale_count", "sku_exists", "sku_not_found", "invalid_value",
		"shortfall in a snapshot", "sale during a shortfall", "Upsert lowers", "Expire lowers", "Cancel lowers",
		"Amend lowers", "Return lowers", "Adjust lowers", "Place lowers",
	} {
		if n >= 600 && reached[corner] == 0 {
			t.Errorf("no sequence reaches %q", corner)
		}
	}
}

// noteCorners counts the cases that a sequence reaches.
func noteCorners(reached map[string]int, steps []stocktest.Step, cuts bool) {
	book := ledger.NewBook()
	for i, s := range steps {
		l, before := book.Owner(s.Command).Ledger, &stock.SKU{}
		if l != nil {
			before = l.View()
		}
		out := book.Apply(book.Begin(ledger.Header{Clock: s.At.Now}, s.At.Index), s.Command)
		if s.Command.Kind() == ledger.KindUpsert {
			reached[out.Code.String()]++
			reached[out.Result.String()]++
		}
		if before.Shortfall == 0 {
			continue
		}
		switch after := l.View(); {
		case after.Shortfall < before.Shortfall:
			reached[s.Command.Kind().String()+" lowers"]++
		case after.SoldTotal > before.SoldTotal:
			reached["sale during a shortfall"]++
		case cuts && cutsAfter(i):
			reached["shortfall in a snapshot"]++
		}
	}
}

func TestCatalogueCountsSurvivePromotion(t *testing.T) {
	t.Parallel()
	checkPlacement(t, 50, stocktest.RandomCounts)
}

// A dry run changes nothing and predicts apply. So does a reply at admission.
func TestCataloguePreviewsMatchApply(t *testing.T) {
	t.Parallel()
	replies := 0
	for seed := range uint64(150) {
		book := ledger.NewBook()
		for i, s := range stocktest.RandomCounts(seed, 90) {
			at := book.Begin(ledger.Header{Clock: s.At.Now}, s.At.Index)
			c, ok := s.Command.(*ledger.Upsert)
			if !ok || (c.Deadline != 0 && c.Deadline <= at.Now) {
				book.Apply(at, s.Command)
				continue
			}
			dry, hash := *c, book.Hash()
			dry.DryRun = true
			dryAction, predicted := admitTo(book, &dry)
			action, replied := admitTo(book, c)
			if dryAction != ledger.Reply || book.Cut().Hash() != hash {
				t.Fatalf("seed %d, step %d, %v: the dry run was proposed or changed the state", seed, i, s)
			}
			got := book.Apply(at, c)
			if action == ledger.Reply {
				replies++
				if d := stocktest.Compare(got, replied); d != "" {
					t.Fatalf("seed %d, step %d, %v: admission: %s", seed, i, s, d)
				}
			}
			got.SKU, predicted.SKU = nil, nil
			if d := stocktest.Compare(got, predicted); d != "" {
				t.Fatalf("seed %d, step %d, %v: dry run: %s", seed, i, s, d)
			}
		}
	}
	if replies == 0 {
		t.Error("vacuous: admission answered no command")
	}
}

func admitTo(book *ledger.Book, r ledger.Request) (ledger.Action, stock.Outcome) {
	if l := book.Owner(r).Ledger; l != nil {
		return new(ledger.Admission).Admit(l, book.Now(), &ledger.Flight{Req: r})
	}
	return book.AdmitNew(r, book.Now())
}
