package ledger

import (
	"reflect"
	"testing"
	"unsafe"

	"github.com/cespare/xxhash/v2"
	"github.com/vmihailenco/msgpack/v5/msgpcode"

	"holdfast/stock"
	"holdfast/stock/internal/packedtext"
)

// rowFields has the fields of a row, with those of its rowEntry.
var rowFields = func() (all []reflect.StructField) {
	for f := range reflect.TypeFor[row]().Fields() {
		if f.Type.Kind() != reflect.Struct {
			all = append(all, f)
			continue
		}
		for inner := range f.Type.Fields() {
			inner.Index = []int{f.Index[0], inner.Index[0]}
			all = append(all, inner)
		}
	}
	return all
}()

// rowField returns field i of r in a form that can be set, although the field is not exported.
func rowField(r *row, i int) reflect.Value {
	f := reflect.ValueOf(r).Elem().FieldByIndex(rowFields[i].Index)
	return reflect.NewAt(f.Type(), unsafe.Pointer(f.UnsafeAddr())).Elem()
}

func setRowField(r *row, i, n int) {
	switch f := rowField(r, i); {
	case f.CanInt():
		f.SetInt(int64(n))
	case f.CanUint():
		f.SetUint(uint64(n))
	case f.Kind() == reflect.Bool:
		f.SetBool(!f.Bool())
	default:
		f.SetBytes([]byte{msgpcode.False, byte(n)}) // starts like a cart
	}
}

// TestNoFormForgetsAField in cmd/holdfast/node/formstest follows the fields that clients see. This
// test also covers the fields that only the ledger uses.
func TestEveryFormOfARowKeepsEveryField(t *testing.T) {
	var full row
	for i := range rowFields {
		setRowField(&full, i, 10+i)
	}
	full.state, full.entry.wave = stock.StateHeld, stock.MaxWaves

	var unpacked, decoded row
	var base rowBase
	packedRow(appendPacked(nil, &base, &full)).unpack(&base, &unpacked, new(packedtext.Buffer))
	encoder := stock.NewEncoder(nil)
	codeRow(encoder, &full)
	decoder := stock.NewDecoder(encoder.Bytes())
	codeRow(decoder, &decoded)
	if err := decoder.End(); err != nil {
		t.Fatal(err)
	}
	hashes := map[uint64]string{full.hash(1): "no change"}
	for i, f := range rowFields {
		for form, got := range map[string]*row{"the packed row": &unpacked, "the snapshot": &decoded} {
			if !reflect.DeepEqual(rowField(got, i).Interface(), rowField(&full, i).Interface()) {
				t.Errorf("%s loses %s", form, f.Name)
			}
		}
		other, cleared := full, full
		setRowField(&other, i, 1)
		rowField(&cleared, i).SetZero()
		if same, ok := hashes[other.hash(1)]; ok {
			t.Errorf("a change of %s hashes like %s", f.Name, same)
		}
		hashes[other.hash(1)] = "a change of " + f.Name
		if cleared.hash(1) == full.hash(1) {
			t.Errorf("the hash is the same without %s", f.Name)
		}
	}
}

// BenchmarkOrderForms compares the hand-written forms with their generic replacements (ADR 58).
func BenchmarkOrderForms(b *testing.B) {
	book, apply := shard(b)
	const now = 1_800_000_000_000
	apply(now, create("shoe", 1))
	o := apply(now, order("shoe", "user-00000123", "key-00000123", 1)).Order
	var r row
	book.Each(func(l *Ledger) { r = l.find(1) })
	c := stock.NewEncoder(nil)
	for name, form := range map[string]func(){
		"form=hash/by=fields":        func() { r.hash(1) },
		"form=hash/by=encoding":      func() { codeRow(c, &r); xxhash.Sum64(c.Bytes()) },
		"form=outcome/by=fields":     func() { c.Order(o) },
		"form=outcome/by=reflection": func() { c.Reflected(o) },
	} {
		b.Run(name, func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				c.SetBytes(c.Bytes()[:0])
				form()
			}
		})
	}
}
