package ledger

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// The compiler keeps the counters private. It cannot keep a rule from bypassing Ledger.move, or
// from replacing the whole balance.
func TestOnlyMoveMovesUnits(t *testing.T) {
	files, err := filepath.Glob("*.go")
	if err != nil {
		t.Fatal(err)
	}
	files = slices.DeleteFunc(files, func(name string) bool { return strings.HasSuffix(name, "_test.go") })
	for pattern, want := range map[string][]string{
		`\.Move\(`:              {"units.go"},
		`\.addUsed\(`:           {"units.go"},
		`\.useUpTickets\(`:      {"units.go"},
		`\.Taken\[.*\] [-+]?= `: {"units.go"},
		`\.balance = `:          {"sku_admin.go", "snapshot_restore.go"},
	} {
		var got []string
		for _, name := range files {
			source, err := os.ReadFile(name)
			if err != nil {
				t.Fatal(err)
			}
			for range regexp.MustCompile(pattern).FindAll(source, -1) {
				got = append(got, name)
			}
		}
		if !slices.Equal(got, want) {
			t.Errorf("%s occurs in %v, want %v", pattern, got, want)
		}
	}
}
