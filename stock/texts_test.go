package stock

import (
	"bytes"
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"
)

const someUUID = "0189abcd-ef23-4567-89ab-cdef01234567"

// drawPageText favours texts that begin alike, and texts that are nearly UUIDs.
func drawPageText(t *rapid.T) []byte {
	start := rapid.SampledFrom([]string{"", "\x00", "order-", "order-2026-", "0189", "order-2026-12-24-"}).Draw(t, "start")
	s := []byte(start + rapid.OneOf(
		rapid.StringMatching(`[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}`),
		rapid.StringOfN(rapid.RuneFrom([]rune("\x0001")), 0, 16, -1),
		rapid.Just(strings.Repeat("x", MaxUserBytes-len(start))),
	).Draw(t, "rest"))
	if len(s) > 0 && rapid.Bool().Draw(t, "altered") {
		s[rapid.IntRange(0, len(s)-1).Draw(t, "at")] = rapid.Byte().Draw(t, "byte")
	}
	return s
}

// Every text of a page is restored exactly, and equals no other text.
func samePackedTexts(t *rapid.T) {
	var prefix textPrefix
	var packed []packedText
	texts := rapid.SliceOfN(rapid.Custom(drawPageText), 1, 6).Draw(t, "texts")
	for _, s := range texts {
		packed = append(packed, appendShortText(nil, &prefix, s))
	}
	for i, p := range packed {
		if _, end := p.span(); end != len(p) || !bytes.Equal(p.appendTo(nil, &prefix), texts[i]) {
			t.Fatalf("%q is read as %q, from %d of %d bytes", texts[i], p.appendTo(nil, &prefix), end, len(p))
		}
		for _, other := range texts {
			if p.equal(&prefix, other) != bytes.Equal(texts[i], other) {
				t.Fatalf("%q and %q are compared wrongly", texts[i], other)
			}
		}
	}
}

func TestPackedTexts(t *testing.T) {
	t.Parallel()
	rapid.Check(t, samePackedTexts)
}

// Keys that differ in one byte, for example only in its case, are different keys (R4).
func TestOnlyExactUUIDsArePacked(t *testing.T) {
	t.Parallel()
	var prefix textPrefix
	prefix.share([]byte("another"))
	original := packedText(appendShortText(nil, &prefix, []byte(someUUID)))
	if len(original) != 1+uuidBytes {
		t.Fatalf("a UUID takes %d bytes", len(original))
	}
	for at := range uuidChars {
		for b := range 256 {
			s := []byte(someUUID)
			s[at] = byte(b)
			got := packedText(appendShortText(nil, &prefix, s)).appendTo(nil, &prefix)
			if !bytes.Equal(got, s) || original.equal(&prefix, s) != (string(s) == someUUID) {
				t.Fatalf("%q is read as %q, or is compared wrongly", s, got)
			}
		}
	}
}

// Users keep the longest names and any number of units, and a cut does not see later changes.
func TestUserTable(t *testing.T) {
	t.Parallel()
	units := []int64{0, 1, manyUnits - 1, manyUnits, manyUnits + 1, math.MaxInt64, -1}
	var table userTable
	var want []userRow
	for i := range 2*pageUsers + 1 {
		u := userRow{name: bytes.Repeat([]byte{byte(i)}, MaxUserBytes), used: units[i%len(units)]}
		table.setUsed(table.push(u.name), u.used)
		want = append(want, u)
	}
	cut, wantCut := table.cut(), slices.Clone(want)
	for i := range want {
		want[i].used = units[(i+1)%len(units)]
		table.setUsed(uint32(i), want[i].used)
	}
	for _, i := range []uint32{0, pageUsers - 1, 2 * pageUsers} {
		table.erase(i)
		want[i].name = nil
	}
	for table, want := range map[*userTable][]userRow{&table: want, &cut: wantCut} {
		for i, w := range want {
			if u := table.get(uint32(i), new(nameBuffer)); !bytes.Equal(u.name, w.name) || u.used != w.used {
				t.Fatalf("user %d is %v, want %v", i, u, w)
			}
		}
	}
}

// The first name of a page is its prefix, which must not outlive an erasure (ADR 80).
func TestErasureRemovesThePrefix(t *testing.T) {
	t.Parallel()
	b, apply := shard(t)
	apply(1, create("shoe", 10))
	for _, user := range []string{"user-erased", "user-kept"} {
		apply(1, order("shoe", user, fmt.Sprint(len(user)), 1))
	}
	apply(1, &EraseUser{Meta: Meta{Key: "e"}, Partition: PartitionOf("shoe"), User: "user-erased"})
	if b.HasUserBytes("erased") || b.slots[0].ledger.used("user-kept") != 1 {
		t.Error("the erased name is in memory, or the other user is lost")
	}
}
