package cli

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/signal"
	"runtime/debug"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"holdfast/api"
	"holdfast/bench/fleet/child"
	"holdfast/cmd/holdfast/logwriter"
	"holdfast/cmd/holdfast/node"
	"holdfast/cmd/holdfast/sdnotify"
)

// flushTimeout is how long an exiting node waits for the reader of each standard stream. The last
// lines explain the exit, but a stuck reader must not prevent it.
const flushTimeout = 2 * time.Second

func (a *app) serveCommand() *cobra.Command {
	o := newNodeOptions()
	return o.attach(&cobra.Command{
		Use: "serve", Short: "Run a node", Args: exactly(),
		Example: `  holdfast serve
  holdfast serve --config /etc/holdfast/holdfast.yaml
  holdfast serve --node-id n2 --peer 10.0.0.2:8082 --join-token-file join.token \
      --join 10.0.0.1:8082,10.0.0.2:8082,10.0.0.3:8082`,
		Long: `Run a node. Once ready, it prints its addresses as one line of JSON. Logs go to standard error.
Use the same command line for the first start and for restarts.

SIGTERM and SIGINT drain the node. Another SIGINT (Ctrl-C), a second or more later, stops it
immediately. Keys, passwords and certificates are reloaded when their files change.
A flag overrides its environment variable, which overrides the --config file.

Exit codes: 1 unusable port or data directory, 2 invalid settings, 3 cannot join or create a
cluster, 4 corrupt data or disk failure.`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := o.check(); err != nil {
				return err
			}
			return a.serve(cmd.Context(), o)
		},
	})
}

// serve runs a node until a signal or a fatal error stops it.
func (a *app) serve(ctx context.Context, o *nodeOptions) (err error) {
	f := o.Access
	hangupStops := f.APIKeys+f.TLSCert+f.PeerCert+f.JoinToken == "" && a.hangupIsTerminal()
	reloads := make(chan os.Signal, 1)
	if !hangupStops {
		signal.Notify(reloads, syscall.SIGHUP) // never stopped, or a late one would kill the node
	}
	a.setUpProcess(o)
	ctx, release := a.stopOnSignal(ctx, hangupStops)
	defer release()
	ctx = child.FollowParent(ctx, a.Env, a.In, func() { os.Exit(ExitFailed) })

	systemd := sdnotify.New(func(name string) string { return getenv(a.Env, name) }, o.Logger)
	defer func() { systemd.Exiting(err) }()
	systemd.Starting()
	o.Opening = systemd.SetStep
	n, err := node.Open(ctx, o.Config)
	if err != nil && ctx.Err() != nil {
		return nil // A signal cancelled the start.
	} else if err != nil {
		return refused(err)
	}

	at := n.Addrs()
	o.Logger.Info("serving", "http", at.HTTP, "admin", at.Admin, "peer", at.Peer, "data_dir", o.DataDir)
	_ = json.NewEncoder(a.Out).Encode(child.Ready{
		Ready: true, HTTP: at.HTTP, Admin: at.Admin, Peer: at.Peer, WaitingRoom: at.WaitingRoom,
	})
	status := fmt.Sprintf("serving on %s, admin on %s", at.HTTP, at.Admin)
	systemd.Ready(status, n.Pulse)
	for {
		select {
		case <-reloads:
			// After a failed reload the node logs the error and keeps the previous files.
			if systemd.Reload(n.Reload, status) == nil {
				o.Logger.Info("reload complete")
			}
		case <-ctx.Done():
			o.Logger.Info("draining", "signal", context.Cause(ctx).Error(), "timeout", o.drainTimeout)
			systemd.Draining(o.drainTimeout)
			return drain(n, o)
		case err := <-n.Fatal():
			if node.ExitCode(err) == ExitCorrupt {
				return refused(err) // Close could hang on the failed disk.
			}
			return exitWith(node.ExitCode(err), errors.Join(err, n.Close()))
		}
	}
}

// drain shuts the node down gracefully. A timeout is not a failure: the next start flushes the
// remaining orders.
func drain(n *node.Node, o *nodeOptions) error {
	ctx, cancel := context.WithTimeout(context.Background(), o.drainTimeout)
	defer cancel()
	switch err := n.Drain(ctx); {
	case node.ExitCode(err) == ExitCorrupt:
		return refused(err)
	case err != nil:
		o.Logger.Warn("shutdown incomplete; the next start will recover", "error", err)
	default:
		o.Logger.Info("drained")
	}
	return nil
}

// setUpProcess configures process-wide state: standard streams, default logger and memory limit.
func (a *app) setUpProcess(o *nodeOptions) {
	// A slow or closed log reader must neither block nor kill the node.
	signal.Ignore(syscall.SIGPIPE)
	stdout := logwriter.New(a.Out, nil)
	stderr := logwriter.New(a.Err, func(lines uint64) {
		slog.Warn("log lines were dropped: standard error could not be written", "lines", lines)
	})
	a.Out = stdout
	a.Err = stderr
	a.streams = []*logwriter.Writer{stderr, stdout}
	o.DroppedLogLines = func() uint64 { return stdout.Dropped() + stderr.Dropped() }
	o.Logger = o.newLogger(stderr)
	slog.SetDefault(o.Logger)

	var source string
	o.MemoryLimit, source = node.MemoryLimit(o.MemoryLimit)
	if o.MemoryLimit > 0 {
		debug.SetMemoryLimit(o.MemoryLimit)
	}
	o.Logger.Info("memory limit", "bytes", o.MemoryLimit, "from", source)

	v := build()
	o.Build = api.Build{Version: v.Version, Commit: v.Commit, Go: v.Go}
}

func (a *app) flushStreams() {
	for _, stream := range a.streams {
		stream.Close(flushTimeout)
	}
}

func (o *nodeOptions) newLogger(w io.Writer) *slog.Logger {
	var level slog.Level
	_ = level.UnmarshalText([]byte(o.logLevel)) // validated by check
	opts := &slog.HandlerOptions{Level: level, ReplaceAttr: func(_ []string, a slog.Attr) slog.Attr {
		if a.Value.Kind() == slog.KindDuration {
			return slog.String(a.Key, a.Value.Duration().String()) // JSON would have nanoseconds
		}
		return a
	}}
	if o.logFormat == "json" {
		return slog.New(logwriter.LimitRepeats(slog.NewJSONHandler(w, opts)))
	}
	return slog.New(logwriter.LimitRepeats(slog.NewTextHandler(w, opts)))
}
