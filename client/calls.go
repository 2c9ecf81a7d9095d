package client

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"
)

type object = map[string]any

// orderStateHeader has the current state of an order if the body repeats an earlier response.
const orderStateHeader = "Holdfast-Order-State"

const batchPath = "/v1/orders:batch"

// orderCall returns a request to the leader of an order's shard. suffix follows the ID in the path.
func (c *Client) orderCall(method, id, suffix string, body any) *call {
	k := c.public.call(method, "/v1/orders/"+url.PathEscape(id)+suffix, body)
	k.partition = partitionOfOrder(id)
	return k
}

// orderOf returns the order in the result of submit.
func orderOf(r reply, err error) (Order, error) {
	if err != nil {
		return Order{}, err
	}
	return *r.Order, nil
}

func skuPath(sku string) string { return "/v1/skus/" + url.PathEscape(sku) }

func outcomePath(sku, key string) string { return skuPath(sku) + "/outcomes/" + url.PathEscape(key) }

// PlaceOrder places one order or cart with an idempotency key. Concurrent calls may share a
// request. Each call has its own result, and returns when its own context ends.
//
// A shop should call PlaceOrderUntilKnown instead. PlaceOrder leaves an unknown outcome to its
// caller, and returns a replayed order without an error even if its State shows that it has ended.
func (c *Client) PlaceOrder(ctx context.Context, key string, o NewOrder) (p Placed, err error) {
	k := c.public.call("POST", "/v1/orders", nil).withKey(key)
	k.partition = PartitionOf(o.Coordinator())
	k.priority = o.Priority
	cmd := command{op: opPlace, lines: o.Lines, spreadSKU: o.spreadSKU(), validUTF8: o.validUTF8()}
	k.refusing = c.routes.isRefusing(cmd.spreadSKU)
	r, err := c.submit(ctx, k, &cmd, o.appendFields)
	if err == nil {
		p.Order = *r.Order
		p.Replayed = r.Replayed
		p.RequestID = r.requestID
	}
	c.routes.noteResult(o.SKU, p.Replayed, err)
	// The overflow cluster has other promotions and coupons, so it must not price the order.
	if c.overflow != nil && !k.inDoubt && CodeOf(err) == "diverted" && !o.isPriced() {
		p, err = c.overflowClient().PlaceOrder(ctx, key, o)
		p.Diverted = true
	}
	p.Key = key
	p.Attempts += k.attempts + k.resends
	return p, err
}

// overflowClient returns the client for a diverted order. It retries like c.
func (c *Client) overflowClient() *Client {
	overflow := *c.overflow
	overflow.retry = c.retry
	overflow.overflow = nil
	return &overflow
}

// PlaceBatch places up to 8,192 independent orders and returns their results in the same order. A
// retrying client retries a failed request, but not failed items. If an item has text that is not
// UTF-8, PlaceBatch sends nothing and returns ErrNotUTF8.
func (c *Client) PlaceBatch(ctx context.Context, items []BatchItem) (results []BatchResult, err error) {
	k := c.public.call("POST", batchPath, items)
	k.items = len(items)
	k.refusing = c.routes.allRefusing(items)
	if len(items) > 0 {
		k.partition = PartitionOf(items[0].Coordinator())
	}
	err = c.fetch(ctx, k, func(body []byte) (err error) {
		results, err = k.batchResults(body)
		if slices.ContainsFunc(results, func(r BatchResult) bool { return r.payment != nil }) {
			results = nil
			return notHoldfast(errWrongResult)
		}
		return err
	})
	for i := range results {
		c.routes.noteResult(items[i].SKU, results[i].Replayed, results[i].Err())
	}
	return results, err
}

// Order returns the current state of an order.
func (c *Client) Order(ctx context.Context, id string) (Order, error) {
	return do[Order](ctx, c, c.orderCall("GET", id, "", nil))
}

// Confirm records a payment that the shop can still void. After a 409, such as underpaid or
// revision_mismatch, that payment can never buy the order.
func (c *Client) Confirm(ctx context.Context, id string, charge Charge) (Order, error) {
	cmd := command{op: opConfirm, id: id, validUTF8: validTexts(charge.PaymentID)}
	return orderOf(c.submit(ctx, c.orderCall("POST", id, "/confirm", nil), &cmd, charge.appendFields))
}

// ReportPayment reports a payment and returns the final decision. A refund that is due is a
// result, not an error.
func (c *Client) ReportPayment(ctx context.Context, id string, charge Charge) (Payment, error) {
	cmd := command{op: opPay, id: id, validUTF8: validTexts(charge.PaymentID)}
	r, err := c.submit(ctx, c.orderCall("POST", id, "/payments", nil), &cmd, charge.appendFields)
	if err != nil {
		return Payment{}, err
	}
	return *r.payment, nil
}

// MarkRefunded records that a payment was paid back, even before it was reported. For the payment
// that bought the order, it fails with payment_bought_order; use Return instead. WithReason adds a
// reason for the audit log.
func (c *Client) MarkRefunded(ctx context.Context, id, paymentID string) (Refund, error) {
	return do[Refund](ctx, c, c.orderCall("POST", id, "/refunds", c.withReason(object{"payment_id": paymentID})))
}

// UpdateOrder changes an unpaid order. It needs no key: the server recognizes a repetition of the
// latest change, and refuses older changes with revision_mismatch.
func (c *Client) UpdateOrder(ctx context.Context, id string, p OrderPatch) (Order, error) {
	cmd := command{op: opChange, id: id, lines: p.Lines}
	cmd.validUTF8 = validLines(p.Lines) && validTexts(p.Variant, p.Reason) && validTexts(p.Exclude...)
	k := c.orderCall("PATCH", id, "", nil)
	o, err := orderOf(c.submit(ctx, k, &cmd, p.appendFields))
	if refusal, ok := errors.AsType[*Problem](err); ok && k.inDoubt && refusal.Revision > max(p.Revision, 1)+1 {
		// An earlier attempt may have succeeded before another change replaced it.
		err = &NoResponseError{Sent: true, Err: refusal}
	}
	return o, err
}

// Cancel cancels an unpaid order. The reason may be empty.
func (c *Client) Cancel(ctx context.Context, id, reason string) (Order, error) {
	cmd := command{op: opCancel, id: id, validUTF8: validTexts(reason)}
	body := func(b []byte) []byte { return textField(b, "reason", reason) }
	return orderOf(c.submit(ctx, c.orderCall("POST", id, "/cancel", nil), &cmd, body))
}

// Return returns units of a confirmed order. Each return needs its own idempotency key. If the
// lines have amounts, Order.RefundAmount is what to pay back.
func (c *Client) Return(ctx context.Context, key, id string, units ReturnUnits) (Order, error) {
	cmd := command{op: opReturn, id: id}
	cmd.validUTF8 = validTexts(units.SKU, units.Variant, units.Reason) && (units.Ref == nil || validTexts(*units.Ref))
	k := c.orderCall("POST", id, "/return", nil).withKey(key)
	return orderOf(c.submit(ctx, k, &cmd, units.appendFields))
}

// optional adds a field to body unless its value is zero.
func optional[T comparable](body object, name string, value T) object {
	if value != *new(T) {
		body[name] = value
	}
	return body
}

// Outcome looks up an order's idempotency key. After outcome_not_seen, an order with the key may
// still arrive; use Fence to prevent that. For a cart, sku is NewOrder.Coordinator.
func (c *Client) Outcome(ctx context.Context, sku, key string) (Outcome, error) {
	return do[Outcome](ctx, c, c.public.call("GET", outcomePath(sku, key), nil))
}

// Fence returns the order that was accepted with key. If there is none, it blocks the key. Abandon
// also cancels the order.
func (c *Client) Fence(ctx context.Context, sku, key string) (Outcome, error) {
	return do[Outcome](ctx, c, c.public.call("POST", outcomePath(sku, key)+"/fence", nil))
}

// Availability returns the public view of a SKU.
func (c *Client) Availability(ctx context.Context, sku string) (Availability, error) {
	return do[Availability](ctx, c, c.public.call("GET", skuPath(sku)+"/availability", nil))
}

// Availabilities returns the public views of up to 200 SKUs, in the same order.
func (c *Client) Availabilities(ctx context.Context, skus []string) ([]AvailabilityResult, error) {
	if !validTexts(skus...) {
		return nil, &NoResponseError{Err: ErrNotUTF8, permanent: true}
	}
	type response struct{ Results []AvailabilityResult }
	got, err := do[response](ctx, c, c.public.call("POST", "/v1/availability:batch", object{"skus": skus}))
	if err == nil && len(got.Results) != len(skus) {
		return nil, notHoldfast(fmt.Errorf("%d results for %d SKUs", len(got.Results), len(skus)))
	}
	return got.Results, err
}

// Orders returns a page of the orders that match a filter. An empty cursor selects the first page,
// and limit 0 selects 100 orders.
func (c *Client) Orders(ctx context.Context, f OrderFilter, cursor string, limit int) (OrderPage, error) {
	query := pageQuery(cursor, limit)
	for name, value := range map[string]string{
		"sku": f.SKU, "state": f.State, "payment_id": f.PaymentID, "client_ref": f.ClientRef, "id": f.ID, "source": f.Source,
	} {
		if value != "" {
			query.Set(name, value)
		}
	}
	if f.User != "" || !f.AllUsers {
		query.Set("user", f.User)
	}
	return do[OrderPage](ctx, c, c.public.call("GET", "/v1/orders?"+query.Encode(), nil))
}

// RefundsDue returns a page of the refunds that are not yet marked as paid, of all SKUs. An empty
// cursor selects the first page, and limit 0 selects 100 refunds.
func (c *Client) RefundsDue(ctx context.Context, cursor string, limit int) (RefundPage, error) {
	return do[RefundPage](ctx, c, c.public.call("GET", "/v1/refunds?"+pageQuery(cursor, limit).Encode(), nil))
}

// RefundsDueOf is RefundsDue for the order with this ID.
func (c *Client) RefundsDueOf(ctx context.Context, id, cursor string, limit int) (RefundPage, error) {
	query := pageQuery(cursor, limit)
	query.Set("order", id)
	return do[RefundPage](ctx, c, c.public.call("GET", "/v1/refunds?"+query.Encode(), nil))
}

func pageQuery(cursor string, limit int) url.Values {
	return url.Values{"cursor": {cursor}, "limit": {strconv.Itoa(cmp.Or(limit, 100))}}
}

// CreateSKU creates a SKU, or returns it if it was created with the same spec.
func (c *Client) CreateSKU(ctx context.Context, spec SKUSpec) (SKU, error) {
	return do[SKU](ctx, c, c.admin.call("PUT", skuPath(spec.SKU), spec))
}

// UpdateSKU changes a SKU's settings for future orders.
func (c *Client) UpdateSKU(ctx context.Context, sku string, p SKUPatch) (SKU, error) {
	return do[SKU](ctx, c, c.admin.call("PATCH", c.conditional(skuPath(sku)), p.body(c.reason)))
}

// AdjustSKU adds delta units to the stock. A negative delta removes available units.
func (c *Client) AdjustSKU(ctx context.Context, key, sku string, delta int64, reason string) (SKU, error) {
	return c.AdjustVariant(ctx, key, sku, "", delta, reason)
}

// CountSKU sets the stock from an absolute count. It needs no key, because a repetition changes
// nothing. A count that is not later than SKU.CountedAt gets stale_count.
func (c *Client) CountSKU(ctx context.Context, sku string, count Count) (SKU, error) {
	return c.CountVariant(ctx, sku, "", count)
}

// Shortfall returns the units that a SKU's last count did not cover, and the orders to cancel.
func (c *Client) Shortfall(ctx context.Context, sku string) (Shortfall, error) {
	return c.VariantShortfall(ctx, sku, "")
}

// Freeze pauses the sale of a SKU.
func (c *Client) Freeze(ctx context.Context, sku string) (SKU, error) {
	return do[SKU](ctx, c, c.admin.call("POST", c.conditional(skuPath(sku)+"/freeze"), c.withReason(object{})))
}

// Unfreeze resumes the sale of a SKU. A recovering SKU stays frozen until Reopen.
func (c *Client) Unfreeze(ctx context.Context, sku string) (SKU, error) {
	return do[SKU](ctx, c, c.admin.call("POST", c.conditional(skuPath(sku)+"/unfreeze"), c.withReason(object{})))
}

// DeletedSKU is the result of DeleteSKU.
type DeletedSKU struct {
	SKU       string    `json:"sku"`
	ID        string    `json:"id"`
	DeletedAt time.Time `json:"deleted_at"`
}

// DeleteSKU deletes a SKU that is not in use. With purge, the cluster forgets its orders without
// waiting for retries and payments. It needs IfID if the name may have belonged to an earlier SKU,
// so it is safe to repeat. Even a retrying client sends it only once, because the refusal of a
// repetition does not show whether the first attempt succeeded.
func (c *Client) DeleteSKU(ctx context.Context, sku string, purge bool) (DeletedSKU, error) {
	path := skuPath(sku)
	if purge {
		path += "?purge=true"
	}
	once := *c
	once.retry = nil
	return do[DeletedSKU](ctx, &once, c.admin.call("DELETE", c.conditional(path), c.withReason(object{})))
}

// SKU returns the current state of a SKU.
func (c *Client) SKU(ctx context.Context, sku string) (SKU, error) {
	return do[SKU](ctx, c, c.admin.call("GET", skuPath(sku), nil))
}

// SKUs returns a page of SKUs sorted by name. Zero arguments select the first page and 100 SKUs.
func (c *Client) SKUs(ctx context.Context, cursor string, limit int) (SKUPage, error) {
	return c.SKUsWithPrefix(ctx, "", cursor, limit)
}

// SKUsWithPrefix is like SKUs, but returns only the SKUs whose names start with prefix.
func (c *Client) SKUsWithPrefix(ctx context.Context, prefix, cursor string, limit int) (SKUPage, error) {
	return c.listSKUs(ctx, prefix, pageQuery(cursor, limit))
}

// SKUsWithShortfall is like SKUsWithPrefix, but returns only the SKUs that have a shortfall.
func (c *Client) SKUsWithShortfall(ctx context.Context, prefix, cursor string, limit int) (SKUPage, error) {
	query := pageQuery(cursor, limit)
	query.Set("shortfall", "true")
	return c.listSKUs(ctx, prefix, query)
}

func (c *Client) listSKUs(ctx context.Context, prefix string, query url.Values) (SKUPage, error) {
	if prefix != "" {
		query.Set("prefix", prefix)
	}
	return do[SKUPage](ctx, c, c.admin.call("GET", "/v1/skus?"+query.Encode(), nil))
}

// Erasure is what an EraseUser has matched in memory. Orders that only the database has are erased
// too, but are not counted. Nor is what an earlier attempt has erased.
type Erasure struct {
	// Result is "erased", or "no_match" if no SKU had the name.
	Result string `json:"result"`
	SKUs   int64  `json:"skus"`
	Orders int64  `json:"orders"`
	// Of these orders, CancelledEntries can no longer win, and UnpaidOrders can still be paid.
	CancelledEntries int64 `json:"cancelled_entries"`
	UnpaidOrders     int64 `json:"unpaid_orders"`
}

// EraseUser empties a user's name in all orders, and cancels the user's entries. The name must
// match exactly, so check the result. After an error, some shards may have erased the name and
// others not, so repeat the call.
func (c *Client) EraseUser(ctx context.Context, user string) (Erasure, error) {
	return do[Erasure](ctx, c, c.admin.call("POST", "/v1/users:erase", object{"user": user}))
}

// Live returns nil if the node's process responds.
func (c *Client) Live(ctx context.Context) error {
	_, err := do[struct{}](ctx, c, cmp.Or(c.public, c.admin).call("GET", "/livez", nil))
	return err
}

// Ready returns the node's readiness; an unready node is not an error. The checks have details only
// if Config.Addr is empty, because Ready prefers the public listener.
func (c *Client) Ready(ctx context.Context) (Readiness, error) {
	r, err := do[Readiness](ctx, c, cmp.Or(c.public, c.admin).call("GET", "/readyz?verbose", nil))
	if p, ok := errors.AsType[*Problem](err); ok && p.Status == http.StatusServiceUnavailable && len(p.Checks) > 0 {
		return Readiness{Checks: p.Checks}, nil
	}
	return r, err
}

// Version returns the server's build.
func (c *Client) Version(ctx context.Context) (Version, error) {
	return do[Version](ctx, c, cmp.Or(c.public, c.admin).call("GET", "/version", nil))
}

// OpenAPI returns the server's OpenAPI document. The public listener omits the admin operations.
func (c *Client) OpenAPI(ctx context.Context) (json.RawMessage, error) {
	return do[json.RawMessage](ctx, c, cmp.Or(c.public, c.admin).call("GET", "/openapi.json", nil))
}

// Backup writes a tar of all shards to w and returns its size. Config.Timeout applies only until
// the stream starts. After an error, the caller must discard the output.
func (c *Client) Backup(ctx context.Context, w io.Writer) (int64, error) {
	var resp *http.Response
	var err error
	for _, n := range c.adminRoutes.nodes {
		resp, err = c.send(ctx, n.endpoint.call("POST", "/v1/backup", nil), c.timeout)
		if !IsUnreachable(err) {
			break
		}
	}
	if err != nil {
		return 0, err
	}
	defer resp.Body.Close()
	n, err := io.Copy(w, resp.Body)
	if err != nil {
		return n, fmt.Errorf("client: backup interrupted after %d bytes: %w", n, err)
	}
	return n, nil
}

// CallAdmin sends a request to the admin listener and decodes the JSON response into result. It
// serves the routes that have no method here, such as those of cluster management. The path
// includes the query; body may be nil. Timeouts, retries and errors are those of the other methods.
func (c *Client) CallAdmin(ctx context.Context, method, path string, body, result any) error {
	_, err := c.CallAdminIfMatch(ctx, method, path, "", body, result)
	return err
}

// CallAdminIfMatch is CallAdmin with the header If-Match, unless etag is empty. It returns the ETag
// of the response.
func (c *Client) CallAdminIfMatch(ctx context.Context, method, path, etag string, body, result any) (string, error) {
	k := c.admin.call(method, path, body)
	k.ifMatch = etag
	err := c.fetch(ctx, k, func(response []byte) error { return decode(response, result) })
	return k.header.Get("ETag"), err
}

// WithReason returns a client that shares c's connections. Its Freeze, Unfreeze, UpdateSKU,
// DeleteSKU, Reopen and MarkRefunded send reason for the audit log, as do transfers of leadership
// and balancing.
func (c *Client) WithReason(reason string) *Client {
	with := *c
	with.reason = reason
	return &with
}

// IfID returns a client that shares c's connections. Its adjustments, UpdateSKU, AddVariants,
// Freeze, Unfreeze, DeleteSKU and SubmitDraw fail with sku_replaced unless the SKU has this SKU.ID.
func (c *Client) IfID(id string) *Client {
	with := *c
	with.ifID = &id
	return &with
}

// conditional adds the condition of IfID to a path.
func (c *Client) conditional(path string) string {
	switch {
	case c.ifID == nil:
		return path
	case strings.Contains(path, "?"):
		return path + "&if_id=" + url.QueryEscape(*c.ifID)
	}
	return path + "?if_id=" + url.QueryEscape(*c.ifID)
}

// Reason returns the reason that WithReason has set, for calls that are made with CallAdmin.
func (c *Client) Reason() string { return c.reason }

// withReason adds the client's reason to body. An empty body becomes nil.
func (c *Client) withReason(body object) any {
	if len(optional(body, "reason", c.reason)) == 0 {
		return nil
	}
	return body
}
