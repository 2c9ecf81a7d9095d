package main

import (
	"crypto/rand"
	"encoding/json"
	"fmt"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"
	"golang.org/x/sync/errgroup"

	"holdfast/api/access"
	"holdfast/api/operator"
	"holdfast/client"
	"holdfast/cmd/holdfast/fleettest"
	"holdfast/internal/longtest"
	"holdfast/internal/waittest"
)

const needsBrowser = "starts Chromium"

// consoleNode is a node with one API key for each role.
type consoleNode struct {
	url    string
	keys   map[access.Role]string
	client *client.Client // with the admin key
}

func launchConsole(t *testing.T) consoleNode {
	t.Helper()
	c := consoleNode{keys: make(map[access.Role]string)}
	var entries string
	for _, role := range []access.Role{access.RoleAdmin, access.RoleRead, access.RoleView, access.RoleOrder} {
		c.keys[role] = "hf_" + rand.Text()
		entry, err := access.Entry(access.Caller{Name: string(role) + "-key", Role: role}, c.keys[role])
		if err != nil {
			t.Fatal(err)
		}
		entries += entry + "\n"
	}
	file := filepath.Join(t.TempDir(), "keys.yaml")
	if err := os.WriteFile(file, []byte(entries), 0o600); err != nil {
		t.Fatal(err)
	}
	n := launch(t, t.TempDir(), "--api-keys", file)
	plain, err := client.New(client.Config{Addr: n.Ready.HTTP, AdminAddr: n.Ready.Admin, APIKey: c.keys[access.RoleAdmin]})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(plain.Close)
	c.url, c.client = "http://"+n.Ready.Admin+"/", plain.Retrying(client.RetryPolicy{})
	return c
}

func (b *browser) signIn(key string) {
	b.t.Helper()
	b.await("h1", "Sign in")
	b.eval("document.getElementById('key').value = ''")
	b.typeInto("#key", key+kb.Enter)
}

// act opens the dialog of an action, submits it with a reason, and waits for the notice.
func (b *browser) act(button, reason, notice string) {
	b.t.Helper()
	b.press(button)
	b.typeInto("[name=reason]", reason)
	b.submitUntilDone(notice)
}

// sell places n orders for new users and pays for every fourth.
func (b *browser) sell(c *client.Client, sku string, n int) {
	b.t.Helper()
	ctx := waittest.Context(b.t)
	var buyers errgroup.Group
	buyers.SetLimit(16)
	for i := range n {
		buyers.Go(func() error {
			user := rand.Text()
			placed, err := c.PlaceOrder(ctx, user, client.NewOrder{SKU: sku, User: user})
			if client.IsRefused(err) {
				return nil
			}
			if err == nil && i%4 == 0 {
				_, err = c.Confirm(ctx, placed.ID, user)
			}
			return err
		})
	}
	b.must(buyers.Wait())
}

// loseResponse lets the next request whose address has the suffix reach the node, and then drops
// its response.
const loseResponse = `(suffix) => {
	const send = fetch;
	window.fetch = async (path, options) => {
		const response = await send(path, options);
		if (!path.endsWith(suffix)) return response;
		window.fetch = send;
		throw new TypeError('connection lost');
	};
}`

// The page follows a sale to the figures of "sku get", and its actions reach the audit log.
func TestConsole(t *testing.T) {
	longtest.Skip(t, needsBrowser)
	b, node := newBrowser(t), launchConsole(t)
	node.url = belowPrefix(t, "/ops", node.url)
	b.open(node.url)
	b.signIn("hf_wrong")
	b.await(".error", "does not accept this key")
	b.signIn(node.keys[access.RoleAdmin])
	b.await("main", "No sale to show yet")

	_, err := node.client.CreateSKU(waittest.Context(t), client.SKUSpec{SKU: "sneaker", Stock: 1000, HoldTTLMS: 3_600_000, Hot: true})
	b.must(err)
	b.await("#equation", "stock 1,000 = available 1,000 + held 0 + sold 0")
	b.sell(node.client, "sneaker", 400)
	b.await("#equation", "available 600 + held 300 + sold 100")
	b.sell(node.client, "sneaker", 607)
	b.await("#state", "sold out for now")
	b.await(".refusal", "Sold out, holds may expire7")
	b.await(".area-label", "held")

	get := exec.Command(program(t), "sku", "get", "sneaker", "-o", "json", "--admin-addr", node.url, "--timeout", "1m")
	get.Env = append(os.Environ(), "HOLDFAST_API_KEY="+node.keys[access.RoleAdmin])
	out, err := get.Output()
	b.must(err)
	var sku client.SKU
	b.must(json.Unmarshal(out, &sku))
	b.await("#equation", fmt.Sprintf("stock 1,000 = available %d + held %d + sold %d", sku.Available, sku.Held, sku.Sold))

	b.act("#freeze", "bots in the queue", "sneaker is frozen")
	b.await("#state", "frozen")

	b.press("#adjust")
	b.typeInto("[name=delta]", "-1")
	b.typeInto("[name=reason]", "damaged"+kb.Enter)
	b.await("dialog .error", "Fewer units are available")
	inBrowser(b, chromedp.KeyEvent(kb.Escape))
	b.eval("(%s)('/adjustments')", loseResponse)
	b.press("#adjust")
	b.typeInto("[name=delta]", "50")
	b.typeInto("[name=reason]", "second pallet"+kb.Enter)
	b.awaitNotice("The stock of sneaker is now")
	sku, err = node.client.SKU(waittest.Context(t), "sneaker")
	if err != nil || sku.Stock != 1050 || !sku.Frozen {
		t.Errorf("after a freeze and a retried adjustment by 50: %+v, %v", sku, err)
	}

	b.open(node.url + "#audit") // The key survives a reload.
	b.await("tbody tr", "Freeze sneakerbots in the queue✓ doneadmin-key")
	b.press("#sign-out")
	checkRoles(b, node)
	b.press("#sign-out")
	b.signIn(node.keys[access.RoleRead])
	b.await("nav", "Explain")
	checkExplain(b, node)
}

// checkExplain needs a frozen SKU named sneaker.
func checkExplain(b *browser, node consoleNode) {
	if _, err := node.client.PlaceOrder(waittest.Context(b.t), "late", client.NewOrder{SKU: "sneaker", User: "ada"}); client.CodeOf(err) != "frozen" {
		b.t.Fatal(err)
	}
	b.open(node.url + "#explain/sku=sneaker&user=ada")
	b.await("#verdict", "Sales frozen")
	b.await(".summary", "ada sent 1 order")
	_, err := node.client.CreateSKU(waittest.Context(b.t), client.SKUSpec{SKU: "cap", Stock: 1, HoldTTLMS: 3_600_000})
	b.must(err)
	b.open(node.url + "#sale/cap")
	b.await("#equation", "stock 1 =")
	_, err = node.client.PlaceOrder(waittest.Context(b.t), "cart", client.NewOrder{SKU: "cap", User: "ada"})
	b.must(err)
	b.press("nav a[href='#cluster']") // The Sale view hides orders during an alert.
	b.await(".events", "ada: order held")
	b.press(".events a")
	b.await(".summary", "of ada holds 1 unit of cap")
}

// checkRoles starts on the sign-in page.
func checkRoles(b *browser, node consoleNode) {
	b.signIn(node.keys[access.RoleOrder])
	b.await(".error", "role")
	b.open(node.url + "#key=" + node.keys[access.RoleRead])
	b.await(".error", "must have the role view")
	if kept := b.eval("location.href + JSON.stringify(sessionStorage)"); strings.Contains(kept, "hf_") {
		b.t.Errorf("the page kept a rejected key: %s", kept)
	}
	b.open(node.url + "#key=" + node.keys[access.RoleView])
	b.await("#equation", "stock 1,050")
	if address, header := b.eval("location.href"), b.text("header"); address != node.url+"#sale" ||
		strings.Contains(header, "Adjust") || strings.Contains(header, "Audit") || strings.Contains(header, "Explain") {
		b.t.Errorf("a wall display at %s offers: %s", address, header)
	}
}

// Markup in a SKU's name or a reason stays text in every view and dialog.
func TestConsoleEscapesInput(t *testing.T) {
	longtest.Skip(t, needsBrowser)
	const name = `<img src=x onerror="fetch('//192.0.2.1/?a=%41#b')">`
	const reason = `<script src=//192.0.2.1/x></script>`
	b, n := newBrowser(t), launch(t, t.TempDir())
	c := clientOf(t, n)
	_, err := c.CreateSKU(waittest.Context(t), client.SKUSpec{SKU: name, Stock: 10, Hot: true})
	b.must(err)
	b.open("http://" + n.Ready.Admin + "/#sale/" + url.PathEscape(name))
	shows := func(selector, text string) {
		t.Helper()
		b.await(selector, text)
		if found := b.eval("document.querySelectorAll('body script, img:not(.brand img)').length"); found != "0" {
			t.Errorf("%s elements were injected near %s", found, selector)
		}
	}
	shows("h1", name)
	b.await("#equation", "stock 10")
	b.until("the dialog lists the SKU", func() bool { // A new SKU is listed after the next sample.
		inBrowser(b, chromedp.KeyEvent(kb.Escape))
		b.press("#choose")
		b.await("dialog[open]", "Choose a SKU")
		return strings.Contains(b.text("dialog a"), name)
	})
	shows("dialog a", name)
	inBrowser(b, chromedp.KeyEvent(kb.Escape))
	b.press("#freeze")
	shows("dialog h2", name)
	b.typeInto("[name=reason]", reason+kb.Enter)
	b.awaitNotice(name)
	b.await("#state", "frozen")
	b.press("nav a[href='#audit']")
	shows("tbody tr", "Freeze "+name+reason)
	if _, err := c.PlaceOrder(waittest.Context(t), "k", client.NewOrder{SKU: name, User: reason}); client.CodeOf(err) != "frozen" {
		t.Fatal(err)
	}
	b.press("nav a[href='#explain']")
	b.await("main", "Find out why")
	b.typeInto("[name=subject]", reason+kb.Enter)
	shows(".summary", reason+" sent 1 order")
	b.mu.Lock()
	defer b.mu.Unlock()
	if len(b.failed) > 0 {
		t.Errorf("failed requests: %q", b.failed)
	}
}

// axe-core accepts every view, and every action works with the keyboard alone.
func TestConsoleAccessibility(t *testing.T) {
	longtest.Skip(t, needsBrowser)
	axe, b := axeSource(t), newBrowser(t)
	b.open(launchConsole(t).url)
	b.signIn("hf_wrong")
	b.await(".error", "key")
	b.checkAccessible(axe, "sign-in")

	f := fleettest.Start(t, fleettest.Options{})
	sku, c := f.CreateSKUs(1, 20)[0], f.Nodes[0].Retrying
	b.open("http://" + f.Nodes[0].Addrs[1] + "/#sale/" + sku)
	b.await(".plot", "available")
	b.sell(c, sku, 22)
	b.await(".refusal", "Sold out")
	b.act("#freeze", "by keyboard", "is frozen")
	b.await("#state", "frozen")
	b.checkAccessible(axe, "Sale")
	b.act("#freeze", "by keyboard", "no longer frozen")
	b.press("#adjust")
	b.typeInto("[name=delta]", "5")
	b.checkAccessible(axe, "dialog")
	b.typeInto("[name=reason]", "by keyboard")
	b.submitUntilDone("is now 25")
	b.await("#equation", "stock 25")
	b.act("#end", "by keyboard", "has ended")
	b.await("#state", "ended")

	b.press("nav a[href='#cluster']")
	b.await(".facts", f.Nodes[0].Addrs[0])
	b.checkAccessible(axe, "Cluster")
	b.act("#transfer-1", "by keyboard", "leads shard 1")
	b.until("the dry run has steps", func() bool {
		for _, s := range f.Shards() {
			// Repeated if the plan is empty.
			_, _ = operator.Transfer(waittest.Context(t), c, s.ID, "n1")
		}
		inBrowser(b, chromedp.KeyEvent(kb.Escape))
		b.press("#rebalance")
		b.await("dialog[open]", "balance")
		return strings.Contains(b.text(".plan"), "shard")
	})
	b.submitUntilDone("rebalance has started")
	b.await(".change", "balance")

	b.press("nav a[href='#audit']")
	b.await("tbody tr", "delta 5by keyboard✓ done")
	b.checkAccessible(axe, "Audit log")

	// The sale has ended, so the order is refused.
	_, _ = c.PlaceOrder(waittest.Context(t), "late", client.NewOrder{SKU: sku, User: "ada"})
	f.Nodes[2].Kill()
	b.press("nav a[href='#explain']")
	b.await("main", "Find out why")
	b.typeInto("[name=subject]", "ada"+kb.Enter)
	b.await(".verdict", "The facts of n3 are missing")
	b.checkAccessible(axe, "Explain")
}

// submitUntilDone repeats an action, which can time out on a busy machine.
func (b *browser) submitUntilDone(notice string) {
	b.t.Helper()
	b.until("the action succeeds", func() bool {
		b.press("#submit")
		b.until("the node responds", func() bool { return b.text("dialog[open] #submit") != "Sending…" })
		return b.text("dialog[open]") == ""
	})
	b.awaitNotice(notice)
}

// virtualTime replaces the page's timers. They fire only in advance, until resume is called.
const virtualTime = `(() => {
	const real = { setTimeout, clearTimeout }, timers = new Map();
	let now = 0, last = 1e6;
	window.setTimeout = (run, ms) => (timers.set(++last, { run, at: now + ms }), last);
	window.clearTimeout = (id) => timers.delete(id) || real.clearTimeout.call(window, id);
	window.advance = (ms) => {
		const end = now + ms;
		for (;;) {
			const [id, timer] = [...timers].sort((a, b) => a[1].at - b[1].at)[0] ?? [];
			if (!timer || timer.at > end) break;
			now = timer.at;
			timers.delete(id);
			timer.run();
		}
		now = end;
	};
	window.resume = () => {
		window.setTimeout = real.setTimeout;
		for (const [id, timer] of timers) setTimeout(() => timers.delete(id) && timer.run(), timer.at - now);
	};
})()`

// The page reports a silent node within three seconds, links to the other nodes, and resumes.
func TestConsoleReconnects(t *testing.T) {
	longtest.Skip(t, needsBrowser)
	b, f := newBrowser(t), fleettest.Start(t, fleettest.Options{})
	sku, serving, other := f.CreateSKUs(1, 100)[0], f.Nodes[0], f.Nodes[1]
	b.preload(virtualTime)
	// A paused node is the harder case: the connection stays open, and only a timer can notice.
	for _, fault := range []struct{ begin, end func() }{{serving.Pause, serving.Resume}, {serving.Kill, func() {}}} {
		// Without timers, the page polls only once.
		b.until("the first poll shows the SKU", func() bool {
			b.open("http://" + serving.Addrs[1] + "/#sale/" + sku)
			b.until("the poll ends", func() bool { return b.text(".sale, #outage") != "" })
			return strings.Contains(b.text("#equation"), "available 100")
		})
		if outage := b.text("#outage"); outage != "" {
			t.Fatalf("before the failure: %s", outage)
		}
		fault.begin()
		b.eval("advance(3000)")
		if outage := b.text("#outage"); !strings.Contains(outage, "n1 is not responding") {
			t.Fatalf("three seconds after the failure: %q", outage)
		}
		fault.end()
	}
	links := b.eval("[...document.querySelectorAll('#outage a')].map((a) => a.href)")
	if want := fmt.Sprintf("http://%s/#sale/%s,http://%s/#sale/%[2]s", other.Addrs[1], sku, f.Nodes[2].Addrs[1]); links != want {
		t.Errorf("links %s, want %s", links, want)
	}
	b.eval("resume()")
	b.sell(other.Retrying, sku, 8)
	serving.Restart()
	b.await("#equation", "available 92 + held 6 + sold 2")
	b.until("the banner disappears", func() bool { return b.text("#outage") == "" })
}
