package client

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"
)

// MaxBatchSKUs is the most items that UpsertSKUs can send at once.
const MaxBatchSKUs = 1000

// SKUItem creates a SKU, or updates it if it exists.
type SKUItem struct {
	SKU string
	// Stock is the stock of a new SKU, and is ignored for an existing SKU. If it is nil, an unknown
	// name gets sku_not_found.
	Stock *int64
	// Count is applied to an existing SKU. A new SKU only stores it as its last count.
	Count *Count
	// Variants replaces Stock and Count, and has at most MaxVariantsPerRequest elements.
	Variants []VariantItem
	// Mode may be empty. An existing SKU with another mode gets sku_exists.
	Mode string
	// These settings are like Mode. SKUSpec describes them.
	Allocation   string
	DrawAt       *time.Time
	WindowMS     int64
	PublicSource string
	Waves        []Wave
	ShadowTTLMS  int64
	Codes        bool
	// SKUPatch has the settings to apply. A new SKU gets the server's defaults for the others.
	SKUPatch
}

// VariantItem creates or counts a variant. Stock and Count are as in SKUItem.
type VariantItem struct {
	Variant string `json:"variant"`
	Group   string `json:"group,omitempty"`
	Stock   *int64 `json:"stock,omitempty"`
	Count   *Count `json:"count,omitempty"`
}

func (item *SKUItem) validUTF8() bool {
	return validTexts(item.SKU, item.PublicSource) &&
		!slices.ContainsFunc(item.Variants, func(v VariantItem) bool { return !validTexts(v.Variant, v.Group) })
}

// Count is an absolute stock count.
type Count struct {
	// OnHand is the units that belong to no sale known to the counter, held units included.
	OnHand int64 `json:"on_hand"`
	// SoldSeen is the part of the SKU's sold_total that the counter had booked by then.
	SoldSeen int64 `json:"sold_seen"`
	// ReturnedSeen is the same for returned_total. Nil means all returns until CountedAt, and a
	// later return then makes the count stale.
	ReturnedSeen *int64    `json:"returned_seen,omitempty"`
	CountedAt    time.Time `json:"counted_at"`
}

// rounded cuts the time to milliseconds, because the API rejects more decimals.
func (c Count) rounded() Count {
	c.CountedAt = c.CountedAt.Truncate(time.Millisecond)
	return c
}

// SKUResult is the result of one SKUItem. It has either a Result or a Problem.
type SKUResult struct {
	Status  int      `json:"status"`
	Result  string   `json:"result,omitempty"`
	Problem *Problem `json:"problem,omitempty"`
}

// The values of SKUResult.Result.
const (
	Created   = "created"
	Updated   = "updated"
	Unchanged = "unchanged"
)

// skuItemBody is an item in the request of UpsertSKUs.
type skuItemBody struct {
	SKU          string        `json:"sku"`
	Stock        *int64        `json:"stock,omitempty"`
	Count        *Count        `json:"count,omitempty"`
	Variants     []VariantItem `json:"variants,omitempty"`
	Mode         string        `json:"mode,omitempty"`
	Allocation   string        `json:"allocation,omitempty"`
	DrawAt       *time.Time    `json:"draw_at,omitempty"`
	WindowMS     int64         `json:"window_ms,omitempty"`
	PublicSource string        `json:"public_source,omitempty"`
	Waves        []Wave        `json:"waves,omitempty"`
	ShadowTTLMS  int64         `json:"shadow_ttl_ms,omitempty"`
	Codes        bool          `json:"codes,omitempty"`
	patchBody
}

// UpsertSKUs creates or updates up to MaxBatchSKUs independent SKUs, and returns their results in
// the same order. With dryRun, it returns the results and changes nothing.
//
// A retrying client retries a failed request, but not failed items. An item with a status of 500
// or more can be sent again through AsRetry, because a repetition never adds stock. If a name is
// not UTF-8, UpsertSKUs sends nothing and returns ErrNotUTF8.
func (c *Client) UpsertSKUs(ctx context.Context, items []SKUItem, dryRun bool) ([]SKUResult, error) {
	bodies := make([]skuItemBody, len(items))
	for i, item := range items {
		if !item.validUTF8() {
			return nil, &NoResponseError{Err: fmt.Errorf("%w in item %d", ErrNotUTF8, i), permanent: true}
		}
		bodies[i] = skuItemBody{
			SKU: item.SKU, Stock: item.Stock, Mode: item.Mode, Allocation: item.Allocation, DrawAt: item.DrawAt,
			WindowMS: item.WindowMS, PublicSource: item.PublicSource, Waves: item.Waves, ShadowTTLMS: item.ShadowTTLMS,
			Codes: item.Codes, patchBody: item.body(""),
		}
		if item.Count != nil {
			bodies[i].Count = new(item.Count.rounded())
		}
		for _, v := range item.Variants {
			if v.Count != nil {
				v.Count = new(v.Count.rounded())
			}
			bodies[i].Variants = append(bodies[i].Variants, v)
		}
	}
	path := "/v1/skus:batch"
	if dryRun {
		path += "?dry_run=true"
	}
	k := c.admin.call("POST", path, object{"skus": bodies})
	response, err := do[struct{ Results []SKUResult }](ctx, c, k)
	if err != nil {
		return nil, err
	}
	if len(response.Results) != len(items) {
		return nil, notHoldfast(fmt.Errorf("%d results for %d SKUs", len(response.Results), len(items)))
	}
	for i, r := range response.Results {
		if (r.Result == "") == (r.Problem == nil) {
			return nil, notHoldfast(errors.New("an item needs either a result or a problem"))
		}
		if k.inDoubt && leavesDoubt(r.Problem) {
			response.Results[i] = SKUResult{Status: http.StatusGatewayTimeout, Problem: stillUnknown(r.Problem)}
		}
	}
	return response.Results, nil
}
