package ledger_test

import (
	"reflect"
	"slices"
	"strconv"
	"testing"

	"holdfast/stock"
	"holdfast/stock/ledger"
	"holdfast/stock/stocktest"
)

// TestEveryKind checks each row of the table. It has no list of commands: reflection finds their
// fields, and the oracle's generator supplies realistic values. So it covers a new command as soon
// as that has a row.
func TestEveryKind(t *testing.T) {
	seen := observeCommands()
	for kind, traits := range ledger.Kinds() {
		t.Run(traits.Name, func(t *testing.T) {
			r := traits.New()
			fillDistinct(reflect.ValueOf(r).Elem(), new(int))
			if r.Kind() != kind || traits.Class == 0 {
				t.Fatalf("row %d has a type of kind %d and the class %d", kind, r.Kind(), traits.Class)
			}
			checkCodec(t, r)
			checkClone(t, r)
			checkTarget(t, r)
			if c, ok := r.(ledger.Command); ok {
				seen.of(kind).check(t, c)
			}
		})
	}
}

// fillDistinct gives every encoded field another small value, starting at 1.
func fillDistinct(v reflect.Value, last *int) {
	switch {
	case v.Kind() == reflect.Struct:
		for i := range v.NumField() {
			if v.Type().Field(i).Tag.Get("msgpack") != "-" {
				fillDistinct(v.Field(i), last)
			}
		}
		ledger.MakeValid(v.Addr().Interface())
		return
	case v.Kind() == reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		fillDistinct(v.Elem(), last)
		return
	case v.Kind() == reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), 1, 1))
		fillDistinct(v.Index(0), last)
		return
	case v.Kind() == reflect.Array:
		fillDistinct(v.Index(0), last)
		return
	}
	*last++
	switch {
	case v.CanInt():
		v.SetInt(int64(*last))
	case v.CanUint():
		v.SetUint(uint64(*last))
	case v.Kind() == reflect.Bool:
		v.SetBool(true)
	default:
		v.SetString("text" + strconv.Itoa(*last))
	}
}

func checkCodec(t *testing.T, r ledger.Request) {
	encoded, err := ledger.AppendRequest(nil, r)
	if err != nil {
		t.Fatalf("codec: %v", err)
	}
	if err := stock.ScanWire(encoded, 8); err != nil {
		t.Errorf("codec: fields declares a wrong number of fields: %v", err)
	}
	decoder, got := stock.NewDecoder(encoded), make([]ledger.Request, 1)
	ledger.CodeRequests(decoder, got)
	if own := ledger.TraitsOf(r).Class == ledger.Leader; own != (decoder.End() != nil) {
		t.Errorf("codec: forwarding gives %v; only a leader's own command must fail", decoder.End())
	}
	if !reflect.DeepEqual(got[0], r) {
		t.Errorf("codec: fields loses a field:\nwrote %+v\n read %+v", r, got[0])
	}
}

func checkClone(t *testing.T, r ledger.Request) {
	if clone := ledger.Clone(r); clone == r || !reflect.DeepEqual(clone, r) {
		t.Errorf("the clone of %+v is %+v", r, clone)
	}
}

// betweenNodes reports whether a request is one of steps 3 to 6 of a cart, or its repair. No client
// can send these, so they address a ledger without an ownership check.
func betweenNodes(r ledger.Request) bool {
	return r.Kind() == ledger.KindPrepare || r.Kind() == ledger.KindRepair || ledger.TraitsOf(r).Class == ledger.Completion
}

// orderField returns the first field in which a client names an order.
func orderField(r ledger.Request) (stock.OrderID, bool) {
	// The entry node reads the order of a GetSupply first, and checks its owner then.
	if _, supply := r.(*ledger.GetSupply); supply || betweenNodes(r) {
		return stock.OrderID{}, false
	}
	for _, field := range reflect.ValueOf(r).Elem().Fields() {
		if id, ok := field.Interface().(stock.OrderID); ok {
			return id, true
		}
	}
	return stock.OrderID{}, false
}

func checkTarget(t *testing.T, r ledger.Request) {
	target, traits := r.Target(), ledger.TraitsOf(r)
	if id, ok := orderField(r); ok != target.IsOrder() || (ok && id != target.Order) || target.IsLedger() != betweenNodes(r) {
		t.Errorf("ownership: Target must return the order in %+v, or nothing checks its owner", r)
	}
	if traits.ForShard() != (!target.IsSKU() && !target.IsOrder() && !target.IsLedger()) {
		t.Errorf("the target %+v does not match the row's function", target)
	}
	if c, ok := r.(ledger.Command); ok && traits.Class != ledger.Leader && c.Head() == nil {
		t.Error("a client's command must embed Meta")
	}
}

// observation counts what the commands of one kind did in the generated sequences.
type observation struct {
	drawn, differsFromOracle            int
	ownerAdmitted, strangerAdmitted     int
	addedRecord, refusedByPressure      int
	refusedEarly                        int
	succeededAfterRefusal, appliedTwice int
}

type observations map[ledger.Kind]*observation

func (all observations) of(k ledger.Kind) *observation {
	if all[k] == nil {
		all[k] = new(observation)
	}
	return all[k]
}

func (o *observation) check(t *testing.T, c ledger.Command) {
	if o.drawn == 0 {
		t.Fatal("oracle: the generator in stocktest never draws this command")
	}
	if o.differsFromOracle > 0 {
		t.Errorf("oracle: %d of %d outcomes differ; does stocktest.Oracle implement the command?", o.differsFromOracle, o.drawn)
	}
	if _, ok := orderField(c); ok && (o.ownerAdmitted == 0 || o.strangerAdmitted > 0) {
		t.Errorf("ownership: the owner passed %d times, another caller %d times", o.ownerAdmitted, o.strangerAdmitted)
	}
	if (o.addedRecord > 0) != (o.refusedByPressure > 0) || o.refusedEarly > 0 {
		t.Errorf("memory: it added %d records, and RefusedFrom refused %d commands, %d too early",
			o.addedRecord, o.refusedByPressure, o.refusedEarly)
	}
	if o.succeededAfterRefusal > 0 {
		t.Errorf("duplicates: %d copies succeeded after their retry was refused (R4)", o.succeededAfterRefusal)
	}
	if o.appliedTwice > 0 {
		t.Errorf("duplicates: %d copies of a successful command changed the state again (R5)", o.appliedTwice)
	}
}

func observeCommands() observations {
	all := observations{}
	for seed := range uint64(260) {
		random, n := stocktest.RandomQueues, 90
		switch {
		case seed >= 220:
			random, n = stocktest.RandomAllocations, 150
		case seed >= 200:
			random, n = stocktest.RandomCarts, 250
		case seed%4 == 2 && seed%17 != 16: // without shadow SKUs, whose deletion ends R4 (R40)
			random = stocktest.RandomVariants
		case seed%4 == 3:
			random = stocktest.RandomDeletions
		}
		steps := random(seed, n)
		book, oracle := ledger.NewBook(), stocktest.NewOracle()
		for _, s := range steps {
			o := all.of(s.Command.Kind())
			o.drawn++
			at := book.Begin(ledger.Header{Clock: s.At.Now}, s.At.Index)
			o.admit(book, s.Command)
			records := book.Records()
			got := book.Apply(at, s.Command)
			// A Repair may add a refund, but a restore cannot refuse it.
			if book.Records() > records && s.Command.Kind() != ledger.KindRepair {
				o.addedRecord++
			}
			if want, meaningful := oracle.Apply(s.At, s.Command); meaningful && stocktest.Compare(want, got) != "" {
				o.differsFromOracle++
				break // later differences would only follow from this one
			}
		}
		all.delayCopies(steps)
	}
	return all
}

// admit offers the command to admission, from its order's owner and from a stranger.
func (o *observation) admit(book *ledger.Book, c ledger.Command) {
	l := book.Owner(c).Ledger
	from := ledger.TraitsOf(c).RefusedFrom
	if from.Refuses(c, l) {
		o.refusedByPressure++
	}
	if from > ledger.NoPressure && (from-1).Refuses(c, l) {
		o.refusedEarly++
	}
	id, ok := orderField(c)
	if !ok || l == nil {
		return
	}
	order := l.Read(&ledger.GetOrder{Order: id}).Order
	if order == nil {
		return
	}
	passes := func(caller string) bool {
		sent := ledger.Clone(c).(ledger.Command)
		sent.Head().Caller, sent.Head().Admin = caller, false
		_, out := new(ledger.Admission).Admit(l, book.Now(), &ledger.Flight{Req: sent})
		return out.Code != stock.OrderNotFound
	}
	if passes(order.Caller) {
		o.ownerAdmitted++
	}
	if passes("stranger") {
		o.strangerAdmitted++
	}
}

// delayCopies replays a sequence with every command marked as a retry. After each step, it applies
// a delayed copy of each earlier command. A refusal for something that does not exist is not
// remembered, because there is no record to attach it to.
func (all observations) delayCopies(steps []stocktest.Step) {
	const timeoutMS = 20
	type delayed struct {
		ledger.Command
		executed bool
	}
	var copies []delayed
	book := ledger.NewBook()
	book.RecordEvents()
	for i, s := range steps {
		if s.Command.Kind() == ledger.KindFlushSpan {
			continue // unlike a real retention, the generated one can be shorter than the timeout
		}
		at := book.Begin(ledger.Header{Clock: s.At.Now}, s.At.Index)
		c := ledger.Clone(s.Command).(ledger.Command)
		m := c.Head()
		if m != nil {
			m.Key = strconv.Itoa(i)
			m.Deadline = at.Now + timeoutMS
			m.Retry = true
		}
		out := book.Apply(at, c)
		code := out.Code
		book.TakeEvents()
		copies = slices.DeleteFunc(copies, func(d delayed) bool { return d.Head().Deadline <= at.Now })
		for _, d := range copies {
			executed := book.Apply(at, d.Command).Code.Executed()
			changed := len(book.TakeEvents()) > 0
			switch {
			case executed && !d.executed:
				all.of(d.Kind()).succeededAfterRefusal++
			case executed && changed:
				all.of(d.Kind()).appliedTwice++
			}
		}
		missing := code == stock.OrderNotFound || (c.Target().IsSKU() && book.Owner(c).Number == 0)
		// A 503 covers only its own request, so an earlier copy of a cart may still succeed.
		overloadedCart := code == stock.Overloaded && c.Kind() == ledger.KindBeginPlace
		if m != nil && !missing && !overloadedCart && !undecided(c, out) {
			m.Retry = false
			copies = append(copies, delayed{c, code.Executed()})
		}
	}
}

// undecided reports whether an outcome goes only to a node, which continues the request. R4 does
// not apply to a vote against a commit, because a Resolve undoes a late yes; TestCarts checks that.
func undecided(c ledger.Command, out stock.Outcome) bool {
	internal := out.Code == stock.Busy || out.Code == stock.Outdated
	return internal || out.Transaction != nil || (c.Kind() == ledger.KindPrepare && out.Code != stock.OK)
}

func TestEveryCodeHasARow(t *testing.T) {
	names := map[string]bool{}
	for code := stock.OK; code <= stock.MaxCode; code++ {
		name := code.String()
		if names[name] || name == "Code("+strconv.Itoa(int(code))+")" {
			t.Errorf("code %d has the name %s", code, name)
		}
		names[name] = true
		if code.NextLeaderMayDecide() && code.DependsOnState() {
			t.Errorf("%v is a decision, but would be sent to the next leader", code)
		}
	}
}
