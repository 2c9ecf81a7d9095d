package demo

import (
	"context"
	"fmt"
	"time"

	"holdfast/bench/visitors"
	"holdfast/client"
)

// queueThink is the mean time from an active ticket to the order.
const queueThink = 500 * time.Millisecond

// queueCrowd sends the buyers through a waiting room.
type queueCrowd struct {
	*crowd
	visitors *visitors.Crowd
	visits   []int // by buyer
	report   visitors.Report
}

func newQueueCrowd(c *crowd, spec client.SKUSpec) *queueCrowd {
	q := &queueCrowd{crowd: c, visits: make([]int, c.cfg.Buyers)}
	q.visitors = visitors.New(visitors.Config{
		Clients: []*client.Client{c.client}, SKU: spec, Order: q.order,
		Visitors: c.cfg.Buyers, Callers: c.cfg.Callers, Think: queueThink, Seed: c.cfg.Seed,
	})
	return q
}

// run returns when all units are paid for, or when nothing has been sold for too long.
func (q *queueCrowd) run(ctx context.Context) (err error) {
	q.report, err = q.visitors.Run(ctx)
	q.holders.Wait()
	return err
}

func (q *queueCrowd) order(ctx context.Context, n int, ticket string) (accepted bool) {
	b := newBuyer(q.cfg, n)
	b.ticket, b.visits = ticket, q.visits[n]
	q.visits[n]++
	return q.visit(ctx, b)
}

func (q *queueCrowd) status() string {
	joined, polls, _ := q.visitors.Status()
	return fmt.Sprintf("%s joined, %s polls; %s", number(joined), number(polls), q.crowd.status())
}

// queueRows fail if no buyer polled.
func queueRows(q *visitors.Report) []Row {
	return []Row{
		clientRow("queue positions changed", number(q.Moved)+" of "+number(q.Joined), q.Moved == 0 && q.Polls > 0),
		clientRow("waiting after 60 s of idle stock", number(q.Stranded)+" of "+number(q.Polls),
			q.Stranded == 0 && q.Polls > 0),
	}
}
