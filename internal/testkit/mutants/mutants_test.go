package mutants

import (
	"cmp"
	"errors"
	"flag"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"holdfast/internal/testkit/longtest"
	"holdfast/internal/testkit/waittest"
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
	names, baselines := map[string]bool{}, map[string]*baseline{}
	tests := testNames{}
	for _, m := range all() {
		if names[m.name] {
			t.Errorf("duplicate mutant %s", m.name)
		}
		names[m.name] = true
		if !regexp.MustCompile(*only).MatchString(m.name) {
			continue
		}
		t.Run(m.name, func(t *testing.T) {
			if _, _, err := m.apply(root); err != nil {
				t.Error(err)
			}
			if !tested(m, tests.of(t, m.testDir)) {
				t.Errorf("no test of %s matches %s", m.testDir, m.tests)
			}
			if !*kill || t.Failed() {
				return
			}
			b := cmp.Or(baselines[m.testDir], &baseline{dir: m.testDir})
			b.patterns = append(b.patterns, m.tests)
			baselines[m.testDir] = b
			t.Parallel() // returns when all selected mutants have added their patterns
			test, err := m.kill(t.Context(), absolute(t), t.TempDir(), b.timeout(t))
			if err != nil {
				t.Fatal(err)
			}
			t.Log("killed by", test)
		})
	}
}

// baseline is one run of a package's tests without a bug, for all mutants that need them.
type baseline struct {
	dir      string
	patterns []string

	once sync.Once
	took time.Duration
	out  string
	err  error
}

// timeout requires that the tests pass, and returns after which time a mutant's tests count as
// hanging. That follows the baseline's duration, so that a slow machine does not kill a mutant.
func (b *baseline) timeout(t *testing.T) time.Duration {
	t.Helper()
	module := absolute(t)
	b.once.Do(func() {
		began := time.Now()
		b.out, b.err = runTests(t.Context(), module, b.dir, strings.Join(b.patterns, "|"))
		b.took = time.Since(began)
	})
	if b.err != nil {
		t.Fatalf("the tests fail without a mutant: %v: %s", b.err, b.out)
	}
	return time.Minute + b.took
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
	longtest.SkipOutsideGate(t, "compiles three mutants")
	for to, want := range map[string]error{"return $f[0+1]": errSurvived, "return func": errInvalid, "return $f[0]": nil} {
		m := mutant{dir: "internal/testkit/mutants", from: "return $f[1]", to: to, testDir: "internal/testkit/mutants", tests: "TestFirstFailure"}
		test, err := m.kill(t.Context(), absolute(t), t.TempDir(), waittest.Patience)
		if !errors.Is(err, want) || (err == nil && test != m.tests) {
			t.Errorf("%s: killed by %q, error %v, want %v", to, test, err, want)
		}
	}
}

func TestPatternsIgnoreNamesLayoutAndComments(t *testing.T) {
	for source, want := range map[string][]string{
		"a.n += a.m":             {"a.n = 0"},
		"{ b.n+= // why\n b.m }": {"{ b.n = 0 }"},
		"a.n += b.m":             nil,
		"// a.n += a.m":          nil,
	} {
		if got := mutations(source, "$x.n += $x.m", "$x.n = 0"); !slices.Equal(got, want) {
			t.Errorf("%q: got %q, want %q", source, got, want)
		}
	}
}
