// Package doctor checks whether a node can run on this machine. It must run as the node's user and
// with the node's settings.
//
// Settings, identity, log, log time and database are checked by the functions that a starting node
// uses. The package adds what a node cannot judge: disk, resource limits, clock synchronization and
// certificate expiry.
//
// Examine first gathers facts and then evaluates them with pure functions, which tests drive from a
// table. It changes nothing and can run next to a running node.
package doctor

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"time"

	"holdfast/actors"
	"holdfast/api"
	"holdfast/cmd/holdfast/node"
	"holdfast/stock"
	"holdfast/stock/ledger"
	"holdfast/storage"
	"holdfast/wal"
)

// Status is the result of a check.
type Status string

// The results of a check.
const (
	Pass Status = "PASS"
	Warn Status = "WARN" // slow, insecure or inconclusive
	Fail Status = "FAIL" // the node would not start, would exit, or could lose orders
)

// Check is one line of a Report.
type Check struct {
	Name     string `json:"name"`
	Status   Status `json:"status"`
	Measured string `json:"measured"`
	Fix      string `json:"fix,omitempty"` // empty if and only if Status is Pass
}

// check is the name of a check; its methods build the result.
type check string

func (c check) pass(format string, args ...any) Check {
	return Check{string(c), Pass, fmt.Sprintf(format, args...), ""}
}

func (c check) warn(fix, format string, args ...any) Check {
	return Check{string(c), Warn, fmt.Sprintf(format, args...), fix}
}

func (c check) fail(fix, format string, args ...any) Check {
	return Check{string(c), Fail, fmt.Sprintf(format, args...), fix}
}

// skipped is the result of a check that does not apply.
var skipped Check

// Report is the result of Examine.
type Report struct {
	Healthy bool    `json:"healthy"` // Failed == 0
	Failed  int     `json:"failed"`
	Warned  int     `json:"warned"`
	Checks  []Check `json:"checks"`
}

// Options bound the slow checks.
type Options struct {
	Deep     bool          // verify a log larger than quickLogBytes
	DiskTime time.Duration // time limit for measuring fsync
}

// quickLogBytes of log take about a second to verify.
const quickLogBytes = 512 << 20

// facts are the only input of the checks.
type facts struct {
	cfg         node.Config
	now         time.Time
	clockStep   time.Duration // of the wall clock during gather
	processors  int           // GOMAXPROCS
	settingsErr error
	identity    node.Identity
	identityErr error
	log         logFacts
	dir         directory
	fsync       fsyncTimes
	system      system
	ports       []endpoint
	peers       []endpoint
	secrets     []secret
	sink        storage.SinkReport
	sinkErr     error
}

// Examine runs all checks. It returns an error only if ctx ends.
func Examine(ctx context.Context, cfg node.Config, opts Options) (Report, error) {
	f := gather(ctx, cfg, opts)
	if ctx.Err() != nil {
		return Report{}, fmt.Errorf("interrupted: %w", ctx.Err())
	}
	return f.report(), nil
}

func gather(ctx context.Context, cfg node.Config, opts Options) *facts {
	start := time.Now()
	f := &facts{cfg: cfg, processors: runtime.GOMAXPROCS(0), settingsErr: cfg.Check(), dir: statDirectory(cfg.DataDir)}
	f.identity, f.identityErr = node.CheckDataDir(cfg)
	if f.identityErr == nil {
		f.log = readLog(filepath.Join(cfg.DataDir, "wal"), opts.Deep)
	}
	f.fsync, f.dir.writeErr = measureFsync(ctx, f.dir.base, opts.DiskTime)
	f.dir.denied = firstDenied(&cfg, mayWrite)
	f.system = readSystem(f.dir.base)
	f.cfg.MemoryLimit, _ = node.MemoryLimit(cfg.MemoryLimit)
	f.ports = probePorts(ctx, &cfg)
	if f.identity.ClusterID == "" { // A member already has its peers' addresses.
		f.peers = probePeers(ctx, &cfg)
	}
	f.secrets = loadSecrets(&cfg)
	f.probeSink(ctx)
	f.now = time.Now()
	f.clockStep = f.now.Round(0).Sub(start) - f.now.Sub(start) // wall time minus monotonic time
	return f
}

func (f *facts) report() Report {
	checks := []Check{
		f.checkSettings(), f.checkIdentity(), f.checkLog(), f.checkLogTime(),
		f.checkDirectory(), f.checkFileSystem(), f.checkSpace(), f.checkInodes(), f.checkFsync(),
		f.checkOpenFiles(), f.checkMemory(), f.checkProcessors(), f.checkBacklog(), f.checkClock(), f.checkPeers(),
	}
	for _, p := range f.ports {
		checks = append(checks, f.checkPort(p))
	}
	for _, s := range f.secrets {
		checks = append(checks, f.checkSecret(s))
	}
	checks = slices.DeleteFunc(append(checks, f.checkSink()...), func(c Check) bool { return c == skipped })
	count := make(map[Status]int)
	for _, c := range checks {
		count[c.Status]++
	}
	return Report{Healthy: count[Fail] == 0, Failed: count[Fail], Warned: count[Warn], Checks: checks}
}

func (f *facts) checkSettings() Check {
	const c check = "settings"
	const secure = "set --api-keys, --tls-cert and --tls-key, and --join-token-file for --peer"
	switch {
	case errors.Is(f.settingsErr, api.ErrNotLoopback):
		return c.fail(secure+"; or --insecure on a trusted network", "%v", f.settingsErr)
	case f.settingsErr != nil:
		return c.fail("see holdfast serve --help", "%v", f.settingsErr)
	case f.cfg.Insecure:
		return c.warn(secure+"; then remove --insecure", "--insecure allows access without TLS or authentication")
	}
	return c.pass("valid")
}

func (f *facts) checkIdentity() Check {
	const c check = "identity"
	id := f.identity
	err := f.identityErr
	switch {
	case err != nil && id.NodeID != "" && id.NodeID != f.cfg.NodeID:
		return c.fail("use --node-id "+id.NodeID+" or another --data-dir", "%v", err)
	case errors.Is(err, fs.ErrPermission):
		return c.fail("run doctor as the node's user", "%v", err)
	case err != nil:
		return c.fail("use another --data-dir, or restore a backup", "%v", err)
	case id.ClusterID == "":
		return c.pass("new node %q, not in a cluster yet", f.cfg.NodeID)
	default:
		return c.pass("node %s of cluster %s, %d shards, format %d", id.NodeID, id.ClusterID, id.Shards, id.Format)
	}
}

type logFacts struct {
	bytes    int64
	inUse    bool
	verified bool
	err      error
	last     stock.Time // log time of the last proposal
}

func readLog(dir string, deep bool) logFacts {
	l := logFacts{inUse: LogInUse(dir)}
	files, _ := os.ReadDir(dir) // A new node has no log.
	for _, file := range files {
		if info, err := file.Info(); err == nil {
			l.bytes += info.Size()
		}
	}
	tooLarge := !deep && l.bytes > quickLogBytes
	if l.bytes == 0 || l.inUse || tooLarge {
		return l
	}
	l.verified = true
	l.err = wal.ReadCommands(nil, dir, func(group uint32, _, _ uint64, data []byte) error {
		// Group 0 holds membership.
		if h, _, err := ledger.PeekHeader(data); err == nil && group != 0 {
			l.last = max(l.last, h.Clock)
		}
		return nil
	})
	if l.err == nil {
		_, l.err = wal.Verify(nil, dir)
	}
	return l
}

func (f *facts) checkLog() Check {
	const c check = "log"
	switch {
	case f.log.bytes == 0:
		return skipped
	case f.log.inUse:
		return c.warn("stop the node to verify its log", "in use by a running node, not verified")
	case !f.log.verified:
		return c.warn("run doctor with --deep", "%s, not verified", size(f.log.bytes))
	case f.log.err != nil:
		return c.fail("run holdfast wal verify "+f.cfg.DataDir+" for details", "%v", f.log.err)
	}
	return c.pass("%s, intact", size(f.log.bytes))
}

// checkLogTime reports a wall clock so far from log time that the node would refuse to start (R2).
func (f *facts) checkLogTime() Check {
	const c check = "log time"
	switch err := actors.CheckClock(f.now, f.log.last, f.cfg.MaxClockSkew, f.cfg.MaxDowntime); {
	case f.log.last == 0:
		return skipped
	case err == nil:
		return c.pass("last entry at %s", time.UnixMilli(int64(f.log.last)).UTC().Format(time.RFC3339))
	case f.cfg.AcceptsClock(f.now):
		return c.warn("check the clock, because --accept-clock lets the node start today", "%v", err)
	default:
		return c.fail(enableNTP+"; if the clock is correct, start with --accept-clock and today's date", "%v", err)
	}
}
