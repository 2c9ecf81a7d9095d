package e2e

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"holdfast/client"
	"holdfast/cmd/holdfast/cli"
	"holdfast/internal/testkit/waittest"
	"holdfast/stock"
	"holdfast/stock/stocktest"
)

// importer runs sku commands in this process, against the admin listener at its address.
type importer string

func (addr importer) run(t *testing.T, wantCode int, stdin string, args ...string) (stdout, stderr string) {
	t.Helper()
	var out, errs bytes.Buffer
	code := cli.Run(cli.Process{
		Args: append([]string{"sku", "--admin-addr", string(addr)}, args...), Env: slowMachine,
		In: strings.NewReader(stdin), Out: &out, Err: &errs,
	})
	if code != wantCode {
		t.Fatalf("%v: exit code %d, not %d: %s%s", args, code, wantCode, &out, &errs)
	}
	return out.String(), errs.String()
}

// imports checks the exit code and the JSON report of an import from standard input.
func (addr importer) imports(t *testing.T, file string, wantCode int, want string, flags ...string) {
	t.Helper()
	out, errs := addr.run(t, wantCode, file, append([]string{"import", "-", "-o", "json"}, flags...)...)
	var got bytes.Buffer
	if err := json.Compact(&got, []byte(out)); err != nil || got.String() != want {
		t.Fatalf("got  %s\nwant %s\n%s", &got, want, errs)
	}
}

func (addr importer) export(t *testing.T, prefix string) string {
	t.Helper()
	out, _ := addr.run(t, cli.ExitOK, "", "export", "--prefix", prefix)
	return out
}

func (addr importer) exportFile(t *testing.T, prefix string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "export.csv")
	if err := os.WriteFile(path, []byte(addr.export(t, prefix)), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func reportOf(format string, created, updated, unchanged, skipped int, remarks ...string) string {
	return fmt.Sprintf(`{"format":%q,"created":%d,"updated":%d,"unchanged":%d,"skipped":%d,"report":[%s]}`,
		format, created, updated, unchanged, skipped, strings.Join(remarks, ","))
}

func remark(row int, sku, reason string) string {
	return fmt.Sprintf(`{"row":%d,"sku":%q,"reason":%q}`, row, sku, reason)
}

// The subtests share one node, and each has a prefix for its SKUs.
func TestImport(t *testing.T) {
	t.Parallel()
	n := launch(t, t.TempDir())
	for name, test := range map[string]func(*testing.T, importer, *client.Client){
		"headers and reasons": importHeadersAndReasons,
		"unusable input":      importUnusableInput,
		"during a sale":       importDuringSale,
		"count with faults":   importCountWithFaults,
		"every setting":       importEverySetting,
		"shortfall of a cart": checkShortfallOfCart,
		"draws and waves":     importDrawsAndWaves,
		"a seat map":          importSeatMap,
		"count of variants":   importCountOfVariants,
		"twins":               importWithAndWithoutVariants,
		"limit of a product":  importLimitOfAProduct,
		"lost responses":      importWithLostResponses,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t, importer(n.Ready.Admin), clientOf(t, n))
		})
	}
}

func importHeadersAndReasons(t *testing.T, node importer, _ *client.Client) {
	const shopify = "\ufeffBody (HTML),Variant SKU,Variant Inventory Tracker,Variant Inventory Qty\r\n" +
		"\"<p>Two,\r\nlines</p>\",'h-a,shopify,5\r\n,,,\r\n,,shopify,1\r\n,h-x,shopify,6\r\n,h-gift,,0\r\n,h-b,shopify,-2\r\n,h-x,shopify,1\r\n"
	want := reportOf("shopify", 2, 0, 0, 4,
		remark(4, "", "no_sku"), remark(5, "h-x", "duplicate"), remark(6, "h-gift", "untracked"), remark(7, "h-b", "negative"),
		remark(8, "h-x", "duplicate"))
	node.imports(t, shopify, cli.ExitFailed, want, "--dry-run")
	node.imports(t, shopify, cli.ExitFailed, want)
	node.imports(t, "SKU,Inventory tracker,Inventory quantity\nh-c,shopify,-1\n", cli.ExitOK,
		reportOf("shopify", 1, 0, 0, 0, remark(2, "h-c", "negative")))
	node.imports(t, "SKU,Stock\nh-d,4\nh-e,parent\nh-f,\n", cli.ExitFailed,
		reportOf("woocommerce", 1, 0, 0, 2, remark(3, "h-e", "parent_stock"), remark(4, "h-f", "untracked")))
	const ours = "sku,on_hand,mode,max_qty\nh-a,9,,2\nh-b,9,,\nh-c,9,on_order,\nh-new,,,\nh-zero,1,,0\nh-\x1b,1,,\nh-g ,1,,\n"
	out, errs := node.run(t, cli.ExitFailed, ours, "import", "-")
	for _, want := range []string{
		"4 h-c sku_exists the SKU exists and differs in mode", "5 h-new sku_not_found the SKU does not exist",
		"6 h-zero invalid_value max_qty must be", `7 "h-\x1b" invalid_value the name contains a control character`,
		"FORMAT CREATED UPDATED UNCHANGED SKIPPED holdfast 1 1 1 4", `first "h-g " in row 8`, "pass --counted-at", "skipped 4 of 7 rows",
		"Plan: 1 to create, 1 to update, 1 unchanged, 4 to skip.", "new SKUs with max_qty 1",
	} {
		if !strings.Contains(strings.Join(strings.Fields(out+errs), " "), want) || strings.Contains(out+errs, "\x1b") {
			t.Errorf("want %q and no escape sequence in\n%s%s", want, out, errs)
		}
	}
	var balances []string
	for line := range strings.Lines(node.export(t, "h-")) {
		balances = append(balances, strings.Join(strings.Split(line, ",")[:2], "="))
	}
	if got := strings.Join(balances, "|"); got != "sku=on_hand|h-a=5|h-b=0|h-c=0|h-d=4|h-g =1" {
		t.Errorf("exported %s", got)
	}
}

func importUnusableInput(t *testing.T, node importer, _ *client.Client) {
	const good, at = "sku,on_hand\nu-a,1\n", "2020-01-01T00:00:00Z"
	for _, c := range []struct{ file, flags, want string }{
		{"name,qty\nu-a,1\n", "", "unknown header"},
		{"sku,on_hand,colour\nu-a,1,red\n", "", `unknown column "colour"`},
		{good + "\"u-b,1\n", "", "standard input: row 3 (line 3)"},
		{good, "--counted-at " + at, "pass its output with --sold-seen FILE"},
		{good, "--counted-at yesterday", "--counted-at must be a time"},
		{good, "--counted-at=", "--counted-at must be the time of the count"},
		{good, "--sold-seen before.csv", "--sold-seen needs --counted-at"},
		{good, "--sold-seen absent.csv --counted-at " + at, "--sold-seen: open absent.csv"},
		{good, "--sold-seen - --counted-at " + at, "cannot both be standard input"},
		{good, "--duplicates first", "--duplicates must be sum, min or rename"},
		{good, "--skip not_sent", "--skip must have some of"},
		{good, "--column sku", "--column must be FIELD=HEADER"},
		{good, "--untracked-stock 5 --counted-at " + at, "only for new SKUs"},
		{"sku,on_hand,sold_seen\n", "--counted-at " + at, "the count has no rows"},
		{good, "--mode fast", "--mode must be"},
		{good, "--allocation lottery", "--allocation must be"},
		{good, "--wave name=far", "exactly one of after and opens-at"},
	} {
		out, errs := node.run(t, cli.ExitUsage, c.file, append([]string{"import", "-"}, strings.Fields(c.flags)...)...)
		if out != "" || !strings.Contains(errs, c.want) {
			t.Errorf("want %q in: %s%s", c.want, out, errs)
		}
	}
	if export := node.export(t, "u-"); strings.Count(export, "\n") != 1 {
		t.Errorf("imported:\n%s", export)
	}
}

func importDuringSale(t *testing.T, node importer, c *client.Client) {
	ctx := waittest.Context(t)
	order := func(user string, qty int64, paid bool) {
		t.Helper()
		placed, err := c.PlaceOrderUntilKnown(ctx, user, client.NewOrder{SKU: "s-a", User: user, Qty: qty})
		if err == nil && paid {
			_, err = c.Confirm(ctx, placed.ID, client.Charge{PaymentID: user})
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	wantAvailable := func(want int64) client.SKU {
		t.Helper()
		s, err := c.SKU(ctx, "s-a")
		if err != nil || s.Available != want {
			t.Fatalf("want %d available: %+v, %v", want, s, err)
		}
		return s
	}
	const first, count = "sku,on_hand\ns-a,30\n", "sku,on_hand\ns-a,80\n"
	node.imports(t, first, cli.ExitOK, reportOf("holdfast", 1, 0, 0, 0), "--max-qty", "10")
	order("ada", 10, true)
	before := node.exportFile(t, "s-")
	order("bob", 4, true)
	order("eve", 6, false)
	node.imports(t, first, cli.ExitOK, reportOf("holdfast", 0, 0, 1, 0), "--max-qty", "10")
	created := wantAvailable(10).CountedAt

	after := func(d time.Duration) []string {
		return []string{"--sold-seen", before, "--counted-at", created.Add(d).Format(time.RFC3339Nano)}
	}
	node.imports(t, count, cli.ExitOK, reportOf("holdfast", 0, 1, 0, 0), after(2*time.Millisecond)...)
	wantAvailable(70)
	order("tom", 1, true)
	node.imports(t, count, cli.ExitOK, reportOf("holdfast", 0, 0, 1, 0), after(2*time.Millisecond)...)
	node.imports(t, first, cli.ExitFailed, reportOf("holdfast", 0, 0, 0, 1, remark(2, "s-a", "stale_count")), after(time.Millisecond)...)
	wantAvailable(69)

	// An export is a count that changes nothing.
	at := created.Add(3 * time.Millisecond).Format(time.RFC3339Nano)
	node.imports(t, node.export(t, "s-"), cli.ExitOK, reportOf("holdfast", 0, 0, 1, 0), "--counted-at", at)
	wantAvailable(69)
}

func importCountWithFaults(t *testing.T, node importer, c *client.Client) {
	ctx := waittest.Context(t)
	node.run(t, cli.ExitOK, "", "create", "r-a", "--stock=10", "--max-qty=9", "--mode=on_order")
	sold, err := c.PlaceOrderUntilKnown(ctx, "returned", client.NewOrder{SKU: "r-a", User: "ada", Qty: 5})
	if err != nil {
		t.Fatal(err)
	}
	giveBack := func(qty int64) {
		if _, err := c.Return(ctx, fmt.Sprint("return-", qty), sold.ID, client.ReturnUnits{Qty: qty}); err != nil {
			t.Fatal(err)
		}
	}
	before := node.exportFile(t, "r-")
	giveBack(1) // which the count includes
	after := node.exportFile(t, "r-")
	giveBack(2)
	const count = "sku,on_hand\nr-a,0\nr-b,1\nr-a,20\n"
	at := time.Now().Add(time.Second).Format(time.RFC3339Nano)
	for _, step := range []struct {
		flags       []string
		code        int
		output, row string
	}{
		{nil, cli.ExitUsage, "--skip duplicate,sku_not_found", "r-a,8,5,3,"},
		{[]string{"--duplicates=sum"}, cli.ExitUsage, "nothing has changed", "r-a,8,5,3,"},
		{[]string{"--sold-seen", after, "--returned-seen", before}, cli.ExitUsage, "must be the older export", "r-a,8,5,3,"},
		{[]string{"--duplicates=sum", "--skip=sku_not_found"}, cli.ExitOK, "r-a: from 8 to 22 available", "r-a,22,5,3,"},
		{[]string{"--duplicates=sum", "--skip=sku_not_found"}, cli.ExitOK, "0 to update, 1 unchanged", "r-a,22,5,3,"},
	} {
		args := []string{"import", "-", "--counted-at", at, "--sold-seen", before, "--returned-seen", after}
		_, errs := node.run(t, step.code, count, append(args, step.flags...)...)
		export := node.export(t, "r-")
		if !strings.Contains(errs, step.output) || !strings.Contains(export, step.row) || strings.Contains(export, "r-b") {
			t.Fatalf("%+v:\n%s%s", step, errs, export)
		}
	}
}

// Each setting goes from its flag into a SKU, into an export, and from there into a second SKU.
func importEverySetting(t *testing.T, node importer, c *client.Client) {
	spec := stocktest.EverySetting("e-a")
	var flags []string
	for _, s := range stock.SKUSettings() {
		value := fmt.Sprint(reflect.ValueOf(s.In(&spec)).Elem())
		if at, ok := s.In(&spec).(*stock.Time); ok {
			value = at.Std().Format(time.RFC3339Nano)
		}
		if a, ok := s.In(&spec).(*stock.AutoFreeze); ok {
			value = fmt.Sprintf("min-orders=%d,max-abandoned-percent=%d,max-units-per-minute=%d", a.MinOrders, a.MaxAbandonedPercent, a.MaxUnitsPerMinute)
		}
		if s.IsDuration() {
			value += "ms"
		}
		if s.Name != "hot" && !reflect.ValueOf(s.In(&spec)).Elem().IsZero() {
			flags = append(flags, "--"+s.Flag()+"="+value)
		}
	}
	node.run(t, cli.ExitOK, "", append([]string{"create", "e-a", "--stock=9"}, flags...)...)
	node.imports(t, "sku,on_hand\ne-b,9\n", cli.ExitOK, reportOf("holdfast", 1, 0, 0, 0), flags...)
	export := node.export(t, "e-a")
	node.imports(t, export, cli.ExitOK, reportOf("holdfast", 0, 0, 1, 0))
	node.imports(t, strings.Replace(export, "e-a", "e-c", 1), cli.ExitOK, reportOf("holdfast", 1, 0, 0, 0))
	var page struct{ SKUs []map[string]any }
	if err := c.CallAdmin(waittest.Context(t), "GET", "/v1/skus?prefix=e-", nil, &page); err != nil || len(page.SKUs) != 3 {
		t.Fatal(page, err)
	}
	for _, sku := range page.SKUs[1:] {
		for _, s := range stock.SKUSettings() {
			if got, want := sku[s.Name], page.SKUs[0][s.Name]; !reflect.DeepEqual(got, want) {
				t.Errorf("%s has %s %v, want %v", sku["sku"], s.Name, got, want)
			}
		}
	}
}

// An export has what was given, and not the times that follow from it, so it can be imported again.
func importDrawsAndWaves(t *testing.T, node importer, c *client.Client) {
	ranked := []string{"--stock=1", "--limit-per-user=1", "--closes-at=2099-01-01T00:00:00Z"}
	node.run(t, cli.ExitOK, "", append([]string{"create", "d-job", "--allocation=score", "--window=24h", "--delete-after=1h",
		"--wave=name=near,after=0s", "--wave=name=far,opens-at=2098-01-01T00:00:00.5Z,cap=5,incentive=100"}, ranked...)...)
	node.run(t, cli.ExitOK, "", append([]string{"create", "d-raffle", "--allocation=raffle", "--draw-at=2098-01-01T00:00:00Z",
		`--public-source= beacon, "7" `}, ranked...)...)
	ctx := waittest.Context(t)
	if _, err := c.PlaceOrderUntilKnown(ctx, "sets-draw-at", client.NewOrder{SKU: "d-job", User: "ada", Wave: "near"}); err != nil {
		t.Fatal(err)
	}
	export := node.export(t, "d-")
	node.imports(t, export, cli.ExitOK, reportOf("holdfast", 0, 0, 2, 0))
	renamed := strings.ReplaceAll(export, "\nd-", "\nf-")
	node.imports(t, renamed, cli.ExitOK, reportOf("holdfast", 2, 0, 0, 0))
	if got := node.export(t, "f-"); got != renamed {
		t.Errorf("got\n%swant\n%s", got, renamed)
	}
	commitments := make(map[string]bool)
	for _, name := range []string{"d-job", "d-raffle", "f-job", "f-raffle"} {
		s, err := c.SKU(ctx, name)
		if err != nil || s.Commitment == "" || commitments[s.Commitment] {
			t.Errorf("%s has no new seed: %+v, %v", name, s, err)
		}
		commitments[s.Commitment] = true
	}
	node.imports(t, strings.Replace(export, "cap=5", "cap=6", 1), cli.ExitFailed, reportOf("holdfast", 0, 0, 1, 1, remark(2, "d-job", "sku_exists")))

	// Calling a draw off leaves settings that no new SKU could have.
	node.run(t, cli.ExitOK, "", "update", "d-raffle", "--closes-at=2020-01-01T00:00:00Z")
	node.imports(t, node.export(t, "d-"), cli.ExitOK, reportOf("holdfast", 0, 0, 2, 0))
}

func checkShortfallOfCart(t *testing.T, node importer, c *client.Client) {
	node.imports(t, "sku,on_hand\np-F13,1\np-venue,9\n", cli.ExitOK, reportOf("holdfast", 2, 0, 0, 0))
	ctx := waittest.Context(t)
	placed, err := c.PlaceOrder(ctx, "seat", client.NewOrder{Lines: []client.NewLine{{SKU: "p-F13"}, {SKU: "p-venue"}}, User: "ada"})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := c.CountSKU(ctx, "p-venue", client.Count{CountedAt: time.Now().Add(time.Second)}); err != nil {
		t.Fatal(err)
	}
	waittest.Until(t, "the shortfall to list the order, and not the participant's row", func() bool {
		out, _ := node.run(t, cli.ExitOK, "", "shortfall", "p-venue")
		return strings.Contains(out, placed.ID+" ")
	})
}

// numberedSKUs returns a file with one row more than a batch or a page can hold.
func numberedSKUs(prefix string) string {
	var file strings.Builder
	file.WriteString("sku,on_hand\n")
	for i := range client.MaxBatchSKUs + 1 {
		fmt.Fprintf(&file, "%s%04d,%d\n", prefix, i, i)
	}
	return file.String()
}

// afterPlan responds to a plan's requests like an empty cluster, and passes the others to apply.
func afterPlan(apply http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		switch {
		case r.Method == http.MethodGet:
			fmt.Fprint(w, `{"skus":[]}`)
		case r.URL.Query().Has("dry_run"):
			var batch struct{ SKUs []struct{} }
			_ = json.NewDecoder(r.Body).Decode(&batch) // the command rejects too few results
			results := strings.Repeat(`,{"status":201,"result":"created"}`, len(batch.SKUs))
			fmt.Fprintf(w, `{"results":[%s]}`, strings.TrimPrefix(results, ","))
		default:
			apply(w, r)
		}
	}
}

func importWithLostResponses(t *testing.T, node importer, c *client.Client) {
	var requests atomic.Int32
	proxy := httptest.NewServer(afterPlan(func(w http.ResponseWriter, r *http.Request) {
		var body, response json.RawMessage
		err := json.NewDecoder(r.Body).Decode(&body)
		if err == nil {
			err = c.Retrying(client.RetryPolicy{AttemptTimeout: waittest.Patience}).CallAdmin(r.Context(), r.Method, r.URL.Path, body, &response)
		}
		if err != nil {
			t.Error(err)
		}
		n := requests.Add(1)
		if marked := r.Header.Get("Idempotency-Retry") == "true"; marked != (n == 3) {
			t.Errorf("request %d is marked as a retry: %t", n, marked)
		}
		if n == 2 {
			panic(http.ErrAbortHandler)
		}
		_, _ = w.Write(response) // the command retries without it
	}))
	defer proxy.Close()
	importer(proxy.URL).imports(t, numberedSKUs("l-"), cli.ExitOK, reportOf("holdfast", 1000, 0, 1, 0))
	rows := strings.Split(strings.TrimSpace(node.export(t, "l-")), "\n")[1:]
	for i := range client.MaxBatchSKUs + 1 {
		if len(rows) != client.MaxBatchSKUs+1 || !strings.HasPrefix(rows[i], fmt.Sprintf("l-%04d,%[1]d,0,", i)) {
			t.Fatalf("%d rows; row %d is wrong", len(rows), i)
		}
	}
}

func TestImportReportsAfterCtrlC(t *testing.T) {
	t.Parallel()
	ctx := waittest.Context(t)
	arrived := make(chan struct{}, 1)
	server := httptest.NewServer(afterPlan(func(_ http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body) // the server notices a disconnect only after the body
		arrived <- struct{}{}
		<-r.Context().Done()
	}))
	defer server.Close()
	var out bytes.Buffer
	cmd := exec.CommandContext(ctx, program(t), "sku", "import", "-", "--admin-addr", server.URL, "--timeout", "1h")
	cmd.Stdin = strings.NewReader(numberedSKUs("c-"))
	cmd.Stdout = &out
	cmd.Stderr = &out
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	select {
	case <-arrived:
	case <-ctx.Done():
	}
	if err := cmd.Process.Signal(os.Interrupt); err != nil {
		t.Error(err)
	}
	err := cmd.Wait()
	text := strings.Join(strings.Fields(out.String()), " ")
	for _, want := range []string{"1001 c-0999 outcome_unknown", "not_sent", "holdfast 0 0 0 1001", "interrupted", "again is safe"} {
		if cmd.ProcessState.ExitCode() != cli.ExitFailed || !strings.Contains(text, want) {
			t.Fatalf("%v; want %q in: %s", err, want, text)
		}
	}
}
