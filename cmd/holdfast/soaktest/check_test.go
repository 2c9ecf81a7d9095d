//go:build linux

package soaktest

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"strconv"
	"strings"
	"time"

	"holdfast/api/operator"
	"holdfast/bench/adapter"
	"holdfast/bench/sale"
	"holdfast/client"
)

// maxLookups is about the number of a round's orders that are read back through the API.
const maxLookups = 200

// check compares the replies about a catalogue with the nodes, the database, the feed and the
// webhooks. It waits for each, because holds must expire and copies lag. No buyer may be running.
func (s *soak) check(c *catalogue) {
	if !c.deleted {
		s.await("the counters of "+c.name+" match the replies", func(ctx context.Context) error { return s.checkCounters(ctx, c) })
		s.await("the revenue of "+c.name+" matches the payments", func(ctx context.Context) error { return s.checkRevenue(ctx, c) })
	}
	if !c.deleted && c != s.lasting {
		s.checkOrders(c)
	}
	s.await("the database matches the replies of "+c.name, func(context.Context) error { return s.checkDatabase(c) })
	if s.disasters > 0 {
		return // A backup has no events.
	}
	var events int
	s.await("the events match the replies of "+c.name, func(context.Context) (err error) {
		events, err = checkEvents(c, s.feed, s.webhooks)
		return err
	})
	s.counts.add("events in feed and webhooks", events-c.events)
	c.events = events
}

// retire forgets a deleted catalogue after its last check.
func (s *soak) retire(c *catalogue) {
	s.feed.forget(c.name)
	s.webhooks.forget(c.name)
	s.retiredRows += c.rows
}

// isUndone reports whether a restore has cancelled the order. Such an order keeps the ID and the
// amount of its payment, although the payment is due for a refund.
func (c *catalogue) isUndone(id string) bool {
	_, undone := c.undone.Load(id)
	return undone
}

func (c *catalogue) withoutUndonePayment(r sale.Record) sale.Record {
	if c.isUndone(r.ID) {
		r.Payment = ""
	}
	return r
}

func (c *catalogue) compare(source sale.Source) error {
	verdict, err := c.log.Check(source)
	return cmp.Or(err, verdict.Err())
}

func checkEvents(c *catalogue, feed, webhooks *stream) (events int, err error) {
	read, feedErr := feed.check(c)
	received, webhookErr := webhooks.check(c)
	if err := errors.Join(feedErr, webhookErr); err != nil {
		return 0, err
	}
	for _, sku := range c.skus {
		if read[sku] != received[sku] {
			return 0, fmt.Errorf("the events of %s differ: %+v in the feed, %+v in the webhooks", sku, read[sku], received[sku])
		}
		events += read[sku].events
	}
	return events, nil
}

func (s *soak) checkCounters(ctx context.Context, c *catalogue) error {
	counters := make(map[string]sale.Counters)
	for _, name := range c.skus {
		sku, err := s.operator.SKU(ctx, name)
		if err != nil || sku.Held > 0 || sku.Entries > 0 || sku.Frozen {
			return errors.Join(err, fmt.Errorf("SKU %+v", sku))
		}
		counters[name] = sale.Counters{Stock: sku.Stock, Available: sku.Available, Held: sku.Held, Sold: sku.Sold}
	}
	return c.compare(sale.Source{Name: "API", Counters: counters})
}

func (s *soak) checkOrders(c *catalogue) {
	lookUp := func(wanted func(string) bool, visit func(sale.Record)) error {
		for id := range c.ids.Range {
			if !wanted(id.(string)) {
				continue
			}
			o, err := s.operator.Order(s.t.Context(), id.(string))
			if err != nil {
				return fmt.Errorf("acknowledged order %s: %w", id, err)
			}
			visit(c.withoutUndonePayment(adapter.RecordOfOrder(o)))
			s.counts.add("orders read back", 1)
		}
		return nil
	}
	// The API lists no refunds that are paid, so they come from the database.
	s.await("the orders of "+c.name+" match the replies", func(context.Context) error {
		err := c.compare(sale.Source{Name: "API", Lookup: lookUp, MaxLookups: maxLookups, Refunds: s.readRefunds(c)})
		if client.CodeOf(err) == "order_not_found" && time.Since(c.opened) > *retention {
			return nil // The round was so slow that its first orders have left memory.
		}
		return err
	})
}

// row is a result of a query. The drivers return different types for one column.
type row []any

func (r row) text(i int) string {
	if r[i] == nil {
		return ""
	}
	return fmt.Sprint(r[i])
}

func (r row) number(i int) int64 {
	n, _ := strconv.ParseInt(r.text(i), 10, 64) // NULL is 0.
	return n
}

func (c *cluster) query(statement string) (rows []row) {
	for _, r := range c.db.rows(c.t, c.db.url, statement) {
		rows = append(rows, r)
	}
	return rows
}

func (c *catalogue) whereClause() string {
	return " where sku in ('" + strings.Join(c.skus, "', '") + "')"
}

// orderIDs is a subquery. It omits the rows that a restore has marked.
func (c *catalogue) orderIDs() string {
	return "(select id from orders where state <> 'lost_in_restore' and id in (select order_id from order_lines" + c.whereClause() + "))"
}

func (s *soak) readRefunds(c *catalogue) sale.Refunds {
	refunds := make(sale.Refunds)
	for _, r := range s.query("select order_id, payment_id, reason from refunds where order_id in " + c.orderIDs()) {
		refunds[sale.PaymentKey{Order: r.text(0), Payment: r.text(1)}] = r.text(2)
	}
	return refunds
}

func (s *soak) checkDatabase(c *catalogue) error {
	counters := make(map[string]sale.Counters)
	for _, r := range s.query("select sku, stock, available, held, sold, deleted_at from skus" + c.whereClause()) {
		if (r.number(5) != 0) == c.deleted {
			counters[r.text(0)] = sale.Counters{Stock: r.number(1), Available: r.number(2), Held: r.number(3), Sold: r.number(4)}
		}
	}
	if len(counters) != len(c.skus) {
		return fmt.Errorf("of the SKUs %v, only %v have a row with the right deleted_at", c.skus, counters)
	}
	lines := make(map[string][]sale.Line)
	for _, r := range s.query("select order_id, sku, variant, ref, qty, returned_qty from order_lines" + c.whereClause()) {
		line := sale.Line{SKU: r.text(1), Variant: r.text(2), Ref: r.text(3), Qty: r.number(4), Returned: r.number(5)}
		lines[r.text(0)] = append(lines[r.text(0)], line)
	}
	var records []sale.Record
	expired := 0
	for _, r := range s.query("select id, user_id, idempotency_key, state, payment_id, revision from orders where id in " + c.orderIDs()) {
		o := sale.Record{ID: r.text(0), User: r.text(1), Key: r.text(2), State: r.text(3), Payment: r.text(4), Revision: r.number(5)}
		records = append(records, c.withoutUndonePayment(o.WithLines(lines[o.ID])))
		if o.State == "expired" {
			expired++
		}
	}
	s.counts.add("expired rows", expired-c.expired)
	c.rows, c.expired = len(records), expired
	source := sale.Source{Name: "database", Counters: counters, Orders: sale.List(records), Payments: true, Refunds: s.readRefunds(c)}
	return errors.Join(c.compare(source), c.provider.compare("database", s.readBook(c)))
}

// checkRowCount finds rows that have appeared or vanished after the last check of their catalogue.
func (s *soak) checkRowCount(want int) {
	if got := s.query("select count(*) from orders where state <> 'lost_in_restore'")[0].number(0); got != int64(want) {
		s.t.Errorf("the database has %d rows, but %d were checked", got, want)
	}
}

// checkHashes requires that all replicas have built the same state from their logs (R24).
func (s *soak) checkHashes(ctx context.Context) error {
	list, err := operator.Shards(ctx, s.operator.Client)
	hashed := maps.Clone(s.hashed)
	for _, shard := range list {
		for _, r := range shard.Replicas {
			first := shard.Replicas[0]
			if r.HashIndex <= s.hashed[shard.ID] || r.HashIndex != first.HashIndex || r.StateHash != first.StateHash {
				return fmt.Errorf("shard %+v", shard)
			}
			hashed[shard.ID] = r.HashIndex
		}
	}
	s.hashed = hashed
	return err
}

func (s *soak) checkLogs() {
	for _, n := range s.nodes {
		s.must(checkLog(n.ID, n.Log()))
	}
}

// checkLog finds the failures that a restart or a rebuilt replica would hide from the other checks.
func checkLog(node, log string) error {
	for line := range strings.Lines(log) {
		for _, word := range []string{"panic", "fatal error", "diverged", "invariant"} {
			if strings.Contains(line, word) {
				return fmt.Errorf("%s has logged: %s", node, line)
			}
		}
	}
	return nil
}
