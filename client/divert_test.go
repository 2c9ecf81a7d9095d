package client

import (
	"io"
	"net/http"
	"testing"
)

const divertedProblem = `{"code":"diverted","status":307}`

func (w *wire) withOverflow() {
	overflow, err := New(Config{Addr: "b:1", APIKey: "key-b", HTTP: &http.Client{Transport: w}})
	if err != nil {
		w.Fatal(err)
	}
	w.overflow = overflow
}

func TestDivertedOrderAndItsRetriesGoToTheConfiguredCluster(t *testing.T) {
	onWire(t, Config{APIKey: "key-a"}, func(w *wire) {
		w.withOverflow()
		w.Client = w.Retrying(RetryPolicy{})
		done := w.order("k")
		w.next("k").respond(307, divertedProblem, "Location", "http://elsewhere/v1/orders")
		first := w.next("k")
		first.err <- io.ErrUnexpectedEOF
		retry := w.next("k")
		retry.accept()
		for _, r := range []*sentRequest{first, retry} {
			if r.URL.Host != "b:1" || r.Header.Get("Authorization") != "Bearer key-b" {
				w.Errorf("sent to %s with %q", r.URL, r.Header.Get("Authorization"))
			}
		}
		if got := <-done; got.err != nil || !got.Diverted || got.Attempts != 3 {
			w.Errorf("%+v", got)
		}
	})
}

// The first cluster has no record of the key, so a retry or a fence there would not find the order.
func TestDivertedOrderIsResolvedAtTheOverflowCluster(t *testing.T) {
	onWire(t, Config{}, func(w *wire) {
		w.withOverflow()
		w.Client = w.Retrying(RetryPolicy{Attempts: 1})
		done := w.placeSafely("k")
		w.next("k").respond(307, divertedProblem)
		w.nextAt("k", "b:1", false).err <- io.EOF
		done = w.call(w.unknown(done).Resolve)
		w.nextAt("k", "b:1", true).err <- io.EOF
		done = w.call(w.unknown(done).Abandon)
		w.nextAt("", "b:1", true).respond(200, `{"outcome":"accepted","order":{"id":"1","state":"confirmed"}}`)
		if got := <-done; got.err != nil || !got.Diverted {
			w.Errorf("%+v", got)
		}
	})
}

// The first cluster may have accepted the order, so the overflow cluster must not see it.
func TestOrderInDoubtIsNotDiverted(t *testing.T) {
	onWire(t, Config{}, func(w *wire) {
		w.withOverflow()
		w.Client = w.Retrying(RetryPolicy{})
		done := w.order("k")
		w.next("k").err <- io.ErrUnexpectedEOF
		w.next("k").respond(307, divertedProblem, "Location", "http://b:1/v1/orders")
		if got := <-done; !IsUnknown(got.err) || got.Diverted {
			w.Errorf("%+v", got)
		}
	})
}

func TestGroupedOrderAboveTheRateIsResentAlone(t *testing.T) {
	onWire(t, Config{}, func(w *wire) {
		w.withOverflow()
		first, done := w.occupy(), w.order("k")
		first.accept()
		w.next("[k]").respond(200, `{"results":[{"status":503,"problem":{"code":"overloaded","status":503,"bound":"limited_rps"}}]}`)
		w.next("k").respond(307, divertedProblem, "Location", "http://b:1/v1/orders")
		w.next("k").accept()
		if got := <-done; got.err != nil || !got.Diverted {
			w.Errorf("%+v", got)
		}
	})
}

func TestPricedOrderIsNotDiverted(t *testing.T) {
	onWire(t, Config{}, func(w *wire) {
		w.withOverflow()
		done := w.start(w.Context(), "k", NewOrder{SKU: "shoe", User: "ann", UnitPrice: new(int64(5))})
		w.next("k").respond(307, divertedProblem)
		if got := <-done; CodeOf(got.err) != "diverted" || got.Diverted {
			w.Errorf("%+v", got)
		}
	})
}
