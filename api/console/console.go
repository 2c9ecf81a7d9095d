// Package console holds the web console: static files that show a sale and call the admin API.
//
// The files are plain ES modules without a build step. Start reading at static/app.js, which polls
// /v1/watch and passes the result to the views. docs/operating/console.md describes the panels.
// One module is generated: settings.go writes the fields of the SKU editor.
//
// Invariants:
//
//   - The files contain no data, so they need no API key.
//   - Data reaches the page only as text nodes and attribute values (static/dom.js).
//   - The page loads nothing from other hosts. The content security policy enforces this.
package console

import (
	"embed"
	"fmt"
	"io/fs"
	"net/http"
	"path"
	"strconv"
	"strings"

	"github.com/cespare/xxhash/v2"

	"holdfast/stock"
)

//go:embed static
var static embed.FS

const contentSecurityPolicy = "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; " +
	"img-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'"

// contentTypes replaces package mime, whose results depend on the operating system's tables.
var contentTypes = map[string]string{
	".html": "text/html; charset=utf-8",
	".css":  "text/css; charset=utf-8",
	".js":   "text/javascript; charset=utf-8",
	".svg":  "image/svg+xml",
}

// File is a static file.
type File struct {
	contentType, etag string
	body              []byte
}

func newFile(name string, body []byte) *File {
	return &File{contentTypes[path.Ext(name)], fmt.Sprintf(`"%016x"`, xxhash.Sum64(body)), body}
}

// Files returns the files by URL path: index.html is "/", and the others are below "/console/".
// Each overlay has a directory "static", whose files are added or replace the console's files.
func Files(overlays ...embed.FS) map[string]*File {
	files := map[string]*File{SettingsPath: SettingsFile(stock.SKUSettings())}
	for _, fsys := range append([]embed.FS{static}, overlays...) {
		// Reading embedded files cannot fail.
		names, _ := fs.Glob(fsys, "static/*")
		for _, name := range names {
			body, _ := fsys.ReadFile(name)
			url := "/console/" + path.Base(name)
			if path.Base(name) == "index.html" {
				url = "/"
			}
			files[url] = newFile(name, body)
		}
	}
	return files
}

// ServeHTTP sends the file with the security headers. Browsers revalidate it on every load, so an
// upgrade takes effect at once.
func (f *File) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	h := w.Header()
	h.Set("Content-Security-Policy", contentSecurityPolicy)
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("Referrer-Policy", "no-referrer")
	h.Set("Cache-Control", "no-cache")
	h.Set("Etag", f.etag)
	if strings.Contains(r.Header.Get("If-None-Match"), f.etag) {
		w.WriteHeader(http.StatusNotModified)
		return
	}
	h.Set("Content-Type", f.contentType)
	h.Set("Content-Length", strconv.Itoa(len(f.body)))
	_, _ = w.Write(f.body) // fails only if the client has left
}
