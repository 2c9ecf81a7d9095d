package mutants

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"holdfast/internal/testkit/longtest"
)

var (
	kill = flag.Bool("kill", false, "run the tests of every mutant; takes minutes")
	only = flag.String("only", "", "pattern of the mutants to check")
)

const root = "../../.."

// TestMutants checks that each mutant matches one place and names existing tests. With -kill, these
// tests must pass without the mutant and fail with it.
func TestMutants(t *testing.T) {
	if len(all()) < 65 {
		t.Errorf("only %d mutants", len(all()))
	}
	names := map[string]bool{}
	suites := map[string]*suite{}
	tests := testNames{}
	for _, m := range all() {
		if names[m.name] {
			t.Errorf("duplicate mutant %s", m.name)
		}
		names[m.name] = true
		if !regexp.MustCompile(*only).MatchString(m.name) {
			continue
		}
		if *kill && suites[m.testDir] == nil {
			suites[m.testDir] = &suite{dir: m.testDir, scratch: t.TempDir()}
		}
		t.Run(m.name, func(t *testing.T) {
			s, err := m.locate(absolute(t))
			if err != nil {
				t.Error(err)
			}
			if !tested(m, tests.of(t, m.testDir)) {
				t.Errorf("no test of %s matches %s", m.testDir, m.tests)
			}
			if !*kill || t.Failed() {
				return
			}
			shared := suites[m.testDir]
			shared.add(s)
			t.Parallel() // returns when all selected mutants have been added
			test, err := shared.kill(t, s)
			if err != nil {
				t.Fatal(err)
			}
			t.Log("killed by", test)
		})
	}
}

// A pattern can still match after a change that breaks its replacement, such as a new parameter.
func TestEveryMutantCompiles(t *testing.T) {
	longtest.Skip(t, "compiles the product")
	var sites []site
	args := []string{"-gcflags=./...=-N -l -e -dwarf=false"}
	for _, m := range all() {
		s, err := m.locate(absolute(t))
		if err != nil {
			t.Fatal(err)
		}
		if _, ok := s.switchable(); ok {
			sites = append(sites, s)
			args = append(args, "./"+m.dir)
		}
	}
	if err := goWithMutants(t.Context(), absolute(t), t.TempDir(), sites, "build", args...); err != nil {
		t.Error(err)
	}
}

// suite is the tests of one package, for all mutants that need them.
type suite struct {
	dir, scratch string
	patterns     []string
	switchable   []site

	once     sync.Once
	binary   binary        // with the switchable mutants
	baseline time.Duration // of all patterns, without an active mutant
	err      error
}

func (u *suite) add(s site) {
	u.patterns = append(u.patterns, s.tests)
	if _, ok := s.switchable(); ok {
		u.switchable = append(u.switchable, s)
	}
}

// prepare compiles the tests, and requires that they pass while no mutant is active.
func (u *suite) prepare(ctx context.Context, module string) (err error) {
	u.binary, err = compile(ctx, module, u.scratch, u.dir, u.switchable)
	if err != nil {
		return err
	}
	began := time.Now()
	out, err := u.binary.run(ctx, "", strings.Join(u.patterns, "|"), 20*time.Minute)
	if err != nil {
		return fmt.Errorf("the tests fail without a mutant: %w: %s", err, out)
	}
	u.baseline = time.Since(began)
	return nil
}

// kill returns the test that detects a mutant. The time after which a test counts as hanging
// follows the baseline, so that a slow machine does not kill a mutant.
func (u *suite) kill(t *testing.T, s site) (test string, err error) {
	t.Helper()
	module := absolute(t)
	u.once.Do(func() { u.err = u.prepare(t.Context(), module) })
	if u.err != nil {
		return "", u.err
	}
	b := u.binary
	if !slices.Contains(u.switchable, s) {
		b, err = compile(t.Context(), module, t.TempDir(), u.dir, []site{s})
		if err != nil {
			return "", err
		}
	}
	return b.kill(t.Context(), s.mutant, time.Minute+u.baseline)
}

// testNames caches the tests of each directory, because many mutants share one.
type testNames map[string][]string

func (n testNames) of(t *testing.T, dir string) []string {
	t.Helper()
	if tests, cached := n[dir]; cached {
		return tests
	}
	files, err := filepath.Glob(filepath.Join(root, dir, "*_test.go"))
	if err != nil {
		t.Fatal(err)
	}
	var tests []string
	for _, name := range files {
		text, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		for _, rest := range strings.Split(string(text), "\nfunc Test")[1:] {
			name, _, _ := strings.Cut(rest, "(")
			tests = append(tests, "Test"+name)
		}
	}
	n[dir] = tests
	return tests
}

// tested reports whether each part of a mutant's pattern names a test of its package.
func tested(m mutant, tests []string) bool {
	for part := range strings.SplitSeq(m.tests, "|") {
		if !slices.ContainsFunc(tests, regexp.MustCompile(part).MatchString) {
			return false
		}
	}
	return true
}

func absolute(t *testing.T) string {
	t.Helper()
	dir, err := filepath.Abs(root)
	if err != nil {
		t.Fatal(err)
	}
	return dir
}

func TestFirstFailure(t *testing.T) {
	for _, c := range []struct{ name, out, want string }{
		{"a failure", "=== RUN\n--- FAIL: TestOne (0.1s)\n    --- FAIL: TestOne/sub (0s)\n", "TestOne"},
		{"a panic", "=== RUN   TestOne\n--- PASS: TestOne (0s)\n=== RUN   TestTwo\npanic: index out of range\n\ngoroutine 7 [running]:\n", "TestTwo"},
		{"no time", "=== RUN   TestThree\n=== RUN   TestThree/sub\npanic: test timed out after 1m30s\n", "TestThree"},
		{"nothing", "=== RUN   TestOne\n--- PASS: TestOne (0s)\nPASS\n", ""},
	} {
		if got := firstFailure(c.out); got != c.want {
			t.Errorf("%s: %q, want %q", c.name, got, c.want)
		}
	}
}

func TestKillDistinguishesSurvivedInvalidAndKilled(t *testing.T) {
	longtest.SkipOutsideGate(t, "compiles mutants")
	const self = "internal/testkit/mutants"
	type verdict struct {
		from, to string
		want     error
	}
	for name, verdicts := range map[string][]verdict{
		"in one binary": {
			{"return $f[1]", "return $f[0]", nil},
			{"return $f[1]", "return $f[0+1]", errSurvived},
			{"failedTest = regexp.MustCompile(", `failedTest = regexp.MustCompile("x" +`, nil},
		},
		"a type error": {{"return $f[1]", "return $f", errInvalid}},
	} {
		t.Run(name, func(t *testing.T) {
			u := &suite{dir: self, scratch: t.TempDir()}
			var sites []site
			for _, v := range verdicts {
				m := mutant{name: v.to, dir: self, from: v.from, to: v.to, testDir: self, tests: "TestFirstFailure"}
				s, err := m.locate(absolute(t))
				if err != nil {
					t.Fatal(err)
				}
				u.add(s)
				sites = append(sites, s)
			}
			for i, s := range sites {
				test, err := u.kill(t, s)
				if want := verdicts[i].want; !errors.Is(err, want) || (err == nil && test != s.tests) {
					t.Errorf("%s: killed by %q, error %v, want %v", s.to, test, err, want)
				}
			}
		})
	}
}

func TestPatternsIgnoreNamesLayoutAndComments(t *testing.T) {
	for source, want := range map[string][]string{
		"a.n += a.m":             {"a.n = 0"},
		"{ b.n+= // why\n b.m }": {"{ b.n = 0 }"},
		"a.n += b.m":             nil,
		"// a.n += a.m":          nil,
	} {
		var got []string
		for _, e := range mutations(source, "$x.n += $x.m", "$x.n = 0") {
			got = append(got, e.apply(source))
		}
		if !slices.Equal(got, want) {
			t.Errorf("%q: got %q, want %q", source, got, want)
		}
	}
}
