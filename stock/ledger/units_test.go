package ledger

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"holdfast/stock"
)

// The compiler keeps the counters private. It cannot keep a rule from bypassing units.go, or
// from replacing the whole balance.
func TestOnlyMoveMovesUnits(t *testing.T) {
	files, err := filepath.Glob("*.go")
	if err != nil {
		t.Fatal(err)
	}
	files = slices.DeleteFunc(files, func(name string) bool { return strings.HasSuffix(name, "_test.go") })
	for pattern, want := range map[string][]string{
		`\.Move\(`:              {"units.go"},
		`\.addUsed\(`:           {"units.go"},
		`\.useUpTickets\(`:      {"units.go"},
		`\.Taken\[.*\] [-+]?= `: {"units.go"},
		`\.balance = `:          {"sku_admin.go", "snapshot_restore.go"},
	} {
		var got []string
		for _, name := range files {
			source, err := os.ReadFile(name)
			if err != nil {
				t.Fatal(err)
			}
			for range regexp.MustCompile(pattern).FindAll(source, -1) {
				got = append(got, name)
			}
		}
		if !slices.Equal(got, want) {
			t.Errorf("%s occurs in %v, want %v", pattern, got, want)
		}
	}
}

func TestOnlyTheUserCanUseUpATicket(t *testing.T) {
	for name, byRestore := range map[string]bool{"a return": false, "a sale that a restore cancels": true} {
		r := newRoom(t, 5, nil)
		queue := r.ledger.queue.Queue.ID
		r.apply(opening, &AdvanceQueue{SKU: "tea", Queue: queue, Size: 1, Close: true, Serving: stock.QueuePosition{Cohort: 1}})
		place := func(key string) stock.Outcome {
			c := order("tea", "ann", key, 1)
			c.Ticket = &stock.Ticket{Queue: queue}
			return r.apply(opening, c)
		}
		id := place("first").Order.ID
		r.apply(opening, changeQty(id, "tea", 1, 2)) // A restore repairs only carts.
		r.apply(opening, &Confirm{Order: id, PaymentID: "p", Revision: 2})
		want := stock.TicketUsed
		if byRestore {
			want = stock.OK
			r.apply(opening, &Repair{Status: stock.Status{Order: id, State: stock.StateCancelled}, Part: stock.Part{Address: r.ledger.address()}})
		} else {
			r.apply(opening, &Return{Meta: Meta{Key: "r"}, Order: id, Restock: true})
		}
		if got := place("second").Code; got != want || r.ledger.balance.Sold() != 0 {
			t.Errorf("after %s: got %v with %d units sold, want %v", name, got, r.ledger.balance.Sold(), want)
		}
	}
}
