package client

import (
	"io"
	"net"
	"strings"
	"testing"
	"time"
)

const soldOut = `{"status":409,"code":"sold_out"}`

var (
	threeNodes = Config{Nodes: []string{"b:1", "c:1", "d:1"}}
	// The voters are a:1, b:1 and c:1, and the first of them leads.
	withVoters = append(leader("a:1"), "Holdfast-Voters", "b:1,c:1, stranger:1,a:1")
)

func batchOf(problems ...string) string {
	return `{"results":[{"problem":` + strings.Join(problems, `},{"problem":`) + `}]}`
}

// sellOut makes the client spread its orders. The next order goes to b:1.
func (w *wire) sellOut() { w.at("http://a:1").respond(409, soldOut, withVoters...) }

// nextAt is like next, and also checks the destination and the header Idempotency-Retry.
func (w *wire) nextAt(keys, host string, marked bool) *sentRequest {
	w.Helper()
	r := w.next(keys)
	if r.URL.Host != host || (r.Header.Get("Idempotency-Retry") == "true") != marked {
		w.Fatalf("%s went to %s with %v, want %s, marked %t", keys, r.URL.Host, r.Header, host, marked)
	}
	return r
}

func TestRefusedSKUIsSpreadUntilAnOrderIsAccepted(t *testing.T) {
	for _, code := range []string{"sold_out", "sold_out_pending", "not_started", "ended", "frozen"} {
		onWire(t, threeNodes, func(w *wire) {
			w.at("http://a:1").respond(409, `{"code":"limit_exceeded"}`, withVoters...)
			for _, host := range []string{"a:1", "b:1", "c:1", "a:1"} {
				w.at("http://"+host).respond(409, `{"code":"`+code+`"}`, withVoters...)
			}
			w.at("http://b:1").accept(append(leader("a:1"), "Idempotent-Replayed", "true")...)
			w.at("http://c:1").respond(503, `{"code":"overloaded"}`, leader("a:1")...)
			w.at("http://a:1").respond(400, `{"code":"invalid_value"}`, leader("a:1")...)
			w.at("http://b:1").accept(leader("a:1")...)
			w.at("http://a:1").accept(leader("a:1")...)
			w.at("http://a:1").accept()
		})
	}
}

func TestOneConfiguredNodeGetsAllOrders(t *testing.T) {
	onWire(t, Config{}, func(w *wire) {
		for range 3 {
			w.at("http://a:1").respond(409, soldOut, append(leader("b:1"), "Holdfast-Voters", "a:1,b:1,c:1")...)
		}
		w.at("http://a:1").respond(503, `{"code":"no_leader"}`) // is not resent
	})
}

func TestOnlyOrdersThatVotersCanRefuseAreSpread(t *testing.T) {
	onWire(t, threeNodes, func(w *wire) {
		w.sellOut()
		go w.AsRetry().PlaceOrder(w.Context(), "retry", NewOrder{SKU: "shoe"})
		w.nextAt("retry", "a:1", true).respond(409, soldOut, withVoters...)
		w.start(w.Context(), "cart", NewOrder{Lines: []NewLine{{SKU: "shoe"}, {SKU: "sock"}}})
		w.nextAt("cart", "a:1", false).respond(409, soldOut, withVoters...)
		w.start(w.Context(), "waitlist", NewOrder{SKU: "shoe", Waitlist: true})
		w.nextAt("waitlist", "a:1", false).respond(409, soldOut, withVoters...)
		go w.PlaceBatch(w.Context(), []BatchItem{{"z", NewOrder{SKU: "shoe", Waitlist: true}}})
		w.nextAt("[z]", "a:1", false).respond(200, batchOf(soldOut), withVoters...)
		w.orderWithin(minVoterTimeout, "impatient")
		w.nextAt("impatient", "a:1", false).respond(409, soldOut, withVoters...)

		shoe, sock := BatchItem{"x", NewOrder{SKU: "shoe"}}, BatchItem{"y", NewOrder{SKU: "sock"}}
		go w.PlaceBatch(w.Context(), []BatchItem{shoe, sock})
		w.nextAt("[x y]", "a:1", false).respond(200, batchOf(soldOut, `{"status":409,"code":"limit_exceeded"}`), withVoters...)
		go w.PlaceBatch(w.Context(), []BatchItem{shoe, shoe})
		w.nextAt("[x x]", "b:1", false).accept(leader("a:1")...)
		w.at("http://a:1").accept()
	})
}

func TestSpreadOrdersAreGroupedApartFromOthers(t *testing.T) {
	onWire(t, threeNodes, func(w *wire) {
		neighbour := NewOrder{SKU: "a"}
		for PartitionOf(neighbour.SKU) != PartitionOf("shoe") {
			neighbour.SKU = string([]rune(neighbour.SKU)[0] + 1)
		}
		w.sellOut()
		first := w.at("http://b:1")
		w.order("a")
		w.start(w.Context(), "selling", neighbour)
		w.nextAt("selling", "a:1", false).accept(leader("a:1")...)
		w.order("b")
		first.respond(409, soldOut, withVoters...)
		w.nextAt("[a b]", "c:1", false).respond(200, batchOf(soldOut, soldOut), withVoters...)
	})
}

func TestFailedVoterCostsNoOrder(t *testing.T) {
	for name, tc := range map[string]struct {
		fail   func(*sentRequest)
		marked bool
	}{
		"dead":              {func(r *sentRequest) { r.err <- &net.OpError{Op: "dial", Err: io.EOF} }, false},
		"broken connection": {func(r *sentRequest) { r.err <- io.EOF }, true},
		"silent":            {func(*sentRequest) {}, true},
		"cut off":           {func(r *sentRequest) { r.respond(503, `{"code":"no_leader"}`, leader("d:1")...) }, false},
		"forward lost":      {func(r *sentRequest) { r.respond(504, `{"code":"outcome_unknown"}`) }, true},
	} {
		t.Run(name, func(t *testing.T) {
			onWire(t, threeNodes, func(w *wire) {
				w.sellOut()
				began, done := time.Now(), w.order("k")
				tc.fail(w.nextAt("k", "b:1", false))
				w.nextAt("k", "a:1", tc.marked).accept(leader("a:1")...)
				if got := <-done; got.err != nil || time.Since(began) > stallTime {
					w.Errorf("%v after %v", got.err, time.Since(began))
				}
				<-time.After(voterCooldown - 1)
				for _, host := range []string{"a:1", "c:1", "a:1", "c:1", "a:1"} {
					w.at("http://"+host).respond(409, soldOut, withVoters...)
				}
				<-time.After(1)
				w.at("http://b:1").accept()
			})
		})
	}
}

// A paused voter may execute the order later, so the caller needs to see that it was sent twice.
func TestResendCountsAsAnAttempt(t *testing.T) {
	onWire(t, threeNodes, func(w *wire) {
		w.sellOut()
		first := w.order("alone")
		alone := w.nextAt("alone", "b:1", false)
		results := []<-chan outcome{first, w.order("a"), w.order("b")}
		alone.err <- io.EOF
		w.nextAt("alone", "a:1", true).respond(409, soldOut, withVoters...)
		w.nextAt("[a b]", "c:1", false).err <- io.EOF
		w.nextAt("[a b]", "a:1", true).respond(200, batchOf(soldOut, soldOut), withVoters...)
		for _, result := range results {
			if got := (<-result).Attempts; got != 2 {
				w.Errorf("%d attempts, want 2", got)
			}
		}
	})
}

func TestDoubtOutlastsAFailedResend(t *testing.T) {
	const noLeader, unknown = `{"status":503,"code":"no_leader"}`, `{"status":504,"code":"outcome_unknown"}`
	for name, tc := range map[string]struct {
		voter, leader string
		status        int
		marked        bool
		want          [2]string
	}{
		"not executed":  {batchOf(noLeader, soldOut), batchOf(noLeader, soldOut), 200, false, [2]string{"no_leader", "sold_out"}},
		"item fails":    {batchOf(unknown, unknown), batchOf(noLeader, soldOut), 200, true, [2]string{"outcome_unknown", "sold_out"}},
		"request fails": {batchOf(unknown, noLeader), noLeader, 503, true, [2]string{"outcome_unknown", "outcome_unknown"}},
		"one was accepted": {
			`{"results":[{"status":201,"order":{"id":"a","state":"held"}},{"problem":` + noLeader + `}]}`, noLeader, 503, true,
			[2]string{"outcome_unknown", "outcome_unknown"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			onWire(t, threeNodes, func(w *wire) {
				w.sellOut()
				first := w.at("http://b:1")
				a := w.order("a")
				b := w.order("b")
				first.respond(409, soldOut, withVoters...)
				atVoter := w.nextAt("[a b]", "c:1", false)
				atVoter.respond(200, tc.voter)
				atLeader := w.nextAt("[a b]", "a:1", tc.marked)
				atLeader.respond(tc.status, tc.leader)
				if got := [2]string{CodeOf((<-a).err), CodeOf((<-b).err)}; got != tc.want {
					w.Errorf("got %v, want %v", got, tc.want)
				}
				// The retry must outlast the first attempt (R4).
				if short, long := atVoter.Header.Get("Request-Timeout-Ms"), atLeader.Header.Get("Request-Timeout-Ms"); short != "900" || long != "9900" {
					w.Errorf("timeouts of %s and %s ms", short, long)
				}
			})
		})
	}
}
