package e2e

import (
	"encoding/csv"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"holdfast/api/access"
	"holdfast/client"
	"holdfast/cmd/holdfast/fleettest"
	"holdfast/internal/testkit/browsertest"
	"holdfast/internal/testkit/longtest"
	"holdfast/internal/testkit/waittest"
)

// helpDesk is a browser, and the client of the shop whose orders it works on.
type helpDesk struct {
	*browser
	shop *client.Client
	axe  string
}

// buy places an order, and reports each payment with the order's total.
func (d helpDesk) buy(o client.NewOrder, payments ...string) string {
	d.t.Helper()
	ctx := waittest.Context(d.t)
	placed, err := d.shop.PlaceOrder(ctx, fmt.Sprintf("%.100x", o.User), o)
	d.Must(err)
	for _, id := range payments {
		_, err = d.shop.ReportPayment(ctx, placed.ID, client.Charge{PaymentID: id, Amount: placed.Total})
		d.Must(err)
	}
	return placed.ID
}

func (d helpDesk) order(id string) client.Order {
	d.t.Helper()
	o, err := d.shop.Order(waittest.Context(d.t), id)
	d.Must(err)
	return o
}

// searchOrders types into the search box, and into the filter for a SKU.
func (b *browser) searchOrders(text, sku string) {
	b.t.Helper()
	b.Eval("location.hash = '#orders'")
	b.Until("the search box is empty", func() bool { return b.Eval("document.querySelector('[name=q]')?.value") == "" })
	b.TypeInto("[name=q]", text)
	b.TypeInto("[name=sku]", sku+kb.Enter)
}

// open searches for a text, and opens the only order that has it as the given kind of identifier.
func (d helpDesk) open(text, kind, id string) {
	d.t.Helper()
	d.searchOrders(text, "")
	d.Await("tbody", id+"found by "+kind)
	d.Await("#range", "1–1 of 1")
	d.Press("tbody a")
	d.Await(".timeline", "Held")
}

// export returns the rows of the file that the button Export CSV downloads.
func (d helpDesk) export() [][]string {
	d.t.Helper()
	d.Eval(`(window.saved = null, URL.createObjectURL = (file) => (saved = file, ''), HTMLAnchorElement.prototype.click = () => {})`)
	d.doubleClick("#export")
	d.Until("the file is saved", func() bool { return d.Eval("saved") != "null" })
	rows, err := csv.NewReader(strings.NewReader(d.Eval("saved.text()"))).ReadAll()
	d.Must(err)
	return rows
}

// loseResponses sends the requests whose address contains part, and drops their responses until
// restore is called.
func (d helpDesk) loseResponses(part string) (restore func()) {
	d.Eval(`(window.send = fetch, window.fetch = (path, options) => send(path, options)
		.then((response) => (path.includes(%q) ? Promise.reject(new TypeError('connection lost')) : response)))`, part)
	return func() { d.Eval("window.fetch = send") }
}

const hostileName = `=1+1;@a,"<img src=x onerror=alert(1)>&#%41/`

// A support key does each of its tasks on the orders of another key.
func TestConsoleOrders(t *testing.T) {
	longtest.Skip(t, needsBrowser)
	t.Parallel()
	node := launchConsole(t)
	d := helpDesk{newBrowser(t), node.client, browsertest.AxeSource(t)}
	d.Open(node.url + "#orders")
	d.signIn(node.keys[access.RoleSupport])
	d.Await("main", "There are no orders yet")
	d.Photograph("Orders empty")
	for _, sku := range []string{"cap", "lamp", "sneaker", hostileName} {
		_, err := d.shop.CreateSKU(waittest.Context(t), client.SKUSpec{SKU: sku, Stock: 200, MaxQty: 3, HoldTTLMS: 3_600_000})
		d.Must(err)
	}
	cart := d.buy(client.NewOrder{User: "ada", ClientRef: "basket 7", Lines: []client.NewLine{
		{SKU: "cap", Amount: new(int64(1500))}, {SKU: "lamp", Qty: 3, Amount: new(int64(1000))}, {SKU: "sneaker", Amount: new(int64(9900))},
	}}, "pay-1", "pay-2")
	d.checkHostileNames()
	d.checkDoubleCharge(cart)
	d.checkReturn(cart)
	d.checkUnpaidOrder()
	d.checkList()
	d.checkFailedReads(cart)
	d.checkOldOrder(cart)

	d.Eval("sessionStorage.setItem('key', %q)", node.keys[access.RoleRead])
	d.Await("nav", "Audit log")
	d.Press("nav a[href='#audit']")
	for _, entry := range []string{"Mark a refund of order " + cart, "Return units of order " + cart, "too dim✓ donesupport-key", "slow bank✓", "called us✓"} {
		d.Await("tbody", entry)
	}
	d.Eval("sessionStorage.setItem('key', %q)", node.keys[access.RoleSupport])
	d.Await("main", "This key cannot open this view")
	d.checkWrongRoles(node, cart)
}

func (d helpDesk) checkHostileNames() {
	user := hostileName + strings.Repeat("W", 200)
	id := d.buy(client.NewOrder{SKU: hostileName, User: user, ClientRef: " -2"}, "first", "+"+hostileName)
	shows := func(selector string) {
		d.Await(selector, hostileName)
		d.Emulate(390, 844, 1, "light")
		if d.Eval("document.querySelector('img:not(.brand img)') || document.documentElement.scrollWidth > innerWidth") != "false" {
			d.t.Errorf("%s has injected markup, or is wider than a phone", selector)
		}
	}
	d.open(hostileName, "SKU", id)
	shows(".timeline")
	d.Press(".about a")
	d.Await("#range", "1–1 of 1")
	shows("tbody")
	if row := d.export()[1]; !strings.HasPrefix(row[4], `'=1+1;'@a,"<img`) || row[5] != "' -2" {
		d.t.Errorf("a spreadsheet would run a cell of %q", row)
	}
	d.Press("nav a[href='#refunds']")
	d.Await("h2", "2 payments to pay back")
	d.CheckAccessible(d.axe, "Refunds")
	if rows := d.export(); len(rows) != 3 || !slices.Equal(rows[1][:3], []string{"pay-2", "12400", "duplicate"}) {
		d.t.Errorf("exported refunds: %q", rows)
	}
	d.begin("#refund-1")
	shows("dialog h2")
	d.submitUntilDone("marked as refunded")
	d.Await("h2", "1 payment to pay back")
}

// begin opens the dialog of an action.
func (d helpDesk) begin(button string) {
	d.t.Helper()
	d.Press(button)
	d.Await("dialog[open]", "Holdfast moves no money.")
}

// The buyer was charged twice, and has only the ID of either payment.
func (d helpDesk) checkDoubleCharge(id string) {
	d.open("pay-1", "payment ID", id)
	d.open(" pay-2 ", "payment ID", id)
	d.Await(".due tbody", "pay-212,400in minor units, such as centsCharged twice")
	d.CheckAccessible(d.axe, "Order")
	d.begin("#refund-0")
	d.submitUntilDone("pay-2 is marked as refunded")
	d.Await(".timeline", "Refunded")
	d.Press("nav a[href='#refunds']")
	d.Await("main", "No refund is due")
	d.Photograph("Refunds empty")
}

// The buyer returns one of three lamps, and later a broken one.
func (d helpDesk) checkReturn(id string) {
	d.open("basket 7", "reference", id)
	d.begin("#return-1")
	d.Await("#debt", "Pay back 333 ")
	d.TypeInto("[name=reason]", "too dim")
	d.CheckAccessible(d.axe, "Return")
	d.doubleClick("#submit")
	d.Await("#result", "Returned 1 × lamp. Pay back 333 ")
	d.Await(".timeline", "1 × lamp · pay back 333")
	d.begin("#return-1")
	d.Eval("document.querySelector('[name=restock]').click()")
	d.submitUntilDone("Returned")
	d.Await(".money", "Value of returns666")
	d.Until("one lamp is on sale again, and one has left the stock", func() bool {
		lamp, err := d.shop.SKU(waittest.Context(d.t), "lamp")
		return err == nil && lamp.Stock == 199 && lamp.Sold == 1
	})
}

func (d helpDesk) checkUnpaidOrder() {
	id := d.buy(client.NewOrder{SKU: "cap", User: "bob"})
	deadline := d.order(id).ExpiresAt.Add(10 * time.Minute)
	d.open(strings.ToUpper(id), "order ID", id)
	d.begin("#extend")
	d.TypeInto("[name=reason]", "slow bank")
	d.doubleClick("#submit")
	d.Await(".timeline", "Changed")
	d.begin("#extend")
	d.fill("minutes", "20000")
	d.Press("#submit")
	d.Await("dialog .error", "you can add at most 10,070 min")
	d.Photograph("Extend refused")
	browsertest.Run(d.Browser, chromedp.KeyEvent(kb.Escape))
	d.begin("#cancel")
	d.TypeInto("[name=reason]", "called us")
	d.submitUntilDone("is cancelled")
	d.Await("#state", "cancelled")
	if o := d.order(id); !o.ExpiresAt.Equal(deadline) {
		d.t.Errorf("the deadline is %v, want %v", o.ExpiresAt, deadline)
	}
}

// The list has more orders than one response of the API.
func (d helpDesk) checkList() {
	d.searchOrders("", "")
	d.Await("#range", "1–3 of 3")
	d.CheckAccessible(d.axe, "Orders")
	d.sell(d.shop, "sneaker", 120)
	d.searchOrders("", "sneaker")
	d.Await("#range", "1–25 of at least")
	if rows := d.export(); len(rows) != 1+121 {
		d.t.Errorf("the file has %d rows", len(rows))
	}
	d.Eval("((s) => (s.value = 'confirmed', s.dispatchEvent(new Event('change'))))(document.querySelector('[name=state]'))")
	d.Await("#range", "1–25 of 31")
	d.Open(d.Eval("location.href"))
	d.Await("#range", "1–25 of 31")
	d.doubleClick("#next")
	d.Await("#range", "26–31 of 31")
	d.Await("tbody", "basket 7")
}

func (d helpDesk) checkFailedReads(id string) {
	restore := d.loseResponses("v1/orders")
	d.Eval("location.hash = '#order/%s'", id)
	d.Await("main", "The order cannot be read")
	d.Photograph("Order in error")
	d.searchOrders("ada", "")
	d.Await("main", "The list is incomplete")
	d.Photograph("Orders in error")
	restore()
	d.Press("#again")
	d.Await("tbody", id+"found by user")
	d.Eval("location.hash = '#order/%s9'", id)
	d.Await("main", "No order has this ID")
	d.Photograph("Order missing")
	restore = d.loseResponses("v1/refunds")
	d.Press("nav a[href='#refunds']")
	d.Await("main", "The list is incomplete")
	d.Photograph("Refunds in error")
	restore()
}

// hideMemory responds as if all orders had been evicted, which takes too long for this test.
const hideMemory = `(send) => window.fetch = async (path, options) => {
	if (path.startsWith('v1/orders/')) return Response.json({ code: 'order_not_found' }, { status: 404 });
	if (path.includes('source=memory')) return Response.json({ orders: [], older_in_database: true });
	return send(path.replace('?id=', '?source=database&id='), options);
}`

func (d helpDesk) checkOldOrder(id string) {
	d.Eval("(%s)(fetch)", hideMemory)
	d.Until("the order is in the database", func() bool {
		d.searchOrders("pay-1", "")
		d.Until("the search ends", func() bool { return d.Text(".placeholder") != "Searching…" })
		return strings.Contains(d.Text("tbody"), id+"found by payment ID")
	})
	d.Await("main", "from the database")
	d.Press("tbody a")
	d.Await("main", "can no longer be changed")
	if buttons := d.Text(".lines button"); buttons != "" {
		d.t.Errorf("an old order has the buttons %q", buttons)
	}
}

func (d helpDesk) checkWrongRoles(node consoleNode, id string) {
	d.Open(node.url + "#order/" + id)
	d.begin("#return-0")
	d.Eval("sessionStorage.setItem('key', %q)", node.keys[access.RoleRead])
	d.Press("#submit")
	d.Await("dialog .error", "needs a key with the support role")
	d.Await(".lines", "sign in with a support key")
	if buttons := d.Text("main button, .actions button"); buttons != "" {
		d.t.Errorf("a read key gets the buttons %q", buttons)
	}
	d.Eval("sessionStorage.setItem('key', %q)", node.keys[access.RoleView])
	d.Await("main", "This key cannot open this view")
}

// A return whose responses are lost is called unknown. Its retry meets the death of the leader, and
// the order still has one returned unit.
func TestConsoleReturnSurvivesAFailover(t *testing.T) {
	longtest.Skip(t, needsBrowser)
	t.Parallel()
	b := newBrowser(t)
	f := fleettest.Start(t, fleettest.Options{Shards: 1})
	_, err := f.Nodes[0].Retrying.CreateSKU(waittest.Context(t), client.SKUSpec{SKU: "lamp", Stock: 3, MaxQty: 3})
	b.Must(err)
	leader, _ := f.BusiestLeader([]string{"lamp"})
	serving := f.Nodes[(slices.Index(f.Nodes, leader)+1)%len(f.Nodes)]
	d := helpDesk{browser: b, shop: serving.Retrying}
	id := d.buy(client.NewOrder{SKU: "lamp", User: "ada", Qty: 3, Amount: new(int64(900))}, "pay-1")
	d.Open("http://" + serving.Addrs[1] + "/#order/" + id)
	d.begin("#return-0")
	restore := d.loseResponses("v1/orders")
	d.Press("#submit")
	d.Await("dialog .error", "The outcome is unknown")
	browsertest.Run(d.Browser, chromedp.KeyEvent(kb.Escape))
	d.begin("#return-0")
	d.Await("dialog[open] #submit", "Retry")
	leader.Pause()
	restore()
	d.Press("#submit")
	leader.Kill()
	d.Until("the return succeeds", func() bool {
		d.Eval("document.querySelector('dialog[open] #submit')?.click()")
		return strings.Contains(d.Text("#result"), "Pay back 300 ")
	})
	if o := d.order(id); o.ReturnedQty != 1 {
		t.Errorf("%d units were returned", o.ReturnedQty)
	}
}
