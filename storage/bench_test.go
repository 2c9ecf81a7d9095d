package storage

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"

	"holdfast/stock"
	"holdfast/stock/ledger"
	"holdfast/storage/mysqltest"
	"holdfast/storage/pgtest"
)

// BenchmarkWrite measures inserts and updates in each dialect.
func BenchmarkWrite(b *testing.B) {
	b.Run("sink=sqlite", func(b *testing.B) {
		benchmarkWrites(b, func(b *testing.B) string { return filepath.Join(b.TempDir(), "orders.db") })
	})
	b.Run("sink=postgres", func(b *testing.B) {
		server := pgtest.Start(b)
		benchmarkWrites(b, func(b *testing.B) string {
			_, sink := server.Schema(b)
			return sink
		})
	})
	b.Run("sink=mysql-without-fsync", func(b *testing.B) {
		benchmarkWrites(b, func(b *testing.B) string { return mysqlURL(b) })
	})
}

func benchmarkWrites(b *testing.B, place func(b *testing.B) string) {
	for _, kind := range []string{"insert", "update"} {
		for _, skus := range []uint64{1, 1000, 100_000} {
			for _, n := range []int{1, 64, 4096, 16384} {
				name := fmt.Sprintf("kind=%s/skus=%d/rows=%d", kind, skus, n)
				b.Run(name, func(b *testing.B) { benchmarkWrite(b, place(b), n, skus, kind == "insert") })
			}
		}
	}
}

func benchmarkWrite(b *testing.B, target string, n int, skus uint64, fresh bool) {
	c, err := config(target, newModel(1, 1)).withDefaults()
	if err != nil {
		b.Fatal(err)
	}
	sink, err := newSink(&c)
	if err != nil {
		b.Fatal(err)
	}
	s, _, err := sink.Connect(b.Context(), 1)
	if err != nil {
		b.Fatal(err)
	}
	batch := Batch{Term: 1, Changes: stock.Changes{Orders: make([]stock.Order, n)}}
	placed := uint64(0)
	for b.Loop() {
		for i := range batch.Orders {
			if fresh || batch.Orders[i].Key == "" {
				placed++
				batch.Orders[i] = benchmarkOrder(placed, skus)
			}
			batch.Orders[i].Version = batch.UpTo + 1
		}
		batch.Since = batch.UpTo
		batch.UpTo++
		if err := s.Write(b.Context(), batch); err != nil {
			b.Fatal(err)
		}
	}
	b.ReportMetric(float64(b.N*n)/b.Elapsed().Seconds(), "rows/s")
	if err := s.Close(); err != nil {
		b.Fatal(err)
	}
	if fresh {
		b.ReportMetric(float64(size(b, target))/float64(placed), "bytes/row")
	}
}

func size(b *testing.B, sink string) int64 {
	if isPostgres(sink) {
		return pgtest.Rows(b, sink, "select pg_total_relation_size('orders')")[0][0].(int64)
	}
	if isMySQL(sink) {
		run(b, sink, "analyze table orders")
		const query = "select cast(data_length as signed) from information_schema.tables where table_schema = database() and table_name = 'orders'"
		return mysqltest.Rows(b, sink, query)[0][0].(int64)
	}
	info, err := os.Stat(sink)
	if err != nil {
		b.Fatal(err)
	}
	return info.Size()
}

func benchmarkOrder(number, skus uint64) stock.Order {
	return stock.Order{
		ID:  stock.OrderID{Partition: 7, SKU: uint32(number % skus), Counter: number/skus + 1},
		SKU: fmt.Sprintf("sneaker-%d", number%skus), User: fmt.Sprintf("user-%08d", number), Key: fmt.Sprintf("01890a5d-ac96-774b-bcce-b302%08d", number), Qty: 1,
		State: stock.StateHeld, Mode: stock.ModeHold,
		CreatedAt: 1_700_000_000_000, UpdatedAt: 1_700_000_000_000, ExpiresAt: 1_700_000_600_000,
	}
}

// BenchmarkCatchUp copies a backlog from a shard's ledgers to a new SQLite file. One iteration is
// one order, so use a fixed count such as -benchtime 500000x.
func BenchmarkCatchUp(b *testing.B) {
	for _, skus := range []int{1, 1000, 100_000} {
		b.Run(fmt.Sprint("skus=", skus), func(b *testing.B) {
			book := soldBook(b, skus, b.N)
			c, err := Config{Path: dbPath(b), ClusterID: "a", Term: func(uint32) uint64 { return 1 }}.withDefaults()
			if err != nil {
				b.Fatal(err)
			}
			s, _ := session(b, c)
			f := shardFlusher{ShardConfig: ShardConfig{Source: bookSource{book: book}}, cfg: &c}
			b.ReportAllocs()
			b.ResetTimer()
			for f.index < book.Index() {
				changes, err := f.read(b.Context())
				if err == nil {
					err = s.Write(b.Context(), Batch{Term: 1, Since: f.index, Changes: changes})
				}
				if err != nil {
					b.Fatal(err)
				}
				f.index = changes.UpTo
			}
		})
	}
}

// bookSource implements only Changes.
type bookSource struct {
	Source
	book *ledger.Book
}

func (s bookSource) Changes(_ context.Context, since uint64, limit int) (stock.Changes, error) {
	return s.book.Changes(ledger.Span{Since: since, Limit: limit, Durable: since}), nil
}

// soldBook returns a shard whose orders follow Zipf's law, in log entries of 200 commands.
func soldBook(b testing.TB, skus, orders int) *ledger.Book {
	book, commands := ledger.NewBook(), 0
	var at stock.Position
	apply := func(c ledger.Command) {
		if commands%200 == 0 {
			at = book.Begin(ledger.Header{Clock: stock.Time(1_700_000_000_000 + commands)}, book.Index()+1)
		}
		commands++
		if out := book.Apply(at, c); out.Code != stock.OK {
			b.Fatalf("%v: %v", c.Kind(), out.Code)
		}
	}
	partitions := make([]stock.Partition, stock.Partitions)
	for i := range partitions {
		partitions[i] = stock.Partition(i)
	}
	apply(&ledger.Init{Partitions: partitions, Settings: stock.DefaultSettings()})
	for i := range skus {
		name := fmt.Sprint("sneaker-", i)
		spec := stock.Spec{SKU: name, Stock: int64(orders), Mode: stock.ModeHold, HoldTTLMS: 600_000, MaxQty: 1}
		apply(&ledger.Create{Meta: ledger.Meta{Key: name}, Spec: spec})
	}
	zipf := rand.NewZipf(rand.New(rand.NewPCG(1, 2)), 1.1, 1, uint64(skus-1))
	for i := range uint64(orders) {
		o := benchmarkOrder(i, 1)
		apply(&ledger.Place{Meta: ledger.Meta{Key: o.Key}, SKU: fmt.Sprint("sneaker-", zipf.Uint64()), User: o.User, Qty: 1})
	}
	return book
}

// BenchmarkSeed reads, encodes, decodes and writes 50,000 orders.
func BenchmarkSeed(b *testing.B) {
	const orders = 50_000
	m := newModel(1, 1)
	m.skus = nil
	for i := range uint64(orders) {
		o := benchmarkOrder(i, 1)
		m.gone, m.index = append(m.gone, &o), max(m.index, o.Version)
	}
	partitions := []stock.Partition{m.gone[0].ID.Partition}
	place := func() *sqlSink {
		c := config(filepath.Join(b.TempDir(), "orders.db"), m)
		c, err := c.withDefaults()
		if err != nil {
			b.Fatal(err)
		}
		s, err := newSQLSink(&c)
		if err != nil {
			b.Fatal(err)
		}
		return s
	}
	from := place()
	source, _, err := from.Connect(b.Context(), 1)
	if err != nil {
		b.Fatal(err)
	}
	batch := Batch{Term: 1, Changes: stock.Changes{UpTo: m.index}}
	for _, o := range m.gone {
		batch.Orders = append(batch.Orders, *o)
	}
	if err := source.Write(b.Context(), batch); err != nil {
		b.Fatal(err)
	}
	for b.Loop() {
		to := place()
		target, _, err := to.Connect(b.Context(), 1)
		if err != nil {
			b.Fatal(err)
		}
		s := target.(*sqlSession)
		if err := s.addMissing(b.Context(), Span{0, m.index}); err != nil {
			b.Fatal(err)
		}
		for more := true; more; {
			seed, err := s.readSeedState(b.Context())
			if err != nil {
				b.Fatal(err)
			}
			p, err := source.(*sqlSession).readPage(b.Context(), partitions, seed.after, MaxPageRows)
			if err == nil {
				p, err = DecodePage(EncodePage(p))
			}
			if err == nil {
				err = s.writePage(b.Context(), &p, seed)
			}
			if err != nil {
				b.Fatal(err)
			}
			more = p.Next != ""
		}
		if err := target.Close(); err != nil {
			b.Fatal(err)
		}
	}
	b.ReportMetric(float64(orders*b.N)/b.Elapsed().Seconds(), "rows/s")
	_ = source.Close()
}
