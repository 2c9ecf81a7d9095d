package balance

import (
	"errors"
	"fmt"
	"testing"

	"pgregory.net/rapid"

	"holdfast/stock"
)

func Example() {
	b := New(10, 1)
	b.Move(4, Available, Held)
	b.Count(&Count{OnHand: 3, At: 2}) // One of the held units does not exist.
	fmt.Println(b.Takeable(), b.Shortfall())
	b.Move(4, Held, Available)
	fmt.Println(b.Takeable(), b.Shortfall())
	// Output:
	// 0 1
	// 3 0
}

// The model is a shelf. Orders can take what lies on it, except what others hold.
func TestBalanceFollowsTheShelf(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		upTo := func(n int64) int64 { return rapid.Int64Range(0, n).Draw(t, "units") }
		var held, soldTotal int64
		shelf := upTo(20)
		b := New(shelf, 1)
		move := func(most int64, from, to Account) int64 {
			units := upTo(most)
			b.Move(units, from, to)
			return units
		}
		t.Repeat(map[string]func(*rapid.T){
			"hold":    func(*rapid.T) { held += move(b.Takeable(), Available, Held) },
			"release": func(*rapid.T) { held -= move(held, Held, Available) },
			"return":  func(*rapid.T) { shelf += move(b.Sold(), Sold, Available) },
			"discard": func(*rapid.T) { move(b.Sold(), Sold, Discarded) },
			"pay": func(*rapid.T) {
				units := move(held, Held, Sold)
				held -= units
				shelf -= units
				soldTotal += units
			},
			"adjust": func(*rapid.T) {
				delta := upTo(20) - b.Takeable()
				b.Adjust(delta, 1)
				shelf += delta
			},
			"count": func(*rapid.T) {
				unbooked := upTo(soldTotal)
				shelf = upTo(20)
				b.Count(&Count{OnHand: shelf + unbooked, SoldSeen: soldTotal - unbooked, At: 2})
			},
			"": func(t *rapid.T) {
				if err := b.Check(); err != nil || b.Takeable() != max(0, shelf-held) || b.Shortfall() != max(0, held-shelf) {
					t.Fatalf("%d on the shelf and %d held, but %+v: %v", shelf, held, b.Counters(), err)
				}
			},
		})
	})
}

func TestCheckNamesTheInvariant(t *testing.T) {
	oversold := New(1, 1)
	oversold.Move(2, Available, Held)
	for name, c := range map[string]struct {
		counters Counters
		want     error
	}{
		"empty":              {Counters{}, nil},
		"oversold":           {oversold.Counters(), errRange},
		"too large":          {Counters{Stock: stock.MaxStock + 1, Available: stock.MaxStock, Held: 1}, errRange},
		"lost unit":          {Counters{Stock: 2, Held: 1}, errSum},
		"uncounted sale":     {Counters{Stock: 1, Sold: 1}, errSoldTotal},
		"negative shortfall": {Counters{Counts: Counts{Shortfall: -1}}, errShortfall},
		"needless shortfall": {Counters{Stock: 1, Available: 1, Counts: Counts{Shortfall: 1}}, errShortfall},
	} {
		b := Restore(c.counters)
		if err := b.Check(); !errors.Is(err, c.want) {
			t.Errorf("%s: got %v, want %v", name, err, c.want)
		}
	}
}
