package ledger

import (
	"bytes"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"

	"holdfast/stock"
	"holdfast/stock/balance"
	"holdfast/stock/internal/formattest"
)

// flips changes each field below v, one at a time, and calls changed with its name.
func flips(v reflect.Value, name string, changed func(name string)) {
	switch v.Kind() {
	case reflect.Struct:
		for i := range v.NumField() {
			// Fields outside the snapshot are not state.
			if f := v.Type().Field(i); f.Tag.Get("msgpack") != "-" {
				flips(v.Field(i), name+"."+f.Name, changed)
			}
		}
	case reflect.Pointer:
		flips(v.Elem(), name, changed)
		was := v.Elem()
		v.SetZero()
		changed(name + " missing")
		v.Set(was.Addr())
	case reflect.Array:
		for i := range v.Len() {
			flips(v.Index(i), fmt.Sprint(name, i), changed)
		}
	case reflect.Slice:
		for i := range v.Len() {
			flips(reflect.Indirect(v.Index(i)), fmt.Sprint(name, i), changed)
		}
		was := v.Slice(0, v.Len())
		v.Set(was.Slice(0, 1))
		changed(name + " shorter")
		v.Set(was)
	case reflect.String:
		v.SetString("texu")
		changed(name)
		v.SetString("text")
	case reflect.Bool:
		v.SetBool(false)
		changed(name)
		v.SetBool(true)
	case reflect.Int64, reflect.Int32, reflect.Int:
		v.SetInt(4)
		changed(name)
		v.SetInt(5)
	default:
		v.SetUint(4)
		changed(name)
		v.SetUint(5)
	}
}

// Changing any field changes the hash. Reflection finds the fields, so new fields are covered.
func TestHashCoversEveryField(t *testing.T) {
	ofLedger := func(c *LedgerCut) func() uint64 { return c.hash }
	cut := &LedgerCut{}
	head := &Cut{}
	reported := &remembered{}
	adjust := &adjustment{}
	for name, c := range map[string]struct {
		of   any
		hash func() uint64
	}{
		"SKU":        {&cut.head, ofLedger(cut)},
		"shard":      {&head.head, head.headHash},
		"remembered": {reported, reported.hash},
		"adjusted":   {adjust, adjust.hash},
	} {
		v := reflect.ValueOf(c.of).Elem()
		formattest.Populate(v)
		want, n := c.hash(), 0
		flips(v, name, func(field string) {
			n++
			switch {
			case field == "SKU.Tables": // made from the tables
				return
			case strings.HasSuffix(field, "Detail.Reason"):
				if c.hash() != want {
					t.Errorf("the wording in %s has a part in the hash", field)
				}
				return
			}
			if c.hash() == want {
				t.Errorf("%s has no part in the hash", field)
			}
		})
		if c.hash() != want || n < 10 {
			t.Errorf("%s: vacuous, %d fields", name, n)
		}
	}
}

// Rows have fields that reflection may read but not set.
func TestHashCoversUsersAndReturns(t *testing.T) {
	user := func(change func(*userRow)) uint64 {
		p := userRow{name: []byte("u"), used: 4}
		change(&p)
		return p.hash(1)
	}
	back := func(change func(*returnRecord)) uint64 {
		r := returnRecord{key: "k", qty: 3, counter: 2, state: stock.StateReturned}
		change(&r)
		return r.hash(1)
	}
	users := []func(*userRow){
		func(*userRow) {}, func(p *userRow) { p.name = []byte("v") }, func(p *userRow) { p.used++ }, func(p *userRow) { p.validFrom++ },
	}
	returns := []func(*returnRecord){
		func(*returnRecord) {}, func(r *returnRecord) { r.key = "l" }, func(r *returnRecord) { r.caller++ }, func(r *returnRecord) { r.restock = true },
		func(r *returnRecord) { r.paid = true }, func(r *returnRecord) { r.state = stock.StateConfirmed }, func(r *returnRecord) { r.qty++ },
		func(r *returnRecord) { r.counter++ }, func(r *returnRecord) { r.previous++ }, func(r *returnRecord) { r.total++ }, func(r *returnRecord) { r.at++ },
		func(r *returnRecord) { r.version++ }, func(r *returnRecord) { r.sku = "s" }, func(r *returnRecord) { r.totals = "s" },
		func(r *returnRecord) { r.variant = "s" }, func(r *returnRecord) { r.ref = "s" }, func(r *returnRecord) { r.hasRef = true },
	}
	distinct(t, "user", users, user, reflect.TypeFor[userRow]().NumField()+1)
	distinct(t, "return", returns, back, reflect.TypeFor[returnRecord]().NumField()+1)
}

func TestHashCoversEveryRefund(t *testing.T) {
	type record = refundRecord
	changes := []func(*record){
		func(*record) {}, func(f *record) { f.paymentID = "q" }, func(f *record) { f.counter++ }, func(f *record) { f.due++ },
		func(f *record) { f.refunded++ }, func(f *record) { f.version++ }, func(f *record) { f.caller++ }, func(f *record) { f.issuer++ },
		func(f *record) { f.reason++ }, func(f *record) { f.ownsOrder = true }, func(f *record) { f.amount++ },
	}
	distinct(t, "refund", changes, func(change func(*record)) uint64 {
		f := record{paymentID: "p", counter: 2}
		change(&f)
		return f.hash(1)
	}, reflect.TypeFor[record]().NumField()+1)
}

// distinct requires one change per field and a different hash for each change.
func distinct[T any](t *testing.T, what string, changes []func(*T), hash func(func(*T)) uint64, fields int) {
	t.Helper()
	if len(changes) != fields {
		t.Errorf("%s: %d changes for %d", what, len(changes), fields)
	}
	seen := map[uint64]int{}
	for i, change := range changes {
		if k, twice := seen[hash(change)]; twice {
			t.Errorf("%s: change %d hashes like %d", what, i, k)
		}
		seen[hash(change)] = i
	}
}

// The next snapshot detects a flipped bit anywhere, names the SKU and calls OnCorrupt.
func TestSnapshotNoticesDamage(t *testing.T) {
	for name, damage := range map[string]func(*Book){
		"an order":               func(b *Book) { b.slots[1].ledger.damage(291, func(r *row) { r.qty ^= 8 }) },
		"a counter":              func(b *Book) { b.slots[0].ledger.damageBalance(func(c *balance.Counters) { c.Available ^= 1 }) },
		"a user's units":         func(b *Book) { b.slots[0].ledger.users.setUsed(0, 1<<40) },
		"a return":               func(b *Book) { b.slots[1].ledger.returns.Mut(0).total ^= 1 },
		"the hash itself":        func(b *Book) { b.slots[0].ledger.hash ^= 1 },
		"a limit":                func(b *Book) { b.slots[0].ledger.spec.LimitPerUser ^= 1 },
		"a remembered refusal":   func(b *Book) { b.slots[0].ledger.outcomes.list[0].Until ^= 1 },
		"an adjustment":          func(b *Book) { b.slots[0].ledger.adjusts[0].Delta ^= 1 },
		"a caller":               func(b *Book) { b.slots[0].ledger.callers[0] = "shoq" },
		"a SKU's settings":       func(b *Book) { b.slots[2].ledger.settings.RetentionMS ^= 1 },
		"the shard's memory":     func(b *Book) { b.outcomes.list[0].Outcome.Code ^= 1 },
		"the sum over all SKUs":  func(b *Book) { b.sum ^= 1 },
		"what a SKU adds to it":  func(b *Book) { b.slots[2].cachedHash ^= 1 },
		"a SKU's last change":    func(b *Book) { b.slots[2].ledger.version ^= 1 },
		"whether it is frozen":   func(b *Book) { b.slots[2].ledger.frozen = false },
		"the creation of an SKU": func(b *Book) { b.slots[2].ledger.keepCreation(); b.slots[2].ledger.creation.Stock ^= 4 },
	} {
		t.Run(name, func(t *testing.T) {
			b := everyState(t, 300)
			apply := func(c Command) { b.Apply(b.Begin(Header{}, b.Index()+1), c) }
			apply(&Adjust{Meta: Meta{Key: "late"}, SKU: "tea", Delta: 9})
			apply(&Place{Meta: Meta{Key: "late"}, SKU: "cup", User: "ida", Qty: 2})
			apply(&Return{Meta: Meta{Key: "late"}, Order: stock.OrderID{Issuer: 3, Partition: stock.PartitionOf("cup"), SKU: 2, Counter: 301}, Qty: 1})
			cut := b.Cut()
			if cut.Hash() != b.Hash() {
				t.Fatal("the hash from scratch differs")
			}
			damage(b)
			var reported error
			cut = b.Cut()
			cut.OnCorrupt = func(err error) { reported = err }
			if _, err := cut.WriteTo(&bytes.Buffer{}); !errors.Is(err, stock.ErrCorrupt) || reported != err {
				t.Errorf("written: %v, reported %v", err, reported)
			}
		})
	}
}

// damage changes a row without updating the hash.
func (l *Ledger) damage(counter uint64, change func(*row)) {
	r := l.find(counter)
	change(&r)
	l.rows.store(counter-1, &r)
}

// After its next command, a corrupt ledger's hash differs from that of an intact copy.
func TestDamageShowsInTheHash(t *testing.T) {
	for name, damage := range map[string]func(*Ledger){
		"a counter": func(l *Ledger) { l.damageBalance(func(c *balance.Counters) { c.Available ^= 2; c.Held ^= 2 }) },
		"an order":  func(l *Ledger) { l.damage(1, func(r *row) { r.qty ^= 4 }) },
		"a user":    func(l *Ledger) { l.users.mutSlot(0).used ^= 16 },
	} {
		t.Run(name, func(t *testing.T) {
			var hashes [2]uint64
			for i := range hashes {
				b, apply := shard(t)
				apply(1, create("tea", 9))
				apply(2, order("tea", "u", "k", 1))
				before := b.Hash()
				if i == 1 {
					damage(b.slots[0].ledger)
				}
				if b.Hash() != before {
					t.Fatal("nothing was applied")
				}
				apply(3, &Cancel{Order: stock.OrderID{Partition: stock.PartitionOf("tea"), SKU: 1, Counter: 1}})
				hashes[i] = b.Hash()
			}
			if hashes[0] == hashes[1] {
				t.Error("the same hash")
			}
		})
	}
}

func TestVerdict(t *testing.T) {
	for name, c := range map[string]struct {
		hashes []uint64
		odd    []string
	}{
		"no replicas":                {nil, nil},
		"one alone":                  {[]uint64{1}, nil},
		"two alike":                  {[]uint64{1, 1}, nil},
		"two that differ":            {[]uint64{1, 2}, []string{"r0", "r1"}},
		"one of three":               {[]uint64{1, 2, 1}, []string{"r1"}},
		"the first of three":         {[]uint64{3, 2, 2}, []string{"r0"}},
		"three that differ":          {[]uint64{3, 2, 1}, []string{"r0", "r1", "r2"}},
		"half is no majority":        {[]uint64{1, 2, 1, 2}, []string{"r0", "r1", "r2", "r3"}},
		"most common, no majority":   {[]uint64{1, 1, 2, 3}, []string{"r0", "r1", "r2", "r3"}},
		"three of five":              {[]uint64{1, 1, 2, 3, 1}, []string{"r2", "r3"}},
		"zero is a hash like others": {[]uint64{0, 0, 2}, []string{"r2"}},
	} {
		m := &HashMark{Index: 7}
		for i, h := range c.hashes {
			m.Reports = append(m.Reports, HashReport{fmt.Sprint("r", i), h})
		}
		if odd := m.Diverged(); !slices.Equal(odd, c.odd) {
			t.Errorf("%s: %v, want %v", name, odd, c.odd)
		}
	}
}

// A level is raised once, never lowered, and is kept by a snapshot; a hash mark changes nothing.
func TestLevel(t *testing.T) {
	b, apply := shard(t)
	if b.Level() != 1 {
		t.Fatalf("a shard begins at level %d", b.Level())
	}
	stock.Level++
	defer func() { stock.Level-- }()
	first := b.Hash()
	for _, l := range []uint16{2, 1, 0} {
		apply(0, &RaiseLevel{Level: l})
		if b.Level() != 2 || restored(t, b).Level() != 2 {
			t.Errorf("after %d the level is %d", l, b.Level())
		}
	}
	if b.Hash() == first {
		t.Error("the level has no part in the hash")
	}
	apply(0, create("tea", 1))
	with := b.slots[0].ledger.Hash()
	b.slots[0].ledger.level = stock.FirstLevel
	if b.slots[0].ledger.Hash() == with {
		t.Error("the level that a SKU follows has no part in its hash")
	}
	b.slots[0].ledger.level = b.level
	b.Hash() // clears the dirty list
	was := *b
	apply(0, &HashMark{Index: 1, Reports: []HashReport{{"a", 1}, {"b", 2}}})
	was.index = b.index
	if was.Hash() != b.Hash() || !bytes.Equal(snapshot(t, &was), snapshot(t, b)) {
		t.Error("a hash mark changed the state")
	}
	if err := NewProposalWriter(0).Add(&RaiseLevel{Level: stock.Level + 1}); !errors.Is(err, stock.ErrUnknownCommand) {
		t.Errorf("an unsupported level was proposed: %v", err)
	}
}

// Replicas of different versions compare this hash, so it may change only with a new level.
func TestGoldenStateHash(t *testing.T) {
	if got := everyState(t, 300).Hash(); got != 0xe789550e38bb1f4d {
		t.Errorf("state hash changed to %#x", got)
	}
}

// A hash mark hashes every changed SKU while its actor waits.
func TestHashOfALedgerDoesNotAllocate(t *testing.T) {
	l := newLedger(stock.DefaultSpec("tea"), 1, 1, stock.MaxIssuer, new(stock.DefaultSettings()), nil)
	if n := testing.AllocsPerRun(10, func() { l.Hash() }); n != 0 {
		t.Errorf("%v allocations", n)
	}
}
