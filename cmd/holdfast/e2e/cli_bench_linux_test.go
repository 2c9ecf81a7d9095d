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
	"holdfast/bench/benchtest"
	"holdfast/bench/load"
	"holdfast/bench/sale"
	"holdfast/cmd/holdfast/cli"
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

func TestBenchMeasuresOneNode(t *testing.T) {
	longtest.SkipOutsideGate(t, "runs a benchmark")
	t.Parallel()
	dir := t.TempDir()
	page := filepath.Join(dir, "sale.html")
	args := []string{"bench", "--program", program(t), "--nodes", "1", "--sink", "none", "--batch", "10", "--clients", "4", "--warmup", "0s", "--duration", "200ms", "--dir", dir}
	code, out, errs := runBench(append(args, "-o", "json", "--report", page, "--threshold", "accepted>0")...)
	var r bench.Result
	err := json.Unmarshal([]byte(out), &r)
	if code != cli.ExitOK || err != nil {
		t.Fatalf("exit code %d, %v: %s%s", code, err, out, errs)
	}
	if r.Accepted == 0 || r.Loop != load.Closed || r.Audited < r.Accepted || r.Fsync.P50 <= 0 || !r.Audit.Passed() || len(r.Thresholds) != 1 {
		t.Errorf("%+v", r)
	}
	if text, err := os.ReadFile(page); err != nil || !bytes.Contains(text, []byte("<html")) || !strings.Contains(errs, "closed loop") {
		t.Errorf("%v: %s", err, errs)
	}
	code, out, errs = runBench(append(args, "--rate", "1000", "--threshold", "p99<1ns", "--threshold", "errors<1")...)
	if code != cli.ExitThreshold || !strings.Contains(out, "open loop: 1,000 orders/s") || !strings.Contains(errs, "p99<1ns: measured") {
		t.Errorf("exit code %d: %s%s", code, out, errs)
	}
	if left, err := os.ReadDir(dir); err != nil || len(left) != 1 {
		t.Errorf("%v is left, %v", left, err)
	}
}

func runBench(args ...string) (code int, stdout, stderr string) {
	var out, errs bytes.Buffer
	code = cli.Run(cli.Process{Args: args, Out: &out, Err: &errs})
	return code, out.String(), errs.String()
}

// Costs depend on the machine, so the test checks only that both sides ran and were audited.
func TestCapacityRunsOnProcesses(t *testing.T) {
	longtest.Skip(t, "starts clusters of processes; package bench checks the rounds and the figures")
	t.Parallel()
	args := strings.Fields("bench capacity --parts flush --rounds 1 --duration 20ms --warmup 0s -o json")
	code, out, progress := runBench(append(args, "--program", program(t), "--dir", benchtest.EmptyAfterTest(t))...)
	var s bench.Study
	err := json.Unmarshal([]byte(out), &s)
	if code != cli.ExitOK || err != nil || len(s.Parts) != 1 || len(s.Parts[0].Trials) != 2 {
		t.Fatalf("exit code %d, %v: %s%s", code, err, out, progress)
	}
	if _, ok := s.Parts[0].Trials[0].Values["errors"]; !ok || strings.Count(progress, "audit PASS") != 2 {
		t.Error(progress)
	}
}
