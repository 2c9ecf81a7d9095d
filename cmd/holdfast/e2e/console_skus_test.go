package e2e

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"holdfast/api/access"
	"holdfast/api/monitor/explain"
	"holdfast/api/operator"
	"holdfast/client"
	"holdfast/internal/testkit/browsertest"
	"holdfast/internal/testkit/longtest"
	"holdfast/internal/testkit/waittest"
)

// wrongClock puts the browser's clock a day ahead.
const wrongClock = `window.Date = class extends Date {
	constructor(...time) { super(...(time.length ? time : [Date.now()])); }
	static now() { return super.now() + 86400000; }
}`

// markupSKU needs escaping in a path, a query and HTML.
const markupSKU = "eu/<b>cap</b> & 50%+#?"

// The SKUs view works with the keyboard alone and with a wrong clock, and axe-core accepts it.
func TestConsoleSKUs(t *testing.T) {
	longtest.Skip(t, needsBrowser)
	axe := browsertest.AxeSource(t)
	b := newBrowser(t)
	node := launchConsole(t)
	var items []client.SKUItem
	for i := range 30 {
		items = append(items, client.SKUItem{SKU: fmt.Sprintf("shoe-%02d", i), Stock: new(int64(10))})
	}
	_, err := node.client.UpsertSKUs(waittest.Context(t), items, false)
	b.Must(err)
	b.Preload(wrongClock)
	b.Open(node.url + "#skus")
	b.signIn(node.keys[access.RoleAdmin])
	b.Await("#range", "1 to 25, and more")
	b.Eval("document.getElementById('next').focus()") // saves 75 presses of the Tab key
	b.Press("#next")
	b.Await("#range", "26 to 30 of 30")
	b.Await("tbody tr:first-child", "shoe-25")
	b.TypeInto("#prefix", "shoe-1")
	b.Await("#range", "1 to 10 of 10")
	b.TypeInto("#prefix", "x")
	b.Await("main", "No name starts with “shoe-1x”")

	checkCreate(b, node)
	checkCount(b, node, axe)
	checkOnlyShort(b)
	for _, role := range []access.Role{access.RoleView, access.RoleRead, access.RoleAdmin} {
		b.Press("#sign-out")
		b.signIn(node.keys[role])
		b.Await("tbody th", markupSKU)
		want := map[access.Role]string{access.RoleRead: "2 short", access.RoleAdmin: "Create SKU\n2 short\nEdit\nCount\nDelete"}[role]
		if buttons := b.Text("header button, tbody button"); buttons != want {
			t.Errorf("a %s key gets the buttons %q", role, buttons)
		}
	}
	checkDelete(b, node, axe)
	checkCart(b, node)
	checkVariantPanel(b, node, axe)
	checkVariantActions(b, node, axe)
}

func checkCreate(b *browser, node consoleNode) {
	b.Press("#create")
	b.TypeInto("[name=sku]", "shoe-00")
	b.TypeInto("[name=stock]", "20")
	b.jumpTo("#save")
	b.Await("#field-sku-error", "exists already")
	b.fill("sku", markupSKU)
	b.TypeInto("[name=public]", "")
	browsertest.Run(b.Browser, chromedp.KeyEvent(" "))
	b.Press("#save")
	b.awaitNotice("with 20 units available")
	b.Open(node.url + "#skus/eu")
	b.Await("tbody th", markupSKU+"public")
}

// checkCount leaves a shortfall of 2.
func checkCount(b *browser, node consoleNode, axe string) {
	openCount := func(onHand string) {
		b.Press(".count-sku")
		b.Await("dialog[open] h2", "Count "+markupSKU)
		b.TypeInto("[name=on_hand]", onHand)
	}
	b.sell(node.client, markupSKU, 4)
	openCount("30")
	b.Await("output", "27 units available")
	b.sell(node.client, markupSKU, 4) // one unit is sold while the operator counts
	b.submitUntilDone("has 23 units available")

	openCount("50")
	_, err := node.client.AdjustSKU(waittest.Context(b.t), "key", markupSKU, 1, "found")
	b.Must(err)
	b.Press("#submit")
	b.Await("dialog .error", "after this dialog opened")
	browsertest.Run(b.Browser, chromedp.KeyEvent(kb.Escape))

	openCount("4")
	b.submitUntilDone("has a shortfall of 2 units")
	b.Await(".shortfall", "2 short")
	b.CheckAccessible(axe, "SKUs")
	b.Press(".shortfall")
	b.Await("dialog[open] h2", "is 2 units short")
	if rows := strings.Count(b.Text("dialog tbody tr"), "\n") + 1; rows != 2 {
		b.t.Errorf("the dialog lists %d holds", rows)
	}
	browsertest.Run(b.Browser, chromedp.KeyEvent(kb.Escape))
}

func checkOnlyShort(b *browser) {
	b.Eval("location.hash = '#skus'")
	b.Await("#range", "1 to 25, and more")
	b.TypeInto("#only-short", "")
	browsertest.Run(b.Browser, chromedp.KeyEvent(" "))
	b.Await("#range", "1 to 1 of 1")
	b.TypeInto("#prefix", "eu/")
	b.Until("the address keeps the search", func() bool { return b.Eval("location.hash") == "#skus/eu%2F" })
	b.Await("tbody th", markupSKU)
}

func checkDelete(b *browser, node consoleNode, axe string) {
	b.Press(".delete-sku")
	if focused := b.Text("dialog :focus"); focused != "Cancel" {
		b.t.Errorf("a second Enter would press %q", focused)
	}
	b.Press("#submit")
	b.Await("dialog .error", "has unpaid orders")
	b.CheckAccessible(axe, "Delete SKU")

	b.Open(node.url + "#skus/shoe-29")
	b.Await("#range", "1 to 1 of 1")
	b.Eval("(%s)('&purge=true')", loseResponse)
	b.Press(".delete-sku")
	b.TypeInto("[name=purge]", "")
	browsertest.Run(b.Browser, chromedp.KeyEvent(" "))
	b.Press("#submit")
	b.Await("dialog .error", "The outcome is unknown")
	b.submitUntilDone("shoe-29 is deleted")
	b.Await("main", "No name starts with")
}

// checkCart creates a seat, and follows its order from a line's shortfall to the explanation.
func checkCart(b *browser, node consoleNode) {
	ctx := waittest.Context(b.t)
	b.Press("#create")
	b.TypeInto("[name=sku]", "seat")
	b.TypeInto("[name=stock]", "1")
	b.jumpTo("#save")
	b.awaitNotice("with 1 unit available")

	placed, err := node.client.PlaceOrder(ctx, "seat", client.NewOrder{Lines: []client.NewLine{{SKU: "seat"}, {SKU: "shoe-01"}, {SKU: "shoe-02"}}, User: "ada"})
	b.Must(err)
	shoe, err := node.client.SKU(ctx, "shoe-01")
	b.Must(err)
	_, err = node.client.CountSKU(ctx, "shoe-01", client.Count{CountedAt: shoe.CountedAt.Add(time.Millisecond)})
	b.Must(err)
	b.Until("the order's event is readable", func() bool {
		x, err := operator.Explain(ctx, node.client, explain.Query{Order: placed.ID})
		return err == nil && len(x.Facts) == 1
	})
	b.Open(node.url + "#skus/shoe-01")
	b.Await(".shortfall", "1 short")
	b.Press(".shortfall")
	b.Await("dialog tbody a", placed.ID)
	b.Press("dialog tbody a")
	b.Await(".timeline", "Held1 ")
	b.Await(".timeline", "shoe-02")
}

// checkVariantPanel has more seats than the API's largest page.
func checkVariantPanel(b *browser, node consoleNode, axe string) {
	ctx := waittest.Context(b.t)
	var seats []client.NewVariant
	for i := range 1020 {
		seats = append(seats, client.NewVariant{Variant: fmt.Sprint("S", i+1), Group: "stalls", Stock: 1})
	}
	seats[1010] = client.NewVariant{Variant: markupSKU, Group: "box", Stock: 1}
	_, err := node.client.CreateSKU(ctx, client.SKUSpec{SKU: "gig", Variants: seats[:1]})
	b.Must(err)
	_, err = node.client.AddVariants(ctx, "gig", seats)
	b.Must(err)
	b.Open(node.url + "#sale/gig")
	b.Await("#variant-status", "1 to 16 of 1,020")
	b.Press("#variants-next")
	b.Await(".variants li:first-child", "S17 stalls1 left")
	b.TypeInto("#find-variant", "bo"+kb.Enter)
	b.Await("#variant-status", "no variant “bo”")
	b.TypeInto("#find-variant", "x"+kb.Enter)
	b.Await("#variant-status", "1,011 to 1,020")
	_, err = node.client.PlaceOrder(ctx, "box", client.NewOrder{SKU: "gig", Variant: markupSKU, Ref: "adult", User: "ada"})
	b.Must(err)
	b.Await(".variants li:first-child", markupSKU+" box1 held")
	b.CheckAccessible(axe, "Sale with variants")
	b.Press("#variants-back")
	b.Await("#variant-status", "17 to 32")
}

func checkVariantActions(b *browser, node consoleNode, axe string) {
	const box = "gig (" + markupSKU + ")"
	b.Press("#adjust")
	b.TypeInto("[name=variant]", "S2")
	b.TypeInto("[name=delta]", "2")
	b.TypeInto("[name=reason]", "a bench")
	b.submitUntilDone("gig (S2) is now 3")

	b.Open(node.url + "#skus/gig")
	b.Await("tbody th", "1,020 variants")
	b.Press(".count-sku")
	b.TypeInto("[name=variant]", markupSKU+kb.Enter)
	b.Await("dialog[open] h2", "Count "+box)
	b.TypeInto("[name=on_hand]", "0")
	b.submitUntilDone(box + " has a shortfall of 1 unit")
	b.Await(".shortfall", "1 short")
	b.Press(".shortfall")
	b.Await("dialog tbody th", markupSKU)
	b.CheckAccessible(axe, "Variants with a shortfall")
	b.Press("dialog .shortfall")
	b.Await("dialog[open] h2", box+" is 1 unit short")
	b.Press("dialog tbody a")
	b.Await(".timeline", "1 × "+box+" “adult”")
}
