package cli

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"reflect"
	"strings"
	"testing"
	"time"

	"holdfast/stock"
	"holdfast/stock/stocktest"
)

// exampleOf returns a setting of spec as a flag's argument, in a request, and in a table.
func exampleOf(s *stock.SKUSetting, spec stock.Spec) (argument, member, cell string) {
	text := fmt.Sprint(reflect.ValueOf(s.In(&spec)).Elem())
	switch v := s.In(&spec).(type) {
	case *bool:
		return text, text, "yes"
	case *stock.Mode, *stock.Allocation, *string:
		return text, `"` + text + `"`, text
	case *stock.Waves:
		const argument = "name=near,opens-at=2099-01-01T01:00:00+01:00 name=far,after=10s,cap=5,incentive=100"
		const member = `[{"name":"near","opens_at":"2099-01-01T00:00:00Z"},{"name":"far","after_ms":10000,"cap":5,"incentive":100}]`
		return argument, member, "near 2099-01-01T00:00:00.000Z - 0 far - 5 100"
	case *stock.AutoFreeze:
		text = "min-orders=200,max-abandoned-percent=80,max-units-per-minute=5000"
		return text, `{"min_orders":200,"max_abandoned_percent":80,"max_units_per_minute":5000}`, text
	case *stock.Time:
		text = v.Std().Format(time.RFC3339Nano)
		return text, `"` + text + `"`, showTime(new(v.Std()))
	}
	if s.IsDuration() {
		d := fromMS(reflect.ValueOf(s.In(&spec)).Elem().Int()).String()
		return d, text, d
	}
	return text, text, text
}

// The server in this test returns the request as the SKU.
func TestEverySettingHasAFlagAndIsShown(t *testing.T) {
	requests := make(chan []byte, 1)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, err := io.ReadAll(r.Body)
		if err != nil {
			t.Error(err)
		}
		requests <- body
		w.Header().Set("Content-Type", "application/json")
		_, _ = w.Write(append([]byte(`{"sku":"shoe",`), body[1:]...)) // the command needs it
	}))
	defer server.Close()
	for _, s := range stock.SKUSettings() {
		t.Run(s.Name, func(t *testing.T) {
			argument, member, cell := exampleOf(s, stocktest.ExampleOf(s, "shoe"))
			given := []string{"shoe", "--admin-addr", server.URL, "--" + s.Flag() + "=" + argument}
			check := func(members int, command ...string) {
				code, out, errs := run(nil, append(command, given...)...)
				if code != ExitOK {
					t.Fatalf("%v: exit code %d: %s", command, code, errs)
				}
				var sent map[string]json.RawMessage
				if err := json.Unmarshal(<-requests, &sent); err != nil || len(sent) != members || string(sent[s.Name]) != member {
					t.Errorf("%v sent %s, want the value %s (%v)", command, sent, member, err)
				}
				if !strings.Contains(" "+strings.Join(strings.Fields(out), " ")+" ", " "+cell+" ") {
					t.Errorf("%v does not show %s:\n%s", command, cell, out)
				}
			}
			check(2, "sku", "create", "--stock=0")
			if s.Mutable() {
				check(1, "sku", "update")
			} else if code, _, errs := run(nil, append([]string{"sku", "update"}, given...)...); code != ExitUsage ||
				!strings.Contains(errs, s.Name+" cannot be changed") {
				t.Errorf("sku update: exit code %d: %s", code, errs)
			}
		})
	}
}
