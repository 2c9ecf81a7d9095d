package feed_test

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"

	"holdfast/internal/vfs/vfstest"
	"holdfast/stock"
	"holdfast/stock/ledger"
	"holdfast/storage/feed"
)

// written returns a feed whose only log entry has the commands that play applies.
func written(t *testing.T, play func(apply func(ledger.Command) stock.Outcome)) *fixture {
	b := ledger.NewBook()
	b.RecordEvents()
	at := b.Begin(ledger.Header{Clock: start}, 1)
	b.Apply(at, &ledger.Init{Partitions: []stock.Partition{stock.PartitionOf("hat")}, Settings: stock.DefaultSettings()})
	play(func(c ledger.Command) stock.Outcome { return b.Apply(at, c) })
	cfg := config(vfstest.NewFS())
	cfg.Bytes = 1 << 30
	f := open(t, cfg, history{{at: at, data: b.TakeEvents()}})
	f.write(0, 1)
	return f
}

func TestFilterMatchesAnyLine(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := written(t, func(apply func(ledger.Command) stock.Outcome) {
			apply(&ledger.Create{Spec: stock.Spec{SKU: "hat", Stock: 9, Mode: stock.ModeHold, HoldTTLMS: 9, MaxQty: 1}})
			apply(&ledger.Place{Meta: ledger.Meta{Key: "single"}, SKU: "hat", User: "shoe", Qty: 1})
			plan := ledger.Plan{HoldTTLMS: 9, MaxHoldMS: 9}
			for _, sku := range []string{"hat", "shoe"} {
				plan.Parts = append(plan.Parts, stock.WantedPart{Address: stock.Address{SKU: sku, Number: 1}, Lines: []stock.Wanted{{Qty: 1}}})
			}
			tx := apply(&ledger.BeginPlace{Meta: ledger.Meta{Key: "cart"}, SKU: "hat", User: "ada", Plan: plan}).Transaction
			apply(ledger.NewDecide(tx, []stock.Outcome{{Code: stock.OK, Vote: new(stock.Vote)}}))
			apply(&ledger.Pay{Order: tx.Order, PaymentID: "first"})
			apply(&ledger.Pay{Order: tx.Order, PaymentID: "second"})
			apply(&ledger.Return{Meta: ledger.Meta{Key: "return"}, Order: tx.Order, SKU: "hat"})
		})
		page, err := f.Read(t.Context(), feed.Query{Shard: 1, SKU: "shoe"})
		must(t, err)
		var got []stock.EventType
		for _, e := range page.Events {
			got = append(got, e.Type)
		}
		if !slices.Equal(got, []stock.EventType{stock.EventHeld, stock.EventConfirmed, stock.EventRefundDue}) {
			t.Error(got)
		}
	})
}

func TestPageOfLargeEventsEndsEarly(t *testing.T) {
	const events = 24
	synctest.Test(t, func(t *testing.T) {
		f := written(t, func(apply func(ledger.Command) stock.Outcome) {
			name := func(i int) string { return fmt.Sprintf("%0*d", stock.MaxNameBytes, i) }
			for event := range events {
				add := &ledger.Upsert{Meta: ledger.Meta{Key: fmt.Sprint(event)}, SKU: "hat"}
				for i := range stock.MaxNewVariants {
					add.Variants = append(add.Variants, ledger.UpsertVariant{Name: name(event*stock.MaxNewVariants + i), Group: name(-1), Stock: new(int64)})
				}
				apply(add)
			}
		})
		first, err := f.Read(t.Context(), feed.Query{Shard: 1})
		must(t, err)
		rest, err := f.Read(t.Context(), feed.Query{Shard: 1, From: first.Next})
		must(t, err)
		if !first.More || len(first.Events)+len(rest.Events) != events || len(rest.Events[0].Variants) != stock.MaxNewVariants {
			t.Errorf("pages of %d and %d events", len(first.Events), len(rest.Events))
		}
	})
}
