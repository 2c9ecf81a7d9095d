package e2e

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"holdfast/client"
	"holdfast/cmd/holdfast/demo"
	"holdfast/internal/testkit/browsertest"
	"holdfast/internal/testkit/longtest"
	"holdfast/internal/testkit/waittest"
)

// browserDemo is a demo that waits for a visitor to open the sale.
type browserDemo struct {
	shop, console string
	open          chan struct{}
	finished      chan *demo.Demo // receives after the verification; closed if the demo fails
}

// startBrowserDemo runs a demo and then serves until the test ends.
func startBrowserDemo(t *testing.T, cfg demo.Config) *browserDemo {
	t.Helper()
	d := &browserDemo{open: make(chan struct{}), finished: make(chan *demo.Demo, 1)}
	ready, stopped := make(chan struct{}), make(chan struct{})
	cfg.Program = program(t)
	cfg.Log = t.Output()
	cfg.Seed = 1
	cfg.Browser = &demo.Browser{Wait: time.Hour, Open: d.open, Ready: func(shop, console string) {
		d.shop, d.console = shop, console
		close(ready)
	}}
	go func() {
		defer close(stopped)
		defer close(d.finished)
		result, err := demo.Run(t.Context(), cfg)
		if err == nil {
			err = errors.Join(result.Serve(t.Context(), func() { d.finished <- result }), result.Close())
		}
		if err != nil && !errors.Is(t.Context().Err(), context.Canceled) {
			t.Error(err)
		}
	}()
	t.Cleanup(func() { <-stopped })
	waittest.Receive(t, "the demo's pages", ready)
	return d
}

// A visitor kills the leader, buys, cancels, waits for a released unit and pays. The demo's
// verification includes those orders.
func TestDemoInTheBrowser(t *testing.T) {
	longtest.Skip(t, needsBrowser)
	axe, b := browsertest.AxeSource(t), newBrowser(t)
	d := startBrowserDemo(t, demo.Config{Nodes: 3, Units: 60, Buyers: 600, Callers: 16, HoldTTL: 2 * time.Second})
	admin, err := client.New(client.Config{AdminAddr: d.console})
	b.Must(err)
	defer admin.Close()
	update := func(patch client.SKUPatch) {
		_, err := admin.Retrying(client.RetryPolicy{}).UpdateSKU(waittest.Context(t), "sneaker", patch)
		b.Must(err)
	}
	b.Open(d.shop)
	b.Await("#offer", "The sale opens in")
	b.Press("#kill")
	b.Await("#failover", "took over")

	// The visitor gets a head start and a long hold, so the machine's speed does not matter.
	update(client.SKUPatch{ClearOpensAt: true, HoldTTLMS: new(time.Hour.Milliseconds())})
	b.Press("#buy")
	b.Await(".calls", "POST /v1/orders201 held")
	b.CheckAccessible(axe, "shop")
	b.Press("#cancel")
	b.Await("#offer", "Order cancelled")
	b.pickNextSize()
	b.Press("#buy")
	b.Await("#offer", "in size 43")

	// While that hold lasts, the sale cannot end. A second visitor is refused and retries.
	update(client.SKUPatch{HoldTTLMS: new(int64(2000))})
	first := b.Eval("sessionStorage.getItem('visitor')")
	b.Eval("sessionStorage.clear()")
	close(d.open)
	b.Await(".counters", "Sold59")
	b.Preload(virtualTime)
	b.Open(d.shop)
	b.Until("the shop appears", func() bool { return b.Eval("(advance(500), !!document.getElementById('buy'))") == "true" })
	b.Until("the sizes appear", func() bool { return b.Eval("(advance(500), !!document.querySelector('[name=size]'))") == "true" })
	b.pickNextSize()
	b.Press("#buy")
	b.Await("#offer", "This page retries then")
	b.Eval("advance(%d)", time.Hour.Milliseconds())
	b.Until("the page retries", func() bool { return strings.Count(b.Text(".calls"), "409 sold_out_pending") >= 2 })

	b.Eval("sessionStorage.setItem('visitor', %q)", first)
	b.Open(d.shop)
	b.Eval("resume()")
	b.Press("#pay")
	b.Await("#offer", "The pair is yours")
	if result := waittest.Receive(t, "the verification", d.finished); result == nil || !result.Pass {
		t.Fatalf("%+v", result)
	}
	b.Await("#verdict", "Nothing oversold")
}

func (b *browser) pickNextSize() {
	b.TypeInto("[name=size]:checked", "")
	browsertest.Run(b.Browser, chromedp.KeyEvent(kb.ArrowRight))
}
