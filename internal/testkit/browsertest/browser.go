// Package browsertest drives Chromium in tests, and checks pages with axe-core. [New] starts the
// browser. Its methods use the keyboard, so a test also shows that a page works without a mouse.
package browsertest

import (
	"context"
	"fmt"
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

	"holdfast/internal/testkit/programtest"
	"holdfast/internal/testkit/waittest"
)

const pagePollInterval = 100 * time.Millisecond

// Browser is a Chromium with one tab. Exceptions, violations of the content security policy and
// requests to other hosts fail the test.
type Browser struct {
	t   *testing.T
	ctx context.Context

	mu     sync.Mutex // guards the fields below
	hosts  []string   // passed to Open or Allow
	faults []string
	failed []string
}

// New starts Chromium, which ends with the test.
func New(t *testing.T) *Browser {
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
	b := &Browser{t: t}
	b.ctx, stop = chromedp.NewContext(allocator, chromedp.WithListener(b.observe))
	t.Cleanup(func() {
		stop()
		b.mu.Lock()
		defer b.mu.Unlock()
		for _, fault := range b.faults {
			t.Error("browser: ", fault)
		}
	})
	b.Must(chromedp.Do(b.ctx)) // starts Chromium, which lives as long as this call's context
	b.Emulate(1280, 720, 1, "dark")
	return b
}

func (b *Browser) observe(event any) {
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
		if u, err := url.Parse(e.Request.URL); err != nil || (u.Host != "" && !slices.Contains(b.hosts, u.Host)) {
			b.faults = append(b.faults, "request to "+e.Request.URL)
		}
	}
}

// Must ends the test if err is not nil.
func (b *Browser) Must(err error) {
	b.t.Helper()
	if err != nil {
		b.t.Fatal(err)
	}
}

// Run runs an action in the tab and returns its result.
func Run[T any](b *Browser, action chromedp.Action[T]) T {
	b.t.Helper()
	ctx, cancel := context.WithTimeout(b.ctx, waittest.Patience)
	defer cancel()
	result, err := chromedp.Run(ctx, action)
	b.Must(err)
	return result
}

// Allow permits requests to a host, such as "127.0.0.1:8080".
func (b *Browser) Allow(host string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.hosts = append(b.hosts, host)
}

// Failed returns the requests that got an error status or no response.
func (b *Browser) Failed() []string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return slices.Clone(b.failed)
}

// Open loads a page, even if only the fragment differs from the current page. It repeats a load
// that Chromium has aborted because a network interface changed, which other tests cause.
func (b *Browser) Open(address string) {
	b.t.Helper()
	u, err := url.Parse(address)
	b.Must(err)
	b.Allow(u.Host)
	leave := strings.HasPrefix(b.Eval("location.href"), "http")
	waittest.Until(b.t, "a load without a network change", func() bool {
		if leave {
			Run(b, chromedp.Navigate("about:blank"))
		}
		leave = true
		ctx, cancel := context.WithTimeout(b.ctx, waittest.Patience)
		defer cancel()
		earlier := len(b.Failed())
		_, err = chromedp.Run(ctx, chromedp.Navigate(address))
		return !strings.Contains(fmt.Sprint(err, b.Failed()[earlier:]), "ERR_NETWORK_CHANGED")
	})
	b.Must(err)
}

// Preload runs a script before the scripts of every page that is opened later.
func (b *Browser) Preload(script string) {
	b.t.Helper()
	_, err := chromedp.Call(b.ctx, page.AddScriptToEvaluateOnNewDocument, page.AddScriptToEvaluateOnNewDocumentParams{Source: script})
	b.Must(err)
}

// Emulate sets the size of the screen, and the colour scheme "light" or "dark".
func (b *Browser) Emulate(width, height int64, scale float64, scheme string) {
	b.t.Helper()
	Run(b, chromedp.EmulateViewport(width, height, chromedp.EmulateScale(scale)))
	_, err := chromedp.Call(b.ctx, emulation.SetEmulatedMedia, emulation.SetEmulatedMediaParams{Features: []*emulation.MediaFeature{
		{Name: "prefers-color-scheme", Value: scheme},
	}})
	b.Must(err)
	b.Eval("new Promise(requestAnimationFrame)") // follows the resize event
}

// SetTimeZone sets the time zone, such as "Europe/Berlin", of the pages that are opened later.
func (b *Browser) SetTimeZone(name string) {
	b.t.Helper()
	_, err := chromedp.Call(b.ctx, emulation.SetTimezoneOverride, emulation.SetTimezoneOverrideParams{TimezoneID: name})
	b.Must(err)
}

// Eval returns the value of a JavaScript expression or promise as a string.
func (b *Browser) Eval(format string, args ...any) string {
	b.t.Helper()
	script := "Promise.resolve(" + fmt.Sprintf(format, args...) + ").then(String)"
	return Run(b, chromedp.Evaluate[string](script, chromedp.EvalAwaitPromise))
}

// Text returns the text of all elements that match a selector.
func (b *Browser) Text(selector string) string {
	b.t.Helper()
	return b.Eval("[...document.querySelectorAll(%q)].map((e) => e.textContent).join('\\n')", selector)
}

// Await waits until the text of the matching elements contains want.
func (b *Browser) Await(selector, want string) {
	b.t.Helper()
	b.Until(fmt.Sprintf("%s shows %q", selector, want), func() bool { return strings.Contains(b.Text(selector), want) })
}

// AwaitPage waits until a page has loaded whose heading contains want. Unlike Await, it continues
// while the browser navigates, which interrupts scripts.
func (b *Browser) AwaitPage(want string) {
	b.t.Helper()
	const heading = "document.readyState === 'complete' ? document.querySelector('h1')?.textContent ?? '' : ''"
	waittest.UntilNil(b.t, "the page "+want, func() error {
		ctx, cancel := context.WithTimeout(b.ctx, waittest.Patience)
		defer cancel()
		got, err := chromedp.Run(ctx, chromedp.Evaluate[string](heading))
		if err == nil && strings.Contains(got, want) {
			return nil
		}
		Run(b, chromedp.Sleep(pagePollInterval))
		return fmt.Errorf("the heading is %q: %v", got, err)
	})
}

// Until polls slowly enough to leave the page time to draw.
func (b *Browser) Until(event string, ok func() bool) {
	b.t.Helper()
	waittest.UntilNil(b.t, event, func() error {
		if ok() {
			return nil
		}
		Run(b, chromedp.Sleep(pagePollInterval))
		return fmt.Errorf("the page shows: %s", b.Text("body"))
	})
}

// Press moves the focus to an element with the Tab key and presses Enter.
func (b *Browser) Press(selector string) {
	b.t.Helper()
	b.TypeInto(selector, kb.Enter)
}

// TypeInto moves the focus to an element with the Tab key and types.
func (b *Browser) TypeInto(selector, keys string) {
	b.t.Helper()
	waittest.Until(b.t, "the Tab key reaches "+selector, func() bool {
		if b.Eval("document.activeElement.matches(%q)", selector) == "true" {
			return true
		}
		Run(b, chromedp.KeyEvent(kb.Tab))
		return false
	})
	// One event for the whole text is much faster than one per key.
	text, enter := strings.CutSuffix(keys, kb.Enter)
	if text != "" {
		_, err := chromedp.Call(b.ctx, input.InsertText, input.InsertTextParams{Text: text})
		b.Must(err)
	}
	if enter {
		Run(b, chromedp.KeyEvent(kb.Enter))
	}
}

// AxeSource returns axe-core from the user's cache directory, where .ci/run installs it.
func AxeSource(t *testing.T) string {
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

// CheckAccessible runs axe-core on a wall and a phone, light and dark. The page must also fit the
// width of the screen. If the variable SCREENSHOTS names a directory, pictures are written there.
func (b *Browser) CheckAccessible(axe, what string) {
	b.t.Helper()
	if b.Eval("typeof axe") == "undefined" {
		Run(b, chromedp.Evaluate[chromedp.Void](axe))
	}
	for _, screen := range [][2]int64{{390, 844}, {1920, 1080}} {
		for _, scheme := range []string{"light", "dark"} {
			b.Emulate(screen[0], screen[1], 1, scheme)
			violations := b.Eval(`axe.run({preload: false, resultTypes: ['violations']}).then((r) => r.violations.flatMap(
				(v) => v.nodes.map((n) => v.id + ': ' + n.html + ' ' + n.failureSummary)).join('\n'))`)
			if b.Eval("document.documentElement.scrollWidth > innerWidth") == "true" {
				violations += "\nthe page is wider than the screen"
			}
			if violations != "" {
				b.t.Errorf("%s, %d pixels, %s: %s", what, screen[0], scheme, violations)
			}
		}
	}
	b.Photograph(what)
}

// Photograph writes pictures of the whole page on a phone and a laptop, light and dark, to the
// directory in the variable SCREENSHOTS. Without the variable, it does nothing.
func (b *Browser) Photograph(what string) {
	b.t.Helper()
	dir := os.Getenv("SCREENSHOTS")
	if dir == "" {
		return
	}
	const lossless = 100
	for _, screen := range [][2]int64{{390, 844}, {1440, 800}} {
		for _, scheme := range []string{"light", "dark"} {
			b.Emulate(screen[0], screen[1], 1, scheme)
			name := fmt.Sprintf("%s-%d-%s.png", strings.ReplaceAll(what, " ", "-"), screen[0], scheme)
			b.Must(os.WriteFile(filepath.Join(dir, name), Run(b, chromedp.FullScreenshot(lossless)), 0o600))
		}
	}
}
