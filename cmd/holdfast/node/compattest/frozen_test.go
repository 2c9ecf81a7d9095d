package compattest

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"holdfast/cluster/meta"
	"holdfast/internal/testkit/docstest"
	"holdfast/internal/vfs"
	"holdfast/stock"
	"holdfast/stock/ledger"
	"holdfast/wal"
)

const sumsFile = "SHA256SUMS"

// checksums returns what sha256sum prints for the files of a release.
func checksums(t *testing.T, folder string) (sums []byte) {
	paths, err := filepath.Glob(filepath.Join(folder, "[a-z]*"))
	check(t, err)
	for _, path := range paths {
		sums = fmt.Appendf(sums, "%x  %s\n", sha256.Sum256(readFile(t, path)), filepath.Base(path))
	}
	return sums
}

func TestFilesOfEveryReleaseAreUnchanged(t *testing.T) {
	eachRelease(t, func(t *testing.T, folder string) {
		if got := checksums(t, folder); !bytes.Equal(got, readFile(t, folder, sumsFile)) {
			t.Errorf("the files differ from %s; restore them with git, and change the code instead:\n%s", sumsFile, got)
		}
	})
}

// A released level gains no command and no event type, so its fixtures must have all of them.
func TestFilesOfThisLevelHaveEveryCommandAndEvent(t *testing.T) {
	eachRelease(t, func(t *testing.T, folder string) {
		if _, rec := unpack(t, folder, "backup"); rec.Level == stock.Level {
			checkCoverage(t, folder)
		}
	})
}

func checkCoverage(t *testing.T, folder string) {
	const advice = "a new one needs a new feature level, and a step in the scenario; see docs/reference/compatibility.md"
	seen, metaSeen := make(map[string]bool), make(map[string]bool)
	for _, name := range nodeFixtures {
		dir, rec := unpack(t, folder, name)
		for _, event := range rec.Feed["start"] {
			seen[event.(map[string]any)["type"].(string)] = true
		}
		check(t, wal.ReadCommands(vfs.OS{}, filepath.Join(dir, "data", "wal"), func(group uint32, _, _ uint64, data []byte) error {
			if group == 0 {
				_, c, err := meta.DecodeEntry(data)
				metaSeen[fmt.Sprintf("%T", c)] = true
				return err
			}
			p, err := ledger.DecodeProposal(data)
			for _, c := range p.Commands {
				seen[c.Kind().String()] = true
			}
			return err
		}))
	}
	for _, traits := range ledger.Kinds() {
		if _, isCommand := traits.New().(ledger.Command); isCommand && !seen[traits.Name] {
			t.Errorf("no log has the command %s: %s", traits.Name, advice)
		}
	}
	for _, eventType := range stock.AllEventTypes() {
		if name := eventType.Info().Name; !seen[name] {
			t.Errorf("no feed has the event type %s: %s", name, advice)
		}
	}
	if want := countMetaKinds(t); len(metaSeen) != want {
		t.Errorf("of %d commands of the meta group, the logs have %v: %s", want, metaSeen, advice)
	}
}

// countMetaKinds counts the kinds that the decoder recognizes, because their table is private.
func countMetaKinds(t *testing.T) (count int) {
	for kind := range 256 {
		entry, err := meta.EncodeMessage([]any{[]int{kind, 0}, []int{}})
		check(t, err)
		if _, _, err := meta.DecodeEntry(entry); !errors.Is(err, meta.ErrUnknownCommand) {
			count++
		}
	}
	return count
}

func TestPublicNamesOfEveryReleaseStillExist(t *testing.T) {
	current := surface(t)
	eachRelease(t, func(t *testing.T, folder string) {
		for line := range strings.Lines(string(readFile(t, folder, "surface.txt"))) {
			if name := strings.TrimSpace(line); !slices.Contains(current, name) {
				t.Errorf("%q is gone: keep it beside the new name; see docs/reference/compatibility.md", name)
			}
		}
	})
}

// surface lists the stable names. It reads files that other tests keep equal to the code.
func surface(t *testing.T) (names []string) {
	// add takes the last group of each match as a name. If the pattern has a first group, that one
	// matches the heading of the following names.
	add := func(kind, text, pattern string) {
		before, heading := len(names), ""
		for _, m := range regexp.MustCompile("(?m)"+pattern).FindAllStringSubmatch(text, -1) {
			if name := m[len(m)-1]; name != "" {
				names = append(names, kind+" "+heading+strings.ReplaceAll(name, "| `", ""))
			} else {
				heading = m[1] + " "
			}
		}
		if len(names) < before+10 {
			t.Fatalf("vacuous: %d names of the kind %s", len(names)-before, kind)
		}
	}
	const firstCell = "^\\| `([\\w.]+)`"
	_, paths, _ := strings.Cut(docstest.Read(t, "api/openapi.yaml"), "\npaths:")
	paths = regexp.MustCompile(`\n\w`).Split(paths, 2)[0]
	add("route", paths, `^  ['"]?(/\S*?)['"]?:$|^    (get|put|post|patch|delete):`)
	add("code", section(t, "docs/reference/api.md", "codes"), "^\\| (\\d+ \\| `\\w+)")
	add("setting", section(t, "docs/reference/api.md", "sku settings"), firstCell)
	add("event", section(t, "docs/guides/feed.md", "event types"), firstCell)
	const command = `holdfast(?: [a-z][a-z-]*)*` // without its arguments
	flags := docstest.Read(t, "cmd/holdfast/cli/testdata/flags.golden")
	flags = regexp.MustCompile(`(?m)^\t.* unstable$`).ReplaceAllString(flags, "")
	add("command", flags, `^`+command)
	add("flag", flags, `^(`+command+`)|^\t(--[\w-]+)`)
	stable := regexp.MustCompile(`holdfast_\w+`).FindAllString(section(t, "docs/operating/monitoring.md", "stable metrics"), -1)
	add("metric", docstest.Read(t, "cmd/holdfast/node/testdata/metrics.golden"), `^(?:`+strings.Join(stable, "|")+`) .*`)
	add("stable metric", strings.Join(stable, "\n"), `.+`)
	add("member", strings.Join(contractMembers(t), "\n"), `.+`)
	add("column", strings.Join(documentedColumns(t), "\n"), `.+`)
	// These commands are for trying and measuring, and may change.
	return slices.DeleteFunc(names, regexp.MustCompile(` holdfast (bench|demo)\b|/debug/`).MatchString)
}

// contractMembers returns the JSON members of each named schema, such as Order.total.
func contractMembers(t *testing.T) (members []string) {
	var contract struct {
		Components struct{ Schemas map[string]schema }
	}
	check(t, yaml.Unmarshal([]byte(docstest.Read(t, "api/openapi.yaml")), &contract))
	for name, s := range contract.Components.Schemas {
		members = s.appendMembers(members, name)
	}
	slices.Sort(members)
	return slices.Compact(members)
}

type schema struct {
	Properties map[string]schema
	Items      *schema
	AllOf      []schema `yaml:"allOf"`
}

func (s *schema) appendMembers(members []string, path string) []string {
	for name, member := range s.Properties {
		members = member.appendMembers(append(members, path+"."+name), path+"."+name)
	}
	for _, part := range s.AllOf {
		members = part.appendMembers(members, path)
	}
	if s.Items != nil {
		members = s.Items.appendMembers(members, path)
	}
	return members
}

// documentedColumns returns the columns of the tables that shops query, such as orders.total.
func documentedColumns(t *testing.T) (columns []string) {
	_, rest, _ := strings.Cut(docstest.Read(t, "docs/guides/storage.md"), "| table | columns |\n|---|---|\n")
	rows, _, _ := strings.Cut(rest, "\n| `cursor`")
	for row := range strings.Lines(rows) {
		names := regexp.MustCompile("`(\\w+)`").FindAllStringSubmatch(row, -1)
		for _, column := range names[1:] {
			columns = append(columns, names[0][1]+"."+column[1])
		}
	}
	return columns
}

func section(t *testing.T, page, name string) string {
	_, rest, _ := strings.Cut(docstest.Read(t, page), "<!-- "+name+" begins -->")
	text, _, _ := strings.Cut(rest, "<!-- "+name+" ends -->")
	return text
}
