// Package mutants injects one bug at a time into the product and checks that a test fails.
//
// This is mutation analysis (DeMillo, Lipton, Sayward, "Hints on Test Data Selection", 1978) with
// hand-picked mutants: each is a plausible mistake that breaks a guarantee. Sources are never
// modified; the compiler reads the mutated files through "go test -overlay".
//
// Start with mutant.go, which finds the place of a mutant. binary.go compiles and runs the tests.
// The other files list the mutants.
//
// A plain test run checks only that every mutant still matches. ".ci/run mutants" kills them all.
// To kill one:
//
//	go test ./internal/testkit/mutants -v -run TestMutants/NAME -args -kill
package mutants

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

var (
	errSurvived = errors.New("mutant survived")
	errInvalid  = errors.New("invalid mutant")
)

// mutant is one injected bug and the tests that must detect it.
type mutant struct {
	name, effect string
	// from is a pattern that must match exactly once in the package at dir; to replaces the match.
	// Matching ignores white space and comments. $x matches any identifier, the same at each use,
	// and expands to that identifier in to.
	dir, from, to string
	// tests is a -run pattern for the package at testDir.
	testDir, tests string
}

func all() []mutant {
	return slices.Concat(domain, actors, shedding, cluster, log, storageAndAPI, changeFeed, entryNode, counts, variants, carts, amounts, reconciliation, scopes, identities, restore,
		orderLines, shadowLedgers, promotionSet, placement, followers, learners, allocation, quotes, rehearsals, autoFreeze, reloads)
}

var (
	tokenPattern = regexp.MustCompile(`//.*|\$?\w+|\S`)
	identifier   = regexp.MustCompile(`^[A-Za-z_]`)
)

type token struct {
	text   string
	offset int
}

// tokenize also splits string literals, so that patterns can match inside SQL statements.
func tokenize(source string) (tokens []token) {
	for _, at := range tokenPattern.FindAllStringIndex(source, -1) {
		if text := source[at[0]:at[1]]; !strings.HasPrefix(text, "//") {
			tokens = append(tokens, token{text, at[0]})
		}
	}
	return tokens
}

// edit replaces the bytes of a source file from start to before end.
type edit struct {
	start, end int
	text       string
}

func (e edit) apply(source string) string { return source[:e.start] + e.text + source[e.end:] }

// mutations returns one edit of source for each match of from.
func mutations(source, from, to string) (edits []edit) {
	pattern := tokenize(from)
	lacks := func(t token) bool { return t.text[0] != '$' && !strings.Contains(source, t.text) }
	if slices.ContainsFunc(pattern, lacks) {
		return nil // Tokenizing every file for every mutant would take seconds.
	}
	tokens := tokenize(source)
	bound := map[string]string{}
	matches := func(want, have token) bool {
		name, wildcard := strings.CutPrefix(want.text, "$")
		if !wildcard {
			return want.text == have.text
		}
		if bound[name] == "" && identifier.MatchString(have.text) {
			bound[name] = have.text
		}
		return bound[name] == have.text
	}
	for ; len(tokens) >= len(pattern); tokens = tokens[1:] {
		clear(bound)
		if slices.EqualFunc(pattern, tokens[:len(pattern)], matches) {
			first := tokens[0]
			last := tokens[len(pattern)-1]
			expanded := os.Expand(to, func(name string) string { return bound[name] })
			edits = append(edits, edit{first.offset, last.offset + len(last.text), expanded})
		}
	}
	return edits
}

// site is the place of a mutant in the product.
type site struct {
	mutant
	path, source string
	edit         edit
}

// locate finds the only match of the mutant's pattern.
func (m mutant) locate(root string) (site, error) {
	files, err := filepath.Glob(filepath.Join(root, m.dir, "*.go"))
	if err != nil {
		return site{}, err
	}
	var sites []site
	for _, file := range files {
		if strings.HasSuffix(file, "_test.go") {
			continue
		}
		source, err := os.ReadFile(file)
		if err != nil {
			return site{}, err
		}
		for _, e := range mutations(string(source), m.from, m.to) {
			sites = append(sites, site{m, file, string(source), e})
		}
	}
	if len(sites) != 1 {
		return site{}, fmt.Errorf("%w %s: %q matches %d times in %s", errInvalid, m.name, m.from, len(sites), m.dir)
	}
	return sites[0], nil
}
