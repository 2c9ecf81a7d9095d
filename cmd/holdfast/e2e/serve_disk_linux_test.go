package e2e

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"holdfast/bench/fleet/child"
	"holdfast/client"
	"holdfast/internal/testkit/longtest"
	"holdfast/internal/testkit/waittest"
	"holdfast/wal/fusetest"
)

// On a full disk the node exits with code 4 and notifies systemd. With space freed, it restarts
// with every acknowledged order.
func TestDiskGetsFull(t *testing.T) {
	dir := mounted(t, "size=24m")
	messages, _ := fakeSystemd(t, filepath.Join(t.TempDir(), "notify"))
	data, small := filepath.Join(dir, "data"), []string{"--wal-segment-bytes", "2097152", "--sink", "none"}
	n := launch(t, data, small...)
	c := clientOf(t, n)
	if _, err := c.CreateSKU(t.Context(), client.SKUSpec{SKU: "shoe", Stock: 1_000_000}); err != nil {
		t.Fatal(err)
	}
	ballast := filepath.Join(dir, "ballast")
	if err := os.WriteFile(ballast, make([]byte, 24<<20), 0o600); err == nil {
		t.Fatal("the disk is not full")
	}
	var sold int64
	for batch := 0; batch < 200; batch++ {
		orders := make([]client.BatchItem, 4000)
		for i := range orders {
			orders[i].Key = fmt.Sprintf("key-%d-%d", batch, i)
			orders[i].SKU, orders[i].User = "shoe", "ada"
		}
		results, err := c.PlaceBatch(t.Context(), orders)
		if err != nil {
			break
		}
		for _, r := range results {
			if r.Status == 201 {
				sold++
			}
		}
	}
	waittest.Receive(t, "the node exits", n.Done())
	if n.ExitCode() != 4 || !strings.Contains(n.Log(), "no space left on device") || strings.Contains(n.Log(), "panic") {
		t.Errorf("exit code %d: %s", n.ExitCode(), n.Log())
	}
	if got, _ := awaitNotification(t, messages, "STOPPING=1"); !strings.Contains(got, "no space left on device") {
		t.Errorf("%q", got)
	}
	if err := os.Remove(ballast); err != nil {
		t.Fatal(err)
	}
	s, err := clientOf(t, launch(t, data, small...)).SKU(t.Context(), "shoe")
	if err != nil || s.Held < sold || sold == 0 {
		t.Errorf("%d acknowledged: %+v, %v", sold, s, err)
	}
}

// If only one log segment fits on the disk, the start fails with exit code 1 and advice.
func TestStartOnANearlyFullDisk(t *testing.T) {
	t.Parallel()
	for _, size := range []string{"6m", "7m", "7900k"} {
		for try := range 3 {
			data := filepath.Join(mounted(t, "size="+size), "data")
			cmd := exec.Command(program(t), serveArgs(data, "--wal-segment-bytes", "4194304")...)
			var out, errs bytes.Buffer
			cmd.Stdout, cmd.Stderr = &out, &errs
			err := cmd.Run()
			if code := cmd.ProcessState.ExitCode(); code != 1 || out.Len() > 0 || !strings.Contains(errs.String(), "is full: free some space") {
				t.Errorf("%s, try %d: exit code %d, %v\n%s\n%s", size, try, code, err, &out, &errs)
			}
		}
	}
	// Room for both, for snapshots and for the database, is enough.
	stop(t, launch(t, filepath.Join(mounted(t, "size=12m"), "data"), "--wal-segment-bytes", "4194304"))
}

// If fsync fails or hangs, the node exits with code 4, notifies systemd, and later restarts with
// every acknowledged order. A slow fsync only causes a warning.
func TestDiskFaultsEndTheNode(t *testing.T) {
	tests := []struct {
		name  string
		errno syscall.Errno
		limit string // --disk-stall-exit
		want  string
		ends  bool
	}{
		{"fsync fails", syscall.EIO, "2m", "input/output error", true},
		{"fsync hangs", 0, "10s", "wal: disk stalled: fsync takes over 10s", true},
		{"fsync is slow", 0, "2m", "the log's disk is slow", false},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			if tt.limit == "10s" {
				longtest.Skip(t, "takes 10 s; package wal tests the same fault in virtual time")
			}
			mounted := fusetest.Mount(t)
			messages, _ := fakeSystemd(t, filepath.Join(t.TempDir(), "notify"))
			data := filepath.Join(mounted.Dir(), "data")
			args := []string{"--wal-segment-bytes", "2097152", "--sink", "none", "--disk-stall-exit", tt.limit}
			n := launch(t, data, args...)
			c := clientOf(t, n)
			if _, err := c.CreateSKU(t.Context(), client.SKUSpec{SKU: "shoe", Stock: 1000}); err != nil {
				t.Fatal(err)
			}
			sold := place(t, c, 0, 20)
			fault := fusetest.Fault{Errno: tt.errno}
			if tt.errno == 0 {
				fault.Until = whenLogged(t, n, tt.want)
			}
			var injected atomic.Bool
			mounted.SetHook(func(op fusetest.Op) fusetest.Fault {
				if op.Kind == fusetest.Sync && strings.HasSuffix(op.Name, ".wal") && !injected.Swap(true) {
					return fault
				}
				return fusetest.Fault{}
			})
			sold += place(t, c, 20, 40)
			if !tt.ends {
				<-fault.Until
				if log := n.Log(); sold != 40 || !strings.Contains(log, tt.want) {
					t.Errorf("%d sold: %s", sold, log)
				}
				return
			}
			waittest.Receive(t, "the node exits", n.Done())
			if n.ExitCode() != 4 || !strings.Contains(n.Log(), tt.want) || strings.Contains(n.Log(), "panic") {
				t.Errorf("exit code %d: %s", n.ExitCode(), n.Log())
			}
			if got, _ := awaitNotification(t, messages, "STOPPING=1"); !strings.Contains(got, tt.want) {
				t.Errorf("%q", got)
			}
			mounted.SetHook(nil)
			s, err := clientOf(t, launch(t, data, args...)).SKU(t.Context(), "shoe")
			if err != nil || s.Held < sold || sold < 20 {
				t.Errorf("%d acknowledged: %+v, %v", sold, s, err)
			}
		})
	}
}

// place places orders one by one until one is refused, and returns how many were acknowledged.
func place(t *testing.T, c *client.Client, from, to int) (sold int64) {
	t.Helper()
	for i := from; i < to; i++ {
		if _, err := c.PlaceOrder(t.Context(), fmt.Sprintf("key-%d", i), client.NewOrder{SKU: "shoe", User: fmt.Sprintf("user-%d", i)}); err != nil {
			return sold
		}
		sold++
	}
	return sold
}

// whenLogged is closed once the node has logged text, or after waittest.Patience.
func whenLogged(t *testing.T, n *child.Node, text string) <-chan struct{} {
	ctx, cancel := context.WithCancel(waittest.Context(t))
	go func() {
		defer cancel()
		for ctx.Err() == nil && !strings.Contains(n.Log(), text) {
			<-time.After(10 * time.Millisecond)
		}
	}()
	return ctx.Done()
}
