package e2e

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"holdfast/client"
	"holdfast/cmd/holdfast/cli"
)

func seatMap(sku string, seats, units int) string {
	rows := []string{"sku,variant,group,on_hand\n"}
	for i := range seats {
		rows = append(rows, fmt.Sprintf("%s,seat-%d,stalls,%d\n", sku, i, units))
	}
	return strings.Join(rows, "")
}

func variantRemark(row int, sku, variant, reason string) string {
	return fmt.Sprintf(`{"row":%d,"sku":%q,"variant":%q,"reason":%q}`, row, sku, variant, reason)
}

func buyVariant(t *testing.T, c *client.Client, sku, variant string) {
	t.Helper()
	if _, err := c.PlaceOrderUntilKnown(t.Context(), "", client.NewOrder{SKU: sku, Variant: variant, User: "ada"}); err != nil {
		t.Fatal(err)
	}
}

func importSeatMap(t *testing.T, node importer, c *client.Client) {
	const seats = client.MaxVariantsPerRequest + 2
	node.imports(t, seatMap("gig", seats-1, 1), cli.ExitOK, reportOf("holdfast", seats-1, 0, 0, 0), "--mode", "on_order")
	buyVariant(t, c, "gig", "seat-0")
	// Only the server finds that a group has the name of the last row.
	node.imports(t, seatMap("gig", seats, 1)+"gig,stalls,,1\n", cli.ExitFailed,
		reportOf("holdfast", 1, 0, seats-1, 1, variantRemark(seats+2, "gig", "stalls", "invalid_value")))
	export := node.export(t, "gig")
	for i, row := range strings.Split(strings.TrimSpace(export), "\n")[1:] {
		left := min(i, 1)
		if want := fmt.Sprintf("gig,%d,%d,0,seat-%d,stalls,", left, 1-left, i); !strings.HasPrefix(row, want) {
			t.Fatalf("got the row %s, want %s", row, want)
		}
	}
	node.imports(t, export, cli.ExitOK, reportOf("holdfast", 0, 0, seats, 0))
}

func importCountOfVariants(t *testing.T, node importer, c *client.Client) {
	const products = "Handle,Variant SKU,Variant Inventory Qty\n" +
		"v-tee,0071,5\nv-tee,XL,5\nv-cap,XL,5\nv-mug,V-MUG,5\nv-pin,v-pin,5\n"
	node.imports(t, products, cli.ExitOK, reportOf("shopify", 5, 0, 0, 0), "--variants", "--mode", "on_order")
	buyVariant(t, c, "v-tee", "0071")
	count := []string{"--sold-seen", node.exportFile(t, "v-"), "--counted-at", time.Now().Add(30 * time.Second).Format(time.RFC3339)}
	buyVariant(t, c, "v-tee", "0071")

	node.imports(t, "sku,variant,on_hand\nXL,,1\n71,,1\nv-cap,,1\nv-tee,S,1\nV-MUG,,1\nv-mug,V-MUG,2\n", cli.ExitUsage,
		reportOf("holdfast", 0, 0, 0, 6, remark(2, "XL", "ambiguous"), remark(3, "71", "lookalike"), remark(4, "v-cap", "invalid_value"),
			variantRemark(5, "v-tee", "S", "variant_not_found"),
			variantRemark(6, "v-mug", "V-MUG", "duplicate"), variantRemark(7, "v-mug", "V-MUG", "duplicate")), count...)
	const correct = "sku,variant,on_hand\n0071,,20\nv-tee,XL,5\nV-MUG,,7\nv-pin,,8\n"
	node.imports(t, correct, cli.ExitOK, reportOf("holdfast", 0, 3, 1, 0), count...)
	node.imports(t, correct, cli.ExitOK, reportOf("holdfast", 0, 0, 4, 0), count...)
	node.imports(t, "variant,on_hand\n0071,20\n", cli.ExitOK, reportOf("holdfast", 0, 0, 1, 0), count...)
	export := node.export(t, "v-")
	for _, want := range []string{"v-tee,19,2,0,0071,", "v-tee,5,0,0,XL,", "v-mug,7,", "v-pin,8,"} {
		if !strings.Contains(export, want) {
			t.Errorf("want %s in\n%s", want, export)
		}
	}
}

func importLimitOfAProduct(t *testing.T, node importer, _ *client.Client) {
	const header = "Handle,Variant SKU,Variant Inventory Qty\n"
	const sizes = header + "p-tee,p-s,5\np-tee,p-m,5\n"
	if _, errs := node.run(t, cli.ExitUsage, sizes, "import", "-", "--limit-per-user=1"); !strings.Contains(errs, "pass --variants") {
		t.Errorf("got %s", errs)
	}
	node.imports(t, sizes, cli.ExitOK, reportOf("shopify", 2, 0, 0, 0), "--limit-per-user=1", "--variants=false")
	node.imports(t, header+"p-cap,p-1,5\np-mug,p-2,5\n", cli.ExitOK, reportOf("shopify", 2, 0, 0, 0), "--limit-per-user=1")
}

func importWithAndWithoutVariants(t *testing.T, node importer, _ *client.Client) {
	// The test replaces each @ with a prefix.
	for name, c := range map[string]struct{ format, file, flags string }{
		"sizes":      {"shopify", "Handle,Option1 Value,Variant SKU,Variant Inventory Qty\n@tee,S,@s,5\n@tee,M,,5\n", ""},
		"renamed":    {"shopify", "Handle,Option1 Value,Variant SKU,Variant Inventory Qty\n@tee,S,@s,5\n@tee,M,@s,5\n", "--duplicates rename"},
		"variations": {"woocommerce", "ID,Type,SKU,Stock,Parent\n@2,variation,@s,5,id:@1\n@3,variation,,5,@tee\n@1,variable,@tee,,\n", ""},
	} {
		for first, second := range map[bool]bool{false: true, true: false} {
			file := strings.ReplaceAll(c.file, "@", fmt.Sprintf("t-%s-%t-", name, first))
			run := func(variants bool, wantCode int, want string) {
				args := append([]string{"import", "-", fmt.Sprint("--variants=", variants)}, strings.Fields(c.flags)...)
				out, errs := node.run(t, wantCode, file, args...)
				if !strings.Contains(strings.Join(strings.Fields(out), " "), want) {
					t.Errorf("%s, %v: want %q in\n%s%s", name, args, want, out, errs)
				}
			}
			run(first, cli.ExitOK, c.format+" 2 0 0 0")
			run(second, cli.ExitFailed, "delete that SKU FORMAT CREATED UPDATED UNCHANGED SKIPPED "+c.format+" 0 0 0 2")
			run(first, cli.ExitOK, c.format+" 0 0 2 0")
		}
	}
}
