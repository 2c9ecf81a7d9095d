package conformance

import (
	"flag"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"holdfast/internal/testkit/longtest"
	"holdfast/internal/testkit/waittest"
	"holdfast/sdk/sdktest"
)

var (
	customDriver = flag.String("driver", "", "shell command of a driver to test instead of ours; it runs in the repository's root")
	customLacks  = flag.String("lacks", "", "abilities that the client of -driver lacks: cancellation, grouping")
)

const (
	root        = "../.."
	javaSources = "sdk/java/client/src/main/java/holdfast/"
)

func TestMain(m *testing.M) {
	waittest.Overlap(12) // Many scenarios wait for the end of a Retry-After.
	sdktest.Main(m)
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// language is a client with its driver.
type language struct {
	name  string
	lacks []string
	// driver prepares the program. If the mutation is not nil, the program's client has that bug.
	driver func(t *testing.T, m *mutation) *exec.Cmd
	// Each mutation removes one rule from the client.
	retryMark, replayCheck, paidAmount, groupKey mutation
}

var languages = []language{
	{
		name: "go", driver: goDriver,
		retryMark:   mutation{"client/client.go", `req.Header.Set("Idempotency-Retry", "true")`, ""},
		replayCheck: mutation{"client/order.go", "o.State = state", ""},
		paidAmount:  mutation{"client/payment.go", "Amount: e.Amount, ", ""},
		groupKey:    mutation{"client/group.go", `"key", k.key)`, `"key", k.key+k.key)`},
	},
	{
		name: "typescript", driver: typeScriptDriver,
		retryMark:   mutation{"sdk/typescript/src/transport.ts", "headers['Idempotency-Retry'] = 'true';", ";"},
		replayCheck: mutation{"sdk/typescript/src/orders.ts", "order.state = currentState;", ";"},
		paidAmount:  mutation{"sdk/typescript/src/payments.ts", "payment_id, amount,", "payment_id,"},
		groupKey:    mutation{"sdk/typescript/src/group.ts", "...command, key }", "...command, key: key?.repeat(2) }"},
	},
	{
		name: "java", driver: javaDriver,
		retryMark:   mutation{javaSources + "Transport.java", `builder.header("Idempotency-Retry", "true");`, ""},
		replayCheck: mutation{javaSources + "Reply.java", ".state(currentState)", ""},
		paidAmount:  mutation{javaSources + "PaymentService.java", ".amount(notice.amount())", ""},
		groupKey:    mutation{javaSources + "Batch.java", "request.key)", "request.key == null ? null : request.key.repeat(2))"},
	},
	python("sync", "cancellation", "grouping"),
	python("asyncio"),
}

func goDriver(t *testing.T, m *mutation) *exec.Cmd {
	dir := t.TempDir()
	// The test cache tracks the client through this package's imports, and the driver through here.
	_, err := os.ReadDir("godriver")
	must(t, err)
	args := []string{"build", "-buildvcs=false", "-ldflags=-s -w", "-o", dir}
	if m != nil {
		original, err := filepath.Abs(filepath.Join(root, m.file))
		must(t, err)
		mutated, overlay := filepath.Join(dir, "mutated.go"), filepath.Join(dir, "overlay.json")
		m.apply(t, original, mutated)
		must(t, os.WriteFile(overlay, []byte(show(object{"Replace": object{original: mutated}})), 0o600))
		args = append(args, "-overlay", overlay)
	}
	if out, err := exec.CommandContext(t.Context(), "go", append(args, "./godriver")...).CombinedOutput(); err != nil {
		t.Fatalf("build the driver: %v\n%s", err, out)
	}
	return exec.Command(filepath.Join(dir, "godriver"))
}

func typeScriptDriver(t *testing.T, m *mutation) *exec.Cmd {
	longtest.Skip(t, "the Go client runs the same scenarios")
	p := sdktest.TypeScript(t)
	if m != nil {
		built := filepath.Join(p.Dir, "dist", strings.TrimSuffix(filepath.Base(m.file), ".ts")+".js")
		m.apply(t, built, built)
	}
	return p.Command(t, "node", "conformance/driver.mjs")
}

// javaDriver compiles only the mutated file, whose classes then hide those of the shared build.
func javaDriver(t *testing.T, m *mutation) *exec.Cmd {
	classpath := sdktest.Java(t).Classpath(t, "client")
	if m != nil {
		dir := t.TempDir()
		mutated := filepath.Join(dir, filepath.Base(m.file))
		m.apply(t, filepath.Join(root, m.file), mutated)
		javac := sdktest.JVM(t, "com.sun.tools.javac.Main", "-proc:none", "-cp", classpath, "-d", dir, mutated)
		if out, err := javac.CombinedOutput(); err != nil {
			t.Fatalf("compile the mutant: %v\n%s", err, out)
		}
		classpath = dir + string(os.PathListSeparator) + classpath
	}
	return sdktest.JVM(t, "-cp", classpath, "holdfast.ConformanceDriver")
}

func python(mode string, lacks ...string) language {
	driver := func(t *testing.T, m *mutation) *exec.Cmd {
		longtest.Skip(t, "the Go client runs the same scenarios")
		p := sdktest.Python(t)
		if m != nil {
			copied := filepath.Join(p.Dir, strings.TrimPrefix(m.file, "sdk/python/"))
			m.apply(t, copied, copied)
		}
		return p.Command(t, "conformance/driver.py", mode)
	}
	return language{
		name: "python-" + mode, lacks: lacks, driver: driver,
		retryMark:   mutation{"sdk/python/src/holdfast/_sender.py", `headers["Idempotency-Retry"] = "true"`, "pass"},
		replayCheck: mutation{"sdk/python/src/holdfast/_orders.py", `order["state"] = current_state`, "pass"},
		paidAmount:  mutation{"sdk/python/src/holdfast/_payments.py", `, "amount": amount}`, "}"},
		groupKey:    mutation{"sdk/python/src/holdfast/_group.py", `"key": request.key}`, `"key": (request.key or "") * 2}`},
	}
}

// custom returns the client that the flags describe.
func custom(t *testing.T) language {
	lacks := strings.FieldsFunc(*customLacks, func(r rune) bool { return r == ',' })
	for _, ability := range lacks {
		if ability != "cancellation" && ability != "grouping" {
			t.Fatalf("-lacks takes cancellation and grouping, not %q", ability)
		}
	}
	return language{name: "custom", lacks: lacks, driver: func(*testing.T, *mutation) *exec.Cmd {
		cmd := exec.Command("sh", "-c", *customDriver)
		cmd.Dir = root
		return cmd
	}}
}

// startCluster keeps the flush prompt on a busy machine, because each scenario waits for its rows.
func startCluster(t *testing.T) *sdktest.Cluster {
	return sdktest.StartCluster(t, 3, "--max-flush-delay", "0s")
}

func TestConformance(t *testing.T) {
	selected := languages
	if *customDriver != "" {
		selected = []language{custom(t)}
	}
	scenarios, cluster := loadScenarios(t), startCluster(t)
	for _, l := range selected {
		t.Run(l.name, func(t *testing.T) {
			d := startDriver(t, l.driver(t, nil), secretsOf(cluster)...)
			for _, s := range scenarios {
				if slices.Contains(l.lacks, s.Needs) {
					t.Logf("%s does not run, because the client lacks %s", s.name, s.Needs)
					continue
				}
				t.Run(s.name, func(t *testing.T) { runScenario(t, cluster, d, s) })
			}
		})
	}
}

// runScenario relies on the order of subtests: parallel ones start after all others have ended.
func runScenario(t *testing.T, cluster *sdktest.Cluster, d *driver, s *scenario) {
	run := func(t *testing.T, variables object) {
		if s.Alone {
			longtest.Skip(t, "waits for an election and a restart")
		}
		if findings, transcript := play(t, cluster, d, s, variables); findings != "" {
			t.Errorf("%s\n\n%s\n\n%s", s.About, findings, transcript)
		}
	}
	if !s.Alone {
		t.Parallel()
	}
	if s.Runs == nil {
		run(t, nil)
	}
	for name, variables := range s.Runs {
		t.Run(name, func(t *testing.T) {
			if !s.Alone {
				t.Parallel()
			}
			run(t, variables)
		})
	}
}
