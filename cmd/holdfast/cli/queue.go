package cli

import (
	"context"

	"github.com/spf13/cobra"

	"holdfast/client"
)

func (a *app) queueCommand() *cobra.Command {
	r := &remote{credentials: credentials{env: a.Env}}
	cmd := groupCommand("queue", "Join the queue of a SKU and show positions", "  holdfast queue join sneaker --user ada",
		a.queueJoinCommand(r), a.queuePositionCommand(r))
	r.public(cmd)
	return cmd
}

func (a *app) queueJoinCommand(r *remote) *cobra.Command {
	cmd := &cobra.Command{
		Use: "join SKU", Short: "Get a queue ticket for a user", Args: exactly("SKU"),
		Example: "  holdfast queue join sneaker --user ada",
		Long:    "Get a queue ticket for a user. Keep it: joining again can give a later position.",
	}
	user := cmd.Flags().String("user", "", "user ID of the buyer (required)")
	cmd.RunE = r.run(func(ctx context.Context, c *client.Client, args []string) error {
		if *user == "" {
			return usagef("--user is missing")
		}
		joined, err := c.JoinQueue(ctx, args[0], *user)
		if err != nil {
			return err
		}
		return a.printPosition(joined.Position, joined.Ticket)
	})
	return cmd
}

func (a *app) queuePositionCommand(r *remote) *cobra.Command {
	cmd := &cobra.Command{
		Use: "position SKU", Short: "Show the position of a queue ticket", Args: exactly("SKU"),
		Example: `  holdfast queue position sneaker --ticket "$ticket"`,
	}
	ticket := cmd.Flags().String("ticket", "", "ticket from 'queue join' (required)")
	cmd.RunE = r.run(func(ctx context.Context, c *client.Client, args []string) error {
		if *ticket == "" {
			return usagef("--ticket is missing")
		}
		position, err := c.QueuePosition(ctx, args[0], *ticket)
		if err != nil {
			return err
		}
		return a.printPosition(position, "")
	})
	return cmd
}

// positionJSON is a position with times in the API's format.
type positionJSON struct {
	client.Position
	OpensAt    *apiTime `json:"opens_at,omitempty"`
	ServerTime *apiTime `json:"server_time"`
	Ticket     string   `json:"ticket,omitempty"`
}

func (a *app) printPosition(p client.Position, ticket string) error {
	var ahead any = ""
	if p.Ahead != nil {
		ahead = *p.Ahead
	}
	tables := []table{newTable("SKU", "STATE", "AHEAD", "POLL AFTER", "OPENS")}
	tables[0].add(p.SKU, p.State, ahead, fromMS(p.PollAfterMS), p.OpensAt)
	if ticket != "" {
		tables = append(tables, newTable("TICKET"))
		tables[1].add(ticket)
	}
	return a.print(positionJSON{p, (*apiTime)(p.OpensAt), (*apiTime)(&p.ServerTime), ticket}, tables...)
}
