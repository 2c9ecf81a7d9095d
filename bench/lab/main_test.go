package main

import (
	"bytes"
	"encoding/json"
	"strings"
	"testing"

	"go.uber.org/goleak"

	"holdfast/bench/benchtest"
	"holdfast/internal/testkit/longtest"
)

func TestMain(m *testing.M) {
	// After a failed connection, go-redis has a goroutine that outlives Close by up to a second.
	goleak.VerifyTestMain(m, goleak.IgnoreAnyFunction("github.com/redis/go-redis/v9/internal/pool.(*ConnPool).tryDial"))
}

const shortRun = " --rounds 1 --duration 20ms --warmup 0s -o json"

func runLab(t *testing.T, line string, more ...string) (code int, stdout []byte, stderr string) {
	var out, errs bytes.Buffer
	code = run(t.Context(), append(strings.Fields(line), more...), &out, &errs)
	return code, out.Bytes(), errs.String()
}

func TestInvalidArgumentsAreRejectedBeforeTheBuild(t *testing.T) {
	for line, want := range map[string]string{
		"":                                "Usage:",
		"capacity":                        "Usage:",
		"compare http":                    `unexpected argument "http"`,
		"compare -o yaml":                 "-o must be table or json",
		"compare --report .":              "--report: . is a directory",
		"compare --program ./none":        "-program",
		"goals --baseline-program ./none": "-baseline-program",
	} {
		code, out, errs := runLab(t, line)
		if code != exitUsage || len(out) > 0 || !strings.Contains(errs, want) || strings.Contains(errs, "building") {
			t.Errorf("%q: exit code %d: %s%s", line, code, out, errs)
		}
	}
}

func TestHelpListsPartsAndFlags(t *testing.T) {
	code, out, errs := runLab(t, "compare --help")
	if code != 0 {
		t.Errorf("exit code %d: %s", code, errs)
	}
	benchtest.MustContain(t, string(out), append([]string{"-program", "-redis"}, CompareParts...)...)
}

func TestCompareBuildsTheCheckout(t *testing.T) {
	longtest.Skip(t, "builds the holdfast binary")
	t.Parallel()
	code, out, errs := runLab(t, "compare --parts http"+shortRun, "--dir", benchtest.EmptyAfterTest(t))
	var c Comparison
	err := json.Unmarshal(out, &c)
	if code != 0 || err != nil || len(c.Matches) != 1 || len(c.Matches[0].Contestants)+len(c.Skipped) != 2 {
		t.Errorf("exit code %d, %v: %s%s", code, err, out, errs)
	}
}
