package storage

import (
	"cmp"
	"context"
	"database/sql"
	"fmt"
	"math/rand/v2"
	"net/url"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"holdfast/internal/testkit/longtest"
	"holdfast/internal/testkit/waittest"
	"holdfast/stock"
	"holdfast/storage/mysqltest"
	"holdfast/storage/pgtest"
)

// model is an in-memory shard: the Source, and the expected content of the sink.
type model struct {
	mu     sync.Mutex
	rng    *rand.Rand
	shard  stock.Partition
	epoch  uint16
	index  uint64
	clock  stock.Time
	orders []*stock.Order
	gone   []*stock.Order // evicted
	skus   []*stock.SKU
	// refunds[:goneRefunds] are evicted.
	refunds     []stock.Refund
	goneRefunds int
	erasures    []stock.Erasure
	flushed     []uint64
	broken      error
	history     history
	reading     bool
}

type history struct{ Mark, Index, Restored uint64 }

var _ Source = (*model)(nil)

func newModel(seed uint64, shard uint32) *model {
	m := &model{shard: stock.Partition(shard), rng: rand.New(rand.NewPCG(seed, uint64(shard))), clock: 1_700_000_000_000}
	for i := range 3 {
		m.index++
		spec := stock.Spec{SKU: fmt.Sprintf("sku-%d-%d", shard, i), Stock: 1 << 40, Mode: stock.Mode(i + 1), HoldTTLMS: 1000, MaxQty: 5}
		m.skus = append(m.skus, &stock.SKU{Spec: spec, Number: uint32(i), Available: spec.Stock, Version: m.index})
	}
	// A window has set the time of this SKU's draw, so the time is not in its spec.
	m.skus[0].Allocation = stock.AllocationScore
	m.skus[0].WindowMS = 1000
	m.skus[0].DrawsAt = m.clock + 1000
	return m
}

func (m *model) Changes(ctx context.Context, since uint64, limit int) (stock.Changes, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.broken != nil {
		return stock.Changes{}, m.broken
	}
	if err := ctx.Err(); err != nil {
		return stock.Changes{}, err
	}
	var versions []uint64
	for _, o := range m.orders {
		if o.Version > since {
			versions = append(versions, o.Version)
		}
	}
	for _, s := range m.skus {
		if s.Version > since {
			versions = append(versions, s.Version)
		}
	}
	for _, f := range m.refunds[m.goneRefunds:] {
		if f.Version > since {
			versions = append(versions, f.Version)
		}
	}
	upTo := max(m.index, since)
	if limit == 0 {
		return stock.Changes{UpTo: upTo}, nil
	}
	slices.Sort(versions)
	if len(versions) > limit {
		upTo = versions[limit-1]
	}
	ch := stock.Changes{UpTo: upTo}
	for _, o := range m.orders {
		if o.Version > since && o.Version <= upTo {
			ch.Orders = append(ch.Orders, *o)
		}
	}
	for _, s := range m.skus {
		if s.Version > since && s.Version <= upTo {
			ch.SKUs = append(ch.SKUs, *s)
		}
	}
	for _, f := range m.refunds[m.goneRefunds:] {
		if f.Version > since && f.Version <= upTo {
			ch.Refunds = append(ch.Refunds, f)
		}
	}
	for _, e := range m.erasures {
		if e.Index > max(since, m.history.Mark) && e.Index <= upTo {
			ch.Erasures = append(ch.Erasures, e)
		}
	}
	slices.SortFunc(ch.Orders, func(a, b stock.Order) int { return cmp.Compare(a.Version, b.Version) })
	return ch, nil
}

func (m *model) Progress() stock.Progress {
	m.mu.Lock()
	defer m.mu.Unlock()
	return stock.Progress{Index: m.index, Time: m.clock, Changes: int64(len(m.orders) + len(m.gone))}
}

func (m *model) Flushed(index uint64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.flushed = append(m.flushed, index)
}

func (m *model) History(context.Context) (mark, index uint64, known bool, err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.history.Mark, m.history.Index, !m.reading, m.broken
}

func (m *model) Evicted(context.Context) (uint64, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.history.Mark, m.broken
}

// evict applies a flush mark and returns the total number of evicted orders.
func (m *model) evict(mark uint64) int {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.history.Mark = max(m.history.Mark, mark)
	m.orders = slices.DeleteFunc(m.orders, func(o *stock.Order) bool {
		leaves := hasEnded(o) && o.Version <= mark
		if leaves {
			m.gone = append(m.gone, o)
		}
		return leaves
	})
	return len(m.gone)
}

func hasEnded(o *stock.Order) bool {
	return max(o.CancelledAt, o.ExpiredAt, o.ReturnedAt) != 0 || o.State == stock.StateLost
}

// partitions includes some partitions without SKUs.
func (m *model) partitions() []stock.Partition {
	partitions := []stock.Partition{m.shard * 7, m.shard*7 + 1, stock.Partitions - 1 - m.shard, stock.PartitionOf(fmt.Sprintf("late-%d", m.shard))}
	for _, s := range m.skus {
		partitions = append(partitions, stock.PartitionOf(s.SKU))
	}
	return partitions
}

func (m *model) breakWith(err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.broken = err
}

func (m *model) lastFlushed() uint64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	if len(m.flushed) == 0 {
		return 0
	}
	return m.flushed[len(m.flushed)-1]
}

// maxFlushed ignores a late report of a deposed leader.
func (m *model) maxFlushed() (index uint64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, reported := range m.flushed {
		index = max(index, reported)
	}
	return index
}

func (m *model) at() uint64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.index
}

// change simulates n log entries that place and update orders.
func (m *model) change(n int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for range n {
		m.index++
		m.clock++
		for range 1 + m.rng.IntN(3) {
			if len(m.orders) == 0 || m.rng.IntN(3) > 0 {
				m.place(m.skus[m.rng.IntN(len(m.skus))])
			} else {
				m.advance(m.orders[m.rng.IntN(len(m.orders))])
			}
		}
	}
}

func (m *model) changeAt(now time.Time, n int) {
	m.mu.Lock()
	m.clock = stock.TimeOf(now)
	m.mu.Unlock()
	m.change(n)
}

func (m *model) place(s *stock.SKU) {
	number := uint64(len(m.orders) + len(m.gone) + 1)
	o := &stock.Order{
		ID:  stock.OrderID{Issuer: stock.Issuer(m.epoch), Partition: stock.PartitionOf(s.SKU), SKU: s.Number, Counter: number},
		SKU: s.SKU, User: fmt.Sprintf("user-%d", number), Key: fmt.Sprintf("key-%d", number), Qty: 1 + m.rng.Int64N(5),
		State: stock.StateHeld, Mode: s.Mode, CreatedAt: m.clock, UpdatedAt: m.clock, ExpiresAt: m.clock + 1000, Version: m.index,
	}
	if number%3 > 0 {
		o.Caller = fmt.Sprintf("shop-%d", number%3)
	}
	o.Amount = []stock.Amount{stock.NoAmount, stock.AmountOf(0), stock.AmountOf(stock.MaxAmount)}[number%3]
	switch number % 10 {
	case 4:
		o.Variant = "42"
	case 5, 6, 7:
		m.setLines(o, int(number%10-4))
	}
	switch s.Mode {
	case stock.ModeHold:
		if number%10 < 4 { // an entry, whose score and incentive may be 0
			o.State, o.ExpiresAt = stock.StateEntered, 0
			o.Entry = &stock.Entry{Score: int32(number%3) - 1, Scored: number%10 < 2}
		}
		if number%10 == 1 || number%10 == 2 {
			o.Entry.Wave, o.Entry.Incentive = "far", int64(number%3)*100
		}
	case stock.ModeOnOrder:
		o.State = stock.StateConfirmed
		o.ExpiresAt = 0
		o.ConfirmedAt = m.clock
	case stock.ModeOnPayment:
		o.State, o.ClientRef = stock.StateOpen, "ref"
	}
	s.Available -= o.Qty
	s.Held += o.Qty
	s.Version = m.index
	m.orders = append(m.orders, o)
}

// setLines gives an order its next revision, with n lines of various SKUs.
func (m *model) setLines(o *stock.Order, n int) {
	o.Cart = &stock.Cart{Revision: o.Revision() + 1}
	for i := range n {
		s := m.skus[i%2]
		o.Cart.Lines = append(o.Cart.Lines, stock.Line{
			Address: stock.Address{SKU: s.SKU, Number: s.Number}, Variant: []string{"", "42"}[i%2], Ref: fmt.Sprint("ref-", i),
			Qty: o.Cart.Revision, Returned: int64(i % 2), Amount: o.Amount,
		})
	}
}

func (m *model) advance(o *stock.Order) {
	o.Version, o.UpdatedAt = m.index, m.clock
	if o.Cart != nil {
		m.setLines(o, 1+int(m.index%4))
	}
	switch pick := m.rng.IntN(3); {
	case o.State == stock.StateConfirmed:
		o.State = stock.StateReturned
		o.ReturnedQty = o.Qty
		o.ReturnedAt = m.clock
	case hasEnded(o):
	case o.State == stock.StateEntered:
		entry := *o.Entry // a batch may still refer to the old value
		if pick == 0 {
			o.State, entry.LostAt = stock.StateLost, m.clock
		} else {
			o.State = stock.StateHeld
			entry.WonAt = m.clock
			o.ExpiresAt = m.clock + 1000
		}
		o.Entry = &entry
	case pick == 0:
		o.State = stock.StateConfirmed
		o.ConfirmedAt = m.clock
		o.PaymentID = "pay-" + o.Key
	case pick == 1:
		o.State, o.CancelledAt = stock.StateCancelled, m.clock
	default:
		o.State, o.ExpiredAt = stock.StateExpired, m.clock
	}
}

// rows formats the expected rows, independently of orderRow and skuRow.
func rows(models ...*model) []string {
	var all []string
	null := func(t stock.Time) any {
		if t == 0 {
			return nil
		}
		return int64(t)
	}
	str := func(s string) any {
		if s == "" {
			return nil
		}
		return s
	}
	for _, m := range models {
		m.mu.Lock()
		for _, o := range slices.Concat(m.orders, m.gone) {
			entry := cmp.Or(o.Entry, &stock.Entry{})
			var score, incentive any
			var lines []string
			only := make([]any, 6)
			for _, l := range o.Lines() {
				line := []any{l.SKU, str(l.Variant), str(l.Ref), l.Qty, l.Returned, nil}
				if l.Amount.Present() {
					line[5] = l.Amount.Value()
				}
				if len(o.Lines()) == 1 {
					only = line
				}
				lines = append(lines, strings.Trim(fmt.Sprint(line), "[]"))
			}
			slices.Sort(lines)
			if entry.Scored {
				score = entry.Score
			}
			if entry.Wave != "" {
				incentive = entry.Incentive
			}
			all = append(all, fmt.Sprint("order ", []any{o.ID.String(), o.User, strings.Trim(fmt.Sprint(only), "[]"), o.State.String(), o.Mode.String(),
				o.Key, str(o.ClientRef), str(o.PaymentID), null(o.CreatedAt), null(o.ConfirmedAt), null(o.CancelledAt), null(o.ExpiredAt),
				null(o.ReturnedAt), null(o.ExpiresAt), str(o.Caller), o.Revision(),
				score, str(entry.Wave), incentive, null(entry.WonAt), null(entry.LostAt), int64(m.epoch)<<48 + int64(o.Version)}, lines))
		}
		for _, s := range m.skus {
			all = append(all, fmt.Sprint("sku ", []any{s.SKU, s.Stock, s.Available, s.Held, s.Sold, s.SoldTotal, s.ReturnedTotal, s.Shortfall,
				s.Mode.String(), s.HoldTTLMS, s.LimitPerUser, s.MaxQty, null(s.OpensAt), null(s.ClosesAt), 0, 0,
				s.Allocation.String(), null(s.DrawsAt), int64(m.epoch)<<48 + int64(s.Version)}))
		}
		m.mu.Unlock()
	}
	slices.Sort(all)
	return all
}

const (
	selectOrders = `select id, user_id, sku, variant, ref, qty, returned_qty, amount, state, mode, idempotency_key, client_ref, payment_id,
		created_at, confirmed_at, cancelled_at, expired_at, returned_at, expires_at, owner,
		revision, score, wave, incentive, won_at, lost_at, version from orders`
	selectSKUs = `select sku, stock, available, held, sold, sold_total, returned_total, shortfall, mode, hold_ttl_ms, limit_per_user, max_qty,
		opens_at, closes_at, frozen, hot, allocation, draw_at, version from skus`
)

// stored reads the sink's rows in the format of rows.
func stored(t testing.TB, sink string) []string {
	t.Helper()
	lines := make(map[string][]string)
	for _, row := range dump(t, sink, "", "select order_id, sku, variant, ref, qty, returned_qty, amount from order_lines") {
		id, line, _ := strings.Cut(strings.Trim(row, "[]"), " ")
		lines[id] = append(lines[id], line)
	}
	all := dump(t, sink, "sku ", selectSKUs)
	for _, row := range dump(t, sink, "", selectOrders) {
		id, _, _ := strings.Cut(row[1:], " ")
		all = append(all, fmt.Sprint("order ", row, " ", slices.Sorted(slices.Values(lines[id]))))
	}
	slices.Sort(all)
	return all
}

func dump(t testing.TB, sink, prefix, query string) (all []string) {
	t.Helper()
	if SharedSink(sink) {
		for _, row := range serverRows(t, sink, query) {
			all = append(all, fmt.Sprint(prefix, row))
		}
		return all
	}
	db := other(t, sink)
	defer func() { _ = db.Close() }()
	rs, err := db.Query(query)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = rs.Close() }()
	names, err := rs.Columns()
	if err != nil {
		t.Fatal(err)
	}
	values, into := make([]any, len(names)), make([]any, len(names))
	for i := range values {
		into[i] = &values[i]
	}
	for rs.Next() {
		if err := rs.Scan(into...); err != nil {
			t.Fatal(err)
		}
		all = append(all, fmt.Sprint(prefix, values))
	}
	if err := rs.Err(); err != nil {
		t.Fatal(err)
	}
	return all
}

func serverRows(t testing.TB, sink, query string) [][]any {
	t.Helper()
	if isMySQL(sink) {
		return mysqltest.Rows(t, sink, quoteCursor(query))
	}
	return pgtest.Rows(t, sink, query)
}

// quoteCursor quotes a table name that is a reserved word in MySQL.
func quoteCursor(statement string) string {
	return regexp.MustCompile(`\bcursor\b`).ReplaceAllString(statement, "`cursor`")
}

// other opens an independent connection.
func other(t testing.TB, path string) *sql.DB {
	t.Helper()
	dsn := url.URL{Scheme: "file", Path: path, RawQuery: "mode=rw&_pragma=busy_timeout(60000)"}
	db, err := sql.Open("sqlite", dsn.String())
	if err != nil {
		t.Fatal(err)
	}
	return db
}

func run(t testing.TB, sink string, statements ...string) {
	t.Helper()
	if isPostgres(sink) {
		pgtest.Exec(t, sink, statements...)
		return
	}
	if isMySQL(sink) {
		var quoted []string
		for _, statement := range statements {
			quoted = append(quoted, quoteCursor(statement))
		}
		mysqltest.Exec(t, sink, quoted...)
		return
	}
	db := other(t, sink)
	defer func() { _ = db.Close() }()
	for _, s := range statements {
		if _, err := db.Exec(s); err != nil {
			t.Fatalf("%s: %v", s, err)
		}
	}
}

func requireSame(t testing.TB, sink string, models ...*model) {
	t.Helper()
	want, have := rows(models...), stored(t, sink)
	if len(want) != len(have) {
		t.Fatalf("%d rows stored, want %d", len(have), len(want))
	}
	for i := range want {
		if want[i] != have[i] {
			t.Fatalf("row %d:\nstored %s\nwant   %s", i, have[i], want[i])
		}
	}
}

// overSinks runs test on an empty sink of each dialect.
func overSinks(t *testing.T, test func(t *testing.T, sink string)) {
	t.Run("sqlite", func(t *testing.T) { test(t, dbPath(t)) })
	t.Run("postgres", func(t *testing.T) { test(t, schemaURL(t)) })
	t.Run("mysql", func(t *testing.T) {
		longtest.Skip(t, "a third dialect; mysql_test.go has the short tests")
		test(t, mysqlURL(t))
	})
}

func mysqlURL(t testing.TB) string {
	_, sink := mysqltest.Shared(t).Schema(t)
	return sink
}

func schemaURL(t testing.TB) string {
	_, sink := pgtest.Shared(t).Schema(t)
	return sink
}

// config uses short intervals. sink is a path or a URL.
func config(sink string, models ...*model) Config {
	c := Config{
		Path: sink, ClusterID: "cluster-a", Term: func(uint32) uint64 { return 1 },
		pollInterval: time.Millisecond, idleInterval: 5 * time.Millisecond, retryMin: time.Millisecond, retryMax: 20 * time.Millisecond,
		lockTimeout: 20 * time.Millisecond, batchRows: 64, openTimeout: waittest.Patience, closeGrace: waittest.Patience,
	}
	if SharedSink(sink) {
		c.Sink = sink
		c.Path = ""
		c.lockTimeout = 100 * time.Millisecond
	}
	for i, m := range models {
		c.Shards = append(c.Shards, ShardConfig{ID: uint32(i + 1), Source: m, Partitions: m.partitions(), Restored: m.history.Restored})
	}
	return c
}

func dbPath(t testing.TB) string { return filepath.Join(t.TempDir(), "orders.db") }

func mustOpen(t testing.TB, c Config) *Flusher {
	t.Helper()
	f, err := Open(c)
	if err != nil {
		t.Fatal(err)
	}
	return f
}

func mustClose(t testing.TB, f *Flusher) {
	t.Helper()
	ctx := waittest.Context(t)
	if err := f.Close(ctx); err != nil {
		t.Fatal(err)
	}
}

// abandon closes a flusher without draining it.
func abandon(f *Flusher) {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	_ = f.Close(ctx)
}
