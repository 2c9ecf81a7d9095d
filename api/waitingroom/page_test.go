package waitingroom

import (
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"testing"
)

func get(h http.Handler, target, etag string) *httptest.ResponseRecorder {
	w, r := httptest.NewRecorder(), httptest.NewRequest(http.MethodGet, target, nil)
	r.Header.Set("If-None-Match", etag)
	h.ServeHTTP(w, r)
	return w
}

func TestPageDependsOnlyOnTheCheckoutURL(t *testing.T) {
	h := NewPage(`https://shop.example/pay?a=1&b="{{script}}`)
	page := get(h, "/queue/shoe", "")
	if want := `action="https://shop.example/pay?a=1&amp;b=&#34;{{script}}"`; !strings.Contains(page.Body.String(), want) {
		t.Errorf("the page lacks %s", want)
	}
	if other := get(h, "/queue/%3Cb%3E?checkout=https://evil.example", ""); other.Body.String() != page.Body.String() {
		t.Error("the request changed the page")
	}
	if again := get(h, "/queue/shoe", page.Header().Get("Etag")); again.Code != http.StatusNotModified {
		t.Errorf("revalidation: status %d", again.Code)
	}
}

func TestPolicyAllowsTheInlineParts(t *testing.T) {
	page := get(NewPage("/checkout"), "/queue/shoe", "")
	parts := regexp.MustCompile(`(?s)<(?:style|script type="module")>(.*?)</`).FindAllStringSubmatch(page.Body.String(), -1)
	if len(parts) != 2 {
		t.Fatalf("%d inline parts", len(parts))
	}
	for _, part := range parts {
		if !strings.Contains(page.Header().Get("Content-Security-Policy"), digest(part[1])) {
			t.Errorf("the policy blocks %.40s", part[0])
		}
	}
}

func TestOnlyThePageNeedsACheckoutURL(t *testing.T) {
	h := NewPage("")
	if got := get(h, "/queue/shoe", ""); got.Code != http.StatusNotFound {
		t.Errorf("page: status %d", got.Code)
	}
	if got := get(h, "/queue.js", ""); got.Body.String() != module || !strings.HasPrefix(got.Header().Get("Content-Type"), "text/javascript") {
		t.Errorf("module: status %d, %v", got.Code, got.Header())
	}
}
