// Command godriver connects the Go client to the conformance suite. docs/design/conformance.md
// describes the protocol. This file reads calls and prints results, and calls.go maps calls to the
// client.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"net/http"
	"os"
	"sync"
	"time"

	"holdfast/client"
)

type object = map[string]any

// call is one line of the input.
type call struct {
	ID, Call, Limit int
	Op, Client      string
	TimeoutMS       int `json:"timeout_ms"`

	Nodes            []string
	AdminNodes       []string `json:"admin_nodes"`
	APIKey           string   `json:"api_key"`
	AttemptTimeoutMS int      `json:"attempt_timeout_ms"`

	Body, Draw                     json.RawMessage
	Key, SKU, User, Ticket, Prefix string
	OrderID                        string `json:"order_id"`
	PaymentID                      string `json:"payment_id"`
	ClientRef                      string `json:"client_ref"`
	State, Source                  string
	Amount                         *int64
	Revision                       int64
	Retry, Refunded                bool
	RefundFails                    bool `json:"refund_fails"`
	Cursor, Until, Secret, Payload string
	Commitment, Variant            string
	Headers                        map[string]string
	IfID                           string `json:"if_id"`
}

var (
	clients  sync.Map // *client.Client by name
	cancels  sync.Map // context.CancelFunc by ID
	unknowns sync.Map // *client.OutcomeUnknownError by ID
)

func main() {
	input := json.NewDecoder(os.Stdin)
	output := log.New(os.Stdout, "", 0)
	for {
		var k call
		if err := input.Decode(&k); errors.Is(err, io.EOF) {
			return
		} else if err != nil {
			log.Fatal(err)
		}
		ctx, cancel := context.WithTimeout(context.Background(), time.Duration(k.TimeoutMS)*time.Millisecond)
		cancels.Store(k.ID, cancel)
		go func() {
			defer cancel()
			value, err := k.run(ctx)
			line, err := json.Marshal(k.result(value, err))
			if err != nil {
				log.Fatal(err)
			}
			output.Printf("%s", line)
		}()
	}
}

// load returns the value with a key that the suite has used before.
func load[T any](from *sync.Map, key any) T {
	value, _ := from.Load(key)
	return value.(T)
}

func (k *call) open() (any, error) {
	c, err := client.New(client.Config{Nodes: k.Nodes, AdminNodes: k.AdminNodes, APIKey: k.APIKey})
	if err != nil {
		return nil, err
	}
	clients.Store(k.Client, c.Retrying(client.RetryPolicy{AttemptTimeout: time.Duration(k.AttemptTimeoutMS) * time.Millisecond}))
	return fmt.Sprintf("%+v", c), nil
}

// result translates what the client has returned.
func (k *call) result(value any, err error) object {
	r := object{"id": k.ID, "code": client.CodeOf(err), "message": fmt.Sprintf("%+v", err)}
	if p, ok := errors.AsType[*client.Problem](err); ok {
		r["quote"] = p.Quote
	}
	placed, isOrder := value.(client.Placed)
	if isOrder {
		r["key"] = placed.Key
		r["replayed"] = placed.Replayed
	}
	if placed.ID != "" {
		r["order"] = placed.Order
	}
	if unknown, ok := errors.AsType[*client.OutcomeUnknownError](err); ok {
		unknowns.Store(k.ID, unknown)
		r["key"] = unknown.Key
	}
	switch {
	case err == nil && isOrder:
		r["outcome"] = "accepted"
	case err == nil:
		r["outcome"] = "ok"
		r["value"] = value
	case client.IsUnknown(err):
		r["outcome"] = "unknown"
	case isOrder && client.IsRefused(err) && !isMistake(err):
		r["outcome"] = "refused"
	case client.IsNotExecuted(err):
		r["outcome"] = "not_executed"
	default:
		r["outcome"] = "error"
	}
	return r
}

// isMistake is true for a bad request or API key, which IsRefused includes.
func isMistake(err error) bool {
	p, _ := errors.AsType[*client.Problem](err)
	return p.Status == http.StatusBadRequest || p.Status == http.StatusUnauthorized || p.Code == "forbidden"
}
