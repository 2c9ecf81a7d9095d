package sale

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
)

// Source is one copy of the sale's state. All fields except Name are optional.
type Source struct {
	Name string
	// Covers selects the SKUs whose orders the source must hold. The default is all SKUs. A cart
	// belongs to the SKU of its Cart.Order.
	Covers func(sku string) bool
	// Counters holds the counters to check, by SKU.
	Counters map[string]Counters
	// Variants holds the counters of variants to check.
	Variants map[Item]Counters
	// Orders visits every order. Calls of visit must not overlap.
	Orders func(visit func(Record)) error
	// Lookup replaces Orders for a source that is too slow to list. It visits at least the orders
	// with a wanted ID.
	Lookup func(wanted func(id string) bool, visit func(Record)) error
	// MaxLookups roughly limits the number of wanted IDs. The default is 50,000.
	MaxLookups int
	// Payments means that the records include payment IDs.
	Payments bool
	// Refunds holds all refunds. They are checked together with the orders.
	Refunds Refunds
}

// List adapts a slice to Source.Orders.
func List(records []Record) func(visit func(Record)) error {
	return func(visit func(Record)) error {
		for _, r := range records {
			visit(r)
		}
		return nil
	}
}

// Violations counts broken guarantees, each by the source with the highest count.
type Violations struct {
	// Oversold counts units beyond the stock.
	Oversold int64 `json:"oversold"`
	// Undersold counts units that are in no counter, or that remain although an order was refused
	// for lack of stock. The second check is skipped if units may have been released.
	Undersold int64 `json:"undersold"`
	// Lost counts acknowledged orders that are missing or differ from the replies.
	Lost int64 `json:"lost"`
	// Duplicated counts orders that exist twice or were never acknowledged.
	Duplicated int64 `json:"duplicated"`
	// LimitBroken counts units above the per-user limit.
	LimitBroken int64 `json:"limit_broken"`
	// Partial counts the SKUs and variants whose counters differ from the lines of the orders, for
	// example because one SKU has released the units of a sold order.
	Partial int64 `json:"partial"`
}

// Passed reports whether all counts are zero.
func (v Violations) Passed() bool { return v == Violations{} }

// String lists the counts.
func (v Violations) String() string {
	return fmt.Sprintf("oversold %d, undersold %d, lost %d, duplicated %d, limit broken %d, partial %d",
		v.Oversold, v.Undersold, v.Lost, v.Duplicated, v.LimitBroken, v.Partial)
}

// Summary describes the orders of one source.
type Summary struct {
	Orders     int64
	Carts      int64            // orders with lines or changes
	Partial    int64            // see Violations.Partial
	Missing    int64            // acknowledged, but absent
	Different  int64            // present, but inconsistent with the replies
	Unexpected int64            // present, but never acknowledged
	Duplicates int64            // second order with the same ID or key
	Refunds    int64            // due or paid
	Units      map[string]int64 // ordered units by state, without accessories
	MaxPerUser int64            // most units that one user holds or bought of a SKU with a limit
}

// Verdict is the result of Log.Check.
type Verdict struct {
	Violations     Violations
	Contradictions int64     // replies that are inconsistent with other replies
	Unresolved     int64     // orders with an unknown outcome; they may or may not exist
	Checked        int64     // orders compared individually with at least one source
	Clients        Summary   // the orders according to the replies
	Sources        []Summary // in the order of the arguments
	Findings       []string  // the first problems, and notes on sampling
}

// Err returns nil if the sale was correct, and otherwise an error that lists the findings.
func (v *Verdict) Err() error {
	if v.Violations.Passed() && v.Contradictions == 0 {
		return nil
	}
	return fmt.Errorf("%v, contradictory replies %d:\n%s", v.Violations, v.Contradictions, strings.Join(v.Findings, "\n"))
}

// checker holds the state of one Log.Check.
type checker struct {
	*Log
	verdict  Verdict
	findings findings
	bits     uint32
	receipts []receipt
	byID     map[uint64]int
	lost     map[int]bool // orders that are missing or different in any source
	totals   []skuTotals  // by SKU index
	// cartUsers has the units that users certainly hold or bought in carts.
	cartUsers map[skuUser]int64
}

type skuTotals struct {
	unknownOrders, unknownUnits int64
	oversold, undersold         int64
	released                    bool            // a source has an order that released its units
	carts                       map[states]span // units of carts, by the states that they may be in
}

// Check compares the log with the sources. It may be called repeatedly. It returns an error only if
// a source cannot be read.
func (l *Log) Check(sources ...Source) (Verdict, error) {
	c := l.newChecker()
	v := &c.verdict
	for _, src := range sources {
		summary, err := c.checkOrders(src)
		if err != nil {
			return *v, fmt.Errorf("read orders from %s: %w", src.Name, err)
		}
		v.Sources = append(v.Sources, summary)
	}
	for _, src := range sources {
		c.checkCounters(src)
	}
	c.checkClients()
	for i, t := range c.totals {
		if t.oversold > 0 {
			c.findings.add("%s: %d units beyond the stock of %d", l.skus[i].Name, t.oversold, l.skus[i].Stock)
		}
		v.Violations.Oversold += t.oversold
		v.Violations.Undersold += t.undersold
	}
	if v.Unresolved > 0 {
		c.findings.add("the outcome of %d orders is still unknown", v.Unresolved)
	}
	v.Findings = c.findings
	return *v, nil
}

func (l *Log) newChecker() *checker {
	c := &checker{
		Log: l, findings: slices.Clone(l.findings), bits: l.sampleBits.Load(),
		lost: make(map[int]bool), totals: make([]skuTotals, len(l.skus)), cartUsers: make(map[skuUser]int64),
	}
	c.verdict.Contradictions = l.contradictions
	for i := range l.shares {
		c.receipts = append(c.receipts, l.shares[i].receipts...)
	}
	c.receipts = slices.DeleteFunc(c.receipts, func(e receipt) bool { return !sampled(e.id, c.bits) || l.carts[e.id] != nil })
	if c.bits > 0 {
		c.findings.add("sampled 1 in %d orders and users: %d of %d orders", 1<<c.bits, len(c.receipts), l.Accepted())
	}
	c.byID = make(map[uint64]int, len(c.receipts))
	for i, e := range c.receipts {
		c.byID[e.id] = i
	}
	for id, u := range l.updates {
		if _, placed := c.byID[id]; !placed && sampled(id, c.bits) {
			c.verdict.Contradictions++
			c.findings.add("an order is %s but was never placed", u.states)
		}
	}
	for _, o := range l.Unresolved() {
		t := &c.totals[l.byName[o.SKU].index]
		t.unknownOrders++
		if l.cartKeys[orderKey{o.SKU, o.Key}] == nil {
			t.unknownUnits += o.Qty
		}
		c.verdict.Unresolved++
	}
	c.addCarts()
	return c
}

// possible extends logged states by the changes that happen without a logged request.
func (c *checker) possible(s *skuLog, logged states) states {
	if s.Mutable && logged&confirmed != 0 {
		logged |= returned
	}
	switch {
	case logged&unpaid == 0:
		return logged
	case s.mustExpire:
		return logged&^(unpaid|entered) | expired
	case s.mayExpire,
		s.HoldTTL > 0 && time.Since(c.started) >= s.HoldTTL:
		return logged | expired
	}
	return logged
}

// statesOf returns the states that an order may be in.
func (c *checker) statesOf(e *receipt) states {
	s := c.skus[e.sku]
	if u, updated := c.updates[e.id]; updated {
		return c.possible(s, u.states)
	}
	return c.possible(s, s.initialState())
}

// bounds returns how many units of a SKU must be, and may be, in the given states.
func (c *checker) bounds(s *skuLog, in states) (least, most int64) {
	add := func(possible states, must, may int64) {
		if possible&^in == 0 {
			least += must
		}
		if possible&in != 0 {
			most += may
		}
	}
	add(c.possible(s, s.initialState()), s.units.Load(), s.units.Load()+c.totals[s.index].unknownUnits)
	for logged, units := range s.moved {
		add(c.possible(s, logged), units, units)
	}
	for possible, units := range c.totals[s.index].carts {
		add(possible, units.least, units.most)
	}
	return least, most
}

// checkClients checks stock and limits by the replies alone.
func (c *checker) checkClients() {
	sum := Summary{Orders: c.Accepted(), Refunds: c.refundsDue(), Units: make(map[string]int64)}
	for i, s := range c.skus {
		sum.Units[s.initialState().String()] += s.units.Load()
		for logged, units := range s.moved {
			sum.Units[logged.String()] += units
		}
		if least, _ := c.bounds(s, active); !s.Mutable {
			c.totals[i].oversold = max(c.totals[i].oversold, least-s.Stock)
		}
	}
	c.summarizeCarts(&sum)
	users := maps.Clone(c.cartUsers)
	for i := range c.receipts {
		if e := &c.receipts[i]; c.statesOf(e)&^active == 0 {
			users[skuUser{e.sku, e.user}] += e.qty
		}
	}
	sum.MaxPerUser = c.checkLimits("replies", users)
	c.verdict.Clients = sum
}

type skuUser struct {
	sku  uint32
	user uint64
}

// checkLimits counts units above the per-user limit and returns the most units of one user.
func (c *checker) checkLimits(source string, users map[skuUser]int64) (most int64) {
	var excess int64
	for u, units := range users {
		s := c.skus[u.sku]
		if s.LimitPerUser == 0 || s.Mutable || c.erased[u.user] {
			continue
		}
		most = max(most, units)
		if units > s.LimitPerUser {
			excess += units - s.LimitPerUser
			c.findings.add("%s: a user has %d units of %s, the limit is %d", source, units, s.Name, s.LimitPerUser)
		}
	}
	c.verdict.Violations.LimitBroken = max(c.verdict.Violations.LimitBroken, excess)
	return most
}

// checkCounters runs after all orders were checked, because it depends on skuTotals.released.
func (c *checker) checkCounters(src Source) {
	var lost, surplus int64
	for i, s := range c.skus {
		c.checkVariants(&src, s)
		n, ok := src.Counters[s.Name]
		if !ok {
			continue
		}
		t := &c.totals[i]
		stock := s.Stock
		sum := n.Available + n.Held + n.Sold
		if s.Mutable {
			stock = n.Stock
		}
		t.oversold = max(t.oversold, sum-stock, n.Stock-stock, n.Held+n.Sold-stock, -min(n.Available, n.Held, n.Sold))
		t.undersold = max(t.undersold, stock-sum, stock-n.Stock)
		if sum != stock || n.Stock != stock {
			c.findings.add("%s: counters of %s do not add up to %d: %+v", src.Name, s.Name, stock, n)
		}
		if s.Mutable {
			continue
		}
		if left := c.wronglyRefused(s, n.Available); left > 0 {
			t.undersold = max(t.undersold, left+max(0, stock-sum))
			c.findings.add("%s: %d units of %s remain, but orders were refused for lack of stock", src.Name, left, s.Name)
		}
		deviation := func(units int64, in states) (below, above int64) {
			least, most := c.bounds(s, in)
			if units < least || units > most {
				c.findings.add("%s: %d units of %s are %s, expected %d to %d", src.Name, units, s.Name, in, least, most)
			}
			return max(0, least-units), max(0, units-most)
		}
		below, above := deviation(n.Held+n.Sold, active)
		if below+above == 0 { // the total is right, but units may be in the wrong counter
			fewHeld, manyHeld := deviation(n.Held, held)
			fewSold, manySold := deviation(n.Sold, confirmed)
			below = max(fewHeld, manyHeld, fewSold, manySold)
		}
		lost += below
		surplus += above
	}
	v := &c.verdict.Violations
	v.Lost = max(v.Lost, lost)
	v.Duplicated = max(v.Duplicated, surplus)
}

// mayHaveReleased reports whether units of a SKU may have become available again. A change or an
// aborted transaction releases units without ending an order.
func (c *checker) mayHaveReleased(s *skuLog) bool {
	_, most := c.bounds(s, released)
	return most > 0 || c.totals[s.index].released || s.inCarts
}

// wronglyRefused returns the available units that a refused order should have received.
func (c *checker) wronglyRefused(s *skuLog, available int64) int64 {
	switch {
	case c.mayHaveReleased(s):
		return 0 // perhaps after the refusal
	case s.soldOut.Load():
		return available
	case s.minRefusedQty > 0:
		return available - s.minRefusedQty + 1
	}
	return 0
}

// scan compares the orders of one source with the log.
type scan struct {
	*checker
	src            Source
	sum            Summary
	lookupBits     uint32  // sample that the source must visit; at least checker.bits
	seen           []bool  // by receipt
	orders, active []int64 // by SKU index
	users          map[skuUser]int64
	unloggedKeys   map[orderKey]bool
	seenCarts      map[string]bool   // by ID
	taken          map[Item]Counters // only for variants, and for SKUs in carts
}

func (c *checker) checkOrders(src Source) (_ Summary, err error) {
	s := &scan{
		checker: c, src: src, sum: Summary{Units: make(map[string]int64)}, lookupBits: c.bits,
		seen: make([]bool, len(c.receipts)), orders: make([]int64, len(c.skus)), active: make([]int64, len(c.skus)),
		users: make(map[skuUser]int64), unloggedKeys: make(map[orderKey]bool),
		seenCarts: make(map[string]bool), taken: make(map[Item]Counters),
	}
	switch {
	case src.Orders != nil:
		err = src.Orders(s.visit)
	case src.Lookup != nil:
		for n := len(c.receipts) + len(c.carts); n > cmp.Or(src.MaxLookups, 50_000); n /= 2 {
			s.lookupBits++
		}
		if s.lookupBits > c.bits {
			c.findings.add("%s: looked up 1 in %d orders", src.Name, 1<<s.lookupBits)
		}
		err = src.Lookup(func(id string) bool { return sampled(hash(id), s.lookupBits) }, s.visit)
	default:
		return s.sum, nil
	}
	if err == nil {
		checked := s.findMissing()
		checked += s.findMissingCarts()
		c.verdict.Checked = max(c.verdict.Checked, checked)
		s.checkRefunds()
		s.checkTotals()
		s.sum.MaxPerUser = c.checkLimits(src.Name, s.users)
	}
	return s.sum, err
}

func (s *scan) covers(sku string) bool { return s.src.Covers == nil || s.src.Covers(sku) }

func (s *scan) visit(r Record) {
	if s.isCart(&r) {
		s.visitCart(&r)
		return
	}
	line := r.AllLines()[0]
	line.Ref = "" // A single order is logged without it.
	if r.Lines != nil {
		r = r.WithLines([]Line{line})
	}
	if !s.covers(r.SKU) {
		return
	}
	s.sum.Orders++
	s.sum.Units[r.State] += r.Qty
	if sku := s.byName[r.SKU]; sku != nil {
		s.orders[sku.index]++
		s.countUnits(&r, &line)
	}
	s.checkPayment(&r)
	switch i, logged := s.byID[hash(r.ID)]; {
	case !logged:
		s.checkUnlogged(&r, orderKey{r.SKU, r.Key})
	case s.seen[i]:
		s.reportTwice(&r)
	default:
		s.seen[i] = true
		if e := &s.receipts[i]; !s.matches(e, &r) {
			s.lost[i] = true
			s.sum.Different++
			s.findings.add("%s: %s was acknowledged as %s, but is %+v", s.src.Name, s.describe(e), s.statesOf(e), r)
		}
	}
}

func (s *scan) reportTwice(r *Record) {
	s.sum.Duplicates++
	s.sum.Unexpected++
	s.findings.add("%s: order %s (key %s) exists twice", s.src.Name, r.ID, r.Key)
}

func (s *scan) countUnits(r *Record, line *Line) {
	sku := s.byName[line.SKU]
	state := parseState(r.State)
	if sku == nil {
		return
	}
	if state&released != 0 || line.Returned > 0 {
		s.totals[sku.index].released = true
	}
	if state&active == 0 {
		return
	}
	units := line.Qty - line.Returned
	s.active[sku.index] += units
	if user := hash(r.User); sampled(user, s.bits) {
		s.users[skuUser{sku.index, user}] += units
	}
	if sku.inCarts {
		s.take(Item{SKU: line.SKU}, state, units)
	}
	if line.Variant != "" {
		s.take(Item{line.SKU, line.Variant}, state, units)
	}
}

// checkUnlogged checks an order that the log lacks. Each unresolved key explains one such order.
func (s *scan) checkUnlogged(r *Record, key orderKey) {
	if !sampled(hash(r.ID), s.bits) {
		return
	}
	if r.Key == "" && s.verdict.Unresolved > 0 {
		return
	}
	k, sent := s.keys[key]
	duplicate := k.Status == Accepted || s.unloggedKeys[key]
	s.unloggedKeys[key] = r.Key != ""
	if duplicate {
		s.sum.Duplicates++
	} else if sent && k.Status == Unknown {
		return
	}
	s.sum.Unexpected++
	s.findings.add("%s: order %s was never acknowledged (last refusal %q): %+v", s.src.Name, r.ID, k.Reason, *r)
}

func (s *scan) matches(e *receipt, r *Record) bool {
	sku := s.skus[e.sku]
	state := parseState(r.State)
	wantReturned := int64(0)
	wantPayment := hash("")
	if state == returned {
		wantReturned = r.Qty
	}
	if paid := s.updates[e.id].payment; paid != 0 && state&(confirmed|returned) != 0 {
		wantPayment = paid
	}
	erased := r.User == "" && s.erased[e.user]
	sameUser := hash(r.User) == e.user || erased
	return r.SKU == sku.Name && sameUser && r.Qty == e.qty && r.Revision <= 1 && state&s.statesOf(e) != 0 &&
		(e.variant == 0 || hash(r.Variant) == e.variant) &&
		(r.Key == "" || uint32(hash(r.Key)) == e.key) &&
		(sku.Mutable || r.Returned == wantReturned) &&
		(!s.src.Payments || hash(r.Payment) == wantPayment)
}

func (s *scan) describe(e *receipt) string {
	if key, ok := s.ids[e.id]; ok {
		return fmt.Sprintf("order %s %+v", s.keys[key].ID, s.keys[key].order)
	}
	return fmt.Sprintf("an order for %d of %s", e.qty, s.skus[e.sku].Name)
}

// findMissing returns the number of single orders that the source must have.
func (s *scan) findMissing() (checked int64) {
	for i := range s.receipts {
		e := &s.receipts[i]
		if !sampled(e.id, s.lookupBits) || !s.covers(s.skus[e.sku].Name) {
			continue
		}
		checked++
		if !s.seen[i] {
			s.lost[i] = true
			s.sum.Missing++
			s.findings.add("%s: %s was acknowledged, but is missing", s.src.Name, s.describe(e))
		}
	}
	return checked
}

// checkTotals compares exact totals, which reveals lost and extra orders outside the sample.
func (s *scan) checkTotals() {
	var missing, surplus int64
	complete := s.src.Orders != nil || s.lookupBits == 0
	for i, sku := range s.skus {
		t := &s.totals[i]
		want := sku.orders.Load()
		s.checkLines(sku)
		if !sku.Mutable {
			t.oversold = max(t.oversold, s.active[i]-sku.Stock)
		}
		few := max(0, want-s.orders[i])
		many := max(0, s.orders[i]-want-t.unknownOrders)
		if complete && s.covers(sku.Name) && few+many > 0 {
			missing += few
			surplus += many
			s.findings.add("%s: %d orders of %s, but %d were acknowledged", s.src.Name, s.orders[i], sku.Name, want)
		}
	}
	s.sum.Missing = max(s.sum.Missing, missing)
	s.sum.Unexpected = max(s.sum.Unexpected, surplus)
	v := &s.verdict.Violations
	v.Lost = max(v.Lost, s.sum.Missing+s.sum.Different, int64(len(s.lost)))
	v.Duplicated = max(v.Duplicated, s.sum.Unexpected)
	v.Partial = max(v.Partial, s.sum.Partial)
}
