package cli

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"holdfast/bench"
	"holdfast/bench/sale"
)

func TestBenchRejectsInvalidFlags(t *testing.T) {
	none := filepath.Join(t.TempDir(), "none")
	for args, want := range map[string]string{
		"--scenario hott":               "--scenario must be one of hot, soldout, zipf, drop, lifecycle, flash, failover, queue, carts, raffle, dispatch, not \"hott\"",
		"--target nowhere":              "--target must be processes or http://A[,http://B...], not \"nowhere\"",
		"--target http://10.0.0.1:8080": "--admin-addr is missing",
		"--rate -5":                     "--rate",
		"--rate lots":                   `--rate: expected a number, got "lots"`,
		"--storage orders.db":           "--storage is for http targets",
		"--nodes 8":                     "--nodes must be between 1 and 7",
		"--target http://127.0.0.1:8080 --program x": "--program is for --target processes",
		"--batch 8193":                                "--batch must be between 1 and 8192",
		"--batch 0":                                   "--batch must be between 1 and 8192",
		"--clients 0":                                 "--clients must be at least 1",
		"--max-outstanding 0":                         "--max-outstanding must be at least 1",
		"--duration 0s":                               "--duration must be positive",
		"--duration 10":                               "--duration",
		"--threshold p99":                             "such as p99<5ms",
		"--threshold p99<5":                           "needs a unit",
		"--threshold p98<5ms":                         "use one of p50, p90, p99",
		"--sink mysql":                                "--sink",
		"--program " + none:                           "--program must name a holdfast binary",
		"capacity --program " + none:                  "--program must name a holdfast binary",
		"--baseline " + none:                          "--baseline",
		"--report " + none + "/page.html":             "--report",
		"--report " + filepath.Dir(none):              "is a directory",
		"--target http://127.0.0.1:8080 --nodes 1":    "--nodes is for --target processes",
		"--target http://127.0.0.1:8080 --ca " + none: "--ca",
		"--scenario failover --nodes 1":               "needs --nodes 3",
		"--scenario dispatch --buyers 5":              "--buyers and --units are for --scenario queue or raffle",
		"--scenario dispatch --batch 5":               "has no --rate, --batch or --via",
		"--scenario raffle --rate 5":                  "has no --rate or --skus",
		"--scenario raffle --units 0":                 "--units and --buyers must be at least 1",
		"--scenario raffle --buyers 1000001":          "--max-records-per-caller",
		"hot":                                         `unexpected argument "hot"`,
	} {
		t.Run(args, func(t *testing.T) {
			code, out, errs := run(nil, append([]string{"bench"}, strings.Split(args, " ")...)...)
			if code != ExitUsage || out != "" || !strings.Contains(errs, want) {
				t.Errorf("exit code %d: %s%s", code, out, errs)
			}
		})
	}
	if code, _, errs := run([]string{"HOLDFAST_SCENARIO=hott"}, "bench"); code != ExitUsage || !strings.Contains(errs, "(--scenario is from environment HOLDFAST_SCENARIO)") {
		t.Errorf("exit code %d: %s", code, errs)
	}
}

func TestBenchIgnoresVariablesOfOtherCommands(t *testing.T) {
	env := []string{"HOLDFAST_SINK=none", "HOLDFAST_SHARDS=8"}
	if _, _, errs := run(env, "bench", "--target", "http://10.0.0.1:8080"); !strings.Contains(errs, "--admin-addr is missing") {
		t.Error(errs)
	}
	env = []string{"HOLDFAST_ADMIN_ADDR=http://10.0.0.1:8081", "HOLDFAST_SCENARIO=hott"}
	if _, _, errs := run(env, "bench"); !strings.Contains(errs, "hott") {
		t.Error(errs)
	}
	if _, _, errs := run(nil, "bench", "--admin-addr", "http://10.0.0.1:8081"); !strings.Contains(errs, "--admin-addr is for http targets") {
		t.Error(errs)
	}
	env = []string{"HOLDFAST_THRESHOLD=p99<5ms,errors<nothing"}
	if code, _, errs := run(env, "bench"); code != ExitUsage || !strings.Contains(errs, "from environment HOLDFAST_THRESHOLD") {
		t.Errorf("exit code %d: %s", code, errs)
	}
}

func TestDefaultListenerIsRecognized(t *testing.T) {
	for target, want := range map[string]bool{
		"http://127.0.0.1:8080": true, "http://localhost:8080": true, "http://127.0.0.1:9080": false, "http://127.0.0.1:8080,http://127.0.0.1:9080": false,
		"https://127.0.0.1:8080": false, "processes": false,
	} {
		if isDefaultListener(target) != want {
			t.Errorf("%s: %v", target, !want)
		}
	}
}

func TestBenchExitCodes(t *testing.T) {
	slow := bench.ThresholdResult{Text: "p99<1ms", Value: 4.25}
	broken := sale.Violations{Lost: 1}
	for name, test := range map[string]struct {
		audit      sale.Violations
		thresholds []bench.ThresholdResult
		want       int
	}{
		"correct": {want: ExitOK}, "broken": {audit: broken, want: ExitBroken}, "slow": {thresholds: []bench.ThresholdResult{slow}, want: ExitThreshold},
		"broken and slow": {broken, []bench.ThresholdResult{slow}, ExitBroken},
		"fast":            {thresholds: []bench.ThresholdResult{{Text: "p99<5ms", Value: 4.25, Passed: true}}, want: ExitOK},
	} {
		t.Run(name, func(t *testing.T) {
			r := benchResult()
			r.Audit, r.Thresholds = test.audit, test.thresholds
			if !test.audit.Passed() {
				r.Findings = []string{"order 17 of sneaker is lost"}
			}
			code, out, errs := printResult(t, &benchOptions{}, r)
			if code != test.want {
				t.Errorf("exit code %d, not %d", code, test.want)
			}
			if !test.audit.Passed() && (!strings.Contains(errs, "audit: order 17 of sneaker is lost") || !strings.Contains(out, "FAIL: oversold 0, undersold 0, lost 1")) {
				t.Errorf("%s%s", out, errs)
			}
			if len(test.thresholds) > 0 && !strings.Contains(out, map[bool]string{true: "PASS", false: "FAIL"}[test.thresholds[0].Passed]+" "+test.thresholds[0].Text+" (4.25)") {
				t.Error(out)
			}
		})
	}
}

func TestBenchReportLeavesNoTemporaryFile(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "sale.html")
	before := benchResult()
	before.AcceptedPerS = 50
	code, out, errs := printResult(t, &benchOptions{baselinePath: "old.json", baseline: before, reportPath: path}, benchResult())
	text, err := os.ReadFile(path)
	if err != nil || code != ExitOK || !bytes.Contains(text, []byte("<html")) || !strings.Contains(out, "against old.json") || !strings.Contains(out, "better") {
		t.Errorf("exit code %d, %v: %s%s", code, err, out, errs)
	}
	if err := bench.WriteReport(path, nil); err != nil {
		t.Fatal(err)
	}
	if left, err := os.ReadDir(dir); err != nil || len(left) != 1 {
		t.Errorf("%v, %v", left, err)
	}
}

func benchResult() *bench.Result {
	return &bench.Result{Scenario: "hot", Target: "processes", DurationS: 10, Accepted: 1000, AcceptedPerS: 100}
}

func printResult(t *testing.T, b *benchOptions, r *bench.Result) (code int, out, errs string) {
	t.Helper()
	var o, e bytes.Buffer
	a := &app{Process: Process{Out: &o, Err: &e}, output: "table"}
	code = codeOf(a.printBench(b, r), true)
	return code, o.String(), e.String()
}
