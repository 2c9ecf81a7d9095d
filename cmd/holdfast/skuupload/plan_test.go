package skuupload

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"holdfast/client"
	"holdfast/cmd/holdfast/skucsv"
)

var existing = []string{"00417", "07", "7", "lamp", "old", "unexported", "Bär", "12345678901234567", "10-12", "MAR1", "7-45", "2030-01-02"}

// planAndApply returns the reasons in the plan, and the names that are then sent.
func planAndApply(t *testing.T, names string, count bool, opts Options) string {
	var parse skucsv.Options
	if count {
		parse.CountedAt = time.UnixMilli(1)
		parse.Before = map[skucsv.Name]skucsv.Totals{{SKU: "07"}: {}, {SKU: "7"}: {}, {SKU: "lamp"}: {}, {SKU: "old"}: {}}
	}
	file, err := skucsv.Parse(strings.NewReader("sku;on_hand\n"+strings.ReplaceAll(names+" ", " ", ";5\n")), parse)
	if err != nil {
		t.Fatal(err)
	}
	var sent, reasons []string
	send := func(_ context.Context, items []skucsv.Item, _ bool) ([]client.SKUResult, error) {
		results := make([]client.SKUResult, len(items))
		for i, item := range items {
			sent = append(sent, item.SKU)
			switch {
			case item.SKU == "old":
				results[i].Problem = staleCount
			case slices.Contains(existing, item.SKU):
				results[i].Result = client.Updated
			case count:
				results[i].Problem = &client.Problem{Status: 404, Code: "sku_not_found"}
			default:
				results[i].Result = client.Created
			}
		}
		return results, nil
	}
	skus := func(yield func([]client.SKU, error) bool) {
		for _, name := range existing {
			yield([]client.SKU{{SKU: name}}, nil)
		}
	}
	opts.Progress = func(int, int, bool) {}
	plan, err := newPlan(t.Context(), send, catalogue{skus: skus}, file, opts)
	if err != nil {
		t.Fatal(err)
	}
	for _, r := range plan.Report.Report {
		reasons = append(reasons, r.Reason)
	}
	sent = nil
	if r, err := plan.apply(t.Context(), send); err != nil || r.Created+r.Updated != len(sent) {
		t.Fatal(r, err)
	}
	return fmt.Sprint(reasons, sent)
}

func TestPlanDecidesWhatIsSent(t *testing.T) {
	t.Parallel()
	skipUnknown := Options{Skip: []string{"sku_not_found"}}
	for name, c := range map[string]struct {
		names string
		count bool
		opts  Options
		want  string
	}{
		"an unmatched row stops a count":       {"lamp new", true, Options{}, "[sku_not_found] []"},
		"unless it is expected":                {"lamp new", true, skipUnknown, "[sku_not_found] [lamp]"},
		"which excuses no changed name":        {"lamp 417", true, skipUnknown, "[lookalike] []"},
		"a conflict stops a count":             {"lamp old old", true, Options{}, "[duplicate duplicate] []"},
		"a partial export stops a count":       {"lamp unexported", true, Options{}, "[not_exported] []"},
		"a stale row does not":                 {"lamp old", true, Options{}, "[stale_count] [lamp]"},
		"a name may have become another SKU's": {"7", true, Options{}, "[lookalike] []"},
		"but not if the file has both":         {"7 07", true, Options{}, "[] [7 07]"},
		"an import creates no twin":            {"417 LAMP 4,01235E+12 m\ufffdsli new", false, Options{}, "[lookalike lookalike lookalike lookalike] [new]"},
		"nor one with lost digits or letters":  {"BÃ¤r 12345678901234500 12345678901234568", false, Options{}, "[lookalike lookalike] [12345678901234568]"},
		"nor one that has become a date":       {"12-Oct 01-Mar Jul-45 1/2/2030", false, Options{}, "[lookalike lookalike lookalike lookalike] []"},
		"also with the current year":           {fmt.Sprint("10/12/", time.Now().Year()), false, Options{}, "[lookalike] []"},
		"but other dates are new":              {"12-10 2030-02-01 MAR2", false, Options{}, "[] [12-10 2030-02-01 MAR2]"},
		"unless the names are exact":           {"417", false, Options{ExactNames: true}, "[] [417]"},
		"an interrupted import goes on":        {"00417 417", false, Options{}, "[] [00417 417]"},
		"a barcode is no quantity":             {"lamp;4012345678901\n7 07", true, Options{}, "[invalid_value] []"},
	} {
		t.Run(name, func(t *testing.T) {
			if got := planAndApply(t, c.names, c.count, c.opts); got != c.want {
				t.Errorf("got %s, want %s", got, c.want)
			}
		})
	}
}

func TestSkeleton(t *testing.T) {
	t.Parallel()
	seen := make(map[string]bool)
	for _, alike := range [][]string{
		{"00410", "410", "410.0", "'00410", `="00410"`, "410\u00a0", "\u200b410"},
		{"41"}, {"4.10", "4,1"}, {"Müsli", "mu\u0308sli"}, {`pipe-2"`}, {"pipe-2"},
	} {
		want := skeleton(alike[0])
		for _, name := range alike {
			if got := skeleton(name); got != want || seen[got] {
				t.Errorf("%q has the skeleton %q", name, got)
			}
		}
		seen[want] = true
	}
}

func TestCountNeedsAUniqueVariant(t *testing.T) {
	t.Parallel()
	file, err := skucsv.Parse(strings.NewReader("variant,on_hand,sold_seen\nXL,5,0\ntee-s,5,0\n"), skucsv.Options{CountedAt: time.UnixMilli(1)})
	if err != nil {
		t.Fatal(err)
	}
	shop := catalogue{
		skus: func(yield func([]client.SKU, error) bool) {
			yield([]client.SKU{{SKU: "cap", VariantCount: 2}, {SKU: "tee", VariantCount: 2}}, nil)
		},
		variants: func(sku string) ([]client.Variant, error) {
			return []client.Variant{{Variant: "XL"}, {Variant: sku + "-s"}}, nil
		},
	}
	accept := func(_ context.Context, items []skucsv.Item, _ bool) ([]client.SKUResult, error) {
		return slices.Repeat([]client.SKUResult{{Result: client.Updated}}, len(items)), nil
	}
	plan, err := newPlan(t.Context(), accept, shop, file, Options{Progress: func(int, int, bool) {}})
	if err != nil {
		t.Fatal(err)
	}
	want := []Change{{Name: skucsv.Name{SKU: "tee", Variant: "tee-s"}, To: 5, row: 3}}
	if !slices.Equal(plan.Obstacles, []string{Ambiguous}) || !slices.Equal(plan.Changes, want) || plan.AbsentVariants != 1 {
		t.Errorf("%+v", plan)
	}
}
