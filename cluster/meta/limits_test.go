package meta

import (
	"bytes"
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"holdfast/stock"
)

func everyLimit() LimitsPatch {
	return LimitsPatch{
		new(true), new(int64(1)), new(int64(2)), new(int64(3)), new(int64(4000)), new("https://a/?b"),
		new("https://c"), new("http://d:9091/e"), new(int64(5000)), new(int64(6)), new(DegradationReduced), new(int64(7)),
	}
}

// createdState returns a new cluster and a function that applies a command to it.
func createdState(t *testing.T) (*State, func(Command) Outcome) {
	s, keys := New(), 0
	apply := func(c Command) Outcome {
		keys++
		*c.Head() = keyed(fmt.Sprint("k", keys))
		_, out, err := s.Apply(encodedFor(t, c))
		if err != nil {
			t.Fatal(err)
		}
		return out
	}
	if err := apply(everyCommand()[0]).Err(); err != nil {
		t.Fatal(err)
	}
	return s, apply
}

func TestLimitsPatchKeepsOtherMembers(t *testing.T) {
	s, apply := createdState(t)
	if s.Table().Limits() != DefaultLimits() {
		t.Errorf("a new cluster has %+v", s.Table().Limits())
	}
	apply(&SetLimits{Patch: everyLimit()})
	apply(&SetLimits{Patch: LimitsPatch{RejectRPS: new(int64(0))}})
	apply(&SetLimits{Patch: LimitsPatch{DivertURL: new("")}})
	// One invalid member refuses the whole patch.
	apply(&SetLimits{Patch: LimitsPatch{Enabled: new(false), Burst: new(int64(0))}})
	want := Limits{true, 1, 0, 3, 4000, "https://a/?b", "", "http://d:9091/e", 5000, 6, DegradationReduced, 7}
	if got := s.Table().Limits(); got != want {
		t.Errorf("%+v, want %+v", got, want)
	}
}

func TestLimitsCheck(t *testing.T) {
	for _, tc := range []struct {
		field string
		patch LimitsPatch
	}{
		{"limited_rps", LimitsPatch{LimitedRPS: new(int64(-1))}},
		{"reject_rps", LimitsPatch{RejectRPS: new(int64(MaxRate + 1))}},
		{"trace_ppm", LimitsPatch{TracePPM: new(int64(MaxTracePPM + 1))}},
		{"payment_rps", LimitsPatch{PaymentRPS: new(int64(-1))}},
		{"identity_ttl_ms", LimitsPatch{IdentityTTLMS: new(int64(999))}},
		{"report_interval_ms", LimitsPatch{ReportIntervalMS: new(int64(999))}},
		{"degradation", LimitsPatch{Degradation: new(DegradationPaymentsOnly + 1)}},
		{"redirect_url", LimitsPatch{RedirectURL: new("javascript://a/%0aalert(1)")}},
		{"redirect_url", LimitsPatch{RedirectURL: new("https://a/\r\nb")}},
		{"redirect_url", LimitsPatch{RedirectURL: new("https://a/" + strings.Repeat("b", MaxURLBytes))}},
		{"divert_url", LimitsPatch{DivertURL: new("https://a?b")}},
		{"divert_url", LimitsPatch{DivertURL: new("https://[")}},
		{"report_url", LimitsPatch{ReportURL: new("https://user:secret@a")}},
	} {
		if out := tc.patch.Check(); out.Code != InvalidValue || out.Detail.Field != tc.field {
			t.Errorf("%+v: %+v, want an invalid %s", tc.patch.Apply(Limits{}), out, tc.field)
		}
	}
}

func TestFirstTicketKeyStaysAndIsSecret(t *testing.T) {
	s, apply := createdState(t)
	first := TicketKey{201, 202, 203}
	apply(&CreateTicketKey{TicketKey: first})
	apply(&SetLimits{Patch: everyLimit()})
	if out := apply(&CreateTicketKey{TicketKey: TicketKey{2}}); out.Code != OK || !out.Replayed {
		t.Errorf("a second key: %+v", out)
	}
	restored, err := Restore(bytes.NewReader(golden(t, "snapshot_limits.hex", s.Snapshot())[0]))
	if err != nil {
		t.Fatal(err)
	}
	table := restored.Table()
	if table.TicketKeys.Current != first || table.Limits() != s.Table().Limits() {
		t.Errorf("restored key %d, limits %+v", table.TicketKeys, table.Limits())
	}
	asJSON, _ := json.Marshal(table)
	if text := fmt.Sprintf("%+v %s", table, asJSON); strings.Contains(text, "201 202") || strings.Contains(text, "201,202") {
		t.Errorf("the key is shown: %s", text)
	}
}

func TestRotationKeepsTicketsAndRevocationDoesNot(t *testing.T) {
	a := TicketKey{1}
	b := TicketKey{2}
	c := TicketKey{3}
	d := TicketKey{4}
	const later = 5 + minRotationIntervalMS
	table := &Table{}
	for i, step := range []struct {
		now     stock.Time
		command Command
		want    TicketKeys
	}{
		{1, &CreateTicketKey{TicketKey: a}, TicketKeys{a, a, a, 0}},
		{5, &RotateTicketKey{TicketKey: b}, TicketKeys{a, a, b, 5}},
		{later - 1, &RotateTicketKey{TicketKey: c}, TicketKeys{a, a, b, 5}},
		{later, &RotateTicketKey{TicketKey: c}, TicketKeys{a, b, c, later}},
		{later, &RotateTicketKey{TicketKey: d, Revoke: true}, TicketKeys{d, d, d, later}},
	} {
		if out := step.command.apply(table, step.now); out.Code != OK || table.TicketKeys != step.want {
			t.Errorf("step %d: %+v, keys %d", i, out, table.TicketKeys)
		}
	}
}
