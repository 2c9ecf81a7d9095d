package packedtext

import (
	"bytes"
	"testing"

	"pgregory.net/rapid"

	"holdfast/stock/internal/formattest"
)

// Every text of a page is restored exactly, and equals no other text.
func samePackedTexts(t *rapid.T) {
	var prefix Prefix
	var packed []Text
	texts := rapid.SliceOfN(rapid.Custom(formattest.DrawPageText), 1, 6).Draw(t, "texts")
	for _, s := range texts {
		packed = append(packed, Append(nil, &prefix, s))
	}
	for i, p := range packed {
		if _, end := p.Span(); end != len(p) || !bytes.Equal(p.AppendTo(nil, &prefix), texts[i]) {
			t.Fatalf("%q is read as %q, from %d of %d bytes", texts[i], p.AppendTo(nil, &prefix), end, len(p))
		}
		for _, other := range texts {
			if p.Equal(&prefix, other) != bytes.Equal(texts[i], other) {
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
	var prefix Prefix
	prefix.share([]byte("another"))
	original := Text(Append(nil, &prefix, []byte(formattest.SomeUUID)))
	if len(original) != 1+uuidBytes {
		t.Fatalf("a UUID takes %d bytes", len(original))
	}
	for at := range uuidChars {
		for b := range 256 {
			s := []byte(formattest.SomeUUID)
			s[at] = byte(b)
			got := Text(Append(nil, &prefix, s)).AppendTo(nil, &prefix)
			if !bytes.Equal(got, s) || original.Equal(&prefix, s) != (string(s) == formattest.SomeUUID) {
				t.Fatalf("%q is read as %q, or is compared wrongly", s, got)
			}
		}
	}
}
