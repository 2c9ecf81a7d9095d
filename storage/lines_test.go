package storage

import (
	"fmt"
	"os"
	"regexp"
	"slices"
	"testing"

	"holdfast/stock"
)

// batches writes hand-made changes to shard 1, which has the SKU shoe.
type batches struct {
	t       *testing.T
	sink    string
	session Session
	index   uint64
}

func newBatches(t *testing.T, sink string, epoch uint16) *batches {
	c := config(sink)
	c.Epoch = epoch
	b := &batches{t: t, sink: sink}
	b.session, b.index = session(t, c)
	return b
}

func (b *batches) write(changes stock.Changes) { b.writeBatch(Batch{Changes: changes}) }

func (b *batches) writeBatch(batch Batch) {
	b.t.Helper()
	batch.Since = b.index
	b.index += 100
	batch.UpTo = b.index
	batch.partitions = []stock.Partition{stock.PartitionOf("shoe")}
	if err := b.session.Write(b.t.Context(), batch); err != nil {
		b.t.Fatal(err)
	}
}

func (b *batches) want(query, want string) {
	b.t.Helper()
	if got := fmt.Sprint(slices.Sorted(slices.Values(dump(b.t, b.sink, "", query)))); got != want {
		b.t.Errorf("%s:\n got %s\nwant %s", query, got, want)
	}
}

// orderOfSizes returns a sold order with one pair of each size.
func orderOfSizes(version uint64, sizes ...string) stock.Order {
	o := stock.Order{ID: stock.OrderID{Counter: 1}, State: stock.StateConfirmed, Version: version, Cart: new(stock.Cart)}
	for _, size := range sizes {
		o.Cart.Lines = append(o.Cart.Lines, stock.Line{Address: stock.Address{SKU: "shoe", Number: 1}, Variant: size, Ref: "gift", Qty: 1})
	}
	return o
}

func sizesOf(number uint32, version uint64, sizes ...string) (variants []stock.Variant) {
	for _, size := range sizes {
		variants = append(variants, stock.Variant{SKU: "shoe", Number: number, Name: size, Stock: 1, Sold: 1, Version: version})
	}
	return variants
}

func shoe(number uint32, version uint64) []stock.SKU {
	return []stock.SKU{{Spec: stock.Spec{SKU: "shoe"}, Number: number, CreatedAt: 1000, Version: version}}
}

// Package compattest freezes the columns that the guide lists.
func TestDocumentedColumnsExist(t *testing.T) {
	guide, err := os.ReadFile("../docs/guides/storage.md")
	if err != nil {
		t.Fatal(err)
	}
	overSinks(t, func(t *testing.T, sink string) {
		b := newBatches(t, sink, 0)
		for _, table := range []string{"orders", "order_lines", "skus", "variants", "refunds"} {
			row := regexp.MustCompile("(?m)^\\| `" + table + "`[^|]*\\|(.*)").FindSubmatch(guide)
			if row == nil {
				t.Fatalf("the guide has no row for %s", table)
			}
			for _, column := range regexp.MustCompile("`(\\w+)`").FindAllSubmatch(row[1], -1) {
				b.want(fmt.Sprintf("select count(%s) from %s", column[1], table), "[[0]]")
			}
		}
	})
}

func TestRemovedLinesStayRemoved(t *testing.T) {
	guide, err := os.ReadFile("../docs/guides/storage.md")
	if err != nil {
		t.Fatal(err)
	}
	toShip := string(regexp.MustCompile(`select [^;]* as units from orders[^;]*`).Find(guide))
	overSinks(t, func(t *testing.T, sink string) {
		b := newBatches(t, sink, 0)
		b.write(stock.Changes{Orders: []stock.Order{orderOfSizes(1, "40")}})
		b.want("select count(*) from stored_lines", "[[0]]")
		for _, step := range []struct {
			orders []stock.Order
			want   string
		}{
			{[]stock.Order{orderOfSizes(2, "40", "41", "42")}, "[[40] [41] [42]]"},
			{[]stock.Order{orderOfSizes(3, "39", "40", "41"), orderOfSizes(5, "41", "43")}, "[[41] [43]]"},
			{[]stock.Order{orderOfSizes(4, "36", "37", "38", "39")}, "[[41] [43]]"}, // stale
			{[]stock.Order{orderOfSizes(6, "44")}, "[[44]]"},
		} {
			b.write(stock.Changes{Orders: step.orders})
			b.want("select variant from order_lines", step.want)
		}
		b.want(toShip, fmt.Sprintf("[[%v shoe 44 1]]", stock.OrderID{Counter: 1}))
	})
}

func TestVariantsFollowTheirSKU(t *testing.T) {
	overSinks(t, func(t *testing.T, sink string) {
		b := newBatches(t, sink, 0)
		// The order is older than the SKU, as after a change or with another shard's clock.
		b.write(stock.Changes{SKUs: shoe(1, 1), Variants: sizesOf(1, 1, "41", "42"), Orders: []stock.Order{orderOfSizes(1, "41", "42")}})
		audit := func(want string) {
			t.Helper()
			totals, err1 := ReadTotals(t.Context(), sink)
			sizes, err2 := readAll(t.Context(), sink, (*Audit).VariantTotals)
			variants, err3 := ReadVariants(t.Context(), sink)
			if got := fmt.Sprint(totals, sizes, variants); got != want {
				t.Errorf("got %s, want %s: %v, %v, %v", got, want, err1, err2, err3)
			}
		}
		audit("[{shoe  confirmed 1 2 0}] [{shoe 41 confirmed 1 1 0} {shoe 42 confirmed 1 1 0}] [{shoe 41  1 0 0 1 0 1} {shoe 42  1 0 0 1 0 1}]")
		b.write(stock.Changes{
			SKUs: shoe(2, 4), Variants: append(sizesOf(1, 2, "40"), sizesOf(2, 4, "42")...),
			DeletedVariants: []stock.Address{{SKU: "shoe", Number: 1}},
		})
		audit("[] [] [{shoe 42  1 0 0 1 0 4}]")

		// A restore goes back to the first SKU, and leaves the variants of other shards alone.
		b.write(stock.Changes{Variants: append(sizesOf(2, 5, "43"), stock.Variant{SKU: "cap", Name: "M", Version: 5})})
		restored := newBatches(t, sink, 1)
		restored.writeBatch(Batch{lostAfter: 1, Changes: stock.Changes{SKUs: shoe(1, 1), Variants: sizesOf(1, 1, "41", "42")}})
		restored.want("select variant, sku_number from variants", "[[41 1] [42 1] [M 0]]")
	})
}

// The SKU was deleted and left memory while this sink was late.
func TestSeedingDeletesTheVariantsOfDeletedSKUs(t *testing.T) {
	deleted := shoe(1, 2)
	deleted[0].DeletedAt = 1
	for _, c := range []struct {
		skus []stock.SKU
		want string
	}{{shoe(1, 2), "[[41]]"}, {deleted, "[]"}, {shoe(2, 2), "[]"}} {
		b := newBatches(t, dbPath(t), 0)
		b.write(stock.Changes{SKUs: shoe(1, 1), Variants: sizesOf(1, 1, "41")})
		last := &Page{skus: []row{skuRow(nil, 0, &c.skus[0])}}
		if err := b.session.(*sqlSession).writePage(t.Context(), last, seedState{}); err != nil {
			t.Fatal(err)
		}
		b.want("select variant from variants", c.want)
	}
}
