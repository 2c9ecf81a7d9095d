package e2e

import (
	"context"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/chromedp/chromedp"

	"holdfast/bench/load"
	"holdfast/client"
	"holdfast/cmd/holdfast/fleettest"
	"holdfast/internal/testkit/browsertest"
	"holdfast/internal/testkit/waittest"
)

var screenshots = flag.Bool("screenshots", false, "write the console's screenshots to docs/images")

// The screenshots in the docs show a sale of 100,000 units after the loss of its leader.
func TestConsoleScreenshots(t *testing.T) {
	if !*screenshots {
		t.Skip("skipped: needs -screenshots")
	}
	b, f := newBrowser(t), fleettest.Start(t, fleettest.Options{})
	leader, _ := f.BusiestLeader([]string{"sneaker"})
	serving := f.Nodes[(leader.Index+1)%len(f.Nodes)]
	opensAt := time.Now().Add(8 * time.Second).Truncate(time.Second)
	_, err := serving.Retrying.CreateSKU(waittest.Context(t),
		client.SKUSpec{SKU: "sneaker", Stock: 100_000, HoldTTLMS: 60_000, LimitPerUser: 1, OpensAt: &opensAt, Hot: true})
	b.Must(err)
	b.Open("http://" + serving.Addrs[1])
	b.Eval("localStorage.setItem('currency', 'EUR')")
	ctx, stop := context.WithCancel(t.Context())
	var buyers sync.WaitGroup
	defer buyers.Wait()
	defer stop()
	buyers.Go(func() { rush(ctx, serving.Retrying, opensAt.Add(-2*time.Second), &buyers) })

	availableBelow := func(units int) {
		b.Until(fmt.Sprint("fewer than ", units, " units are available"), func() bool {
			available, err := strconv.Atoi(strings.ReplaceAll(b.Text("#available"), ",", ""))
			return err == nil && available < units
		})
	}
	availableBelow(65_000)
	leader.Kill()
	b.Await(".marker", "elected")
	b.Await(".events", "unreachable")
	leader.Restart()
	b.Await(".events", "rejoined")
	availableBelow(24_000)
	// The page stops polling, so all pictures show the same second.
	b.Eval("(window.fetch = () => new Promise(() => {}), window.setTimeout = () => {})")
	stop()
	for _, s := range []struct {
		name, scheme  string
		width, height int64
		scale         float64
	}{{"dark", "dark", 1600, 900, 1.5}, {"light", "light", 1600, 900, 1.5}, {"phone", "dark", 390, 1180, 2}} {
		b.Emulate(s.width, s.height, s.scale, s.scheme)
		if b.Eval("(name => name.scrollWidth - name.clientWidth)(document.querySelector('#choose span'))") != "0" {
			t.Errorf("%s: the header cuts off the SKU's name", s.name)
		}
		b.saveForDocs(s.name)
	}
	b.Emulate(1440, 1000, 1.5, "light")
	b.Open("http://" + serving.Addrs[1] + "/#edit/sneaker")
	b.fill("hold_ttl_ms", "5", "limit_per_user", "2")
	b.saveForDocs("editor")
}

func (b *browser) saveForDocs(name string) {
	file := filepath.Join("..", "..", "..", "docs", "images", "console-"+name+".png")
	b.Must(os.WriteFile(file, browsertest.Run(b.Browser, chromedp.CaptureScreenshot()), 0o644))
}

// rush sends a batch of orders every 50 ms. Some users return for a second unit, and half of the
// buyers pay a few seconds later. The page shows failed calls, so rush ignores them.
func rush(ctx context.Context, c *client.Client, start time.Time, buyers *sync.WaitGroup) {
	const (
		interval = 50 * time.Millisecond
		size     = 130
		payers   = 64
	)
	paying := make(chan struct{}, payers)
	for batch := 0; load.Sleep(ctx, time.Until(start.Add(time.Duration(batch)*interval))); batch++ {
		items := make([]client.BatchItem, size)
		for i := range items {
			key := fmt.Sprint(batch, "-", i)
			items[i] = client.BatchItem{Key: key, NewOrder: client.NewOrder{SKU: "sneaker", User: key, Amount: new(int64(12_900))}}
			if i >= size-batch*7%31 {
				items[i].User = fmt.Sprint(batch-100, "-", size-i)
			}
		}
		buyers.Go(func() {
			results, _ := c.PlaceBatch(ctx, items)
			load.Sleep(ctx, 4*time.Second)
			paying <- struct{}{}
			defer func() { <-paying }()
			for i, r := range results {
				if r.Order != nil && i%2 == 0 && ctx.Err() == nil {
					_, _ = c.Confirm(ctx, r.Order.ID, client.Charge{PaymentID: items[i].Key})
				}
			}
		})
	}
}
