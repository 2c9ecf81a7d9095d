package operator

import (
	"context"
	"fmt"

	"holdfast/client"
	"holdfast/stock/pricing"
)

// PromotionSet is one version of the cluster's promotions.
type PromotionSet struct {
	Version    uint64              `json:"version"`
	Promotions []pricing.Promotion `json:"promotions"`
}

// Promotions returns the promotions that the node uses for quotes.
func Promotions(ctx context.Context, c *client.Client) (PromotionSet, error) {
	return call[PromotionSet](ctx, c, "GET", "/v1/promotions", nil)
}

// ReplacePromotions replaces all promotions. If ifVersion is not nil and the cluster has another
// version, it fails with precondition_failed.
func ReplacePromotions(ctx context.Context, c *client.Client, list []pricing.Promotion, ifVersion *uint64) (PromotionSet, error) {
	var etag string
	if ifVersion != nil {
		etag = fmt.Sprintf(`"%d"`, *ifVersion)
	}
	body := PromotionSet{Promotions: append([]pricing.Promotion{}, list...)} // never null
	var result PromotionSet
	err := c.CallAdminIfMatch(ctx, "PUT", "/v1/promotions", etag, body, &result)
	return result, err
}
