package cart

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"

	"holdfast/stock"
	"holdfast/stock/ledger"
)

const (
	shop, buyer = "shop", "ann"
	// testPause is the pause after each abort, because the tests' Random returns 0.
	testPause      = minPause
	requestTimeout = 10 * time.Second
)

// ledgers is a Forwarder with a real ledger.Book for each partition. It has no resolver, and works
// only in a synctest bubble, whose time is its log time.
type ledgers struct {
	t *testing.T
	*EntryNode

	mu sync.Mutex // guards the fields below
	// intercept, if set, replaces execute.
	intercept  func(ctx context.Context, r ledger.Request) stock.Outcome
	books      map[stock.Partition]*ledger.Book
	admissions map[*ledger.Ledger]*ledger.Admission
	index      uint64
	// sent has all requests to the Forwarder, and logged counts their log entries.
	sent   []ledger.Request
	logged int
	// calls has the size and the first kind of each DoAll and DoEach.
	calls []string
}

// withLedgers runs a test in virtual time and audits the ledgers afterwards. skus is like
// "a=1 b=2": each SKU has its stock. "a=x:1,y:2" has two variants, in the group all.
func withLedgers(t *testing.T, skus string, test func(t *testing.T, w *ledgers)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		w := &ledgers{t: t, books: make(map[stock.Partition]*ledger.Book), admissions: make(map[*ledger.Ledger]*ledger.Admission)}
		w.EntryNode = New(Config{Forwarder: faultyNetwork{w}, Random: func(time.Duration) time.Duration { return 0 }})
		defer w.Close()
		for text := range strings.FieldsSeq(skus) {
			w.create(text, func(*stock.Spec) {})
		}
		test(t, w)
		w.recover()
		w.audit()
	})
}

func (w *ledgers) create(text string, edit func(*stock.Spec)) {
	w.t.Helper()
	name, units, _ := strings.Cut(text, "=")
	spec := stock.DefaultSpec(name)
	spec.Stock, _ = strconv.ParseInt(units, 10, 64)
	spec.MaxQty = 100
	spec.LatePaymentMS = 60_000
	edit(&spec)
	var variants []stock.VariantSpec
	for variant := range strings.SplitSeq(units, ",") {
		if name, count, named := strings.Cut(variant, ":"); named {
			n, _ := strconv.ParseInt(count, 10, 64)
			variants = append(variants, stock.VariantSpec{Name: name, Group: "all", Stock: n})
		}
	}
	w.want(w.commit(&ledger.Create{Spec: spec, Variants: variants, Seed: stock.Hash{1}}), "ok")
}

// faultyNetwork has the methods of Forwarder, whose names ledgers uses for the EntryNode.
type faultyNetwork struct{ *ledgers }

func (n faultyNetwork) Do(ctx context.Context, r ledger.Request) stock.Outcome {
	n.mu.Lock()
	n.sent = append(n.sent, r)
	intercept := n.intercept
	n.mu.Unlock()
	if intercept != nil {
		return intercept(ctx, r)
	}
	return n.execute(ctx, r)
}

func (n faultyNetwork) DoAll(ctx context.Context, rs []ledger.Request) []stock.Outcome {
	outs := make([]stock.Outcome, len(rs))
	n.DoEach(ctx, rs, func(i int, out stock.Outcome) { outs[i] = out })
	return outs
}

func (n faultyNetwork) DoEach(ctx context.Context, rs []ledger.Request, onOutcome func(int, stock.Outcome)) {
	if len(rs) > 0 {
		n.mu.Lock()
		n.calls = append(n.calls, fmt.Sprint(len(rs), " ", rs[0].Kind()))
		n.mu.Unlock()
	}
	var all sync.WaitGroup
	for i, r := range rs {
		all.Go(func() { onOutcome(i, n.Do(ctx, r)) })
	}
	all.Wait()
}

// on replaces the execution of each request whose description starts with the prefix.
func (w *ledgers) on(prefix string, run func(ctx context.Context, r ledger.Request) stock.Outcome) {
	w.mu.Lock()
	defer w.mu.Unlock()
	others := w.intercept
	if others == nil {
		others = w.execute
	}
	w.intercept = func(ctx context.Context, r ledger.Request) stock.Outcome {
		if strings.HasPrefix(describe(r), prefix) {
			return run(ctx, r)
		}
		return others(ctx, r)
	}
}

// once is like on for the first such request.
func (w *ledgers) once(prefix string, run func(ctx context.Context, r ledger.Request) stock.Outcome) {
	first := make(chan bool, 1)
	first <- true
	w.on(prefix, func(ctx context.Context, r ledger.Request) stock.Outcome {
		select {
		case <-first:
			return run(ctx, r)
		default:
			return w.execute(ctx, r)
		}
	})
}

func (w *ledgers) heal() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.intercept = nil
}

// shardDown is what the forwarder does without a leader.
func shardDown(ctx context.Context, _ ledger.Request) stock.Outcome {
	<-ctx.Done()
	return stock.Outcome{Code: stock.NoLeader}
}

func answer(out stock.Outcome) func(context.Context, ledger.Request) stock.Outcome {
	return func(context.Context, ledger.Request) stock.Outcome { return out }
}

// execute is the forwarder without faults: it sets the deadline and repeats a Busy request.
func (w *ledgers) execute(ctx context.Context, r ledger.Request) stock.Outcome {
	if deadline, bounded := ctx.Deadline(); bounded {
		r = ledger.Clone(r)
		if c, ok := r.(ledger.Command); ok {
			c.Head().Deadline = stock.TimeOf(deadline).Add(1)
		}
	}
	for ctx.Err() == nil {
		if out := w.admit(r); out.Code != stock.Busy {
			return out
		}
		select {
		case <-time.After(20 * time.Millisecond):
		case <-ctx.Done():
		}
	}
	return stock.Outcome{Code: stock.DeadlineExceeded}
}

// admit passes a request through the wire format and the leader's admission.
func (w *ledgers) admit(r ledger.Request) stock.Outcome {
	if _, err := ledger.AppendRequest(nil, r); err != nil {
		w.t.Errorf("%s cannot be forwarded: %v", describe(r), err)
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	book := w.book(r.Target().Partition())
	l := book.Owner(r).Ledger
	if l == nil {
		return book.NotFound(r)
	}
	if w.admissions[l] == nil {
		w.admissions[l] = new(ledger.Admission)
	}
	flight := &ledger.Flight{Req: r}
	action, out := w.admissions[l].Admit(l, stock.TimeOf(time.Now()), flight)
	if action == ledger.Reply {
		return out
	}
	defer w.admissions[l].Finish(flight)
	w.logged++
	return w.apply(book, r.(ledger.Command))
}

// commit applies a command without admission, like a copy that an earlier leader had proposed.
func (w *ledgers) commit(c ledger.Command) stock.Outcome {
	w.mu.Lock()
	defer w.mu.Unlock()
	if c.Head() != nil && c.Head().Key == "" {
		c.Head().Key = "key-" + strconv.FormatUint(w.index, 10)
	}
	return w.apply(w.book(c.Target().Partition()), c)
}

// book returns a partition's book after its due expiries. It requires mu.
func (w *ledgers) book(p stock.Partition) *ledger.Book {
	book := w.books[p]
	if book == nil {
		book = ledger.NewBook()
		w.books[p] = book
		w.apply(book, &ledger.Init{Issuer: 7, Partitions: []stock.Partition{p}, Settings: stock.DefaultSettings()})
		w.apply(book, &ledger.RaiseLevel{Level: stock.Level})
	}
	book.Each(func(l *ledger.Ledger) {
		if due, ok := l.NextDue(); ok && due <= stock.TimeOf(time.Now()) {
			w.apply(book, &ledger.Expire{SKU: l.Name()})
		}
	})
	return book
}

func (w *ledgers) apply(book *ledger.Book, c ledger.Command) stock.Outcome {
	w.index++
	return book.Apply(book.Begin(ledger.Header{Clock: stock.TimeOf(time.Now())}, w.index), c)
}

func (w *ledgers) each(visit func(*ledger.Ledger)) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for p := range w.books {
		w.book(p).Each(visit)
	}
}

// recover ends all faults, lets the transactions time out, and does the resolver's work.
func (w *ledgers) recover() {
	w.heal()
	<-time.After(2 * decideTimeout)
	var decisions []*stock.Decision
	w.each(func(l *ledger.Ledger) {
		for _, id := range l.InProgress() {
			decisions = append(decisions, l.Decision(id))
		}
	})
	for _, d := range decisions {
		w.alone().deliver(d, make(chan struct{}))
	}
}

// units returns the units that each SKU and variant has taken, and the units that the orders need.
func (w *ledgers) units() (taken, needed map[string]int64) {
	taken, needed = make(map[string]int64), make(map[string]int64)
	w.each(func(l *ledger.Ledger) {
		taken[l.Name()] += l.View().Held + l.View().Sold
		if l.Broken() {
			w.t.Errorf("%s is broken", l.Name())
		}
		for _, o := range l.Orders() {
			for _, line := range o.Lines() {
				if o.State != stock.StateHeld && o.State != stock.StateConfirmed {
					continue
				}
				needed[line.SKU] += line.Qty - line.Returned
				if line.Variant != "" {
					needed[line.SKU+"/"+line.Variant] += line.Qty - line.Returned
				}
			}
		}
		for _, v := range l.Variants() {
			taken[v.SKU+"/"+v.Name] += v.Held + v.Sold
		}
	})
	return taken, needed
}

// audit checks that nothing is in progress, and that each SKU has the units of the orders.
func (w *ledgers) audit() {
	w.t.Helper()
	taken, needed := w.units()
	w.each(func(l *ledger.Ledger) {
		if l.Prepared() != 0 || len(l.InProgress()) > 0 || taken[l.Name()] != needed[l.Name()] {
			w.t.Errorf("%s has %d units for orders of %d, %d prepared units and %d orders in progress",
				l.Name(), taken[l.Name()], needed[l.Name()], l.Prepared(), len(l.InProgress()))
		}
		for _, v := range l.Variants() {
			if name := v.SKU + "/" + v.Name; taken[name] != needed[name] {
				w.t.Errorf("%s has %d units for orders of %d", name, taken[name], needed[name])
			}
		}
	})
	if w.Pending() != 0 || len(w.slotsBy) != 0 {
		w.t.Errorf("%d slots are not released: %v", w.Pending(), w.slotsBy)
	}
}

// idle audits the ledgers as the entry node leaves them, without timeouts and the resolver.
func (w *ledgers) idle() {
	w.t.Helper()
	synctest.Wait()
	w.audit()
}

// parseLines reads lines like "a b=2 c?", in which c is optional. "a@t" has the ticket t, and
// "a$5" the amount 5. "a/x#r" has the variant x and the ref r, and "a*x,y" is any of x and y.
func parseLines(text string) (lines []Line) {
	for field := range strings.FieldsSeq(text) {
		line := Line{Qty: 1}
		field, line.Ticket, _ = strings.Cut(field, "@")
		field, line.Optional = strings.CutSuffix(field, "?")
		field, amount, priced := strings.Cut(field, "$")
		if priced {
			value, _ := strconv.ParseInt(amount, 10, 64)
			line.Amount = stock.AmountOf(value)
		}
		sku, qty, found := strings.Cut(field, "=")
		sku, line.Ref, _ = strings.Cut(sku, "#")
		sku, anyOf, picks := strings.Cut(sku, "*")
		if picks {
			line.AnyOf = strings.Split(anyOf, ",")
		}
		line.SKU, line.Variant, _ = strings.Cut(sku, "/")
		if found {
			line.Qty, _ = strconv.ParseInt(qty, 10, 64)
		}
		lines = append(lines, line)
	}
	return lines
}

func placement(key, lines string) *Placement {
	return &Placement{Meta: ledger.Meta{Caller: shop, Key: key}, User: buyer, Lines: parseLines(lines)}
}

func changeOf(o *stock.Order, lines string) *Change {
	return &Change{Meta: ledger.Meta{Caller: shop}, Order: o.ID, Revision: o.Revision(), Lines: parseLines(lines)}
}

func (w *ledgers) within(timeout time.Duration) context.Context {
	ctx, cancel := context.WithTimeout(w.t.Context(), timeout)
	w.t.Cleanup(cancel)
	return ctx
}

func (w *ledgers) request() context.Context { return w.within(requestTimeout) }

func (w *ledgers) place(key, lines string) stock.Outcome {
	return w.Place(w.request(), placement(key, lines))
}

func (w *ledgers) change(o *stock.Order, lines string) stock.Outcome {
	return w.Change(w.request(), changeOf(o, lines))
}

func lineName(sku, variant, ref string) string {
	return strings.TrimSuffix(strings.TrimSuffix(sku+"/"+variant, "/")+"#"+ref, "#")
}

// show renders an outcome, such as "ok a=1 -c:sold_out" or "sold_out b [b:sold_out]".
func show(out stock.Outcome) string {
	words := []string{out.Code.String()}
	if out.Replayed {
		words = append(words, "replayed")
	}
	if o := out.Order; o != nil {
		for _, part := range o.Lines() {
			format := "%s=%d"
			if part.Amount.Present() {
				format += "$" + part.Amount.String()
			}
			words = append(words, fmt.Sprintf(format, lineName(part.SKU, part.Variant, part.Ref), part.Qty))
		}
		for _, line := range cmp.Or(o.Cart, &stock.Cart{}).Dropped {
			words = append(words, fmt.Sprintf("-%s:%s", lineName(line.SKU, line.Variant, line.Ref), line.Code))
		}
	}
	if d := out.Detail; d != nil {
		var refused []string
		for _, r := range d.Refused {
			refused = append(refused, lineName(r.SKU, r.Variant, r.Ref)+":"+r.Code.String())
		}
		words = slices.Concat(words, []string{d.SKU, d.Field, d.Bound}, d.Differs, []string{strings.TrimSuffix(fmt.Sprint(refused), "[]")})
	}
	return strings.Join(strings.Fields(strings.Join(words, " ")), " ")
}

// want compares an outcome with the result of show, and returns its order.
func (w *ledgers) want(out stock.Outcome, want string) *stock.Order {
	w.t.Helper()
	if got := show(out); got != want {
		w.t.Fatalf("got %q, want %q; sent: %s", got, want, w.steps())
	}
	return out.Order
}

// describe renders a request, such as "Prepare b" or "BeginPlace retry". A Begin without a plan is
// a "Lookup".
func describe(r ledger.Request) string {
	begin := func(m *ledger.Meta, plan *ledger.Plan) string {
		name := r.Kind().String()
		if len(plan.Parts) == 0 && plan.Refusal == nil {
			name = "Lookup"
		}
		if m.Retry {
			name += " retry"
		}
		return name
	}
	switch r := r.(type) {
	case *ledger.Check:
		return fmt.Sprintf("Check %s=%d", r.SKU, r.Lines[0].Qty)
	case *ledger.BeginPlace:
		return begin(&r.Meta, &r.Plan)
	case *ledger.BeginChange:
		return begin(&r.Meta, &r.Plan)
	case *ledger.Prepare:
		return "Prepare " + r.To.SKU
	case *ledger.Decide:
		return "Decide " + strconv.FormatBool(r.Commit)
	case *ledger.Resolve:
		return "Resolve " + r.Part.SKU
	}
	return r.Kind().String()
}

// steps returns the requests since the last call. Parallel requests are sorted.
func (w *ledgers) steps() string {
	w.mu.Lock()
	defer w.mu.Unlock()
	var steps []string
	first := 0
	for i, r := range w.sent {
		if r.Kind() != w.sent[first].Kind() {
			first = i
		}
		steps = append(steps, describe(r))
		slices.Sort(steps[first:])
	}
	w.sent = nil
	return strings.Join(steps, ", ")
}

func (w *ledgers) wantSteps(want string) {
	w.t.Helper()
	synctest.Wait()
	if got := w.steps(); got != want {
		w.t.Errorf("sent %s\nwant %s", got, want)
	}
}

// forget discards the steps so far, including step 6, which follows the response.
func (w *ledgers) forget() {
	synctest.Wait()
	w.steps()
}

// takes checks the virtual time of a function.
func (w *ledgers) takes(want time.Duration, run func()) {
	w.t.Helper()
	start := time.Now()
	run()
	if got := time.Since(start); got != want {
		w.t.Errorf("took %v, want %v", got, want)
	}
}

func count(c prometheus.Counter) float64 {
	var m dto.Metric
	_ = c.Write(&m) // A counter returns no error.
	return m.GetCounter().GetValue()
}
