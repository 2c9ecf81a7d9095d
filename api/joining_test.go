package api

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

func TestJoiningHidesAddressesFromStrangers(t *testing.T) {
	t.Parallel()
	j := &Joining{Reason: func() string { return "n3.internal:8082" }}
	for host, shown := range map[string]bool{"localhost": true, "rebound.example": false} {
		w := httptest.NewRecorder()
		j.ServeHTTP(w, httptest.NewRequest(http.MethodGet, "http://"+host+"/readyz", nil))
		if w.Code != http.StatusServiceUnavailable || strings.Contains(w.Body.String(), "n3.internal") != shown {
			t.Errorf("%s: %d %s", host, w.Code, w.Body)
		}
	}
}
