package badinputtest

import (
	"reflect"
	"strings"
	"testing"
)

const validRow = "[api]\nid | 400 | `code` `field` | api_problems_total | a word\n"

func TestParseReadsRows(t *testing.T) {
	rows, err := parse("# comment\n\n" + validRow + "[node start]\nlog | exit 4 | `wal verify` | |\n")
	want := []Row{
		{ID: "id", Suite: "api", Status: 400, Want: []string{"code", "field"}, Metric: "api_problems_total"},
		{ID: "log", Suite: "node start", Exit: 4, Want: []string{"wal verify"}},
	}
	if err != nil || !reflect.DeepEqual(rows, want) {
		t.Fatalf("%+v %v", rows, err)
	}
	if rows[0].Code() != "code" || rows[0].Subject() != "field" || rows[1].Subject() != "" {
		t.Errorf("%+v", rows)
	}
}

func TestParseRejectsInvalidRows(t *testing.T) {
	for name, text := range map[string]string{
		"duplicate id":    validRow + validRow,
		"missing cell":    strings.Replace(validRow, "| a word", "", 1),
		"invalid result":  strings.Replace(validRow, "400", "bad", 1),
		"unknown suite":   strings.Replace(validRow, "[api]", "[other]", 1),
		"missing metric":  strings.Replace(validRow, "api_problems_total", "", 1),
		"missing message": "[node start]\nid | exit 4 | | |",
		"missing id":      strings.Replace(validRow, "id", "", 1),
	} {
		if rows, err := parse(text); err == nil {
			t.Errorf("%s: %+v", name, rows)
		}
	}
}
