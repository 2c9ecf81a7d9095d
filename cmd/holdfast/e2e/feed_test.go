package e2e

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	_ "modernc.org/sqlite" // the consumer's database

	"holdfast/bench/sale"
	"holdfast/client"
	"holdfast/cmd/holdfast/demo"
	"holdfast/cmd/holdfast/fleettest"
	"holdfast/internal/testkit/longtest"
	"holdfast/internal/testkit/waittest"
	"holdfast/storage"
)

var feedKills = flag.Int("feedkills", 4, "how many processes TestFeedAcrossKills kills; 50 for acceptance")

func openConsumerDB(path string) (*sql.DB, error) {
	return sql.Open("sqlite", "file:"+path+"?_pragma=busy_timeout(60000)&_pragma=journal_mode(wal)&_txlock=immediate")
}

// feedConsumer is the program "feedconsumer DATABASE ADMIN-ADDR". It copies the events into SQLite,
// in one transaction with the cursor.
func feedConsumer() {
	consume := func() error {
		db, err := openConsumerDB(os.Args[1])
		if err != nil {
			return err
		}
		var q client.FeedQuery
		if err := db.QueryRow("select cursor from position").Scan(&q.Cursor); err != nil {
			return err
		}
		c, err := client.New(client.Config{AdminAddr: os.Args[2]})
		if err != nil {
			return err
		}
		return c.Follow(context.Background(), q, func(page client.FeedPage) error {
			events, _ := json.Marshal(page.Events)
			_, err := db.Exec("begin; insert into pages values (?1); update position set cursor = ?2; commit", events, page.NextCursor)
			return err
		})
	}
	fmt.Fprintln(os.Stderr, consume())
	os.Exit(1)
}

// victim is a program that reads the feed through a random node each time it starts.
type victim struct {
	t    *testing.T
	f    *fleettest.Fleet
	args []string // the node's address follows
	cmd  *exec.Cmd
}

func startVictim(t *testing.T, f *fleettest.Fleet, args ...string) *victim {
	v := &victim{t: t, f: f, args: args}
	v.start()
	t.Cleanup(v.kill)
	return v
}

func (v *victim) start() {
	v.cmd = exec.Command(v.args[0], append(v.args[1:], v.f.Nodes[rand.IntN(len(v.f.Nodes))].Addrs[1])...)
	v.cmd.Stderr = &strings.Builder{}
	if err := v.cmd.Start(); err != nil {
		v.t.Fatal(err)
	}
}

func (v *victim) kill() {
	_ = v.cmd.Process.Kill() // fails only if the process has ended, which is checked next
	if err := v.cmd.Wait(); v.cmd.ProcessState.Exited() {
		v.t.Errorf("%s ended by itself: %v\n%s", v.args[0], err, v.cmd.Stderr)
	}
}

// pageReceiver receives webhooks. It applies a page only if the page continues its cursor.
type pageReceiver struct {
	mu     sync.Mutex
	cursor string
	events []client.Event
}

func (r *pageReceiver) ServeHTTP(w http.ResponseWriter, req *http.Request) {
	var hook struct{ Data client.FeedPage }
	if err := json.NewDecoder(req.Body).Decode(&hook); err != nil {
		w.WriteHeader(http.StatusBadRequest) // The relay was killed while it sent the page.
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.cursor == "" || r.cursor == hook.Data.Cursor {
		r.cursor, r.events = hook.Data.NextCursor, append(r.events, hook.Data.Events...)
	}
}

func (r *pageReceiver) received() ([]client.Event, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.events, nil
}

// Nodes, a consumer and the relay are killed in turn. Frequent snapshots truncate the log, so that
// a restarted node depends on its feed files and on its peers.
func TestFeedAcrossKills(t *testing.T) {
	longtest.Skip(t, wholeProcesses)
	t.Parallel()
	f, dir := fleettest.Start(t, fleettest.Options{Args: []string{"--snapshot-age", "1s"}}), t.TempDir()
	skus := f.CreateSKUs(4, ampleStock)
	database, secret := filepath.Join(dir, "consumer.db"), filepath.Join(dir, "secret")
	db, err := openConsumerDB(database)
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	_, err = db.Exec("create table pages (events); create table position (cursor); insert into position values ('start')")
	if err := errors.Join(err, os.WriteFile(secret, []byte("whsec_"+strings.Repeat("A", 44)), 0o600)); err != nil {
		t.Fatal(err)
	}
	receiver := &pageReceiver{}
	hooks := httptest.NewServer(receiver)
	t.Cleanup(hooks.Close)
	readers := []*victim{
		startVictim(t, f, "feedconsumer", database),
		startVictim(t, f, "holdfast", "feed", "relay", "--url", hooks.URL, "--secret-file", secret,
			"--state-file", filepath.Join(dir, "state"), "--cursor", "start", "--admin-addr"),
	}

	load := f.Load(fleettest.LoadConfig{SKUs: skus})
	for round := range *feedKills {
		f.AwaitSales(skus, 1+rand.IntN(40))
		switch n := f.Nodes[rand.IntN(len(f.Nodes))]; {
		case round%3 > 0:
			readers[round%3-1].kill()
			readers[round%3-1].start()
		case round%12 == 3:
			f.KillAll()
			f.StartAll(f.Nodes...)
		default:
			n.Kill()
			f.AwaitSales(skus, 1+rand.IntN(40))
			n.Restart()
		}
	}
	f.AwaitSales(skus, 10)
	load.Stop()
	f.Audit() // The databases now have exactly the orders of the log.
	want := storedOrders(t, f.Nodes[0])
	awaitOrders(f, "the consumer", want, func() ([]client.Event, error) { return consumedEvents(db) })
	awaitOrders(f, "the relay's receiver", want, receiver.received)
}

func consumedEvents(db *sql.DB) (all []client.Event, err error) {
	rows, err := db.Query("select events from pages order by rowid")
	if err != nil {
		return nil, err
	}
	defer rows.Close()
	for rows.Next() {
		var text []byte
		var events []client.Event
		if err := errors.Join(rows.Scan(&text), json.Unmarshal(text, &events)); err != nil {
			return nil, err
		}
		all = append(all, events...)
	}
	return all, rows.Err()
}

// storedOrder is the part of a row that events also determine.
type storedOrder struct {
	state   string
	version uint64
}

func storedOrders(t *testing.T, n *fleettest.Node) map[string]storedOrder {
	rows, err := storage.ReadOrders(t.Context(), filepath.Join(n.DataDir, "orders.db"))
	if err != nil {
		t.Fatal(err)
	}
	orders := make(map[string]storedOrder)
	for _, row := range rows {
		orders[row.ID] = storedOrder{row.State, uint64(row.Version)}
	}
	return orders
}

// awaitOrders waits until the events add up to the wanted orders, and each event occurs once.
func awaitOrders(f *fleettest.Fleet, who string, want map[string]storedOrder, read func() ([]client.Event, error)) {
	f.Await(who+" has every event once", func() error {
		events, err := read()
		feed, seen := demo.NewFeed(), make(map[string]bool)
		for _, e := range events {
			err = errors.Join(err, feed.Apply(e))
			if seen[e.ID] {
				return fmt.Errorf("event %s occurs twice", e.ID)
			}
			seen[e.ID] = true
		}
		orders, equal := 0, 0
		err = errors.Join(err, feed.Source(who).Orders(func(r sale.Record) {
			orders++
			if want[r.ID].state == r.State {
				equal++
			}
		}))
		if orders != len(want) || equal != orders || len(feed.Violations) > 0 {
			return fmt.Errorf("%d of %d orders are among the %d stored; wrong balances: %.300q", equal, orders, len(want), feed.Violations)
		}
		return err
	})
}

// A cursor expires at the disk limit. The consumer resynchronizes while orders keep changing.
func TestFeedResync(t *testing.T) {
	t.Parallel()
	const limit = 1 << 20
	f := fleettest.Start(t, fleettest.Options{Nodes: 1, Shards: 2, Args: []string{"--feed-bytes", fmt.Sprint(limit)}})
	n, ctx := f.Nodes[0], waittest.Context(t)
	skus, c := f.CreateSKUs(2, ampleStock), n.Retrying
	late, err := c.Feed(ctx, client.FeedQuery{})
	if err != nil {
		t.Fatal(err)
	}
	for batch := 0; err == nil; batch++ {
		items := make([]client.BatchItem, 200)
		for i := range items {
			key := fmt.Sprint(batch, "-", i, strings.Repeat("x", 100))
			items[i] = client.BatchItem{Key: key, NewOrder: client.NewOrder{SKU: skus[i%2], User: key, ClientRef: key}}
		}
		if _, err := c.PlaceBatch(ctx, items); err != nil {
			t.Fatal(err)
		}
		if size := treeBytes(filepath.Join(n.DataDir, "feed")); size > limit {
			t.Fatalf("the feed has %d bytes", size)
		}
		_, err = c.Feed(ctx, client.FeedQuery{Cursor: late.Cursor, Limit: 1})
	}
	if p, ok := errors.AsType[*client.Problem](err); !ok || p.Status != 410 || p.Code != "cursor_expired" || p.OldestCursor == "" {
		t.Fatal(err)
	}

	// A position at the start of the feed would expire with the next orders.
	f.Await("the database has caught up", func() error {
		if page, err := c.Feed(ctx, client.FeedQuery{Cursor: client.FeedStored, Limit: 1}); err != nil || len(page.Events) > 0 {
			return fmt.Errorf("%+v, %v", page, err)
		}
		return nil
	})
	load := f.Load(fleettest.LoadConfig{SKUs: skus, Pace: 50 * time.Millisecond})
	f.AwaitSales(skus, 20)
	var page client.FeedPage
	f.Await("the database is within the feed's retention", func() (err error) {
		page, err = c.Feed(ctx, client.FeedQuery{Cursor: client.FeedStored, Limit: 1})
		return err
	})
	mirror, cursor := storedOrders(t, n), page.Cursor
	f.AwaitSales(skus, 20)
	load.Stop()
	applied := 0
	f.Await("the consumer's copy equals the database", func() error {
		page, err = c.Feed(ctx, client.FeedQuery{Cursor: cursor, Types: []string{"order"}})
		if err != nil {
			t.Fatal(err)
		}
		for _, e := range page.Events {
			var data client.OrderEventData
			if err := json.Unmarshal(e.Data, &data); err == nil && e.Version > mirror[data.Order].version {
				mirror[data.Order] = storedOrder{strings.TrimPrefix(e.Type, "order."), e.Version}
				applied++
			}
		}
		cursor = page.NextCursor
		if applied < 20 || !maps.Equal(mirror, storedOrders(t, n)) {
			return fmt.Errorf("%d orders after %d events", len(mirror), applied)
		}
		return nil
	})
}

// treeBytes returns at most the size that the files had at one moment. They only grow or vanish, so
// it counts the files that still exist after all were measured.
func treeBytes(dir string) (total int64) {
	entries, _ := os.ReadDir(dir)
	sizes := make(map[string]int64)
	for _, entry := range entries {
		if info, err := entry.Info(); err == nil {
			sizes[entry.Name()] = info.Size()
		}
	}
	for name, size := range sizes {
		if _, err := os.Stat(filepath.Join(dir, name)); err == nil {
			total += size
		}
	}
	return total
}
