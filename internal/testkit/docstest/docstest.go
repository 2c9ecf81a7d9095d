// Package docstest keeps generated documentation equal to the tables that it is generated from.
//
// A page marks a generated section with two lines, here for the section "events":
//
//	<!-- events begins -->
//	<!-- events ends -->
//
// A test beside the table builds the text and passes it to [Section], which fails if the page
// differs. With REFRESH_DOCS=1 it rewrites the section instead. The names of such tests start with
// TestDocs, so one command refreshes everything:
//
//	make docs
//
// Paths are relative to the root of the repository, with forward slashes.
package docstest

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// startDir is read before the tests run, because a test may change the working directory.
var startDir, errStartDir = os.Getwd()

// Refreshing reports whether tests should rewrite the docs instead of checking them.
func Refreshing() bool { return os.Getenv("REFRESH_DOCS") == "1" }

// Read returns a file of the repository.
func Read(t testing.TB, path string) string {
	t.Helper()
	text, err := os.ReadFile(locate(t, path))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// Section checks that the section name of a page is want, which ends with a newline.
func Section(t testing.TB, page, name, want string) {
	t.Helper()
	text, err := replaceSection(Read(t, page), name, want)
	if err != nil {
		t.Fatalf("%s: %v", page, err)
	}
	File(t, page, text)
}

// File checks that a whole file is want.
func File(t testing.TB, path, want string) {
	t.Helper()
	if Refreshing() {
		if err := os.WriteFile(locate(t, path), []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
		return
	}
	if have := Read(t, path); have != want {
		t.Errorf("%s is out of date; run make docs\n%s", path, firstDifference(have, want))
	}
}

// Table returns a Markdown table. It escapes the bars in cells.
func Table(header []string, rows [][]string) string {
	var table strings.Builder
	writeRow(&table, header)
	table.WriteString(strings.Repeat("|---", len(header)) + "|\n")
	for _, row := range rows {
		writeRow(&table, row)
	}
	return table.String()
}

func writeRow(table *strings.Builder, cells []string) {
	for _, cell := range cells {
		table.WriteString("| " + strings.ReplaceAll(cell, "|", `\|`) + " ")
	}
	table.WriteString("|\n")
}

func replaceSection(page, name, text string) (string, error) {
	begin := "<!-- " + name + " begins -->\n"
	end := "<!-- " + name + " ends -->\n"
	head, rest, _ := strings.Cut(page, begin)
	_, tail, found := strings.Cut(rest, end)
	if !found || strings.Contains(rest, begin) {
		return "", fmt.Errorf("want the line %q once, and %q after it", begin, end)
	}
	return head + begin + text + end + tail, nil
}

// firstDifference describes the first line in which two different texts differ.
func firstDifference(have, want string) string {
	for n := 1; ; n++ {
		haveLine, haveRest, haveMore := strings.Cut(have, "\n")
		wantLine, wantRest, wantMore := strings.Cut(want, "\n")
		if haveLine != wantLine || !haveMore || !wantMore {
			return fmt.Sprintf("line %d is %q\nwant %q", n, haveLine, wantLine)
		}
		have = haveRest
		want = wantRest
	}
}

// locate turns a path in the repository into an absolute one.
func locate(t testing.TB, path string) string {
	t.Helper()
	root, err := findRoot()
	if err != nil {
		t.Fatal(err)
	}
	return filepath.Join(root, filepath.FromSlash(path))
}

func findRoot() (string, error) {
	if errStartDir != nil {
		return "", errStartDir
	}
	for dir := startDir; ; dir = filepath.Dir(dir) {
		if _, err := os.Stat(filepath.Join(dir, "go.mod")); err == nil {
			return dir, nil
		}
		if dir == filepath.Dir(dir) {
			return "", errors.New("no go.mod above " + startDir)
		}
	}
}
