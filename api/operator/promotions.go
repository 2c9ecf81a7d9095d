package operator

import (
	"context"

	"holdfast/client"
	"holdfast/stock/pricing"
)

// PromotionSet is one version of the cluster's promotions.
type PromotionSet struct {
	Version    uint64              `json:"version"`
	Promotions []pricing.Promotion `json:"promotions"`
	// ETag is the condition for replacing this set. It is empty if a proxy has removed the header.
	ETag string `json:"-"`
}

// Promotions returns the promotions that the node uses for quotes.
func Promotions(ctx context.Context, c *client.Client) (set PromotionSet, err error) {
	set.ETag, err = c.CallAdminIfMatch(ctx, "GET", "/v1/promotions", "", nil, &set)
	return set, err
}

// ReplacePromotions replaces all promotions. If etag is not empty and the cluster has another set,
// it fails with precondition_failed.
func ReplacePromotions(ctx context.Context, c *client.Client, list []pricing.Promotion, etag string) (set PromotionSet, err error) {
	body := PromotionSet{Promotions: append([]pricing.Promotion{}, list...)} // never null
	set.ETag, err = c.CallAdminIfMatch(ctx, "PUT", "/v1/promotions", etag, body, &set)
	return set, err
}
