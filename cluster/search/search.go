// Package search finds orders across all SKUs, in memory or in the database. It runs on the node
// with the client's connection, and stores nothing between two pages. Start at [Searcher.Find].
//
// Only users have an index, because every index costs each order time and memory. A search by user
// therefore takes one step in each shard, all at once. Any other search scans. It sends short steps
// one after another (memory.go, database.go), and a pacer spaces them out so that the sale keeps
// its processors. If the time of a page ends first, its cursor continues the scan.
//
// Invariants:
//   - An order that matches during the whole listing appears exactly once.
//   - A page from memory includes every change that was acknowledged before its request, because
//     leaders answer the steps (R9).
//   - A shard that cannot be searched fails the page, and is never left out.
//   - A cursor grants nothing, because each step checks the owner of each order.
package search

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"holdfast/internal/share"
	"holdfast/stock"
	"holdfast/stock/ledger"
)

// These bound the paced searches of a node, so that each gets a step within the default timeout.
const (
	maxMemorySearches   = 16
	maxDatabaseSearches = 6
)

// Errors of Find, besides a *ShardError.
var (
	ErrCursor     = errors.New("search: the cursor belongs to another search")
	ErrBusy       = errors.New("search: other searches use up the node's budget")
	ErrNoDatabase = errors.New("search: no database has these orders")
	ErrDatabase   = errors.New("search: the database is unavailable")
)

// ShardError is the outcome of a request that a shard has not answered.
type ShardError struct{ stock.Outcome }

// Error implements error.
func (e *ShardError) Error() string { return "search: " + e.Code.String() }

// Source is the place that a search reads.
type Source string

// Without a source, a search reads memory. If that lacks an order with a given ID, or with a
// payment ID or client reference of any user, the search continues in the database.
const (
	FromMemory   Source = "memory"
	FromDatabase Source = "database"
)

// Core executes the requests of either real or shadow searches. api.Core documents the methods.
type Core interface {
	DoAll(ctx context.Context, rs []ledger.Request) []stock.Outcome
	Shards() []stock.Partition
}

// Query requests one page.
type Query struct {
	ledger.Reader
	Filter stock.OrderFilter
	// ID, unless it is zero, selects one order. The filter must then be empty.
	ID     stock.OrderID
	Source Source
	Limit  int
	Cursor string
	// Party has a share of the paced searches. The orders of share.Shadow are in no database.
	Party string
	// Staff paces a search by user too, because no buyer waits for it.
	Staff bool
}

// Page is a part of the result. It may be short or empty although Next is not.
type Page struct {
	Orders []stock.Order
	Source Source
	// Partial is set if later pages examine further orders, which may be newer.
	Partial bool
	// OlderInDatabase is set if the database may have orders that have left memory.
	OlderInDatabase bool
	// Next is the cursor of the next page, or "".
	Next string
}

// Config configures a Searcher. All fields are optional.
type Config struct {
	// Database is nil if the cluster has none.
	Database *Database
	// Changes returns a running count of the rows that have changed on this node. Without it,
	// searches are not paced.
	Changes    func() int64
	Registerer prometheus.Registerer
}

// Searcher runs the searches of a node. It is safe for concurrent use.
type Searcher struct {
	database *Database
	// Each source has its own pacer, so that the long steps of one do not delay the other.
	memoryPacer, databasePacer pacer
}

// New returns a Searcher, which starts no goroutine.
func New(cfg Config) *Searcher {
	f := promauto.With(cfg.Registerer)
	work := f.NewCounterVec(prometheus.CounterOpts{
		Name: "holdfast_search_work_seconds_total", Help: "Estimated processor time of this node's paced searches, by source.",
	}, []string{"source"})
	s := &Searcher{
		database:      cfg.Database,
		memoryPacer:   pacer{limit: maxMemorySearches, changes: cfg.Changes, work: work.WithLabelValues(string(FromMemory))},
		databasePacer: pacer{limit: maxDatabaseSearches, changes: cfg.Changes, work: work.WithLabelValues(string(FromDatabase))},
	}
	f.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "holdfast_search_pending_requests", Help: "Paced searches for orders that run or wait (searches).",
	}, func() float64 { return float64(s.memoryPacer.running.Used() + s.databasePacer.running.Used()) })
	return s
}

// call is the state of one Find.
type call struct {
	*Searcher
	Query
	core   Core
	shards []stock.Partition
	cursor cursor
	// No step starts after stopAt, which leaves time to read the orders.
	stopAt time.Time
	// pacer is nil unless the call counts in its running searches.
	pacer *pacer

	// matches has the newest Limit+1 matches in memory so far, and whole some of their orders.
	matches []stock.Match
	whole   map[stock.OrderID]*stock.Order
}

// Find returns one page. ctx must have a deadline. The scan takes at most half of that time.
func (s *Searcher) Find(ctx context.Context, core Core, q Query) (Page, error) {
	deadline, _ := ctx.Deadline()
	c := &call{
		Searcher: s, Query: q, core: core, shards: core.Shards(), stopAt: time.Now().Add(time.Until(deadline) / 2),
		whole: make(map[stock.OrderID]*stock.Order),
	}
	defer c.releaseSlot()
	if err := c.readCursor(); err != nil {
		return Page{}, err
	}
	if c.cursor.inDatabase {
		return c.searchDatabase(ctx)
	}
	page, err := c.searchMemory(ctx)
	if err != nil || !c.continuesInDatabase(&page) {
		return page, err
	}
	c.cursor = cursor{inDatabase: true}
	stored, err := c.searchDatabase(ctx)
	// The cursor saves a retry the scan of memory.
	if errors.Is(err, ErrBusy) && !c.byID() {
		page.Partial = true
		page.Next = c.nextCursor()
		return page, nil
	}
	return stored, err
}

func (c *call) byID() bool { return c.ID != stock.OrderID{} }

func (c *call) hasDatabase() bool { return c.database != nil && c.Party != share.Shadow }

func (c *call) continuesInDatabase(page *Page) bool {
	switch {
	case c.Source != "" || !c.hasDatabase():
		return false
	case c.cursor.found || page.Next != "":
		return false
	case c.byID():
		return true
	}
	return page.OlderInDatabase && c.Filter.User == "" && cmp.Or(c.Filter.PaymentID, c.Filter.ClientRef) != ""
}

// pace waits until a step may start, and returns false if the page has no slot or time for it.
func (c *call) pace(ctx context.Context, p *pacer, cost time.Duration) bool {
	if c.pacer != p {
		c.releaseSlot()
		if !p.running.Take(c.Party, 1, p.limit) {
			return false
		}
		c.pacer = p
	}
	return p.wait(ctx, cost, c.stopAt)
}

func (c *call) releaseSlot() {
	if c.pacer != nil {
		c.pacer.running.Return(c.Party, 1)
		c.pacer = nil
	}
}
