package node

import (
	"bytes"
	"encoding/json"
	"fmt"
	"reflect"
	"strings"
	"testing"

	"holdfast/api/operator"
	"holdfast/client"
	"holdfast/internal/testkit/longtest"
	"holdfast/internal/testkit/waittest"
	"holdfast/stock/pricing"
)

// largestPromotions returns a set of exactly pricing.MaxSetBytes.
func largestPromotions(t *testing.T) []pricing.Promotion {
	list := make([]pricing.Promotion, pricing.MaxPromotions)
	for i := range list {
		list[i] = pricing.Promotion{
			ID: fmt.Sprint("p", i), Scope: pricing.Item, Type: pricing.Discount, PercentOff: 5, SKUs: []string{"a", "b", "c", "d"},
		}
	}
	doc, err := json.Marshal(map[string]any{"promotions": list})
	if err != nil {
		t.Fatal(err)
	}
	for i, room := 0, pricing.MaxSetBytes-len(doc); room > 0; i++ {
		padding := min(room, 127)
		list[i/4].SKUs[i%4] += strings.Repeat("x", padding)
		room -= padding
	}
	return list
}

func storePromotions(t *testing.T, c *client.Client, list []pricing.Promotion) operator.PromotionSet {
	t.Helper()
	set, err := acrossElections(t, func() (operator.PromotionSet, error) {
		return operator.ReplacePromotions(t.Context(), c, list, "")
	})
	if err != nil {
		t.Fatal(err)
	}
	return operator.PromotionSet{Version: set.Version, Promotions: list, ETag: set.ETag}
}

func wantPromotions(t *testing.T, when string, c *client.Client, want operator.PromotionSet) {
	t.Helper()
	got, err := acrossElections(t, func() (operator.PromotionSet, error) { return operator.Promotions(t.Context(), c) })
	if err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("%s: version %d with %d promotions, %v; want version %d", when, got.Version, len(got.Promotions), err, want.Version)
	}
}

func TestPromotionsSurviveRestartAndRestore(t *testing.T) {
	longtest.SkipOutsideGate(t, "restarts and restores a cluster")
	t.Parallel()
	cfg := config(t.TempDir())
	n := open(t, cfg)
	storePromotions(t, n.client(t), nil)
	want := storePromotions(t, n.client(t), largestPromotions(t))
	drain(t, n)
	var offline bytes.Buffer
	if _, err := BackupOffline(t.Context(), &offline, []string{cfg.DataDir}, false, "test"); err != nil {
		t.Fatal(err)
	}
	n = open(t, cfg)
	defer drain(t, n)
	wantPromotions(t, "after a restart", n.client(t), want)
	for name, archive := range map[string][]byte{"online backup": backedUp(t, n), "offline backup": offline.Bytes()} {
		cfg, _ := restored(t, archive)
		r := open(t, cfg)
		wantPromotions(t, name, r.client(t), want)
		changed := storePromotions(t, r.client(t), want.Promotions[:1])
		drain(t, r)
		r = open(t, cfg)
		wantPromotions(t, name+", changed and restarted", r.client(t), changed)
		drain(t, r)
	}
}

func TestPromotionsChangeAtAnyNode(t *testing.T) {
	t.Parallel()
	f, list := fleetOf(t, 3, func(*Config) {}), largestPromotions(t)
	set := storePromotions(t, f.client("n1"), nil)
	for i, id := range []string{"n1", "n2", "n3"} {
		list[0].PercentOff = float64(i + 1)
		c, old := f.client(id), set.ETag
		set = storePromotions(t, c, list)
		wantPromotions(t, "after the change at "+id, c, set)
		_, err := acrossElections(t, func() (operator.PromotionSet, error) {
			return operator.ReplacePromotions(t.Context(), c, nil, old)
		})
		if client.CodeOf(err) != "precondition_failed" {
			t.Errorf("an outdated change at %s: %v", id, err)
		}
	}
	f.start("n4")
	for _, n := range f.running() {
		waittest.Until(t, "the set arrives", func() bool { return n.members.Table().Promotions.Version == set.Version })
		wantPromotions(t, "at "+n.cfg.NodeID, n.client(t), set)
	}
}

func TestNodePublishesNoCodes(t *testing.T) {
	t.Parallel()
	s, _ := newStore(t)
	s.must(s.api.CreateSKU(t.Context(), client.SKUSpec{SKU: "vouchers", Codes: true, Variants: variantsOf(1, "SECRET")}))
	if codes, err := s.api.VariantAvailability(t.Context(), "vouchers"); err != nil || len(codes) > 0 {
		t.Errorf("the availability is %v, %v", codes, err)
	}
}
