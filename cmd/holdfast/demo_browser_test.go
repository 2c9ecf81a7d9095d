package main

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"holdfast/client"
	"holdfast/cmd/holdfast/demo"
	"holdfast/internal/longtest"
	"holdfast/internal/waittest"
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
	cfg.Program, cfg.Log, cfg.Seed = program(t), t.Output(), 1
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
	axe, b := axeSource(t), newBrowser(t)
	d := startBrowserDemo(t, demo.Config{Nodes: 3, Units: 60, Buyers: 600, Callers: 16, HoldTTL: 2 * time.Second})
	admin, err := client.New(client.Config{AdminAddr: d.console})
	b.must(err)
	defer admin.Close()
	update := func(patch client.SKUPatch) {
		_, err := admin.Retrying(client.RetryPolicy{}).UpdateSKU(waittest.Context(t), "sneaker", patch)
		b.must(err)
	}
	b.open(d.shop)
	b.await("#offer", "The sale opens in")
	b.press("#kill")
	b.await("#failover", "took over")

	// The visitor gets a head start and a long hold, so the machine's speed does not matter.
	update(client.SKUPatch{ClearOpensAt: true, HoldTTLMS: new(time.Hour.Milliseconds())})
	b.press("#buy")
	b.await(".calls", "POST /v1/orders201 held")
	b.checkAccessible(axe, "shop")
	b.press("#cancel")
	b.await("#offer", "Order cancelled")
	b.press("#buy")
	b.await("#offer", "Held for you")

	// While that hold lasts, the sale cannot end. A second visitor is refused and retries.
	update(client.SKUPatch{HoldTTLMS: new(int64(2000))})
	first := b.eval("sessionStorage.getItem('visitor')")
	b.eval("sessionStorage.clear()")
	close(d.open)
	b.await(".counters", "Sold59")
	b.preload(virtualTime)
	b.open(d.shop)
	b.until("the shop appears", func() bool { return b.eval("(advance(500), !!document.getElementById('buy'))") == "true" })
	b.press("#buy")
	b.await("#offer", "This page retries then")
	b.eval("advance(%d)", time.Hour.Milliseconds())
	b.until("the page retries", func() bool { return strings.Count(b.text(".calls"), "409 sold_out_pending") >= 2 })

	b.eval("sessionStorage.setItem('visitor', %q)", first)
	b.open(d.shop)
	b.eval("resume()")
	b.press("#pay")
	b.await("#offer", "The pair is yours")
	if result := waittest.Receive(t, "the verification", d.finished); result == nil || !result.Pass {
		t.Fatalf("%+v", result)
	}
	b.await("#verdict", "Nothing oversold")
}
