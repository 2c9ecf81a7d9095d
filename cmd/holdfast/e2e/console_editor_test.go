package e2e

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"slices"
	"strings"
	"testing"

	"github.com/chromedp/chromedp/kb"

	"holdfast/api/access"
	"holdfast/api/console"
	"holdfast/client"
	"holdfast/cmd/holdfast/fleettest"
	"holdfast/internal/testkit/browsertest"
	"holdfast/internal/testkit/longtest"
	"holdfast/internal/testkit/racetest"
	"holdfast/internal/testkit/waittest"
	"holdfast/stock"
)

// recordCommands keeps the bodies that the page sends.
const recordCommands = `window.commands = [];
	((send) => { window.fetch = (path, options) => (options.body && commands.push(options.body), send(path, options)); })(fetch)`

// wantSent compares the bodies that the page has sent since the last call.
func (b *browser) wantSent(want string) {
	b.t.Helper()
	if got := b.Eval("commands.splice(0)"); got != want {
		b.t.Errorf("the page sent %s, want %s", got, want)
	}
}

// fill sets inputs, given as names and values. That is much faster than the Tab key in a long form.
func (b *browser) fill(namesAndValues ...string) {
	b.t.Helper()
	for pair := range slices.Chunk(namesAndValues, 2) {
		b.Until("the form has "+pair[0], func() bool {
			return b.Eval(`((input, value) => input && !input.matches(':disabled')
				&& Object.assign(input, { value, checked: value === 'on' }).dispatchEvent(new Event('input', { bubbles: true }))
				)(document.getElementsByName(%q)[0], %q)`, pair[0], pair[1]) == "true"
		})
	}
}

// jumpTo is Press without the walk of the Tab key.
func (b *browser) jumpTo(selector string) {
	b.t.Helper()
	b.Eval("document.querySelector(%q)?.focus()", selector)
	b.Press(selector)
}

// saveFails submits a form, and waits for the error at an input, which must get the focus.
func (b *browser) saveFails(name, message string) {
	b.t.Helper()
	b.jumpTo("#save")
	b.Await(fmt.Sprintf("form:has([name=%q]:focus) [id='field-%[1]s-error']", name), message)
	b.Eval("commands.length = 0")
}

// wantStored checks that the response of a route contains each of the texts.
func (b *browser) wantStored(c *client.Client, path string, texts ...string) {
	b.t.Helper()
	var stored json.RawMessage
	b.Must(c.CallAdmin(waittest.Context(b.t), "GET", path, nil, &stored))
	for _, text := range texts {
		if !strings.Contains(string(stored), text) {
			b.t.Errorf("%s lacks %s", stored, text)
		}
	}
}

func (b *browser) patchAsColleague(node consoleNode, path, body string) {
	b.t.Helper()
	b.Must(node.client.CallAdmin(waittest.Context(b.t), "PATCH", path, json.RawMessage(body), new(json.RawMessage)))
}

var markupPath = "/v1/skus/" + url.PathEscape(markupSKU)

// Staff prepare a sale without the command line. The steps share one browser.
func TestConsolePreparesASale(t *testing.T) {
	longtest.Skip(t, needsBrowser)
	racetest.Skip(t, needsBrowser)
	axe := browsertest.AxeSource(t)
	b := newBrowser(t)
	node := launchConsole(t)
	b.SetTimeZone("Europe/Berlin")
	b.Preload(recordCommands)
	b.Open(node.url + "#create")
	b.signIn(node.keys[access.RoleAdmin])
	checkFullCreation(b, node, axe)
	checkEditing(b, node, axe)
	checkRevenue(b, node)
	checkLimitsView(b, node, axe)
	checkReadOnlyForms(b, node)
	checkNewSetting(b, node)
	checkSaveDuringFailover(b)
}

func checkFullCreation(b *browser, node consoleNode, axe string) {
	b.Await(".save-bar", "opens at once")
	b.saveFails("sku", "Enter a name")
	b.fill("sku", markupSKU)
	b.saveFails("stock", "Stock is required")
	b.TypeInto("[name=stock]", "5"+kb.Enter)
	b.wantSent("")
	b.fill("stock", "1.000")
	b.saveFails("stock", "digits only")
	b.jumpTo("#add-variant")
	b.Eval(`((clipboardData) => (clipboardData.setData('text', 'S\t5\r\nS\t7\t<i>tall\r\n'),
		document.activeElement.dispatchEvent(new ClipboardEvent('paste', { clipboardData, bubbles: true }))))(new DataTransfer())`)
	b.saveFails("variants[1].variant", "Name ")
	b.fill("variants[1].variant", markupSKU, "opens_at", "2097-03-31T02:30")
	b.saveFails("opens_at", "does not exist in Europe/Berlin")
	b.fill("opens_at", "2097-07-01T10:00", "closes_at", "2097-12-01T10:00", "draw_at", "2097-07-02T10:00", "hold_ttl_ms", "0")
	b.Await(".save-bar", "1 Jul 2097 10:00:00 CEST")
	b.saveFails("hold_ttl_ms", "Time to pay must be 1 ms to 365 days.")
	b.jumpTo("#add-wave")
	b.fill("hold_ttl_ms", "2", "hold_ttl_ms:unit", "hours", "allocation", "raffle", "public_source", "the lottery", "hot", "on",
		"waves[0].name", "fans", "waves[0].after_ms", "0", "waves[0].cap", "3", "auto_freeze.max_units_per_minute", "900")
	b.saveFails("allocation", "requires “Limit per user”")
	b.CheckAccessible(axe, "New SKU")

	// Enter on a link would reach the dialog too, because chromedp sends its events separately.
	b.Eval("location.hash = '#cluster'")
	b.Await("dialog[open] :focus", "Keep editing")
	b.Press("dialog :focus")
	b.fill("limit_per_user", "2")
	b.doubleClick("#save")
	b.awaitNotice("with 12 units available")
	if sent := b.Eval("commands.splice(0).length"); sent != "1" {
		b.t.Errorf("a double click sent %s requests", sent)
	}
	b.wantStored(node.client, markupPath, `"opens_at":"2097-07-01T08:00:00`, `"closes_at":"2097-12-01T09:00:00`, `"hold_ttl_ms":7200000`,
		`"allocation":"raffle"`, `"the lottery"`, `"hot":true`, `"after_ms":0,"cap":3`, `{"max_units_per_minute":900}`, `"variant_count":2`)
}

func checkEditing(b *browser, node consoleNode, axe string) {
	b.Await("#state", "upcoming")
	b.jumpTo("#edit")
	b.fill("max_qty", "2", "opens_at", "", "why", "press release")
	b.Await(".field:has(:disabled) label", "Allocation")
	b.patchAsColleague(node, markupPath, `{"max_qty":4,"max_unpaid":9}`)
	b.saveFails("max_qty", "Someone else changed this to 4.")
	b.wantStored(node.client, markupPath, `"max_qty":4`, `"opens_at":"2097`)
	b.CheckAccessible(axe, "Edit SKU")
	b.doubleClick("#save")
	b.awaitNotice("The settings of " + markupSKU + " are saved")
	b.wantSent(`{"opens_at":null,"max_qty":2,"expected":{"opens_at":"2097-07-01T08:00:00.000Z","max_qty":4},"reason":"press release"}`)
	b.wantStored(node.client, markupPath, `"max_qty":2`, `"opens_at":null`, `"max_unpaid":9`)

	b.jumpTo("#add-variant")
	b.fill("variants[0].variant", "XL", "variants[0].stock", "4")
	b.Press("#save-variants")
	b.awaitNotice("has 3 variants")
	b.Await(".variants li", markupSKU+" <i>tall7 left\nXL 4 left")
	b.jumpTo("nav a[href='#audit']")
	b.Await(".action", "max_qty 4 → 2")
	b.Await(".when", " CE")
}

// checkRevenue sells a cart, so that one of the two SKUs has only a reservation.
func checkRevenue(b *browser, node consoleNode) {
	ctx := waittest.Context(b.t)
	b.put(node, "/v1/skus/mug", `{"stock":9,"max_qty":3}`)
	b.put(node, "/v1/skus/tea", `{"stock":9}`)
	placed, err := node.client.PlaceOrder(ctx, "cart", client.NewOrder{User: "ada", Lines: []client.NewLine{
		{SKU: "mug", Qty: 3, Amount: new(int64(1000))}, {SKU: "tea", Amount: new(int64(1450))},
	}})
	b.Must(err)
	_, err = node.client.Confirm(ctx, placed.ID, client.Charge{PaymentID: "charge"})
	b.Must(err)
	_, err = node.client.Return(ctx, "return", placed.ID, client.ReturnUnits{SKU: "mug", Qty: 1})
	b.Must(err)
	b.sell(node.client, "mug", 2)
	b.Eval("location.hash = '#sale/tea'")
	b.Await("#revenue", "1,450")
	b.jumpTo("#currency")
	b.fill("code", "EUR")
	b.submitUntilDone("shown in EUR")
	b.Eval("location.hash = '#sale/mug'")
	b.Await(".revenue", "€6.67Sales €10.00 − returns €3.33Excludes 1 unit")
}

func checkLimitsView(b *browser, node consoleNode, axe string) {
	const path = "/v1/cluster/limits"
	b.jumpTo("nav a[href='#limits']")
	b.fill("enabled", "on", "reject_rps", "5000", "redirect_url", "javascript:alert(1)")
	var stored map[string]any
	b.Must(node.client.CallAdmin(waittest.Context(b.t), "GET", path, nil, &stored))
	for name := range stored {
		if name != "degradation" {
			b.wantInput(name)
		}
	}
	b.saveFails("redirect_url", "http or https URL")
	b.jumpTo(".field:has([name=redirect_url]) .was button")
	b.patchAsColleague(node, path, `{"reject_rps":7000,"burst":50}`)
	b.saveFails("reject_rps", "changed this to 7,000")
	b.jumpTo("#level-payments_only")
	b.fill("reason", "database incident")
	b.doubleClick("#submit")
	b.awaitNotice("Payments only")
	b.Await("#degraded", "Payments only")
	b.wantSent(`{"degradation":"payments_only","reason":"database incident"}`)
	b.CheckAccessible(axe, "Limits")
	b.jumpTo("#save")
	b.awaitNotice("The limits are saved")
	b.wantStored(node.client, path, `"enabled":true`, `"reject_rps":5000`, `"burst":50,`, `"payments_only"`)
	b.jumpTo("nav a[href='#skus']")
	b.Await(".error", "Cannot list the SKUs")
	b.Photograph("SKUs while degraded")
	b.jumpTo("#degraded")
	b.act("#level-none", "over", "Normal service")
}

func (b *browser) wantInput(name string) {
	b.t.Helper()
	if b.Eval("document.getElementsByName(%q).length", name) != "1" {
		b.t.Errorf("the form lacks %s", name)
	}
}

func checkReadOnlyForms(b *browser, node consoleNode) {
	// The key loses its role between the last poll and the save.
	b.Open(node.url + "#edit/mug")
	b.fill("max_qty", "8")
	b.Eval("(sessionStorage.setItem('key', %q), document.getElementById('save').click())", node.keys[access.RoleRead])
	b.Await(".save-bar .error", "role")
	b.wantStored(node.client, "/v1/skus/mug", `"max_qty":3`)
	b.Eval("location.hash = '#create'")
	b.Press("#submit")
	b.Await("main", "has the role admin")
	b.Photograph("Wrong role")
	for _, view := range []string{"#edit/" + url.PathEscape(markupSKU), "#limits"} {
		b.Open(node.url + view)
		b.Await("main", "Only a key with the role admin")
		if n := b.Eval("document.querySelectorAll(':is(header, main) :is(input, select, button):enabled').length"); n != "0" {
			b.t.Errorf("%s offers %s controls to a read key", view, n)
		}
	}
	b.Open(node.url + "#edit/typo")
	b.Await("main", "does not exist")
}

// checkNewSetting serves the same scripts with a table that has a further row.
func checkNewSetting(b *browser, node consoleNode) {
	table := slices.Clone(stock.SKUSettings())
	added := *table[slices.IndexFunc(table, (*stock.SKUSetting).IsDuration)]
	added.Name = "cool_down_ms"
	added.Label = ""
	added.Group = "Experiments"
	table = append(table, &added)
	target, err := url.Parse(node.url)
	b.Must(err)
	mux := http.NewServeMux()
	mux.Handle("/", httputil.NewSingleHostReverseProxy(target))
	mux.Handle(console.SettingsPath, console.SettingsFile(table))
	server := httptest.NewServer(mux)
	defer server.Close()

	b.Open(server.URL + "/#create")
	b.signIn(node.keys[access.RoleAdmin])
	b.Await(".group", "ExperimentsCool down")
	for _, s := range table {
		if !s.ShadowOnly {
			b.wantInput(s.Name)
		}
	}
	b.fill("sku", "cap", "stock", "1", added.Name, "3")
	b.jumpTo("#save")
	b.Await(".save-bar", "Not saved") // The node itself lacks the row.
	b.wantSent(`{"stock":1,"cool_down_ms":180000}`)
	b.jumpTo("#sign-out")
}

// The leader dies with the request, and then the response is lost too.
func checkSaveDuringFailover(b *browser) {
	f := fleettest.Start(b.t, fleettest.Options{})
	skus := f.CreateSKUs(1, 10)
	leader, _ := f.BusiestLeader(skus)
	serving := f.Nodes[(leader.Index+1)%len(f.Nodes)]
	sku, err := serving.Retrying.SKU(waittest.Context(b.t), skus[0])
	b.Must(err)
	b.Open("http://" + serving.Addrs[1] + "/#edit/" + sku.SKU)
	b.fill("max_unpaid", "7")
	b.Eval("(%s)(%q)", loseResponse, "if_id="+sku.ID)
	leader.Pause()
	b.jumpTo("#save")
	leader.Kill()
	b.Await("form:has([name=max_unpaid]:disabled) .save-bar", "The outcome is unknown")
	b.Until("a retry succeeds", func() bool {
		b.Eval("document.getElementById('save')?.click()")
		return b.Text("#save") == ""
	})
	b.awaitNotice("are saved")
	b.wantStored(serving.Retrying, "/v1/skus/"+sku.SKU, `"max_unpaid":7`)
}
