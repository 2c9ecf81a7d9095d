package cli

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/spf13/pflag"

	"holdfast/internal/testkit/docstest"
)

const (
	settingsPage = "docs/reference/configuration.md"
	exampleFile  = "deploy/holdfast.yaml"
)

// The generated parts of docs/reference/configuration.md are up to date.
func TestDocsOfConfiguration(t *testing.T) {
	var reference strings.Builder
	for _, group := range flagGroups {
		var rows [][]string
		group.flags().VisitAll(func(f *pflag.Flag) {
			value := ""
			if f.DefValue != "" {
				value = "`" + f.DefValue + "`"
			}
			rows = append(rows, []string{"`" + f.Name + "`", value, f.Usage})
		})
		fmt.Fprintf(&reference, "\n### %s\n\n%s", group.heading(), docstest.Table([]string{"setting", "default", "meaning"}, rows))
	}
	docstest.Section(t, settingsPage, "settings", reference.String()+"\n")

	_, block, _ := strings.Cut(docstest.Read(t, settingsPage), "```yaml\n")
	block, _, _ = strings.Cut(block, "```\n")
	t.Chdir(t.TempDir())
	if err := os.WriteFile("holdfast.yaml", []byte(block), 0o600); err != nil {
		t.Fatal(err)
	}
	code, out, errs := run([]string{"HOLDFAST_HTTP=127.0.0.1:9080"}, "config", "show", "--origin", "--config", "holdfast.yaml", "--shards", "8")
	if code != ExitOK || strings.Count(block, "\n") < 3 {
		t.Fatalf("exit code %d: %s%s", code, errs, block)
	}
	kept := "```\n"
	for line := range strings.Lines(out) {
		if !strings.HasSuffix(line, "  default\n") {
			kept += line
		}
	}
	docstest.Section(t, settingsPage, "output", kept+"```\n")
}

// deploy/holdfast.yaml yields the defaults, both as shipped and with every key uncommented.
func TestDocsOfTheExampleFile(t *testing.T) {
	var example strings.Builder
	example.WriteString("# Settings of 'holdfast serve --config FILE'. Every key is commented out and shows its default.\n" +
		"# Flags and environment variables override this file. Validate it with 'holdfast config check'.\n" +
		"# " + unstableNote + "\n")
	for _, group := range flagGroups {
		fmt.Fprintf(&example, "\n# --- %s ---\n", group.heading())
		group.flags().VisitAll(func(f *pflag.Flag) {
			fmt.Fprintf(&example, "\n# %s\n#%s: %s\n", f.Usage, f.Name, cmp.Or(f.DefValue, "''"))
		})
	}
	docstest.File(t, exampleFile, example.String())

	_, plain, _ := run(nil, "config", "show", "-o", "json")
	if code, out, errs := run(nil, "config", "show", "-o", "json", "--config", "../../../"+exampleFile); code != ExitOK || out != plain {
		t.Errorf("as shipped: exit code %d: %s", code, errs)
	}
	var unmarked strings.Builder
	for line := range strings.Lines(example.String()) {
		if !strings.HasPrefix(line, "# ") {
			unmarked.WriteString(strings.TrimPrefix(line, "#"))
		}
	}
	dir, file := filepath.Split(writeFile(t, unmarked.String()))
	t.Chdir(dir) // The default of data-dir is relative.
	for name, s := range shown(t, nil, "--config", file) {
		if !strings.HasPrefix(s.Origin.Where, file+":") {
			t.Errorf("%s comes from %v", name, s.Origin)
		}
	}
	if code, out, _ := run(nil, "config", "show", "-o", "json", "--config", file); code != ExitOK || out != plain {
		t.Errorf("uncommented: exit code %d: %s", code, out)
	}
}
