package client

import (
	"context"
	"errors"
	"net/url"
	"time"
)

// MaxVariantsPerRequest is the most variants that one request can add to a SKU, or list.
const MaxVariantsPerRequest = 1000

// NewVariant describes a new size, seat or warehouse of a SKU. An order can name its optional
// Group in AnyOf.
type NewVariant struct {
	Variant string `json:"variant"`
	Group   string `json:"group,omitempty"`
	Stock   int64  `json:"stock"`
}

// Variant has the counters of one variant. SKU describes them, and has their sums.
type Variant struct {
	Variant       string    `json:"variant"`
	Group         string    `json:"group,omitempty"`
	Stock         int64     `json:"stock"`
	Available     int64     `json:"available"`
	Held          int64     `json:"held"`
	Sold          int64     `json:"sold"`
	SoldTotal     int64     `json:"sold_total"`
	ReturnedTotal int64     `json:"returned_total"`
	Shortfall     int64     `json:"shortfall"`
	CountedAt     time.Time `json:"counted_at"`
	AsOfIndex     uint64    `json:"as_of_index"`
}

// VariantPage is one page of variants. NextCursor is empty on the last page.
type VariantPage struct {
	Variants   []Variant `json:"variants"`
	NextCursor string    `json:"next_cursor,omitempty"`
}

func (p *VariantPage) isEmpty() bool { return p.Variants == nil }

// AddVariants adds variants to a SKU that was created with variants, in as many requests as they
// need. An existing variant keeps its stock, so repeat the whole call after an error.
func (c *Client) AddVariants(ctx context.Context, sku string, variants []NewVariant) (SKU, error) {
	path := c.conditional(skuPath(sku) + "/variants")
	for {
		n := min(len(variants), MaxVariantsPerRequest)
		s, err := do[SKU](ctx, c, c.admin.call("POST", path, object{"variants": variants[:n]}))
		variants = variants[n:]
		if err != nil || len(variants) == 0 {
			return s, err
		}
	}
}

// Variants returns a page of a SKU's variants, in the order of their creation. Zero arguments
// select the first page and 100 variants.
func (c *Client) Variants(ctx context.Context, sku, cursor string, limit int) (VariantPage, error) {
	return do[VariantPage](ctx, c, c.admin.call("GET", skuPath(sku)+"/variants?"+pageQuery(cursor, limit).Encode(), nil))
}

// AllVariants joins the pages of Variants, which are not from one instant.
func (c *Client) AllVariants(ctx context.Context, sku string) ([]Variant, error) {
	var all []Variant
	for cursor := ""; ; {
		page, err := c.Variants(ctx, sku, cursor, MaxVariantsPerRequest)
		all = append(all, page.Variants...)
		switch {
		case err != nil:
			return nil, err
		case page.NextCursor == "":
			return all, nil
		case page.NextCursor == cursor: // for example, a cache that ignores the query
			return nil, notHoldfast(errors.New("a page of variants repeats its cursor"))
		}
		cursor = page.NextCursor
	}
}

type variantAvailability struct{ Variants map[string]int64 }

func (a *variantAvailability) isEmpty() bool { return a.Variants == nil }

// VariantAvailability returns the available units of every variant, for a size picker or a seat
// map. The numbers may lag, so use them only for display.
func (c *Client) VariantAvailability(ctx context.Context, sku string) (map[string]int64, error) {
	a, err := do[variantAvailability](ctx, c, c.public.call("GET", skuPath(sku)+"/availability/variants", nil))
	return a.Variants, err
}

// AdjustVariant is AdjustSKU for one variant. SKU.Variant has its new counters.
func (c *Client) AdjustVariant(ctx context.Context, key, sku, variant string, delta int64, reason string) (SKU, error) {
	body := optional(object{"delta": delta, "reason": reason}, "variant", variant)
	return do[SKU](ctx, c, c.admin.call("POST", c.conditional(skuPath(sku)+"/adjustments"), body).withKey(key))
}

type countBody struct {
	Count
	Variant string `json:"variant,omitempty"`
}

// CountVariant is CountSKU for one variant, so the count refers to that variant's totals.
// SKU.Variant has its new counters.
func (c *Client) CountVariant(ctx context.Context, sku, variant string, count Count) (SKU, error) {
	return do[SKU](ctx, c, c.admin.call("POST", skuPath(sku)+"/counts", countBody{count.rounded(), variant}))
}

// VariantShortfall is Shortfall for one variant.
func (c *Client) VariantShortfall(ctx context.Context, sku, variant string) (Shortfall, error) {
	path := skuPath(sku) + "/shortfall"
	if variant != "" {
		path += "?variant=" + url.QueryEscape(variant)
	}
	return do[Shortfall](ctx, c, c.admin.call("GET", path, nil))
}
