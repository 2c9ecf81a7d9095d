package api

import (
	"bytes"
	"encoding/json"
	"math"
	"reflect"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"holdfast/stock"
	"holdfast/stock/ledger"
)

func TestValidOrdersDecode(t *testing.T) {
	for _, row := range []struct {
		body string
		want orderBody
	}{
		{`{"sku":"shoe","user":"ann"}`, orderBody{Place: ledger.Place{SKU: "shoe", User: "ann", Qty: 1}}},
		{" \t\r\n{ \"user\" : \"ann\" ,\n\"sku\":\"shoe\" } \n", orderBody{Place: ledger.Place{SKU: "shoe", User: "ann", Qty: 1}}},
		{`{"sku":"shoe","user":"ann","qty":7,"client_ref":"x"}`, orderBody{Place: ledger.Place{SKU: "shoe", User: "ann", Qty: 7, ClientRef: "x"}}},
		{`{"sku":"shoe","user":"ann","qty":9223372036854775807,"client_ref":""}`, orderBody{Place: ledger.Place{SKU: "shoe", User: "ann", Qty: math.MaxInt64}}},
		{`{"\u0073ku":"\"\\\/ \u00e9\ud83d\ude00","user":"é😀"}`, orderBody{Place: ledger.Place{SKU: `"\/ é😀`, User: "é😀", Qty: 1}}},
		{`{"sku":" ","user":"` + long(255) + `"}`, orderBody{Place: ledger.Place{SKU: " ", User: long(255), Qty: 1}}},
		{`{"sku":"\uFFFD","user":"...", "client_ref":"a/b"}`, orderBody{Place: ledger.Place{SKU: "\uFFFD", User: "...", Qty: 1, ClientRef: "a/b"}}},
	} {
		var got orderBody
		if p := decodeOrder([]byte(row.body), &got); p != nil || !reflect.DeepEqual(got, row.want) {
			t.Errorf("%s: %+v, %+v", row.body, got, p)
		}
	}
}

func TestScanIntegers(t *testing.T) {
	for _, row := range []struct {
		text string
		n    int64
		fits bool
	}{
		{"0", 0, true}, {"-0", 0, true}, {"10", 10, true}, {"-7", -7, true},
		{"9223372036854775807", 9223372036854775807, true}, {"9223372036854775808", 0, false}, {"9223372036854775809", 0, false},
		{"-9223372036854775808", -9223372036854775808, true}, {"-9223372036854775809", 0, false}, {"92233720368547758070", 0, false},
	} {
		s := scanner{b: []byte(row.text)}
		n, fits, p := s.integer("n")
		if p != nil || fits != row.fits || (fits && n != row.n) || s.i != len(row.text) {
			t.Errorf("%s: %d %v %v", row.text, n, fits, p)
		}
	}
}

func TestTimeParsingIsStrict(t *testing.T) {
	for text, want := range map[string]stock.Time{
		"2026-11-11T12:00:00Z":           stock.TimeOf(noon),
		"2026-11-11T12:00:00.5Z":         stock.TimeOf(noon) + 500,
		"2026-11-11T12:00:00.05Z":        stock.TimeOf(noon) + 50,
		"2026-11-11T12:00:00.005Z":       stock.TimeOf(noon) + 5,
		"2026-11-11T20:00:00.000+08:00":  stock.TimeOf(noon),
		"2026-11-11T06:30:00-05:30":      stock.TimeOf(noon),
		"1970-01-01T00:00:00.001Z":       1,
		"9999-12-31T23:59:59.999Z":       253402300799999,
		"2026-11-11T12:00:00.0000Z":      0,
		"2026-11-11T12:00:00":            0,
		"2026-11-11t12:00:00Z":           0,
		"2026-11-11T12:00:60Z":           0,
		"2026-11-11T12:00:00+25:00":      0,
		"2026-11-11T12:00:00+24:00":      0,
		"2026-11-11T12:00:00+10:60":      0,
		"2026-11-11T12:00:00+23:59":      stock.TimeOf(noon.Add(-23*time.Hour - 59*time.Minute)),
		"2026-11-11T2:00:00Z":            0,
		"2026-11-11T12:00:00+0100":       0,
		"1970-01-01T00:00:00Z":           0,
		"1969-12-31T23:59:59Z":           0,
		"10000-01-01T00:00:00Z":          0,
		"":                               0,
		"2026-11-11T12:00:00.Z":          0,
		"2026-11-11T12:00:00Z ":          0,
		"2026-11-11T12:00:00.123+00:00Z": 0,
		"2026-11-11T12:00:00,1234Z":      0,
		"2026-11-11T2:00:00.12344Z":      0,
		"2026-11-11T2:00:00,12344Z":      0,
	} {
		got, ok := parseTime(text)
		if ok != (want != 0) || got != want {
			t.Errorf("%q: %d %v, want %d", text, got, ok, want)
		}
		if ok {
			b := appendTime(nil, got)
			if again, _ := parseTime(string(b[1 : len(b)-1])); again != got || len(b) != len(`"2026-11-11T12:00:00.000Z"`) {
				t.Errorf("%s is shown as %s", text, b)
			}
		}
	}
}

func BenchmarkDecodeOrder(b *testing.B) {
	body := []byte(`{"sku":"shoe-42-black","user":"user-000123","qty":1,"client_ref":"basket-9"}`)
	b.Run("by=scanner", func(b *testing.B) {
		b.ReportAllocs()
		for b.Loop() {
			var o orderBody
			if p := decodeOrder(body, &o); p != nil {
				b.Fatal(p)
			}
		}
	})
	b.Run("by=encoding_json", func(b *testing.B) {
		b.ReportAllocs()
		for b.Loop() {
			var o struct {
				SKU       *string `json:"sku"`
				User      *string `json:"user"`
				Qty       *int64  `json:"qty"`
				ClientRef *string `json:"client_ref"`
			}
			d := json.NewDecoder(bytes.NewReader(body))
			d.DisallowUnknownFields()
			if err := d.Decode(&o); err != nil {
				b.Fatal(err)
			}
		}
	})
}

func BenchmarkEncodeOrder(b *testing.B) {
	now := stock.TimeOf(noon)
	o := &stock.Order{
		ID: stock.OrderID{Partition: 7, SKU: 3, Counter: 123456}, SKU: "shoe-42-black", User: "user-000123", Qty: 1,
		State: stock.StateHeld, Mode: stock.ModeHold, CreatedAt: now, UpdatedAt: now, ExpiresAt: now + 600_000, Version: 99,
	}
	b.Run("by=append", func(b *testing.B) {
		b.ReportAllocs()
		var buf []byte
		for b.Loop() {
			buf = appendOrder(buf[:0], o)
		}
	})
	b.Run("by=encoding_json", func(b *testing.B) {
		b.ReportAllocs()
		var buf bytes.Buffer
		encoder := json.NewEncoder(&buf)
		for b.Loop() {
			buf.Reset()
			err := encoder.Encode(&struct {
				ID, SKU, User, State, Mode      string
				Qty                             int64
				ExpiresAt, CreatedAt, UpdatedAt time.Time
				Version                         uint64
			}{
				o.ID.String(), o.SKU, o.User, o.State.String(), o.Mode.String(), o.Qty,
				o.ExpiresAt.Std(), o.CreatedAt.Std(), o.UpdatedAt.Std(), o.Version,
			})
			if err != nil {
				b.Fatal(err)
			}
		}
	})
}

func BenchmarkAppendTime(b *testing.B) {
	var buf []byte
	b.Run("by=parts", func(b *testing.B) {
		for b.Loop() {
			buf = appendTime(buf[:0], stock.TimeOf(noon))
		}
	})
	b.Run("by=layout", func(b *testing.B) {
		for b.Loop() {
			buf = noon.AppendFormat(buf[:0], "2006-01-02T15:04:05.000Z")
		}
	})
}

func TestTimesAreShownLikePackageTime(t *testing.T) {
	for at := stock.Time(1); at < stock.MaxTime; at += 123_456_789_013 {
		if got, want := appendTime(nil, at), at.Std().Format(`"2006-01-02T15:04:05.000Z"`); string(got) != want {
			t.Fatalf("%s, want %s", got, want)
		}
	}
}

// A time outside the range of RFC 3339 is clamped, so that it cannot break a listing.
func TestStoredTimesAreAlwaysShown(t *testing.T) {
	for at, want := range map[stock.Time]string{
		stock.MaxTime: `"9999-12-31T23:59:59.999Z"`, stock.MaxTime + 1: `"9999-12-31T23:59:59.999Z"`, 1<<63 - 1: `"9999-12-31T23:59:59.999Z"`,
		-1 << 63: `"0000-01-01T00:00:00.000Z"`,
	} {
		got := appendTime(nil, at)
		var parsed time.Time
		if err := json.Unmarshal(got, &parsed); err != nil || string(got) != want {
			t.Errorf("%d is shown as %s: %v", at, got, err)
		}
	}
}

// agree checks that the decoder and the reference report the same error.
func agree(t *testing.T, body []byte, p *problem, want *refError) {
	t.Helper()
	if p == nil || want == nil {
		if p != nil || want != nil {
			t.Fatalf("%q: decoder: %+v, reference: %+v", body, problemText(p), want)
		}
		return
	}
	out := appendProblem(nil, p, long(128))
	var m struct{ Code, Field string }
	if err := json.Unmarshal(out, &m); err != nil || len(out) > maxProblemBytes {
		t.Fatalf("%q: a problem of %d bytes: %v %s", body, len(out), err, out)
	}
	if status := problemTypeOf(p.code).status; status != 400 && status != 413 {
		t.Fatalf("%q: status %d", body, status)
	}
	if !utf8.ValidString(want.field) {
		return // they render a lone surrogate differently
	}
	if m.Code != want.code || m.Field != truncate(want.field, maxFieldBytes) {
		t.Fatalf("%q: decoder: %s %q, reference: %+v", body, m.Code, m.Field, want)
	}
}

func problemText(p *problem) string {
	if p == nil {
		return "nothing"
	}
	return string(appendProblem(nil, p, ""))
}

func seedBodies(f *testing.F, add func(c badCase)) {
	for _, c := range handlerCases() {
		if len(c.body) < 4096 {
			add(c)
		}
	}
}

// The decoder and the reference agree on the values or on the first error.
func FuzzOrderBody(f *testing.F) {
	seedBodies(f, func(c badCase) { f.Add([]byte(c.body)) })
	f.Add([]byte(`{"\u0073ku":"\"\\\/ \u00e9\ud83d\ude00\b\f\n","user":"é😀","qty":12,"client_ref":"\ufffd"}`))
	f.Add([]byte(`{"sku":"s","user":"u","ticket":"t\n"}`))
	for _, lines := range []string{
		`[{"sku":"b","qty":2,"ticket":"t"},{"sku":"a","optional":true},{"sku":"c"}]`, `[{"sku":"a","optional":true}]`,
		`[]`, `null`, `[7]`, `[{}]`, `[{"sku":"."}]`, `[{"sku":"a","qty":0}]`, `[{"sku":"a"},]`, `[{"sku":"a"}],"qty":1`,
	} {
		f.Add([]byte(`{"user":"u","lines":` + lines + `}`))
	}
	for _, options := range []string{
		`"score":-2147483648,"wave":"a-1_","waitlist":true`, `"score":0,"waitlist":false`, `"score":2147483648`,
		`"wave":""`, `"wave":"A","qty":0`, `"waitlist":1`,
		`"variant":"v"`, `"variant":""`, `"any_of":["a","b"],"ref":"r","wave":"w"`, `"any_of":[]`, `"any_of":["."]`, `"ref":""`, `"any_of":["a"],"variant":"v"`,
		`"amount":0`, `"amount":-0`, `"amount":-1`, `"amount":1000000000000000`, `"amount":1000000000000001`,
	} {
		f.Add([]byte(`{"sku":"s","user":"u",` + options + `}`))
		f.Add([]byte(`{"lines":[{"sku":"s"}],"user":"u",` + options + `}`))
		f.Add([]byte(`{"user":"u","lines":[{"sku":"s",` + options + `}]}`))
	}
	for _, price := range []string{`"unit_price":5,"shop":"a","tags":["b"]`, `"unit_price":-1`, `"unit_price":5,"amount":5`, `"tags":[""]`, `"ref":"r"`} {
		for _, rest := range []string{`"codes":["","\n"],"exclude":["p"],"expected_total":0`, `"codes":[7]`, `"exclude":[""]`, `"score":1`} {
			f.Add([]byte(`{"user":"u","sku":"s",` + price + `,` + rest + `}`))
			f.Add([]byte(`{"user":"u","lines":[{"sku":"s",` + price + `}],` + rest + `}`))
		}
	}
	f.Add([]byte(` { "qty" : 1 , "user":"u" , "sku":"s" } `))
	f.Fuzz(func(t *testing.T, body []byte) {
		want, v := refOrder(body)
		var got orderBody
		p := decodeOrder(body, &got)
		agree(t, body, p, v)
		if p == nil && (!reflect.DeepEqual(got, want) || !json.Valid(body)) {
			t.Fatalf("%q: %+v, want %+v", body, got, want)
		}
	})
}

func FuzzBatchBody(f *testing.F) {
	seedBodies(f, func(c badCase) {
		if c.call == postBatch {
			f.Add([]byte(c.body))
		}
	})
	f.Add([]byte(`{"orders":[{"key":"a","sku":"s","user":"u"},{"key":"b","sku":"s","user":"u","qty":0},{"key":"","sku":"","user":""}]}`))
	for _, step := range saleSteps {
		f.Add([]byte(batchOf(itemOf(step.op, someID, "k", step.body), capItem)))
	}
	f.Fuzz(checkBatch)
}

func checkBatch(t *testing.T, body []byte) {
	want, bads, v := refBatch(body, 3)
	items, p := decodeBatch(body, 3)
	if p != nil && v != nil && strings.HasPrefix(p.details().Reason, "the item at") && !json.Valid(body) {
		return // The reference cannot find op or lines in invalid JSON.
	}
	agree(t, body, p, v)
	if p != nil {
		return
	}
	if len(items) != len(want) || !json.Valid(body) {
		t.Fatalf("%q: %d orders, want %d", body, len(items), len(want))
	}
	for i := range items {
		if bads[i] == refOp {
			if items[i].call == nil && items[i].rejection == nil {
				t.Fatalf("%q: item %d became an order", body, i)
			}
			continue
		}
		agree(t, body, items[i].rejection, bads[i])
		if items[i].rejection == nil && !reflect.DeepEqual(items[i].orderBody, want[i]) {
			t.Fatalf("%q order %d: %+v, want %+v", body, i, items[i], want[i])
		}
	}
}

// otherCalls are the operations that FuzzOtherBodies covers, each with a valid body.
var otherCalls = []struct{ name, body string }{
	{"confirm", `{"payment_id":"p","revision":2}`}, {"cancel", `{"reason":"r"}`}, {"return", `{"sku":"s","qty":1,"restock":false}`},
	{"create", `{"stock":5,"mode":"on_order","hold_ttl_ms":1,"limit_per_user":0,"max_qty":1,"opens_at":"2026-01-01T00:00:00.5+01:00","closes_at":null,"hot":true,"max_hold_ms":2,"late_payment_ms":1}`},
	{"create", `{"stock":5,"queue":true,"limit_per_user":1,"think_ms":1000,"max_unpaid":2}`},
	{"patch", `{"queue":false,"think_ms":3600000,"max_unpaid":null}`},
	{"patch", `{"hold_ttl_ms":null,"opens_at":null,"closes_at":"2026-01-01T00:00:00Z","hot":null,"max_qty":2,"max_hold_ms":5,"late_payment_ms":0,"reason":"r"}`},
	{"adjust", `{"delta":-9007199254740991,"reason":""}`}, {"freeze", `{}`},
	{"create", sizes}, {"return", `{"variant":"v","ref":""}`}, {"adjust", `{"variant":"v","delta":1,"reason":""}`},
}

// decodeOther returns the decoded body in the form of refOther.
func decodeOther(s *fixture, call string, b []byte) (any, *problem) {
	decoded, p := s.decodeBody(map[string]string{
		"confirm": "POST /v1/orders/{id}/confirm", "cancel": "POST /v1/orders/{id}/cancel",
		"return": "POST /v1/orders/{id}/return", "create": "PUT /v1/skus/{sku}", "patch": "PATCH /v1/skus/{sku}",
		"adjust": "POST /v1/skus/{sku}/adjustments", "freeze": "POST /v1/skus/{sku}/freeze",
	}[call], b)
	switch c := decoded.(type) {
	case *ledger.Confirm:
		return refConfirmed{c.PaymentID, c.Revision, c.Amount}, p
	case *ledger.Cancel:
		return c.Reason, p
	case *ledger.Return:
		return refReturned{c.SKU, c.Variant, c.Ref, c.Qty, c.Restock}, p
	case *ledger.Create:
		return c.Spec, p
	case *ledger.Update:
		return c.Patch, p
	case *ledger.Adjust:
		return adjustment{c.Delta, c.Reason, c.Variant}, p
	}
	return nil, p
}

func FuzzOtherBodies(f *testing.F) {
	for i, c := range otherCalls {
		f.Add(byte(i), []byte(c.body))
		for _, invalid := range []string{
			`{"stock":5,"queue":true,"think_ms":999}`, `{"stock":5,"queue":true,"limit_per_user":1,"mode":"on_payment"}`,
			`{"queue":false,"think_ms":1}`, `{"queue":null,"max_unpaid":4294967297}`,
			raffle, dispatch, withField(dispatch, "mode", `"on_order"`), withField(raffle, "draw_at", `"2029-01-01T00:00:00Z"`),
			`{"stock":1,"waves":[{"name":"a","opens_at":"soon"},{"cap":1}]}`, `{"stock":1,"waves":[{"name":"a","after_ms":0},{"name":"a"}]}`,
			`{"stock":1,"public_source":"dice"}`, `{"stock":1,"delete_after_ms":1000}`,
			`{"stock":1,"auto_freeze":{"min_orders":2,"max_abandoned_percent":99,"max_units_per_minute":1}}`, `{"stock":1,"auto_freeze":null}`,
			`{"stock":1,"auto_freeze":{"min_orders":0,"max":1}}`, `{"stock":1,"auto_freeze":{"min_orders":2}}`, `{"stock":1,"auto_freeze":[]}`,
		} {
			f.Add(byte(i), []byte(invalid))
		}
		for _, reason := range []string{`"r"`, `null`, `"\n","x":1`, `"\n"`, `"` + long(257) + `"`} {
			f.Add(byte(i), []byte(`{"reason":`+reason+`}`))
		}
		for _, offset := range []string{"+24:00", "+01:60"} { // time.Parse accepts both
			f.Add(byte(i), []byte(strings.Replace(c.body, "+01:00", offset, 1)))
		}
	}
	seedBodies(f, func(c badCase) {
		for i, part := range []string{"/confirm", "/cancel", "/return", "PUT ", "PATCH ", "/adjustments", "/freeze"} {
			if c.body != "" && strings.Contains(c.call, part) {
				f.Add(byte(i), []byte(c.body))
			}
		}
	})
	s := newFixture(f)
	f.Fuzz(func(t *testing.T, which byte, body []byte) {
		if len(body) == 0 || len(body) > DefaultMaxBodyBytes {
			return // handled before decoding
		}
		call := otherCalls[int(which)%len(otherCalls)].name
		want, v := refOther(call, body)
		got, p := decodeOther(s, call, body)
		checkAsItem(t, call, string(body))
		agree(t, body, p, v)
		if p == nil && (!reflect.DeepEqual(got, want) || !json.Valid(body)) {
			t.Fatalf("%s %q: %+v, want %+v", call, body, got, want)
		}
	})
}

// Without this test, the fuzz targets could pass by comparing only rejections.
func TestReferenceAccepts(t *testing.T) {
	for _, c := range otherCalls {
		got, p := decodeOther(newFixture(t), c.name, []byte(c.body))
		want, v := refOther(c.name, []byte(c.body))
		if p != nil || v != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%s: %s, %+v", c.name, problemText(p), v)
		}
	}
	if o, v := refOrder([]byte(orderText)); v != nil || !reflect.DeepEqual(o, orderBody{Place: ledger.Place{SKU: "shoe", User: "ann", Qty: 1}}) {
		t.Errorf("%+v %+v", o, v)
	}
}

func FuzzIdempotencyKey(f *testing.F) {
	for _, key := range []string{"k", "", ".", "..", "...", long(255), long(256), "a b", "ä", "\x00", "~!", "\x7f", "%2e"} {
		f.Add(key, "", false)
		f.Add(key, key, true)
		f.Add(key, "other", true)
		f.Add(key+", "+key, "", false)
	}
	f.Fuzz(func(t *testing.T, key, second string, twice bool) {
		h := map[string][]string{"Idempotency-Key": {key}}
		if twice {
			h["Idempotency-Key"] = append(h["Idempotency-Key"], second)
		}
		got, p := idempotencyKey(h)
		first, _, _ := strings.Cut(key, ", ")
		all := strings.Join(h["Idempotency-Key"], ", ") + ", "
		onlyRepeats := all == strings.Repeat(first+", ", strings.Count(all, ", "))
		if good := refKey(first) && onlyRepeats; good != (p == nil) || (good && got != first) {
			t.Fatalf("%q %q: %q %+v", key, second, got, p)
		}
		if (p != nil && p.code != keyInvalid) || stock.CheckKey(key) == "" != refKey(key) {
			t.Fatalf("%q: %s", key, problemText(p))
		}
	})
}

// The decoder and the reference agree on every truncation and single-byte edit of a batch.
func TestDecoderMatchesReferenceAfterEdits(t *testing.T) {
	checkEdits(t, `{"orders":[{"key":"k","sku":"\ud83d\ude00\"","user":"\u00e9\/","qty":10,"any_of":["a"]}, {"sku":"s","user":"u","key":"l","any_of":["a"]}]}`)
	checkEdits(t, batchOf(`{"op":"cancel","id":"]"}`, `{"id":"x","op":"cancel"}`, `{"key":"k","user":"u","lines":[{"sku":"s","qty":1}]}`))
}

func checkEdits(t *testing.T, valid string) {
	for i := range len(valid) {
		checkBatch(t, []byte(valid[:i]))
		for _, edit := range append(strings.Split("{}[],:\"\\ -+0_.edun\x00", ""), "", "null") {
			checkBatch(t, []byte(valid[:i]+edit+valid[i:]))
			checkBatch(t, []byte(valid[:i]+edit+valid[i+1:]))
		}
	}
}
