package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"

	"holdfast/client"
)

// withBody passes the decoded body of a call to f.
func withBody[Body any](k *call, f func(Body) (any, error)) (any, error) {
	var body Body
	decoder := json.NewDecoder(bytes.NewReader(k.Body))
	decoder.DisallowUnknownFields()
	if err := decoder.Decode(&body); err != nil {
		return nil, err
	}
	return f(body)
}

func (k *call) run(ctx context.Context) (any, error) {
	switch k.Op {
	case "open":
		return k.open()
	case "interrupt":
		load[context.CancelFunc](&cancels, k.Call)()
		return nil, nil
	case "resolve":
		return load[*client.OutcomeUnknownError](&unknowns, k.Call).Resolve(ctx)
	case "abandon":
		return load[*client.OutcomeUnknownError](&unknowns, k.Call).Abandon(ctx)
	case "identity_token":
		return client.SignIdentity(k.Secret, k.User, k.SKU)
	case "verify_draw":
		draw, err := client.ParseDraw(k.Draw)
		if err != nil {
			return nil, err
		}
		return draw.Verify(k.Commitment)
	case "verify_webhook":
		header := make(http.Header)
		for name, value := range k.Headers {
			header.Set(name, value)
		}
		page, err := client.VerifyWebhook(k.Secret, header, []byte(k.Payload))
		return page.Events, err
	}
	c := load[*client.Client](&clients, k.Client)
	if k.Retry {
		c = c.AsRetry()
	}
	return k.runPublic(ctx, c)
}

func (k *call) runPublic(ctx context.Context, c *client.Client) (any, error) {
	switch k.Op {
	case "place":
		return withBody(k, func(o client.NewOrder) (any, error) { return c.PlaceOrderUntilKnown(ctx, k.Key, o) })
	case "abandon_key":
		return withBody(k, func(o client.NewOrder) (any, error) { return c.Abandon(ctx, k.Key, o) })
	case "quote":
		return withBody(k, func(r client.QuoteRequest) (any, error) { return c.Quote(ctx, r) })
	case "place_batch":
		return withBody(k, func(b struct{ Orders []client.BatchItem }) (any, error) { return c.PlaceBatch(ctx, b.Orders) })
	case "get_order":
		return c.Order(ctx, k.OrderID)
	case "list_orders":
		filter := client.OrderFilter{
			User: k.User, AllUsers: true, SKU: k.SKU, State: k.State, PaymentID: k.PaymentID, ClientRef: k.ClientRef, Source: k.Source,
		}
		return allPages(func(cursor string) ([]client.Order, string, error) {
			page, err := c.Orders(ctx, filter, cursor, 0)
			return page.Orders, page.NextCursor, err
		})
	case "change_order":
		return withBody(k, func(p client.OrderPatch) (any, error) { return c.UpdateOrder(ctx, k.OrderID, p) })
	case "confirm":
		return withBody(k, func(p client.Charge) (any, error) { return c.Confirm(ctx, k.OrderID, p) })
	case "report_payment":
		return withBody(k, func(p client.Charge) (any, error) { return c.ReportPayment(ctx, k.OrderID, p) })
	case "mark_refunded":
		return withBody(k, func(p client.Charge) (any, error) { return c.MarkRefunded(ctx, k.OrderID, p.PaymentID) })
	case "list_refunds":
		return allPages(func(cursor string) ([]client.DueRefund, string, error) {
			page, err := c.RefundsDue(ctx, cursor, 0)
			return page.Refunds, page.NextCursor, err
		})
	case "settle":
		return k.settle(ctx, c)
	case "cancel_order":
		return c.Cancel(ctx, k.OrderID, "")
	case "return_order":
		return withBody(k, func(u client.ReturnUnits) (any, error) { return c.Return(ctx, k.Key, k.OrderID, u) })
	case "get_outcome":
		return c.Outcome(ctx, k.SKU, k.Key)
	case "fence":
		return c.Fence(ctx, k.SKU, k.Key)
	case "availability":
		return c.Availability(ctx, k.SKU)
	case "availabilities":
		return withBody(k, func(b struct{ SKUs []string }) (any, error) { return c.Availabilities(ctx, b.SKUs) })
	case "variant_availability":
		variants, err := c.VariantAvailability(ctx, k.SKU)
		return object{"variants": variants}, err
	case "join_queue":
		return c.JoinQueue(ctx, k.SKU, k.User)
	case "queue_position":
		return c.QueuePosition(ctx, k.SKU, k.Ticket)
	}
	return k.runAdmin(ctx, c)
}

func (k *call) runAdmin(ctx context.Context, c *client.Client) (any, error) {
	switch k.Op {
	case "create_sku":
		return withBody(k, func(spec client.SKUSpec) (any, error) {
			spec.SKU = k.SKU
			return c.CreateSKU(ctx, spec)
		})
	case "update_sku":
		return withBody(k, func(p client.SKUPatch) (any, error) { return c.UpdateSKU(ctx, k.SKU, p) })
	case "get_sku":
		return c.SKU(ctx, k.SKU)
	case "delete_sku":
		if k.IfID != "" {
			c = c.IfID(k.IfID)
		}
		return c.DeleteSKU(ctx, k.SKU, false)
	case "list_skus":
		return allPages(func(cursor string) ([]client.SKU, string, error) {
			page, err := c.SKUsWithPrefix(ctx, k.Prefix, cursor, 0)
			return page.SKUs, page.NextCursor, err
		})
	case "upsert_skus":
		return withBody(k, func(b struct{ SKUs []client.SKUItem }) (any, error) { return c.UpsertSKUs(ctx, b.SKUs, false) })
	case "add_variants":
		return withBody(k, func(b client.SKUSpec) (any, error) { return c.AddVariants(ctx, k.SKU, b.Variants) })
	case "list_variants":
		return c.AllVariants(ctx, k.SKU)
	case "adjust":
		type adjustment struct {
			Delta           int64
			Variant, Reason string
		}
		return withBody(k, func(a adjustment) (any, error) {
			return c.AdjustVariant(ctx, k.Key, k.SKU, a.Variant, a.Delta, a.Reason)
		})
	case "count":
		type count struct {
			client.Count
			Variant string
		}
		return withBody(k, func(b count) (any, error) { return c.CountVariant(ctx, k.SKU, b.Variant, b.Count) })
	case "shortfall":
		return c.VariantShortfall(ctx, k.SKU, k.Variant)
	case "get_draw":
		return c.Draw(ctx, k.SKU, k.Cursor, k.Limit)
	case "submit_draw":
		return withBody(k, func(d client.Draw) (any, error) { return c.SubmitDraw(ctx, k.SKU, d.PublicValue) })
	case "export_draw":
		return c.ExportDraw(ctx, k.SKU)
	case "freeze":
		return c.Freeze(ctx, k.SKU)
	case "unfreeze":
		return c.Unfreeze(ctx, k.SKU)
	case "follow":
		return k.follow(ctx, c)
	}
	return nil, fmt.Errorf("unknown op %q", k.Op)
}

func (k *call) settle(ctx context.Context, c *client.Client) (any, error) {
	var refunds []string
	event := client.PaymentEvent{OrderID: k.OrderID, PaymentID: k.PaymentID, Amount: k.Amount, Revision: k.Revision, Refunded: k.Refunded}
	result, err := c.HandlePayment(ctx, event, client.PaymentHooks{
		Refund: func(_ context.Context, charge string) error {
			if k.RefundFails {
				return errors.New("the provider is down")
			}
			refunds = append(refunds, charge)
			return nil
		},
		Review: func(context.Context, client.PaymentEvent, error) error { return nil },
	})
	return object{"result": result, "refunds": refunds}, err
}

func (k *call) follow(ctx context.Context, c *client.Client) (any, error) {
	var events []client.Event
	for page, err := range c.FeedPages(ctx, client.FeedQuery{Cursor: k.Cursor, SKU: k.SKU, Limit: k.Limit}) {
		events = append(events, page.Events...)
		if err != nil || slices.ContainsFunc(page.Events, func(e client.Event) bool { return e.Type == k.Until }) {
			return object{"events": events, "cursor": page.NextCursor}, err
		}
	}
	return nil, errors.New("the iterator has ended without an error")
}

// allPages reads a listing to its end. Even a short list can have several pages, for example if
// another scenario adds a refund during the listing.
func allPages[T any](read func(cursor string) (items []T, next string, err error)) ([]T, error) {
	all := []T{}
	for cursor := ""; ; {
		items, next, err := read(cursor)
		all = append(all, items...)
		if err != nil || next == "" {
			return all, err
		}
		cursor = next
	}
}
