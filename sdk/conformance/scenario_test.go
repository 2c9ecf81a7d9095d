package conformance

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"go.yaml.in/yaml/v3"
)

// object is a JSON object or a YAML mapping.
type object = map[string]any

// scenario is one file of the directory scenarios. docs/design/conformance.md explains the fields.
type scenario struct {
	About      string
	Needs      string
	Alone      bool
	Runs       map[string]object
	SKUs       map[string]object
	Promotions []any
	Steps      []step
	Ledger     any
	Refunds    map[string]string

	name string
}

// step has exactly one of Call, Together, Await, Deliver and Browser.
type step struct {
	Call     string
	Together []step
	Await    string
	Deliver  bool
	Browser  object

	Client                      string
	With                        object
	Sign                        *signature
	Times                       int
	Each                        string
	Background, Repeat, Resolve bool

	Faults     []string
	Then       string
	OnlyGroups bool `yaml:"only_groups"`

	Want     any
	Sent     []any
	Requests *int
	As       string
}

// signature describes the headers of a webhook.
type signature struct {
	Secrets []string
	Age     time.Duration
	Payload string // the default is the payload of the call
}

func loadScenarios(t *testing.T) (all []*scenario) {
	t.Helper()
	files, err := filepath.Glob("scenarios/*.yaml")
	must(t, err)
	for _, file := range files {
		content, err := os.ReadFile(file)
		must(t, err)
		s := &scenario{name: strings.TrimSuffix(filepath.Base(file), ".yaml")}
		decoder := yaml.NewDecoder(bytes.NewReader(content))
		decoder.KnownFields(true)
		if err := decoder.Decode(s); err != nil {
			t.Fatalf("%s: %v", file, err)
		}
		all = append(all, s)
	}
	return all
}

// show returns a value as one line of JSON.
func show(value any) string {
	var line strings.Builder
	encoder := json.NewEncoder(&line)
	encoder.SetEscapeHTML(false)
	if err := encoder.Encode(value); err != nil {
		panic(err) // all values come from JSON or YAML
	}
	return strings.TrimSpace(line.String())
}

// at returns the value at a path such as "value.0.order", or nil.
func at(value any, path string) any {
	for name := range strings.SplitSeq(path, ".") {
		switch parent := value.(type) {
		case object:
			value = parent[name]
		case []any:
			i, err := strconv.Atoi(name)
			if err != nil || i >= len(parent) {
				return nil
			}
			value = parent[i]
		default:
			return nil
		}
	}
	return value
}

func text(value any, path string) string {
	s, _ := at(value, path).(string)
	return s
}

func number(value any, path string) int64 {
	n, _ := at(value, path).(float64)
	return int64(n)
}

func list(value any, path string) []any {
	items, _ := at(value, path).([]any)
	return items
}

// expand returns a copy of a YAML value with JSON's types, in which variables are replaced. A
// string "$name" becomes the variable's value, and "${name}" inside a string becomes its text.
func expand(value any, lookUp func(path string) any) any {
	switch value := value.(type) {
	case int:
		return float64(value)
	case string:
		if path, ok := strings.CutPrefix(value, "$"); ok && !strings.HasPrefix(path, "{") {
			return lookUp(path)
		}
		return os.Expand(value, func(path string) string { return fmt.Sprint(lookUp(path)) })
	case []any:
		items := make([]any, len(value))
		for i := range value {
			items[i] = expand(value[i], lookUp)
		}
		return items
	case object:
		fields := make(object)
		for name := range value {
			fields[name] = expand(value[name], lookUp)
		}
		return fields
	}
	return value
}

// mismatch returns the first difference between got and the pattern want, or nil. An absent value
// matches false and the empty list.
func mismatch(path string, got, want any) error {
	ok := false
	switch want := want.(type) {
	case object:
		return mismatchOfFields(path, got, want)
	case []any:
		items, isList := got.([]any)
		ok = (isList || got == nil) && len(items) == len(want)
		for i := 0; ok && i < len(want); i++ {
			if err := mismatch(fmt.Sprint(path, ".", i), items[i], want[i]); err != nil {
				return err
			}
		}
	case string:
		s, _ := got.(string)
		ok = s != "" && (want == "*" || slices.Contains(strings.Split(want, "|"), s))
	default:
		ok = got == want || (got == nil && want == false)
	}
	if !ok {
		return fmt.Errorf("%s is %s, want %s", path, show(got), show(want))
	}
	return nil
}

func mismatchOfFields(path string, got any, want object) error {
	if pattern, ok := want["includes"]; ok {
		items, _ := got.([]any)
		if !slices.ContainsFunc(items, func(item any) bool { return mismatch("", item, pattern) == nil }) {
			return fmt.Errorf("%s does not include %s", path, show(pattern))
		}
		return nil
	}
	names := slices.Sorted(maps.Keys(want))
	if want["outcome"] != nil { // A wrong outcome explains all other differences.
		names = slices.Insert(names, 0, "outcome")
	}
	for _, name := range names {
		if err := mismatch(path+"."+name, at(got, name), want[name]); err != nil {
			return err
		}
	}
	return nil
}

func TestPatterns(t *testing.T) {
	for _, c := range []struct{ got, want, difference string }{
		{`{"a":1,"b":2}`, `{"a":1}`, ""},
		{`{"a":{"b":1}}`, `{"a":{"b":2}}`, "x.a.b is 1, want 2"},
		{`{"code":"a","outcome":"ok"}`, `{"code":"b","outcome":"refused"}`, `x.outcome is "ok", want "refused"`},
		{`"b"`, `"a|b"`, ""},
		{`""`, `"*"`, `x is "", want "*"`},
		{`{}`, `{"a":false,"b":[],"c":null}`, ""},
		{`{}`, `{"a":0}`, "x.a is null, want 0"},
		{`{"a":{}}`, `{"a":null}`, "x.a is {}, want null"},
		{`[1,2]`, `[1]`, "x is [1,2], want [1]"},
		{`[1,2]`, `[1,3]`, "x.1 is 2, want 3"},
		{`[1,2]`, `{"includes":2}`, ""},
		{`[1,2]`, `{"includes":3}`, "x does not include 3"},
	} {
		var got, want any
		must(t, json.Unmarshal([]byte(c.got), &got))
		must(t, json.Unmarshal([]byte(c.want), &want))
		difference := ""
		if err := mismatch("x", got, want); err != nil {
			difference = err.Error()
		}
		if difference != c.difference {
			t.Errorf("%s against %s: %q, want %q", c.got, c.want, difference, c.difference)
		}
	}
}

// An author of a driver has only the guide, so the guide must have every call and every fault.
func TestGuideMatchesScenarios(t *testing.T) {
	guide, err := os.ReadFile(filepath.Join(root, "docs/design/conformance.md"))
	must(t, err)
	names := slices.Collect(maps.Keys(faults))
	for _, s := range loadScenarios(t) {
		if s.About == "" || len(s.Steps) == 0 {
			t.Errorf("%s needs the fields about and steps", s.name)
		}
		for _, step := range s.Steps {
			names = append(names, step.Call)
		}
	}
	for _, name := range names {
		if name != "" && !bytes.Contains(guide, []byte("`"+name+"`")) {
			t.Errorf("the guide does not describe %s", name)
		}
	}
}
