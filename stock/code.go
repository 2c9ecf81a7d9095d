package stock

import (
	"strings"
	"unicode"
	"unicode/utf8"

	"golang.org/x/text/unicode/norm"
	"golang.org/x/text/unicode/rangetable"
)

const (
	// maxTypedCodeBytes leaves room for spaces and full-width letters.
	maxTypedCodeBytes = 8 * MaxNameBytes
	// maxCodeRounds bounds the search for a form that no longer changes.
	maxCodeRounds = 4
)

// NormalizeCode returns the form in which the codes of promotions are stored and compared: Unicode
// NFKC in upper case, without whitespace and invisible characters, and with one kind of dash. It
// returns "" if typed can be no code, for example because it is too long. For every s:
//
//	NormalizeCode(NormalizeCode(s)) = NormalizeCode(s)
//
// The state machine calls it, so its result must not depend on the version of Go (R1). A code
// therefore has only characters of Unicode 15, whose normal forms later versions keep.
func NormalizeCode(typed string) string {
	if len(typed) > maxTypedCodeBytes || !utf8.ValidString(typed) || strings.ContainsFunc(typed, isNewRune) {
		return ""
	}
	// One round is not enough, because a letter can combine with an accent once it has another
	// case, or once the character between them is gone.
	code := typed
	for range maxCodeRounds {
		next := strings.ReplaceAll(strings.Map(foldCodeRune, norm.NFKC.String(code)), "ß", "SS")
		if next != code {
			code = next
			continue
		}
		if len(code) > MaxNameBytes || strings.ContainsFunc(code, unicode.IsControl) {
			return ""
		}
		return code
	}
	return ""
}

// foldCodeRune returns -1 for a character that a code ignores.
func foldCodeRune(r rune) rune {
	switch {
	case unicode.IsSpace(r):
		return -1
	case r < utf8.RuneSelf:
		return unicode.ToUpper(r)
	case unicode.In(r, unicode.Cf, unicode.Variation_Selector, unicode.Other_Default_Ignorable_Code_Point):
		return -1
	case unicode.Is(unicode.Dash, r):
		return '-'
	}
	upper := unicode.ToUpper(unicode.ToLower(r)) // Some letters have two forms in one case.
	if isNewRune(upper) {
		return r
	}
	return upper
}

var unicode15 = rangetable.Assigned("15.0.0")

func isNewRune(r rune) bool { return r >= utf8.RuneSelf && !unicode.Is(unicode15, r) }
