package ledger_test

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"testing"

	"holdfast/internal/testkit/longtest"
	"holdfast/stock"
	"holdfast/stock/ledger"
	"holdfast/stock/stocktest"
)

// Variants and lines match the oracle in combination with all other features, also after a
// snapshot. An audit that needs no oracle counts the units of each variant.
func TestVariantsMatchOracle(t *testing.T) {
	t.Parallel()
	n := uint64(cmp.Or(*sequences, longtest.Or(600, 60)))
	reached := map[string]int{}
	for seed := *from; seed < *from+n; seed++ {
		if diff := auditVariants(t, seed, reached); diff != "" {
			t.Fatalf("seed %d: %s\nrun it alone: go test ./stock/ledger -run %s -args -sequences 1 -from %d", seed, diff, t.Name(), seed)
		}
	}
	checkReached(t, variantSituations, reached, n >= 600)
}

func auditVariants(t *testing.T, seed uint64, reached map[string]int) string {
	steps := stocktest.RandomVariants(seed, 120)
	a := newCartAudit(t, reached)
	for _, s := range steps {
		a.apply(s)
	}
	diff := cmp.Or(a.failure, compareState(a.oracle, a.book))
	// That audit needs entries, and the events that shadow SKUs lack.
	if diff == "" && seed%4 == 0 && seed%17 != 16 {
		diff = auditAllocation(t, steps, reached)
	}
	if diff == "" && (seed%19 < 2 || *sequences == 1) {
		diff, _, _ = compareWithOracle(steps, true, 5)
	}
	return diff
}

func TestVariantsAreTheSameOnAHotSKU(t *testing.T) {
	t.Parallel()
	checkPlacement(t, 20, stocktest.RandomVariants)
}

// The random SKUs have too few variants for the bound of an order's lines.
func TestPicksOfManySeatsMatchOracle(t *testing.T) {
	gig := &ledger.Create{Meta: ledger.Meta{Key: "gig"}, Spec: stock.DefaultSpec("gig")}
	gig.Spec.MaxQty = 200
	for i := range 210 {
		gig.Variants = append(gig.Variants, stock.VariantSpec{Name: fmt.Sprint("F", i), Group: []string{"even", "odd"}[i%2], Stock: 1})
	}
	a := newCartAudit(t, map[string]int{})
	a.applyAt(1, &ledger.Init{Partitions: []stock.Partition{stock.PartitionOf("gig")}, Settings: stock.DefaultSettings()})
	a.applyAt(1, gig)
	var codes []stock.Code
	for i, qty := range []int64{101, 100, 99, 12, 11} {
		c := &ledger.Place{Meta: ledger.Meta{Key: fmt.Sprint(i)}, User: "ada"}
		c.SetLines([]stock.Wanted{{SKU: "gig", AnyOf: []string{"F8", "odd", "even"}, Qty: qty, Amount: stock.AmountOf(1001)}})
		codes = append(codes, a.applyAt(1, c).Code)
	}
	if want := []stock.Code{stock.InvalidValue, stock.OK, stock.OK, stock.InsufficientStock, stock.OK}; a.failure != "" || !slices.Equal(codes, want) {
		t.Errorf("got %v, want %v; %s", codes, want, a.failure)
	}
}

// variantSituations has the codes of outcomes, and the names that countLines and checkUnits give.
var variantSituations = map[string]string{
	"Create": "adds_variant replayed differs_variants",
	"Upsert": "adds_variant of_variant variant_not_found missing_variant invalid_variant invalid_group invalid_variants invalid_stock " +
		"variant_stale_count shortfall_beside_units",
	"Adjust": "of_variant variant_not_found missing_variant variant_insufficient_stock differs_variant busy",
	"Place": "several_lines has_ref dropped splits_pick enters_variant variant_not_found missing_variant invalid_any_of invalid_lines " +
		"variant_sold_out variant_sold_out_pending variant_insufficient_stock variant_entries_waiting any_of_entries_waiting " +
		"any_of_insufficient_stock variant_invalid_value awaits_release differs_variant differs_any_of differs_lines reaches_limit",
	"BeginChange": "swaps swaps_at_limit dropped variant_sold_out variant_entries_waiting invalid_variant frozen wave_sold_out",
	"Confirm":     "several_lines variant_sold_out",
	"Pay":         "several_lines paid_late refund_sold_out",
	"Return":      "several_lines refunds missing_variant missing_ref invalid_variant invalid_ref differs_variant differs_ref",
	"Expire":      "variant_wins lowers_shortfall",
	"GetDraw":     "drawn",
}

func (a *cartAudit) countLines(c ledger.Command, out stock.Outcome) {
	d := cmp.Or(out.Detail, new(stock.Detail))
	a.note("of_variant", out.Variant != nil)
	a.note("variant_"+out.Code.String(), d.Variant != "")
	a.note("any_of_"+out.Code.String(), d.Variant == "" && d.OthersSell)
	a.note("missing_"+d.Field, d.FieldMissing())
	a.note("invalid_"+d.Field, d.Field != "" && !d.FieldMissing())
	a.note("shortfall_beside_units", out.SKU != nil && out.SKU.Shortfall > 0 && out.SKU.Available > 0)
	a.note("awaits_release", out.Code == stock.Busy && a.book.Owner(c).Ledger.Prepared() == 0)
	for _, field := range d.Differs {
		a.note("differs_"+field, true)
	}
	if o := out.Order; o != nil {
		a.note("several_lines", len(o.Lines()) > 1)
		a.note("has_ref", o.Lines()[0].Ref != "")
		a.note("enters_variant", o.State == stock.StateEntered && o.Variant != "")
		if c, ok := c.(*ledger.Place); ok && c.Options != nil {
			a.note("splits_pick", len(c.Options.Lines) == 1 && len(o.Lines()) > 1 && o.Amount.Present())
		}
	}
}

func hasDueVariant(l *ledger.Ledger, now stock.Time) bool {
	if l == nil || l.Availability().Variants == 0 {
		return false
	}
	at, ok := l.NextDue()
	return ok && at <= now
}

// compareWithLog compares a reply without a log entry with the outcome of apply. A size that is
// gone is refused although other sizes have due holds (R10). Apply releases these first, which can
// make their units available and use up the buyer's ticket.
func compareWithLog(early, applied stock.Outcome, due bool) string {
	if due && early.Code.ForStock() && early.Detail != nil {
		if applied.Code == stock.TicketUsed {
			return ""
		}
		early.Detail = new(*early.Detail)
		early.Detail.OthersSell = applied.Detail != nil && applied.Detail.OthersSell
	}
	return stocktest.Compare(applied, early)
}

// unitsAudit is what clients and the feed have seen of one SKU.
type unitsAudit struct {
	orders []stock.Order
	// holdings keeps the sales that have left memory.
	holdings map[stock.OrderID]holding
	inFeed   map[string]stock.EventVariant
	// reserved has the sold reservations in memory.
	reserved []stock.OrderID
	variants int
}

// holding is the share of one SKU in an order.
type holding struct {
	user  string
	state stock.State
	units []stock.Units
	// derived is known only at the coordinator.
	derived int64
}

// used returns the units that count towards the user's limit.
func (h holding) used() (n int64) {
	for _, u := range h.units {
		if h.state.Unpaid() || h.state.Sold() {
			n += u.Qty - u.Returned
		}
	}
	return n
}

// checkUnits reads a ledger after a step, and checks the changes of its holdings.
func (a *cartAudit) checkUnits(l *ledger.Ledger) {
	u := a.unitsOf(l.Number())
	u.orders = l.Orders()
	if l.Shadow() && l.Deleted() {
		return
	}
	command := a.steps[len(a.steps)-1].Command
	before := maps.Clone(u.holdings)
	maps.DeleteFunc(u.holdings, func(_ stock.OrderID, h holding) bool { return !h.state.Sold() })
	switch c := command.(type) {
	case *ledger.Repair:
		if !c.Forget && slices.Contains(u.reserved, c.Order) {
			delete(u.holdings, c.Order)
		}
	case *ledger.EraseUser:
		for id, h := range u.holdings {
			if h.user == c.User {
				u.holdings[id] = holding{"", h.state, h.units, h.derived}
			}
		}
	}
	for _, o := range u.orders {
		part := (&stock.Contents{Lines: o.Lines()}).PartOf(stock.Address{SKU: o.SKU, Number: o.ID.SKU})
		u.holdings[o.ID] = holding{o.User, o.State, part.Units, part.Derived}
	}
	var reserved []stock.OrderID
	for _, r := range l.Reservations() {
		u.holdings[r.Order] = holding{r.User, r.State, r.Units, 0}
		if r.State.Sold() {
			reserved = append(reserved, r.Order)
		}
	}
	a.note("drops_reservation", len(reserved) < len(u.reserved))
	u.reserved = reserved
	row := l.View()
	for id, h := range u.holdings {
		was := before[id]
		a.note("variant_wins", was.state == stock.StateEntered && h.state == stock.StateHeld && row.Variants > 1)
		if h.state.Pending() && h.used() == was.used() && !slices.Equal(h.units, was.units) {
			a.note("swaps", true)
			a.note("swaps_at_limit", u.usedBy(h.user) == row.LimitPerUser)
		}
		// A step between nodes follows a vote, which has met the limits of its time.
		if h.used() > was.used() && !betweenNodes(command) {
			a.checkLimits(row, h)
		}
		if goods := h.used() - h.derived; h.state.Unpaid() && goods > max(was.used()-was.derived, row.MaxQty) && !betweenNodes(command) {
			a.failf("%+v exceeds max_qty of %+v", h, row)
		}
	}
	a.checkVariants(l, row)
}

func (u *unitsAudit) usedBy(user string) (n int64) {
	for _, h := range u.holdings {
		if h.user == user {
			n += h.used()
		}
	}
	return n
}

// checkLimits checks a holding that has grown. The limits apply to the sum of all variants.
func (a *cartAudit) checkLimits(row *stock.SKU, h holding) {
	used := a.unitsOf(row.Number).usedBy(h.user)
	a.note("reaches_limit", used == row.LimitPerUser && len(h.units) > 1)
	if row.LimitPerUser > 0 && used > row.LimitPerUser && h.user != "" {
		a.failf("%s has %d units of %+v", h.user, used, row)
	}
}

// checkVariants checks that each held or sold unit of a variant has exactly one order or vote, that
// the SKU has the sums, and that the feed has the counters.
func (a *cartAudit) checkVariants(l *ledger.Ledger, row *stock.SKU) {
	u := a.unitsOf(row.Number)
	rest := stock.Variant{Stock: row.Stock, Available: row.Available, Held: row.Held, Sold: row.Sold, Shortfall: row.Shortfall}
	variants := l.Variants()
	a.note("adds_variant", len(variants) > u.variants)
	u.variants = len(variants)
	if variants == nil {
		variants = []stock.Variant{rest}
	}
	for _, v := range variants {
		var held, sold int64
		for _, h := range u.holdings {
			units := (&stock.Part{Units: h.units}).Of(v.Name)
			if h.state == stock.StateHeld {
				held += units.Qty
			} else if h.state.Sold() {
				sold += units.Qty - units.Returned
			}
		}
		prepared := l.PreparedOf(v.Name)
		if v.Held != held+prepared || v.Sold != sold || v.Stock != v.Available+v.Held+v.Sold || min(v.Available, v.Shortfall) != 0 {
			a.failf("%+v has orders for %d held and %d sold units, and votes for %d", v, held, sold, prepared)
		}
		want := stock.EventVariant{Name: v.Name, Group: v.Group, Stock: v.Stock, Available: v.Available, Held: v.Held, Sold: v.Sold, Shortfall: v.Shortfall}
		if v.Name != "" && prepared == 0 && !l.Shadow() && u.inFeed[v.Name] != want {
			a.failf("the last event of %+v has %+v", v, u.inFeed[v.Name])
		}
		rest.Stock -= v.Stock
		rest.Available -= v.Available
		rest.Held -= v.Held
		rest.Sold -= v.Sold
		rest.Shortfall -= v.Shortfall
	}
	if row.Broken || rest != (stock.Variant{}) {
		a.failf("%+v is not the sum of %+v", row, variants)
	}
}
