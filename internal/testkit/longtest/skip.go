// Package longtest keeps "go test ./..." short. Long tests run only with LONG_TESTS=1, which
// .ci/run sets, or if -run selects them.
package longtest

import (
	"flag"
	"os"
	"runtime/debug"
	"strconv"
	"testing"
)

// Skip skips a long test unless LONG_TESTS=1 is set or -run has selected it, because a command that
// names a test must not print "ok" without running it. The text names a shorter test of the same
// promise, or what the test spends its time on.
func Skip(t testing.TB, why string) {
	t.Helper()
	if !enabled() && !selected() {
		t.Skip("long test, runs with LONG_TESTS=1 or -run: " + why)
	}
}

// SkipOutsideGate is Skip for a test of a few seconds. Such a test also runs with CI=true, and so
// in the steps of .ci/run that are too slow for long tests: under the race detector and under Wine.
func SkipOutsideGate(t testing.TB, why string) {
	t.Helper()
	if os.Getenv("CI") != "true" {
		Skip(t, why)
	}
}

// Extended skips a test that is too long for the gate, unless -run has selected it. step is the
// step of .ci/run that does so.
func Extended(t testing.TB, step, why string) {
	t.Helper()
	if !selected() {
		t.Skip("extended test, runs with .ci/run " + step + ": " + why)
	}
}

func selected() bool { return flag.Lookup("test.run").Value.String() != "" }

// Or returns long if LONG_TESTS=1 is set, otherwise short. Call it inside a test: the test cache
// does not track variables read during initialization.
func Or[T any](long, short T) T {
	if enabled() {
		return long
	}
	return short
}

func enabled() bool { return os.Getenv("LONG_TESTS") == "1" }

// FewChecks lowers the number of random cases in the property tests of t, unless LONG_TESTS=1 or
// -rapid.checks is set. The setting is global, so t must not be parallel.
func FewChecks(t testing.TB, few int) {
	t.Helper()
	checks := flag.Lookup("rapid.checks")
	if enabled() || checks.Value.String() != checks.DefValue {
		return
	}
	set := func(value string) {
		if err := checks.Value.Set(value); err != nil {
			t.Fatal(err)
		}
	}
	set(strconv.Itoa(few))
	t.Cleanup(func() { set(checks.DefValue) })
}

// RelaxGC trades memory for speed. Random tests allocate much and keep little, so by default they
// spend up to a third of their time collecting garbage. Benchmarks keep the default, which is what
// a node runs with. Call it from TestMain.
func RelaxGC() {
	const garbagePercent = 400
	flag.Parse()
	if flag.Lookup("test.bench").Value.String() == "" {
		debug.SetGCPercent(garbagePercent)
	}
}
