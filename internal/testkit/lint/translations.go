// This file keeps a translated page equal to its English original in everything that does not
// depend on the language: commands, names, links and figures.

package lint

import (
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// chinese is in the name of a translation, before the extension.
const chinese = ".zh-CN"

var (
	// fact matches, in this order: a code block, inline code, the target of a link, a heading's
	// marker, a number, and a word. The last matters only if it is in numberWords.
	fact = regexp.MustCompile("(?ms)^```.*?^```|`[^`]+`" + `|\]\([^)]+\)|^#+ |\d+([.,]\d+)*|[A-Za-z]+(-[A-Za-z]+)*`)
	word = regexp.MustCompile(`^[A-Za-z]`)

	// numberWords are written as digits in a translation. "One" is absent, because it is mostly
	// no figure.
	numberWords = map[string]int{
		"two": 2, "three": 3, "four": 4, "five": 5, "six": 6, "seven": 7, "eight": 8, "nine": 9,
		"ten": 10, "eleven": 11, "twelve": 12,
	}
)

// section has the facts from one heading to the next.
type section struct {
	offset int
	facts  []string
}

// checkTranslations compares each section of a translation with that of the original. The order
// within a section is free, because it depends on the grammar.
func checkTranslations(t *Tree) []Finding {
	texts := map[string]string{}
	for _, f := range t.texts {
		texts[f.path] = f.text
	}
	var found []Finding
	for _, f := range t.texts {
		name, translated := strings.CutSuffix(f.path, chinese+".md")
		if !translated {
			continue
		}
		original := name + ".md"
		want := sectionsOf(texts[original])
		have := sectionsOf(f.text)
		if len(have) != len(want) {
			found = append(found, Finding{Path: f.path, Text: fmt.Sprintf("%d headings, but %s has %d", len(have)-1, original, len(want)-1)})
			continue
		}
		for i, s := range have {
			if missing := without(want[i].facts, s.facts); len(missing) > 0 {
				found = append(found, f.findingAt(s.offset, fmt.Sprintf("this section lacks %q of %s", missing, original)))
			}
			if extra := without(s.facts, want[i].facts); len(extra) > 0 {
				found = append(found, f.findingAt(s.offset, fmt.Sprintf("this section has %q, unlike %s", extra, original)))
			}
		}
	}
	return found
}

func sectionsOf(page string) []section {
	sections := []section{{}}
	for _, at := range fact.FindAllStringIndex(page, -1) {
		text := page[at[0]:at[1]]
		last := &sections[len(sections)-1]
		number := numberWords[strings.ToLower(text)]
		switch {
		case text[0] == '#':
			sections = append(sections, section{offset: at[0]})
		case number > 0:
			last.facts = append(last.facts, strconv.Itoa(number))
		case !word.MatchString(text):
			// A link may lead to a page in either language.
			last.facts = append(last.facts, strings.ReplaceAll(text, chinese, ""))
		}
	}
	return sections
}

// without returns what is left of facts after each of others has removed one equal element.
func without(facts, others []string) []string {
	rest := slices.Clone(facts)
	for _, other := range others {
		if i := slices.Index(rest, other); i >= 0 {
			rest = slices.Delete(rest, i, i+1)
		}
	}
	return rest
}
