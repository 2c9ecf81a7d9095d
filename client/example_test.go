package client_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"time"

	"holdfast/client"
)

// A checkout holds a unit, charges the buyer, and reports the payment.
func Example() {
	c, err := client.New(client.Config{Addr: "localhost:8080"})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()

	// The key identifies the purchase. Every retry must use the same key.
	placed, err := c.PlaceOrderUntilKnown(ctx, "checkout-1017", client.NewOrder{
		SKU: "sneaker", User: "ann", UnitPrice: new(int64(5000)),
		Codes: []string{"hello"}, ExpectedTotal: new(int64(4500)),
	})
	if p, ok := errors.AsType[*client.Problem](err); ok && p.Code == "price_changed" {
		fmt.Println("ask the buyer, and order with a new key for", p.Quote.Total)
		return
	}
	if err != nil {
		log.Fatal(err)
	}

	// Charge placed.Total here, and report what the provider has collected. The hold may expire
	// meanwhile, so read the result.
	charge := client.Charge{PaymentID: "payment-52", Amount: new(int64(4500)), Revision: placed.Revision}
	payment, err := c.ReportPayment(ctx, placed.ID, charge)
	if err != nil {
		log.Fatal(err)
	}
	if payment.Result == client.RefundDue {
		fmt.Println("refund the buyer:", payment.Reason)
	}
}

// An order is accepted, refused or unknown. Any other error means that it was not executed.
func ExampleClient_PlaceOrderUntilKnown() {
	c, err := client.New(client.Config{Addr: "localhost:8080"})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()

	ctx := context.Background()
	placed, err := c.PlaceOrderUntilKnown(ctx, "", client.NewOrder{SKU: "sneaker", User: "ann"})
	if unknown, ok := errors.AsType[*client.OutcomeUnknownError](err); ok {
		placed, err = unknown.Resolve(ctx) // If the user has left, call Abandon instead.
	}
	switch {
	case err == nil:
		fmt.Println("order", placed.ID, "is", placed.State)
	case client.IsRefused(err):
		fmt.Println("refused:", client.CodeOf(err)) // for example sold_out
	case client.IsUnknown(err):
		fmt.Println("still unknown; store the key, and abandon it later:", placed.Key)
	default:
		fmt.Println("nothing was executed; try again later:", err)
	}
}

// After a crash, a shop gives up the order of a key that it has stored.
func ExampleClient_Abandon() {
	c, err := client.New(client.Config{Addr: "localhost:8080"})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()

	placed, err := c.Abandon(context.Background(), "checkout-1017", client.NewOrder{SKU: "sneaker"})
	switch {
	case client.IsRefused(err):
		fmt.Println("the key holds no units, and a delayed request cannot take any")
	case err == nil:
		fmt.Println("the order is already confirmed:", placed.ID)
	default:
		fmt.Println("try again later:", err)
	}
}

// The orders of a batch succeed or fail independently.
func ExampleClient_PlaceBatch() {
	c, err := client.New(client.Config{Addr: "localhost:8080"})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()

	results, err := c.PlaceBatch(context.Background(), []client.BatchItem{
		{Key: "checkout-1017", NewOrder: client.NewOrder{SKU: "sneaker", User: "ann"}},
		{Key: "checkout-1018", NewOrder: client.NewOrder{SKU: "sneaker", User: "bob"}},
	})
	if err != nil {
		log.Fatal(err)
	}
	for _, r := range results {
		if r.Err() != nil {
			fmt.Println("failed:", r.Err())
			continue
		}
		fmt.Println("order", r.Order.ID, "is", r.Order.State) // A replayed order may have ended.
	}
}

// FeedPages delivers each expired hold. A real consumer stores page.NextCursor together with the
// page's effects, and starts from that cursor the next time.
func ExampleClient_FeedPages() {
	c, err := client.New(client.Config{AdminAddr: "localhost:8081"})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()

	query := client.FeedQuery{Cursor: client.FeedStart, Types: []string{"order.expired"}}
	for page, err := range c.FeedPages(context.Background(), query) {
		if err != nil {
			log.Fatal(err)
		}
		for _, event := range page.Events {
			order, err := event.OrderData()
			if err != nil {
				log.Fatal(err)
			}
			fmt.Println("the hold of", order.User, "on", event.SKU, "has expired")
		}
	}
}
