package node

import (
	"errors"
	"fmt"
	"math"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"holdfast/api/access"
	"holdfast/api/operator"
	"holdfast/client"
	"holdfast/cluster/membership"
	"holdfast/cluster/meta"
	"holdfast/internal/testkit/longtest"
	"holdfast/internal/testkit/waittest"
	"holdfast/stock"
	"holdfast/stock/ledger"
)

// shedMemoryLimit is small, so that a short flood fills the tenth that shadow SKUs get.
const shedMemoryLimit = 10_000_000

// shedFleet is three nodes with a real and a shadow key of the same name.
type shedFleet struct {
	*fleet
	shop, hostile *client.Client
	// usedPercent is the memory use of n3, apart from its shadow ledgers.
	usedPercent atomic.Int64
	keys        atomic.Int64
	bounds      sync.Map // that have refused the hostile key
}

func newShedFleet(t *testing.T) *shedFleet {
	f, withKeys := new(shedFleet), withWaitingRoom(t, limitsIdentityKey)
	var files Config
	withKeys(&files)
	shop, _ := access.KeyFileLine(access.Caller{Name: "shop", Role: access.RoleAdmin}, "shop")
	hostile, _ := access.KeyFileLine(access.Caller{Name: "shop", Role: access.RoleAdmin, Shadow: true}, "hostile")
	if err := os.WriteFile(files.Access.APIKeys, []byte(shop+"\n"+hostile), 0o600); err != nil {
		t.Fatal(err)
	}
	var third atomic.Pointer[Node]
	f.fleet = fleetOf(t, 3, func(c *Config) {
		c.Access = files.Access
		c.Shards = 2
		c.MaxPending = 256
		c.MemoryLimit = shedMemoryLimit
		id := c.NodeID
		c.World.MemoryUsed = func() int64 {
			if n := third.Load(); n != nil && id == "n3" {
				return f.usedPercent.Load()*shedMemoryLimit/100 + n.gateway.ShadowUse().Bytes
			}
			return 0
		}
	})
	third.Store(f.node("n3"))
	connect := func(key string) *client.Client {
		addrs := f.node("n1").Addrs()
		c, err := client.New(client.Config{
			Addr: addrs.HTTP, AdminAddr: addrs.Admin, APIKey: key, Timeout: requestTimeout, DisableGrouping: true,
		})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(c.Close)
		waittest.UntilNil(t, "the SKU exists", func() error {
			_, err := c.CreateSKU(t.Context(), client.SKUSpec{SKU: "shoe", Stock: 1 << 30, Mode: "on_order"})
			return err
		})
		return c
	}
	f.shop, f.hostile = connect("shop"), connect("hostile")
	return f
}

func (f *shedFleet) longText(bytes int) string { return fmt.Sprintf("%0*d", bytes, f.keys.Add(1)) }

func (f *shedFleet) note(err error) {
	if p, ok := errors.AsType[*client.Problem](err); ok && p.Bound != "" {
		f.bounds.Store(p.Bound, true)
	}
}

func (f *shedFleet) attack() {
	_, err := f.hostile.CreateSKU(f.t.Context(), client.SKUSpec{SKU: f.longText(stock.MaxNameBytes), Stock: 1})
	f.note(err)
	items := make([]client.BatchItem, 100)
	for i := range items {
		text := f.longText(stock.MaxKeyBytes)
		items[i] = client.BatchItem{Key: text, NewOrder: client.NewOrder{SKU: "shoe", User: text, ClientRef: text}}
	}
	results, err := f.hostile.PlaceBatch(f.t.Context(), items)
	f.note(err)
	for _, result := range results {
		f.note(result.Err())
	}
}

// floodUntil places a real order during each round of attacks.
func (f *shedFleet) floodUntil(what string, done func() bool) {
	waittest.Until(f.t, what, func() bool {
		var attackers sync.WaitGroup
		for range 4 {
			attackers.Go(f.attack)
		}
		_, err := f.shop.PlaceOrder(f.t.Context(), f.longText(1), client.NewOrder{SKU: "shoe", User: "ann"})
		attackers.Wait()
		if err != nil {
			f.t.Fatalf("a real order before %s: %v", what, err)
		}
		return done()
	})
}

func (f *shedFleet) floodUntilBound(bound string) {
	f.floodUntil(bound+" appears", func() bool {
		_, seen := f.bounds.Load(bound)
		return seen
	})
}

// sum adds the series of all nodes that have a label with the value, or all series for "".
func (f *shedFleet) sum(metric, value string) (sum float64) {
	for _, n := range f.running() {
		families, err := n.registry.Gather()
		if err != nil {
			f.t.Fatal(err)
		}
		for _, family := range families {
			for _, m := range family.GetMetric() {
				if family.GetName() == metric && strings.Contains(fmt.Sprint(m.GetLabel()), value) {
					sum += m.GetCounter().GetValue() + m.GetGauge().GetValue()
				}
			}
		}
	}
	return sum
}

// awaitWatch waits until the live view lists only the real SKU, and agrees with the metric.
func (f *shedFleet) awaitWatch(rehearsing bool) {
	waittest.UntilNil(f.t, "the live view counts the shadow SKUs", func() error {
		v, err := operator.Watch(f.t.Context(), f.shop, "", 0)
		replicated := int64(f.sum("holdfast_shadow_skus", ""))
		if err == nil && (len(v.SKUs) != 1 || v.ShadowSKUs > 0 != rehearsing || 3*v.ShadowSKUs != replicated) {
			return fmt.Errorf("%d SKUs, %d shadow SKUs, %d on all replicas", len(v.SKUs), v.ShadowSKUs, replicated)
		}
		return err
	})
}

func TestShadowIsShedFirst(t *testing.T) {
	longtest.SkipOutsideGate(t, "sustained load")
	t.Parallel()
	const allowed = shedMemoryLimit / 10
	f := newShedFleet(t)
	shadowBytes := func() int64 { return f.node("n3").gateway.ShadowUse().Bytes }
	f.floodUntilBound("shadow_pending")
	f.floodUntilBound("shadow_memory")
	f.floodUntil("the shadow memory is nearly full", func() bool { return shadowBytes() > allowed*9/10 })
	f.awaitWatch(true)
	used := f.sum("holdfast_shadow_bytes", "") / 3
	t.Logf("shadow SKUs use %.0f of %d bytes", used, allowed)
	if used < allowed/2 || used > allowed*11/10 {
		t.Errorf("shadow SKUs use %.0f bytes, want about %d", used, allowed)
	}

	waittest.UntilNil(t, "the limits change", func() error {
		_, err := operator.UpdateLimits(t.Context(), f.shop, meta.LimitsPatch{Enabled: new(true), RejectRPS: new(int64(1)), Burst: new(int64(200))})
		return err
	})
	f.floodUntilBound("shadow_rate")

	f.usedPercent.Store(75) // Only the shadow ledgers take n3 above 80 %.
	f.awaitWatch(false)
	f.floodUntil("the flood ends", func() bool { return true })
	f.awaitWatch(false) // Above 70 %, the flood has created no SKU.

	for bound := range f.bounds.Range {
		if !strings.HasPrefix(bound.(string), "shadow_") {
			t.Errorf("the shadow key reached the bound %s", bound)
		}
	}
	for metric, value := range map[string]string{
		"holdfast_actors_orders_total": "evicted_early", "holdfast_actors_outcomes_total": "overloaded",
		"holdfast_actors_overloaded_total": "", "holdfast_forward_overloaded_total": "", "holdfast_api_overloaded_total": "",
	} {
		if n := f.sum(metric, value); n != 0 {
			t.Errorf("%s %s is %v", metric, value, n)
		}
	}
}

func TestShadowBudget(t *testing.T) {
	for name, c := range map[string]struct {
		limit, used, shadow int64
		percent             int
		bytes               int64
		deletes             bool
		pressure            ledger.MemoryPressure
	}{
		"half of the room":          {1000, 100, 40, 10, 10 + 30, false, ledger.NoPressure},
		"no room":                   {1000, 100, 100, 10, 0, false, ledger.NoPressure},
		"near 70 %":                 {1000, 690, 40, 10, 10 + 5, false, ledger.NoPressure},
		"at 70 %":                   {1000, 700, 40, 10, 0, false, ledger.NoPressure},
		"deleting frees enough":     {1000, 800, 40, 10, 0, true, ledger.NoPressure},
		"deleting frees too little": {1000, 840, 40, 10, 0, true, ledger.RaisedPressure},
		"at 90 %":                   {1000, 900, 400, 50, 0, true, ledger.HighPressure},
		"no memory limit":           {0, 900, 40, 10, 10 + (math.MaxInt64-40)/2, false, ledger.NoPressure},
		"none allowed":              {0, 0, 0, 0, 0, false, ledger.NoPressure},
	} {
		cfg := Config{MemoryLimit: c.limit, ShadowMemoryPercent: c.percent}.withDefaults()
		voter := membership.NodeReport{Reachable: true, Replicas: make([]membership.ReplicaReport, 3)}
		voter.Memory = membership.Memory{Used: c.used, Limit: c.limit, Shadow: c.shadow, ShadowLimit: cfg.shadowLimit()}
		voter.Memory.DeleteShadow = new(Node).trackShadowDeletion(voter.Memory, 1)
		voter.Replicas[1].Shard = 1
		voter.Replicas[1].ShadowBytes = 10
		voter.Replicas[2].Shard = 2
		members := []meta.Member{{Node: "n1", Role: meta.Voter}, {Node: "lost", Role: meta.Voter}, {Node: "full", Role: meta.Learner}}
		got, _ := shadowBudget(1, members, map[string]membership.NodeReport{"n1": voter, "full": {Reachable: true}})
		if pressure := pressureOnRealOrders(voter.Memory); got.Bytes != c.bytes || got.DeleteAll != c.deletes || pressure != c.pressure {
			t.Errorf("%s: %+v, pressure %d", name, got, pressure)
		}
	}
}

func TestShadowDeletionOutlastsTheShortage(t *testing.T) {
	n := new(Node)
	for _, step := range []struct {
		used, skus int64
		want       bool
	}{{790, 2, false}, {800, 2, true}, {600, 1, true}, {600, 0, false}, {600, 1, false}} {
		if got := n.trackShadowDeletion(membership.Memory{Used: step.used, Limit: 1000}, step.skus); got != step.want {
			t.Errorf("%+v: got %v", step, got)
		}
	}
}
