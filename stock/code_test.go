package stock

import (
	"strings"
	"testing"
	"unicode"

	"pgregory.net/rapid"
)

func TestNormalizeCode(t *testing.T) {
	for want, forms := range map[string][]string{
		"TEA-10":  {"tea-10", " Tea - 10\r\n", "\ufefft\u00adea\u00a0\u201110\u200b\ufe0f", "ｔｅａ－１０"},
		"GRÜSSE":  {"grüße", "GRU\u0308ẞE", "gru\u200d\u0308sse"},
		"INDIRIM": {"İNDİRİM", "ındırım"},
		"":        {" ", "\u200b", "a\x00", "a\xff", strings.Repeat("a", MaxNameBytes+1)},
	} {
		for _, typed := range append(forms, want) {
			if got := NormalizeCode(typed); got != want {
				t.Errorf("%q becomes %q, want %q", typed, got, want)
			}
		}
	}
}

func TestNormalizeCodeIsIdempotent(t *testing.T) {
	letters := rapid.RuneFrom([]rune("aiß \u0307"), unicode.Latin, unicode.Greek, unicode.Mn, unicode.Cf, unicode.Sk, unicode.Hangul)
	rapid.Check(t, func(t *rapid.T) {
		code := NormalizeCode("x" + rapid.StringOfN(letters, 0, 8, -1).Draw(t, "typed"))
		if again := NormalizeCode(code); again != code {
			t.Fatalf("%q becomes %q", code, again)
		}
	})
}

// Replicas with different tables could store one code under different names (R1).
func TestNormalizeCodeHasFixedTables(t *testing.T) {
	// Unicode 16 has added U+A7CB as the upper case of U+0264.
	for typed, want := range map[string]string{"\u0264": "\u0264", "\ua7cb": ""} {
		if got := NormalizeCode(typed); got != want {
			t.Errorf("%+q became %+q, want %+q", typed, got, want)
		}
	}
}
