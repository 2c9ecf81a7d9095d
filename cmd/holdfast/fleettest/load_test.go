package fleettest

import (
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"holdfast/bench/fleet"
	"holdfast/bench/sale"
	"holdfast/client"
)

var shoe = sale.Update{Order: sale.Order{Key: "k", SKU: "shoe", User: "u", Qty: 1}}

func TestOnlyFailuresOfLiveNodesAreUnexpected(t *testing.T) {
	s := newStats()
	for _, live := range []bool{true, false} {
		for _, err := range []error{
			nil,
			&client.Problem{Status: 409, Code: "sold_out"},
			&client.Problem{Status: 503, Code: "no_leader"},
			&client.Problem{Status: 504, Code: "outcome_unknown"},
			&client.NoResponseError{Sent: true},
		} {
			s.end(&Op{Err: err}, live)
		}
	}
	got := s.Responses()
	maps.DeleteFunc(got, func(k ResponseKind, _ int) bool { return !k.Unexpected() })
	if !maps.Equal(got, map[ResponseKind]int{{true, 504, "outcome_unknown"}: 1, {Live: true}: 1}) || len(s.unknown) != 4 {
		t.Errorf("%+v, %d unknown", got, len(s.unknown))
	}
}

func TestImpossibleRepliesFailTheCheck(t *testing.T) {
	for name, op := range map[string]Op{
		"refusal": {Update: shoe, Err: &client.Problem{Status: 409, Code: "limit_exceeded"}},
		"state":   {Update: shoe, Result: client.Order{ID: "1", State: "cancelled"}},
	} {
		f := &Fleet{log: sale.NewLog(1)}
		f.log.AddSKUs(sale.SKU{Name: "shoe", Stock: 1})
		f.logReply(&op)
		if v, _ := f.log.Check(); v.Contradictions != 1 {
			t.Errorf("%s: %+v", name, v)
		}
	}
}

func TestFailuresAreRetriedButRefusalsAreNot(t *testing.T) {
	var calls atomic.Int64
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		status, code := http.StatusInternalServerError, "internal"
		switch calls.Add(1) {
		case 1:
			status, code = http.StatusServiceUnavailable, "no_leader"
		case 2:
			status, code = http.StatusConflict, "sold_out"
		}
		w.Header().Set("Content-Type", "application/problem+json")
		w.WriteHeader(status)
		fmt.Fprintf(w, `{"type":"urn:holdfast:problem:%s","status":%d,"code":%[1]q}`, code, status)
	}))
	defer server.Close()
	c, err := client.New(client.Config{Addr: server.URL})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	l := &Load{
		cfg:   LoadConfig{Nodes: []*Node{{Node: new(fleet.Node), Client: c}}, IncludeDown: true},
		fleet: &Fleet{t: t, Stats: newStats(), log: sale.NewLog(1)},
	}
	if r := l.retry(t.Context(), Op{Update: shoe}); r.Status != sale.Refused {
		t.Errorf("%+v after %d calls", r, calls.Load())
	}
}

func TestStatsReportGapsAndCallsInFlight(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, start := newStats(), time.Now()
		s.begin(&Op{Update: shoe, Node: "n1", Start: start})
		for _, ms := range []time.Duration{10, 490, 20, 380} {
			<-time.After(ms * time.Millisecond)
			s.end(&Op{Update: shoe}, true)
		}
		<-time.After(100 * time.Millisecond)
		for since, want := range map[time.Duration]time.Duration{0: 490, 20: 480, 505: 380, 950: 50} {
			if got := s.LongestGap([]string{"shoe"}, start.Add(since*time.Millisecond)); got != want*time.Millisecond {
				t.Errorf("since %d ms: %v", since, got)
			}
		}
		if got := s.LongestGap([]string{"shoe", "hat"}, start); got != time.Second {
			t.Errorf("SKU without sales: %v", got)
		}
		if !strings.Contains(s.String(), "shoe@n1:1s") {
			t.Error(s)
		}
	})
}
