package node

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"holdfast/client"
	"holdfast/cmd/holdfast/node/historytest"
)

// batchTrader sends batches that mix shards, new orders and ops, and records each item as a call.
// It writes the JSON itself, because a client would choose other groups.
type batchTrader struct {
	t        *testing.T
	recorder *historytest.Recorder
	nodes    []*Node
	specs    []historytest.Spec
	dice     *rand.Rand
	// settled counts the successful ops.
	settled atomic.Int64

	// items and calls are the next batch.
	items []string
	calls []historytest.Op
}

type itemResult struct {
	Order   client.Order
	Problem *client.Problem
	Payment *struct {
		Result string
		Order  client.Order
	}
}

func (b *batchTrader) run(ctx context.Context) {
	for round := 0; ctx.Err() == nil; round++ {
		for i, spec := range b.specs {
			key := fmt.Sprint("batch-", round, "-", i)
			goods := fmt.Sprintf(`"sku":%q`, spec.SKU)
			if b.dice.IntN(2) == 0 {
				goods = `"lines":[{` + goods + `}]`
			}
			call := historytest.Op{Kind: historytest.Place, SKU: spec.SKU, Key: key, User: key, Qty: 1}
			b.add(call, fmt.Sprintf(`{"key":%q,"user":%[1]q,%s}`, key, goods))
		}
		if err := b.send(); err != nil {
			b.t.Errorf("a mixed batch: %v", err)
			return
		}
		select {
		case <-time.After(10 * time.Millisecond):
		case <-ctx.Done():
		}
	}
}

func (b *batchTrader) add(call historytest.Op, item string) {
	b.calls = append(b.calls, call)
	b.items = append(b.items, item)
}

// settle cancels an order in the next batch. Sometimes a payment competes with that.
func (b *batchTrader) settle(id string) {
	b.add(historytest.Op{Kind: historytest.Cancel, OrderID: id}, fmt.Sprintf(`{"op":"cancel","id":%q}`, id))
	if op := []string{"pay", "confirm", "", ""}[b.dice.IntN(4)]; op != "" {
		call := historytest.Op{Kind: historytest.Confirm, OrderID: id, Payment: "p"}
		b.add(call, fmt.Sprintf(`{"op":%q,"id":%q,"payment_id":"p"}`, op, id))
	}
}

func (b *batchTrader) send() error {
	calls, items := b.calls, b.items
	b.calls, b.items = nil, nil
	b.dice.Shuffle(len(calls), func(i, j int) {
		calls[i], calls[j] = calls[j], calls[i]
		items[i], items[j] = items[j], items[i]
	})
	url := "http://" + b.nodes[b.dice.IntN(len(b.nodes))].Addrs().HTTP + "/v1/orders:batch"
	once := http.Client{Transport: &http.Transport{DisableKeepAlives: true}}
	sent := time.Now()
	response, err := once.Post(url, "application/json", strings.NewReader(`{"orders":[`+strings.Join(items, ",")+`]}`))
	if err != nil {
		return err
	}
	defer response.Body.Close()
	var body struct{ Results []itemResult }
	if err := json.NewDecoder(response.Body).Decode(&body); err != nil || len(body.Results) != len(calls) {
		return cmp.Or(err, fmt.Errorf("%s with %d results", response.Status, len(body.Results)))
	}
	for i, call := range calls {
		call.Call, call.Return = b.recorder.At(sent), b.recorder.At(time.Now())
		b.record(call, body.Results[i])
	}
	return nil
}

func (b *batchTrader) record(call historytest.Op, result itemResult) {
	if result.Problem != nil {
		b.recorder.Ended(call, result.Problem)
		return
	}
	if result.Payment != nil {
		result.Order = result.Payment.Order
	}
	call.Result = historytest.ResultOf(result.Order)
	if result.Payment != nil && result.Payment.Result == "refund_due" { // The model has no pay.
		call.Result = historytest.Result{Code: "invalid_state", State: result.Order.State}
	}
	b.recorder.Ended(call, nil)
	if call.Kind == historytest.Place {
		b.settle(result.Order.ID)
	} else {
		b.settled.Add(1)
	}
}
