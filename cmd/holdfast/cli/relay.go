package cli

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"os/signal"
	"syscall"

	"github.com/spf13/cobra"

	"holdfast/client"
	"holdfast/feed/webhook"
	"holdfast/internal/vfs"
)

func (a *app) feedRelayCommand() *cobra.Command {
	r := &remote{credentials: credentials{env: a.Env}}
	cmd := &cobra.Command{
		Use: "relay", Short: "Send events to a URL as signed webhooks", Args: exactly(),
		Example: "  holdfast feed relay --url https://shop.example/hooks --secret-file hook.secret --state-file hook.state",
		Long: `Send pages of up to 200 events in order and at least once, signed according to Standard Webhooks.
A page is retried until the receiver responds with 2xx. A key with the role read is enough.
Create a secret with: echo "whsec_$(openssl rand -base64 32)" > hook.secret

The relay exits with 1 if the receiver responds with 410, or if the cluster rejects the cursor.`,
	}
	cfg, f := webhook.Config{FS: vfs.OS{}, WithHint: r.withHint}, cmd.Flags()
	url := f.String("url", "", "URL of the receiver: https, or http on loopback (required)")
	secretFile := f.String("secret-file", "", "file with one whsec_ secret, or two during a rotation (required)")
	f.StringVar(&cfg.StateFile, "state-file", "", "file in which the relay keeps its position (required)")
	f.StringVar(&cfg.Query.Cursor, "cursor", client.FeedNow, "position to start at without a state file: a cursor, start, now or stored")
	f.StringVar(&cfg.Query.SKU, "sku", "", "SKU whose events to send (default: all SKUs)")
	f.StringSliceVar(&cfg.Query.Types, "types", nil, "prefixes of the event types to send (default: all types)")
	f.BoolVar(&cfg.Single, "single", false, "send one event per request instead of pages")
	r.admin(cmd)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		for _, name := range []string{"url", "secret-file", "state-file"} {
			if f.Lookup(name).Value.String() == "" {
				return usagef("--%s is missing", name)
			}
		}
		secrets, err := os.ReadFile(*secretFile)
		if err != nil {
			return usagef("--secret-file: %w", err)
		}
		cfg.Receiver, err = webhook.NewReceiver(*url, string(secrets))
		if errors.Is(err, webhook.ErrSecret) {
			return usagef(`--secret-file %s: %w; create one with: echo "whsec_$(openssl rand -base64 32)" > FILE`, *secretFile, err)
		} else if err != nil {
			return exitWith(ExitUsage, err)
		}
		cfg.ExplicitCursor = f.Changed("cursor")
		cfg.Logger = slog.New(slog.NewTextHandler(a.Err, nil))
		if a.output == "json" {
			cfg.Logger = slog.New(slog.NewJSONHandler(a.Err, nil))
		}
		ctx, stop := signal.NotifyContext(cmd.Context(), os.Interrupt, syscall.SIGTERM)
		defer stop()
		return r.stream(ctx, func(ctx context.Context, c *client.Client) error {
			cfg.Cluster = c
			return webhook.Run(ctx, cfg)
		})
	}
	return cmd
}
