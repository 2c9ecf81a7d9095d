package stock

import (
	"bytes"
	"errors"
	"math"
	"strings"
	"testing"

	"github.com/vmihailenco/msgpack/v5"
	"pgregory.net/rapid"

	"holdfast/stock/internal/formattest"
)

// uintEdges are the numbers around every change of width.
var uintEdges = []uint64{
	0, 1, 31, 32, 127, 128, 255, 256, math.MaxUint16, math.MaxUint16 + 1, math.MaxUint32, math.MaxUint32 + 1,
	math.MaxInt64, math.MaxInt64 + 1, math.MaxUint64,
}

var intEdges = []int64{
	-1, -32, -33, math.MinInt8, math.MinInt8 - 1, math.MinInt16, math.MinInt16 - 1, math.MinInt32, math.MinInt32 - 1, math.MinInt64,
}

// roundTrip checks that code encodes v as the library does, and decodes it again.
func roundTrip[T comparable](t *testing.T, v T, code func(*Codec, *T)) []byte {
	t.Helper()
	enc := NewEncoder(nil)
	code(enc, &v)
	formattest.MustBytes(t, v, enc.Bytes(), Marshal(v))
	var got T
	dec := NewDecoder(enc.Bytes())
	code(dec, &got)
	if got != v || enc.End() != nil || dec.End() != nil {
		t.Fatalf("decoded %v, want %v; errors %v, %v", got, v, enc.End(), dec.End())
	}
	return enc.Bytes()
}

func TestIntegersMatchLibrary(t *testing.T) {
	for _, n := range uintEdges {
		roundTrip(t, n, func(c *Codec, v *uint64) { Uint(c, v, math.MaxUint64) })
		roundTrip(t, int64(n), (*Codec).Int)
	}
	for _, n := range intEdges {
		roundTrip(t, n, (*Codec).Int)
	}
}

func TestSharedReusesOnlyAnEqualValue(t *testing.T) {
	code := func(c *Codec, s *string) { c.Text(s, 2) }
	texts := []string{"a", "a", "ab", "a", "b", "b", ""}
	enc := NewEncoder(nil)
	for i := range texts {
		Shared(enc, new(&texts[i]), code)
	}
	dec := NewDecoder(enc.Bytes())
	got := make([]*string, len(texts))
	for i, want := range texts {
		Shared(dec, &got[i], code)
		if *got[i] != want {
			t.Errorf("value %d is %q, want %q", i, *got[i], want)
		}
	}
	if got[0] != got[1] || got[4] != got[5] || dec.End() != nil {
		t.Errorf("pointers %v, error %v", got, dec.End())
	}
	Shared(dec, new(*string), code)
	if dec.End() == nil {
		t.Error("decoded a value after the end")
	}
}

func TestStringsAndArraysMatchLibrary(t *testing.T) {
	for _, n := range []int{0, 1, 15, 16, 31, 32, 255, 256, math.MaxUint16, math.MaxUint16 + 1} {
		s := strings.Repeat("x", n)
		text := roundTrip(t, s, func(c *Codec, v *string) { c.Text(v, n) })
		array := appendArrayHeader(nil, n)
		formattest.MustBytes(t, n, array, formattest.LibraryBytes(t, func(e *msgpack.Encoder) error { return e.EncodeArrayLen(n) }))
		array = append(array, s...)
		if c := NewDecoder(array); c.Len(0, n) != n || c.in[c.off:] != s {
			t.Fatalf("array of %d: %v", n, c.err)
		}
		if n == 0 {
			continue
		}
		if c := NewDecoder(array[:len(array)-1]); c.Len(0, n) != 0 || c.err == nil {
			t.Fatalf("an array of %d passed with one byte too few", n)
		}
		c := NewDecoder(text)
		c.Text(&s, n-1)
		if s != "" || c.err == nil {
			t.Fatalf("a string of %d passed a limit of %d", n, n-1)
		}
	}
}

func TestOrderIDEncoding(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) { roundTrip(t, drawOrderID(rt), (*Codec).OrderID) })
}

func drawIssuer(t *rapid.T) Issuer {
	return Issuer(rapid.Uint32Range(0, uint32(MaxIssuer)).Draw(t, "issuer"))
}

func drawOrderID(t *rapid.T) OrderID {
	return OrderID{
		Issuer:    drawIssuer(t),
		Partition: Partition(rapid.Uint16Range(0, Partitions-1).Draw(t, "partition")),
		SKU:       rapid.Uint32().Draw(t, "sku number"),
		Counter:   rapid.Uint64().Draw(t, "counter"),
	}
}

// values has a field of every type that a Codec supports.
type values struct {
	length       int
	u64          uint64
	u32          uint32
	i64          int64
	text         string
	flag, absent bool
	id           OrderID
}

var valueTypes = []string{"array", "uint64", "int64", "string", "bool", "nil", "order id", "uint32", "array of 2"}

func (v *values) code(c *Codec, typ string) {
	switch typ {
	case "array":
		v.length = c.Len(v.length, math.MaxInt)
	case "uint64":
		Uint(c, &v.u64, math.MaxUint64)
	case "int64":
		c.Int(&v.i64)
	case "string":
		c.Text(&v.text, 1<<20)
	case "bool":
		c.Bool(&v.flag)
	case "nil":
		v.absent = c.Nil(v.absent)
	case "order id":
		c.OrderID(&v.id)
	case "uint32":
		Uint(c, &v.u32, math.MaxUint32)
	case "array of 2":
		c.Array(2)
	}
}

func TestDecoderRejectsNonCanonicalInput(t *testing.T) {
	for _, c := range []struct{ name, reader, in string }{
		{"nothing", "uint64", ""}, {"nothing", "int64", ""}, {"nothing", "string", ""}, {"nothing", "bool", ""}, {"nothing", "array", ""},
		{"minus one", "uint64", "\xff"}, {"minus one of 8 bits", "uint64", "\xd0\xff"}, {"signed 1", "uint64", "\xd0\x01"},
		{"minus one", "uint32", "\xff"}, {"2^32", "uint32", "\xcf\x00\x00\x00\x01\x00\x00\x00\x00"},
		{"2^63", "int64", "\xcf\x80\x00\x00\x00\x00\x00\x00\x00"},
		{"127 in 8 bits", "uint64", "\xcc\x7f"}, {"255 in 16 bits", "uint64", "\xcd\x00\xff"},
		{"65535 in 32 bits", "uint64", "\xce\x00\x00\xff\xff"}, {"2^32-1 in 64 bits", "uint64", "\xcf\x00\x00\x00\x00\xff\xff\xff\xff"},
		{"positive in signed form", "int64", "\xd1\x01\x00"}, {"-32 in 8 bits", "int64", "\xd0\xe0"},
		{"-128 in 16 bits", "int64", "\xd1\xff\x80"}, {"-32768 in 32 bits", "int64", "\xd2\xff\xff\x80\x00"},
		{"-2^31 in 64 bits", "int64", "\xd3\xff\xff\xff\xff\x80\x00\x00\x00"},
		{"cut number", "uint64", "\xcd\x01"}, {"cut number", "int64", "\xd3\x80\x00"}, {"float", "int64", "\xca\x00\x00\x00\x00"},
		{"nil", "uint64", "\xc0"}, {"nil", "string", "\xc0"}, {"nil", "bool", "\xc0"}, {"nil", "array", "\xc0"},
		{"31 bytes in the 8-bit form", "string", "\xd9\x1f" + strings.Repeat("x", 31)}, {"binary", "string", "\xc4\x01x"},
		{"255 bytes in the 16-bit form", "string", "\xda\x00\xff" + strings.Repeat("x", 255)},
		{"cut string", "string", "\xa2x"}, {"bomb", "string", "\xdb\xff\xff\xff\xff"}, {"bomb", "array", "\xdd\xff\xff\xff\xff"},
		{"15 in the 16-bit form", "array", "\xdc\x00\x0f" + strings.Repeat("\x00", 15)}, {"map", "array", "\x80"},
		{"too short", "array of 2", "\x91\x00"}, {"too long", "array of 2", "\x93\x00\x00\x00"},
		{"number for a truth value", "bool", "\x01"}, {"byte follows", "bool", "\xc2\x00"},
		{"partition 1024", "order id", "\x94\x00\xcd\x04\x00\x00\x01"}, {"issuer 2^25", "order id", "\x94\xce\x02\x00\x00\x00\x00\x00\x01"},
	} {
		t.Run(c.reader+"/"+c.name, func(t *testing.T) {
			r := NewDecoder([]byte(c.in))
			new(values).code(r, c.reader)
			err := r.End()
			if !errors.Is(err, ErrMalformed) {
				t.Fatalf("% x: error %v, want ErrMalformed", c.in, err)
			}
			var after values
			for _, typ := range valueTypes {
				after.code(r, typ)
			}
			if after != (values{}) {
				t.Fatal("a read after an error returned something")
			}
			if r.End() != err {
				t.Fatalf("the first error %v became %v", err, r.err)
			}
		})
	}
}

// FuzzReader decodes random types from random bytes. Accepted input must encode to the same bytes.
func FuzzReader(f *testing.F) {
	f.Add([]byte("\x94\x00\xcd\x03\xff\x00\x01\xa3abc\xc3\xc0"), []byte{0, 1, 1, 1, 1, 3, 4, 5})
	f.Add([]byte("\xdd\xff\xff\xff\xff"), []byte{0})
	f.Fuzz(func(t *testing.T, in, types []byte) {
		dec, enc := NewDecoder(in), NewEncoder(nil)
		for _, b := range types {
			var v values
			typ := valueTypes[int(b)%len(valueTypes)]
			v.code(dec, typ)
			if dec.err != nil {
				return
			}
			v.code(enc, typ)
		}
		formattest.MustBytes(t, "decoded and encoded", enc.out, in[:dec.off])
	})
}

func TestScanAccepts(t *testing.T) {
	for _, c := range []struct{ name, value string }{
		{"small number", "\x05"}, {"small negative number", "\xff"}, {"nil", "\xc0"}, {"false", "\xc2"}, {"true", "\xc3"},
		{"uint8", "\xcc\x01"}, {"uint64", "\xcf\x00\x00\x00\x00\x00\x00\x00\x01"}, {"int8", "\xd0\x01"}, {"int64", "\xd3" + strings.Repeat("\x01", 8)},
		{"no text", "\xa0"}, {"text", "\xa3abc"}, {"text of 8 bits", "\xd9\x03abc"}, {"text of 16 bits", "\xda\x00\x03abc"},
		{"text of 32 bits", "\xdb\x00\x00\x00\x03abc"}, {"binary", "\xc4\x01x"}, {"no elements", "\x90"}, {"two elements", "\x92\x01\xa1x"},
		{"two elements in 16 bits", "\xdc\x00\x02\x01\x02"}, {"two elements in 32 bits", "\xdd\x00\x00\x00\x02\x01\x02"},
		{"after an empty array", "\x93\x90\x90\x01"}, {"arrays side by side", "\x92\x92\x01\x02\x91\x91\x03"},
		{"as deep as may be", strings.Repeat("\x91", 16) + "\x05"},
	} {
		t.Run(c.name, func(t *testing.T) {
			for _, more := range []string{"", "\x05", "\xdd\xff"} {
				if n, err := scanValue(c.value+more, 16); err != nil || n != len(c.value) {
					t.Fatalf("% x and % x: %d, %v, want %d", c.value, more, n, err, len(c.value))
				}
			}
			for cut := range len(c.value) {
				if _, err := scanValue(c.value[:cut], 16); !errors.Is(err, ErrMalformed) {
					t.Fatalf("% x passed: %v", c.value[:cut], err)
				}
			}
		})
	}
}

func TestScanRefuses(t *testing.T) {
	for _, c := range []struct{ name, value string }{
		{"nothing", ""}, {"array of 2 GiB in 5 bytes", "\xdd\x7f\xff\xff\xff"}, {"array of 4 GiB in 5 bytes", "\xdd\xff\xff\xff\xff"},
		{"text of 4 GiB in 5 bytes", "\xdb\xff\xff\xff\xff"}, {"array one longer than its input", "\x93\x01\x01"},
		{"text one longer than its input", "\xa4abc"}, {"map bomb", "\xdf\xff\xff\xff\xff"}, {"binary bomb", "\xc6\xff\xff\xff\xff"},
		{"extension bomb", "\xc9\xff\xff\xff\xff\x01"}, {"map", "\x81\xa1a\x01"}, {"map of 16 bits", "\xde\x00\x00"}, {"binary of 16 bits", "\xc5\x00\x01x"},
		{"extension", "\xd4\x01x"}, {"float", "\xca\x00\x00\x00\x00"}, {"double", "\xcb" + strings.Repeat("\x00", 8)}, {"unused code", "\xc1"},
		{"one too deep", strings.Repeat("\x91", 17) + "\x05"}, {"a million deep", strings.Repeat("\x91", 1_000_000) + "\x05"},
		{"deep in its last element", "\x93\x01\x02" + strings.Repeat("\x91", 16) + "\x05"},
		{"lengths that fit one by one only", "\x92\x95\x01\x02\x03\x04\x05\x95\x01\x02\x03\x04"},
	} {
		t.Run(c.name, func(t *testing.T) {
			if n, err := scanValue(c.value, 16); !errors.Is(err, ErrMalformed) {
				t.Fatalf("%d, %v, want ErrMalformed", n, err)
			}
		})
	}
}

func TestScanDoesNotAllocate(t *testing.T) {
	value := strings.Repeat("\x91", 16) + "\xa3abc"
	if allocs := testing.AllocsPerRun(100, func() { _, _ = scanValue(value, 16) }); allocs != 0 {
		t.Fatalf("%v allocations", allocs)
	}
}

// A tree of numbers and texts within the depth is scanned to its end.
func TestScanAcceptsLibraryOutput(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		value := drawTree(rt, 16)
		b := formattest.LibraryBytes(t, func(e *msgpack.Encoder) error { return e.Encode(value) })
		if n, err := scanValue(string(b)+"\x05", 16); err != nil || n != len(b) {
			rt.Fatalf("%v: %d, %v, want %d", value, n, err, len(b))
		}
	})
}

func drawTree(t *rapid.T, depth int) any {
	switch kind := rapid.IntRange(0, 9).Draw(t, "kind"); {
	case kind < 3 && depth > 0:
		list := []any{}
		for range rapid.IntRange(0, 4).Draw(t, "elements") {
			list = append(list, drawTree(t, depth-1))
		}
		return list
	case kind < 6:
		return rapid.Int64().Draw(t, "number")
	case kind < 8:
		return rapid.String().Draw(t, "text")
	}
	return rapid.Bool().Draw(t, "truth")
}

// FuzzScan checks that the library decodes every scanned value fully, with bounded allocation.
func FuzzScan(f *testing.F) {
	f.Add([]byte("\x93\x01\xa3abc\x92\xc0\xc3"))
	f.Add([]byte("\xdd\x7f\xff\xff\xff"))
	f.Add([]byte(strings.Repeat("\x91", 40) + "\x05"))
	f.Fuzz(func(t *testing.T, in []byte) {
		n, err := scanValue(string(in), 16)
		if err != nil {
			return
		}
		d := msgpack.NewDecoder(bytes.NewReader(in))
		spent := formattest.Allocated(func() { _, err = d.DecodeInterface() })
		if left := d.Buffered().(*bytes.Reader).Len(); err != nil || len(in)-left != n {
			t.Fatalf("scanned %d of % x, the library %d: %v", n, in, len(in)-left, err)
		}
		if limit := formattest.AllocationBound(in); spent > limit {
			t.Fatalf("%d bytes allocated for %d, bound %d", spent, n, limit)
		}
	})
}

// scanValue returns the length of the first value in s.
func scanValue(s string, maxDepth int) (int, error) {
	c := Codec{decoding: true, in: s}
	c.skip(maxDepth)
	return c.off, c.err
}

func appendArrayHeader(b []byte, n int) []byte {
	c := NewEncoder(b)
	c.Array(n)
	return c.Bytes()
}

func BenchmarkScan(b *testing.B) {
	value := "\xdc\x03\xe8" + strings.Repeat("\xcd\x03\xe8", 1000)
	b.SetBytes(int64(len(value)))
	for b.Loop() {
		if _, err := scanValue(value, 16); err != nil {
			b.Fatal(err)
		}
	}
}
