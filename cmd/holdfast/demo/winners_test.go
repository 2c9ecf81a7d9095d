package demo

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"slices"
	"strings"
	"testing"

	"holdfast/bench/sale"
	"holdfast/client"
	"holdfast/stock"
)

// drawFixture is a correct raffle of one unit among three entries, on one node.
type drawFixture struct {
	evidence
	// rows and orders are the entries in SQLite and in the log, from the best rank to the worst.
	rows   []sale.Record
	orders []stock.Order
	events []stock.Event
}

func newDrawFixture(t *testing.T) *drawFixture {
	t.Helper()
	const drawAt, closesAt = 10, 20
	seed := stock.Hash{1}
	commitment := sha256.Sum256(seed[:])
	spec := &stock.Spec{SKU: sku, Allocation: stock.AllocationRaffle, HoldTTLMS: 100, DrawAt: drawAt, ClosesAt: closesAt}
	f := &drawFixture{events: []stock.Event{{Type: stock.EventCreated, Time: 1, Spec: spec, Available: 1}}}
	digest, export := commitment, client.Draw{State: client.DrawDrawn, Commitment: hex.EncodeToString(commitment[:]), Seed: seed.String()}
	for i := range uint64(3) {
		id := stock.OrderID{SKU: 1, Counter: 1 + i}
		digest = sha256.Sum256(fmt.Appendf(digest[:], "%s,1,0,", id))
		export.Entries = append(export.Entries, client.DrawEntry{ID: id.String(), Qty: 1, Result: client.EntryLost})
		f.events = append(f.events, stock.Event{Type: stock.EventEntered, Time: 2, Order: id, Qty: 1, Available: 1})
	}
	export.Digest = hex.EncodeToString(digest[:])
	ranking, err := export.Ranking()
	if err != nil {
		t.Fatal(err)
	}
	for _, e := range ranking {
		id, _ := stock.ParseOrderID(e.ID)
		f.orders = append(f.orders, stock.Order{ID: id, State: stock.StateLost})
		f.rows = append(f.rows, sale.Record{ID: e.ID, State: "lost"})
	}
	f.orders[0].State, f.orders[0].Entry, f.rows[0].State = stock.StateHeld, &stock.Entry{WonAt: drawAt + 2}, "held"
	export.Entries[f.orders[0].ID.Counter-1].Result = client.EntryWon
	f.events = append(f.events, stock.Event{Type: stock.EventDrawn, Time: drawAt, Seed: seed, Digest: digest, Available: 1},
		stock.Event{Type: stock.EventHeld, Time: drawAt + 2, Order: f.orders[0].ID, Qty: 1, ExpiresAt: drawAt + 102, Held: 1})
	f.draw = &drawProof{commitment: export.Commitment, digest: export.Digest, export: export, killedAt: stock.Time(drawAt + 1).Std()}
	return f
}

// failingRows returns the checks that do not pass.
func (f *drawFixture) failingRows(t *testing.T) (checks []string) {
	t.Helper()
	feed := NewFeed()
	feed.rules = sale.NewReplay()
	for _, e := range f.events {
		e.SKU = sku
		feed.rules.Add(&e)
	}
	f.nodes = []nodeFiles{{"n1", &Replayed{orders: f.orders}, sale.Source{Orders: sale.List(f.rows)}, feed}}
	rows, err := (&Result{Killed: "n1"}).drawRows(&f.evidence)
	if err != nil {
		t.Fatal(err)
	}
	for _, row := range rows {
		if !row.Pass {
			checks = append(checks, row.Check)
		}
	}
	return checks
}

func TestIncorrectRaffleFailsItsRow(t *testing.T) {
	if failing := newDrawFixture(t).failingRows(t); failing != nil {
		t.Fatalf("a correct raffle fails %q", failing)
	}
	for name, c := range map[string]struct {
		falsify func(*drawFixture)
		row     string
	}{
		"another commitment was published": {func(f *drawFixture) { f.draw.commitment = f.draw.digest }, "ranking of"},
		"another digest was published":     {func(f *drawFixture) { f.draw.digest = f.draw.commitment }, "ranking of"},
		"the export lacks an entry":        {func(f *drawFixture) { f.draw.export.Entries = f.draw.export.Entries[1:] }, "ranking of"},
		"SQLite has another winner":        {func(f *drawFixture) { f.rows[2].State = "confirmed" }, "losers ranked"},
		"the log has another winner":       {func(f *drawFixture) { f.orders[2].State = stock.StateExpired }, "losers ranked"},
		"the feed has another winner":      {func(f *drawFixture) { f.events[len(f.events)-1].Order = f.orders[1].ID }, "wins and losses"},
		"the leader died after all wins":   {func(f *drawFixture) { f.orders[0].Entry.WonAt = 10 }, "wins after the kill"},
	} {
		f := newDrawFixture(t)
		c.falsify(f)
		if failing := f.failingRows(t); !slices.ContainsFunc(failing, func(check string) bool { return strings.HasPrefix(check, c.row) }) {
			t.Errorf("%s: want a failing row %q, got %q", name, c.row, failing)
		}
	}
}
