package conformance

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"holdfast/internal/longtest"
)

// mutation replaces a text that occurs exactly once in a file. The path is relative to the root.
type mutation struct{ file, from, to string }

// apply reads one form of the file, such as a copy or its compiled form, and writes the mutant.
func (m *mutation) apply(t *testing.T, input, output string) {
	t.Helper()
	source, err := os.ReadFile(input)
	must(t, err)
	if n := strings.Count(string(source), m.from); n != 1 {
		t.Fatalf("%s has %q %d times; update the mutation in the table of languages", input, m.from, n)
	}
	must(t, os.WriteFile(output, []byte(strings.Replace(string(source), m.from, m.to, 1)), 0o600))
}

// TestBrokenClientsFail is long, so this test reports an outdated mutation early.
func TestMutationsApply(t *testing.T) {
	for _, l := range languages {
		for _, m := range []mutation{l.retryMark, l.replayCheck} {
			m.apply(t, filepath.Join(root, m.file), filepath.Join(t.TempDir(), "mutated"))
		}
	}
}

// A mutant must fail because of the harm that it does, and not because it has crashed.
// TestConformance shows that the same scenarios pass without the mutation.
func TestBrokenClientsFail(t *testing.T) {
	longtest.Skip(t, "builds two mutants of each client")
	scenarios, cluster := loadScenarios(t), startCluster(t)
	for _, l := range languages {
		for _, c := range []struct {
			name, scenario string
			mutation       mutation
			want           []string
		}{
			{"retry-mark", "delayed-attempt", l.retryMark, []string{
				"lacks Idempotency-Retry", "result.status is 201, want 409", "the sale checker found", "duplicated 1",
			}},
			{"replay-check", "replay-cancelled", l.replayCheck, []string{`step 4: result.outcome is "accepted", want "refused"`}},
		} {
			t.Run(l.name+"/"+c.name, func(t *testing.T) {
				s := scenarios[slices.IndexFunc(scenarios, func(s *scenario) bool { return s.name == c.scenario })]
				d := startDriver(t, l.driver(t, &c.mutation))
				findings, transcript := play(t, cluster, d, s, s.Variants["single"])
				for _, want := range c.want {
					if !strings.Contains(findings, want) {
						t.Fatalf("the findings lack %q:\n%s\n\n%s", want, findings, transcript)
					}
				}
				t.Log(findings)
			})
		}
	}
}
