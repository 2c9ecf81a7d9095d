package main

import (
	"context"
	"fmt"
	"log"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/cdproto/input"
	cdplog "github.com/chromedp/cdproto/log"
	cdpnet "github.com/chromedp/cdproto/network"
	"github.com/chromedp/cdproto/page"
	"github.com/chromedp/cdproto/runtime"
	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"holdfast/internal/programtest"
	"holdfast/internal/waittest"
)

const pagePollInterval = 100 * time.Millisecond

// browser is a Chromium with one tab. Exceptions, violations of the content security policy and
// requests to other hosts fail the test.
type browser struct {
	t   *testing.T
	ctx context.Context

	mu     sync.Mutex // guards the fields below
	hosts  []string   // passed to open
	faults []string
	failed []string // requests with an error status or without a response
}

func newBrowser(t *testing.T) *browser {
	t.Helper()
	// chromedp adds --no-sandbox for root.
	options := append(slices.Clone(chromedp.DefaultExecAllocatorOptions[:]),
		chromedp.ExecPath(programtest.Find(t, "chromium", "chromium")), chromedp.DisableGPU,
		chromedp.Flag("disable-quic", true), chromedp.Flag("disable-component-update", true),
		// The address bar's own pages would slow down the start.
		chromedp.Flag("disable-features", "Translate,WebUIOmniboxPopup,WebUIOmniboxAimPopup"),
		chromedp.Flag("hide-scrollbars", true), chromedp.StartTimeout(waittest.Patience))
	allocator, stop := chromedp.NewExecAllocator(context.Background(), options...)
	t.Cleanup(stop)
	b := &browser{t: t}
	b.ctx, stop = chromedp.NewContext(allocator, chromedp.WithListener(b.observe))
	t.Cleanup(func() {
		stop()
		b.mu.Lock()
		defer b.mu.Unlock()
		for _, fault := range b.faults {
			t.Error("browser: ", fault)
		}
	})
	b.must(chromedp.Do(b.ctx)) // starts Chromium, which lives as long as this call's context
	b.emulate(1280, 720, 1, "dark")
	b.preload(recordNotices)
	return b
}

// recordNotices keeps the console's notices, which could disappear before a slow test reads them.
const recordNotices = `window.notices = new Set();
	new MutationObserver(() => notices.add(document.querySelector('.notice')?.textContent))
		.observe(document, { subtree: true, childList: true, characterData: true })`

func (b *browser) observe(event any) {
	b.mu.Lock()
	defer b.mu.Unlock()
	switch e := event.(type) {
	case *runtime.EventExceptionThrown:
		b.faults = append(b.faults, fmt.Sprintf("%s %+v", e.ExceptionDetails.Text, e.ExceptionDetails.Exception))
	case *cdplog.EventEntryAdded:
		if e.Entry.Source == "network" {
			b.failed = append(b.failed, e.Entry.URL+": "+e.Entry.Text)
		} else if e.Entry.Level == "error" {
			b.faults = append(b.faults, e.Entry.Text)
		}
	case *cdpnet.EventRequestWillBeSent:
		if u, err := url.Parse(e.Request.URL); err != nil || u.Host != "" && !slices.Contains(b.hosts, u.Host) {
			b.faults = append(b.faults, "request to "+e.Request.URL)
		}
	}
}

func (b *browser) must(err error) {
	b.t.Helper()
	if err != nil {
		b.t.Fatal(err)
	}
}

func inBrowser[T any](b *browser, action chromedp.Action[T]) T {
	b.t.Helper()
	ctx, cancel := context.WithTimeout(b.ctx, waittest.Patience)
	defer cancel()
	result, err := chromedp.Run(ctx, action)
	b.must(err)
	return result
}

// open loads a page, even if only the fragment differs from the current page.
func (b *browser) open(address string) {
	b.t.Helper()
	u, err := url.Parse(address)
	b.must(err)
	b.mu.Lock()
	b.hosts = append(b.hosts, u.Host)
	b.mu.Unlock()
	if strings.HasPrefix(b.eval("location.href"), "http") {
		inBrowser(b, chromedp.Navigate("about:blank"))
	}
	inBrowser(b, chromedp.Navigate(address))
}

// belowPrefix starts a proxy that serves target only below a path prefix. It returns that address,
// with a trailing slash.
func belowPrefix(t *testing.T, prefix, target string) string {
	t.Helper()
	u, err := url.Parse(target)
	if err != nil {
		t.Fatal(err)
	}
	proxy := httputil.NewSingleHostReverseProxy(u)
	proxy.ErrorLog = log.New(t.Output(), "", 0)
	server := httptest.NewServer(http.StripPrefix(prefix, proxy))
	t.Cleanup(server.Close)
	return server.URL + prefix + "/"
}

// preload runs a script before the scripts of every page that is opened later.
func (b *browser) preload(script string) {
	b.t.Helper()
	_, err := chromedp.Call(b.ctx, page.AddScriptToEvaluateOnNewDocument, page.AddScriptToEvaluateOnNewDocumentParams{Source: script})
	b.must(err)
}

func (b *browser) emulate(width, height int64, scale float64, scheme string) {
	b.t.Helper()
	inBrowser(b, chromedp.EmulateViewport(width, height, chromedp.EmulateScale(scale)))
	_, err := chromedp.Call(b.ctx, emulation.SetEmulatedMedia, emulation.SetEmulatedMediaParams{Features: []*emulation.MediaFeature{
		{Name: "prefers-color-scheme", Value: scheme},
	}})
	b.must(err)
	b.eval("new Promise(requestAnimationFrame)") // follows the resize event
}

// eval returns the value of a JavaScript expression or promise as a string.
func (b *browser) eval(format string, args ...any) string {
	b.t.Helper()
	script := "Promise.resolve(" + fmt.Sprintf(format, args...) + ").then(String)"
	return inBrowser(b, chromedp.Evaluate[string](script, chromedp.EvalAwaitPromise))
}

// text returns the text of all elements that match a selector.
func (b *browser) text(selector string) string {
	b.t.Helper()
	return b.eval("[...document.querySelectorAll(%q)].map((e) => e.textContent).join('\\n')", selector)
}

// await waits until the text of the matching elements contains want.
func (b *browser) await(selector, want string) {
	b.t.Helper()
	b.until(fmt.Sprintf("%s shows %q", selector, want), func() bool { return strings.Contains(b.text(selector), want) })
}

func (b *browser) awaitNotice(want string) {
	b.t.Helper()
	b.until("the notice "+want, func() bool { return strings.Contains(b.eval("[...notices]"), want) })
}

// until polls slowly enough to leave the page time to draw.
func (b *browser) until(event string, ok func() bool) {
	b.t.Helper()
	waittest.UntilNil(b.t, event, func() error {
		if ok() {
			return nil
		}
		inBrowser(b, chromedp.Sleep(pagePollInterval))
		return fmt.Errorf("the page shows: %s", b.text("body"))
	})
}

// press moves the focus to an element with the Tab key and presses Enter.
func (b *browser) press(selector string) {
	b.t.Helper()
	b.typeInto(selector, kb.Enter)
}

// typeInto moves the focus to an element with the Tab key and types.
func (b *browser) typeInto(selector, keys string) {
	b.t.Helper()
	waittest.Until(b.t, "the Tab key reaches "+selector, func() bool {
		if b.eval("document.activeElement.matches(%q)", selector) == "true" {
			return true
		}
		inBrowser(b, chromedp.KeyEvent(kb.Tab))
		return false
	})
	// One event for the whole text is much faster than one per key.
	text, enter := strings.CutSuffix(keys, kb.Enter)
	if text != "" {
		_, err := chromedp.Call(b.ctx, input.InsertText, input.InsertTextParams{Text: text})
		b.must(err)
	}
	if enter {
		inBrowser(b, chromedp.KeyEvent(kb.Enter))
	}
}

// axeSource returns axe-core from the user's cache directory, where .ci/run installs it.
func axeSource(t *testing.T) string {
	t.Helper()
	cache, err := os.UserCacheDir()
	if err != nil {
		programtest.Missing(t, "no cache directory for axe-core: "+err.Error())
	}
	dir := filepath.Join(cache, "holdfast")
	source, err := os.ReadFile(filepath.Join(dir, "node_modules", "axe-core", "axe.min.js"))
	if err != nil {
		programtest.Missing(t, "axe-core is not installed (npm install --prefix "+dir+" axe-core)")
	}
	return string(source)
}

// checkAccessible runs axe-core on a wall and a phone, light and dark. The page must also fit the
// width of the screen.
func (b *browser) checkAccessible(axe, what string) {
	b.t.Helper()
	if b.eval("typeof axe") == "undefined" {
		inBrowser(b, chromedp.Evaluate[chromedp.Void](axe))
	}
	for _, screen := range [][2]int64{{390, 844}, {1920, 1080}} {
		for _, scheme := range []string{"light", "dark"} {
			b.emulate(screen[0], screen[1], 1, scheme)
			violations := b.eval(`axe.run({preload: false, resultTypes: ['violations']}).then((r) => r.violations.flatMap(
				(v) => v.nodes.map((n) => v.id + ': ' + n.html + ' ' + n.failureSummary)).join('\n'))`)
			if b.eval("document.documentElement.scrollWidth > innerWidth") == "true" {
				violations += "\nthe page is wider than the screen"
			}
			if violations != "" {
				b.t.Errorf("%s, %d pixels, %s: %s", what, screen[0], scheme, violations)
			}
		}
	}
}
