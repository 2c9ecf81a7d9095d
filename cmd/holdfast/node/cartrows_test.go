package node

import (
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"holdfast/bench/sale"
	"holdfast/client"
	"holdfast/internal/testkit/waittest"
	"holdfast/stock"
	"holdfast/stock/ledger"
	"holdfast/storage"
)

// cartShop sells carts through the API, and logs the replies.
type cartShop struct {
	*testing.T
	api  *client.Client
	log  *sale.Log
	skus []string
	ids  []string
}

func (s *cartShop) must(_ any, err error) {
	s.Helper()
	if err != nil {
		s.Fatal(err)
	}
}

// await polls slowly, because each check reads all orders.
func (s *cartShop) await(event string, check func() error) {
	s.Helper()
	var err error
	awaitFor(s, func() string { return fmt.Sprint(event, ": ", err) }, func() bool {
		err = check()
		return err == nil
	})
}

func (s *cartShop) create(sku string) {
	s.must(s.api.CreateSKU(s.Context(), client.SKUSpec{SKU: sku, Stock: 50, MaxQty: 50, HoldTTLMS: 3_600_000}))
	// The SKU is mutable, because the log has no returns.
	s.log.AddSKUs(sale.SKU{Name: sku, Stock: 50, Mutable: true})
	s.skus = append(s.skus, sku)
}

// parseLines counts the words of a list such as "cap cap hat".
func parseLines(list string) (request []client.NewLine, logged []sale.Line) {
	words := strings.Fields(list)
	for _, sku := range slices.Compact(slices.Sorted(slices.Values(words))) {
		qty := int64(strings.Count(list, sku))
		request, logged = append(request, client.NewLine{SKU: sku, Qty: qty}), append(logged, sale.Line{SKU: sku, Qty: qty})
	}
	return request, logged
}

func linesOf(o client.Order) (lines []sale.Line) {
	for _, line := range o.Lines {
		lines = append(lines, sale.Line{SKU: line.SKU, Qty: line.Qty})
	}
	return lines
}

// place orders the first list of lines, and changes the order to each further list.
func (s *cartShop) place(holdMS int64, revisions ...string) sale.Update {
	s.Helper()
	request, logged := parseLines(revisions[0])
	cart := sale.Cart{Key: fmt.Sprint("key-", len(s.ids)), User: "ann", Lines: logged}
	o, err := s.api.PlaceOrder(s.Context(), cart.Key, client.NewOrder{User: cart.User, Lines: request, HoldTTLMS: holdMS})
	s.must(o, err)
	s.log.PlacedCart(cart, sale.Reply{Status: sale.Accepted, ID: o.ID}, linesOf(o.Order))
	for i, list := range revisions[1:] {
		request, logged := parseLines(list)
		changed, err := s.api.UpdateOrder(s.Context(), o.ID, client.OrderPatch{Revision: int64(i + 1), Lines: request})
		s.must(changed, err)
		s.log.Changed(sale.Change{Order: cart.Order(), ID: o.ID, Revision: int64(i + 1), Lines: logged}, sale.Accepted, linesOf(changed))
	}
	s.ids = append(s.ids, o.ID)
	return sale.Update{Order: cart.Order(), ID: o.ID}
}

func (s *cartShop) buy(revisions ...string) (id string) {
	u := s.place(0, revisions...)
	u.Step, u.Payment = sale.Pay, "pay-"+u.ID
	s.must(s.api.Confirm(s.Context(), u.ID, client.Charge{PaymentID: u.Payment, Revision: int64(len(revisions))}))
	s.log.Updated(u, sale.Accepted)
	return u.ID
}

// abort prepares a cart and then aborts it. Through the API, that takes a race for the last unit.
// It returns the SKUs that have certainly reserved units.
func (s *cartShop) abort(n *Node, skus ...string) (reserved []string) {
	do := func(r ledger.Request) (out stock.Outcome) {
		waittest.Until(s, "a step is decided", func() bool {
			out = n.forwarder.Do(s.Context(), r)
			return out.Code.Executed() || out.Code == stock.Outdated
		})
		return out
	}
	plan := ledger.Plan{HoldTTLMS: 1000, MaxHoldMS: 1000}
	for _, sku := range skus {
		plan.Parts = append(plan.Parts, wantedPart(do(&ledger.GetSKU{SKU: sku}).SKU, 2))
	}
	begun := do(&ledger.BeginPlace{Meta: ledger.Meta{Key: "aborted"}, SKU: skus[0], User: "bob", Plan: plan}).Transaction
	for _, voter := range begun.Voters {
		if do(ledger.NewPrepare(begun, voter, nil)).Code == stock.OK {
			reserved = append(reserved, voter.SKU)
		}
	}
	do(ledger.NewDecide(begun, nil))
	return append(reserved, skus[0])
}

// Feed and SQL each have enough to rebuild every order and every balance.
func TestCartRowsAndEvents(t *testing.T) {
	t.Parallel()
	f := fleetOf(t, 3, nil)
	s := &cartShop{T: t, api: f.client("n1").Retrying(client.RetryPolicy{}), log: sale.NewLog(1)}
	for _, sku := range []string{"cap", "hat", "mug", "pen", "toy", "F1", "F2"} {
		s.create(sku)
	}
	// The last event of these two SKUs is stock.changed.
	reserved := s.abort(f.node("n2"), "pen", "toy")

	s.place(0, "cap hat hat")
	s.place(0, "cap", "cap cap cap")
	s.place(0, "F1")
	cancelled := s.place(0, "cap hat mug", "cap mug F1")
	cancelled.Step = sale.Cancel
	s.must(s.api.Cancel(t.Context(), cancelled.ID, ""))
	s.log.Updated(cancelled, sale.Accepted)
	expired := s.place(1, "hat F2")
	expired.Step = sale.Expire
	s.log.Updated(expired, sale.Accepted)
	readded := s.buy("cap hat", "cap", "cap hat hat")
	moved := s.buy("cap hat", "hat mug")
	partly, whole := s.buy("F1 F2 F2"), s.buy("F1 mug")
	s.must(s.api.Return(t.Context(), "r1", partly, client.ReturnUnits{SKU: "F1"}))
	s.must(s.api.Return(t.Context(), "r2", partly, client.ReturnUnits{SKU: "F2", Qty: 1, Discard: true}))
	s.must(s.api.Return(t.Context(), "r3", whole, client.ReturnUnits{}))

	feed := &feedReplica{cursor: client.FeedStart, rows: map[string]sale.Record{}, balances: map[string]sale.Counters{}}
	s.await("the feed has the sale", func() error {
		if err := feed.read(s, f.client("n2")); err != nil {
			return err
		}
		for _, sku := range reserved {
			if !slices.Contains(feed.released, sku+" 2") {
				return fmt.Errorf("stock.changed for %v, want 2 of %s", feed.released, sku)
			}
		}
		return s.compare(slices.Collect(maps.Values(feed.rows)), feed.balances)
	})
	s.await("latest=true has the last balances", func() error {
		latest := &feedReplica{latest: true, cursor: client.FeedStart, balances: map[string]sale.Counters{}}
		if err := latest.read(s, f.client("n2")); err != nil || !maps.Equal(latest.balances, feed.balances) {
			return fmt.Errorf("%v, want %v (%w)", latest.balances, feed.balances, err)
		}
		return nil
	})
	path := filepath.Join(f.config("n3").DataDir, "orders.db")
	s.await("the database has the sale", func() error { return s.compareDatabase(path) })
	want := []string{readded + " cap 1", readded + " hat 2", moved + " hat 1", moved + " mug 1", partly + " F2 1"}
	if got := unitsToShip(s, path); !slices.Equal(got, slices.Sorted(slices.Values(want))) {
		t.Errorf("the query in docs/guides/storage.md ships %v, want %v", got, want)
	}
}

// feedReplica is what a consumer builds from the events alone.
type feedReplica struct {
	latest   bool
	cursor   string
	rows     map[string]sale.Record
	balances map[string]sale.Counters
	released []string
}

func (r *feedReplica) read(s *cartShop, c *client.Client) error {
	for more := true; more; {
		page, err := c.Feed(s.Context(), client.FeedQuery{Cursor: r.cursor, Latest: r.latest})
		if err != nil {
			return err
		}
		for _, e := range page.Events {
			var data client.OrderEventData
			s.must(nil, json.Unmarshal(e.Data, &data))
			r.balances[e.SKU] = sale.Counters(e.Stock)
			if e.Type == "stock.changed" {
				r.released = append(r.released, fmt.Sprint(e.SKU, " ", data.Restocked))
			}
			if change, ok := strings.CutPrefix(e.Type, "order."); ok && !r.latest {
				r.apply(change, &data)
			}
		}
		r.cursor, more = page.NextCursor, page.More
	}
	return nil
}

func (r *feedReplica) apply(change string, e *client.OrderEventData) {
	var lines []sale.Line
	for _, line := range e.Lines {
		lines = append(lines, sale.Line{SKU: line.SKU, Qty: line.Qty})
	}
	before := r.rows[e.Order]
	order := sale.Record{ID: e.Order, User: e.User, Revision: e.Revision, State: change}
	switch change {
	case "changed":
		order.State = before.State
	case "returned":
		all := before.AllLines()
		for _, back := range lines {
			all[slices.IndexFunc(all, func(l sale.Line) bool { return l.SKU == back.SKU })].Returned += back.Qty
		}
		lines = all
		if slices.ContainsFunc(all, func(l sale.Line) bool { return l.Returned < l.Qty }) {
			order.State = before.State
		}
	}
	r.rows[e.Order] = order.WithLines(lines)
}

func (s *cartShop) compareDatabase(path string) error {
	rows, err1 := storage.ReadOrders(s.Context(), path)
	skus, err2 := storage.ReadSKUs(s.Context(), path)
	var records []sale.Record
	for _, r := range rows {
		var lines []sale.Line
		for _, line := range r.Lines {
			lines = append(lines, sale.Line{SKU: line.SKU, Qty: line.Qty, Returned: line.ReturnedQty})
		}
		records = append(records, sale.Record{ID: r.ID, Key: r.Key, User: r.User, State: r.State, Revision: r.Revision}.WithLines(lines))
	}
	balances := make(map[string]sale.Counters)
	for _, k := range skus {
		balances[k.SKU] = sale.Counters{Stock: k.Stock, Available: k.Available, Held: k.Held, Sold: k.Sold}
	}
	return errors.Join(err1, err2, s.compare(records, balances))
}

// compare requires that the rows and balances match the replies, and the API's current state.
func (s *cartShop) compare(rows []sale.Record, balances map[string]sale.Counters) error {
	verdict, err := s.log.Check(sale.Source{Orders: sale.List(rows), Counters: balances})
	errs := []error{err, verdict.Err()}
	for _, id := range s.ids {
		want, err := s.api.Order(s.Context(), id)
		s.must(want, err)
		var lines []client.Line
		var order sale.Record
		if i := slices.IndexFunc(rows, func(r sale.Record) bool { return r.ID == id }); i >= 0 {
			order = rows[i]
		}
		for _, line := range order.AllLines() {
			lines = append(lines, client.Line{SKU: line.SKU, Kind: client.KindGoods, Qty: line.Qty, ReturnedQty: line.Returned})
		}
		if order.State != want.State || order.Revision != want.Revision || !reflect.DeepEqual(lines, want.Lines) {
			errs = append(errs, fmt.Errorf("rebuilt %+v with %v, want %+v", order, lines, want))
		}
	}
	for _, sku := range s.skus {
		k, err := s.api.SKU(s.Context(), sku)
		s.must(k, err)
		units := make(map[string]int64)
		for _, r := range rows {
			for _, line := range r.AllLines() {
				if line.SKU == sku {
					units[r.State] += line.Qty - line.Returned
				}
			}
		}
		want := sale.Counters{Stock: k.Stock, Available: k.Available, Held: k.Held, Sold: k.Sold}
		if balances[sku] != want || units["held"] != k.Held || units["confirmed"] != k.Sold {
			errs = append(errs, fmt.Errorf("%s has %+v and rows with %v, want %+v", sku, balances[sku], units, want))
		}
	}
	return errors.Join(errs...)
}

// unitsToShip runs the query that the guide recommends.
func unitsToShip(s *cartShop, path string) (lines []string) {
	guide, err := os.ReadFile("../../../docs/guides/storage.md")
	s.must(guide, err)
	query := regexp.MustCompile(`select [^;]* as units from orders[^;]*;`).Find(guide)
	db, err := sql.Open("sqlite", "file:"+path+"?mode=ro&_pragma=busy_timeout(60000)")
	s.must(db, err)
	defer db.Close()
	rows, err := db.QueryContext(s.Context(), string(query))
	s.must(rows, err)
	defer rows.Close()
	for rows.Next() {
		var id, sku, units string
		s.must(nil, rows.Scan(&id, &sku, new(sql.NullString), &units))
		lines = append(lines, id+" "+sku+" "+units)
	}
	s.must(nil, rows.Err())
	return slices.Sorted(slices.Values(lines))
}
