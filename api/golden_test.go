package api

import (
	"flag"
	"fmt"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"holdfast/internal/testkit/racetest"
)

var updateGolden = flag.Bool("update", false, "rewrite "+goldenFile)

const goldenFile = "testdata/responses.golden"

// prose matches the JSON members whose wording is not part of the API, and the random request ID.
var prose = regexp.MustCompile(
	`"(title|detail|reason|request_id|plan|step|down|duplicate)":("(\\.|[^"\\])*"|\[[^\]]*\])`)

// seeded matches the members that depend on the random seed of a draw.
var seeded = regexp.MustCompile(`"(commitment|seed|digest)":"[0-9a-f]{64}"|"(next_cursor)":"__[4-7][\w-]*"`)

// transcript maps each distinct response to the requests that received it.
type transcript map[string][]string

func (tr transcript) add(request string, a response) {
	body := prose.ReplaceAllString(a.body, `"$1":*`)
	body = seeded.ReplaceAllString(body, `"$1$2":*`)
	opaque := a.status < 400 && strings.Contains(request, "/openapi.json")
	if body != "" && (opaque || !strings.Contains(a.header.Get("Content-Type"), "json")) {
		body = "*"
	}
	text := fmt.Sprintln(a.status)
	for _, name := range slices.Sorted(maps.Keys(a.header)) {
		value := strings.Join(a.header[name], ", ")
		if name == "Cache-Control" && value == "no-store" {
			continue // the default; checkContract requires the header
		}
		if name == "X-Request-Id" || name == "Content-Length" || (opaque && name == "Etag") {
			value = "*"
		}
		text += name + ": " + value + "\n"
	}
	tr[text+body] = append(tr[text+body], "> "+request+"\n")
}

func (tr transcript) blocks() (blocks []string) {
	for _, response := range slices.Sorted(maps.Keys(tr)) {
		slices.Sort(tr[response])
		blocks = append(blocks, strings.TrimSpace(strings.Join(tr[response], "")+response))
	}
	return blocks
}

// The golden file pins status, headers and body of every route, problem code and bad input.
func TestResponsesMatchGoldenFile(t *testing.T) {
	racetest.Skip(t, "sequential requests")
	t.Parallel()
	tr := transcript{}
	tr.addScenario(t)
	tr.addBadInputs(t)
	for _, op := range servedOperations(t) {
		for _, code := range op.codes() {
			name := op.label()
			t.Run(name, func(t *testing.T) {
				a := newAttempt(t, op)
				a.provoke(t, code)
				tr.add(name, a.send(t))
			})
		}
	}
	got := tr.blocks()
	if *updateGolden {
		if err := os.WriteFile(goldenFile, []byte(strings.Join(got, "\n\n")+"\n"), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	text, err := os.ReadFile(goldenFile)
	if err != nil {
		t.Fatal(err)
	}
	want := strings.Split(strings.TrimSpace(string(text)), "\n\n")
	for _, block := range slices.Concat(want, got) {
		if !slices.Contains(got, block) {
			t.Errorf("missing response:\n%s", block)
		} else if !slices.Contains(want, block) {
			t.Errorf("unexpected response:\n%s", block)
		}
	}
}

func (tr transcript) addScenario(t *testing.T) {
	for _, e := range runScenario(t) {
		tr.add(e.call, e.response)
	}
}

func (tr transcript) addBadInputs(t *testing.T) {
	s := newFixture(t)
	for _, c := range handlerCases() {
		send := s.public
		if c.admin {
			send = s.admin
		}
		tr.add(fmt.Sprintf("%.60s %#.100q %.50q", c.call, c.body, c.headers), send(c.call, c.body, c.headers...))
	}
}
