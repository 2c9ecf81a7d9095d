package stocktest_test

import (
	"reflect"
	"slices"
	"testing"

	"holdfast/stock"
	"holdfast/stock/ledger"
	"holdfast/stock/stocktest"
)

func valueOf(s *stock.SKUSetting, spec stock.Spec) reflect.Value {
	return reflect.ValueOf(s.In(&spec)).Elem()
}

// The oracle is written by hand, so a new row of the table of settings is missing there at first.
func TestOracleHasEverySetting(t *testing.T) {
	defaults := stock.DefaultSpec("tea")
	defaults.LimitPerUser = 1 // a queue needs a limit
	for _, s := range stock.SKUSettings() {
		t.Run(s.Name, func(t *testing.T) {
			example := stocktest.ExampleOf(s, "tea")
			if s.ShadowOnly {
				example.SKU = stock.ShadowName("tea")
			}
			if field, reason := example.Check(); field != "" {
				t.Fatalf("ExampleOf: %s %s", field, reason)
			}
			value := valueOf(s, example)
			if value.Equal(valueOf(s, stock.DefaultSpec("tea"))) {
				t.Fatal("EverySetting leaves it at its default")
			}
			g := newFixture(t, example)
			other := example
			reflect.ValueOf(s.In(&other)).Elem().Set(valueOf(s, defaults))
			out := g.do(&ledger.Create{Spec: other})
			if out.Detail == nil || !slices.Equal(out.Detail.Differs, []string{s.Name}) {
				t.Errorf("the oracle does not compare it in a repeated creation: %v", out.Code)
			}
			if !s.Mutable() {
				return
			}
			g = newFixture(t, other)
			var patch stock.Patch
			reflect.ValueOf(s.InPatch(&patch)).Elem().Set(value.Addr())
			g.update(patch)
			if got := g.o.Counters("tea").Spec; got != example {
				t.Errorf("the oracle does not patch it: %+v", got)
			}
		})
	}
}

// A setting that the generator never draws would keep its rule out of the comparison of the ledger
// with the oracle.
func TestGeneratorDrawsEverySetting(t *testing.T) {
	created, patched := map[string]bool{}, map[string]bool{}
	defaults := stock.DefaultSpec("")
	for seed := range uint64(100) {
		for _, step := range slices.Concat(
			stocktest.RandomPayments(seed, 60), stocktest.RandomQueues(seed, 60), stocktest.RandomCarts(seed, 10), stocktest.RandomAllocations(seed, 60),
			stocktest.RandomAutoFreezes(seed, 20), stocktest.RandomShadows(seed, 10), stocktest.RandomPrices(seed, 5),
		) {
			for _, s := range stock.SKUSettings() {
				if c, ok := step.Command.(*ledger.Create); ok && !valueOf(s, c.Spec).Equal(valueOf(s, defaults)) {
					created[s.Name] = true
				}
				if c, ok := step.Command.(*ledger.Update); ok && s.Mutable() && !reflect.ValueOf(s.InPatch(&c.Patch)).Elem().IsNil() {
					patched[s.Name] = true
				}
			}
		}
	}
	for _, s := range stock.SKUSettings() {
		if !created[s.Name] || patched[s.Name] != s.Mutable() {
			t.Errorf("%s: drawn in a creation: %v, in a patch: %v", s.Name, created[s.Name], patched[s.Name])
		}
	}
}
