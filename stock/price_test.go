package stock

import (
	"encoding/json"
	"maps"
	"math"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"
)

func TestSplitKeepsEveryLineAndPromotionExact(t *testing.T) {
	dice := rand.New(rand.NewPCG(1, 2))
	for range 3000 {
		w := Wanted{UnitPrice: AmountOf(dice.Int64N([]int64{3, 100, MaxAmount / 20}[dice.IntN(3)]))}
		units := make([]int64, 1+dice.IntN(5))
		for i := range units {
			units[i] = 1 + dice.Int64N(4)
			w.Qty += units[i]
		}
		left := w.Qty * w.UnitPrice.Value()
		want := map[string]int64{}
		var list []Discount
		for i := dice.IntN(MaxDiscounts + 1); i > 0 && left > 0; i-- {
			d := Discount{strconv.Itoa(i), 1 + dice.Int64N(left/2+1)}
			d.Amount = min(d.Amount, left)
			list = append(list, d)
			want[d.Promotion] = d.Amount
			left -= d.Amount
		}
		w.Amount = AmountOf(left)
		w.Discounts = DiscountsOf(list)
		var whole Line
		for _, l := range w.Split(Address{}, units) {
			if part := (Wanted{Qty: l.Qty, Amount: l.Amount, UnitPrice: l.UnitPrice, Discounts: l.Discounts}); !part.AddsUp() {
				t.Fatalf("%+v has the part %+v", w, l)
			}
			whole.Merge(&l)
		}
		got := map[string]int64{}
		for _, d := range whole.Discounts.List() {
			got[d.Promotion] = d.Amount
		}
		if whole.Amount != w.Amount || !maps.Equal(got, want) {
			t.Fatalf("the parts of %v with %v add up to %v with %v", w.Amount, want, whole.Amount, got)
		}
	}
}

func TestLargestLinesKeepTheirBounds(t *testing.T) {
	long := strings.Repeat("x", MaxLedgerNameBytes)
	list := slices.Repeat([]Discount{{long[:MaxRefBytes], MaxAmount}}, MaxDiscounts)
	line := Line{
		Address: Address{ShadowName(long[1:]), math.MaxUint32}, Variant: long[1:], Ref: long[:MaxRefBytes],
		Qty: MaxStock, Returned: MaxStock, Discarded: MaxStock,
		Amount: AmountOf(MaxAmount), UnitPrice: AmountOf(MaxAmount), Discounts: DiscountsOf(list),
	}
	b := Encode((*Codec).Line, &line)
	var back Line
	if err := Decode((*Codec).Line, b, &back); err != nil || back != line || len(b) > MaxLineBytes+len(line.Discounts) {
		t.Errorf("%d bytes decode to %+v, %v", len(b), back, err)
	}
	k := Contents{Lines: slices.Repeat([]Line{line}, MaxLines), Dropped: make([]DroppedLine, MaxLines)}
	if k.Size() > MaxContentsSize {
		t.Errorf("the size is %d", k.Size())
	}
	for _, bad := range []Discounts{"\x90", "x", DiscountsOf(make([]Discount, MaxDiscounts+1)), DiscountsOf([]Discount{{"a", -1}})} {
		if Decode((*Codec).Line, Encode((*Codec).Line, &Line{Discounts: bad}), &back) == nil {
			t.Errorf("the discounts %q are accepted", bad)
		}
	}
}

func TestKindOfAnEventLineTravelsBetweenNodes(t *testing.T) {
	want := EventLine{Kind: KindGift, Discounts: DiscountsOf([]Discount{{"sale", 1}})}
	var got EventLine
	c := NewDecoder(Marshal(&want))
	c.Reflected(&got)
	if c.End() != nil || got != want {
		t.Errorf("%+v, %v", got, c.End())
	}
}

func TestDiscountsAsJSON(t *testing.T) {
	list := []Discount{{"summer-10", 250}, {"v1.b_c", MaxAmount}}
	for n := range len(list) + 1 {
		want, _ := json.Marshal(list[:n])
		if got := DiscountsOf(list[:n]).AppendJSON(nil); !slices.Equal(got, want) {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}
