package ledger

import (
	"bytes"
	"errors"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/vmihailenco/msgpack/v5"
	"github.com/vmihailenco/msgpack/v5/msgpcode"
	"pgregory.net/rapid"

	"holdfast/stock"
	"holdfast/stock/internal/formattest"
)

// everyRequest holds each kind of request; the commands are those of the proposals' golden file.
func everyRequest() (rs []Request) {
	for _, c := range everyCommand().Commands {
		if TraitsOf(c).Class != Leader {
			rs = append(rs, c)
		}
	}
	id := stock.OrderID{Issuer: 2, Partition: 1023, SKU: 70_000, Counter: 1 << 40}
	return append(rs, &GetOrder{Order: id, Caller: "shop"}, &GetOutcome{SKU: "sneaker-42", Caller: "shop", Key: "k"}, &GetSKU{SKU: "sneaker-42"})
}

// everyOutcome fills each field and every form an outcome can have.
func everyOutcome() (outs []stock.Outcome) {
	outs = append(outs, stock.Outcome{Code: stock.SoldOut})
	var full stock.Outcome
	fill(reflect.ValueOf(&full).Elem(), new(int64))
	full.Code, full.Result = stock.InvalidState, stock.Unchanged
	return append(outs, full, stock.Outcome{Code: stock.OK, Order: full.Order}, stock.Outcome{Code: stock.Internal, SKU: full.SKU}, stock.Outcome{Code: stock.Overloaded, Detail: full.Detail})
}

// fill gives every field a distinct value, to expose omitted or swapped fields.
func fill(v reflect.Value, last *int64) {
	*last++
	switch v.Kind() {
	case reflect.Struct:
		for i := range v.NumField() {
			// These two fields never leave their node.
			if name := v.Type().Field(i).Name; name != "Refused" && name != "Resent" {
				fill(v.Field(i), last)
			}
		}
		MakeValid(v.Addr().Interface())
	case reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		fill(v.Elem(), last)
	case reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), 2, 2))
		fill(v.Index(0), last)
		fill(v.Index(1), last)
	case reflect.Array:
		fill(v.Index(0), last)
	case reflect.String:
		v.SetString(strings.Repeat("x", int(*last%40)) + "é")
	case reflect.Bool:
		v.SetBool(true)
	case reflect.Int32, reflect.Int:
		v.SetInt(-*last)
	case reflect.Int64:
		v.SetInt(-1 << (*last % 60))
	case reflect.Uint8:
		v.SetUint(uint64(*last % 128))
	default:
		v.SetUint(uint64(*last))
	}
}

func wireMessage(t testing.TB, rs []Request, outs []stock.Outcome) []byte {
	t.Helper()
	c := stock.NewEncoder(nil)
	c.Array(len(rs) + len(outs))
	CodeRequests(c, rs)
	for i := range outs {
		c.Outcome(&outs[i])
	}
	if err := c.End(); err != nil {
		t.Fatal(err)
	}
	return c.Bytes()
}

func readWire(message []byte, requests int) (rs []Request, outs []stock.Outcome, err error) {
	c := stock.NewDecoder(message)
	n := c.Len(0, len(message))
	rs = make([]Request, min(n, requests))
	CodeRequests(c, rs)
	outs = make([]stock.Outcome, n-len(rs))
	for i := range outs {
		c.Outcome(&outs[i])
	}
	return rs, outs, c.End()
}

func appendCommand(b []byte, cmd Command) ([]byte, error) {
	c := stock.NewEncoder(b)
	cmd.fields(c)
	return c.Bytes(), c.End()
}

func TestGoldenWire(t *testing.T) {
	path := filepath.Join("testdata", "wire_v1.hex")
	now := wireMessage(t, everyRequest(), everyOutcome())
	golden := goldenBytes(t, path, now)
	rs, outs, err := readWire(golden, len(everyRequest()))
	if err != nil || !reflect.DeepEqual(rs, everyRequest()) || !reflect.DeepEqual(outs, everyOutcome()) {
		t.Fatalf("read %+v, %+v, %v", rs, outs, err)
	}
	var loose []any
	d := msgpack.NewDecoder(bytes.NewReader(golden))
	if err := d.Decode(&loose); err != nil || len(loose) != len(rs)+len(outs) || d.Buffered().(*bytes.Reader).Len() != 0 {
		t.Errorf("the library read %d values, %v", len(loose), err)
	}
}

func TestWireRoundTrip(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		request := drawRequest(t)
		full := everyOutcome()[rapid.IntRange(0, 4).Draw(t, "outcome")]
		full.Code = stock.Code(rapid.IntRange(int(stock.OK), int(stock.MaxCode)).Draw(t, "code"))
		b, err := AppendRequest([]byte{msgpcode.FixedArrayLow | 2}, request)
		if err != nil {
			t.Fatal(err)
		}
		c := stock.NewEncoder(b)
		c.Outcome(&full)
		if c.Err() != nil {
			t.Fatal(c.Err())
		}
		rs, outs, err := readWire(c.Bytes(), 1)
		if err != nil || !reflect.DeepEqual(rs[0], request) || !reflect.DeepEqual(outs[0], full) {
			t.Fatalf("%+v and %+v came back as %+v, %+v, %v", request, full, rs, outs, err)
		}
	})
}

func drawRequest(t *rapid.T) Request {
	for {
		if r := drawCommand(t); TraitsOf(r).Class != Leader {
			return r
		}
		switch rapid.IntRange(0, 3).Draw(t, "query") {
		case 0:
			return &GetOrder{Order: drawOrderID(t)}
		case 1:
			return &GetOutcome{
				Refusals: rapid.Bool().Draw(t, "refusals"),
				SKU:      drawText(t, "sku", stock.MaxNameBytes), Caller: drawText(t, "caller", stock.MaxNameBytes), Key: drawText(t, "key", stock.MaxKeyBytes),
			}
		case 2:
			return &GetSKU{SKU: drawText(t, "sku", stock.MaxNameBytes)}
		}
	}
}

// A field beyond its limit is an encoding error, and AppendRequest then appends nothing.
func TestEncoderEnforcesDecoderLimits(t *testing.T) {
	long := strings.Repeat("x", stock.MaxReasonBytes+1)
	before := []byte{1, 2, 3}
	for _, r := range []Request{
		&Place{SKU: long}, &GetSKU{SKU: long}, &GetOutcome{Key: long}, &GetOrder{Order: stock.OrderID{Partition: stock.Partitions}}, &Update{SKU: long},
	} {
		if b, err := AppendRequest(before, r); !errors.Is(err, stock.ErrMalformed) || !bytes.Equal(b, before) {
			t.Errorf("%T: %x, %v", r, b, err)
		}
	}
	for i, o := range []stock.Outcome{
		{}, {Code: stock.MaxCode + 1}, {Code: stock.OK, Order: &stock.Order{User: long}}, {Code: stock.OK, SKU: &stock.SKU{Spec: stock.Spec{SKU: long}}},
		{Code: stock.OK, Detail: &stock.Detail{Reason: long}}, {Code: stock.OK, Detail: &stock.Detail{Differs: make([]string, stock.MaxDiffers+1)}},
	} {
		c := stock.NewEncoder(nil)
		c.Outcome(&o)
		if !errors.Is(c.End(), stock.ErrMalformed) {
			t.Errorf("outcome %d: %v", i, c.End())
		}
	}
	for name, c := range map[string]Command{"expire": &Expire{SKU: "s"}, "open": &OpenTerm{Term: 1}} {
		b, _ := appendCommand([]byte{msgpcode.FixedArrayLow | 1}, c)
		if _, _, err := readWire(b, 1); !errors.Is(err, stock.ErrUnknownCommand) {
			t.Errorf("%s was read as a request: %v", name, err)
		}
	}
}

// FuzzWire decodes arbitrary bytes. Allocation must be bounded, and accepted input must encode to
// the same bytes.
func FuzzWire(f *testing.F) {
	golden := wireMessage(f, everyRequest(), everyOutcome())
	f.Add(golden, uint8(len(everyRequest())))
	f.Add(wireMessage(f, paymentRequests(), paymentOutcomes()), uint8(len(paymentRequests())))
	f.Add(wireMessage(f, queueRequests(), queueOutcomes()), uint8(len(queueRequests())))
	for _, r := range everyRequest() {
		f.Add(wireMessage(f, []Request{r}, nil), uint8(1))
	}
	for _, o := range everyOutcome() {
		f.Add(wireMessage(f, nil, []stock.Outcome{o}), uint8(0))
	}
	f.Fuzz(func(t *testing.T, message []byte, requests uint8) {
		var rs []Request
		var outs []stock.Outcome
		var err error
		spent := formattest.Allocated(func() { rs, outs, err = readWire(message, int(requests)) })
		if limit := formattest.AllocationBound(message) + 512*uint64(len(message)); spent > limit {
			t.Fatalf("%d bytes allocated for %d", spent, len(message))
		}
		if err == nil {
			formattest.MustBytes(t, rs, wireMessage(t, rs, outs), message)
		} else if !errors.Is(err, stock.ErrMalformed) && !errors.Is(err, stock.ErrUnknownCommand) {
			t.Fatalf("an error of neither kind: %v", err)
		}
	})
}

func drawCommand(t *rapid.T) Command {
	if rapid.Bool().Draw(t, "order command") {
		return drawOrderCommand(t)
	}
	return drawAdminCommand(t)
}

func drawOrderCommand(t *rapid.T) Command {
	switch rapid.SampledFrom([]Kind{KindPlace, KindConfirm, KindCancel, KindReturn, KindFence, KindExpire}).Draw(t, "kind") {
	case KindPlace:
		return &Place{
			Meta: drawMeta(t), SKU: drawText(t, "sku", stock.MaxNameBytes), User: drawText(t, "user", stock.MaxUserBytes),
			Qty: rapid.Int64().Draw(t, "qty"), ClientRef: drawText(t, "client ref", stock.MaxClientRefBytes),
			Amount: stock.Amount(rapid.Uint64Range(0, stock.MaxAmount+1).Draw(t, "amount")),
		}
	case KindConfirm:
		return &Confirm{Meta: drawMeta(t), Order: drawOrderID(t), PaymentID: drawText(t, "payment", stock.MaxPaymentIDBytes)}
	case KindCancel:
		return &Cancel{Meta: drawMeta(t), Order: drawOrderID(t), Reason: drawText(t, "reason", stock.MaxReasonBytes)}
	case KindReturn:
		return &Return{
			Meta: drawMeta(t), Order: drawOrderID(t), Qty: rapid.Int64().Draw(t, "qty"), Restock: rapid.Bool().Draw(t, "restock"),
		}
	case KindFence:
		return &Fence{Meta: drawMeta(t), SKU: drawText(t, "sku", stock.MaxNameBytes)}
	}
	return &Expire{SKU: drawText(t, "sku", stock.MaxNameBytes)}
}

func drawAdminCommand(t *rapid.T) Command {
	sku := func() string { return drawText(t, "sku", stock.MaxNameBytes) }
	kinds := []Kind{
		KindInit, KindOpenTerm, KindCreate, KindUpdate, KindAdjust, KindFreeze, KindSettings, KindFlushSpan, KindRaiseLevel, KindHashMark,
		KindRaiseEpoch,
	}
	kind := rapid.SampledFrom(kinds).Draw(t, "kind")
	switch kind {
	case KindInit:
		return &Init{
			Epoch:      rapid.Uint16().Draw(t, "epoch"),
			Issuer:     drawIssuer(t),
			Partitions: rapid.SliceOfN(rapid.Map(rapid.Uint16Range(0, stock.Partitions-1), asPartition), 0, stock.Partitions).Draw(t, "partitions"),
			Settings:   drawSettings(t),
		}
	case KindOpenTerm:
		return &OpenTerm{Term: rapid.Uint64().Draw(t, "term")}
	case KindCreate:
		return &Create{Meta: drawMeta(t), Spec: drawSpec(t)}
	case KindUpdate:
		return &Update{Meta: drawMeta(t), SKU: sku(), Patch: drawPatch(t)}
	case KindAdjust:
		return &Adjust{
			Meta: drawMeta(t), SKU: sku(), Delta: rapid.Int64().Draw(t, "delta"), Reason: drawText(t, "reason", stock.MaxReasonBytes),
		}
	case KindFreeze:
		return &Freeze{Meta: drawMeta(t), SKU: sku(), Frozen: rapid.Bool().Draw(t, "frozen")}
	case KindSettings:
		return &SetSettings{Meta: drawMeta(t), Settings: drawSettings(t)}
	case KindFlushSpan:
		return &FlushSpan{Index: rapid.Uint64().Draw(t, "index"), First: rapid.Uint32().Draw(t, "first"), Last: rapid.Uint32().Draw(t, "last")}
	}
	return drawLaterCommand(t, kind)
}

func drawLaterCommand(t *rapid.T, kind Kind) Command {
	switch kind {
	case KindRaiseLevel:
		return &RaiseLevel{Level: rapid.Uint16Range(0, stock.Level).Draw(t, "level")}
	case KindRaiseEpoch:
		return &RaiseEpoch{Epoch: rapid.Uint16Range(0, MaxEpoch).Draw(t, "epoch"), Issuer: drawIssuer(t)}
	}
	names := rapid.SliceOfNDistinct(rapid.StringN(1, -1, MaxReplicaBytes), 0, MaxHashReports, rapid.ID[string]).Draw(t, "replicas")
	slices.Sort(names)
	c := &HashMark{Index: rapid.Uint64().Draw(t, "index"), Reports: make([]HashReport, len(names))}
	for i, name := range names {
		c.Reports[i] = HashReport{name, rapid.Uint64().Draw(t, "hash")}
	}
	return c
}

func asPartition(n uint16) stock.Partition { return stock.Partition(n) }

func drawText(t *rapid.T, name string, maxBytes int) string {
	return rapid.StringN(0, -1, maxBytes).Draw(t, name)
}

func drawTime(t *rapid.T, name string) stock.Time { return stock.Time(rapid.Int64().Draw(t, name)) }

func drawMeta(t *rapid.T) Meta {
	return Meta{
		Caller: drawText(t, "caller", stock.MaxNameBytes), Key: drawText(t, "key", stock.MaxKeyBytes),
		Deadline: drawTime(t, "deadline"), Retry: rapid.Bool().Draw(t, "retry"),
	}
}

func drawSpec(t *rapid.T) stock.Spec {
	return stock.Spec{
		SKU: drawText(t, "sku", stock.MaxNameBytes), Stock: rapid.Int64().Draw(t, "stock"), Mode: stock.Mode(rapid.Uint8().Draw(t, "mode")),
		HoldTTLMS: rapid.Int64().Draw(t, "ttl"), LimitPerUser: rapid.Int64().Draw(t, "limit"), MaxQty: rapid.Int64().Draw(t, "max qty"),
		OpensAt: drawTime(t, "opens"), ClosesAt: drawTime(t, "closes"), Hot: rapid.Bool().Draw(t, "hot"),
	}
}

func drawPatch(t *rapid.T) stock.Patch {
	number := rapid.Ptr(rapid.Int64(), true)
	moment := rapid.Ptr(rapid.Map(rapid.Int64(), func(n int64) stock.Time { return stock.Time(n) }), true)
	return stock.Patch{
		HoldTTLMS: number.Draw(t, "ttl"), LimitPerUser: number.Draw(t, "limit"), MaxQty: number.Draw(t, "max qty"),
		OpensAt: moment.Draw(t, "opens"), ClosesAt: moment.Draw(t, "closes"), Hot: rapid.Ptr(rapid.Bool(), true).Draw(t, "hot"),
	}
}

func drawSettings(t *rapid.T) stock.Settings {
	return stock.Settings{
		RetentionMS: rapid.Int64().Draw(t, "retention"), MaxOpenOrders: rapid.Int64().Draw(t, "max open"),
		ExpiryBatch: rapid.Int64().Draw(t, "expiry batch"), EvictBatch: rapid.Int64().Draw(t, "evict batch"),
	}
}

func drawHeader(t *rapid.T) Header {
	return Header{
		Term: rapid.Uint64().Draw(t, "term"), Clock: drawTime(t, "clock"),
		Incarnation: rapid.Uint64().Draw(t, "incarnation"), Sequence: rapid.Uint64().Draw(t, "sequence"),
	}
}

// FuzzOrderCommandBytes checks that Codec and the msgpack library agree in both directions.
func FuzzOrderCommandBytes(f *testing.F) {
	f.Add(uint8(KindPlace), "shop", "key", int64(1<<40), true, "sku", "user", int64(-1), uint64(1)<<52|uint64(1023)<<32|9, uint64(1<<63))
	for k := KindPlace; k <= KindExpire; k++ {
		f.Add(uint8(k), "", "0123456789abcdef0123456789abcdef", int64(-1<<40), false, "é", "", int64(1<<33), uint64(1<<31), uint64(300))
	}
	f.Fuzz(func(t *testing.T, kind uint8, caller, key string, deadline int64, retry bool, sku, text string, qty int64, place, counter uint64) {
		meta := Meta{Caller: caller, Key: key, Deadline: stock.Time(deadline), Retry: retry}
		id := stock.OrderID{Issuer: stock.Issuer(place >> 42), Partition: stock.Partition(place >> 32 & 1023), SKU: uint32(place), Counter: counter}
		c, values := commandAndValues(Kind(kind), meta, sku, text, qty, id)
		got, err := appendCommand(nil, c)
		if errors.Is(err, stock.ErrMalformed) {
			return // a text beyond its bound
		}
		if err != nil {
			t.Fatal(err)
		}
		formattest.MustBytes(t, values, got, formattest.LibraryBytes(t, func(e *msgpack.Encoder) error { return e.Encode(values) }))
		d := msgpack.NewDecoder(bytes.NewReader(got))
		d.UseLooseInterfaceDecoding(true)
		back, err := d.DecodeInterfaceLoose()
		if err != nil || d.Buffered().(*bytes.Reader).Len() != 0 || !reflect.DeepEqual(loose(back), loose(values)) {
			t.Fatalf("the library read %v, %v, want %v", back, err, values)
		}
	})
}

// commandAndValues returns an order command and the same as a list of plain values.
func commandAndValues(k Kind, m Meta, sku, text string, qty int64, id stock.OrderID) (Command, []any) {
	values := []any{uint64(k), m.Caller, m.Key, int64(m.Deadline), m.Retry}
	order := []any{uint64(id.Issuer), uint64(id.Partition), uint64(id.SKU), id.Counter}
	switch k {
	case KindPlace:
		return &Place{Meta: m, SKU: sku, Variant: sku, User: text, Qty: qty, ClientRef: text}, append(values, sku, sku, text, qty, text, int64(0), int64(0), nil, nil)
	case KindConfirm:
		return &Confirm{Meta: m, Order: id, PaymentID: text, Revision: qty}, append(values, order, text, qty, int64(0))
	case KindCancel:
		return &Cancel{Meta: m, Order: id, Reason: text}, append(values, order, text)
	case KindReturn:
		return &Return{Meta: m, Order: id, SKU: sku, Variant: sku, Ref: &text, Qty: qty, Restock: m.Retry}, append(values, order, sku, sku, text, qty, m.Retry)
	case KindFence:
		return &Fence{Meta: m, SKU: sku}, append(values, sku)
	}
	return &Expire{SKU: sku}, []any{uint64(KindExpire), sku}
}

// loose returns v with numbers that fit as int64: msgpack does not tell signed from unsigned.
func loose(v any) any {
	switch v := v.(type) {
	case []any:
		out := make([]any, len(v))
		for i := range v {
			out[i] = loose(v[i])
		}
		return out
	case uint64:
		if v < 1<<63 {
			return int64(v)
		}
	}
	return v
}

// FuzzDecodeProposal decodes arbitrary bytes, with and without a valid frame. Allocation must be
// bounded, and accepted input must encode to the same bytes.
func FuzzDecodeProposal(f *testing.F) {
	golden := sealed(f, everyCommand())
	f.Add(golden)
	f.Add(golden[payloadAt:])
	for _, c := range slices.Concat(everyCommand().Commands, markCommands().Commands, paymentCommands(), queueCommands()) {
		f.Add(sealed(f, Proposal{Header: Header{Term: 1}, Commands: []Command{c, c}})[payloadAt:])
	}
	f.Add(framedCommands(1, "\x92\x10\x93\x01\xdd\x7f\xff\xff\xff")[payloadAt:])
	f.Fuzz(func(t *testing.T, in []byte) {
		for _, data := range [][]byte{in, framed(in)} {
			var p Proposal
			var err error
			spent := formattest.Allocated(func() { p, err = DecodeProposal(data) })
			if limit := formattest.AllocationBound(data); spent > limit {
				t.Fatalf("%d bytes allocated for %d, bound %d", spent, len(data), limit)
			}
			if err == nil {
				formattest.MustBytes(t, p, sealed(t, p), data)
			} else if !errors.Is(err, stock.ErrMalformed) && !errors.Is(err, stock.ErrUnknownCommand) {
				t.Fatalf("an error of neither kind: %v", err)
			}
			if h, _, peekErr := PeekHeader(data); err == nil && (peekErr != nil || h != p.Header) {
				t.Fatalf("peeked %+v, %v, decoded %+v", h, peekErr, p.Header)
			}
		}
	})
}

func drawIssuer(t *rapid.T) stock.Issuer {
	return stock.Issuer(rapid.Uint32Range(0, uint32(stock.MaxIssuer)).Draw(t, "issuer"))
}

func drawOrderID(t *rapid.T) stock.OrderID {
	return stock.OrderID{
		Issuer:    drawIssuer(t),
		Partition: stock.Partition(rapid.Uint16Range(0, stock.Partitions-1).Draw(t, "partition")),
		SKU:       rapid.Uint32().Draw(t, "sku number"),
		Counter:   rapid.Uint64().Draw(t, "counter"),
	}
}
