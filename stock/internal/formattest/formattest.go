// Package formattest has the helpers that the tests of several encodings share. It does not import
// stock, so that the tests inside that package can use it.
package formattest

import (
	"bytes"
	"reflect"
	"runtime"
	"strings"
	"testing"

	"github.com/vmihailenco/msgpack/v5"
	"pgregory.net/rapid"
)

// LibraryBytes returns what msgpack/v5 in compact form writes.
func LibraryBytes(t testing.TB, write func(e *msgpack.Encoder) error) []byte {
	t.Helper()
	var buf bytes.Buffer
	e := msgpack.NewEncoder(&buf)
	e.UseCompactInts(true)
	if err := write(e); err != nil {
		t.Fatal(err)
	}
	return buf.Bytes()
}

// MustBytes fails the test unless got equals want, and shows the first difference.
func MustBytes(t testing.TB, what any, got, want []byte) {
	t.Helper()
	if bytes.Equal(got, want) {
		return
	}
	at := 0
	for at < min(len(got), len(want)) && got[at] == want[at] {
		at++
	}
	from := max(0, at-8)
	t.Fatalf("%v: %d bytes, want %d; they differ at %d: % x, want % x", what, len(got), len(want), at,
		got[from:min(len(got), at+24)], want[from:min(len(want), at+24)])
}

// Allocated returns the bytes that the process allocates while f runs.
func Allocated(f func()) uint64 {
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	f()
	runtime.ReadMemStats(&after)
	return after.TotalAlloc - before.TotalAlloc
}

// AllocationBound allows for the worst case: a 4-byte command decodes to a few hundred bytes.
func AllocationBound(data []byte) uint64 { return 128*uint64(len(data)) + 128<<10 }

// SomeUUID contains every hexadecimal digit.
const SomeUUID = "0189abcd-ef23-4567-89ab-cdef01234567"

// DrawPageText favours texts that begin alike, and texts that are nearly UUIDs.
func DrawPageText(t *rapid.T) []byte {
	const maxBytes = 255 // stock.MaxUserBytes; the tests of stock import this package
	start := rapid.SampledFrom([]string{"", "\x00", "order-", "order-2026-", "0189", "order-2026-12-24-"}).Draw(t, "start")
	s := []byte(start + rapid.OneOf(
		rapid.StringMatching(`[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}`),
		rapid.StringOfN(rapid.RuneFrom([]rune("\x0001")), 0, 16, -1),
		rapid.Just(strings.Repeat("x", maxBytes-len(start))),
	).Draw(t, "rest"))
	if len(s) > 0 && rapid.Bool().Draw(t, "altered") {
		s[rapid.IntRange(0, len(s)-1).Draw(t, "at")] = rapid.Byte().Draw(t, "byte")
	}
	return s
}

// Populate sets each field below v to something that is not zero.
func Populate(v reflect.Value) {
	switch v.Kind() {
	case reflect.Struct:
		for i := range v.NumField() {
			if v.Type().Field(i).Tag.Get("msgpack") != "-" {
				Populate(v.Field(i))
			}
		}
	case reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		Populate(v.Elem())
	case reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), 2, 2))
		fallthrough
	case reflect.Array:
		for i := range v.Len() {
			Populate(v.Index(i))
		}
	case reflect.String:
		v.SetString("text")
	case reflect.Bool:
		v.SetBool(true)
	case reflect.Int64, reflect.Int32, reflect.Int:
		v.SetInt(5)
	default:
		v.SetUint(5)
	}
}
