package client

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"net/url"
	"strconv"
	"strings"
	"time"
)

// Positions in the change feed that a query accepts instead of a cursor.
const (
	FeedStart  = "start"  // the oldest event
	FeedNow    = "now"    // the end
	FeedStored = "stored" // the position that all databases have reached
)

// followWait is the default for FeedQuery.Wait in Follow. It is below the idle timeout of common
// proxies.
const followWait = 20 * time.Second

// FeedQuery selects a page of the change feed. The zero value returns the current end.
type FeedQuery struct {
	Cursor string
	// Limit is the number of events per page. The default is 1,000.
	Limit int
	// Wait is how long the server waits for events, at most one minute.
	Wait time.Duration
	SKU  string
	// Types are prefixes of event types, such as "stock" or "order.expired".
	Types []string
	// Latest keeps only the last event of each SKU in the page.
	Latest bool
}

// FeedPage is a page of the change feed. It has all selected events between its two cursors.
type FeedPage struct {
	// Cursor is the requested cursor, or the cursor of FeedStart, FeedNow or FeedStored.
	Cursor     string `json:"cursor"`
	NextCursor string `json:"next_cursor"`
	// More is true if the feed continues after NextCursor.
	More   bool    `json:"more"`
	Events []Event `json:"events"`
}

// Event is one change of a SKU or of one of its orders.
type Event struct {
	// ID is the same on every node and is never reused.
	ID        string    `json:"id"`
	Type      string    `json:"type"`
	Timestamp time.Time `json:"timestamp"`
	// Version is comparable with the version of a database row.
	Version uint64 `json:"version"`
	SKU     string `json:"sku"`
	// SKUDeleted marks the events that follow sku.deleted. Stock is then that of the deleted SKU.
	SKUDeleted bool     `json:"sku_deleted,omitempty"`
	Stock      Balances `json:"stock"`
	// Data depends on Type. OrderData and SKUData decode it. Later servers can add types.
	Data json.RawMessage `json:"data"`

	raw json.RawMessage // as received
}

// plainEvent is an Event without its JSON methods.
type plainEvent Event

// UnmarshalJSON implements json.Unmarshaler.
func (e *Event) UnmarshalJSON(data []byte) error {
	e.raw = bytes.Clone(data)
	return json.Unmarshal(data, (*plainEvent)(e))
}

// MarshalJSON returns a decoded event as it was received, including fields of a later version.
func (e Event) MarshalJSON() ([]byte, error) {
	if e.raw != nil {
		return e.raw, nil
	}
	return json.Marshal(plainEvent(e))
}

// Balances are a SKU's units directly after an event. Stock == Available + Held + Sold.
type Balances struct {
	Stock     int64 `json:"stock"`
	Available int64 `json:"available"`
	Held      int64 `json:"held"`
	Sold      int64 `json:"sold"`
}

// OrderEventData is the data of an order or payment event. Each type sets some of the fields.
// An order.held that follows an order.entered of the same order is a win, and not a new order.
type OrderEventData struct {
	Order     string     `json:"order"`
	User      string     `json:"user,omitempty"`
	ClientRef string     `json:"client_ref,omitempty"`
	Qty       int64      `json:"qty,omitempty"`
	ExpiresAt *time.Time `json:"expires_at,omitempty"`
	PaymentID string     `json:"payment_id,omitempty"`
	// Owner is the key name that a refund belongs to.
	Owner     string `json:"owner,omitempty"`
	Late      bool   `json:"late,omitempty"`
	Restocked int64  `json:"restocked,omitempty"`
	Reason    string `json:"reason,omitempty"`
	// Lines are all lines of the order, or the returned units in order.returned.
	Lines []EventLine `json:"lines,omitempty"`
	// Variants has the new counters of the variants of Event.SKU that the event has moved.
	Variants  []EventVariant `json:"variants,omitempty"`
	Revision  int64          `json:"revision,omitempty"`
	Score     int32          `json:"score,omitempty"`
	Wave      string         `json:"wave,omitempty"`
	Incentive int64          `json:"incentive,omitempty"`
	// Total and PaidAmount are as in Order.
	Total      *int64 `json:"total,omitempty"`
	PaidAmount *int64 `json:"paid_amount,omitempty"`
	// Amount is for all units of the order, or that of the payment in a payment event. RefundAmount
	// is what one order.returned pays back.
	Amount       *int64 `json:"amount,omitempty"`
	RefundAmount *int64 `json:"refund_amount,omitempty"`
}

// EventLine is a line in an event. Only order.returned sets RefundAmount.
type EventLine struct {
	Line
	RefundAmount *int64 `json:"refund_amount,omitempty"`
}

// EventVariant has a variant's units directly after an event.
type EventVariant struct {
	Variant string `json:"variant"`
	Group   string `json:"group,omitempty"`
	Balances
	Shortfall int64 `json:"shortfall,omitempty"`
}

// SKUEventData is the data of a sku.* or wave.opened event. Each type sets some of the fields.
type SKUEventData struct {
	// SKUPatch and the fields up to Waves have all settings after sku.created and sku.updated.
	SKUPatch
	Mode         string     `json:"mode,omitempty"`
	Codes        bool       `json:"codes,omitempty"`
	Allocation   string     `json:"allocation,omitempty"`
	DrawAt       *time.Time `json:"draw_at,omitempty"`
	WindowMS     int64      `json:"window_ms,omitempty"`
	PublicSource string     `json:"public_source,omitempty"`
	Waves        []Wave     `json:"waves,omitempty"`
	// Changed names the settings that sku.updated has changed.
	Changed   []string `json:"changed,omitempty"`
	Delta     int64    `json:"delta,omitempty"`
	Shortfall int64    `json:"shortfall,omitempty"`
	Reason    string   `json:"reason,omitempty"`
	// Variant is the adjusted or counted variant. Variants is as in OrderEventData.
	Variant  string         `json:"variant,omitempty"`
	Variants []EventVariant `json:"variants,omitempty"`
	// Seed, Digest and PublicValue are those of sku.drawn.
	Seed        string `json:"seed,omitempty"`
	Digest      string `json:"digest,omitempty"`
	PublicValue string `json:"public_value,omitempty"`
	// Wave and Incentive are those of wave.opened.
	Wave      string `json:"wave,omitempty"`
	Incentive int64  `json:"incentive,omitempty"`
}

// OrderData returns the data of an order.* or payment.* event, or of stock.changed.
func (e Event) OrderData() (data OrderEventData, err error) {
	err = e.decodeData(&data)
	return data, err
}

// SKUData returns the data of a sku.* or wave.opened event.
func (e Event) SKUData() (data SKUEventData, err error) {
	err = e.decodeData(&data)
	return data, err
}

func (e Event) decodeData(data any) error {
	if err := json.Unmarshal(e.Data, data); err != nil {
		return fmt.Errorf("client: data of the %s event %s: %w", e.Type, e.ID, err)
	}
	return nil
}

// Feed returns one page of the change feed. Config.Timeout starts when q.Wait has passed.
func (c *Client) Feed(ctx context.Context, q FeedQuery) (FeedPage, error) {
	query := url.Values{"cursor": {cmp.Or(q.Cursor, FeedNow)}}
	set := func(present bool, name, value string) {
		if present {
			query.Set(name, value)
		}
	}
	set(q.Limit != 0, "limit", strconv.Itoa(q.Limit))
	set(q.Wait != 0, "wait_ms", strconv.FormatInt(q.Wait.Milliseconds(), 10))
	set(q.SKU != "", "sku", q.SKU)
	set(len(q.Types) > 0, "types", strings.Join(q.Types, ","))
	set(q.Latest, "latest", "true")

	patient := *c
	patient.timeout += q.Wait
	if c.retry != nil {
		policy := *c.retry
		policy.AttemptTimeout += q.Wait
		patient.retry = &policy
	}
	page, err := do[FeedPage](ctx, &patient, c.admin.call("GET", "/v1/feed?"+query.Encode(), nil))
	if err == nil && page.NextCursor == "" { // An empty cursor would skip to the end of the feed.
		err = &NoResponseError{Sent: true, Err: fmt.Errorf("%w: page without next_cursor", ErrNotHoldfast)}
	}
	return page, err
}

// Follow polls the change feed from q.Cursor, and calls apply for each page that moves the cursor.
// Such a page may have no events. Each page's Cursor is the NextCursor of the page before.
//
// Follow retries after a 5xx status or a lost response. It returns when ctx ends, when apply fails,
// or when the server rejects the query, for example with cursor_expired or cluster_restored.
func (c *Client) Follow(ctx context.Context, q FeedQuery, apply func(FeedPage) error) error {
	if c.retry == nil {
		c = c.Retrying(RetryPolicy{AttemptTimeout: c.timeout})
	}
	once := *c
	once.retry = nil
	// The first request does not wait. Otherwise a retry would resolve FeedNow to a later position.
	wait := cmp.Or(q.Wait, followWait)
	q.Wait = 0
	for failures := 0; ; {
		attemptCtx, cancel := context.WithTimeout(ctx, c.retry.AttemptTimeout+q.Wait)
		page, err := once.Feed(attemptCtx, q)
		cancel()
		switch {
		case ctx.Err() != nil:
			return ctx.Err()
		case err != nil:
			failures++
			if !isTransient(err) || failures == c.retry.Attempts {
				return err
			}
			select {
			case <-time.After(max(c.retry.backoff(failures), retryAfter(err))):
			case <-ctx.Done():
			}
			continue
		case page.NextCursor != q.Cursor:
			if err := apply(page); err != nil {
				return err
			}
		}
		q.Cursor = page.NextCursor
		q.Wait = wait
		failures = 0
	}
}

// errLoopEnded stops Follow when the caller of FeedPages leaves its loop.
var errLoopEnded = errors.New("client: loop ended")

// FeedPages is Follow as an iterator. Store each page's NextCursor together with the effects of its
// events, and pass it as q.Cursor after a restart. Only the last iteration has an error.
func (c *Client) FeedPages(ctx context.Context, q FeedQuery) iter.Seq2[FeedPage, error] {
	return func(yield func(FeedPage, error) bool) {
		err := c.Follow(ctx, q, func(page FeedPage) error {
			if !yield(page, nil) {
				return errLoopEnded
			}
			return nil
		})
		if err != errLoopEnded {
			yield(FeedPage{}, err)
		}
	}
}
