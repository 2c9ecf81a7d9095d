package cli

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/rogpeppe/go-internal/diff"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"holdfast/internal/testkit/programtest"
	"holdfast/stock"
)

// commands returns the argument path of every command.
func commands() (paths [][]string) {
	walk(tree(), func(cmd *cobra.Command) { paths = append(paths, strings.Fields(cmd.CommandPath())[1:]) })
	return paths
}

func TestEnumeratedFlagsAreCompleted(t *testing.T) {
	var all []*cobra.Command
	walk(tree(), func(cmd *cobra.Command) { all = append(all, cmd) })
	for flag, choices := range flagChoices {
		found := false
		for _, cmd := range all {
			if cmd.Flag(flag) == nil {
				continue
			}
			found = true
			path := strings.Fields(cmd.CommandPath())[1:]
			args := append(append([]string{"__complete"}, path...), "--"+flag, "")
			// An unknown variable must not break completion; fish sets HOLDFAST_ACTIVE_HELP.
			if _, out, errs := run([]string{"HOLDFAST_ACTIVE_HELP=0"}, args...); out != strings.Join(choices, "\n")+"\n:4\n" {
				t.Errorf("%q: %s%s", args, out, errs)
			}
		}
		if !found {
			t.Errorf("no command has --%s", flag)
		}
	}
}

func TestEveryFileFlagIsCompleted(t *testing.T) {
	walk(tree(), func(cmd *cobra.Command) {
		cmd.LocalFlags().VisitAll(func(f *pflag.Flag) {
			isFile := strings.HasSuffix(f.Name, "-file") || strings.HasPrefix(f.Usage, "PEM ") || strings.HasPrefix(f.Usage, "file ")
			if _, listed := flagFiles[f.Name]; isFile && !listed {
				t.Errorf("%s: flagFiles lacks --%s", cmd.CommandPath(), f.Name)
			}
		})
	})
}

func TestPathsAndSinksAreCompleted(t *testing.T) {
	// The number is a cobra.ShellCompDirective: 2 no space, 4 no files, 8 extensions, 16
	// directories.
	for line, want := range map[string]string{
		"serve --config":           "yaml yml json :8",
		"serve --data-dir":         ":16",
		"serve --sink":             "sqlite none postgres:// mysql:// :6",
		"serve --node-id":          ":4",
		"order get --ca":           "pem crt cert :8",
		"order get --api-key-file": ":0",
		"order get":                ":4",
		"cluster backup":           ":0",
		"cluster backup --from":    ":16",
		"wal verify":               ":16",
		"keys new --role":          "order view read support admin identity :4",
	} {
		_, out, errs := run(nil, append(strings.Fields("__complete "+line), "")...)
		if got := strings.Join(strings.Fields(out), " "); got != want {
			t.Errorf("%s: got %q, want %q: %s", line, got, want, errs)
		}
	}
}

func TestEnumeratedSettingsAreValidated(t *testing.T) {
	for _, flag := range []string{"log-level", "log-format", "log-requests"} {
		for _, value := range append([]string{"other"}, flagChoices[flag]...) {
			if code, _, errs := run(nil, "config", "check", "--"+flag, value); (code == ExitOK) == (value == "other") {
				t.Errorf("--%s %s: exit code %d: %s", flag, value, code, errs)
			}
		}
	}
}

func TestCompletionScriptsArePrinted(t *testing.T) {
	for shell, want := range map[string]string{"bash": "__start_holdfast", "zsh": "#compdef holdfast", "fish": "complete -c holdfast"} {
		if code, out, errs := run(nil, "completion", shell); code != ExitOK || !strings.Contains(out, want) || errs != "" {
			t.Errorf("%s: exit code %d: %s", shell, code, errs)
		}
	}
}

// listedUnder maps each flag in a text to the headings above it. The pattern captures a heading or
// a flag.
func listedUnder(text, pattern string) map[string][]string {
	listed := make(map[string][]string)
	var heading string
	for _, match := range regexp.MustCompile(pattern).FindAllStringSubmatch(text, -1) {
		if match[1] != "" {
			heading = match[1]
		} else {
			listed[match[2]] = append(listed[match[2]], heading)
		}
	}
	return listed
}

// The patterns of listedUnder.
const (
	inHelp    = `(?m)^(\w.+):$|^ {6}--([a-z-]+) `
	inManPage = `(?m)^\.S[SH] (.+)$|^\\fB--([a-z-]+)\\fP`
)

func TestEverySKUSettingIsListedInItsGroup(t *testing.T) {
	for _, command := range []string{"create", "update", "import"} {
		_, out, _ := run(nil, "sku", command, "--help")
		listed := listedUnder(out, inHelp)
		for _, setting := range stock.SKUSettings() {
			want := []string{setting.Group}
			if command == "update" && !setting.Mutable() {
				want = nil
			}
			if got := listed[setting.Flag()]; !slices.Equal(got, want) {
				t.Errorf("sku %s --%s: under %q, want %q", command, setting.Flag(), got, want)
			}
		}
	}
}

func TestEverySettingIsListedInItsGroup(t *testing.T) {
	groups := make(map[string]flagGroup)
	for _, group := range flagGroups {
		group.flags().VisitAll(func(f *pflag.Flag) { groups[f.Name] = group })
	}
	find(t, "serve").LocalFlags().VisitAll(func(f *pflag.Flag) {
		if _, ok := groups[f.Name]; !ok && f.Name != configFlag && f.Name != helpAllFlag {
			t.Errorf("--%s is in none of flagGroups", f.Name)
		}
	})

	dir := t.TempDir()
	if code, _, errs := run(nil, "man", dir); code != ExitOK {
		t.Fatal(errs)
	}
	for _, command := range []string{"serve", "doctor", "config show", "config check"} {
		help := func(flag string) map[string][]string {
			_, out, _ := run(nil, strings.Fields(command+" "+flag)...)
			_, usage, _ := strings.Cut(out, "\nUsage:")
			return listedUnder(usage, inHelp)
		}
		short, all := help("--help"), help("--help-all")
		page := filepath.Join(dir, "holdfast-"+strings.ReplaceAll(command, " ", "-")+".1")
		man := listedUnder(string(readFile(t, page)), inManPage)
		for name, group := range groups {
			want := []string{group.heading()}
			if !slices.Equal(all[name], want) || !slices.Equal(man[name], want) {
				t.Errorf("%s --%s: under %q in --help-all and %q in the man page, want %q", command, name, all[name], man[name], want)
			}
			if group.unstable {
				want = nil
			}
			if !slices.Equal(short[name], want) {
				t.Errorf("%s --%s: under %q in --help, want %q", command, name, short[name], want)
			}
		}
	}
}

func TestEveryCommandHasAManPage(t *testing.T) {
	t.Setenv("SOURCE_DATE_EPOCH", "1700000000")
	dir := filepath.Join(t.TempDir(), "share", "man1")
	_, out, errs := run(nil, "man", dir, "-o", "json")
	var written struct{ Pages []string }
	if err := json.Unmarshal([]byte(out), &written); err != nil || len(written.Pages) != len(commands()) {
		t.Fatalf("%v: %s%s", err, out, errs)
	}
	for _, page := range written.Pages {
		if text := string(readFile(t, page)); !strings.Contains(text, ".SH EXAMPLE") || !strings.Contains(text, "Nov 2023") {
			t.Errorf("%s lacks an example or the date:\n%s", page, text)
		}
	}
	for _, page := range []string{"holdfast.1", "holdfast-serve.1"} {
		cmd := exec.Command(programtest.Find(t, "man", "man-db"), "--warnings", "-l", filepath.Join(dir, page))
		cmd.Env = append(os.Environ(), "MANWIDTH=100", "MAN_KEEP_FORMATTING=", "LC_ALL=C.UTF-8", "MANPAGER=cat")
		var errs strings.Builder
		cmd.Stderr = &errs
		text, err := cmd.Output()
		if err != nil && strings.Contains(errs.String(), "exec") {
			programtest.Missing(t, "man cannot run here: "+errs.String())
		}
		if err != nil || errs.Len() > 0 || !strings.Contains(string(text), "codes:") {
			t.Errorf("%s: %v %s\n%s", page, err, &errs, text)
		}
	}
}

// The linker silently ignores -X for a variable that does not exist.
func TestDockerfileSetsTheCommit(t *testing.T) {
	commit = "0f1e2d3c"
	defer func() { commit = "" }()
	if got := build(); !strings.HasPrefix(got.Commit, commit) {
		t.Errorf("%+v", got)
	}
	dockerfile, err := os.ReadFile(filepath.Join("..", "..", "..", "deploy", "Dockerfile"))
	if err != nil {
		t.Fatal(err)
	}
	if want := "-X " + reflect.TypeFor[app]().PkgPath() + ".commit=$COMMIT"; !strings.Contains(string(dockerfile), want) {
		t.Errorf("deploy/Dockerfile does not set it: no %s", want)
	}
}

func TestVersionFlagSuggestsTheCommand(t *testing.T) {
	code, _, errs := run(nil, "--version")
	if code != ExitUsage || !strings.Contains(errs, "did you mean 'holdfast version'?") {
		t.Errorf("exit code %d\n%s", code, errs)
	}
}

// Scripts and service files depend on commands, flag names, types and defaults. The golden file is
// edited by hand, together with the changelog. compattest skips the flags marked as unstable.
func TestCommandsAndFlagsMatchGoldenFile(t *testing.T) {
	unstable := make(map[string]bool)
	for _, group := range flagGroups {
		group.flags().VisitAll(func(f *pflag.Flag) { unstable[f.Name] = group.unstable })
	}
	var got strings.Builder
	for _, path := range commands() {
		cmd := find(t, path...)
		fmt.Fprintln(&got, cmd.CommandPath()+strings.TrimPrefix(cmd.Use, cmd.Name()))
		cmd.LocalFlags().VisitAll(func(f *pflag.Flag) {
			name := "--" + f.Name
			if f.Shorthand != "" {
				name += ", -" + f.Shorthand
			}
			fmt.Fprintf(&got, "\t%s %s %q", name, f.Value.Type(), f.DefValue)
			if unstable[f.Name] && cmd.Flag(helpAllFlag) != nil {
				got.WriteString(" unstable")
			}
			got.WriteString("\n")
		})
	}
	golden, err := os.ReadFile("testdata/flags.golden")
	if err != nil {
		t.Fatal(err)
	}
	if d := diff.Diff("flags.golden", golden, "actual", []byte(got.String())); d != nil {
		t.Errorf("the command line changed:\n%s", d)
	}
}

func TestHelpOfAllCommandsIsWordedAlike(t *testing.T) {
	// The help has "repeatable" and "comma-separated" instead.
	unusual := regexp.MustCompile(`^$|^(A|An|The) |[^.]\.$|can be repeated|separated by commas`)
	summary, name := regexp.MustCompile(`^[A-Z].*[^.]$`), regexp.MustCompile(`^[a-z0-9]+(-[a-z0-9]+)*$`)
	shared := map[string]string{"addr": "", "ca": "", "dir": "", "program": "", "report": "", "no-wait": "", "payment-id": ""}
	walk(tree(), func(cmd *cobra.Command) {
		path := cmd.CommandPath()
		if !summary.MatchString(cmd.Short) {
			t.Errorf("%s: the summary is %q", path, cmd.Short)
		}
		runsAlone := reflect.ValueOf(cmd.RunE).Pointer() != reflect.ValueOf(group).Pointer()
		usage, _, _ := strings.Cut(cmd.UsageString(), "\n\n")
		if strings.Contains(usage, "[flags]") != runsAlone || strings.Contains(usage, "COMMAND") != cmd.HasSubCommands() {
			t.Errorf("%s: %s", path, usage)
		}
		cmd.LocalFlags().VisitAll(func(f *pflag.Flag) {
			if !name.MatchString(f.Name) || unusual.MatchString(f.Usage) {
				t.Errorf("%s --%s: %q", path, f.Name, f.Usage)
			}
			meaning := strings.TrimSuffix(f.Usage, " (required)")
			if other, ok := shared[f.Name]; ok && other == "" {
				shared[f.Name] = meaning
			} else if ok && other != meaning {
				t.Errorf("%s --%s: %q, but elsewhere %q", path, f.Name, f.Usage, other)
			}
		})
	})
}

func readFile(t *testing.T, path string) []byte {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return text
}
