package rival

import (
	"context"
	_ "embed"
	"errors"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"holdfast/bench/adapter"
	"holdfast/bench/sale"
)

//go:embed carts.sql
var cartsSchema string

// PostgresCarts is to Postgres what RedisOrders is to Redis. Each request calls one function of
// carts.sql. Variants and optional lines are not supported. Create must not run concurrently with
// other calls.
type PostgresCarts struct {
	*Postgres
	holdTTLs  map[string]time.Duration // by SKU
	stopSweep func() error
}

// OpenPostgresCarts is like OpenPostgres.
func OpenPostgresCarts(ctx context.Context, url string, opts Options) (*PostgresCarts, error) {
	p, err := openPostgres(ctx, url, opts, cartsSchema)
	if err != nil {
		return nil, err
	}
	t := &PostgresCarts{Postgres: p, holdTTLs: make(map[string]time.Duration)}
	t.stopSweep = startSweep(ctx, func(ctx context.Context) (ended int64, err error) {
		err = t.pool.QueryRow(ctx, "select expire($1)", maxSweep).Scan(&ended)
		return ended, err
	})
	return t, nil
}

// Close implements adapter.Target.
func (t *PostgresCarts) Close() error {
	err := t.stopSweep()
	return errors.Join(err, t.Postgres.Close())
}

// Create implements adapter.Target.
func (t *PostgresCarts) Create(ctx context.Context, skus []sale.SKU) error {
	var batch pgx.Batch
	for _, s := range skus {
		t.holdTTLs[s.Name] = s.HoldTTL
		batch.Queue("insert into stock values ($1, $2, $2, $3)", s.Name, s.Stock, s.LimitPerUser)
	}
	return t.pool.SendBatch(ctx, &batch).Close()
}

// call runs a function whose first two arguments are the order's SKU and key.
func (t *PostgresCarts) call(ctx context.Context, function string, o sale.Order, args ...any) sale.Reply {
	const raisedException = "P0001"
	_, err := t.pool.Exec(ctx, "select "+function, append([]any{o.SKU, o.Key}, args...)...)
	if pgErr, ok := errors.AsType[*pgconn.PgError](err); ok && pgErr.Code == raisedException {
		return adapter.Refused(pgErr.Message)
	}
	return commitReply(&o, err)
}

func (t *PostgresCarts) place(ctx context.Context, o sale.Order, lines ...sale.Line) sale.Reply {
	return t.call(ctx, "place($1, $2, $3, $4, $5)", o, o.User, unitsOf(lines...), t.holdTTLs[o.SKU].Milliseconds())
}

// Place implements adapter.Target. The orders of a batch run one after another.
func (t *PostgresCarts) Place(ctx context.Context, orders []sale.Order, replies []sale.Reply) {
	for i, o := range orders {
		replies[i] = t.place(ctx, o, sale.Line{SKU: o.SKU, Qty: o.Qty})
	}
}

// Carts returns the target's interface for carts.
func (t *PostgresCarts) Carts() adapter.Carts { return sqlCarts{t} }

// sqlCarts accepts all lines of a request or none, so a reply's lines are the requested ones.
type sqlCarts struct{ *PostgresCarts }

// Place implements adapter.Carts.
func (c sqlCarts) Place(ctx context.Context, cart sale.Cart) (sale.Reply, []sale.Line) {
	return c.place(ctx, cart.Order(), cart.Lines...), cart.Lines
}

// Change implements adapter.Carts.
func (c sqlCarts) Change(ctx context.Context, change sale.Change) (sale.Reply, []sale.Line) {
	return c.call(ctx, "change($1, $2, $3, $4)", change.Order, change.Revision, unitsOf(change.Lines...)), change.Lines
}

// Update implements adapter.Carts.
func (c sqlCarts) Update(ctx context.Context, u sale.Update) sale.Reply {
	switch u.Step {
	case sale.Pay:
		return c.call(ctx, "pay($1, $2, $3, $4)", u.Order, u.Revision, u.Payment)
	case sale.Cancel:
		return c.call(ctx, "put_back($1, $2, 'held', 'cancelled')", u.Order)
	default:
		return c.call(ctx, "put_back($1, $2, 'confirmed', 'returned')", u.Order)
	}
}

// Resolve implements adapter.Target. The insert waits for any open transaction with the same key.
func (t *PostgresCarts) Resolve(ctx context.Context, o sale.Order) (sale.Reply, error) {
	const fence = `insert into carts values ($1, $2, 'fenced')
		on conflict (sku, id) do update set state = carts.state returning user_id is not distinct from $3`
	var accepted bool
	err := t.pool.QueryRow(ctx, fence, o.SKU, o.Key, o.User).Scan(&accepted)
	if accepted {
		return sale.Reply{Status: sale.Accepted, ID: o.Key}, err
	}
	return adapter.Fenced, err
}

// Counters implements adapter.Target.
func (t *PostgresCarts) Counters(ctx context.Context, sku string) (c sale.Counters, err error) {
	const query = `select stock, available, (
		select coalesce(sum((units -> $1::text)::bigint), 0) from carts
		where state = 'confirmed' and user_id = any(array(select user_id from user_units where sku = $1))
	) from stock where sku = $1`
	err = t.pool.QueryRow(ctx, query, sku).Scan(&c.Stock, &c.Available, &c.Sold)
	c.Held = c.Stock - c.Available - c.Sold
	return c, err
}

// Sources implements adapter.Target.
func (t *PostgresCarts) Sources(ctx context.Context, skus []string) []sale.Source {
	const query = `select id, (to_jsonb(carts) || jsonb_build_object('user', user_id))::text
		from carts where sku = any($1) and state <> 'fenced'`
	return []sale.Source{{Name: "postgres", Payments: true, Orders: func(visit func(sale.Record)) error {
		rows, _ := t.pool.Query(ctx, query, skus) // ForEachRow returns the error
		var key, text string
		_, err := pgx.ForEachRow(rows, []any{&key, &text}, func() error { return visitOrder(key, text, visit) })
		return err
	}}}
}
