package cli

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"holdfast/client"
	"holdfast/cmd/holdfast/relay"
	"holdfast/internal/secrets"
	"holdfast/internal/vfs"
)

// relayOptions holds the flags of "feed relay".
type relayOptions struct {
	remote
	relay                               relay.Config
	receiver                            relay.ReceiverConfig
	kafka                               kafkaOptions
	secretFile, receiverCA, metricsAddr string
}

func (a *app) feedRelayCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "relay", Short: "Send events to a URL as signed webhooks, or to Kafka", Args: exactly(),
		Example: "  holdfast feed relay --url https://shop.example/hooks --secret-file hook.secret --state-file hook.state\n" +
			"  holdfast feed relay --kafka-brokers 127.0.0.1:9092 --kafka-topic holdfast.events --state-file kafka.state",
		Long: `Send the change feed to one destination, in order and at least once. A key with the role read is
enough. Secrets, keys and certificates are reloaded when their files change.

With --kafka-brokers, each event becomes a record whose key is the event's SKU. Events are retried
until all in-sync replicas have them. The topic must exist.

With --url, pages of events are signed according to Standard Webhooks, and retried until the
receiver responds with 2xx. Pages grow while the receiver is quick, and shrink when it fails.
Create a secret with: echo "whsec_$(openssl rand -base64 32)" > hook.secret

The relay exits with 1 if the receiver responds with 410, or if the cluster rejects the cursor.`,
	}
	o := &relayOptions{remote: remote{credentials: credentials{env: a.Env}}}
	o.defineFlags(cmd)
	f := cmd.Flags()
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if err := o.checkDestination(f); err != nil {
			return err
		}
		if err := o.checkValues(); err != nil {
			return err
		}
		if o.kafka.chosen() && !f.Changed("max-page-bytes") {
			o.relay.MaxBytes = relay.DefaultKafkaPageBytes
		}
		o.kafka.Types = o.relay.Query.Types
		o.kafka.ExplicitTLS = f.Changed("kafka-tls")
		o.relay.ExplicitCursor = f.Changed("cursor")
		o.relay.Logger = slog.New(slog.NewTextHandler(a.Err, nil))
		if a.output == "json" {
			o.relay.Logger = slog.New(slog.NewJSONHandler(a.Err, nil))
		}
		hangupStops := a.hangupIsTerminal()
		// Neither a SIGHUP that is meant for the nodes nor a closed log reader may kill the relay.
		signal.Ignore(syscall.SIGHUP, syscall.SIGPIPE)
		ctx, release := a.stopOnSignal(cmd.Context(), hangupStops)
		defer release()
		return o.runRelay(ctx)
	}
	return cmd
}

func (o *relayOptions) defineFlags(cmd *cobra.Command) {
	f := cmd.Flags()
	f.StringVar(&o.receiver.URL, "url", "", "URL of the receiver: https, or http on loopback (required without --kafka-brokers)")
	f.BoolVar(&o.receiver.AllowHTTP, "allow-http", false, "allow http for any host; only for a private network, because events contain user names")
	f.DurationVar(&o.receiver.Timeout, "receiver-timeout", relay.DefaultTimeout, "time in which the receiver or Kafka must respond")
	f.StringVar(&o.receiverCA, "receiver-ca", "", "PEM CA certificates for verifying the receiver (default: system CAs and --ca)")
	f.StringVar(&o.secretFile, "secret-file", "", "file with one whsec_ secret, or two during a rotation (required with --url)")
	f.StringVar(&o.relay.StateFile, "state-file", "", "file in which the relay keeps its position (required)")
	f.StringVar(&o.relay.Query.Cursor, "cursor", client.FeedStart, "position to start at without a state file: a cursor, start, now or stored")
	f.StringVar(&o.relay.Query.SKU, "sku", "", "SKU whose events to send (default: all SKUs)")
	f.StringSliceVar(&o.relay.Query.Types, "types", nil, "prefixes of the event types to send (default: all types)")
	f.BoolVar(&o.relay.Single, "single", false, "send one event per request instead of pages")
	f.IntVar(&o.relay.MaxEvents, "max-page-events", relay.DefaultPageEvents, "maximum number of events in a page")
	f.IntVar(&o.relay.MaxBytes, "max-page-bytes", relay.DefaultPageBytes,
		fmt.Sprintf("maximum size of a page's body; for Kafka, %d unless it is set", relay.DefaultKafkaPageBytes))
	f.DurationVar(&o.relay.Heartbeat, "heartbeat", relay.DefaultHeartbeat,
		"time without a page after which an empty page moves the receiver's cursor; 0 disables it")
	f.StringVar(&o.metricsAddr, "metrics-addr", "", "host:port on which to serve /metrics, without authentication (default: none)")
	o.kafka.defineFlags(f)
	o.admin(cmd)
	cmd.Flag("timeout").Usage = "timeout of a request to a node"
}

// webhookFlags have no meaning for Kafka.
var webhookFlags = []string{"url", "allow-http", "receiver-ca", "secret-file", "single", "heartbeat"}

// checkDestination requires the flags of one destination, and rejects those of the other.
func (o *relayOptions) checkDestination(f *pflag.FlagSet) (err error) {
	required := []string{"secret-file", "state-file"}
	if o.kafka.chosen() {
		required = []string{"kafka-topic", "state-file"}
	} else if o.receiver.URL == "" {
		return usagef("--url is missing; or pass --kafka-brokers and --kafka-topic")
	}
	for _, name := range required {
		if f.Lookup(name).Value.String() == "" {
			return usagef("--%s is missing", name)
		}
	}
	f.VisitAll(func(flag *pflag.Flag) {
		switch {
		case flag.Value.String() == flag.DefValue:
		case o.kafka.chosen() && slices.Contains(webhookFlags, flag.Name):
			err = usagef("--%s is for webhooks; remove it or --kafka-brokers, and run one relay for each destination", flag.Name)
		case !o.kafka.chosen() && strings.HasPrefix(flag.Name, "kafka-"):
			err = usagef("--%s needs --kafka-brokers instead of --url", flag.Name)
		}
	})
	return err
}

func (o *relayOptions) checkValues() error {
	const minPageBytes = 1 << 10 // Below it, the value was probably meant as KB.
	switch {
	case o.relay.Query.Cursor == "": // A failed command substitution must not select a position.
		return usagef("--cursor is empty; pass the receiver's cursor, start, now or stored")
	case o.relay.MaxEvents < 1:
		return usagef("--max-page-events must be positive")
	case o.relay.MaxBytes < minPageBytes || o.relay.MaxBytes > relay.MaxPageBytes:
		return usagef("--max-page-bytes must be between %d and %d", minPageBytes, relay.MaxPageBytes)
	case o.receiver.Timeout <= 0:
		return usagef("--receiver-timeout must be positive")
	case o.relay.Heartbeat != 0 && o.relay.Heartbeat < time.Second:
		return usagef("--heartbeat must be at least 1s, or 0 to disable it")
	}
	return nil
}

func (o *relayOptions) runRelay(ctx context.Context) error {
	cfg := o.relay
	cfg.FS = vfs.OS{}
	cfg.WithHint = o.withHint
	registry := prometheus.NewRegistry()
	cfg.Registerer = registry
	watcher := secrets.NewWatcher(cfg.Logger, registry)
	clients, err := o.openClients(watcher)
	if err != nil {
		return err
	}
	defer clients.closeNodes()
	cfg.Nodes = clients.currentNodes
	stateFile, err := filepath.Abs(cfg.StateFile)
	if err != nil {
		return err
	}
	cfg.SkipCommand = func(id string) string {
		return fmt.Sprintf("holdfast feed skip %s --state-file %s", shellWord(id), shellWord(stateFile))
	}
	if o.metricsAddr != "" {
		stop, err := serveMetrics(o.metricsAddr, registry)
		if err != nil {
			return fmt.Errorf("--metrics-addr: %w", err)
		}
		defer stop()
	}
	var watching sync.WaitGroup
	defer watching.Wait()
	ctx, stopWatching := context.WithCancel(ctx)
	defer stopWatching()
	watching.Go(func() { watcher.Run(ctx) })
	if clients.kafka != nil {
		cfg.Destination = clients.kafka
		watching.Go(func() { clients.kafka.LogStatus(ctx, cfg.Logger) })
	} else {
		cfg.Destination = clients.receiver
	}
	return remoteError(o.withHint(relay.Run(ctx, cfg)))
}

// serveMetrics serves /metrics until stop is called.
func serveMetrics(addr string, registry *prometheus.Registry) (stop func(), err error) {
	const timeout = 10 * time.Second // Prometheus gives up after it by default.
	listener, err := net.Listen("tcp", addr)
	if err != nil {
		return nil, err
	}
	mux := http.NewServeMux()
	mux.Handle("GET /metrics", promhttp.HandlerFor(registry, promhttp.HandlerOpts{}))
	uncached := func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Cache-Control", "no-store")
		mux.ServeHTTP(w, r)
	}
	server := &http.Server{Handler: http.HandlerFunc(uncached), ReadTimeout: timeout, WriteTimeout: timeout}
	var serving sync.WaitGroup
	serving.Go(func() { _ = server.Serve(listener) }) // returns after Close
	return func() {
		_ = server.Close()
		serving.Wait()
	}, nil
}

func (a *app) feedSkipCommand() *cobra.Command {
	return a.relayRequestCommand(relay.Skip, &cobra.Command{
		Use: "skip EVENT", Short: "Set aside an event that blocks a relay",
		Example: "  holdfast feed skip k7m2q-2-907-1-0 --state-file hook.state",
		Long: `Make a relay continue without an event that its destination rejects. The log names the event.
The relay keeps the event in a file until "holdfast feed resend". A running relay acts within a
second or after its current request, and a stopped relay at its next start.`,
	})
}

func (a *app) feedResendCommand() *cobra.Command {
	return a.relayRequestCommand(relay.Resend, &cobra.Command{
		Use: "resend EVENT", Short: "Send a skipped event again",
		Example: "  holdfast feed resend k7m2q-2-907-1-0 --state-file hook.state",
		Long: `Make a relay send an event that "holdfast feed skip" has set aside. The event arrives after later
events of its SKU. The skipped events are the files in the directory STATE-FILE.skipped.
The event has a new cursor, so a receiver that already has it must detect that by a unique key.`,
	})
}

// relayRequestCommand completes a command that leaves a request for a relay.
func (a *app) relayRequestCommand(request func(files vfs.FS, stateFile, id string) error, cmd *cobra.Command) *cobra.Command {
	stateFile := cmd.Flags().String("state-file", "", "state file of the relay (required)")
	cmd.Args = exactly("EVENT")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if *stateFile == "" {
			return usagef("--state-file is missing")
		}
		id := args[0]
		file := relay.SkippedFile(*stateFile, args[0])
		if err := request(vfs.OS{}, *stateFile, id); err != nil {
			return err
		}
		t := newTable("EVENT", "REQUESTED", "FILE")
		t.add(id, cmd.Name(), file)
		return a.print(map[string]string{"event": id, "requested": cmd.Name(), "file": file}, t)
	}
	return cmd
}
