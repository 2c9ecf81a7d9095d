package api

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"

	"holdfast/api/transport/transporttest"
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

func TestJoiningCountsAFullListener(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFixture(t)
		j := &Joining{Full: NewJoiningFull(s.server.cfg.Registry)}
		l := transporttest.NewListener()
		defer j.Serve(l)()
		_ = l.Dial(t).Close()
		for range maxJoiningConns {
			synctest.Wait()
			l.Dial(t)
		}
		synctest.Wait()
		if got := s.counter("holdfast_api_joining_full_total"); got != 1 {
			t.Errorf("the listener was full %v times", got)
		}
	})
}
