package stock

import (
	"strings"
	"testing"

	"holdfast/internal/testkit/docstest"
)

// featureNames has the wording of the reference.
var featureNames = map[Features]string{
	FeatureHold: "mode `hold`", FeatureOnOrder: "mode `on_order`", FeatureOnPayment: "mode `on_payment`",
	FeatureLimitPerUser: "`limit_per_user`", FeatureClosesAt: "`closes_at`", FeatureLatePayment: "`late_payment_ms`",
	FeatureQueue: "`queue`", FeatureWaves: "`waves`", FeatureDeleteAfter: "`delete_after_ms`", FeatureCodes: "`codes`",
	FeatureRaffle: "allocation `raffle`", FeatureByScore: "allocation `score`",
	FeatureDrawAt: "`draw_at`", FeatureWindow: "`window_ms`", FeaturePublicSource: "`public_source`",
	FeatureOwnHold: "an order's `hold_ttl_ms`", FeatureScore: "an order's `score`", FeatureWave: "an order's `wave`",
	FeatureWaitlist: "an order's `waitlist`", FeatureLines: "an order with several lines",
	FeatureSwap: "changing an order's `variant`", FeatureAnyOf: "`any_of`",
	FeatureEntry: "an order that could become an entry", FeatureSeveralSKUs: "an order with several SKUs",
	FeatureRise: "raising an order's `qty`", FeatureEntrants: "a SKU that is ranked or has entries",
	FeatureShadow: "a shadow key", FeatureRecovery: "a recovery", FeatureShadowTTL: "`shadow_ttl_ms`",
}

func namesOf(t *testing.T, set Features) string {
	t.Helper()
	var names []string
	for f := Features(1); f != 0; f <<= 1 {
		if set&f == 0 {
			continue
		}
		if featureNames[f] == "" {
			t.Errorf("add the feature %#x to featureNames", f)
		}
		names = append(names, featureNames[f])
	}
	return strings.Join(names, " or ")
}

func TestDocsOfExclusions(t *testing.T) {
	var rows [][]string
	for _, e := range exclusions {
		if e.Why == "" || e.Reason == "" || (e.Excludes == 0) == (e.Requires == 0) {
			t.Errorf("incomplete row %+v", e)
		}
		rows = append(rows, []string{namesOf(t, e.Feature), namesOf(t, e.Excludes), namesOf(t, e.Requires), e.Why})
	}
	header := []string{"feature", "does not work with", "requires", "why"}
	docstest.Section(t, "docs/reference/api.md", "exclusions", docstest.Table(header, rows))
}

// All combinations of valid settings are tried. Only the table may refuse one, and each of its rows
// about a setting must do so.
func TestCheckEnforcesExactlyTheExclusions(t *testing.T) {
	specs := []Spec{DefaultSpec("tea")}
	for _, change := range []Patch{
		{Mode: new(ModeOnOrder)}, {Mode: new(ModeOnPayment)}, {LimitPerUser: new(int64(1))},
		{ClosesAt: new(Time(9000))}, {LatePaymentMS: new(int64(1))}, {Queue: new(true)},
		{Allocation: new(AllocationRaffle)}, {Allocation: new(AllocationScore)}, {Codes: new(true)},
		{DrawAt: new(Time(5000))}, {WindowMS: new(int32(1))}, {PublicSource: new("lottery")},
		{Waves: new(WavesOf(Wave{Name: "a", Relative: true}))}, {DeleteAfterMS: new(int64(MinDeleteAfterMS))},
	} {
		for _, spec := range specs {
			specs = append(specs, change.ApplyTo(spec))
		}
	}
	reported := map[Exclusion]bool{}
	for _, spec := range specs {
		var want Exclusion
		if e := spec.Features().Conflict(spec.Features()); e != nil {
			want = *e
		}
		if field, reason := spec.Check(); field != want.Field || reason != want.Reason {
			t.Fatalf("%+v: got %s %s, want %+v", spec, field, reason, want)
		}
		reported[want] = true
	}
	for _, e := range exclusions {
		if e.Feature < FeatureOwnHold && !reported[e] {
			t.Errorf("no combination gets: %s %s", e.Field, e.Reason)
		}
	}
}
