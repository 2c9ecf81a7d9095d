// Package demo runs a complete sale on a temporary cluster, kills the leader in the middle, and
// verifies the result.
//
// Run starts the nodes as subprocesses and sends a crowd of buyers to them over HTTP. Afterwards it
// compares four records with the checker in bench/sale: the replies that the buyers received,
// and each node's log replayed from disk, SQLite database and change feed.
//
// The sneaker has twelve sizes and one limit across them (sizes.go). Some buyers order a cart with
// a second SKU, which must be sold whole or not at all.
//
// With Config.Browser, the sale runs at human speed (browser.go) and has a shop page (shop.go).
//
// Every step waits for an event instead of a fixed time, so a slow machine only takes longer.
package demo

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"sync"
	"time"

	"holdfast/bench/fleet"
	"holdfast/bench/load"
	"holdfast/client"
)

const (
	sku          = "sneaker"
	limitPerUser = 1
	// accessory is the second line of every cart. It never sells out, and it sorts after sku, whose
	// leader therefore coordinates the carts when it is killed.
	accessory      = "socks"
	accessoryStock = 1_000_000_000
	// The leader is killed once this share of the stock has been ordered. Orders are then in
	// flight, and enough stock remains for the next leader.
	killAtPercent = 40
	// timeLimit only stops a demo that hangs.
	timeLimit = 15 * time.Minute
	// pollInterval is small compared with the times that the demo prints.
	pollInterval = 20 * time.Millisecond
)

// Config describes a demo. It has no defaults.
type Config struct {
	Program string // path of the holdfast binary
	Nodes   int    // 1 or 3, so that every node has a replica of every shard
	Units   int64
	Buyers  int
	Callers int // concurrent orders
	HoldTTL time.Duration
	Seed    uint64    // determines each buyer's behavior
	Log     io.Writer // progress
	Columns int       // terminal width of Log, or 0
	Verbose bool      // copy the nodes' logs to Log
	Browser *Browser  // may be nil
}

// Result is the outcome of a demo.
type Result struct {
	Pass     bool     `json:"pass"`
	Rows     []Row    `json:"checks"`
	Findings []string `json:"faults,omitempty"`
	Nodes    int      `json:"nodes"`
	Counts   Counts   `json:"tally"`

	Retried int64 `json:"retried"` // requests resent after a lost response
	// unknown outcomes not caused by a connection to the killed node
	Unknown    int64  `json:"unknown"`
	Killed     string `json:"old_leader"`
	Successor  string `json:"new_leader"`
	GapMS      int64  `json:"gap_ms"` // longest time without an accepted order around the kill
	DownMS     int64  `json:"down_ms"`
	TookMS     int64  `json:"took_ms"`
	LogEntries int    `json:"log_entries"`
}

// Demo is a finished sale and its stopped nodes.
type Demo struct {
	Result
	Addr     string // public address of the first node
	Database string // SQLite file of the first node
	// Changed is true if a visitor changed the stock or ended the sale. Result is then unverified.
	Changed bool

	cfg      Config
	console  *console
	cluster  *cluster
	balancer *balancer
	client   *client.Client
	crowd    *crowd
	shop     *shop      // nil without Config.Browser
	killing  sync.Mutex // held from the choice of a leader until its restart
}

// Run runs the sale. A violated guarantee is not an error, but a Result that does not pass. If Run
// succeeds, the caller must call Close.
func Run(ctx context.Context, cfg Config) (_ *Demo, err error) {
	d := &Demo{cfg: cfg, console: &console{w: cfg.Log, columns: cfg.Columns, begin: time.Now()}}
	d.cluster, err = newCluster(cfg, d.console)
	if err != nil {
		return nil, err
	}
	d.Nodes = cfg.Nodes
	d.Addr = d.cluster.Nodes[0].HTTP()
	d.Database = databasePath(d.cluster.Nodes[0].DataDir)
	if cfg.Browser != nil {
		d.shop, err = newShop(d)
		if err != nil {
			return nil, errors.Join(err, d.Close())
		}
	}
	ctx, cancel := context.WithTimeout(ctx, timeLimit)
	defer cancel()
	if err := d.cluster.run(ctx, d.sellAndVerify); err != nil {
		return nil, errors.Join(err, d.Close())
	}
	d.TookMS = time.Since(d.console.begin).Milliseconds()
	return d, nil
}

// Serve restarts the nodes, calls ready, and serves until ctx ends.
func (d *Demo) Serve(ctx context.Context, ready func()) error {
	return d.cluster.run(ctx, func(running context.Context) error {
		if d.shop != nil {
			defer d.shop.serveVisitors(running, d.verdict())()
		}
		ready()
		<-running.Done()
		if ctx.Err() != nil {
			return nil
		}
		return running.Err()
	})
}

// Close stops the shop and removes the nodes' files.
func (d *Demo) Close() error {
	if d.shop != nil {
		d.shop.close()
	}
	return os.RemoveAll(d.cluster.dir)
}

func (d *Demo) sellAndVerify(ctx context.Context) (err error) {
	d.balancer = newBalancer(d.cluster.Nodes, 2*d.cfg.Callers)
	defer d.balancer.transport.CloseIdleConnections()
	d.client, err = d.balancer.client()
	if err != nil {
		return err
	}
	if err := awaitVoters(ctx, d.client, d.Nodes); err != nil {
		return err
	}
	d.console.printf("%d-node cluster is ready", d.Nodes)
	if err := d.sell(ctx); err != nil || d.Changed {
		return err
	}

	d.console.printf("sale finished; comparing the buyers' replies with each node's log, SQLite and feed")
	lastAccessory, err := d.markEnd(ctx, accessory)
	if err != nil {
		return err
	}
	last, err := d.markEnd(ctx, sku)
	if err != nil {
		return err
	}
	e := evidence{units: d.cfg.Units, replies: d.crowd.log}
	if d.Nodes > 1 {
		e.shards, err = awaitHashes(ctx, d.client, d.Nodes, last.Shard, last.AsOfIndex)
		if err != nil {
			return err
		}
	}
	feeds := make([]*Feed, d.Nodes)
	for i, n := range d.cluster.Nodes {
		feeds[i], err = readFeed(ctx, n, last, lastAccessory)
		if err != nil {
			return err
		}
	}
	for i, n := range d.cluster.Nodes {
		if err := n.Stop(ctx); err != nil {
			return err
		}
		files, err := readFiles(ctx, n.ID, n.DataDir)
		if err != nil {
			return fmt.Errorf("%s: %w", n.ID, err)
		}
		files.feed = feeds[i]
		e.nodes = append(e.nodes, files)
	}
	d.LogEntries = e.nodes[0].log.entries
	return d.verify(&e)
}

// markEnd waits until every decision about a cart has reached the SKU. It then changes a setting
// that has no effect after the sale, because that event marks the end of the SKU's feed.
func (d *Demo) markEnd(ctx context.Context, name string) (last client.SKU, err error) {
	err = await(ctx, "the last hold of "+name, func() error {
		last, err = d.client.SKU(ctx, name)
		if err == nil && last.Held > 0 {
			return fmt.Errorf("%d units are held", last.Held)
		}
		return err
	})
	if err != nil {
		return last, err
	}
	last, err = d.client.UpdateSKU(ctx, name, client.SKUPatch{LatePaymentMS: new(last.LatePaymentMS + 1)})
	if err != nil {
		return last, fmt.Errorf("mark the end of the sale: %w", err)
	}
	return last, nil
}

func (d *Demo) createSKUs(ctx context.Context) error {
	sneaker := client.SKUSpec{SKU: sku, HoldTTLMS: d.cfg.HoldTTL.Milliseconds(), LimitPerUser: limitPerUser, Hot: true}
	for _, size := range sizesOf(d.cfg.Units) {
		sneaker.Variants = append(sneaker.Variants, client.NewVariant{Variant: size.Name, Stock: size.Stock})
	}
	socks := client.SKUSpec{SKU: accessory, Stock: accessoryStock, HoldTTLMS: timeLimit.Milliseconds()}
	for _, spec := range []client.SKUSpec{sneaker, socks} {
		spec.LatePaymentMS = timeLimit.Milliseconds()
		if _, err := d.client.CreateSKU(ctx, spec); err != nil {
			return fmt.Errorf("create %s: %w", spec.SKU, err)
		}
	}
	return nil
}

// sell runs the crowd and the failover concurrently.
func (d *Demo) sell(ctx context.Context) error {
	cfg := &d.cfg
	d.crowd = newCrowd(cfg, d.client)
	if err := d.createSKUs(ctx); err != nil {
		return err
	}
	const offer = "selling %s sneakers in %d sizes to %s buyers, one each, some with socks; holds last %s"
	d.console.printf(offer, number(cfg.Units), sizeCount, number(int64(cfg.Buyers)), cfg.HoldTTL)

	var killedAt time.Time
	var failover sync.WaitGroup
	d.crowd.midSale = func() {
		d.killing.Lock()
		d.cluster.abortOn(await(ctx, "the leader", func() error {
			s, err := d.client.SKU(ctx, sku)
			return cmp.Or(err, d.balancer.killDuringNextRequest(s.Leader))
		}))
	}
	d.balancer.kill = func(leader *fleet.Node) {
		d.console.printf("killing leader %s with SIGKILL, %d requests in flight", leader.ID, d.balancer.inFlight.Load())
		d.Killed = leader.ID
		killedAt = time.Now()
		leader.Kill()
		failover.Go(func() {
			defer d.killing.Unlock()
			d.cluster.abortOn(d.restart(ctx, leader, killedAt))
		})
	}
	run := d.crowd.run
	if d.shop != nil {
		run = d.shop.runSale
	}
	defer d.console.follow(d.crowd.status)()
	err := run(ctx)
	failover.Wait()

	d.Counts = d.crowd.counts
	d.GapMS = longestGap(d.crowd.acceptedAt, killedAt).Milliseconds()
	d.Counts.Requests = d.balancer.answered.Load()
	d.Unknown = d.balancer.unknown.Load()
	d.Retried = d.balancer.retries.Load()
	return err
}

// restart waits for a new leader, if there can be one, and then restarts the killed node.
func (d *Demo) restart(ctx context.Context, killed *fleet.Node, killedAt time.Time) error {
	if d.Nodes > 1 {
		err := await(ctx, "a new leader", func() error {
			s, err := d.client.SKU(ctx, sku)
			d.Successor = s.Leader
			if err == nil && (s.Leader == "" || s.Leader == killed.ID) {
				return errors.New("none elected")
			}
			return err
		})
		if err != nil {
			return err
		}
		d.console.printf("%s took over after %.1fs", d.Successor, time.Since(killedAt).Seconds())
		load.Sleep(ctx, 500*time.Millisecond) // Let the killed node fall behind.
		if d.shop != nil {
			load.Sleep(ctx, min(d.cfg.HoldTTL/5, 3*time.Second)) // Let the console show the outage.
		}
	}
	if err := d.cluster.start(ctx, killed); err != nil {
		return fmt.Errorf("after the kill: %w", err)
	}
	d.DownMS = time.Since(killedAt).Milliseconds()
	d.console.printf("%s restarted from its log", killed.ID)
	return nil
}

// longestGap returns the longest pause between accepted orders that overlaps the second after the
// kill. Responses in flight can still arrive just after it.
func longestGap(accepted []time.Time, kill time.Time) (longest time.Duration) {
	for i := 1; i < len(accepted); i++ {
		if accepted[i].After(kill) && accepted[i-1].Before(kill.Add(time.Second)) {
			longest = max(longest, accepted[i].Sub(accepted[i-1]))
		}
	}
	return longest
}

// console prints progress. On a terminal, the status line is redrawn in place.
type console struct {
	mu      sync.Mutex // guards w
	w       io.Writer
	columns int
	begin   time.Time
}

func (c *console) printf(format string, args ...any) { c.write(fmt.Sprintf(format, args...), false) }

func (c *console) write(text string, status bool) {
	const clearLine = "\r\x1b[K"
	c.mu.Lock()
	defer c.mu.Unlock()
	switch line := fmt.Sprintf("%5.1fs  %s", time.Since(c.begin).Seconds(), text); {
	case c.columns == 0:
		fmt.Fprintln(c.w, line)
	case status:
		// A wrapped line could not be cleared.
		fmt.Fprintf(c.w, "%s%.*s", clearLine, c.columns-1, line)
	default:
		fmt.Fprintln(c.w, clearLine+line)
	}
}

// follow prints the status periodically, and a last time when stop is called.
func (c *console) follow(status func() string) (stop func()) {
	interval := 5 * time.Second
	if c.columns > 0 {
		interval = 100 * time.Millisecond
	}
	ctx, cancel := context.WithCancel(context.Background())
	var loop sync.WaitGroup
	loop.Go(func() {
		for load.Sleep(ctx, interval) {
			c.write(status(), true)
		}
	})
	return func() {
		cancel()
		loop.Wait()
		c.write(status(), false)
	}
}

// await polls check until it returns nil.
func await(ctx context.Context, what string, check func() error) error {
	for err := check(); err != nil; err = check() {
		if !load.Sleep(ctx, 2*pollInterval) {
			return fmt.Errorf("wait for %s: %w", what, err)
		}
	}
	return nil
}
