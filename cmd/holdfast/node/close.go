package node

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"
	"syscall"
	"time"

	"holdfast/actors"
	"holdfast/api/tracing"
	"holdfast/cluster/raftgroup"
	"holdfast/internal/platform"
	"holdfast/internal/vfs"
	"holdfast/storage"
	"holdfast/wal"
)

var (
	// ErrConfig means that the configuration is invalid.
	ErrConfig = errors.New("node: configuration")
	// ErrDataDir means that the data directory is unusable: foreign, too new, unwritable or in use.
	ErrDataDir = errors.New("node: data directory")
	// ErrDuplicate means that the data directory is a copy of a running node's, or outdated.
	ErrDuplicate = errors.New("node: the data directory is a copy")
	// ErrJoin means that the join timeout passed.
	ErrJoin = errors.New("node: cannot join or create a cluster")
	// ErrListen means that an address cannot be bound.
	ErrListen = errors.New("node: cannot listen")
)

// listenAdvice returns the next step for the usual causes of ErrListen.
func listenAdvice(err error) string {
	switch {
	case platform.Is(err, syscall.EADDRINUSE):
		return "; stop the process that uses the port, or choose another port"
	case platform.Is(err, syscall.EADDRNOTAVAIL):
		return "; this machine does not have that address, so use one of the machine's addresses, or 0.0.0.0 for all"
	case errors.Is(err, syscall.EACCES):
		return "; a port below 1024 needs the capability CAP_NET_BIND_SERVICE"
	}
	return ""
}

func configError(format string, args ...any) error {
	return fmt.Errorf("%w: %w", ErrConfig, fmt.Errorf(format, args...))
}

func dirError(dir, format string, args ...any) error {
	return fmt.Errorf("%w %s: %w", ErrDataDir, dir, fmt.Errorf(format, args...))
}

// The exit codes of holdfast serve; see docs/operating/node.md.
const (
	exitUnusable = 1 + iota
	exitConfig
	exitNoCluster
	exitCorrupt
)

// ExitCode returns the process exit code for an error from Open, Drain or Fatal.
func ExitCode(err error) int {
	is := func(targets ...error) bool {
		return slices.ContainsFunc(targets, func(target error) bool { return errors.Is(err, target) })
	}
	switch {
	case err == nil:
		return 0
	case vfs.IsOutOfFiles(err): // The data is intact, even if the log has stopped.
		return exitUnusable
	case is(ErrDataDir, ErrDuplicate, ErrReplaced, ErrListen, wal.ErrNewerFormat, wal.ErrOldFormat, wal.ErrOtherCluster, vfs.ErrLocked,
		raftgroup.ErrSnapshotVersion, raftgroup.ErrSnapshotForeign, actors.ErrClock):
		return exitUnusable
	case is(wal.ErrFailed, wal.ErrCorrupt, wal.ErrStalled, wal.ErrHardBound, actors.ErrPanic,
		raftgroup.ErrSnapshotCorrupt, raftgroup.ErrLogGap, raftgroup.ErrStateLost, raftgroup.ErrEntryFailed):
		return exitCorrupt
	case is(ErrConfig, raftgroup.ErrConfig, wal.ErrConfig, tracing.ErrConfig):
		return exitConfig
	case is(ErrJoin):
		return exitNoCluster
	}
	return exitUnusable
}

// Fatal delivers an error that the node cannot survive, such as a disk failure. The receiver must
// close the node and exit.
func (n *Node) Fatal() <-chan error { return n.fatal }

func (n *Node) fail(err error) {
	select {
	case n.fatal <- explainOpenFiles(err):
	default:
	}
}

const (
	// acceptGrace is how long the listeners still accept connections, so that probes see the drain.
	acceptGrace = 200 * time.Millisecond
	// handshakeGrace lets TCP handshakes that have begun reach the listener's backlog.
	handshakeGrace = 50 * time.Millisecond
	// externalGrace limits the wait for a failing database and for the trace collector. They must
	// not hold up a shutdown; the next start flushes the remaining orders.
	externalGrace = 2 * time.Second
)

// Drain rejects new requests, transfers leadership, waits for admitted requests, flushes storage
// and closes the node. If ctx ends first, open requests get an unknown outcome, and the next start
// flushes the remaining rows.
func (n *Node) Drain(ctx context.Context) error {
	n.draining.Store(true)
	n.server.Drain()
	n.finishCarts(ctx)
	n.forwarder.Drain()
	n.transferLeadership(ctx)
	n.gateway.Drain()
	for n.gateway.Pending() > 0 && ctx.Err() == nil {
		sleep(ctx, pollInterval)
	}
	n.releaseClients(ctx)
	half, cancel := withShare(ctx, 2) // Slow clients must leave time for the flush.
	defer cancel()
	return errors.Join(n.server.Shutdown(half), n.close(ctx))
}

// finishCarts lets open transactions finish while the forwarder still accepts their steps.
// Otherwise their clients would get an unknown outcome, and their units would stay prepared.
func (n *Node) finishCarts(ctx context.Context) {
	ctx, cancel := withShare(ctx, 8)
	defer cancel()
	n.carts.Drain()
	for n.carts.Pending() > 0 && ctx.Err() == nil {
		sleep(ctx, pollInterval)
	}
}

// releaseClients ends the traffic so that every client gets either a response or a refused
// connection. Neither leaves the outcome of its request unknown.
func (n *Node) releaseClients(ctx context.Context) {
	ctx, cancel := withShare(ctx, 4)
	defer cancel()
	sleep(ctx, acceptGrace)
	for _, l := range n.serving {
		if err := refuseNewConns(l); err != nil {
			n.cfg.Logger.Debug("connections that arrive during the shutdown may be reset", "error", err)
		}
	}
	sleep(ctx, handshakeGrace)
	n.server.AwaitKeptConns(ctx, n.cfg.DrainGrace)
	// Closing a listener resets its backlog, whose clients may have sent a request.
	for slices.ContainsFunc(n.serving, hasBacklog) && ctx.Err() == nil {
		sleep(ctx, pollInterval)
	}
}

// transferLeadership hands over the meta group last, because the other nodes route by it.
func (n *Node) transferLeadership(ctx context.Context) {
	ctx, cancel := withShare(ctx, 4)
	defer cancel()
	transfer := func(group *raftgroup.Group) {
		if config, _ := group.Configuration(); len(config.Voters()) < 2 || !group.Leads(group.Term()) {
			return
		}
		if err := group.Transfer(ctx, ""); err != nil {
			n.cfg.Logger.Warn("leadership transfer failed; an election will follow", "shard", group.ID(), "error", err)
		}
	}
	var wg sync.WaitGroup
	for _, group := range n.groups.Groups() {
		wg.Go(func() { transfer(group) })
	}
	wg.Wait()
	if group := n.groups.Group(metaGroup); group != nil {
		transfer(group)
	}
}

// withShare limits ctx to 1/divisor of its remaining time.
func withShare(ctx context.Context, divisor time.Duration) (context.Context, context.CancelFunc) {
	if deadline, bounded := ctx.Deadline(); bounded {
		return context.WithTimeout(ctx, time.Until(deadline)/divisor)
	}
	return context.WithCancel(ctx)
}

// sleep returns false if ctx ends before d has passed.
func sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-ctx.Done():
		return false
	}
}

// Close closes the node and waits at most a second for connections and storage. It is idempotent.
func (n *Node) Close() error {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	return n.close(ctx)
}

// Kill approximates kill -9 within a process: it transfers no leadership and flushes nothing.
// Unlike a real kill, it closes files and briefly waits for proposals in flight.
func (n *Node) Kill() error {
	n.draining.Store(true)
	err := errors.Join(n.groups.Close(), n.port.Close())
	cancelled, cancel := context.WithCancel(context.Background())
	cancel()
	closeErr := n.close(cancelled)
	if !errors.Is(closeErr, context.Canceled) && !errors.Is(closeErr, storage.ErrNotFlushed) {
		err = errors.Join(err, closeErr)
	}
	return err
}

// close closes the open components from the top down.
func (n *Node) close(ctx context.Context) error {
	n.draining.Store(true)
	n.closeOnce.Do(func() {
		var errs []error
		if n.server != nil {
			errs = append(errs, n.server.Shutdown(ctx), <-n.served)
		}
		if n.audit != nil {
			errs = append(errs, n.audit.Close())
		}
		for _, l := range []net.Listener{n.listeners.http, n.listeners.admin, n.listeners.peer, n.listeners.waitingRoom} {
			if l != nil {
				errs = append(errs, l.Close())
			}
		}
		if n.backups != nil {
			n.backups.Close()
		}
		if n.monitor != nil {
			n.monitor.Close()
		}
		n.cancel()
		n.wg.Wait()
		if n.carts != nil {
			n.carts.Close()
		}
		if n.members != nil {
			n.members.Close()
		}
		if n.resolver != nil {
			n.resolver.Close()
		}
		if n.forwarder != nil {
			n.forwarder.Close()
		}
		if n.flusher != nil { // It reads the last rows from the replicas, so they close later.
			errs = append(errs, n.closeStorage(ctx))
		}
		if n.groups != nil {
			errs = append(errs, n.groups.Close())
		}
		if n.port != nil {
			errs = append(errs, n.port.Close())
		}
		if n.gateway != nil {
			n.gateway.Close()
		}
		n.feed.Close()
		if n.log != nil {
			errs = append(errs, n.log.Close())
		}
		if n.tracing != nil {
			ctx, cancel := context.WithTimeout(ctx, externalGrace)
			defer cancel()
			if err := n.tracing.Close(ctx); err != nil {
				n.cfg.Logger.Warn("the last spans were lost", "error", err)
			}
		}
		n.closeErr = errors.Join(errs...)
	})
	return n.closeErr
}

func (n *Node) closeStorage(ctx context.Context) error {
	if slices.ContainsFunc(n.flusher.Status(), func(s storage.Status) bool { return s.Failing }) {
		short, cancel := context.WithTimeout(ctx, externalGrace)
		defer cancel()
		ctx = short
	}
	return n.flusher.Close(ctx)
}
