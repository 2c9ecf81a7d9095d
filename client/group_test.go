package client

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"reflect"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// wire is a transport whose requests the test receives and answers.
type wire struct {
	*testing.T
	*Client
	requests chan *sentRequest
}

type sentRequest struct {
	*http.Request
	keys     []string
	batch    bool
	body     []byte
	items    []BatchItem
	response chan *http.Response
	err      chan error
}

func onWire(t *testing.T, cfg Config, test func(w *wire)) {
	synctest.Test(t, func(t *testing.T) {
		w := &wire{T: t, requests: make(chan *sentRequest, 100)}
		cfg.Addr, cfg.HTTP = "a:1", &http.Client{Transport: w}
		var err error
		w.Client, err = New(cfg)
		if err != nil {
			t.Fatal(err)
		}
		test(w)
		w.idle()
		if w.grouper != nil && len(w.grouper.lanes) > 0 {
			t.Errorf("lanes remain: %v", w.grouper.lanes)
		}
	})
}

func (w *wire) RoundTrip(req *http.Request) (*http.Response, error) {
	r := &sentRequest{Request: req, response: make(chan *http.Response), err: make(chan error)}
	r.keys = map[string][]string(req.Header)["idempotency-key"]
	var body struct{ Orders []BatchItem }
	r.body, _ = io.ReadAll(req.Body)
	_ = json.Unmarshal(r.body, &body)
	r.items = body.Orders
	for _, o := range body.Orders {
		r.keys, r.batch = append(r.keys, o.Key), true
	}
	w.requests <- r
	select {
	case resp := <-r.response:
		return resp, nil
	case err := <-r.err:
		return nil, err
	case <-req.Context().Done():
		return nil, req.Context().Err()
	}
}

// next returns the next request, which must carry these keys. Brackets mark a batch.
func (w *wire) next(keys string) *sentRequest {
	w.Helper()
	r := <-w.requests
	got := strings.Join(r.keys, " ")
	if r.batch {
		got = "[" + got + "]"
	}
	if got != keys {
		w.Fatalf("sent %s, want %s", got, keys)
	}
	return r
}

func (w *wire) idle() {
	w.Helper()
	synctest.Wait()
	if len(w.requests) > 0 {
		w.Fatalf("unexpected request for %v", (<-w.requests).keys)
	}
}

// respond gives a problem the type that marks it as Holdfast's, unless it has a type.
func (r *sentRequest) respond(status int, body string, headers ...string) {
	if rest, ok := strings.CutPrefix(body, "{"); ok && status >= 300 && !strings.Contains(body, `"type"`) {
		body = `{"type":"` + problemURN + `test",` + rest
	}
	h := http.Header{"X-Request-Id": {"id"}}
	for i := 0; i < len(headers); i += 2 {
		h.Set(headers[i], headers[i+1])
	}
	r.response <- &http.Response{StatusCode: status, Header: h, Body: io.NopCloser(strings.NewReader(body))}
	synctest.Wait()
}

// accept gives each order its key as ID.
func (r *sentRequest) accept(headers ...string) {
	if !r.batch {
		r.respond(201, `{"id":"`+r.keys[0]+`","state":"held"}`, headers...)
		return
	}
	var items []string
	for _, key := range r.keys {
		items = append(items, `{"status":201,"order":{"id":"`+key+`","state":"held"}}`)
	}
	r.respond(200, `{"results":[`+strings.Join(items, ",")+`]}`, headers...)
}

type outcome struct {
	Placed
	err error
}

// start returns when the order is sent or waits in its lane.
func (w *wire) start(ctx context.Context, key string, o NewOrder) <-chan outcome {
	done := make(chan outcome, 1)
	go func() {
		p, err := w.PlaceOrder(ctx, key, o)
		done <- outcome{p, err}
	}()
	synctest.Wait()
	return done
}

func (w *wire) order(key string) <-chan outcome {
	return w.start(w.Context(), key, NewOrder{SKU: "shoe", User: "u"})
}

func (w *wire) orderWithin(d time.Duration, key string) <-chan outcome {
	ctx, cancel := context.WithTimeout(w.Context(), d)
	w.Cleanup(cancel)
	return w.start(ctx, key, NewOrder{SKU: "shoe", User: "u"})
}

// occupy sends an order, so that later orders wait until its request is answered.
func (w *wire) occupy() *sentRequest {
	w.order("first")
	return w.next("first")
}

func TestGroupedCallersGetTheirOwnResults(t *testing.T) {
	onWire(t, Config{}, func(w *wire) {
		began, first := time.Now(), w.occupy()
		a := w.order("a")
		b := w.order("b")
		c := w.order("c")
		d := w.order("d")
		w.idle()
		first.accept()
		w.next("[a b c d]").respond(200, `{"results":[{"status":201,"order":{"id":"1","state":"held"}},`+
			`{"status":201,"replayed":true,"order":{"id":"2","state":"held"}},{"status":409,"problem":{"status":409,"code":"sold_out"}},`+
			`{"status":503,"problem":{"status":503,"code":"overloaded"}}]}`)
		if got := <-a; !reflect.DeepEqual(got, outcome{Placed: Placed{Order: Order{ID: "1", State: "held"}, Key: "a", RequestID: "id", Attempts: 1}}) {
			w.Errorf("a: %+v", got)
		}
		if got := <-b; got.ID != "2" || !got.Replayed {
			w.Errorf("b: %+v", got)
		}
		if got := <-c; CodeOf(got.err) != "sold_out" || !IsRefused(got.err) {
			w.Errorf("c: %+v", got)
		}
		if p, ok := errors.AsType[*Problem]((<-d).err); !ok || !IsNotExecuted(p) || p.RetryAfter != time.Second {
			w.Errorf("d: %+v", p)
		}
		w.occupy().accept() // alone again
		if waited := time.Since(began); waited != 0 {
			w.Errorf("a timer delayed orders by %v", waited)
		}
	})
}

func TestGroupedOrdersKeepAllFields(t *testing.T) {
	onWire(t, Config{}, func(w *wire) {
		first := w.occupy()
		order := NewOrder{SKU: "shoe", User: "ann", Qty: 2, ClientRef: "r", HoldTTLMS: 5000, Ticket: "t"}
		w.start(context.Background(), "a", order)
		w.order("b")
		first.accept()
		r := w.next("[a b]")
		if want := (BatchItem{"a", order}); !reflect.DeepEqual(r.items[0], want) || r.items[1].HoldTTLMS != 0 {
			w.Errorf("sent %+v", r.items)
		}
		r.accept()
	})
}

func TestGroupedOrderKeepsItsPrices(t *testing.T) {
	priced := func() NewOrder {
		return NewOrder{
			SKU: "shoe", User: "ann", UnitPrice: new(int64(0)), ExpectedTotal: new(int64(0)),
			Shop: "s", Tags: []string{"t"}, Codes: []string{"c"}, Exclude: []string{"e"},
		}
	}
	onWire(t, Config{}, func(w *wire) {
		first := w.occupy()
		order := priced()
		done := w.start(context.Background(), "a", order)
		*order.UnitPrice = 1 // The group must have its own copy.
		*order.ExpectedTotal = 1
		clear(order.Tags)
		clear(order.Codes)
		clear(order.Exclude)
		first.accept()
		r := w.next("[a]")
		if !reflect.DeepEqual(r.items[0].NewOrder, priced()) {
			w.Errorf("sent %+v", r.items)
		}
		r.respond(200, `{"results":[{"status":409,"problem":{"code":"price_changed","status":409,"quote":{"total":7}}}]}`)
		if p, ok := errors.AsType[*Problem]((<-done).err); !ok || p.Quote.Total != 7 {
			w.Errorf("got %v", p)
		}
	})
}

func TestCallerThatGivesUpDoesNotAffectItsGroup(t *testing.T) {
	onWire(t, Config{}, func(w *wire) {
		first, shoe := w.occupy(), NewOrder{SKU: "shoe", User: "u"}
		early, leaveEarly := context.WithCancel(w.Context())
		late, leaveLate := context.WithCancel(w.Context())
		waiting := w.start(early, "waiting", shoe)
		sent := w.start(late, "sent", shoe)
		patient := w.order("patient")
		leaveEarly()
		if got := <-waiting; !IsNotExecuted(got.err) || !errors.Is(got.err, context.Canceled) {
			w.Errorf("left the lane: %v", got.err)
		}
		first.accept()
		r := w.next("[sent patient]")
		leaveLate()
		if got := <-sent; !IsUnknown(got.err) || r.Context().Err() != nil {
			w.Fatalf("left the group: %v; request: %v", got.err, r.Context().Err())
		}
		last, leaveLast := context.WithCancel(w.Context())
		w.start(last, "last", shoe)
		r.accept()
		if (<-patient).ID != "patient" {
			w.Error("the remaining caller got no order")
		}
		r = w.next("[last]")
		leaveLast()
		synctest.Wait()
		if r.Context().Err() == nil {
			w.Error("a request outlives its callers")
		}
	})
}

// Without a deadline in its context, a grouped order gets the client's timeout. Orders are reused,
// so neither a result nor a timeout may reach a later caller.
func TestGroupedOrderTimesOutByItself(t *testing.T) {
	const timeout = 400 * time.Millisecond
	onWire(t, Config{Timeout: timeout}, func(w *wire) {
		w.orderWithin(time.Minute, "first")
		r := w.next("first")
		for lap := range 20 {
			key := fmt.Sprint("k", lap)
			answered := w.order(key)
			r.accept()
			r = w.next("[" + key + "]")
			w.orderWithin(time.Minute, "patient")
			r.accept()
			if got := <-answered; got.ID != key || got.err != nil {
				w.Fatalf("%s got %+v", key, got)
			}
			r = w.next("[patient]")
			began := time.Now()
			got := <-w.order("unsent")
			if !IsNotExecuted(got.err) || !errors.Is(got.err, context.DeadlineExceeded) || time.Since(began) != timeout {
				w.Fatalf("in the lane: %v after %v", got.err, time.Since(began))
			}
		}
		began, sent := time.Now(), w.order("sent")
		w.orderWithin(timeout+time.Millisecond, "later")
		r.accept()
		r = w.next("[sent later]")
		if got := <-sent; !IsUnknown(got.err) || time.Since(began) != timeout {
			w.Errorf("in a group: %v after %v", got.err, time.Since(began))
		}
		r.accept()
	})
}

// A longer server timeout would let an order succeed after the refusal of its retry (R4).
func TestServerTimesOutBeforeEveryCallerOfAGroup(t *testing.T) {
	onWire(t, Config{}, func(w *wire) {
		first := w.occupy()
		w.orderWithin(9*time.Second, "a")
		short := w.orderWithin(time.Second, "short")
		w.orderWithin(8*time.Second, "b")
		first.accept()
		for range 2 {
			r := <-w.requests
			want := map[string]string{"[a b]": "7900", "[short]": "900"}[fmt.Sprint(r.keys)]
			if got := r.Header.Get("Request-Timeout-Ms"); got != want {
				w.Errorf("%v: timeout %s, want %s", r.keys, got, want)
			}
			if len(r.keys) == 2 {
				defer r.accept()
			}
		}
		began := time.Now()
		if got := <-short; !IsUnknown(got.err) || time.Since(began) != time.Second {
			w.Errorf("%v after %v", got.err, time.Since(began))
		}
	})
}

func TestMarkedRetryTravelsAloneToAnotherNode(t *testing.T) {
	onWire(t, Config{Nodes: []string{"b:1"}}, func(w *wire) {
		w.Client = w.Retrying(RetryPolicy{})
		first, lost := w.occupy(), w.order("lost")
		first.accept()
		w.next("[lost]").err <- io.ErrUnexpectedEOF
		synctest.Wait()
		busy, _ := w.occupy(), w.order("new")
		retry := w.next("lost")
		if retry.Header.Get("Idempotency-Retry") != "true" || retry.URL.Host != "b:1" {
			w.Errorf("retry to %s with %v", retry.URL, retry.Header)
		}
		retry.accept()
		if (<-lost).Attempts != 2 {
			w.Error("attempts are miscounted")
		}
		busy.accept()
		r := w.next("[new]")
		r.accept()
		if r.Header.Get("Idempotency-Retry") != "" {
			w.Error("a first attempt is marked")
		}
	})
}

func TestOrdersWaitOnlyBehindTheirShard(t *testing.T) {
	onWire(t, Config{}, func(w *wire) {
		for sku, shard := range map[string]uint32{"shoe": 1, "sock": 1, "hat": 2} {
			w.routes.shards[PartitionOf(sku)].Store(shard)
		}
		first := w.occupy()
		for _, sku := range []string{"sock", "hat", "unseen", "shoe"} {
			w.start(w.Context(), sku, NewOrder{SKU: sku, User: "u"})
		}
		w.next("hat").accept()
		w.next("unseen").accept()
		first.accept()
		w.next("[sock shoe]").accept()
	})
}

func TestFullOrStalledLaneOvertakes(t *testing.T) {
	onWire(t, Config{}, func(w *wire) {
		first := w.occupy()
		var keys []string
		for i := range maxGroup {
			keys = append(keys, fmt.Sprint(i))
			w.order(keys[i])
		}
		full := w.next(fmt.Sprint(keys))
		w.order("a")
		first.accept()
		<-time.After(stallTime - 1)
		w.order("b")
		w.idle()
		w.next("[a b]").accept()
		full.accept()
	})
}

func TestPlacedOrderHasItsCurrentState(t *testing.T) {
	onWire(t, Config{}, func(w *wire) {
		const order = `{"id":"h0000000111","state":"held"}`
		alone := w.order("a")
		first := w.next("a")
		replayed, placed := w.order("b"), w.order("c")
		first.respond(201, order, "Idempotent-Replayed", "true", "Holdfast-Order-State", "expired")
		w.next("[b c]").respond(200, `{"results":[{"status":201,"replayed":true,"current_state":"cancelled","order":`+order+
			`},{"status":201,"order":`+order+`}]}`)
		a := <-alone
		b := <-replayed
		c := <-placed
		if a.State != "expired" || b.State != "cancelled" || c.State != "held" {
			w.Errorf("alone %+v, grouped %+v and %+v", a, b, c)
		}
	})
}

// After a lost response, a mismatch proves a refusal only if one other change took the revision.
func TestRetriedChangeIsUnknownIfItMayHaveBeenReplaced(t *testing.T) {
	for current, wantUnknown := range map[string]bool{"3": false, "4": true} {
		onWire(t, Config{}, func(w *wire) {
			done := make(chan error)
			go func() {
				_, err := w.Retrying(RetryPolicy{}).UpdateOrder(w.Context(), "id", OrderPatch{Revision: 2, Qty: 7})
				done <- err
			}()
			w.next("").respond(504, `{"code":"outcome_unknown"}`)
			retry := w.next("")
			retry.respond(409, `{"code":"revision_mismatch","revision":`+current+`}`)
			if err := <-done; IsUnknown(err) != wantUnknown || IsRefused(err) == wantUnknown || retry.Header.Get("Idempotency-Retry") != "true" {
				w.Errorf("at revision %s: %v, %v", current, err, retry.Header)
			}
		})
	}
}

func TestInvalidUTF8IsNotSent(t *testing.T) {
	onWire(t, Config{}, func(w *wire) {
		const bad = "\xff"
		ctx, errs := w.Context(), map[string]error{}
		for name, o := range map[string]NewOrder{"sku": {SKU: bad}, "user": {User: bad}, "client_ref": {ClientRef: bad}} {
			_, errs["batch with "+name] = w.PlaceBatch(ctx, []BatchItem{{Key: "a"}, {Key: "b", NewOrder: o}})
		}
		_, errs["cart"] = w.PlaceOrder(ctx, "k", NewOrder{Lines: []NewLine{{SKU: bad}}})
		_, errs["change"] = w.UpdateOrder(ctx, "id", OrderPatch{Lines: []NewLine{{SKU: bad}}})
		_, errs["confirm"] = w.Confirm(ctx, "id", Charge{PaymentID: bad})
		_, errs["payment"] = w.ReportPayment(ctx, "id", Charge{PaymentID: bad})
		_, errs["refund"] = w.MarkRefunded(ctx, "id", bad)
		_, errs["join"] = w.JoinQueue(ctx, "shoe", bad)
		for name, err := range errs {
			if !errors.Is(err, ErrNotUTF8) || !IsNotExecuted(err) {
				w.Errorf("%s: %v", name, err)
			}
		}
	})
}

func TestBadOrderFailsOnlyItself(t *testing.T) {
	onWire(t, Config{}, func(w *wire) {
		first := w.occupy()
		if got := <-w.start(w.Context(), "k", NewOrder{SKU: "shoe", User: "\xff"}); !errors.Is(got.err, ErrNotUTF8) || !IsNotExecuted(got.err) {
			w.Errorf("invalid UTF-8: %v", got.err)
		}
		w.start(w.Context(), "huge", NewOrder{SKU: "shoe", User: strings.Repeat("u", maxItemBytes)})
		w.next("huge").respond(400, `{"code":"invalid_value"}`)
		good := w.order("good")
		first.accept()
		w.next("[good]").respond(413, `{"code":"body_too_large"}`)
		w.next("good").accept()
		if (<-good).err != nil {
			w.Error("the size of a group failed its order")
		}
	})
}

func TestUnusableBatchResponseIsUnknown(t *testing.T) {
	for _, body := range []string{`<html>`, `{"results":[]}`, `{"results":[{"status":201}]}`, `{"results":[{"problem":{}}]}`,
		`{"results":[{"status":201,"order":{}}]}`} {
		onWire(t, Config{}, func(w *wire) {
			first, a := w.occupy(), w.order("a")
			first.accept()
			w.next("[a]").respond(200, body)
			if got := <-a; !IsUnknown(got.err) || !errors.Is(got.err, ErrNotHoldfast) {
				w.Errorf("%s: %v", body, got.err)
			}
		})
	}
}

// at sends an order and checks its destination.
func (w *wire) at(url string) *sentRequest {
	w.Helper()
	r := w.occupy()
	if got := r.URL.Scheme + "://" + r.URL.Host; got != url {
		w.Fatalf("sent to %s, want %s", got, url)
	}
	return r
}

func leader(addr string) []string { return []string{"Holdfast-Shard", "3", "Holdfast-Leader", addr} }

func TestHintsSelectOnlyConfiguredNodes(t *testing.T) {
	onWire(t, Config{Nodes: []string{"https://b:1", "c:1"}}, func(w *wire) {
		w.at("http://a:1").accept(leader("b:1")...)
		w.at("https://b:1").respond(409, `{"code":"sold_out"}`, leader("c:1")...)
		w.at("http://c:1").accept(leader("stranger:1")...)
		w.at("http://a:1").accept(leader("b:2")...)
		w.at("http://a:1").accept()
	})
}

func TestUnreachableLeaderIsAvoidedForLongerEachTime(t *testing.T) {
	onWire(t, Config{Nodes: []string{"b:1"}}, func(w *wire) {
		w.at("http://a:1").accept(leader("b:1")...)
		for _, cooldown := range []time.Duration{minCooldown, 2 * minCooldown} {
			w.at("http://b:1").err <- &net.OpError{Op: "dial", Err: io.EOF}
			r := w.next("first")
			r.accept(leader("b:1")...)
			if r.URL.Host != "a:1" || r.Header.Get("Idempotency-Retry") != "" {
				w.Errorf("an unsent order went to %s with %v", r.URL, r.Header)
			}
			<-time.After(cooldown - 1)
			w.at("http://a:1").accept(leader("b:1")...)
			<-time.After(1)
		}
		w.at("http://b:1").accept()
	})
}

func TestOnlyANodesOwnFailureDivertsOrders(t *testing.T) {
	onWire(t, Config{Nodes: []string{"b:1"}}, func(w *wire) {
		w.at("http://a:1").respond(503, `{"code":"overloaded"}`)
		<-w.orderWithin(time.Millisecond, "impatient")
		w.next("impatient")
		w.at("http://a:1").respond(503, `{"code":"draining"}`)
		first, _ := w.at("http://b:1"), w.order("a")
		<-time.After(minCooldown / 2)
		first.accept()
		w.next("[a]").respond(200, `{"results":[{"status":503,"problem":{"status":503,"code":"no_leader"}}]}`)
		w.at("http://a:1").accept() // the older failure
	})
}
