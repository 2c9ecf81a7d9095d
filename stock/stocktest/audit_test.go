package stocktest_test

import (
	"fmt"
	"strings"
	"testing"

	"holdfast/stock"
	"holdfast/stock/ledger"
	"holdfast/stock/stocktest"
)

// audit checks the guarantees using only outcomes and visible rows.
type audit struct {
	seen map[stock.OrderID]stock.Order // the last seen version of each order
	keys map[string]stock.Order        // the first answer of each key
}

func newAudit() *audit {
	return &audit{seen: map[stock.OrderID]stock.Order{}, keys: map[string]stock.Order{}}
}

// moves lists the legal state transitions.
var moves = map[[2]stock.State]bool{
	{stock.StateOpen, stock.StateConfirmed}: true, {stock.StateOpen, stock.StateCancelled}: true, {stock.StateOpen, stock.StateExpired}: true,
	{stock.StateHeld, stock.StateConfirmed}: true, {stock.StateHeld, stock.StateCancelled}: true, {stock.StateHeld, stock.StateExpired}: true,
	{stock.StateConfirmed, stock.StateReturned}: true,
}

// step takes a command, its answer and the rows after it, and returns the first broken promise or
// "".
func (a *audit) step(s stocktest.Step, out stock.Outcome, skus []stock.SKU, orders []stock.Order) string {
	if why := a.rows(s.At, orders); why != "" {
		return why
	}
	for _, k := range skus {
		if why := a.conserved(k); why != "" {
			return why
		}
	}
	if c, ok := s.Command.(*ledger.Place); ok && out.Code == stock.OK {
		return a.accepted(c, out, skus)
	}
	return ""
}

// rows checks for illegal order changes and duplicate keys.
func (a *audit) rows(at stock.Position, orders []stock.Order) string {
	taken := map[string]bool{}
	for _, o := range orders {
		key := o.SKU + "\x00" + o.Caller + "\x00" + o.Key
		if taken[key] {
			return fmt.Sprintf("order %v: a second one under its key", o.ID)
		}
		taken[key] = true
		if was, known := a.seen[o.ID]; known {
			if why := changed(was, o, at); why != "" {
				return fmt.Sprintf("order %v: %s", o.ID, why)
			}
		} else if o.Version != at.Index || o.CreatedAt != at.Now {
			return fmt.Sprintf("order %v: new, but not of now", o.ID)
		}
		a.seen[o.ID] = o
	}
	return ""
}

func changed(was, is stock.Order, at stock.Position) string {
	switch {
	case was == is:
		return ""
	case is.Version != at.Index || is.UpdatedAt != at.Now:
		return "changed, but not now"
	case was.State != is.State && !moves[[2]stock.State{was.State, is.State}]:
		return fmt.Sprintf("from %v to %v", was.State, is.State)
	case was.PaymentID != "" && was.PaymentID != is.PaymentID:
		return "another payment"
	case is.ReturnedQty < was.ReturnedQty || is.ReturnedQty > is.Qty:
		return "returned units do not add up"
	case is.State == stock.StateConfirmed && was.State != stock.StateConfirmed && is.ExpiresAt <= at.Now:
		return "confirmed after its deadline"
	case is.State == stock.StateExpired && is.ExpiresAt > at.Now:
		return "expired before its deadline"
	case is.PaidAmount.Present() && is.Refunded().Value() > is.PaidAmount.Value():
		return "refunded more than was paid"
	}
	if was.PaymentID == "" {
		was.PaidAmount = is.PaidAmount
		was.Waived = is.Waived
	}
	was.State = is.State
	was.PaymentID = is.PaymentID
	was.ReturnedQty = is.ReturnedQty
	was.UpdatedAt = is.UpdatedAt
	was.Version = is.Version
	was.ConfirmedAt = is.ConfirmedAt
	was.CancelledAt = is.CancelledAt
	was.ExpiredAt = is.ExpiredAt
	was.ReturnedAt = is.ReturnedAt
	if was != is {
		return "changed in what never changes"
	}
	return ""
}

// conserved checks a SKU's counters against its orders, including evicted orders.
func (a *audit) conserved(k stock.SKU) string {
	var held, sold int64
	for _, o := range a.seen {
		switch {
		case o.SKU != k.Spec.SKU:
		case o.State == stock.StateHeld:
			held += o.Qty
		case o.State == stock.StateConfirmed:
			sold += o.Qty - o.ReturnedQty
		}
	}
	switch {
	case k.Available < 0 || k.Held < 0 || k.Sold < 0 || k.Stock > stock.MaxStock:
		return fmt.Sprintf("a counter out of range: %+v", k)
	case k.Stock != k.Available+k.Held+k.Sold:
		return fmt.Sprintf("stock is not available + held + sold: %+v", k)
	case k.Held != held || k.Sold != sold:
		return fmt.Sprintf("orders hold %d and sold %d, the SKU has %+v", held, sold, k)
	}
	return ""
}

// accepted checks that a replay equals the first outcome and a new order respects the limit.
func (a *audit) accepted(c *ledger.Place, out stock.Outcome, skus []stock.SKU) string {
	key := c.SKU + "\x00" + c.Caller + "\x00" + c.Key
	if out.Replayed {
		if a.keys[key] != *out.Order {
			return "a replay is not the first answer"
		}
		return ""
	}
	a.keys[key] = *out.Order
	for _, k := range skus {
		if used := a.used(c.SKU, c.User); k.Spec.SKU == c.SKU && k.LimitPerUser > 0 && used > k.LimitPerUser {
			return fmt.Sprintf("user %s has %d units, over the limit %d", c.User, used, k.LimitPerUser)
		}
	}
	return ""
}

func (a *audit) used(sku, user string) (n int64) {
	for _, o := range a.seen {
		if o.SKU == sku && o.User == user && o.State <= stock.StateConfirmed {
			n += o.Qty - o.ReturnedQty
		}
	}
	return n
}

// Each case corrupts a valid history in one way.
func TestAuditNoticesAWrongHistory(t *testing.T) {
	const now = stock.Time(100)
	held := stock.Order{
		ID: stock.OrderID{Counter: 1}, SKU: "tea", User: "u", Key: "k", Qty: 2, State: stock.StateHeld, Mode: stock.ModeHold,
		CreatedAt: now, UpdatedAt: now, ExpiresAt: now + 50, Version: 1,
	}
	later := stock.Position{Index: 2, Now: now + 10}
	for name, tc := range map[string]struct {
		wrong func(a *audit, o *stock.Order, k *stock.SKU, more *[]stock.Order)
		want  string
	}{
		"sound":                 {func(*audit, *stock.Order, *stock.SKU, *[]stock.Order) {}, ""},
		"a unit lost":           {func(_ *audit, _ *stock.Order, k *stock.SKU, _ *[]stock.Order) { k.Available-- }, "stock is not"},
		"negative":              {func(_ *audit, _ *stock.Order, k *stock.SKU, _ *[]stock.Order) { k.Available, k.Sold = -1, 4 }, "out of range"},
		"sold without an order": {func(_ *audit, _ *stock.Order, k *stock.SKU, _ *[]stock.Order) { k.Available, k.Sold = 2, 3 }, "orders hold"},
		"still held":            {func(_ *audit, _ *stock.Order, k *stock.SKU, _ *[]stock.Order) { k.Held, k.Sold = 2, 0 }, "orders hold"},
		"one key, two orders": {func(_ *audit, o *stock.Order, _ *stock.SKU, more *[]stock.Order) {
			twin := *o
			twin.ID.Counter = 2
			*more = append(*more, twin)
		}, "a second one"},
		"changed without a version": {func(_ *audit, o *stock.Order, _ *stock.SKU, _ *[]stock.Order) { o.Version = 1 }, "not now"},
		"changed at another time":   {func(_ *audit, o *stock.Order, _ *stock.SKU, _ *[]stock.Order) { o.UpdatedAt-- }, "not now"},
		"back to open":              {func(_ *audit, o *stock.Order, _ *stock.SKU, _ *[]stock.Order) { o.State = stock.StateOpen }, "from held to open"},
		"straight to returned":      {func(_ *audit, o *stock.Order, _ *stock.SKU, _ *[]stock.Order) { o.State = stock.StateReturned }, "from held"},
		"more returned than sold":   {func(_ *audit, o *stock.Order, _ *stock.SKU, _ *[]stock.Order) { o.ReturnedQty = 3 }, "do not add up"},
		"another quantity":          {func(_ *audit, o *stock.Order, _ *stock.SKU, _ *[]stock.Order) { o.Qty = 3 }, "never changes"},
		"expired early":             {func(_ *audit, o *stock.Order, _ *stock.SKU, _ *[]stock.Order) { o.State = stock.StateExpired }, "before its deadline"},
		"confirmed late": {func(a *audit, o *stock.Order, _ *stock.SKU, _ *[]stock.Order) {
			o.ExpiresAt = later.Now
			was := a.seen[o.ID]
			was.ExpiresAt = later.Now
			a.seen[o.ID] = was
		}, "after its deadline"},
		"a second payment": {func(a *audit, o *stock.Order, _ *stock.SKU, _ *[]stock.Order) {
			was := a.seen[o.ID]
			was.State, was.PaymentID = stock.StateConfirmed, "q"
			a.seen[o.ID] = was
		}, "another payment"},
		"created in the past": {func(_ *audit, o *stock.Order, _ *stock.SKU, more *[]stock.Order) {
			old := *o
			old.ID.Counter = 2
			old.Key = "other"
			old.Version = 1
			*more = append(*more, old)
		}, "not of now"},
	} {
		t.Run(name, func(t *testing.T) {
			a := newAudit()
			a.seen[held.ID] = held
			paid := held
			paid.State = stock.StateConfirmed
			paid.PaymentID = "p"
			paid.ConfirmedAt = later.Now
			paid.UpdatedAt = later.Now
			paid.Version = later.Index
			row := stock.SKU{Spec: stock.Spec{SKU: "tea", Stock: 5}, Number: 1, Available: 3, Sold: 2, Version: 2}
			var more []stock.Order
			tc.wrong(a, &paid, &row, &more)
			step := stocktest.Step{At: later, Command: &ledger.Confirm{Order: held.ID, PaymentID: "p"}}
			got := a.step(step, stock.Outcome{Code: stock.OK}, []stock.SKU{row}, append([]stock.Order{paid}, more...))
			if (tc.want == "") != (got == "") || !strings.Contains(got, tc.want) {
				t.Errorf("want %q, got %q", tc.want, got)
			}
		})
	}
}

// Each case corrupts the outcome of a Place.
func TestAuditNoticesWrongAcceptances(t *testing.T) {
	order := stock.Order{SKU: "tea", User: "u", Key: "k", Qty: 2, State: stock.StateHeld}
	row := stock.SKU{Spec: stock.Spec{SKU: "tea", LimitPerUser: 2}}
	c := &ledger.Place{Meta: ledger.Meta{Key: "k"}, SKU: "tea", User: "u", Qty: 2}
	a := newAudit()
	a.seen[order.ID] = order
	if why := a.accepted(c, stock.Outcome{Code: stock.OK, Order: &order}, []stock.SKU{row}); why != "" {
		t.Errorf("sound, yet: %s", why)
	}
	again := order
	if why := a.accepted(c, stock.Outcome{Code: stock.OK, Replayed: true, Order: &again}, nil); why != "" {
		t.Errorf("sound replay, yet: %s", why)
	}
	again.State = stock.StateConfirmed
	if a.accepted(c, stock.Outcome{Code: stock.OK, Replayed: true, Order: &again}, nil) == "" {
		t.Error("a replay that shows a later state passes")
	}
	row.LimitPerUser = 1
	if a.accepted(c, stock.Outcome{Code: stock.OK, Order: &order}, []stock.SKU{row}) == "" {
		t.Error("an order over the limit passes")
	}
}

// A second oracle skips one effective command, which the comparison must detect.
func TestSkippedCommandIsDetected(t *testing.T) {
	missed := 0
	for seed := range uint64(500) {
		steps := stocktest.Random(seed, 60)
		at := 4 + int(seed%50)
		whole, holed := stocktest.NewOracle(), stocktest.NewOracle()
		effect, difference := false, ""
		for i, s := range steps {
			before := whole.Orders()
			want, _ := whole.Apply(s.At, s.Command)
			if i == at {
				_, places := s.Command.(*ledger.Place)
				effect = places && want.Code == stock.OK && !want.Replayed
				if !effect {
					break
				}
				if stocktest.CompareOrders(before, whole.Orders()) == "" {
					t.Fatalf("seed %d: an accepted order leaves no trace", seed)
				}
				continue
			}
			got, _ := holed.Apply(s.At, s.Command)
			if d := stocktest.Compare(want, got); difference == "" && d != "" {
				difference = d
			}
		}
		if !effect {
			continue
		}
		missed++
		difference += stocktest.CompareOrders(whole.Orders(), holed.Orders())
		for _, name := range []string{"tea", "cup", "jar"} {
			difference += stocktest.CompareSKUs(whole.Counters(name), holed.Counters(name))
		}
		if difference == "" {
			t.Errorf("seed %d: skipping step %d went undetected", seed, at)
		}
	}
	if missed < 30 {
		t.Errorf("only %d sequences missed a command", missed)
	}
}
