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
	w.http.CheckRedirect = func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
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
