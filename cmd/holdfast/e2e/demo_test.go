package e2e

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"holdfast/cmd/holdfast/demo"
	"holdfast/internal/testkit/longtest"
	"holdfast/internal/testkit/waittest"
)

// demoCommand is a small demo whose files go to dir.
func demoCommand(ctx context.Context, t *testing.T, dir string, args ...string) *exec.Cmd {
	t.Helper()
	args = append([]string{"demo", "--units", "60", "--buyers", "3000", "--callers", "16", "--hold-ttl", "1s"}, args...)
	cmd := exec.CommandContext(ctx, program(t), args...)
	cmd.Env = append(os.Environ(), "TMPDIR="+dir)
	return cmd
}

// nothingLeft fails when the demo left files or processes behind.
func nothingLeft(t *testing.T, dir string) {
	t.Helper()
	left, err := filepath.Glob(filepath.Join(dir, "*"))
	if err != nil || len(left) > 0 {
		t.Errorf("left behind: %q, %v", left, err)
	}
	processes, err := filepath.Glob("/proc/[0-9]*/cmdline")
	if err != nil {
		t.Error(err)
	}
	for _, process := range processes {
		if line, err := os.ReadFile(process); err == nil && bytes.Contains(line, []byte(dir)) {
			t.Errorf("%s still runs: %q", process, line)
		}
	}
}

// A small demo passes on one node and on three, and leaves no files or processes.
func TestDemo(t *testing.T) {
	t.Parallel()
	for nodes, rows := range map[int]int{1: 13, 3: 16} {
		t.Run(fmt.Sprintf("nodes=%d", nodes), func(t *testing.T) {
			if nodes > 1 {
				longtest.Skip(t, "the same sale as holdfast demo, which is a step of .ci/run")
			}
			ctx := waittest.Context(t)
			dir := t.TempDir()
			cmd := demoCommand(ctx, t, dir, "-o", "json", "--nodes", fmt.Sprint(nodes))
			var out, log bytes.Buffer
			cmd.Stdout, cmd.Stderr = &out, &log
			if err := cmd.Run(); err != nil {
				t.Fatalf("%v\n%s\n%s", err, &log, &out)
			}
			var p demo.Result
			if err := json.Unmarshal(out.Bytes(), &p); err != nil {
				t.Fatalf("%v: %s", err, &out)
			}
			t.Logf("no order accepted for %d ms, one node gone for %d ms", p.GapMS, p.DownMS)
			if !p.Pass || p.Nodes != nodes || len(p.Rows) != rows || p.Retried == 0 || p.Unknown != 0 || p.GapMS == 0 || p.DownMS == 0 {
				t.Errorf("%+v", p)
			}
			if p.Killed == "" || (nodes > 1) != (p.Successor != "" && p.Successor != p.Killed) {
				t.Errorf("led by %q and then by %q", p.Killed, p.Successor)
			}
			if p.Counts.Buyers != 3000 || p.Counts.Paid != 60 || p.Counts.OverLimit == 0 || p.Counts.DoubleClicks == 0 {
				t.Errorf("the crowd did not do its part: %+v", p.Counts)
			}
			if text := log.String(); strings.Contains(text, "\x1b") || strings.Contains(text, "\r") || !strings.Contains(text, "SIGKILL") {
				t.Errorf("standard error is not plain lines: %q", text)
			}
			nothingLeft(t, dir)
		})
	}
}

func TestInterruptedDemoCleansUp(t *testing.T) {
	longtest.SkipOutsideGate(t, "TestDemo runs the demo")
	t.Parallel()
	ctx := waittest.Context(t)
	dir := t.TempDir()
	cmd := demoCommand(ctx, t, dir, "--hold-ttl", "1m")
	pipe, err := cmd.StderrPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	interrupted := false
	for lines := bufio.NewScanner(pipe); lines.Scan(); {
		if !interrupted && strings.Contains(lines.Text(), "SIGKILL") {
			interrupted = true
			if err := cmd.Process.Signal(syscall.SIGTERM); err != nil {
				t.Fatal(err)
			}
		}
	}
	err = cmd.Wait()
	if exit, ok := errors.AsType[*exec.ExitError](err); !ok || exit.ExitCode() != 1 || !interrupted {
		t.Errorf("it ended with %v, not exit code 1", err)
	}
	nothingLeft(t, dir)
}

// The demo reports a node that cannot start or restart, and cleans up.
func TestDemoWithANodeThatFails(t *testing.T) {
	longtest.SkipOutsideGate(t, "TestDemo runs the demo")
	for name, test := range map[string]struct {
		nodes, fails int // starts fail from number fails on
		want         string
	}{
		"the only one":                 {1, 1, "start n1"},
		"all three":                    {3, 1, "start n"},
		"the third":                    {3, 3, "start n"},
		"the killed leader":            {3, 4, "after the kill: start n"},
		"the only one, after the kill": {1, 2, "after the kill: start n"},
	} {
		t.Run(name, func(t *testing.T) {
			ctx := waittest.Context(t)
			dir := t.TempDir()
			t.Setenv("TMPDIR", dir)
			starts := filepath.Join(t.TempDir(), "starts")
			script := filepath.Join(t.TempDir(), "node")
			text := fmt.Sprintf("#!/bin/sh\necho x >>%s\n[ $(wc -l <%s) -lt %d ] || { echo 'no more nodes' >&2; exit 4; }\nexec %s \"$@\"\n",
				starts, starts, test.fails, program(t))
			if err := os.WriteFile(script, []byte(text), 0o755); err != nil {
				t.Fatal(err)
			}
			var log bytes.Buffer
			d, err := demo.Run(ctx, demo.Config{Program: script, Nodes: test.nodes, Units: 60, Buyers: 3000, Callers: 16, HoldTTL: 500 * time.Millisecond, Log: &log})
			if err == nil {
				t.Fatalf("the demo succeeded: %v\n%s", d.Close(), &log)
			}
			if !strings.Contains(err.Error(), test.want) || !strings.Contains(err.Error(), "no more nodes") {
				t.Errorf("%v", err)
			}
			nothingLeft(t, dir)
		})
	}
}
