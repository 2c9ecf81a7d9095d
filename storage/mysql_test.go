package storage

import (
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"holdfast/internal/testkit/longtest"
	"holdfast/internal/testkit/waittest"
	"holdfast/stock"
	"holdfast/storage/mysqltest"
)

// The following tests share their bodies with those for PostgreSQL. So do all callers of overSinks.

func TestMySQLKilledUnderAStream(t *testing.T) {
	longtest.Skip(t, "repeated faults of a real server")
	killedUnderAStream(t, mysqltest.Shared(t))
}

func TestMySQLNetworkCut(t *testing.T) {
	t.Parallel()
	networkCut(t, mysqltest.Shared(t), "")
}

func TestMySQLConnectionsReset(t *testing.T) {
	longtest.Skip(t, "repeated faults of a real server")
	t.Parallel()
	connectionsReset(t, mysqltest.Shared(t))
}

func TestMySQLTwoLeadersOverAShakyNetwork(t *testing.T) {
	longtest.Skip(t, "repeated faults of a real server")
	t.Parallel()
	twoLeadersOverAShakyNetwork(t, mysqltest.Shared(t))
}

func TestMySQLCloseDoesNotWaitForSilentServer(t *testing.T) {
	closeBesideSilentServer(t, mysqltest.Shared(t), "go-sql-driver")
}

func TestMySQLDroppedTablesAreNoticedAndRefilled(t *testing.T) {
	t.Parallel()
	droppedTablesAreRefilled(t, mysqltest.Shared(t), "drop database %s")
}

func TestMySQLRolledBackDatabaseIsRefilled(t *testing.T)  { rolledBackIsRefilled(t, mysqlURL(t)) }
func TestMySQLRefusedRowIsNotSkipped(t *testing.T)        { refusedRowIsNotSkipped(t, mysqlURL(t)) }
func TestMySQLLateTransactionFailsByItsTerm(t *testing.T) { lateTransactionFails(t, mysqlURL(t)) }
func TestMySQLTransactionAbortsWhenTermEnds(t *testing.T) { abortsWhenTermEnds(t, mysqlURL(t)) }

func TestMySQLStaleVersionNeverOverwrites(t *testing.T) { staleVersionNeverOverwrites(t, mysqlURL(t)) }

func TestMySQLLeaderChangesNeverRegress(t *testing.T) {
	t.Parallel()
	triggers := []string{"create table backwards (what text, was bigint, became bigint) engine = InnoDB"}
	for _, c := range [][2]string{{"orders", "version"}, {"skus", "version"}, {"cursor", "log_index"}, {"cursor", "term"}} {
		const trigger = `create trigger %[1]s_%[2]s before update on %[1]s for each row
			if new.%[2]s < old.%[2]s then insert into backwards values ('%[1]s_%[2]s', old.%[2]s, new.%[2]s); end if`
		triggers = append(triggers, fmt.Sprintf(trigger, c[0], c[1]))
	}
	leaderChangesNeverRegress(t, mysqlURL(t), triggers)
}

func TestMySQLStatementsCancelled(t *testing.T) {
	t.Parallel()
	for _, what := range []string{"query", "connection"} {
		t.Run(what, func(t *testing.T) {
			name, sink := mysqltest.Shared(t).Schema(t)
			admin, _ := mysqltest.Connect(t, mysqltest.Shared(t).URL(""))
			statementsCancelled(t, sink, func() int {
				var id int64
				query := "select id from information_schema.processlist where command = 'Query' and db = '" + name + "'"
				if admin.QueryRowContext(t.Context(), query).Scan(&id) != nil {
					return 0
				}
				_, err := admin.ExecContext(t.Context(), fmt.Sprint("kill ", what, " ", id))
				return int(boolToInt(err == nil)) // the session may have ended
			})
		})
	}
}

func TestMySQLLockBlocksOnlyTheFlush(t *testing.T) {
	longtest.Skip(t, "a lock timeout is at least one second")
	t.Parallel()
	const remedy = "end the session that holds the lock"
	t.Run("table", func(t *testing.T) {
		sink := mysqlURL(t)
		lockBlocksOnlyTheFlush(t, sink, remedy, func() func() { return mysqltest.Lock(t, sink, "orders") })
	})
	t.Run("row", func(t *testing.T) {
		sink := mysqlURL(t)
		lockBlocksOnlyTheFlush(t, sink, remedy, func() func() {
			conn, disconnect := mysqltest.Connect(t, sink)
			for _, statement := range []string{"begin", "select * from skus for update"} {
				if _, err := conn.ExecContext(t.Context(), statement); err != nil {
					t.Fatal(err)
				}
			}
			return disconnect
		})
	})
}

// The dead leader's connection stays open, as after a power failure.
func TestMySQLFreesTheLocksOfADeadLeader(t *testing.T) {
	longtest.Skip(t, "waits for the server's timeout")
	t.Parallel()
	sink, m := mysqlURL(t), newModel(50, 1)
	dead, _ := session(t, config(sink, m))
	db := dead.(*sqlSession).db
	var settings string
	const query = "select concat_ws(' ', @@wait_timeout, @@innodb_lock_wait_timeout, @@lock_wait_timeout)"
	if err := db.queryRow(t.Context(), query).Scan(&settings); err != nil || settings != "30 1 1" {
		t.Fatalf("the timeouts are %q (%v)", settings, err)
	}
	if err := db.exec(t.Context(), "begin; select * from {schema}.cursor for update; set wait_timeout = 1"); err != nil {
		t.Fatal(err)
	}
	m.change(20)
	mustClose(t, mustOpen(t, config(sink, m)))
	requireSame(t, sink, m)
	if db.exec(t.Context(), "commit") == nil {
		t.Error("the dead leader's transaction was still open")
	}
}

func TestMySQLPasswordsAreNeverShown(t *testing.T) {
	t.Parallel()
	server := mysqltest.Shared(t)
	passwordsAreNeverShown(t, map[string]string{
		"no server":      "mysql://admin:" + mysqltest.Password + "@127.0.0.1:1/shop",
		"no database":    server.URL("nowhere"),
		"wrong password": server.URLFor("admin", mysqltest.Password+"x", "shop"),
		// The server has no certificate, or a self-signed one.
		"unverified": strings.Replace(mysqlURL(t), "tls=preferred", "tls=true", 1),
	})
}

func TestMySQLURLs(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct{ sink, shown, problem string }{
		{"mysql://ann@db/shop", "mysql://ann@db/shop", ""},
		{"mysql://ann:s3cret@[::1]:3307/shop?tls=true", "mysql://ann:xxxxx@[::1]:3307/shop?tls=true", ""},
		{"mysql://ann:s3cret@db", "mysql://ann:xxxxx@db", "a database"},
		{"mysql://db/shop", "mysql://db/shop", "a user"},
		{"mysql://ann@a:1,b:2/shop", "mysql://ann@a:1,b:2/shop", "USER@HOST:PORT"},
		{"mysql://ann:s3cret@tcp(db:3306)/shop", "mysql://xxxxx", "USER@HOST:PORT"},
		{"mysql://ann:1/s3cret@db/shop", "mysql://xxxxx", "%XX"},
		{"mysql://ann:s3cret#@db/shop", "mysql://xxxxx", "%XX"},
		{"mysql://ann:s3cret%@db/shop", "mysql://ann:xxxxx@db/shop", "%XX"},
		{"mysql://ann@db/shop?password=s3cret", "mysql://ann@db/shop?password=xxxxx", "only the parameters"},
		{"mysql://ann@db/shop?tls=false&tls=true", "mysql://ann@db/shop?tls=false&tls=true", "at most once"},
		{"mysql://ann@db/shop?tls=yes", "mysql://ann@db/shop?tls=yes", "use true"},
		{"mysql://ann@db/shop?connect_timeout=0", "mysql://ann@db/shop?connect_timeout=0", "seconds"},
	} {
		err, shown := CheckSink(tc.sink), RedactSink(tc.sink)
		text := fmt.Sprint(err)
		if (err == nil) != (tc.problem == "") || !strings.Contains(text, tc.problem) || strings.Contains(text, "s3cret") {
			t.Errorf("%s: %v, want %q", tc.sink, err, tc.problem)
		}
		if shown != tc.shown || Redacted(shown) != (shown != tc.sink) {
			t.Errorf("%s is shown as %s, want %s", tc.sink, shown, tc.shown)
		}
	}
}

// The user has only the documented grant, and the names need quoting everywhere.
func TestMySQLLeastPrivilegesAndPasswordFromTheEnvironment(t *testing.T) {
	server := mysqltest.Shared(t)
	const database, password = "shop-$1;`?", "p/w?#@:"
	quoted, admin := backquote(database), server.URL("")
	mysqltest.Exec(t, admin, "create database "+quoted, "create user seller identified by '"+password+"' with max_user_connections 50",
		"grant select on "+quoted+".* to seller")
	defer mysqltest.Exec(t, admin, "drop database "+quoted, "drop user seller")
	sink := server.URLFor("seller", "", database)
	t.Setenv("MYSQL_PWD", "")
	if _, err := ProbeSink(t.Context(), sink, ""); !strings.Contains(fmt.Sprint(err), "MYSQL_PWD") {
		t.Errorf("without a password: %v", err)
	}
	t.Setenv("MYSQL_PWD", password)
	m := newModel(51, 1)
	for _, schema := range []int{0, currentSchema} {
		r, err := ProbeSink(t.Context(), sink, "cluster-b")
		if err != nil || len(r.Missing) != 1 || r.SchemaVersion != schema {
			t.Fatalf("without privileges: %+v, %v", r, err)
		}
		mysqltest.Exec(t, admin, r.Missing...)
		r, err = ProbeSink(t.Context(), sink, "cluster-b")
		if err != nil || len(r.Missing) > 0 || r.SchemaVersion != schema || (r.OtherCluster == "cluster-a") != (schema > 0) ||
			r.ReadOnly || r.Free < 1 || r.UnderLimit < 1 || r.UnderLimit > 49 {
			t.Fatalf("with privileges: %+v, %v", r, err)
		}
		m.change(50)
		mustClose(t, mustOpen(t, config(sink, m)))
		requireAudit(t, sink, m)
		mysqltest.Exec(t, admin, "revoke update on "+quoted+".* from seller")
	}
}

func TestMySQLReportsUnsafeServerSettings(t *testing.T) {
	sink := mysqlURL(t)
	defer run(t, sink, "set global innodb_flush_log_at_trx_commit = 1", "set global read_only = 0")
	for value, warnings := range map[string]int{"1": 0, "2": 1} {
		run(t, sink, "set global innodb_flush_log_at_trx_commit = "+value)
		var log lockedBuffer
		c := config(sink, newModel(52, 1), newModel(53, 2))
		c.Logger = slog.New(slog.NewTextHandler(&log, nil))
		mustClose(t, mustOpen(t, c))
		r, err := ProbeSink(t.Context(), sink, c.ClusterID)
		if err != nil || r.FlushLogAtCommit != value || strings.Count(log.String(), "innodb_flush_log_at_trx_commit") != warnings {
			t.Errorf("with %s: %+v, %v, log:\n%s", value, r, err, log.String())
		}
	}
	run(t, sink, "set global read_only = 1")
	if r, err := ProbeSink(t.Context(), sink, ""); err != nil || !r.ReadOnly {
		t.Errorf("a replica: %+v, %v", r, err)
	}
}

// Each name is a SKU, a user and a part of a refund's key. The batch exceeds max_allowed_packet and
// the limit of placeholders.
func TestMySQLKeepsNamesApart(t *testing.T) {
	t.Parallel()
	names := []string{
		"a", "A", "a ", " a", "á", "a\u0301", "ß", "ss", "😀", "😁", `'); drop table skus; -- \`, "?", "$1", "{schema}", "NULL",
		strings.Repeat(`'`, 255), strings.Repeat(`\`, 255), strings.Repeat("😀", 63) + "end",
	}
	sink := mysqlURL(t)
	s, _ := session(t, config(sink, newModel(54, 1)))
	b := Batch{Term: 1, Changes: stock.Changes{UpTo: 1}}
	for _, name := range names {
		b.SKUs = append(b.SKUs, stock.SKU{Spec: stock.Spec{SKU: name}, Version: 1})
		b.Refunds = append(b.Refunds, stock.Refund{PaymentID: name, Owner: name, Version: 1})
	}
	users := make(map[string]string)
	for i := range uint64(4096) {
		o := benchmarkOrder(i, 1)
		o.User = names[i%uint64(len(names))]
		b.Orders, users[o.ID.String()] = append(b.Orders, o), o.User
	}
	if err := s.Write(t.Context(), b); err != nil {
		t.Fatal(err)
	}
	skus, err1 := ReadSKUs(t.Context(), sink)
	refunds, err2 := ReadRefunds(t.Context(), sink)
	orders, err3 := ReadOrders(t.Context(), sink)
	if err := errors.Join(err1, err2, err3); err != nil || len(skus) != len(names) || len(refunds) != len(names) || len(orders) != len(users) {
		t.Fatalf("%d SKUs, %d refunds and %d orders: %v", len(skus), len(refunds), len(orders), err)
	}
	for i, name := range slices.Sorted(slices.Values(names)) {
		if skus[i].SKU != name || refunds[i].PaymentID != name {
			t.Errorf("SKU %q and payment %q, want %q", skus[i].SKU, refunds[i].PaymentID, name)
		}
	}
	for _, o := range orders {
		if o.User != users[o.ID] {
			t.Fatalf("user %q, want %q", o.User, users[o.ID])
		}
	}
	// Package stock rejects such names. If one got through, it must not become another SKU's name.
	for _, name := range []string{"a\xff", strings.Repeat("x", 256)} {
		changes := stock.Changes{UpTo: 2, SKUs: []stock.SKU{{Spec: stock.Spec{SKU: name}, Version: 2}}}
		if err := s.Write(t.Context(), Batch{Term: 1, Since: 1, Changes: changes}); !strings.Contains(fmt.Sprint(err), "skus: Error") {
			t.Errorf("writing %q: %v", name, err)
		}
	}
}

func TestMySQLRefusesAConvertedTable(t *testing.T) {
	t.Parallel()
	sink, m := mysqlURL(t), newModel(55, 1)
	mustClose(t, mustOpen(t, config(sink, m)))
	run(t, sink, "alter table skus convert to character set utf8mb4 collate utf8mb4_bin")
	m.change(20)
	f := mustOpen(t, config(sink, m))
	waittest.Until(t, "reported", func() bool { return f.Status()[0].Err != nil })
	_, err := ProbeSink(t.Context(), sink, "cluster-a")
	_, remedy, found := strings.Cut(fmt.Sprint(err), "run: ")
	if !found {
		t.Fatalf("probe: %v", err)
	}
	run(t, sink, remedy)
	mustClose(t, f)
	requireSame(t, sink, m)
}

func TestMySQLForeignTablesAreLeftAlone(t *testing.T) {
	t.Parallel()
	const marker = "create table holdfast_schema (version bigint)"
	version := func(v int) string { return fmt.Sprintf("insert into holdfast_schema values (%d)", v) }
	begun := fmt.Sprintf("%s comment 'Holdfast schema %d'", marker, currentSchema)
	for _, tc := range []struct {
		name string
		make []string
		want error
	}{
		{"the shop's orders", []string{"create table orders (id int)"}, ErrForeignFile},
		{"the shop's view", []string{"create view skus as select 1 as sku"}, ErrForeignFile},
		{"the shop's orders after a crashed set-up", []string{begun, "create table orders (id int)"}, ErrForeignFile},
		{"another mark", []string{"create table holdfast_schema (motto text)"}, ErrForeignFile},
		{"another empty mark", []string{marker}, ErrForeignFile},
		{"our mark without tables", []string{marker, version(currentSchema)}, ErrForeignFile},
		{"a development build", []string{marker, version(1)}, ErrOldSchema},
		{"newer schema", []string{marker, version(currentSchema + 1)}, ErrNewerSchema},
	} {
		t.Run(tc.name, func(t *testing.T) {
			sink := mysqlURL(t)
			run(t, sink, tc.make...)
			before := dump(t, sink, "", "show tables")
			if _, err := Open(config(sink, newModel(56, 1))); !errors.Is(err, tc.want) {
				t.Errorf("open: %v, want %v", err, tc.want)
			}
			if after := dump(t, sink, "", "show tables"); !slices.Equal(before, after) {
				t.Errorf("the tables were changed from %v to %v", before, after)
			}
		})
	}
}

// Several nodes start at once, on whatever a crash has left of the set-up.
func TestMySQLSetUpIsRepeatable(t *testing.T) {
	t.Parallel()
	sink := mysqlURL(t)
	run(t, sink, "create table customers (id int)")
	c, err := config(sink).withDefaults()
	if err != nil {
		t.Fatal(err)
	}
	c.lockTimeout, c.statementTimeout = time.Minute, waittest.Patience
	place, err := newSink(&c)
	if err != nil {
		t.Fatal(err)
	}
	for _, missing := range []string{"orders, skus, refunds, cursor", "refunds, cursor", ""} {
		var nodes sync.WaitGroup
		for shard := range uint32(4) {
			nodes.Go(func() {
				s, _, err := place.Connect(t.Context(), shard)
				if err == nil {
					err = s.Close()
				}
				if err != nil {
					t.Error(err)
				}
			})
		}
		nodes.Wait()
		if cursors := dump(t, sink, "", "select shard from cursor"); len(cursors) != 4 {
			t.Errorf("cursors: %v", cursors)
		}
		if missing != "" {
			run(t, sink, "delete from holdfast_schema", "drop table "+missing)
		}
	}
}
