package e2e

import (
	"bufio"
	"bytes"
	"encoding/json"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"holdfast/bench"
	"holdfast/bench/adapter"
	"holdfast/bench/sale"
	"holdfast/internal/testkit/longtest"
	"holdfast/internal/testkit/waittest"
)

func TestBenchNodeRestartsAndCatchesUp(t *testing.T) {
	t.Parallel()
	ctx := waittest.Context(t)
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	cluster, err := adapter.OpenProcesses(ctx, adapter.Options{
		Program: program(t), Nodes: 1, Dir: t.TempDir(), ServeFlags: []string{"--wal-segment-bytes", "4194304"},
	})
	must(err)
	t.Cleanup(func() { must(cluster.Close()) })
	shoe, log := sale.SKU{Name: "shoe", Stock: 5}, sale.NewLog(1)
	log.AddSKUs(shoe)
	must(cluster.Create(ctx, []sale.SKU{shoe}))
	orders, replies := []sale.Order{{Key: "k", SKU: "shoe", User: "ann", Qty: 2}}, make([]sale.Reply, 1)
	waittest.Until(t, "the order is accepted", func() bool {
		cluster.Place(ctx, orders, replies)
		return replies[0].Status == sale.Accepted
	})
	log.PlacedBatch(orders, replies)

	node := cluster.Nodes[0]
	node.Kill()
	must(node.Start(ctx))
	must(cluster.WaitForReplicas(ctx))
	if used, err := node.CPUTime(); err != nil || used <= 0 {
		t.Errorf("processor time %v, %v", used, err)
	}
	_, err = cluster.CatchUp(ctx)
	must(err)
	if v, err := adapter.Audit(ctx, cluster, log, []string{"shoe"}); err != nil || v.Err() != nil || v.Sources[1].Orders != 1 {
		t.Errorf("%+v, %v", v, err)
	}
}

func TestSignalledBenchLeavesNoNodesOrFiles(t *testing.T) {
	longtest.SkipOutsideGate(t, "starts a benchmark for each signal")
	t.Parallel()
	for _, signal := range []syscall.Signal{syscall.SIGINT, syscall.SIGKILL} {
		t.Run(signal.String(), func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			cmd := exec.CommandContext(waittest.Context(t), program(t), "bench", "--nodes", "1", "--rate", "10", "--duration", "1h", "--dir", dir)
			// A node that read this would not start.
			cmd.Env = append(os.Environ(), "HOLDFAST_FEED_BYTES=invalid")
			cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
			stderr, err := cmd.StderrPipe()
			if err != nil || cmd.Start() != nil {
				t.Fatal("cannot start bench: ", err)
			}
			var printed string
			for lines := bufio.NewScanner(stderr); !strings.Contains(printed, "running, ") && lines.Scan(); {
				printed += lines.Text() + "\n"
			}
			if !nodeRunsIn(dir) {
				t.Errorf("no node runs: %s", printed)
			}
			pid := cmd.Process.Pid
			if signal == syscall.SIGINT {
				pid = -pid // A terminal signals the whole group.
			}
			if err := syscall.Kill(pid, signal); err != nil {
				t.Error(err)
			}
			_, _ = io.Copy(io.Discard, stderr)
			_ = cmd.Wait() // The exit code depends on whether the warm-up was over.
			waittest.Until(t, "the node and its files are gone", func() bool {
				left, err := os.ReadDir(dir)
				return err == nil && len(left) == 0 && !nodeRunsIn(dir)
			})
		})
	}
}

func nodeRunsIn(dir string) bool {
	paths, _ := filepath.Glob("/proc/[0-9]*/cmdline")
	return slices.ContainsFunc(paths, func(path string) bool {
		args, _ := os.ReadFile(path) // fails if the process has exited
		return bytes.Contains(args, []byte("--data-dir\x00"+dir))
	})
}

// The studies start real nodes, pass their audits and leave no files. Rates and latencies depend on
// the machine, so the test checks only values that every run has.
func TestStudiesRunOnProcesses(t *testing.T) {
	longtest.Skip(t, "starts clusters of processes; package bench checks the rounds and the figures")
	t.Parallel()
	for name, c := range map[string]struct {
		args   string
		trials int
		value  string // of the first trial
	}{
		"burst":    {"goals --parts burst-batches --audit-sink", 2, "catch_up_s"},
		"heap":     {"goals --parts heap --heap-orders 40", 1, "heap_bytes"},
		"restart":  {"goals --parts restart --restart-orders 2500", 1, "restart_s"},
		"refusals": {"goals --parts refusals", 2, "per_s"},
		"flush":    {"capacity --parts flush", 2, "errors"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			args := strings.Fields("bench " + c.args + " --rounds 1 --duration 20ms --warmup 0s -o json")
			cmd := exec.CommandContext(t.Context(), program(t), slices.Concat(args, []string{"--dir", dir})...)
			var progress bytes.Buffer
			cmd.Stderr = &progress
			out, err := cmd.Output()
			if err != nil {
				t.Fatalf("%v\n%s", err, &progress)
			}
			var s bench.Study
			if err := json.Unmarshal(out, &s); err != nil || len(s.Parts) != 1 || len(s.Parts[0].Trials) != c.trials {
				t.Fatalf("%v\n%s", err, out)
			}
			if _, ok := s.Parts[0].Trials[0].Values[c.value]; !ok || strings.Count(progress.String(), "audit PASS") != c.trials {
				t.Errorf("want %s and %d audits:\n%s", c.value, c.trials, &progress)
			}
			if left, err := os.ReadDir(dir); len(left) > 0 || err != nil {
				t.Errorf("files remain: %v, %v", left, err)
			}
		})
	}
}
