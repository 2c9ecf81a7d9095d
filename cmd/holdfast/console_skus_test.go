package main

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"holdfast/api/access"
	"holdfast/api/operator"
	"holdfast/client"
	"holdfast/internal/longtest"
	"holdfast/internal/waittest"
	"holdfast/monitor/explain"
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
	axe, b, node := axeSource(t), newBrowser(t), launchConsole(t)
	var items []client.SKUItem
	for i := range 30 {
		items = append(items, client.SKUItem{SKU: fmt.Sprintf("shoe-%02d", i), Stock: new(int64(10))})
	}
	_, err := node.client.UpsertSKUs(waittest.Context(t), items, false)
	b.must(err)
	b.preload(wrongClock)
	b.open(node.url + "#skus")
	b.signIn(node.keys[access.RoleAdmin])
	b.await("#range", "1 to 25, and more")
	b.eval("document.getElementById('next').focus()") // saves 75 presses of the Tab key
	b.press("#next")
	b.await("#range", "26 to 30 of 30")
	b.await("tbody tr:first-child", "shoe-25")
	b.typeInto("#prefix", "shoe-1")
	b.await("#range", "1 to 10 of 10")
	b.typeInto("#prefix", "x")
	b.await("main", "No name starts with “shoe-1x”")

	checkCreate(b, axe)
	checkCount(b, node, axe)
	checkOnlyShort(b)
	for _, role := range []access.Role{access.RoleView, access.RoleRead, access.RoleAdmin} {
		b.press("#sign-out")
		b.signIn(node.keys[role])
		b.await("tbody th", markupSKU)
		want := map[access.Role]string{access.RoleRead: "2 short", access.RoleAdmin: "Create SKU\n2 short\nCount\nDelete"}[role]
		if buttons := b.text("header button, tbody button"); buttons != want {
			t.Errorf("a %s key gets the buttons %q", role, buttons)
		}
	}
	checkDelete(b, node, axe)
	checkPools(b, node, axe)
}

func checkCreate(b *browser, axe string) {
	b.press("#create")
	b.typeInto("[name=sku]", "shoe-00")
	b.typeInto("[name=stock]", "20"+kb.Enter)
	b.await("dialog .error", "exists already")
	b.checkAccessible(axe, "Create SKU")
	b.eval("document.querySelector('[name=sku]').value = ''")
	b.typeInto("[name=sku]", markupSKU)
	b.typeInto("[name=public]", "")
	inBrowser(b, chromedp.KeyEvent(" "))
	b.submitUntilDone("with 20 units available")
	b.await("#range", "1 to 1 of 1")
	b.await("tbody th", markupSKU+"public")
}

// checkCount leaves a shortfall of 2.
func checkCount(b *browser, node consoleNode, axe string) {
	openCount := func(onHand string) {
		b.press(".count-sku")
		b.await("dialog[open] h2", "Count "+markupSKU)
		b.typeInto("[name=on_hand]", onHand)
	}
	b.sell(node.client, markupSKU, 4)
	openCount("30")
	b.await("output", "27 units available")
	b.sell(node.client, markupSKU, 4) // one unit is sold while the operator counts
	b.submitUntilDone("has 23 units available")

	openCount("50")
	_, err := node.client.AdjustSKU(waittest.Context(b.t), "key", markupSKU, 1, "found")
	b.must(err)
	b.press("#submit")
	b.await("dialog .error", "after this dialog opened")
	inBrowser(b, chromedp.KeyEvent(kb.Escape))

	openCount("4")
	b.submitUntilDone("has a shortfall of 2 units")
	b.await(".shortfall", "2 short")
	b.checkAccessible(axe, "SKUs")
	b.press(".shortfall")
	b.await("dialog[open] h2", "is 2 units short")
	if rows := strings.Count(b.text("dialog tbody tr"), "\n") + 1; rows != 2 {
		b.t.Errorf("the dialog lists %d holds", rows)
	}
	inBrowser(b, chromedp.KeyEvent(kb.Escape))
}

func checkOnlyShort(b *browser) {
	b.eval("location.hash = '#skus'")
	b.await("#range", "1 to 25, and more")
	b.typeInto("#only-short", "")
	inBrowser(b, chromedp.KeyEvent(" "))
	b.await("#range", "1 to 1 of 1")
	b.typeInto("#prefix", "eu/")
	b.await("tbody th", markupSKU)
}

func checkDelete(b *browser, node consoleNode, axe string) {
	b.press(".delete-sku")
	if focused := b.text("dialog :focus"); focused != "Cancel" {
		b.t.Errorf("a second Enter would press %q", focused)
	}
	b.press("#submit")
	b.await("dialog .error", "has unpaid orders")
	b.checkAccessible(axe, "Delete SKU")

	b.open(node.url + "#skus/shoe-29")
	b.await("#range", "1 to 1 of 1")
	b.eval("(%s)('?purge=true')", loseResponse)
	b.press(".delete-sku")
	b.typeInto("[name=purge]", "")
	inBrowser(b, chromedp.KeyEvent(" "))
	b.press("#submit")
	b.await("dialog .error", "The outcome is unknown")
	b.submitUntilDone("shoe-29 is deleted")
	b.await("main", "No name starts with")
}

// checkPools creates a seat, and follows its order from the pool's shortfall to the explanation.
func checkPools(b *browser, node consoleNode, axe string) {
	ctx := waittest.Context(b.t)
	b.press("#create")
	b.typeInto("[name=sku]", "seat")
	b.typeInto("[name=stock]", "1")
	b.typeInto("[name=pools]", "shoe-01, shoe-02")
	b.submitUntilDone("with 1 unit available")
	b.await("tbody .pools", "draws from shoe-01, shoe-02")
	b.checkAccessible(axe, "SKUs with pools")

	placed, err := node.client.PlaceOrder(ctx, "seat", client.NewOrder{SKU: "seat", User: "ada"})
	b.must(err)
	pool, err := node.client.SKU(ctx, "shoe-01")
	b.must(err)
	_, err = node.client.CountSKU(ctx, "shoe-01", client.Count{CountedAt: pool.CountedAt.Add(time.Millisecond)})
	b.must(err)
	b.until("both pools have the order's row", func() bool {
		x, err := operator.Explain(ctx, node.client, explain.Query{Order: placed.ID})
		return err == nil && len(x.Facts) == 3
	})
	b.open(node.url + "#skus/shoe-01")
	b.await(".shortfall", "1 short")
	b.press(".delete-sku")
	b.press("#submit")
	b.await("dialog .error", `a pool of "seat"`)
	inBrowser(b, chromedp.KeyEvent(kb.Escape))
	b.press(".shortfall")
	b.await("dialog tbody a", placed.ID)
	b.press("dialog tbody a")
	b.await(".summary", "holds 1 unit of seat")
	b.await(".timeline", "pool shoe-02")
}
