package ledger

import (
	"bytes"
	"fmt"
	"maps"
	"math"
	"reflect"
	"slices"
	"sync"
	"testing"

	"github.com/vmihailenco/msgpack/v5/msgpcode"
	"pgregory.net/rapid"

	"holdfast/internal/testkit/longtest"
	"holdfast/stock"
	"holdfast/stock/internal/packedtext"
	"holdfast/stock/internal/paged"
)

// drawRow draws arbitrary field values, because packing must be lossless for all of them.
func drawRow(t *rapid.T) row {
	number := rapid.OneOf(rapid.SampledFrom([]int64{0, 1, -1, 63, 64, -64, -65, 600_000, math.MaxInt64, math.MinInt64}), rapid.Int64())
	text := func(most int) []byte {
		if n := rapid.SampledFrom([]int{0, 1, 12, 36, 127, 128, most}).Draw(t, "bytes"); n > 0 {
			return bytes.Repeat([]byte{byte('a' + n%26)}, min(n, most))
		}
		return nil
	}
	moment := func(name string) stock.Time { return stock.Time(number.Draw(t, name)) }
	return row{
		key: text(stock.MaxKeyBytes), clientRef: text(stock.MaxClientRefBytes), paymentID: text(stock.MaxPaymentIDBytes), qty: number.Draw(t, "qty"),
		returned: number.Draw(t, "returned"), created: moment("created"), confirmed: moment("confirmed"), ended: moment("ended"),
		expires: moment("expires"), updated: moment("updated"), firstVersion: uint64(number.Draw(t, "first")),
		version: uint64(number.Draw(t, "version")), user: rapid.Uint32().Draw(t, "user"), caller: rapid.Uint32Range(0, 300).Draw(t, "caller"),
		issuer: drawIssuer(t), state: stock.State(rapid.Uint8Range(1, uint8(stock.StateFence)).Draw(t, "state")),
		entry: rowEntry{
			won: moment("won"), score: int32(number.Draw(t, "score")), wave: rapid.Uint8Range(0, stock.MaxWaves).Draw(t, "wave"),
			entered: rapid.Bool().Draw(t, "entered"),
		},
	}
}

func (r *row) same(o *row) bool {
	return string(r.key) == string(o.key) && string(r.clientRef) == string(o.clientRef) && string(r.paymentID) == string(o.paymentID) &&
		reflect.DeepEqual(r.numbers(), o.numbers())
}

// numbers returns the row without its texts.
func (r row) numbers() row {
	r.key = nil
	r.clientRef = nil
	r.paymentID = nil
	return r
}

func samePacked(t *rapid.T) {
	r, base := drawRow(t), drawRow(t)
	from := baseOf(&base)
	prefix := []byte("before")
	b := appendPacked(slices.Clone(prefix), &from, &r)
	packed := packedRow(append(b, "behind"...)[len(prefix):])
	var got row
	packed.unpack(&from, &got, new(packedtext.Buffer))
	if !got.same(&r) {
		t.Fatalf("%+v is read as %+v", r, got)
	}
	if packed.size() != len(b)-len(prefix) || packed.state() != r.state || !packed.key().Equal(&from.key, r.key) || packed.caller() != r.caller {
		t.Fatalf("%d bytes are reported as %d, in state %v, of %q and %d", len(b)-len(prefix), packed.size(), packed.state(), got.key, packed.caller())
	}
}

func TestPackedRow(t *testing.T) { rapid.Check(t, samePacked) }

func FuzzPackedRow(f *testing.F) { f.Fuzz(rapid.MakeFuzz(samePacked)) }

func TestPackedRowsAreSmall(t *testing.T) {
	const now, index = 1_700_000_000_000, 5_000_000
	base := rowBase{created: now, ttl: stock.DefaultHoldTTLMS, version: index, user: 999_900}
	key := []byte("0123456789ab")
	for name, c := range map[string]struct {
		r    row
		most int
	}{
		"held": {row{
			key: key, qty: 1, user: 999_999, created: now + 90, updated: now + 90, expires: now + 90 + stock.DefaultHoldTTLMS, firstVersion: index + 60,
			version: index + 60, state: stock.StateHeld,
		}, len(key) + 10},
		"paid": {row{
			key: key, paymentID: []byte("pay-1234"), qty: 1, user: 999_999, created: now + 90, confirmed: now + 60_000, updated: now + 60_000,
			expires: now + 90 + stock.DefaultHoldTTLMS, firstVersion: index + 60, version: index + 30_000, state: stock.StateConfirmed,
		}, len(key) + 9 + 16},
		"sold at once": {row{
			key: key, qty: 1, user: 999_999, created: now + 90, confirmed: now + 90, updated: now + 90, firstVersion: index + 60, version: index + 60,
			state: stock.StateConfirmed,
		}, len(key) + 10},
	} {
		base := base
		packedtext.Append(nil, &base.key, []byte("another key"))
		packedtext.Append(nil, &base.payment, []byte("another payment"))
		if c.r.expires == 0 {
			base.ttl = 0
		}
		if n := len(appendPacked(nil, &base, &c.r)); n > c.most {
			t.Errorf("%s: %d bytes, want at most %d", name, n, c.most)
		}
	}
}

// rowsModel runs random operations on a table and on a map, and reads cuts concurrently.
type rowsModel struct {
	t    *rapid.T
	got  rows
	want map[uint64]row
	n    uint64
	next int64
	cuts []func() string
	wg   sync.WaitGroup
	errs chan string
}

func (m *rowsModel) fresh() row {
	m.next++
	n := m.next
	var cart []byte
	if n%61 == 0 { // A few of these make a page too large for byte offsets.
		cart = append([]byte{msgpcode.False}, make([]byte, n%7*9001)...)
	}
	return row{
		cart: cart,
		key:  fmt.Appendf(nil, "key-%d", n), paymentID: bytes.Repeat([]byte("p"), int(n%97)), qty: n%5 - 1, created: stock.Time(n), updated: stock.Time(n * 3),
		version: uint64(n), user: uint32(n), caller: uint32(n % 3), issuer: stock.Issuer(n / 1000), state: stock.State(n%int64(stock.StateFence) + 1),
	}
}

func rowsDiffer(got *rows, want map[uint64]row, n uint64) string {
	if got.len() != n || got.live() != uint64(len(want)) {
		return fmt.Sprintf("%d rows and %d live ones, want %d and %d", got.len(), got.live(), n, len(want))
	}
	for i := range n {
		w, r := want[i], got.load(i)
		if !r.same(&w) || got.state(i) != w.state {
			return fmt.Sprintf("row %d is %+v, want %+v", i, r, w)
		}
	}
	seen, last := 0, uint64(0)
	for i, r := range got.all() {
		if w := want[i]; !r.same(&w) || (seen > 0 && i <= last) {
			return fmt.Sprintf("visited row %d behind %d as %+v, want %+v", i, last, r, w)
		}
		seen, last = seen+1, i
	}
	if seen != len(want) {
		return fmt.Sprintf("%d rows visited of %d", seen, len(want))
	}
	return ""
}

func (m *rowsModel) push(n int) {
	for range n {
		r := m.fresh()
		if i := m.got.push(&r); i != m.n {
			m.t.Fatalf("row %d got place %d", m.n, i)
		}
		m.want[m.n] = r
		m.n++
	}
}

func (m *rowsModel) some(n int, what func(i uint64)) {
	if m.n == 0 {
		return
	}
	from := rapid.Uint64Range(0, m.n-1).Draw(m.t, "from")
	for i := from; i < min(m.n, from+uint64(n)); i++ {
		if _, ok := m.want[i]; ok {
			what(i)
		}
	}
}

// write changes a row and checks that an earlier load is unaffected.
func (m *rowsModel) write(i uint64) {
	was := m.got.load(i)
	want := m.want[i]
	r := m.fresh()
	m.got.store(i, &r)
	m.want[i] = r
	if !was.same(&want) {
		m.t.Fatalf("row %d was loaded as %+v and became %+v", i, want, was)
	}
}

func (m *rowsModel) drop(i uint64) {
	m.got.drop(i)
	delete(m.want, i)
}

func (m *rowsModel) cut() {
	view := m.got.cut()
	want := maps.Clone(m.want)
	n := m.n
	check := func() string { return rowsDiffer(&view, want, n) }
	m.cuts = append(m.cuts, check)
	m.wg.Go(func() {
		if d := check(); d != "" {
			m.errs <- "beside the owner: " + d
		}
	})
}

// rewrite rebuilds the table as a restore does.
func (m *rowsModel) rewrite() {
	var again rows
	for i, r := range m.got.all() {
		again.extend(i)
		again.push(r)
	}
	again.extend(m.got.len())
	m.got = again
}

func TestRowsAgainstAMap(t *testing.T) {
	longtest.FewChecks(t, 25)
	rapid.Check(t, func(t *rapid.T) {
		m := &rowsModel{t: t, want: make(map[uint64]row), errs: make(chan string, 1000)}
		size := rapid.SampledFrom([]int{1, 3, paged.PageRows/2 - 1, paged.PageRows, 2*paged.PageRows + 1})
		for range rapid.IntRange(1, 30).Draw(t, "steps") {
			switch n := size.Draw(t, "rows"); rapid.IntRange(0, 9).Draw(t, "what") {
			case 0, 1, 2:
				m.push(n)
			case 3, 4, 5:
				m.some(n, m.write)
			case 6, 7:
				m.some(n, m.drop)
			case 8:
				m.cut()
			case 9:
				m.rewrite()
			}
		}
		m.wg.Wait()
		close(m.errs)
		for e := range m.errs {
			t.Fatal(e)
		}
		for i, check := range m.cuts {
			if d := check(); d != "" {
				t.Fatalf("cut %d in the end: %s", i, d)
			}
		}
		if d := rowsDiffer(&m.got, m.want, m.n); d != "" {
			t.Fatal(d)
		}
	})
}

// Pages waste little space after filling, after repeated updates, and after settling.
func TestRowsAreCompact(t *testing.T) {
	var p rows
	const n = 20 * paged.PageRows
	made := func(i uint64, s stock.State) *row {
		return &row{key: fmt.Appendf(nil, "key-%08d", i), qty: 1, created: stock.Time(i), updated: stock.Time(i), user: uint32(i), state: s}
	}
	check := func(when string, percent int) {
		t.Helper()
		room, used := 0, 0
		for _, pg := range p.pages {
			room, used = room+cap(pg.data), used+int(pg.used)
		}
		if room > used*(100+percent)/100 {
			t.Errorf("%s: %d bytes have the room of %d", when, used, room)
		}
	}
	for i := range uint64(n) {
		p.push(made(i, stock.StateHeld))
	}
	check("filled", 20)
	for round := range 5 {
		for i := range uint64(n) {
			r := made(i, stock.StateHeld)
			r.updated += stock.Time(round)
			p.store(i*7919%n, r)
		}
		check("written again", 60)
	}
	for i := range uint64(n) {
		p.store(i*7919%n, made(i*7919%n, stock.StateConfirmed))
	}
	check("settled", 15)
	var few rows
	few.push(made(1, stock.StateHeld))
	if c := cap(few.pages[0].data); c > 2*minRowBytes {
		t.Errorf("the only row takes %d bytes", c)
	}
}
