package conformance

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"path/filepath"
	"strings"

	"holdfast/bench/adapter"
	"holdfast/bench/sale"
	"holdfast/cmd/holdfast/fleettest"
	"holdfast/stock"
	"holdfast/storage"
)

// ledger writes the results that a driver has printed into the log of the sale checker. It never
// sees a response of a node, so the checker compares the client's claims with the cluster.
type ledger struct {
	log      *sale.Log
	skus     map[string]string // the scenario's name for each SKU
	hasCarts bool

	byCall map[int64]object      // the request body of each call that places an order
	byKey  map[[2]string]object  // the same, by coordinator and key
	byID   map[string]sale.Order // accepted orders
}

func newLedger() *ledger {
	return &ledger{
		log: sale.NewLog(1), skus: make(map[string]string),
		byCall: make(map[int64]object), byKey: make(map[[2]string]object), byID: make(map[string]sale.Order),
	}
}

func skuOf(name string, settings object) sale.SKU {
	s := sale.SKU{Name: name, Stock: number(settings, "stock"), Mutable: settings["mutable"] == true, Entries: settings["entries"] == true}
	for _, v := range list(settings, "variants") {
		s.Variants = append(s.Variants, stock.VariantSpec{Name: text(v, "variant"), Group: text(v, "group"), Stock: number(v, "stock")})
		s.Stock += number(v, "stock")
	}
	return s
}

// record logs the result of one call.
func (l *ledger) record(call, result object) {
	switch op := text(call, "op"); op {
	case "place", "abandon_key", "resolve", "abandon":
		body, _ := call["body"].(object)
		if body == nil {
			body = l.byCall[number(call, "call")]
		}
		l.byCall[number(call, "id")] = body
		l.placed(withDerivedLines(body, result), cmp.Or(text(result, "key"), text(call, "key")), result)
	case "place_batch":
		for i, item := range list(result, "value") {
			body, _ := at(call, fmt.Sprint("body.orders.", i)).(object)
			l.placed(body, text(body, "key"), object{"outcome": "refused", "code": at(item, "problem.code"), "order": at(item, "order")})
		}
	case "get_outcome", "fence":
		body := l.byKey[[2]string{text(call, "sku"), text(call, "key")}]
		l.placed(body, text(call, "key"), object{"code": at(result, "value.outcome"), "order": at(result, "value.order")})
	case "change_order":
		if o, ok := l.byID[text(result, "value.id")]; ok {
			lines := linesOf(result, "value.lines")
			change := sale.Change{Order: o, ID: text(result, "value.id"), Revision: number(result, "value.revision") - 1, Lines: lines}
			l.log.Changed(change, sale.Accepted, lines)
		}
	case "confirm", "report_payment", "settle":
		if text(result, "value.result") == "confirmed" || (op == "confirm" && result["outcome"] == "ok") {
			id, payment := text(call, "order_id"), cmp.Or(text(call, "payment_id"), text(call, "body.payment_id"))
			l.log.Reported(sale.Update{Order: l.byID[id], ID: id, Step: sale.Pay, Payment: payment}, sale.Accepted, "")
		}
	default:
		l.observe(result["value"])
	}
}

// placed logs one result for the order with the given request body.
func (l *ledger) placed(body object, key string, result object) {
	cart := sale.Cart{Key: key, User: text(body, "user"), Lines: linesOf(body, "lines")}
	only := lineOf(body)
	o := sale.Order{Key: key, SKU: only.SKU, Variant: only.Variant, User: cart.User, Qty: only.Qty}
	if only.AnyOf != "" || only.Ref != "" { // For a cart, the checker compares the reported lines.
		cart.Lines = []sale.Line{only}
	}
	if cart.Lines != nil {
		o, l.hasCarts = cart.Order(), true
	}
	reply := sale.Reply{Status: sale.Failed, Reason: text(result, "code"), ID: text(result, "order.id")}
	switch {
	case l.skus[o.SKU] == "" || reply.Reason == "idempotency_key_reused":
		return // The result is not about an order of the sale.
	case reply.ID != "":
		reply.Status, l.byID[reply.ID] = sale.Accepted, o
	case reply.Reason == "fenced":
		reply.Status = sale.Fenced
	case result["outcome"] == "refused":
		reply.Status = sale.Refused
	case result["outcome"] == "unknown":
		reply.Status = sale.Unknown
	}
	l.byKey[[2]string{o.SKU, key}] = body
	if cart.Lines != nil {
		l.log.PlacedCart(cart, reply, linesOf(result, "order.lines"))
	} else {
		l.log.Placed(o, reply)
	}
	l.observe(result["order"])
}

var endings = map[string]sale.Step{"cancelled": sale.Cancel, "expired": sale.Expire, "returned": sale.Return}

// observe logs that an order has ended, if the value is such an order.
func (l *ledger) observe(order any) {
	o, accepted := l.byID[text(order, "id")]
	if step, ended := endings[text(order, "state")]; accepted && ended {
		l.log.Updated(sale.Update{Order: o, ID: text(order, "id"), Step: step}, sale.Accepted)
	}
}

func linesOf(value any, path string) (lines []sale.Line) {
	for _, line := range list(value, path) {
		lines = append(lines, lineOf(line))
	}
	return lines
}

func lineOf(line any) sale.Line {
	var anyOf []string
	for _, name := range list(line, "any_of") {
		anyOf = append(anyOf, fmt.Sprint(name))
	}
	return sale.Line{
		SKU: text(line, "sku"), Variant: text(line, "variant"), AnyOf: strings.Join(anyOf, ","), Ref: text(line, "ref"),
		Qty: cmp.Or(number(line, "qty"), 1), Optional: at(line, "optional") == true,
	}
}

// checkCounters compares the leaders' counters with the log, and then with the pattern want.
func (l *ledger) checkCounters(ctx context.Context, n *fleettest.Node, want any) error {
	source, got := sale.Source{Name: "the ledger", Counters: make(map[string]sale.Counters)}, make(object)
	for name, alias := range l.skus {
		s, err := n.Retrying.SKU(ctx, name)
		if err != nil {
			return err
		}
		source.Counters[name] = sale.Counters{Stock: s.Stock, Available: s.Available, Held: s.Held, Sold: s.Sold}
		got[alias] = object{"available": float64(s.Available), "held": float64(s.Held), "sold": float64(s.Sold)}
	}
	if err := l.check(source); err != nil || want == nil {
		return err
	}
	return mismatch("ledger", got, want)
}

// checkDatabase compares every order with the log, and the refunds with their wanted states.
func (l *ledger) checkDatabase(ctx context.Context, n *fleettest.Node, wantRefunds map[string]string) error {
	if unknown := l.log.Unresolved(); len(unknown) > 0 {
		return fmt.Errorf("the scenario ends with unknown outcomes: %+v", unknown)
	}
	database := filepath.Join(n.DataDir, "orders.db")
	rows, rowsErr := storage.ReadOrders(ctx, database)
	refundRows, refundsErr := storage.ReadRefunds(ctx, database)
	if err := cmp.Or(rowsErr, refundsErr); err != nil {
		return err
	}
	var records []sale.Record
	for _, row := range rows {
		if l.skus[row.Lines[0].SKU] != "" {
			records = append(records, adapter.RecordOfRow(row))
		}
	}
	refunds := make(map[string]string)
	for _, row := range refundRows {
		if _, ours := l.byID[row.OrderID]; ours && row.RefundedAt == 0 {
			refunds[row.PaymentID] = "due"
		} else if ours {
			refunds[row.PaymentID] = "paid"
		}
	}
	if !maps.Equal(refunds, wantRefunds) {
		return fmt.Errorf("the refunds are %v, want %v", refunds, wantRefunds)
	}
	return l.check(sale.Source{Name: "the database", Orders: sale.List(records)})
}

func (l *ledger) check(source sale.Source) error {
	verdict, err := l.log.Check(source)
	if err := cmp.Or(err, verdict.Err()); err != nil {
		return fmt.Errorf("the sale checker found: %w", err)
	}
	return nil
}
