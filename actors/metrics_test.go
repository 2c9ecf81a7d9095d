package actors

import (
	"fmt"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"

	"holdfast/stock"
	"holdfast/stock/ledger"
)

// reading returns a metric's value, or a histogram's count and sum.
func reading(t testing.TB, m prometheus.Metric) (value, sum float64) {
	t.Helper()
	var out dto.Metric
	if err := m.Write(&out); err != nil {
		t.Fatal(err)
	}
	if h := out.GetHistogram(); h != nil {
		return float64(h.GetSampleCount()), h.GetSampleSum()
	}
	return out.GetCounter().GetValue() + out.GetGauge().GetValue(), 0
}

// counted checks the order counters, indexed by event.
func (n *node) counted(want [endOfEvents]float64) {
	n.t.Helper()
	for e, w := range want {
		if got, _ := reading(n.t, n.gateway.metrics.orders[e]); got != w {
			n.t.Errorf("%v %s, want %v", got, eventNames[e], w)
		}
	}
}

// The counters stay exact across handoffs. Release lag is measured at the oldest hold.
func TestOrdersAreCounted(t *testing.T) {
	forColdAndHot(t, func(t *testing.T, hot bool) {
		synctest.Test(t, func(t *testing.T) {
			n := start(t, nil)
			defer n.close()
			n.must(holdSpec("shoe", 100, time.Second, hot))
			var ids []stock.OrderID
			for i := range 10 {
				ids = append(ids, n.must(place("shoe", "u", fmt.Sprint(i))).Order.ID)
			}
			n.must(place("shoe", "u", "0"))
			n.setHot("shoe", !hot)
			for range 2 {
				n.must(&ledger.Confirm{Order: ids[0], PaymentID: "p"})
				n.must(&ledger.Cancel{Order: ids[1]})
			}
			n.setHot("shoe", hot)
			n.must(&ledger.Return{Meta: ledger.Meta{Key: "r"}, Order: ids[0], Restock: true})
			n.counted([endOfEvents]float64{accepted: 10, confirmed: 1, cancelled: 1, returned: 1})
			advance(time.Second + releaseLag)
			n.counted([endOfEvents]float64{accepted: 10, confirmed: 1, cancelled: 1, returned: 1, expired: 8})
			if times, seconds := reading(t, n.gateway.metrics.lag); times == 0 || seconds > times*releaseLag.Seconds() {
				t.Errorf("%v releases, %v s behind together", times, seconds)
			}
			m := n.gateway.metrics
			up, _ := reading(t, m.toHot)
			if down, _ := reading(t, m.toCold); up+down < 2 {
				t.Errorf("%v moves to hot, %v to cold", up, down)
			}
		})
	})
}

// An entry and its win are one accepted order. A sealed draw is measured until it gets its value.
func TestEntriesAndSealedDrawsAreCounted(t *testing.T) {
	forColdAndHot(t, func(t *testing.T, hot bool) {
		synctest.Test(t, func(t *testing.T) {
			n := start(t, nil)
			defer n.close()
			expectSealed := func(want time.Duration) {
				t.Helper()
				if got := n.replica.directory.longestSealed(stock.TimeOf(time.Now())); got != want {
					t.Errorf("a draw has been sealed for %v, want %v", got, want)
				}
			}
			c, now := holdSpec("shoe", 1, time.Hour, hot), stock.TimeOf(time.Now())
			c.Spec.Allocation = stock.AllocationRaffle
			c.Spec.LimitPerUser = 1
			c.Spec.PublicSource = "the lottery"
			c.Seed = stock.Hash{1}
			c.Spec.DrawAt, c.Spec.ClosesAt = now.Add(1000), now.Add(10_000)
			n.must(c)
			for _, user := range []string{"ada", "bob", "cy"} {
				n.must(place("shoe", user, user))
			}
			expectSealed(0)
			advance(5 * time.Second)
			expectSealed(4 * time.Second)
			n.must(&ledger.SubmitDraw{SKU: "shoe", PublicValue: "7"})
			advance(time.Second)
			expectSealed(0)
			n.counted([endOfEvents]float64{accepted: 3, entered: 3, won: 1})
			advance(5 * time.Second)
			n.counted([endOfEvents]float64{accepted: 3, entered: 3, won: 1, lost: 2})
		})
	})
}

func TestReplayCountsNoOrders(t *testing.T) {
	n := start(t, nil)
	defer n.close()
	n.must(spec("shoe", 100, false))
	n.must(spec("hat", 100, true))
	for i := range 10 {
		n.must(place("shoe", "u", fmt.Sprint(i)))
		n.must(place("hat", "u", fmt.Sprint(i)))
	}
	n.settled()
	n.counted([endOfEvents]float64{accepted: 20})
	again := &node{t: t, gateway: newGateway(Config{Logger: slog.New(slog.DiscardHandler)})}
	defer again.gateway.Close()
	cfg := n.cfg
	cfg.Log = &testLog{term: 2, leads: true} // as after an election
	r := again.gateway.NewReplica(cfg)
	defer r.Close()
	for i, data := range n.log.entries {
		if err := r.Apply(uint64(i+1), n.log.terms[i], data); err != nil {
			t.Fatal(err)
		}
	}
	n.eventually("the log is applied", func() bool { return r.Applied() == uint64(len(n.log.entries)) })
	if a, _ := r.Availability("hat"); a.Held != 10 {
		t.Fatalf("vacuous: %+v", a)
	}
	again.counted([endOfEvents]float64{})
}

func TestBoundsAreCounted(t *testing.T) {
	full := false
	n := start(t, func(c *ReplicaConfig) { c.MaxTokens, c.maxTokensPerSKU = 1, 100 })
	defer n.close()
	n.must(spec("shoe", 1, false))
	n.settled()
	n.gateway.cfg.LogFull = func() bool { return full }
	release, waiting := n.log.hold()
	first := n.begin(t.Context(), place("shoe", "u", "1"))
	n.eventually("the first is in flight", func() bool { return waiting.Load() == 1 })
	want(t, "no token", n.do(place("shoe", "u", "2")), stock.Overloaded)
	if got, _ := reading(t, n.gateway.metrics.overloaded[boundPending]); got != 1 {
		t.Errorf("%v of max-pending", got)
	}
	release()
	want(t, "the first", <-first, stock.OK)
	full = true
	want(t, "no disk", n.do(place("shoe", "u", "3")), stock.Overloaded)
	n.gateway.metrics.refused(overloaded("an unknown bound"))
	for _, bound := range []string{"wal-soft-bytes", otherBound} {
		if got, _ := reading(t, n.gateway.metrics.overloaded[bound]); got != 1 {
			t.Errorf("%v of %s", got, bound)
		}
	}
	if entries, seconds := reading(t, n.gateway.metrics.commit); entries < 2 || seconds <= 0 {
		t.Errorf("%v entries committed in %v s", entries, seconds)
	}
}

func TestParkedOrderOverflowIsCounted(t *testing.T) {
	n := start(t, func(c *ReplicaConfig) { c.MaxParked = 1 })
	defer n.close()
	n.must(spec("shoe", 1, false))
	n.settled()
	release, waiting := n.log.hold()
	first := n.begin(t.Context(), place("shoe", "u", "1"))
	n.eventually("the first is in flight", func() bool { return waiting.Load() == 1 })
	second := n.begin(t.Context(), place("shoe", "u", "2"))
	n.eventually("the second is parked", func() bool { v, _ := reading(t, n.gateway.metrics.parked); return v == 1 })
	want(t, "the third", n.do(place("shoe", "u", "3")), stock.Overloaded)
	if got, _ := reading(t, n.gateway.metrics.overloaded["max-parked"]); got != 1 {
		t.Errorf("%v of max-parked", got)
	}
	release()
	want(t, "the first", <-first, stock.OK)
	want(t, "the second", <-second, stock.SoldOutPending)
}
