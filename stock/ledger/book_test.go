package ledger

import (
	"bytes"
	"errors"
	"fmt"
	"testing"
	"unsafe"

	"holdfast/stock"
)

// After a restore, new order IDs differ from the lost IDs, and old orders keep ID and key. The
// epoch survives a snapshot and never decreases.
func TestRaisedEpochPreventsIDReuse(t *testing.T) {
	book := NewBook()
	at := stock.Position{Now: 1_000}
	apply := func(c Command) stock.Outcome {
		at.Index++
		book.Begin(Header{Clock: at.Now}, at.Index)
		return book.Apply(at, c)
	}
	all := make([]stock.Partition, stock.Partitions)
	for i := range all {
		all[i] = stock.Partition(i)
	}
	place := func(key string) stock.OrderID {
		t.Helper()
		out := apply(&Place{Meta: Meta{Key: key}, SKU: "cup", User: "u", Qty: 1})
		if out.Order == nil {
			t.Fatalf("%s: %+v", key, out)
		}
		return out.Order.ID
	}
	apply(&Init{Epoch: 1, Issuer: 1, Partitions: all, Settings: stock.DefaultSettings()})
	apply(&Create{Meta: Meta{Key: "c"}, Spec: stock.Spec{SKU: "cup", Stock: 10, Mode: stock.ModeOnOrder, HoldTTLMS: 1, MaxQty: 1}})
	before := place("k1")
	var backup bytes.Buffer
	if _, err := book.Cut().WriteTo(&backup); err != nil {
		t.Fatal(err)
	}
	lost := place("k2")

	var err error
	book, err = ReadSnapshot(bytes.NewReader(backup.Bytes()))
	if err != nil {
		t.Fatal(err)
	}
	hash := book.Hash()
	apply(&RaiseEpoch{Epoch: 2, Issuer: 2})
	if book.Hash() == hash || book.Epoch() != 2 {
		t.Fatalf("epoch %d, and the state has the hash it had", book.Epoch())
	}
	after := place("k3")
	if lost.Counter != after.Counter || lost == after || after.Issuer != 2 {
		t.Fatalf("the lost order is %v and the next one %v", lost, after)
	}
	if again := place("k1"); again != before {
		t.Fatalf("the order of before is %v now, it was %v", again, before)
	}
	for id, want := range map[stock.OrderID]stock.Code{before: stock.OK, after: stock.OK, lost: stock.OrderNotFound} {
		o := book.Owner(&GetOrder{Order: id})
		if out := o.Ledger.Read(&GetOrder{Order: id}); out.Code != want {
			t.Errorf("%v: %v, want %v", id, out.Code, want)
		}
	}
	apply(&RaiseEpoch{Epoch: 1, Issuer: 1})
	if book.Epoch() != 2 || place("k4").Issuer != 2 {
		t.Fatal("the epoch went back")
	}
	apply(&Reopen{})
	apply(&Create{Meta: Meta{Key: "c2"}, Spec: stock.Spec{SKU: "pot", Stock: 1, Mode: stock.ModeOnOrder, HoldTTLMS: 1, MaxQty: 1}})
	if out := apply(&Place{Meta: Meta{Key: "p"}, SKU: "pot", User: "u", Qty: 1}); out.Order == nil || out.Order.ID.Issuer != 2 {
		t.Fatalf("an order of a SKU of this epoch: %+v", out)
	}
	var next bytes.Buffer
	if _, err := book.Cut().WriteTo(&next); err != nil {
		t.Fatal(err)
	}
	if again, err := ReadSnapshot(&next); err != nil || again.Epoch() != 2 || again.issuer != 2 || again.Hash() != book.Hash() {
		t.Fatalf("the next snapshot: %v", err)
	}
}

func TestEpochAboveMaxIsRejected(t *testing.T) {
	w := NewProposalWriter(0)
	if err := w.Add(&RaiseEpoch{Epoch: MaxEpoch + 1}); !errors.Is(err, stock.ErrMalformed) {
		t.Fatal(err)
	}
}

// ApplyNoReply and Apply produce the same state, for attached and detached ledgers.
func TestApplyNoReplyMatchesApply(t *testing.T) {
	for _, detached := range []bool{false, true} {
		t.Run(fmt.Sprintf("detached=%v", detached), func(t *testing.T) {
			var hashes [2]uint64
			for i, noReply := range []bool{false, true} {
				b := NewBook()
				b.Apply(b.Begin(Header{Clock: 1}, 1), &Init{Partitions: []stock.Partition{stock.PartitionOf("shoe")}, Settings: stock.DefaultSettings()})
				b.Apply(b.Begin(Header{Clock: 2}, 2), &Create{Spec: stock.Spec{
					SKU: "shoe", Stock: 3, Mode: stock.ModeHold, HoldTTLMS: 100, LimitPerUser: 1, MaxQty: 1,
				}})
				var l *Ledger
				if detached {
					l = b.Detach(1)
				}
				accepted := 0
				for n := range 8 {
					c := &Place{Meta: Meta{Key: fmt.Sprint("k", n/2)}, SKU: "shoe", User: fmt.Sprint("u", n/2), Qty: 1}
					at := b.Begin(Header{Clock: stock.Time(3 + n)}, uint64(3+n))
					switch {
					case noReply && detached:
						l.ApplyNoReply(at, c)
					case noReply:
						if out := b.ApplyNoReply(at, c); out.Code == stock.OK && !out.Replayed && out.Order != nil {
							t.Error("ApplyNoReply returned an order")
						}
					case detached:
						if out := l.Apply(at, c); out.Order != nil {
							accepted++
						}
					default:
						if out := b.Apply(at, c); out.Order != nil {
							accepted++
						}
					}
				}
				if !noReply && accepted != 6 {
					t.Fatalf("vacuous: %d accepted, half of them again", accepted)
				}
				hashes[i] = b.Hash()
				if detached {
					hashes[i] += l.Hash()
				}
			}
			if hashes[0] != hashes[1] {
				t.Error("the states differ")
			}
		})
	}
}

// The refusal of a retry also applies to its duplicates until the deadline. That requires
// Meta.Retry (R4).
func TestRefusedRetryBlocksDuplicates(t *testing.T) {
	const deadline = 1000
	id := stock.OrderID{Issuer: 1, Partition: stock.PartitionOf("tea"), SKU: 1, Counter: 1}
	meta := func(key string, retry bool) Meta { return Meta{Key: key, Deadline: deadline, Retry: retry} }
	type step struct {
		at   stock.Time
		c    Command
		want stock.Code
	}
	adjust := func(retry bool) Command { return &Adjust{Meta: meta("a", retry), SKU: "tea", Delta: -5} }
	giveBack := func(retry bool) Command { return &Return{Meta: meta("r", retry), Order: id, Qty: 1, Restock: true} }
	confirm := func(retry bool) Command { return &Confirm{Meta: meta("c", retry), Order: id, PaymentID: "p"} }
	more := &Adjust{Meta: meta("more", false), SKU: "tea", Delta: 10}
	freeze := func(frozen bool, key string) Command {
		return &Freeze{Meta: meta(key, false), SKU: "tea", Frozen: frozen}
	}
	cases := []struct {
		name         string
		refuse, late Command // the refused attempt and its later duplicate
		then         []step  // removes the cause of the refusal
		before       []step
		want         stock.Code // of the first
		again        stock.Code // of the second, if no refusal is remembered
	}{
		{"adjust", adjust(true), adjust(false), []step{{2, more, stock.OK}}, nil, stock.InsufficientStock, stock.OK},
		{"adjust without another copy", adjust(false), adjust(false), []step{{2, more, stock.OK}}, nil, stock.InsufficientStock, stock.OK},
		{"return", giveBack(true), giveBack(false), []step{{2, confirm(false), stock.OK}}, nil, stock.InvalidState, stock.OK},
		{"confirm", confirm(true), confirm(false), []step{{2, freeze(false, "f2"), stock.OK}}, []step{{1, freeze(true, "f1"), stock.OK}}, stock.Frozen, stock.OK},
	}
	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) {
			b := NewBook()
			index := uint64(0)
			apply := func(s step) {
				t.Helper()
				index++
				if out := b.Apply(b.Begin(Header{Clock: s.at}, index), s.c); out.Code != s.want {
					t.Errorf("%T at %d: %v, want %v", s.c, s.at, out.Code, s.want)
				}
			}
			spec := stock.Spec{SKU: "tea", Stock: 4, Mode: stock.ModeOnPayment, HoldTTLMS: 1 << 30, MaxQty: 4}
			apply(step{1, &Init{Epoch: 1, Issuer: 1, Partitions: []stock.Partition{id.Partition}, Settings: stock.DefaultSettings()}, stock.OK})
			apply(step{1, &Create{Meta: meta("s", false), Spec: spec}, stock.OK})
			apply(step{1, &Place{Meta: meta("o", false), SKU: "tea", User: "u", Qty: 2}, stock.OK})
			for _, s := range append(append(c.before, step{1, c.refuse, c.want}), c.then...) {
				apply(s)
			}
			want := c.again
			if c.refuse.Head().Retry {
				want = c.want
			}
			apply(step{deadline - 1, c.late, want})
			apply(step{deadline - 1, c.refuse, want})
			if want == c.want {
				fresh := c.late
				fresh.Head().Deadline = 2 * deadline
				apply(step{deadline, fresh, c.again})
			}
		})
	}
}

// A command's strings alias a whole request or log entry, so the state must clone them.
func TestStateDoesNotAliasCommands(t *testing.T) {
	entry := "shoe user key retried refund adjusted reason caller ref payment"
	text := func(s string) string {
		for i := range entry {
			if len(entry)-i >= len(s) && entry[i:i+len(s)] == s {
				return entry[i : i+len(s)]
			}
		}
		t.Fatalf("no %q", s)
		return ""
	}
	b, apply := shard(t)
	meta := func(key string) Meta {
		return Meta{Caller: text("caller"), Key: text(key), Deadline: 1000, Retry: key == "retried"}
	}
	c := create(text("shoe"), 1)
	c.Meta = meta("key")
	id := stock.OrderID{Partition: stock.PartitionOf("shoe"), SKU: 1, Counter: 1}
	for _, c := range []Command{
		c,
		&Place{Meta: meta("key"), SKU: text("shoe"), User: text("user"), Qty: 1, ClientRef: text("ref")},
		&Place{Meta: meta("retried"), SKU: text("shoe"), User: text("user"), Qty: 1},
		&Confirm{Meta: meta("key"), Order: id, PaymentID: text("payment")},
		&Return{Meta: meta("refund"), Order: id},
		&Adjust{Meta: meta("adjusted"), SKU: text("shoe"), Delta: 1, Reason: text("reason")},
	} {
		apply(1, c)
	}
	l := b.slots[0].ledger
	row := l.find(1)
	a := l.adjusts[0]
	rt := l.returns.At(0)
	kept := []string{
		b.slots[0].ledger.Name(), l.spec.SKU, l.created().SKU, l.callers[0],
		a.Caller, a.Key, a.Reason, a.SKU.SKU, rt.key,
	}
	for _, m := range l.outcomes.list {
		kept = append(kept, m.Key.Caller, m.Key.Key)
	}
	for k := range l.returnKeys {
		kept = append(kept, k.key)
	}
	for _, b := range [][]byte{row.key, row.clientRef, row.paymentID, l.users.pages[0].names} {
		kept = append(kept, unsafe.String(unsafe.SliceData(b), len(b)))
	}
	from := uintptr(unsafe.Pointer(unsafe.StringData(entry)))
	for i, s := range kept {
		if at := uintptr(unsafe.Pointer(unsafe.StringData(s))); s == "" || (at >= from && at < from+uintptr(len(entry))) {
			t.Errorf("text %d, %q, shares memory with its command", i, s)
		}
	}
	if len(kept) < 17 {
		t.Errorf("vacuous: %d texts", len(kept))
	}
}

// Outcomes that expire together are dropped in batches and are not replayed meanwhile.
func TestOutcomesExpireInBatches(t *testing.T) {
	var m outcomeCache
	const n = 1000
	key := func(i int) outcomeKey { return outcomeKey{Space: spaceRefusals, Key: fmt.Sprint(i)} }
	m.remember(key(0), 500, 1, refuse(stock.SoldOut))
	for i := 1; i < n; i++ {
		m.remember(key(i), 100, 1, refuse(stock.SoldOut))
	}
	m.expire(499)
	if _, ok := m.get(key(1), 100); ok || len(m.list) != n {
		t.Fatalf("an expired outcome was replayed, or %d of %d remain", len(m.list), n)
	}
	for left := n; left > 0; {
		m.expire(500)
		left -= min(left, expireOutcomes)
		indexed := 0
		if m.shares != nil {
			indexed = len(m.shares.index)
		}
		if len(m.list) != left || indexed != left {
			t.Fatalf("%d and %d are left, want %d", len(m.list), indexed, left)
		}
	}
	if m.list != nil {
		t.Error("an empty list is not nil, so it is written otherwise")
	}
}
