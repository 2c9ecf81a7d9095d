package client

import (
	"context"
	"errors"
	"io"
	"reflect"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// The server has issued this ID for an order of this SKU; see serverResponses.
const sampleSKU, sampleID = "s", "h0xk7m2q111"

const (
	sampleOrder   = `{"id":"` + sampleID + `","state":"confirmed"}`
	samplePayment = `{"result":"confirmed","payment_id":"p","order":` + sampleOrder + `}`
)

// opCases has each op with the fields of its item, and with the member and the body of its result.
var opCases = map[string]struct {
	fields, member, body string
	call                 func(context.Context, *Client) (any, error)
}{
	opPay: {`"payment_id":"p","amount":0`, "payment", samplePayment, func(ctx context.Context, c *Client) (any, error) {
		return c.ReportPayment(ctx, sampleID, Charge{PaymentID: "p", Amount: new(int64(0))})
	}},
	opConfirm: {`"payment_id":"p"`, "order", sampleOrder, func(ctx context.Context, c *Client) (any, error) {
		return c.Confirm(ctx, sampleID, Charge{PaymentID: "p"})
	}},
	opCancel: {`"reason":"r"`, "order", sampleOrder, func(ctx context.Context, c *Client) (any, error) {
		return c.Cancel(ctx, sampleID, "r")
	}},
	opChange: {`"lines":[{"sku":"s"}]`, "order", sampleOrder, func(ctx context.Context, c *Client) (any, error) {
		return c.UpdateOrder(ctx, sampleID, OrderPatch{Lines: []NewLine{{SKU: sampleSKU}}})
	}},
	opReturn: {`"key":"k","ref":"","restock":false`, "order", sampleOrder, func(ctx context.Context, c *Client) (any, error) {
		return c.Return(ctx, "k", sampleID, ReturnUnits{Ref: new(""), Discard: true})
	}},
}

type opOutcome struct {
	value any
	err   error
}

func (w *wire) op(name string) <-chan opOutcome {
	done := make(chan opOutcome, 1)
	go func() {
		value, err := opCases[name].call(w.Context(), w.Client)
		done <- opOutcome{value, err}
	}()
	synctest.Wait()
	return done
}

// cart starts an order whose key has one SKU per letter.
func (w *wire) cart(key string) {
	o := NewOrder{User: "u"}
	for _, sku := range key {
		o.Lines = append(o.Lines, NewLine{SKU: string(sku)})
	}
	w.start(w.Context(), key, o)
}

func TestGroupedOpGoesToTheLeaderAndHasItsSingleResult(t *testing.T) {
	for name, c := range opCases {
		onWire(t, Config{Nodes: []string{"b:1"}}, func(w *wire) {
			w.cart(sampleSKU)
			w.next(sampleSKU).accept(leader("b:1")...)
			began := time.Now()
			alone := w.op(name)
			first := <-w.requests
			grouped := w.op(name)
			w.cart(sampleSKU)
			first.respond(200, c.body, leader("b:1")...)
			r := <-w.requests
			want := `{"orders":[{"op":"` + name + `","id":"` + sampleID + `",` + c.fields + `},{"key":"s","user":"u","lines":[{"sku":"s"}]}]}`
			if string(r.body) != want || first.batch || first.URL.Host != "b:1" || r.URL.Host != "b:1" {
				w.Errorf("%s went to %s, and to %s as %s", name, first.URL, r.URL, r.body)
			}
			r.respond(200, `{"results":[{"status":200,"`+c.member+`":`+c.body+`},{"status":201,"order":`+sampleOrder+`}]}`)
			if a, b := <-alone, <-grouped; a.err != nil || !reflect.DeepEqual(a, b) || time.Since(began) != 0 {
				w.Errorf("%s: alone %+v, grouped %+v, after %v", name, a, b, time.Since(began))
			}
		})
	}
}

func TestOpOfAFailedGroupIsSentAlone(t *testing.T) {
	for fault, f := range map[string]struct {
		mark string
		fail func(*sentRequest)
	}{
		"lost response": {"true", func(r *sentRequest) { r.err <- io.ErrUnexpectedEOF }},
		"malformed":     {"", func(r *sentRequest) { r.respond(400, `{"code":"invalid_value"}`) }},
		"batch limit":   {"", func(r *sentRequest) { r.respond(503, `{"code":"overloaded","bound":"max-batch-wait"}`) }},
	} {
		for name, c := range opCases {
			onWire(t, Config{}, func(w *wire) {
				w.cart(sampleSKU)
				first := w.next(sampleSKU)
				if f.mark != "" {
					w.Client = w.Retrying(RetryPolicy{})
				}
				done := w.op(name)
				first.accept()
				f.fail(<-w.requests)
				r := <-w.requests
				r.respond(200, c.body)
				if got := <-done; got.err != nil || r.batch || r.Header.Get("Idempotency-Retry") != f.mark {
					w.Errorf("%s, %s: %v from %s with %v", fault, name, got.err, r.URL, r.Header)
				}
			})
		}
	}
}

func TestResultOfAnotherOpIsUnknown(t *testing.T) {
	for name, result := range map[string]string{opPay: `"order":` + sampleOrder, opCancel: `"payment":` + samplePayment} {
		onWire(t, Config{}, func(w *wire) {
			w.cart(sampleSKU)
			done := w.op(name)
			w.next(sampleSKU).accept()
			w.next("[]").respond(200, `{"results":[{"status":200,`+result+`}]}`)
			if got := <-done; !IsUnknown(got.err) || !errors.Is(got.err, ErrNotHoldfast) {
				w.Errorf("%s: %+v", name, got)
			}
		})
	}
}

// twoGroups returns the next two requests, which must have one item each, by their keys.
func (w *wire) twoGroups() map[string]*sentRequest {
	w.Helper()
	byKey := make(map[string]*sentRequest)
	for range 2 {
		r := <-w.requests
		if len(r.keys) != 1 {
			w.Fatalf("one request has %q", r.keys)
		}
		byKey[r.keys[0]] = r
	}
	return byKey
}

func TestPaymentsOvertakeSlowOrders(t *testing.T) {
	onWire(t, Config{}, func(w *wire) {
		began := time.Now()
		w.cart("s")
		slow := w.next("s")
		w.cart("ss")
		early := w.op(opPay)
		groups := w.twoGroups()
		groups[""].respond(200, `{"results":[{"status":200,"payment":`+samplePayment+`}]}`)
		late := w.op(opPay)
		w.next("").respond(200, samplePayment)
		if err := errors.Join((<-early).err, (<-late).err); err != nil || time.Since(began) != paymentPatience {
			w.Errorf("%v after %v", err, time.Since(began))
		}
		slow.accept()
		groups["ss"].accept()
	})
}

func TestCartOfADeadShardIsSeparated(t *testing.T) {
	onWire(t, Config{}, func(w *wire) {
		for sku, shard := range map[string]uint32{"s": 1, "t": 1, "u": 2, "x": 3} { // 3 is dead
			w.routes.shards[PartitionOf(sku)].Store(shard)
		}
		began := time.Now()
		w.cart("sx")
		stalled := w.next("sx")
		w.cart("st")
		w.next("st").accept()
		w.op(opPay)
		w.next("").respond(200, samplePayment)
		if waited := time.Since(began); waited != 0 {
			w.Errorf("calls for one shard waited %v", waited)
		}
		w.cart("su")
		w.cart("tx")
		groups := w.twoGroups()
		groups["su"].accept()
		w.cart("tu")
		w.next("tu").accept()
		if waited := time.Since(began); waited != stallTime {
			w.Errorf("carts of healthy shards waited %v", waited)
		}
		stalled.accept()
		groups["tx"].accept()

		<-time.After(separationTime)
		for _, key := range []string{"su", "sx", "tu"} {
			w.cart(key)
		}
		w.next("su").accept()
		w.next("[sx tu]").accept()
	})
}

func TestOrderIDHasThePartitionOfItsSKU(t *testing.T) {
	results, err := decodeResults(serverResponses(t)[0], 3)
	if err != nil {
		t.Fatal(err)
	}
	want := map[string]int{"": noPartition, "h0x": noPartition, "h0xk7m2q11/": noPartition, "h0xk7m2q\xff": noPartition}
	for _, r := range results {
		want[r.Order.ID] = PartitionOf(r.Order.SKU)
		want[strings.ToUpper(r.Order.ID)] = PartitionOf(r.Order.SKU)
	}
	for id, partition := range want {
		if got := partitionOfOrder(id); got != partition {
			t.Errorf("%q has the partition %d, want %d", id, got, partition)
		}
	}
}

func TestOneResponseRoutesAllPartitionsOfItsShard(t *testing.T) {
	onWire(t, Config{}, func(w *wire) {
		w.occupy().accept("Holdfast-Shard", "3", "Holdfast-Partitions", "4"+strings.Repeat("0", 254)+"1")
		for partition, want := range map[int]uint32{0: 0, 1: 3, 2: 0, 1022: 0, 1023: 3} {
			if got := w.routes.shard(partition); got != want {
				w.Errorf("partition %d has the shard %d, want %d", partition, got, want)
			}
		}
	})
}
