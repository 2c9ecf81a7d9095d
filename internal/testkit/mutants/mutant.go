// Package mutants injects one bug at a time into the product and checks that a test fails.
//
// This is mutation analysis (DeMillo, Lipton, Sayward, "Hints on Test Data Selection", 1978) with
// hand-picked mutants: each is a plausible mistake that breaks a guarantee. Sources are never
// modified; the compiler reads the mutated file through "go test -overlay".
//
// A plain test run checks only that every mutant still matches. ".ci/run mutants" kills them all.
// To kill one:
//
//	go test ./internal/testkit/mutants -v -run TestMutants/NAME -args -kill
package mutants

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"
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

// mutations returns one mutated copy of source for each match of from.
func mutations(source, from, to string) (copies []string) {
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
			copies = append(copies, source[:first.offset]+expanded+source[last.offset+len(last.text):])
		}
	}
	return copies
}

// apply returns the path of the matching file and its mutated text.
func (m mutant) apply(root string) (path, mutated string, err error) {
	files, err := filepath.Glob(filepath.Join(root, m.dir, "*.go"))
	if err != nil {
		return "", "", err
	}
	matches := 0
	for _, file := range files {
		if strings.HasSuffix(file, "_test.go") {
			continue
		}
		source, err := os.ReadFile(file)
		if err != nil {
			return "", "", err
		}
		for _, text := range mutations(string(source), m.from, m.to) {
			path = file
			mutated = text
			matches++
		}
	}
	if matches != 1 {
		return "", "", fmt.Errorf("%w %s: %q matches %d times in %s", errInvalid, m.name, m.from, matches, m.dir)
	}
	if strings.Contains(m.to, "time.Now") && !strings.Contains(mutated, `"time"`) {
		mutated = strings.Replace(mutated, "\nimport ", "\nimport \"time\"\nimport ", 1)
	}
	return path, mutated, nil
}

// kill runs the mutant's tests with the bug injected and returns the first test that failed or
// was still running after timeout. root is the module's absolute path, scratch an empty directory.
func (m mutant) kill(ctx context.Context, root, scratch string, timeout time.Duration) (string, error) {
	path, mutated, err := m.apply(root)
	if err != nil {
		return "", err
	}
	source := filepath.Join(scratch, "mutant.go")
	overlay := filepath.Join(scratch, "overlay.json")
	mapping, err := json.Marshal(map[string]map[string]string{"Replace": {path: source}})
	err = errors.Join(err, os.WriteFile(source, []byte(mutated), 0o600), os.WriteFile(overlay, mapping, 0o600))
	if err != nil {
		return "", err
	}
	out, err := runTests(ctx, root, m.testDir, m.tests, "-overlay", overlay, "-timeout", timeout.String())
	if err == nil {
		return "", fmt.Errorf("%w: %s: %s", errSurvived, m.name, m.effect)
	}
	if test := firstFailure(out); test != "" {
		return test, nil
	}
	return "", fmt.Errorf("%w %s: %w: %s", errInvalid, m.name, err, out)
}

// runTests runs the tests of dir that match a pattern, up to the first failure.
func runTests(ctx context.Context, root, dir, pattern string, flags ...string) (string, error) {
	// Compiling takes most of a mutant's time, so this module is built without optimization.
	const fastBuild = "-gcflags=./...=-N -l -dwarf=false -c=1"
	args := []string{"test", "./" + dir, fastBuild, "-v", "-vet=off", "-count=1", "-failfast", "-run", pattern}
	cmd := exec.CommandContext(ctx, "go", append(args, flags...)...)
	cmd.Dir = root
	cmd.Env = append(cmd.Environ(), "LONG_TESTS=1", "GOGC=400")
	out, err := cmd.CombinedOutput()
	return string(out), err
}

var (
	failedTest  = regexp.MustCompile(`(?m)^\s*--- FAIL: (Test\w+)`)
	startedTest = regexp.MustCompile(`(?m)^=== RUN   (Test\w+)`)
)

// firstFailure parses the output of "go test -v". After a panic or a timeout it returns the test
// that started last.
func firstFailure(out string) string {
	if found := failedTest.FindStringSubmatch(out); found != nil {
		return found[1]
	}
	before, _, panicked := strings.Cut(out, "panic: ")
	if started := startedTest.FindAllStringSubmatch(before, -1); panicked && started != nil {
		return started[len(started)-1][1]
	}
	return ""
}
