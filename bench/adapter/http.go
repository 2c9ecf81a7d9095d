package adapter

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"holdfast/api/operator"
	"holdfast/bench/sale"
	"holdfast/client"
	"holdfast/cluster/meta"
	"holdfast/stock"
)

// HTTP is a running Holdfast cluster. A call goes to the leader of its first order if a response
// has named that listener, or to the voters in turn if the SKU cannot sell. Other calls rotate over
// the listeners.
//
// Unless Options.Via is ViaClient, orders use a minimal HTTP and JSON implementation, because the
// generator often shares its CPUs with the cluster. All other requests use client.
type HTTP struct {
	router
	about            About
	sinkOf           func(meta.ShardStatus) string // file or URL of a shard's sink; may be nil
	maxLookups       int                           // see sale.Source; 0 means its default
	client, retrying *client.Client
	orders           *client.Client // set for ViaClient
	anyNode          *client.Client // for updates, and for fences after the death of a node

	mu      sync.Mutex
	lastIDs map[string]stock.OrderID // highest acknowledged order ID by SKU
}

// OpenHTTP connects to a cluster by the URLs of its public listeners.
func OpenHTTP(ctx context.Context, addrs []string, opts Options) (*HTTP, error) {
	t, err := newHTTP(addrs, opts)
	if err != nil {
		return nil, err
	}
	var errs []error
	for admin := range strings.SplitSeq(opts.AdminAddr, ",") {
		c, err := client.New(client.Config{
			Addr: addrs[0], AdminAddr: admin, APIKey: opts.APIKey, RootCAs: opts.RootCAs,
			MaxConns: max(parallelism, opts.Connections), Timeout: 3 * CallTimeout,
		})
		if err != nil {
			return nil, err
		}
		t.about, err = describeCluster(ctx, c)
		if err == nil {
			t.client = c
			t.retrying = c.Retrying(client.RetryPolicy{WaitForLeader: true})
			return t, nil
		}
		c.Close()
		errs = append(errs, fmt.Errorf("admin listener %s: %w", admin, err))
	}
	return nil, errors.Join(errs...)
}

// newHTTP returns a target that supports only Place and Close.
func newHTTP(addrs []string, opts Options) (*HTTP, error) {
	opts.APIKey = cmp.Or(opts.OrderKey, opts.APIKey)
	t := &HTTP{lastIDs: make(map[string]stock.OrderID)}
	if opts.Storage != "" {
		t.sinkOf = func(meta.ShardStatus) string { return opts.Storage }
	}
	for _, addr := range addrs {
		u, err := ParseListener(addr)
		if err != nil {
			return nil, err
		}
		t.pools = append(t.pools, newConnPool(u, opts))
	}
	var err error
	t.anyNode, err = client.New(client.Config{
		Nodes: addrs, APIKey: opts.APIKey, RootCAs: opts.RootCAs, MaxConns: max(parallelism, opts.Connections), Timeout: 3 * CallTimeout,
	})
	if err == nil && opts.Via == ViaClient {
		t.orders, err = client.New(client.Config{Nodes: addrs, APIKey: opts.APIKey, RootCAs: opts.RootCAs, Timeout: CallTimeout})
	}
	return t, err
}

// ParseListener parses the URL of a public listener.
func ParseListener(addr string) (*url.URL, error) {
	u, err := url.Parse(addr)
	if err != nil || (u.Scheme != "http" && u.Scheme != "https") || u.Host == "" || u.RequestURI() != "/" {
		return nil, fmt.Errorf("%q is not the address of a public listener, such as http://127.0.0.1:8080", addr)
	}
	return u, nil
}

func describeCluster(ctx context.Context, c *client.Client) (About, error) {
	version, err := c.Version(ctx)
	if err != nil {
		return About{}, err
	}
	overview, err := operator.Cluster(ctx, c)
	if err != nil {
		return About{}, err
	}
	a := About{Name: "http", Version: version.Version, Nodes: len(overview.Nodes), Replicas: len(overview.Nodes)}
	if version.Commit != "" {
		a.Version += " (" + version.Commit + ")"
	}
	shards, err := operator.Shards(ctx, c)
	for _, s := range shards {
		voters := 0
		for _, r := range s.Replicas {
			if r.Role == meta.Voter {
				voters++
			}
		}
		a.Replicas = min(a.Replicas, voters)
		for _, f := range s.Flush {
			a.Sink = f.Sink
		}
	}
	a.Durability = fmt.Sprintf("fsync on %d of %d replicas", a.Replicas/2+1, a.Replicas)
	return a, err
}

// About implements Target.
func (t *HTTP) About() About { return t.about }

// API returns t. Processes inherits the method.
func (t *HTTP) API() *HTTP { return t }

// Client returns a retrying client for the requests that Target lacks.
func (t *HTTP) Client() *client.Client { return t.retrying }

// Close closes the connections.
func (t *HTTP) Close() error {
	for _, p := range t.pools {
		p.closeIdle()
	}
	for _, c := range []*client.Client{t.client, t.orders, t.anyNode} {
		if c != nil {
			c.Close()
		}
	}
	return nil
}

// Create implements Target. An identical SKU without orders counts as newly created.
func (t *HTTP) Create(ctx context.Context, skus []sale.SKU) error {
	hasVariants := func(s sale.SKU) bool { return len(s.Variants) > 0 }
	if slices.ContainsFunc(skus, hasVariants) {
		return t.createEach(ctx, skus)
	}
	for chunk := range slices.Chunk(skus, client.MaxBatchSKUs) {
		// A batch would change the settings of an existing SKU, so a dry run finds the new names.
		unused, taken, err := t.upsert(ctx, chunk, true)
		if err != nil {
			return err
		}
		_, failed, err := t.upsert(ctx, unused, false)
		if err != nil {
			return err
		}
		if err := t.createEach(ctx, append(taken, failed...)); err != nil {
			return err
		}
	}
	return nil
}

// upsert sends one batch, and divides the SKUs by their results.
func (t *HTTP) upsert(ctx context.Context, skus []sale.SKU, dryRun bool) (created, others []sale.SKU, err error) {
	if len(skus) == 0 {
		return nil, nil, nil
	}
	items := make([]client.SKUItem, len(skus))
	for i, s := range skus {
		items[i] = client.SKUItem{SKU: s.Name, Stock: &s.Stock, Mode: "hold", SKUPatch: client.SKUPatch{
			LimitPerUser: &s.LimitPerUser, MaxQty: new(int64(maxQty)), Hot: &s.Hot,
		}}
		if ttl := s.HoldTTL.Milliseconds(); ttl != 0 {
			items[i].HoldTTLMS = &ttl
		}
	}
	results, err := t.retrying.UpsertSKUs(ctx, items, dryRun)
	for i, r := range results {
		if r.Result == client.Created {
			created = append(created, skus[i])
		} else {
			others = append(others, skus[i])
		}
	}
	return created, others, err
}

// createEach uses single calls, which compare an existing SKU instead of changing it.
func (t *HTTP) createEach(ctx context.Context, skus []sale.SKU) error {
	return Parallel(ctx, len(skus), func(ctx context.Context, i int) error {
		s := &skus[i]
		spec := client.SKUSpec{
			SKU: s.Name, Stock: s.Stock, Mode: "hold", HoldTTLMS: s.HoldTTL.Milliseconds(),
			LimitPerUser: s.LimitPerUser, MaxQty: maxQty, Hot: s.Hot,
		}
		var variants []client.NewVariant
		for _, v := range s.Variants {
			spec.Stock = 0
			variants = append(variants, client.NewVariant{Variant: v.Name, Group: v.Group, Stock: v.Stock})
		}
		spec.Variants = variants[:min(len(variants), client.MaxVariantsPerRequest)]
		created, err := t.retrying.CreateSKU(ctx, spec)
		hasOrders := err == nil && created.Available != created.Stock
		if client.CodeOf(err) == "sku_exists" || hasOrders {
			return fmt.Errorf("%s: %w", s.Name, errSKUExists)
		}
		if rest := variants[len(spec.Variants):]; err == nil && len(rest) > 0 {
			_, err = t.retrying.AddVariants(ctx, s.Name, rest)
		}
		return err
	})
}

// Place implements Target.
func (t *HTTP) Place(ctx context.Context, orders []sale.Order, replies []sale.Reply) {
	if t.orders != nil {
		t.placeViaClient(ctx, orders, replies)
	} else {
		t.placeViaHTTP(ctx, orders, replies)
	}
	t.TrackIDs(orders, replies)
}

func (t *HTTP) placeViaClient(ctx context.Context, orders []sale.Order, replies []sale.Reply) {
	if o := &orders[0]; len(orders) == 1 {
		placed, err := t.orders.PlaceOrder(ctx, o.Key, requestOf(o))
		replies[0] = ReplyOfCall(placed.ID, err)
		return
	}
	items := make([]client.BatchItem, len(orders))
	for i, o := range orders {
		items[i] = client.BatchItem{Key: o.Key, NewOrder: requestOf(&o)}
	}
	PlaceItems(ctx, t.orders, items, replies)
}

func requestOf(o *sale.Order) client.NewOrder {
	return client.NewOrder{SKU: o.SKU, Variant: o.Variant, AnyOf: splitNames(o.AnyOf), User: o.User, Qty: o.Qty}
}

// splitNames returns the names of sale.Line.AnyOf.
func splitNames(anyOf string) []string {
	if anyOf == "" {
		return nil
	}
	return strings.Split(anyOf, ",")
}

// PlaceItems sends one batch through a client, and writes a reply for each item.
func PlaceItems(ctx context.Context, c *client.Client, items []client.BatchItem, replies []sale.Reply) {
	results, err := c.PlaceBatch(ctx, items)
	if err != nil {
		Fill(replies, ReplyOfCall("", err))
	}
	for i, r := range results {
		if r.Order != nil {
			replies[i] = ReplyOfCall(r.Order.ID, nil)
		} else {
			replies[i] = ReplyOfCall("", r.Err())
		}
	}
}

func (t *HTTP) placeViaHTTP(ctx context.Context, orders []sale.Order, replies []sale.Reply) {
	pool, spread := t.pick(orders)
	c, err := pool.get(ctx)
	if err != nil && spread { // The leader may be alive.
		pool.failedAt.Store(new(time.Now()))
		t.placeViaHTTP(ctx, orders, replies)
		return
	}
	if err != nil {
		Fill(replies, Failed("not_sent"))
		t.learn(pool, orders[0].SKU, replies[0], hints{})
		return
	}
	defer pool.put(c)
	path := "/v1/orders:batch"
	key := ""
	if len(orders) == 1 {
		path = "/v1/orders"
		key = orders[0].Key
	}
	c.body = appendOrders(c.body[:0], orders)
	status, body, err := c.post(ctx, path, key)
	defer func() { t.learn(pool, orders[0].SKU, replies[0], c.hints) }()
	if err != nil {
		pool.closeIdle() // the server may be gone
		Fill(replies, Unknown("no_answer"))
		return
	}
	if len(orders) > 1 && status == http.StatusOK {
		err = parseBatch(body, replies)
	} else {
		r := orderResponse{status: status}
		err = r.parse(body)
		Fill(replies, r.reply())
	}
	if err != nil {
		Fill(replies, Unknown("unreadable"))
	}
}

// TrackIDs makes orders known to the audit, which reads them by ID. Place and Resolve call it. It
// updates lastIDs once for each run of orders with the same SKU.
func (t *HTTP) TrackIDs(orders []sale.Order, replies []sale.Reply) {
	var highest stock.OrderID
	for i := range orders {
		if replies[i].ID != "" {
			if id, ok := stock.ParseOrderID(replies[i].ID); ok && id.Counter > highest.Counter {
				highest = id
			}
		}
		sku := orders[i].SKU
		runContinues := i+1 < len(orders) && orders[i+1].SKU == sku
		if highest.Counter == 0 || runContinues {
			continue
		}
		t.mu.Lock()
		if highest.Counter > t.lastIDs[sku].Counter {
			t.lastIDs[sku] = highest
		}
		t.mu.Unlock()
		highest = stock.OrderID{}
	}
}

// Update pays, cancels or returns an order.
func (t *HTTP) Update(ctx context.Context, u sale.Update) sale.Reply {
	return update(ctx, cmp.Or(t.orders, t.anyNode), u)
}

// ReplyOfCall classifies the result of a client call about the order with the given ID.
func ReplyOfCall(id string, err error) sale.Reply {
	switch {
	case err == nil:
		return sale.Reply{Status: sale.Accepted, ID: id}
	case client.IsRefused(err):
		return Refused(client.CodeOf(err))
	case client.IsNotExecuted(err):
		return Failed(client.CodeOf(err))
	}
	return Unknown(client.CodeOf(err))
}

// fenceRetries has short pauses, because they add to the measured gap of a failover.
var fenceRetries = client.RetryPolicy{Backoff: 5 * time.Millisecond, MaxBackoff: pollInterval, WaitForLeader: true}

// Resolve implements Target.
func (t *HTTP) Resolve(ctx context.Context, o sale.Order) (sale.Reply, error) {
	out, err := t.anyNode.Retrying(fenceRetries).Fence(ctx, o.SKU, o.Key)
	if err != nil {
		return sale.Reply{}, err
	}
	if out.Order == nil {
		return Fenced, nil
	}
	r := sale.Reply{Status: sale.Accepted, ID: out.Order.ID}
	t.TrackIDs([]sale.Order{o}, []sale.Reply{r})
	return r, nil
}

// Counters implements Target.
func (t *HTTP) Counters(ctx context.Context, sku string) (sale.Counters, error) {
	s, err := t.retrying.SKU(ctx, sku)
	return sale.Counters{Stock: s.Stock, Available: s.Available, Held: s.Held, Sold: s.Sold}, err
}

// VariantCounters returns the counters of all variants of the SKUs.
func (t *HTTP) VariantCounters(ctx context.Context, skus []string) (map[sale.Item]sale.Counters, error) {
	bySKU, err := readEach(ctx, skus, t.retrying.AllVariants)
	counters := make(map[sale.Item]sale.Counters)
	for sku, variants := range bySKU {
		for _, v := range variants {
			counters[sale.Item{SKU: sku, Variant: v.Variant}] = sale.Counters{Stock: v.Stock, Available: v.Available, Held: v.Held, Sold: v.Sold}
		}
	}
	return counters, err
}

// Sources implements Target.
func (t *HTTP) Sources(ctx context.Context, skus []string) []sale.Source {
	api := sale.Source{Name: "API", MaxLookups: t.maxLookups, Lookup: func(wanted func(string) bool, visit func(sale.Record)) error {
		return t.lookUpOrders(ctx, skus, len(skus), wanted, serialized(visit))
	}}
	if !t.readsSink() {
		return []sale.Source{api}
	}
	return []sale.Source{api, {Name: "storage", Orders: func(visit func(sale.Record)) error {
		positions, err := readEach(ctx, skus, func(ctx context.Context, sku string) (position, error) {
			s, err := t.retrying.SKU(ctx, sku)
			return position{s.Shard, s.AsOfIndex}, err
		})
		if err != nil {
			return err
		}
		return t.readSinks(ctx, positions, visit)
	}}}
}

func (t *HTTP) readsSink() bool {
	return t.sinkOf != nil && t.about.Sink != "" && t.about.Sink != "none"
}

// readSinks visits the stored orders of each SKU in a sink that has its shard.
func (t *HTTP) readSinks(ctx context.Context, positions map[string]position, visit func(sale.Record)) error {
	shards, err := operator.Shards(ctx, t.retrying)
	if err != nil {
		return err
	}
	sinks := make(map[uint32]string)
	for _, s := range shards {
		sinks[s.ID] = t.sinkOf(s)
	}
	bySink := make(map[string]map[string]position)
	for sku, p := range positions {
		sink := sinks[p.shard]
		if bySink[sink] == nil {
			bySink[sink] = make(map[string]position)
		}
		bySink[sink][sku] = p
	}
	visitOwn := func(r sale.Record) { // Other sales may use the same partitions.
		if _, own := positions[r.AllLines()[0].SKU]; own {
			visit(r)
		}
	}
	for sink, share := range bySink {
		if err := readSink(ctx, sink, share, visitOwn); err != nil {
			return err
		}
	}
	return nil
}

// lookUpOrders reads orders by ID, so that it can read a sample. A SKU numbers its orders in
// sequence, so all IDs follow from the highest acknowledged ID. Orders above that ID were never
// acknowledged. They are visited for the first probed SKUs; the counters reveal the others.
func (t *HTTP) lookUpOrders(
	ctx context.Context, skus []string, probed int, wanted func(string) bool, visit func(sale.Record),
) error {
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(parallelism)
	lookUp := func(id stock.OrderID, andFollowing bool) {
		g.Go(func() error {
			for more := true; more; more = andFollowing {
				o, err := t.retrying.Order(ctx, id.String())
				if client.CodeOf(err) == "order_not_found" {
					break
				} else if err != nil {
					return fmt.Errorf("order %s: %w", id, err)
				}
				visit(RecordOfOrder(o))
				id.Counter++
			}
			return nil
		})
	}
	for i, sku := range skus {
		id, ok := t.lastIDs[sku]
		if !ok {
			continue // the counters reveal any unacknowledged orders
		}
		last := id.Counter
		for id.Counter = 1; id.Counter <= last; id.Counter++ {
			if wanted(id.String()) {
				lookUp(id, false)
			}
		}
		if i < probed {
			lookUp(id, true)
		}
	}
	return g.Wait()
}

// RecordOfOrder converts an order of the API, which does not expose keys.
func RecordOfOrder(o client.Order) sale.Record {
	return sale.Record{ID: o.ID, User: o.User, State: o.State, Revision: o.Revision}.WithLines(LinesOfOrder(o))
}
