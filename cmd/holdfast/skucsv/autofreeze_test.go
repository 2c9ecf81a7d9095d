package skucsv

import (
	"strings"
	"testing"
)

func TestParseAutoFreeze(t *testing.T) {
	for text, want := range map[string]string{
		"off":                                    "",
		"max_abandoned_percent=80, min-orders=2": "min-orders=2,max-abandoned-percent=80",
	} {
		if got, err := ParseAutoFreeze(text); err != nil || JoinAutoFreeze(got) != want {
			t.Errorf("%q: %+v, %v", text, got, err)
		}
	}
	for text, want := range map[string]string{
		"":                          "or write off",
		"units=5":                   `unknown key "units"`,
		"max-abandoned-percent=80%": "whole number",
		"max-units-per-minute=0":    "at least 1",
		"min-orders=1,min_orders=2": "repeated",
	} {
		if _, err := ParseAutoFreeze(text); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v, want %q", text, err, want)
		}
	}
}
