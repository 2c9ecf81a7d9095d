// Package recording holds the shape of a sale, which holdfast rehearse replays. [Record] derives it
// from a cluster's change feed and refusal counts, and [Read] loads it from a file.
package recording

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"math"
	"os"
	"slices"
	"time"

	"holdfast/api/monitor/watch"
	"holdfast/api/operator"
	"holdfast/bench/load"
	"holdfast/client"
	"holdfast/stock"
)

const (
	maxSKUs            = 100
	maxRecordedSeconds = 86_400
	// MaxArrivals, per second, is beyond any generator. It keeps sums from overflowing.
	MaxArrivals = 100_000_000
	// WatchDelay is how long a second may take to appear in /v1/watch.
	WatchDelay = 4 * time.Second
)

// Sale is the shape of a sale. It has no users, keys or order IDs.
type Sale struct {
	SKUs []SKU `json:"skus"`
}

// SKU is the demand for one SKU. The percentages are of its accepted orders.
type SKU struct {
	SKU              string  `json:"sku"`
	Stock            *int64  `json:"stock"`    // nil means that of the real SKU
	Arrivals         []int64 `json:"arrivals"` // orders in each second
	PaidPercent      float64 `json:"paid_percent"`
	CancelledPercent float64 `json:"cancelled_percent"`
}

// Orders returns the sum of the arrivals.
func (s SKU) Orders() (sum int64) {
	for _, n := range s.Arrivals {
		sum += n
	}
	return sum
}

// Read reads and validates a file.
func Read(path string) (*Sale, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	var r Sale
	decoder := json.NewDecoder(f)
	decoder.DisallowUnknownFields()
	if err := decoder.Decode(&r); err != nil {
		return nil, fmt.Errorf("%s is not a sale as 'holdfast rehearse record' writes it: %w", path, err)
	}
	if _, err := decoder.Token(); !errors.Is(err, io.EOF) {
		return nil, fmt.Errorf("%s has text after its JSON object", path)
	}
	if err := r.check(); err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return &r, nil
}

func (r *Sale) check() error {
	if len(r.SKUs) == 0 {
		return errors.New("skus is empty")
	}
	var names []string
	for _, s := range r.SKUs {
		names = append(names, s.SKU)
		switch {
		case s.Stock != nil && (*s.Stock < 0 || *s.Stock > stock.MaxStock):
			return fmt.Errorf("stock of %q must be between 0 and %d", s.SKU, int64(stock.MaxStock))
		case len(s.Arrivals) == 0 || len(s.Arrivals) > maxRecordedSeconds:
			return fmt.Errorf("arrivals of %q must have 1 to %d seconds", s.SKU, maxRecordedSeconds)
		case slices.Min(s.Arrivals) < 0 || slices.Max(s.Arrivals) > MaxArrivals:
			return fmt.Errorf("arrivals of %q must be between 0 and %d", s.SKU, MaxArrivals)
		case s.PaidPercent < 0 || s.CancelledPercent < 0 || s.PaidPercent+s.CancelledPercent > 100:
			return fmt.Errorf("paid_percent and cancelled_percent of %q must be at least 0, and at most 100 together", s.SKU)
		}
	}
	return CheckNames(names)
}

// CheckNames rejects invalid or repeated SKU names, and more than a sale may have.
func CheckNames(names []string) error {
	if len(names) > maxSKUs {
		return fmt.Errorf("a rehearsal has at most %d SKUs, not %d", maxSKUs, len(names))
	}
	for i, name := range names {
		if flaw := stock.CheckSKU(name); flaw != "" {
			return fmt.Errorf("the SKU name %q %s", name, flaw)
		}
		if slices.Contains(names[:i], name) {
			return fmt.Errorf("the SKU %q occurs twice", name)
		}
	}
	return nil
}

// SelectionError reports that the period or the SKUs passed to Record cannot be recorded.
type SelectionError struct{ error }

// Record reads the sale of the last period from the change feed and /v1/watch. Without names, it
// records all SKUs that had orders. The warnings describe what the recording lacks.
func Record(ctx context.Context, c *client.Client, skus []string, period time.Duration) (_ *Sale, warnings []string, err error) {
	if period < time.Second || period > maxRecordedSeconds*time.Second {
		return nil, nil, SelectionError{errors.New("--since must be between 1s and 24h")}
	}
	if err := CheckNames(skus); err != nil {
		return nil, nil, SelectionError{fmt.Errorf("--sku: %w", err)}
	}
	view, err := operator.Watch(ctx, c, "", 0)
	end := view.ServerTime.Unix() + 1
	for start := time.Now(); err == nil && view.Seconds.End() < end && time.Since(start) < WatchDelay; {
		load.Sleep(ctx, time.Second/2)
		view, err = operator.Watch(ctx, c, "", 0)
	}
	if err != nil {
		return nil, nil, err
	}
	r := newSaleRecorder(skus, end-int64(period/time.Second), end)
	q := client.FeedQuery{Cursor: client.FeedStart, Types: []string{"order", "stock.changed"}}
	if len(skus) == 1 {
		q.SKU = skus[0]
	}
	for more := true; more; {
		page, err := c.Feed(ctx, q)
		if err != nil {
			return nil, nil, fmt.Errorf("read the change feed: %w", err)
		}
		for _, e := range page.Events {
			if err := r.add(e); err != nil {
				return nil, nil, err
			}
		}
		q.Cursor = page.NextCursor
		more = page.More
	}
	if len(r.skus) == 0 {
		return nil, nil, fmt.Errorf("the change feed has no such order in the last %v; check --sku, or raise --since", period)
	}
	warnings = r.warnings(&view.Seconds)
	return r.recording(&view.Seconds), warnings, nil
}

// saleRecorder counts the orders that were placed in the Unix seconds [from, end).
type saleRecorder struct {
	wanted    []string // empty means all
	from, end int64
	skus      map[string]*recordedDemand
	unsettled map[string][]*recordedDemand // by order ID; empty for an order outside the period
	levels    map[string]firstLevel        // by SKU
}

// firstLevel is a SKU's stock after its first order in the period. For all but one SKU of a cart,
// it comes from stock.changed, which may precede or follow the order's event.
type firstLevel struct {
	client.Balances
	order string
}

type recordedDemand struct {
	arrivals                []int64
	placed, paid, cancelled int64
	taken                   map[string]int64 // units of the orders that may be firstLevel.order
}

func newSaleRecorder(skus []string, from, end int64) *saleRecorder {
	return &saleRecorder{skus, from, end, make(map[string]*recordedDemand), make(map[string][]*recordedDemand), make(map[string]firstLevel)}
}

func (r *saleRecorder) add(e client.Event) error {
	data, err := e.OrderData()
	if err != nil {
		return err
	}
	demands, known := r.unsettled[data.Order]
	switch e.Type {
	case "stock.changed":
		r.noteLevel(e, data.Order)
	case "order.opened", "order.entered", "order.held":
		if !known { // Otherwise an entry has won.
			r.unsettled[data.Order] = r.place(e, &data)
		}
	case "order.confirmed":
		if !known && data.PaymentID == "" { // mode on_order
			demands = r.place(e, &data)
		}
		for _, d := range demands {
			d.paid++
		}
		delete(r.unsettled, data.Order)
	case "order.cancelled":
		for _, d := range demands {
			d.cancelled++
		}
		delete(r.unsettled, data.Order)
	case "order.expired", "order.lost":
		delete(r.unsettled, data.Order)
	}
	if len(r.skus) > maxSKUs {
		return SelectionError{fmt.Errorf("more than %d SKUs had orders; select some with --sku", maxSKUs)}
	}
	return nil
}

func (r *saleRecorder) selects(sku string, at time.Time) bool {
	return at.Unix() >= r.from && at.Unix() < r.end && (len(r.wanted) == 0 || slices.Contains(r.wanted, sku))
}

func (r *saleRecorder) noteLevel(e client.Event, order string) {
	if _, known := r.levels[e.SKU]; !known && r.selects(e.SKU, e.Timestamp) {
		r.levels[e.SKU] = firstLevel{e.Stock, order}
	}
}

// place counts a new order as one arrival at each of its selected SKUs, and returns those. It
// leaves out coupons and budgets, because a replay would order them as goods.
func (r *saleRecorder) place(e client.Event, data *client.OrderEventData) (demands []*recordedDemand) {
	r.noteLevel(e, data.Order)
	takesUnits := e.Type == "order.held" || e.Type == "order.confirmed"
	for _, line := range data.Lines {
		if line.Kind == client.KindCoupon || !r.selects(line.SKU, e.Timestamp) {
			continue
		}
		d := r.skus[line.SKU]
		if d == nil {
			d = &recordedDemand{arrivals: make([]int64, r.end-r.from), taken: make(map[string]int64)}
			r.skus[line.SKU] = d
		}
		if level, known := r.levels[line.SKU]; takesUnits && (!known || level.order == data.Order) {
			d.taken[data.Order] += line.Qty
		}
		if !slices.Contains(demands, d) {
			d.arrivals[e.Timestamp.Unix()-r.from]++
			d.placed++
			demands = append(demands, d)
		}
	}
	return demands
}

// before returns a SKU's available units before its first order, and its held and sold units.
// available is nil if the feed does not have the SKU's counters yet.
func (r *saleRecorder) before(sku string) (available *int64, taken int64) {
	level, known := r.levels[sku]
	if !known {
		return nil, 0
	}
	first := r.skus[sku].taken[level.order]
	return new(level.Available + first), level.Held + level.Sold - first
}

// busy returns the range of the arrivals without the idle seconds at both ends.
func (r *saleRecorder) busy() (first, end int) {
	first = math.MaxInt
	for _, d := range r.skus {
		for i, n := range d.arrivals {
			if n > 0 {
				first = min(first, i)
				end = max(end, i+1)
			}
		}
	}
	return first, end
}

func (r *saleRecorder) warnings(traffic *watch.Seconds) (list []string) {
	if first, _ := r.busy(); r.from+int64(first) < traffic.From {
		list = append(list, fmt.Sprintf("refusals before %s are missing, because nodes keep their counts for 15 minutes and in memory; "+
			"the real sale may have had more arrivals", time.Unix(traffic.From, 0).UTC().Format(time.RFC3339)))
	}
	for _, name := range r.wanted {
		if r.skus[name] == nil {
			list = append(list, name+" had no orders in this period, and is left out")
		} else if _, taken := r.before(name); taken > 0 {
			list = append(list, fmt.Sprintf("%d units of %s were taken before the first recorded order; "+
				"if they belong to this sale, raise --since", taken, name))
		}
	}
	return list
}

func (r *saleRecorder) recording(traffic *watch.Seconds) *Sale {
	names := slices.Sorted(maps.Keys(r.skus))
	r.addRefusals(names, traffic)
	first, end := r.busy()
	var all Sale
	for _, name := range names {
		d := r.skus[name]
		paid := math.Round(100 * float64(d.paid) / float64(d.placed))
		cancelled := math.Round(100 * float64(d.cancelled) / float64(d.placed))
		available, _ := r.before(name)
		all.SKUs = append(all.SKUs, SKU{name, available, d.arrivals[first:end], paid, min(cancelled, 100-paid)})
	}
	return &all
}

// addRefusals divides the refusals of each second by the SKUs' placements, without losing any.
func (r *saleRecorder) addRefusals(names []string, traffic *watch.Seconds) {
	for second := max(r.from, traffic.From); second < min(r.end, traffic.End()); second++ {
		var refused, placed int64
		for _, counts := range traffic.Refusals {
			refused += counts[second-traffic.From]
		}
		for _, d := range r.skus {
			placed += d.placed
		}
		for _, name := range names {
			d := r.skus[name]
			share := (refused*d.placed + placed/2) / placed
			d.arrivals[second-r.from] += share
			refused -= share
			placed -= d.placed
		}
	}
}
