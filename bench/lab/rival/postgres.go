package rival

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"os/user"
	"path/filepath"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"holdfast/bench/adapter"
	"holdfast/bench/fleet"
	"holdfast/bench/sale"
)

// Statements about an order take $1 SKU, $2 key, $3 user and $4 quantity.
const (
	// A fence is a row in orders that sells nothing.
	createTables = `
create table skus(
	sku text primary key, stock bigint not null, available bigint not null check (available >= 0),
	one_per_user boolean not null) with (fillfactor = 50);
create table orders(
	sku text, idempotency_key text, user_id text not null, qty bigint not null, one_per_user boolean not null,
	fenced boolean not null default false, primary key (sku, idempotency_key));
create unique index one_per_user on orders(sku, user_id) where one_per_user;`

	takeStockAndInsert = `
with taken as (
	update skus set available = available - $4
	where sku = $1 and available >= $4 and not (one_per_user and $4 > 1::bigint)
		and not exists (select from orders where sku = $1 and idempotency_key = $2)
		and not exists (select from orders where sku = $1 and user_id = $3 and one_per_user)
	returning one_per_user)
insert into orders(sku, idempotency_key, user_id, qty, one_per_user) select $1, $2, $3, $4, one_per_user from taken`

	// selectOutcome explains why an order took no stock, with the codes and precedence of our API.
	selectOutcome = `
select case
	when s.sku is null then 'sku_not_found'
	when o.fenced then 'fenced'
	when o.user_id = $3 and o.qty = $4 then 'accepted'
	when o.sku is not null then 'idempotency_key_reused'
	when s.one_per_user and $4 > 1::bigint
		or exists (select from orders where sku = $1 and user_id = $3 and one_per_user) then 'limit_exceeded'
	when s.available = 0 then 'sold_out'
	when s.available < $4 then 'insufficient_stock'
	else 'conflict' end
from (values (1)) request left join skus s on s.sku = $1 left join orders o on o.sku = $1 and o.idempotency_key = $2`
)

// maxPostgresConnections bounds concurrent transactions. More would only wait for the hot row.
const maxPostgresConnections = 32

// Postgres sells with one statement per order. An order's ID is its key, and its state is always
// held. The only supported per-user limit is one unit.
type Postgres struct {
	pool    *pgxpool.Pool
	server  server
	standby server // started if Options.Replicated
	about   adapter.About
	schema  string // separates this run's tables from other data
}

// OpenPostgres connects to a server and creates the tables. If url is empty, it starts a server.
func OpenPostgres(ctx context.Context, url string, opts Options) (*Postgres, error) {
	return openPostgres(ctx, url, opts, createTables)
}

func openPostgres(ctx context.Context, url string, opts Options, tables string) (*Postgres, error) {
	t := new(Postgres)
	if err := t.open(ctx, url, opts, tables); err != nil {
		return nil, errors.Join(err, t.Close())
	}
	return t, nil
}

func (t *Postgres) open(ctx context.Context, url string, opts Options, tables string) (err error) {
	if url != "" && opts.Replicated {
		return errReplicasNeedOwnServer
	}
	if url == "" {
		url, err = t.startServers(ctx, opts)
		if err != nil {
			return err
		}
	}
	cfg, err := pgxpool.ParseConfig(url)
	if err != nil {
		return err
	}
	schema := "holdfast_bench_" + strings.ToLower(rand.Text())
	cfg.MaxConns = int32(min(opts.Connections, maxPostgresConnections))
	cfg.MinConns = cfg.MaxConns
	cfg.ConnConfig.RuntimeParams["search_path"] = schema
	t.pool, err = pgxpool.NewWithConfig(ctx, cfg)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, adapter.AdminTimeout) // a commit may wait for a standby
	defer cancel()
	if _, err := t.pool.Exec(ctx, "create schema "+schema+";"+tables); err != nil {
		return fmt.Errorf("create tables: %w", err)
	}
	t.schema = schema
	return t.describe(ctx)
}

func (t *Postgres) startServers(ctx context.Context, opts Options) (url string, err error) {
	const debianDirs = "/usr/lib/postgresql/*/bin"
	initdb, err := fleet.FindProgram("initdb", "postgresql", debianDirs)
	if err != nil {
		return "", err
	}
	program, err := fleet.FindProgram("postgres", "postgresql", debianDirs)
	if err != nil {
		return "", err
	}
	// PostgreSQL refuses to run as root.
	if err := t.server.makeDir(opts.Dir, "postgres"); errors.Is(err, user.UnknownUserError("postgres")) {
		return "", &fleet.MissingError{Program: "the user postgres", Debian: "postgresql"}
	} else if err != nil {
		return "", err
	}
	password := rand.Text() // only the owner can enter the directory
	if err := os.WriteFile(filepath.Join(t.server.dir.Path, "password"), []byte(password), 0o644); err != nil {
		return "", err
	}
	out, err := t.server.command(ctx, initdb, "--pgdata", "db", "--username", "postgres", "--pwfile", "password",
		"--auth", "scram-sha-256", "--encoding", "UTF8", "--no-locale", "--no-sync").CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("initdb: %w\n%s", err, out)
	}
	urlOf := func(addr string) string { return "postgres://postgres:" + password + "@" + addr + "/postgres" }
	ping := func(ctx context.Context, addr string) error {
		c, err := pgx.Connect(ctx, urlOf(addr))
		if err != nil {
			return err
		}
		return c.Close(ctx)
	}
	start := func(s *server, setting string) (addr string, err error) {
		return s.start(ctx, ping, program, "-D", "db", "-c", "listen_addresses=127.0.0.1",
			"-c", "unix_socket_directories=", "-c", "fsync=on", "-c", "synchronous_commit=on", "-c", setting, "-p")
	}
	if !opts.Replicated {
		addr, err := start(&t.server, "synchronous_standby_names=")
		return urlOf(addr), err
	}
	if err := t.copyToStandby(ctx, opts.Dir); err != nil {
		return "", err
	}
	// From here on, every commit waits until the standby has flushed it.
	addr, err := start(&t.server, "synchronous_standby_names=*")
	if err == nil {
		_, err = start(&t.standby, "primary_conninfo="+urlOf(addr))
	}
	return urlOf(addr), err
}

// copyToStandby copies the new database before its first start, which is faster than a base backup.
func (t *Postgres) copyToStandby(ctx context.Context, dir string) error {
	if err := t.standby.makeDir(dir, "postgres"); err != nil {
		return err
	}
	if out, err := t.standby.command(ctx, "cp", "-Rp", filepath.Join(t.server.dir.Path, "db"), "db").CombinedOutput(); err != nil {
		return fmt.Errorf("copy the database: %w\n%s", err, out)
	}
	return os.WriteFile(filepath.Join(t.standby.dir.Path, "db", "standby.signal"), nil, 0o644)
}

func (t *Postgres) describe(ctx context.Context) error {
	const query = `select current_setting('server_version'), current_setting('fsync'),
		current_setting('synchronous_commit'), current_setting('synchronous_standby_names')`
	var version, fsync, commit, standbys string
	err := t.pool.QueryRow(ctx, query).Scan(&version, &fsync, &commit, &standbys)
	durability := "fsync on 1 node (synchronous_commit " + commit + ")"
	if fsync != "on" || commit == "off" {
		durability = "none: fsync " + fsync + ", synchronous_commit " + commit
	}
	nodes := 1
	if t.standby.started() {
		nodes = 2
		durability = "fsync on 2 of 2 nodes (synchronous standby)"
	} else if standbys != "" {
		durability += "; synchronous standbys " + standbys
	} else {
		durability += "; no replica"
	}
	t.about = adapter.About{Name: "postgres", Version: version, Durability: durability, Replicas: nodes, Nodes: nodes}
	return err
}

// About implements adapter.Target.
func (t *Postgres) About() adapter.About { return t.about }

// Create implements adapter.Target.
func (t *Postgres) Create(ctx context.Context, skus []sale.SKU) error {
	var batch pgx.Batch
	for _, s := range skus {
		batch.Queue("insert into skus values ($1, $2, $2, $3)", s.Name, s.Stock, s.LimitPerUser == 1)
	}
	return t.pool.SendBatch(ctx, &batch).Close()
}

// Place implements adapter.Target. The orders of a batch run one after another on one connection.
func (t *Postgres) Place(ctx context.Context, orders []sale.Order, replies []sale.Reply) {
	c, err := t.pool.Acquire(ctx)
	if err != nil {
		adapter.Fill(replies, adapter.Failed("no_connection"))
		return
	}
	defer c.Release()
	for i := range orders {
		replies[i] = placeInOneStatement(ctx, c, &orders[i])
	}
}

func placeInOneStatement(ctx context.Context, c *pgxpool.Conn, o *sale.Order) sale.Reply {
	const uniqueViolation = "23505"
	tag, err := c.Exec(ctx, takeStockAndInsert, o.SKU, o.Key, o.User, o.Qty)
	pgErr, ok := errors.AsType[*pgconn.PgError](err)
	duplicate := ok && pgErr.Code == uniqueViolation
	tookNothing := err == nil && tag.RowsAffected() == 0
	if duplicate || tookNothing {
		return explainRefusal(ctx, c, o)
	}
	return commitReply(o, err)
}

func explainRefusal(ctx context.Context, c *pgxpool.Conn, o *sale.Order) sale.Reply {
	var code string
	switch err := c.QueryRow(ctx, selectOutcome, o.SKU, o.Key, o.User, o.Qty).Scan(&code); {
	case err != nil:
		return postgresFailure(err)
	case code == "accepted": // a replay
		return sale.Reply{Status: sale.Accepted, ID: o.Key}
	case code == "conflict": // with a transaction that has since rolled back
		return adapter.Failed(code)
	}
	return adapter.Refused(code)
}

// commitReply classifies the result of a commit. A lost connection leaves the outcome unknown.
func commitReply(o *sale.Order, err error) sale.Reply {
	if err == nil {
		return sale.Reply{Status: sale.Accepted, ID: o.Key}
	}
	pgErr, ok := errors.AsType[*pgconn.PgError](err)
	rolledBack := ok && pgErr.SeverityUnlocalized == "ERROR"
	if rolledBack || pgconn.SafeToRetry(err) {
		return postgresFailure(err)
	}
	return adapter.Unknown("connection")
}

// postgresFailure is the reply if nothing can have been committed.
func postgresFailure(err error) sale.Reply {
	if pgErr, ok := errors.AsType[*pgconn.PgError](err); ok {
		return adapter.Failed("sqlstate_" + pgErr.Code)
	}
	return adapter.Failed("connection")
}

// Resolve implements adapter.Target. The insert waits for any open transaction with the same key.
func (t *Postgres) Resolve(ctx context.Context, o sale.Order) (sale.Reply, error) {
	const insertFence = "insert into orders values ($1, $2, '', 0, false, true) on conflict do nothing"
	if _, err := t.pool.Exec(ctx, insertFence, o.SKU, o.Key); err != nil {
		return sale.Reply{}, err
	}
	var code string
	err := t.pool.QueryRow(ctx, selectOutcome, o.SKU, o.Key, o.User, o.Qty).Scan(&code)
	if code == "accepted" {
		return sale.Reply{Status: sale.Accepted, ID: o.Key}, err
	}
	return adapter.Fenced, err
}

// Counters implements adapter.Target.
func (t *Postgres) Counters(ctx context.Context, sku string) (c sale.Counters, err error) {
	const query = "select stock, available, stock - available from skus where sku = $1"
	err = t.pool.QueryRow(ctx, query, sku).Scan(&c.Stock, &c.Available, &c.Held)
	return c, err
}

// Sources implements adapter.Target.
func (t *Postgres) Sources(ctx context.Context, skus []string) []sale.Source {
	const query = "select sku, idempotency_key, user_id, qty from orders where sku = any($1) and not fenced"
	return []sale.Source{{Name: "postgres", Orders: func(visit func(sale.Record)) error {
		rows, _ := t.pool.Query(ctx, query, skus) // ForEachRow returns the error
		r := sale.Record{State: "held"}
		_, err := pgx.ForEachRow(rows, []any{&r.SKU, &r.Key, &r.User, &r.Qty}, func() error {
			r.ID = r.Key
			visit(r)
			return nil
		})
		return err
	}}}
}

// Close stops the temporary server, or drops this run's schema from an existing server.
func (t *Postgres) Close() (err error) {
	if t.schema != "" && !t.server.started() {
		ctx, cancel := context.WithTimeout(context.Background(), adapter.AdminTimeout)
		defer cancel()
		_, err = t.pool.Exec(ctx, "drop schema "+t.schema+" cascade")
	}
	if t.pool != nil {
		t.pool.Close()
	}
	return errors.Join(err, t.standby.close(), t.server.close())
}
