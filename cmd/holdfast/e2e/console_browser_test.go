package e2e

import (
	"log"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"testing"

	"holdfast/internal/testkit/browsertest"
)

// browser adds the steps that are specific to the console.
type browser struct {
	*browsertest.Browser
	t *testing.T
}

func newBrowser(t *testing.T) *browser {
	t.Helper()
	b := &browser{browsertest.New(t), t}
	b.Preload(recordNotices)
	return b
}

// recordNotices keeps the console's notices, which could disappear before a slow test reads them.
const recordNotices = `window.notices = new Set();
	new MutationObserver(() => notices.add(document.querySelector('.notice')?.textContent))
		.observe(document, { subtree: true, childList: true, characterData: true })`

func (b *browser) awaitNotice(want string) {
	b.t.Helper()
	b.Until("the notice "+want, func() bool { return strings.Contains(b.Eval("[...notices]"), want) })
}

// doubleClick clicks twice before the first click can have a response.
func (b *browser) doubleClick(selector string) {
	b.t.Helper()
	b.Eval("((button) => (button.click(), button.click()))(document.querySelector(%q))", selector)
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
