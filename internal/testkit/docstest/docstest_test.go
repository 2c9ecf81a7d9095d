package docstest

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// recorder collects the errors that a check reports.
type recorder struct {
	testing.TB
	errors []string
}

func (r *recorder) Errorf(format string, args ...any) {
	r.errors = append(r.errors, fmt.Sprintf(format, args...))
}

func TestAnOutdatedSectionFailsUntilItIsRefreshed(t *testing.T) {
	const page = "# Title\n<!-- a begins -->\n%s<!-- a ends -->\n<!-- b begins -->\nkept\n<!-- b ends -->\n"
	root := t.TempDir()
	for name, text := range map[string]string{"go.mod": "", "page.md": fmt.Sprintf(page, "old\n")} {
		if err := os.WriteFile(filepath.Join(root, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	before := startDir
	startDir = filepath.Join(root, "some", "package")
	t.Cleanup(func() { startDir = before })
	check := func(refresh string) string {
		t.Setenv("REFRESH_DOCS", refresh)
		r := &recorder{TB: t}
		Section(r, "page.md", "a", "new\n")
		return strings.Join(r.errors, "\n")
	}

	if got := check(""); !strings.Contains(got, `line 3 is "old"`) {
		t.Errorf("outdated: %q", got)
	}
	if got := check("1") + check(""); got != "" {
		t.Errorf("refreshed: %q", got)
	}
	if got := Read(t, "page.md"); got != fmt.Sprintf(page, "new\n") {
		t.Errorf("the page is %q", got)
	}
}

func TestBrokenMarksAreRejected(t *testing.T) {
	const begin, end = "<!-- a begins -->\n", "<!-- a ends -->\n"
	for name, page := range map[string]string{
		"no marks": "text\n", "no end": begin, "no beginning": end, "swapped": end + begin, "twice": begin + end + begin + end,
	} {
		if got, err := replaceSection(page, "a", "new\n"); err == nil {
			t.Errorf("%s: accepted as %q", name, got)
		}
	}
}

func TestTableEscapesBars(t *testing.T) {
	got := Table([]string{"a", "b"}, [][]string{{"x|y", ""}})
	if want := "| a | b |\n|---|---|\n| x\\|y |  |\n"; got != want {
		t.Errorf("%q, want %q", got, want)
	}
}
