package client_test

import (
	"context"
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
	placed, err := c.PlaceOrderUntilKnown(ctx, "checkout-1017", client.NewOrder{SKU: "sneaker", User: "ann"})
	if err != nil {
		log.Fatal(err)
	}

	// Charge the buyer here. The hold may expire meanwhile, so read the result.
	payment, err := c.ReportPayment(ctx, placed.ID, "payment-52")
	if err != nil {
		log.Fatal(err)
	}
	if payment.Result == client.RefundDue {
		fmt.Println("refund the buyer:", payment.Reason)
	}
}

// Every error of an order is one of three kinds, and each kind has its own next step.
func ExampleClient_PlaceOrder() {
	c, err := client.New(client.Config{Addr: "localhost:8080"})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()

	placed, err := c.PlaceOrder(context.Background(), "checkout-1017", client.NewOrder{SKU: "sneaker", User: "ann"})
	switch {
	case err == nil:
		fmt.Println("order", placed.ID, "is", placed.State)
	case client.IsRefused(err):
		fmt.Println("refused:", client.CodeOf(err)) // for example sold_out
	case client.IsNotExecuted(err):
		fmt.Println("this request had no effect; try again later")
	case client.IsUnknown(err):
		fmt.Println("the order may exist; call Fence to find out")
	}
}

// Fence resolves an unknown outcome without placing the order.
func ExampleClient_Fence() {
	c, err := client.New(client.Config{Addr: "localhost:8080"})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()

	outcome, err := c.Retrying(client.RetryPolicy{}).Fence(context.Background(), "sneaker", "checkout-1017")
	if err != nil {
		log.Fatal(err)
	}
	if outcome.Outcome == client.Accepted {
		fmt.Println("the order exists:", outcome.Order.ID)
	} else {
		fmt.Println("there is no order, and a delayed request cannot create one")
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
		fmt.Println("placed:", r.Order.ID)
	}
}

// Follow delivers each expired hold. A real consumer stores page.NextCursor together with its own
// changes, and starts from that cursor the next time.
func ExampleClient_Follow() {
	c, err := client.New(client.Config{AdminAddr: "localhost:8081"})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()

	query := client.FeedQuery{Cursor: client.FeedStart, Types: []string{"order.expired"}}
	err = c.Follow(context.Background(), query, func(page client.FeedPage) error {
		for _, event := range page.Events {
			fmt.Println(event.SKU, "has", event.Stock.Available, "units again")
		}
		return nil
	})
	log.Println("stopped following:", err)
}
