// This file serves the browser's side of the waiting room: the module /queue.js, and the page
// /queue/{sku}, which uses that module. Start reading at static/queue.js. It also serves
// /draw.html, which verifies the draw of a raffle.
//
// Invariants:
//
//   - The page is the same for all SKUs and users, so a CDN may cache it.
//   - The page posts a ticket only to the configured checkout URL, never to a URL from the request.
//   - Data reaches the page only as text nodes. The content security policy allows no other host.

package waitingroom

import (
	"crypto/sha256"
	_ "embed" // for the files below
	"encoding/base64"
	"html"
	"net/http"
	"strconv"
	"strings"
)

var (
	//go:embed static/queue.js
	module string
	//go:embed static/page.html
	markup string
	// The script and the style are inline, so that the page needs only one more request.
	//go:embed static/page.js
	script string
	//go:embed static/page.css
	style string

	//go:embed static/draw.html
	drawMarkup string
	//go:embed static/draw.js
	drawScript string
	//go:embed static/draw.css
	drawStyle string
)

// contentPolicy allows a page's inline script and style. There is no form-action: it would also
// block the checkout's redirect to a login or payment.
func contentPolicy(script, style string) string {
	return "default-src 'none'; script-src 'self' 'sha256-" + digest(script) + "'; style-src 'sha256-" + digest(style) +
		"'; connect-src 'self'; img-src data:; media-src data:; base-uri 'none'; require-trusted-types-for 'script'"
}

// DrawPage returns the page that verifies a draw. It is one file that contains its content security
// policy, so it works on any web server, and from a disk.
func DrawPage() string {
	css := style + drawStyle
	fill := strings.NewReplacer("{{policy}}", contentPolicy(drawScript, css), "{{script}}", drawScript, "{{style}}", css)
	return fill.Replace(drawMarkup)
}

// NewPage returns the handler for GET /queue.js, /queue/{sku} and /draw.html. Only the waiting page
// needs a checkout URL.
func NewPage(checkoutURL string) http.Handler {
	fill := strings.NewReplacer("{{checkout}}", html.EscapeString(checkoutURL), "{{script}}", script, "{{style}}", style)
	page := newFile("text/html; charset=utf-8", fill.Replace(markup))
	moduleFile := newFile("text/javascript; charset=utf-8", module)
	drawPage := newFile(page.contentType, DrawPage())
	const noFrames = "frame-ancestors 'none'" // works only in a header
	policy := contentPolicy(script, style) + "; " + noFrames
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		h := w.Header()
		h.Set("Content-Security-Policy", policy)
		h.Set("X-Content-Type-Options", "nosniff")
		h.Set("Referrer-Policy", "strict-origin") // The checkout may check the Origin header.
		switch {
		case r.URL.Path == "/queue.js":
			h.Set("Access-Control-Allow-Origin", "*") // for a countdown on another host
			moduleFile.serve(w, r)
		case r.URL.Path == "/draw.html":
			h.Set("Content-Security-Policy", noFrames)
			drawPage.serve(w, r)
		case checkoutURL == "":
			http.Error(w, "The waiting page needs --checkout-url.", http.StatusNotFound)
		default:
			page.serve(w, r)
		}
	})
}

type file struct {
	contentType, etag string
	body              []byte
}

func newFile(contentType, body string) file {
	return file{contentType, `"` + digest(body) + `"`, []byte(body)}
}

// serve ignores Range, unlike http.ServeContent. One header can request thousands of parts, which
// would cost a thousand times as much as the whole file.
func (f *file) serve(w http.ResponseWriter, r *http.Request) {
	h := w.Header()
	h.Set("Content-Type", f.contentType)
	h.Set("Cache-Control", "public, max-age=60")
	h.Set("Etag", f.etag)
	if strings.Contains(r.Header.Get("If-None-Match"), f.etag) {
		w.WriteHeader(http.StatusNotModified)
		return
	}
	h.Set("Content-Length", strconv.Itoa(len(f.body)))
	_, _ = w.Write(f.body) // fails only if the client has left
}

func digest(text string) string {
	sum := sha256.Sum256([]byte(text))
	return base64.StdEncoding.EncodeToString(sum[:])
}
