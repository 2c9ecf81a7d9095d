package api

import (
	"cmp"
	"net/http"
	"regexp"
	"strings"
	"testing"

	"holdfast/api/console"
)

func TestConsoleFiles(t *testing.T) {
	s := newFixture(t)
	admin := http.HandlerFunc(s.server.admin.ServeHTTP) // The files are not in the API's contract.
	parsesHTML := regexp.MustCompile(`innerHTML|outerHTML|insertAdjacentHTML|document\.write`)
	size := 0
	for path := range console.Files() {
		got := serveRequest(t, admin, "GET "+path, "")
		size += len(got.body)
		policy := got.header.Get("Content-Security-Policy")
		if got.status != http.StatusOK || got.header.Get("Content-Type") == "" ||
			!strings.HasPrefix(policy, "default-src 'none'; script-src 'self';") || !strings.Contains(policy, "frame-ancestors 'none'") ||
			got.header.Get("X-Content-Type-Options") != "nosniff" || got.header.Get("Referrer-Policy") != "no-referrer" {
			t.Errorf("%s: %d %v", path, got.status, got.header)
		}
		if found := parsesHTML.FindString(got.body); found != "" {
			t.Errorf("%s uses %s", path, found)
		}
		if again := serveRequest(t, admin, "GET "+path, "", "If-None-Match: "+got.header.Get("Etag")); again.status != http.StatusNotModified {
			t.Errorf("%s with its ETag: %d", path, again.status)
		}
		if public := s.public("GET "+path, ""); public.status != http.StatusNotFound {
			t.Errorf("%s on the public listener: %d", path, public.status)
		}
	}
	if size == 0 || size > 300_000 {
		t.Errorf("the console has %d bytes", size)
	}
	for _, call := range []string{"POST /", "GET /console/", "GET /console/index.html", "GET /console/console.go"} {
		if got := s.admin(call, ""); got.status < http.StatusBadRequest {
			t.Errorf("%s: %d", call, got.status)
		}
	}
}

// The members of waves and auto_freeze are not in the table of settings.
func TestConsoleHasEveryMemberOfASetting(t *testing.T) {
	module := serveRequest(t, console.Files()[console.SettingsPath], "GET /", "").body
	for name, property := range spec().Components.Schemas["CreateSku"].Value.Properties {
		for member := range cmp.Or(property.Value.Items, property).Value.Properties {
			if name != "variants" && !strings.Contains(module, `"name":"`+member+`"`) {
				t.Errorf("the editor lacks %s.%s", name, member)
			}
		}
	}
}
