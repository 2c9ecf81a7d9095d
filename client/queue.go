package client

import (
	"context"
	"net/url"
	"time"
)

// Position is the state of a queue ticket.
type Position struct {
	SKU   string `json:"sku"`
	State string `json:"state"`
	// Ahead is an estimate, and nil while the ticket's cohort is open.
	Ahead *int64 `json:"ahead,omitempty"`
	// PollAfterMS is the time until the next poll. Earlier polls add load and gain nothing.
	PollAfterMS int64      `json:"poll_after_ms"`
	OpensAt     *time.Time `json:"opens_at,omitempty"`
	ServerTime  time.Time  `json:"server_time"`
}

func (p *Position) isEmpty() bool { return p.State == "" }

// The values of Position.State. Only the user of an active ticket may order.
const (
	QueueUpcoming = "upcoming"
	QueueWaiting  = "waiting"
	QueueUnlikely = "unlikely"
	QueueActive   = "active"
	QueueSoldOut  = "sold_out"
	QueueEnded    = "ended"
)

// Joined is a new queue ticket and its position.
type Joined struct {
	Position
	Ticket string `json:"ticket"`
}

func (j *Joined) isEmpty() bool { return j.Ticket == "" }

func queuePath(sku string) string { return "/v1/queues/" + url.PathEscape(sku) }

// JoinQueue returns a ticket for a user. Keep the first ticket: a later call may return a position
// in a later cohort. Join again only after an order is refused with ticket_used or ticket_required.
func (c *Client) JoinQueue(ctx context.Context, sku, user string) (Joined, error) {
	return do[Joined](ctx, c, c.public.call("POST", queuePath(sku)+"/tickets", object{"user": user}))
}

// QueuePosition returns the position of a ticket.
func (c *Client) QueuePosition(ctx context.Context, sku, ticket string) (Position, error) {
	k := c.public.call("GET", queuePath(sku)+"/position", nil)
	k.ticket = ticket
	return do[Position](ctx, c, k)
}
