package cli

import (
	"context"
	"encoding/json"

	"github.com/spf13/cobra"

	"holdfast/client"
)

func (a *app) feedCommand() *cobra.Command {
	return groupCommand("feed", "Read the change feed", "  holdfast feed tail --sku sneaker",
		a.feedTailCommand(), a.feedRelayCommand(), a.feedSkipCommand(), a.feedResendCommand())
}

func (a *app) feedTailCommand() *cobra.Command {
	r := &remote{credentials: credentials{env: a.Env}}
	cmd := &cobra.Command{
		Use: "tail", Short: "Print events as they happen", Args: exactly(),
		Example: `  holdfast feed tail --sku sneaker
  holdfast feed tail --cursor start --types order.expired,stock --once`,
		Long: `Print one JSON line per event, and wait for more. Any node serves all shards, and a key with the
role read is enough. With --once, stop at the end of the feed and print the cursor from which to
continue on standard error.`,
	}
	var q client.FeedQuery
	f := cmd.Flags()
	f.StringVar(&q.Cursor, "cursor", client.FeedNow, "position to start at: a cursor, start, now or stored")
	f.StringVar(&q.SKU, "sku", "", "SKU whose events to print (default: all SKUs)")
	f.StringSliceVar(&q.Types, "types", nil, "prefixes of the event types to print (default: all types)")
	once := f.Bool("once", false, "exit at the end of the feed")
	r.admin(cmd)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		return r.stream(cmd.Context(), func(ctx context.Context, c *client.Client) error { return a.tail(ctx, c, q, *once) })
	}
	return cmd
}

// tail reads up to the end of the feed without retries, so that a wrong address ends the command.
// From there it follows the feed, also across restarts of the node.
func (a *app) tail(ctx context.Context, c *client.Client, q client.FeedQuery, once bool) error {
	for more := true; more; {
		page, err := c.Feed(ctx, q)
		if err != nil {
			return err
		}
		if err := a.printEvents(page); err != nil {
			return err
		}
		q.Cursor = page.NextCursor
		more = page.More
	}
	if once {
		a.note("next cursor: %s", q.Cursor)
		return nil
	}
	return c.Follow(ctx, q, a.printEvents)
}

func (a *app) printEvents(page client.FeedPage) error {
	enc := json.NewEncoder(a.Out)
	enc.SetEscapeHTML(false)
	for _, e := range page.Events {
		if err := enc.Encode(e); err != nil {
			return err
		}
	}
	return nil
}
