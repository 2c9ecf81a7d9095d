package ledger

import (
	"bytes"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"flag"
	"hash/crc32"
	"math"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"github.com/vmihailenco/msgpack/v5/msgpcode"
	"pgregory.net/rapid"

	"holdfast/stock"
	"holdfast/stock/balance"
	"holdfast/stock/internal/formattest"
)

func sealed(t testing.TB, p Proposal) []byte {
	t.Helper()
	w := NewProposalWriter(16 << 20)
	w.Reset(Header{Term: p.Term, Incarnation: p.Incarnation, Sequence: p.Sequence})
	for _, c := range p.Commands {
		if err := w.Add(c); err != nil {
			t.Fatalf("add %+v: %v", c, err)
		}
	}
	if w.Count() != len(p.Commands) {
		t.Fatalf("count %d, want %d", w.Count(), len(p.Commands))
	}
	length := w.Len()
	data := w.Seal(p.Clock)
	if len(data) != length {
		t.Fatalf("sealed %d bytes, Len said %d", len(data), length)
	}
	return data
}

func framed(payload []byte) []byte {
	b := binary.BigEndian.AppendUint32([]byte{proposalVersion}, uint32(len(payload)))
	return append(binary.BigEndian.AppendUint32(b, crc32.Checksum(payload, castagnoli)), payload...)
}

// framedCommands returns a proposal of elements that are given as bytes.
func framedCommands(count int, elements string) []byte {
	w := NewProposalWriter(0)
	payload := bytes.Clone(w.enc.Bytes()[payloadAt:])
	binary.BigEndian.PutUint32(payload[countAt-payloadAt:], uint32(count))
	return framed(append(payload, elements...))
}

func TestProposalRoundTrip(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		want := Proposal{Header: drawHeader(rt)}
		for range rapid.IntRange(0, 40).Draw(rt, "commands") {
			want.Commands = append(want.Commands, drawCommand(rt))
		}
		data := sealed(t, want)
		in := bytes.Clone(data)
		got, err := DecodeProposal(in)
		if err != nil {
			rt.Fatal(err)
		}
		clear(in) // nothing of the result may alias the input
		if !reflect.DeepEqual(got, want) {
			rt.Fatalf("got %+v\nwant %+v", got, want)
		}
		h, sum, err := PeekHeader(data)
		if err != nil || h != want.Header || sum != crc32.Checksum(data[payloadAt:], castagnoli) {
			rt.Fatalf("peeked %+v %08x %v, want %+v", h, sum, err, want.Header)
		}
	})
}

func TestProposalOfManyCommands(t *testing.T) {
	var want Proposal
	for i := range 5000 { // beyond one slab of each kind and the short forms of an array
		want.Commands = append(want.Commands, &Place{SKU: "s", Qty: int64(i)}, &Fence{SKU: "s"}, &Expire{SKU: "s"}, &OpenTerm{Term: uint64(i)})
	}
	got, err := DecodeProposal(sealed(t, want))
	if err != nil || !reflect.DeepEqual(got, want) {
		t.Fatalf("%d commands, %v, or other ones", len(got.Commands), err)
	}
}

func TestFailedAddLeavesProposalUnchanged(t *testing.T) {
	good := &Place{Meta: Meta{Key: "k1"}, SKU: "sku", User: "u", Qty: 1}
	long := strings.Repeat("x", 257)
	for _, c := range []struct {
		name string
		cmd  Command
		want error
	}{
		{"no room", &Place{SKU: strings.Repeat("x", stock.MaxNameBytes)}, stock.ErrTooLarge},
		{"no room for an administrative one", &Create{Spec: stock.Spec{SKU: strings.Repeat("x", stock.MaxNameBytes)}}, stock.ErrTooLarge},
		{"caller", &Fence{Meta: Meta{Caller: long}}, stock.ErrMalformed}, {"key", &Fence{Meta: Meta{Key: long}}, stock.ErrMalformed},
		{"sku of a place", &Place{SKU: long}, stock.ErrMalformed}, {"user", &Place{User: long}, stock.ErrMalformed},
		{"client_ref", &Place{ClientRef: long}, stock.ErrMalformed}, {"payment_id", &Confirm{PaymentID: long}, stock.ErrMalformed},
		{"reason of a cancel", &Cancel{Reason: long}, stock.ErrMalformed}, {"sku of a fence", &Fence{SKU: long}, stock.ErrMalformed},
		{"sku of an expire", &Expire{SKU: long}, stock.ErrMalformed},
		{"partition of a confirm", &Confirm{Order: stock.OrderID{Partition: stock.Partitions}}, stock.ErrMalformed},
		{"partition of a cancel", &Cancel{Order: stock.OrderID{Partition: stock.Partitions}}, stock.ErrMalformed},
		{"partition of a return", &Return{Order: stock.OrderID{Partition: stock.Partitions}}, stock.ErrMalformed},
		{"caller of a create", &Create{Meta: Meta{Caller: long}}, stock.ErrMalformed}, {"sku of a create", &Create{Spec: stock.Spec{SKU: long}}, stock.ErrMalformed},
		{"sku of an update", &Update{SKU: long}, stock.ErrMalformed}, {"sku of an adjustment", &Adjust{SKU: long}, stock.ErrMalformed},
		{"reason of an adjustment", &Adjust{Reason: long}, stock.ErrMalformed}, {"sku of a freeze", &Freeze{SKU: long}, stock.ErrMalformed},
		{"key of settings", &SetSettings{Meta: Meta{Key: long}}, stock.ErrMalformed},
		{"a partition too high", &Init{Partitions: []stock.Partition{0, stock.Partitions}}, stock.ErrMalformed},
		{"too many partitions", &Init{Partitions: make([]stock.Partition, stock.Partitions+1)}, stock.ErrMalformed},
		{"a level to come", &RaiseLevel{Level: stock.Level + 1}, stock.ErrUnknownCommand},
	} {
		t.Run(c.name, func(t *testing.T) {
			w := NewProposalWriter(128)
			if err := w.Add(good); err != nil {
				t.Fatal(err)
			}
			length := w.Len()
			if err := w.Add(c.cmd); !errors.Is(err, c.want) {
				t.Fatalf("error %v, want %v", err, c.want)
			}
			if w.Len() != length || w.Count() != 1 {
				t.Fatalf("%d bytes, %d commands after a refusal; want %d and 1", w.Len(), w.Count(), length)
			}
			if p, err := DecodeProposal(w.Seal(7)); err != nil || len(p.Commands) != 1 || !reflect.DeepEqual(p.Commands[0], Command(good)) {
				t.Fatalf("%+v, %v", p, err)
			}
		})
	}
}

func TestWriterStopsAtItsBound(t *testing.T) {
	w := NewProposalWriter(0)
	c := &Place{Meta: Meta{Key: strings.Repeat("k", stock.MaxKeyBytes)}, SKU: "sku", User: "user", Qty: 1}
	var err error
	for err == nil {
		err = w.Add(c)
	}
	if !errors.Is(err, stock.ErrTooLarge) || w.Len() > MaxProposalBytes || w.Len() < MaxProposalBytes-400 {
		t.Fatalf("%d bytes, %v", w.Len(), err)
	}
	exact := NewProposalWriter(w.Len())
	for range w.Count() {
		if err := exact.Add(c); err != nil {
			t.Fatalf("refused within the bound: %v", err)
		}
	}
	if err := exact.Add(&Expire{}); !errors.Is(err, stock.ErrTooLarge) {
		t.Fatalf("error %v beyond the bound", err)
	}
}

func TestSealedBytesAreNotReused(t *testing.T) {
	w := NewProposalWriter(0)
	var all, copies [][]byte
	for i := range 10 {
		w.Reset(Header{Term: 1, Sequence: uint64(i)})
		for j := range i {
			if err := w.Add(&Expire{SKU: strings.Repeat("x", i+j)}); err != nil {
				t.Fatal(err)
			}
		}
		data := w.Seal(stock.Time(i))
		all, copies = append(all, data), append(copies, bytes.Clone(data))
		if w.Count() != 0 || w.Len() != commandsAt {
			t.Fatalf("%d commands, %d bytes after sealing", w.Count(), w.Len())
		}
	}
	for i := range all {
		formattest.MustBytes(t, i, all[i], copies[i])
	}
	if h, _, err := PeekHeader(w.Seal(3)); err != nil || h != (Header{Clock: 3}) {
		t.Fatalf("sealed without a Reset: %+v, %v", h, err)
	}
}

func TestAddDoesNotAllocate(t *testing.T) {
	id := stock.OrderID{Issuer: 1, Partition: 1023, SKU: 70000, Counter: 1 << 40}
	meta := Meta{Caller: "shop", Key: "0123456789abcdef", Deadline: 1 << 40}
	w := NewProposalWriter(0)
	for _, c := range []Command{
		&Place{Meta: meta, SKU: "sku", User: "user", Qty: 2, ClientRef: "r"}, &Confirm{Meta: meta, Order: id, PaymentID: "p"},
		&Cancel{Meta: meta, Order: id, Reason: "late"}, &Return{Meta: meta, Order: id, Qty: 1}, &Fence{Meta: meta, SKU: "sku"}, &Expire{SKU: "sku"},
	} {
		allocs := testing.AllocsPerRun(100, func() {
			w.Reset(Header{})
			if err := w.Add(c); err != nil {
				t.Fatal(err)
			}
		})
		if allocs != 0 {
			t.Errorf("%T: %v allocations", c, allocs)
		}
	}
}

func TestDecodeRefuses(t *testing.T) {
	good := sealed(t, Proposal{Header: Header{Term: 3, Clock: 5}, Commands: []Command{&Expire{SKU: "sku"}, &OpenTerm{Term: 3}}})
	change := func(at int, b byte) []byte { d := bytes.Clone(good); d[at] = b; return d }
	reframed := func(at int, b byte) []byte { return framed(change(at, b)[payloadAt:]) }
	const place = "\x9e\x01\xa0\xa1k\x00\xc2\xa1s\xa0\xa1u\x01\xa0\x00\x00\xc0\xc0"
	if _, err := DecodeProposal(framedCommands(1, place)); err != nil {
		t.Fatalf("the model of the bad ones: %v", err)
	}
	for _, c := range []struct {
		name string
		data []byte
		want error
	}{
		{"nothing", nil, stock.ErrMalformed}, {"the version alone", good[:1], stock.ErrMalformed}, {"a byte short", good[:len(good)-1], stock.ErrMalformed},
		{"a byte more", append(bytes.Clone(good), 0), stock.ErrMalformed}, {"version 0", change(0, 0), stock.ErrUnknownCommand},
		{"version 2", change(0, 2), stock.ErrUnknownCommand}, {"length", change(lengthAt+3, 1), stock.ErrMalformed},
		{"checksum", change(checksumAt, good[checksumAt]^1), stock.ErrMalformed}, {"a bit of the payload", change(60, good[60]^1), stock.ErrMalformed},
		{"six fields in the header", reframed(payloadAt, 0x96), stock.ErrMalformed}, {"a signed term", reframed(termAt-1, msgpcode.Int64), stock.ErrMalformed},
		{"an unsigned clock", reframed(clockAt-1, msgpcode.Uint64), stock.ErrMalformed}, {"count too low", reframed(countAt+3, 1), stock.ErrMalformed},
		{"count too high", reframed(countAt+3, 3), stock.ErrMalformed}, {"count of 2^32-1", framedCommands(-1, place), stock.ErrMalformed},
		{"kind 0", framedCommands(1, "\x92\x00\xa0"), stock.ErrUnknownCommand}, {"kind 15", framedCommands(1, "\x92\x0f\xa0"), stock.ErrUnknownCommand},
		{"kind 99", framedCommands(1, "\x92\x63\xa0"), stock.ErrUnknownCommand}, {"kind 257", framedCommands(1, "\x92\xcd\x01\x01\xa0"), stock.ErrUnknownCommand},
		{"an epoch beyond its bound", framedCommands(1, "\x92\x1b\x92\xcd\x80\x00\x00"), stock.ErrMalformed},
		{"an issuer beyond its bound", framedCommands(1, "\x92\x1b\x92\x01\xce\x02\x00\x00\x00"), stock.ErrMalformed},
		{"a level to come", framedCommands(1, "\x92\x19\x91\x02"), stock.ErrUnknownCommand},
		{"reports out of order", framedCommands(1, "\x92\x1a\x92\x00\x92\x92\xa1b\x00\x92\xa1a\x00"), stock.ErrMalformed},
		{"a replica's report twice", framedCommands(1, "\x92\x1a\x92\x00\x92\x92\xa1a\x00\x92\xa1a\x01"), stock.ErrMalformed},
		{"kind 262", framedCommands(1, "\x92\xcd\x01\x06\xa0"), stock.ErrUnknownCommand},
		{"kind 273, which is 17 in 8 bits", framedCommands(1, "\x92\xcd\x01\x11\x91\x05"), stock.ErrUnknownCommand},
		{"kind -1", framedCommands(1, "\x92\xff\xa0"), stock.ErrMalformed}, {"a command that is a number", framedCommands(1, "\x01\x01\x01"), stock.ErrMalformed},
		{"a map", framedCommands(1, "\x81\x06\xa0"), stock.ErrMalformed}, {"no kind", framedCommands(1, "\x90\x90\x90"), stock.ErrMalformed},
		{"a field less", framedCommands(1, "\x9d"+place[1:len(place)-1]), stock.ErrMalformed},
		{"a field more", framedCommands(1, "\x9f"+place[1:]+"\xc0"), stock.ErrMalformed},
		{"a field less declared", framedCommands(1, "\x9d"+place[1:]), stock.ErrMalformed},
		{"a field more declared", framedCommands(1, "\x9f"+place[1:]), stock.ErrMalformed},
		{"an element more declared, of an administrative command", framedCommands(1, "\x93\x11\x91\x05"), stock.ErrMalformed},
		{"a byte between", framedCommands(1, place+"\xc0"), stock.ErrMalformed},
		{"qty in a long form", framedCommands(1, "\x9e\x01\xa0\xa1k\x00\xc2\xa1s\xa0\xa1u\xcc\x01\xa0\x00\x00\xc0\xc0"), stock.ErrMalformed},
		{"qty of nil", framedCommands(1, "\x9e\x01\xa0\xa1k\x00\xc2\xa1s\xa0\xa1u\xc0\xa0\x00\x00\xc0\xc0"), stock.ErrMalformed},
		{"a name of 129", framedCommands(1, "\x92\x06\xd9\x81"+strings.Repeat("x", 129)), stock.ErrMalformed},
		{"partition 1024", framedCommands(1, "\x97\x02\xa0\xa0\x00\xc2\x94\x00\xcd\x04\x00\x00\x01\xa0"), stock.ErrMalformed},
		{"SKU number -1", framedCommands(1, "\x97\x02\xa0\xa0\x00\xc2\x94\x00\x00\xff\x01\xa0"), stock.ErrMalformed},
	} {
		t.Run(c.name, func(t *testing.T) {
			if p, err := DecodeProposal(c.data); !errors.Is(err, c.want) {
				t.Fatalf("%+v, %v, want %v", p, err, c.want)
			}
		})
	}
}

// The msgpack library alone would accept these bodies or allocate without bound.
func TestDecodeIsStricterThanLibrary(t *testing.T) {
	const open = "\x92\x11" // [17, body]
	for _, c := range []struct{ name, elements string }{
		{"-1 into uint64", open + "\x91\xff"}, {"signed form", open + "\x91\xd0\x05"}, {"long form", open + "\x91\xcc\x05"},
		{"nil for a number", open + "\x91\xc0"}, {"nil for the body", open + "\xc0"}, {"an empty body", open + "\x90"},
		{"a map for the body", open + "\x81\xa4Term\x05"}, {"a key twice", open + "\x82\xa4Term\x05\xa4Term\x06"},
		{"a field more", open + "\x92\x05\x05"}, {"a float", open + "\x91\xcb\x40\x14\x00\x00\x00\x00\x00\x00"},
		{"a body and another", open + "\x91\x05\x91\x05"}, {"no body", "\x91\x11"}, {"two bodies", "\x93\x11\x91\x05\x91\x05"},
		{"a 2 GiB array", "\x92\x10\x93\x01\xdd\x7f\xff\xff\xff"}, {"a 4 GiB string", "\x92\x15\x97\xdb\xff\xff\xff\xff"},
		{"a partition above 16 bits", "\x92\x10\x93\x01\x91\xce\x00\x01\x00\x00\x94\x01\x01\x01\x01"},
		{"a partition above 1023", "\x92\x10\x93\x01\x91\xcd\x04\x00\x94\x01\x01\x01\x01"},
		{"a negative partition", "\x92\x10\x93\x01\x91\xff\x94\x01\x01\x01\x01"},
		{"1025 partitions", "\x92\x10\x93\x01\xdc\x04\x01" + strings.Repeat("\x01", 1025) + "\x94\x01\x01\x01\x01"},
		{"a number for a string", "\x92\x15\x97\x01\xa0\x00\xc2\xa0\xc3\xc3"},
		{"deep nesting", open + strings.Repeat("\x91", 200_000) + "\x05"},
	} {
		t.Run(c.name, func(t *testing.T) {
			data := framedCommands(1, c.elements)
			var err error
			spent := formattest.Allocated(func() { _, err = DecodeProposal(data) })
			if !errors.Is(err, stock.ErrMalformed) {
				t.Fatalf("error %v, want ErrMalformed", err)
			}
			if limit := formattest.AllocationBound(data); spent > limit {
				t.Fatalf("%d bytes allocated for %d, bound %d", spent, len(data), limit)
			}
		})
	}
	if _, err := DecodeProposal(framedCommands(1, open+"\x91\x05")); err != nil {
		t.Fatalf("the model of the bad ones: %v", err)
	}
}

var update = flag.Bool("update", false, "rewrite the golden files of the present format version")

// everyCommand covers the commands of a plain sale, every field and every encoding width.
func everyCommand() Proposal {
	meta := func(key string) Meta { return Meta{Caller: "shop", Key: key, Deadline: 1_700_000_005_000} }
	id := stock.OrderID{Issuer: 2, Partition: 1023, SKU: 70_000, Counter: 1 << 40}
	ttl := int64(60_000)
	limit := int64(-1)
	opens := stock.Time(1_700_000_000_000)
	clears := stock.Time(0)
	hot := true
	settings := stock.Settings{RetentionMS: 24 * 3600 * 1000, MaxOpenOrders: 10_000_000, ExpiryBatch: 1024, EvictBatch: 16384}
	retried := meta("k-retried")
	retried.Retry = true
	return Proposal{
		Header: Header{Term: 7, Clock: 1_700_000_000_123, Incarnation: 0xfeedfacecafebeef, Sequence: 300},
		Commands: append([]Command{
			&Init{Epoch: 2, Issuer: 2, Partitions: []stock.Partition{0, 127, 128, 255, 256, 1023}, Settings: settings},
			&OpenTerm{Term: 7},
			&Create{Meta: meta("k-create"), Spec: stock.Spec{
				SKU: "sneaker-42", Stock: stock.MaxStock, Mode: stock.ModeOnPayment, HoldTTLMS: stock.DefaultHoldTTLMS, LimitPerUser: 2, MaxQty: 1,
				OpensAt: opens, ClosesAt: opens + 3_600_000, Hot: true,
			}},
			&Update{Meta: meta("k-update"), SKU: "sneaker-42", Patch: stock.Patch{
				HoldTTLMS: &ttl, LimitPerUser: &limit, OpensAt: &opens, ClosesAt: &clears, Hot: &hot,
			}},
			&Update{Meta: meta("k-empty"), SKU: "sneaker-42"},
			&Adjust{Meta: meta("k-adjust"), SKU: "sneaker-42", Delta: -1000, Reason: "miscounted"},
			&Upsert{Meta: meta("k-count"), SKU: "sneaker-42", Count: &balance.Count{OnHand: 80, SoldSeen: 10, ReturnedSeen: new(int64(3)), At: opens}},
			&Upsert{Meta: meta("k-item"), SKU: "sneaker-42", Stock: new(int64(30)), Patch: stock.Patch{Mode: new(stock.ModeOnOrder), Hot: &hot}},
			&Upsert{Meta: meta("k-raffle"), SKU: "job", Stock: new(int64(1)), Seed: stock.Hash{1, 31: 2}, Patch: stock.Patch{
				Allocation: new(stock.AllocationScore), WindowMS: new(int32(3000)), PublicSource: new("dice"),
				Waves: new(stock.WavesOf(stock.Wave{Name: "near", Relative: true}, stock.Wave{Name: "far", OpensAt: opens, Cap: 5, Incentive: 100})),
			}},
			&Place{Meta: meta("k-entry"), SKU: "job", User: "u", Qty: 1, Options: &PlaceOptions{Score: -7, Wave: "far", Waitlist: true}},
			&SubmitDraw{Meta: meta("k-draw"), SKU: "job", PublicValue: "6"},
			&Freeze{Meta: meta("k-freeze"), SKU: "sneaker-42", Frozen: true},
			&SetSettings{Meta: meta("k-set"), Settings: stock.Settings{RetentionMS: 1, MaxOpenOrders: 128, ExpiryBatch: 65_536, EvictBatch: 1 << 33}},
			&FlushSpan{Index: 1<<64 - 1, Last: math.MaxUint32},
			&FlushSpan{Index: 300, First: 1, Last: 1<<32 - 1},
			&Place{Meta: meta("k-place"), SKU: "sneaker-42", User: "zoë", Qty: 1, ClientRef: "basket-9"},
			&Place{Meta: retried, SKU: strings.Repeat("s", stock.MaxNameBytes), User: "u", Qty: 1 << 40},
			&Place{Meta: Meta{Key: "anonymous"}, SKU: "sneaker-42", User: "u", Qty: -33},
			&Confirm{Meta: meta("k-confirm"), Order: id, PaymentID: "pay-1"},
			&Cancel{Meta: meta("k-cancel"), Order: stock.OrderID{Counter: 1}, Reason: strings.Repeat("r", stock.MaxReasonBytes)},
			&Return{Meta: meta("k-return"), Order: id, Qty: 2, Restock: true},
			&Fence{Meta: meta("k-fence"), SKU: "sneaker-42"},
			&EraseUser{Meta: meta("k-erase"), Partition: 1023, User: "zoë"},
			&Expire{SKU: "sneaker-42"},
			&Delete{Meta: meta("k-delete"), SKU: "sneaker-42", Purge: true},
		}, lineCommands(meta, id)...),
	}
}

// lineCommands covers variants, lines and the steps of a cart.
func lineCommands(meta func(key string) Meta, id stock.OrderID) []Command {
	const until = 1_700_000_000_000
	own, other := stock.Address{SKU: "cap", Number: 70_000}, stock.Address{SKU: "gig", Number: 3}
	seats := []stock.Wanted{{SKU: "gig", AnyOf: []string{"stalls", "B1"}, Qty: 2, Amount: stock.AmountOf(9000)}, {SKU: "gig", Variant: "F12", Ref: "child", Qty: 1}}
	plan := Plan{
		Parts:   []stock.WantedPart{{Address: own, Lines: []stock.Wanted{{SKU: "cap", Qty: 2}}}, {Address: other, Lines: seats}},
		Dropped: []stock.DroppedLine{{SKU: "socks", Variant: "42", Ref: "gift", Code: stock.SoldOut}}, HoldTTLMS: 60_000, MaxHoldMS: 120_000,
	}
	pick := stock.Contents{Lines: []stock.Line{{Address: other, Variant: "B1", Qty: 2, Amount: stock.AmountOf(9000)}}}
	return []Command{
		&Create{Meta: meta("k-seats"), Spec: stock.DefaultSpec("gig"), Variants: []stock.VariantSpec{{Name: "F12", Group: "stalls", Stock: 1}}},
		&Upsert{Meta: meta("k-add"), SKU: "gig", MustExist: true, Variants: []UpsertVariant{
			{Name: "B1", Group: "boxes", Stock: new(int64(4))}, {Name: "F12", Count: &balance.Count{OnHand: 1, At: until}},
		}},
		&Adjust{Meta: meta("k-chair"), SKU: "gig", Variant: "B1", Delta: 1},
		&Place{Meta: meta("k-seat"), SKU: "gig", Variant: "F12", User: "u", Qty: 1},
		&Place{Meta: meta("k-lines"), SKU: "gig", User: "u", Qty: 3, Options: &PlaceOptions{Lines: seats}},
		&Return{Meta: meta("k-line"), Order: id, SKU: "gig", Variant: "B1", Ref: new("")},
		&BeginPlace{Meta: meta("k-cart"), SKU: "cap", User: "zoë", ClientRef: "basket-9", Lines: 1 << 63, Plan: plan},
		&BeginChange{Meta: meta("k-change"), Order: id, Revision: 3, ExpiresAt: until, Plan: Plan{Refusal: &stock.Refusal{SKU: "cap", Code: stock.SoldOut}}},
		&Prepare{To: other, Ask: Ask{Order: id, User: "zoë", Lines: seats}, Seq: 5, Until: until},
		&Decide{Order: id, Seq: 5, Commit: true, Votes: []stock.Vote{{Contents: pick, ClosesAt: until, LatePaymentMS: 30}}},
		&Decide{Order: id, Seq: 7, Refund: stock.RefundSoldOut},
		&Resolve{Status: stock.Status{Order: id, Seq: 6, Until: until, State: stock.StateHeld, Lines: 2}, Part: pick.PartOf(other)},
		&Forget{To: other, Order: id},
		&Done{Order: id, Seq: 6},
	}
}

// markCommands is a proposal with the commands for levels and hashes.
func markCommands() Proposal {
	return Proposal{
		Header: Header{Term: 8, Clock: 1_700_000_000_123, Incarnation: 0xfeedfacecafebeef, Sequence: 301},
		Commands: []Command{
			&RaiseLevel{Level: stock.FirstLevel},
			&HashMark{Index: 1<<64 - 1, Reports: []HashReport{{"n1#1", 1<<64 - 1}, {"n1#300", 0}, {strings.Repeat("n", MaxReplicaBytes), 128}}},
			&HashMark{},
		},
	}
}

// restoredCommands is a proposal with the commands of a restored shard.
func restoredCommands() Proposal {
	return Proposal{
		Header: Header{Term: 9, Clock: 1_700_000_000_124},
		Commands: []Command{
			&RaiseEpoch{Epoch: 2, Issuer: 2, Secret: stock.Hash{7}}, &RaiseEpoch{Epoch: MaxEpoch},
			&Repair{
				Status: stock.Status{Order: stock.OrderID{Issuer: 1, Partition: 9, SKU: 3, Counter: 7}, Seq: 4, State: stock.StateCancelled, Lines: 3},
				Part:   stock.Part{Address: stock.Address{SKU: "cap", Number: 70_000}, Units: []stock.Units{{Qty: 2}}},
			},
			&Freeze{SKU: "cap", Frozen: true, Recovery: true},
			&Reopen{Meta: Meta{Key: "k-reopen"}, Partition: 1023},
		},
	}
}

// Every format version must stay readable.
func TestGoldenProposals(t *testing.T) {
	seen := map[Kind]bool{}
	golden(t, "codec_v1.hex", everyCommand(), seen)
	golden(t, "codec_v1_marks.hex", markCommands(), seen)
	golden(t, "codec_v1_restore.hex", restoredCommands(), seen)
	golden(t, "codec_v1_payments.hex", Proposal{Header: Header{Term: 1}, Commands: paymentCommands()}, seen)
	golden(t, "codec_v1_queue.hex", Proposal{Header: Header{Term: 1}, Commands: queueCommands()}, seen)
	for k, traits := range Kinds() {
		if _, command := traits.New().(Command); command && !seen[k] {
			t.Errorf("%v is in no golden file; add it to everyCommand", k)
		}
	}
}

// golden compares a proposal with a golden file and records its command kinds.
func golden(t *testing.T, name string, want Proposal, seen map[Kind]bool) {
	t.Helper()
	path := filepath.Join("testdata", name)
	now := sealed(t, want)
	golden := goldenBytes(t, path, now)
	p, err := DecodeProposal(golden)
	if err != nil || !reflect.DeepEqual(p, want) {
		t.Fatalf("decoded %+v, %v", p, err)
	}
	for _, c := range p.Commands {
		seen[c.Kind()] = true
	}
}

// goldenBytes returns the bytes of a golden file, and fails unless they equal now.
func goldenBytes(t *testing.T, path string, now []byte) []byte {
	t.Helper()
	if *update {
		if err := os.WriteFile(path, hexLines(now), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	golden, err := hex.DecodeString(strings.Join(strings.Fields(string(text)), ""))
	if err != nil {
		t.Fatal(err)
	}
	formattest.MustBytes(t, path, now, golden)
	return golden
}

func hexLines(b []byte) []byte {
	var out bytes.Buffer
	for len(b) > 0 {
		n := min(32, len(b))
		out.WriteString(hex.EncodeToString(b[:n]) + "\n")
		b = b[n:]
	}
	return out.Bytes()
}
