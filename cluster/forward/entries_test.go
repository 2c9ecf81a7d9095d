package forward

import (
	"fmt"
	"math"
	"reflect"
	"strings"
	"testing"
	"time"

	"holdfast/stock"
	"holdfast/stock/ledger"
)

// raffle creates a SKU without units on the shard that n1 leads. It opens in half a second.
func (w *world) raffle(edit func(*stock.Spec)) stock.Spec {
	now := stock.TimeOf(time.Now())
	spec := stock.Spec{
		SKU: "raffle", Mode: stock.ModeHold, HoldTTLMS: 1000, MaxQty: stock.MaxEntryQty, LimitPerUser: stock.MaxEntryQty,
		Allocation: stock.AllocationRaffle, OpensAt: now.Add(500), DrawAt: now.Add(5000), ClosesAt: now.Add(60_000),
	}
	edit(&spec)
	w.lead(w.shardOfSKU(spec.SKU), "n1")
	w.must(&ledger.Create{Spec: spec, Seed: stock.Hash{1}})
	return spec
}

func entry(user string, options *ledger.PlaceOptions) *ledger.Place {
	return &ledger.Place{Meta: ledger.Meta{Key: user}, SKU: "raffle", User: user, Qty: 1, Options: options}
}

// wantCode sends orders through a follower and through the node without a replica.
func (w *world) wantCode(when string, options *ledger.PlaceOptions, want stock.Code) {
	w.t.Helper()
	for i := range 20 {
		for _, name := range []string{"n2", "n4"} {
			out := w.nodes[name].do(time.Second, entry(fmt.Sprint(when, name, i), options))
			if out.Code != want || (want == stock.OK && out.Order.State != stock.StateEntered) {
				w.t.Fatalf("%s, at %s: %v %+v, want %v", when, name, out.Code, out.Order, want)
			}
		}
	}
}

// The SKU has no units, and the crowd of the previous phase is still spread over the followers.
func TestOrdersThatCouldBecomeEntriesReachTheLeader(t *testing.T) {
	soldOutWorld(t, func(t *testing.T, w *world) {
		spec := w.raffle(func(*stock.Spec) {})
		w.wantCode("early", nil, stock.NotStarted)
		pass(time.Until(spec.OpensAt.Std()))
		if w.nodes["n4"].forward.spread.idle() {
			t.Fatal("the crowd is not spread")
		}
		for _, name := range []string{"n2", "n3"} { // Only log time ends the entry period (R9).
			w.nodes[name].ahead = 5 * time.Second
		}
		w.wantCode("entering", nil, stock.OK)
		for _, name := range []string{"n2", "n3"} {
			w.nodes[name].ahead = 0
		}
		pass(time.Until(spec.DrawAt.Std()))
		w.must(&ledger.Expire{SKU: spec.SKU})
		w.wantCode("drawn", nil, stock.SoldOut)
		before := w.asked("n2") + w.asked("n3")
		w.wantCode("waiting", &ledger.PlaceOptions{Waitlist: true}, stock.OK)
		if w.asked("n2")+w.asked("n3") != before {
			t.Error("orders for the waitlist took a detour through a follower")
		}
	})
}

func TestLargestDrawPageTravelsBetweenNodes(t *testing.T) {
	soldOutWorld(t, func(t *testing.T, w *world) {
		options := &ledger.PlaceOptions{Score: math.MinInt32, Wave: strings.Repeat("w", stock.MaxWaveNameBytes)}
		spec := w.raffle(func(s *stock.Spec) {
			s.Allocation = stock.AllocationScore
			s.OpensAt = 0
			s.PublicSource = "dice"
			s.Waves = stock.WavesOf(stock.Wave{Name: options.Wave, Relative: true})
		})
		for i := range stock.MaxDrawPage + 1 {
			w.must(entry(fmt.Sprint(i), options))
		}
		pass(time.Until(spec.DrawAt.Std()))
		value := strings.Repeat("v", stock.MaxPublicValueBytes)
		submitted := w.nodes["n4"].do(time.Second, &ledger.SubmitDraw{SKU: spec.SKU, PublicValue: value})
		if d := submitted.Draw; d == nil || d.Seed != (stock.Hash{1}) || d.PublicValue != value {
			t.Fatalf("the public value: %v %+v", submitted.Code, d)
		}
		query := &ledger.GetDraw{SKU: spec.SKU, Limit: stock.MaxDrawPage}
		for _, want := range []int{stock.MaxDrawPage, 1} {
			local, remote := w.nodes["n1"].do(time.Second, query), w.nodes["n4"].do(time.Second, query)
			if local.Draw == nil || len(local.Draw.Entries) != want || !reflect.DeepEqual(local, remote) {
				t.Fatalf("a page of %d entries: %v at the leader, and %v or another page elsewhere", want, local.Code, remote.Code)
			}
			frame := must(t)((&response{verdict: verdictAnswered, outcomes: []stock.Outcome{local}}).append(nil))
			if bound := ledger.MaxPageBytes(query); len(frame) > bound || bound > maxPageBytes {
				t.Errorf("the page has %d bytes, and the outbox expects %d", len(frame), bound)
			}
			query.After = local.Draw.Next
		}
	})
}
