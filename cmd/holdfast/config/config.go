// Package config fills flags from environment variables and a YAML file, and records the origin of
// every value. The precedence is flag, environment, file, default.
//
// Read parses the file and Resolve applies the layers. Errors name the variable or the file and
// line, and never repeat a value that looks like a secret.
package config

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/pflag"
)

// Prefix starts the name of every Holdfast environment variable.
const Prefix = "HOLDFAST_"

// Variable returns the environment variable for a flag: node-id becomes HOLDFAST_NODE_ID.
func Variable(flag string) string {
	return Prefix + strings.ToUpper(strings.ReplaceAll(flag, "-", "_"))
}

// Kind identifies a configuration layer.
type Kind string

// The layers, in increasing precedence.
const (
	Default     Kind = "default"
	File        Kind = "file"
	Environment Kind = "environment"
	Flag        Kind = "flag"
)

// Origin is the source of a value.
type Origin struct {
	Kind  Kind   `json:"kind"`
	Where string `json:"where,omitempty"` // file:line, variable or flag
}

// String returns, for example, "file holdfast.yaml:3".
func (o Origin) String() string { return strings.TrimSpace(string(o.Kind) + " " + o.Where) }

// Setting is the text of a flag value and its origin.
type Setting struct {
	Text   string
	Origin Origin
}

// Resolve sets each parsed flag that was not on the command line from env or file, and returns all
// settings by flag name. An invalid variable is an error even if a flag overrides it.
func Resolve(flags *pflag.FlagSet, env []string, file map[string]Setting) (map[string]Setting, error) {
	variables := make(map[string]string)
	for _, entry := range env {
		name, value, _ := strings.Cut(entry, "=")
		variables[name] = value
	}
	settings := make(map[string]Setting)
	var errs []error
	flags.VisitAll(func(f *pflag.Flag) {
		s, set := file[f.Name]
		if text, ok := variables[Variable(f.Name)]; ok {
			s = Setting{text, Origin{Environment, Variable(f.Name)}}
			set = true
		}
		valid := set && parses(f, s.Text)
		if valid && !f.Changed {
			err := f.Value.Set(s.Text)
			valid = err == nil
		}
		switch {
		case set && !valid:
			errs = append(errs, fmt.Errorf("%s: %w", s.Origin.Where, InvalidValue(f, s.Text)))
		case f.Changed:
			s = Setting{f.Value.String(), Origin{Flag, "--" + f.Name}}
		case set:
			f.Changed = true
		default:
			s = Setting{f.DefValue, Origin{Kind: Default}}
		}
		settings[f.Name] = s
	})
	return settings, errors.Join(errs...)
}

// parses reports whether text is valid for the type of f, without setting f.
func parses(f *pflag.Flag, text string) bool {
	var err error
	switch f.Value.Type() {
	case "int", "int64":
		_, err = strconv.ParseInt(text, 0, 64)
	case "uint", "uint64":
		_, err = strconv.ParseUint(text, 0, 64)
	case "float64":
		_, err = strconv.ParseFloat(text, 64)
	case "bool":
		_, err = strconv.ParseBool(text)
	case "duration":
		_, err = time.ParseDuration(text)
	}
	return err == nil
}

var typeNames = map[string]string{
	"int":      "an integer",
	"int64":    "an integer",
	"uint":     "a non-negative integer",
	"uint64":   "a non-negative integer",
	"float64":  "a number",
	"bool":     "true or false",
	"duration": "a duration such as 20s (units: ms, s, m, h)",
}

// InvalidValue returns the error for a value that f does not accept.
func InvalidValue(f *pflag.Flag, text string) error {
	if want := typeNames[f.Value.Type()]; want != "" {
		if f.Value.Type() == "int64" && strings.HasSuffix(strings.ToUpper(text), "B") {
			want += ", in bytes and without a unit"
		}
		return fmt.Errorf("expected %s, got %s", want, quote(text))
	}
	return fmt.Errorf("invalid value %s", quote(text))
}

// quote shortens text for an error message. It hides URLs and API keys.
func quote(text string) string {
	if strings.Contains(text, "@") || strings.Contains(text, "://") || strings.Contains(text, "hf_") {
		return "(redacted)"
	}
	return fmt.Sprintf("%.40q", text)
}

// Suggest returns "; did you mean NAME?" for the name closest to word, or "" if none is close. It
// ignores case and separators, and accepts a unique prefix.
func Suggest(word string, names []string) string {
	word = normalize(word)
	if word == "" || len(word) > 64 {
		return ""
	}
	best := ""
	limit := max(1, min(3, len(word)/3))
	var prefixed []string
	for _, name := range slices.Compact(slices.Sorted(slices.Values(names))) {
		if d := editDistance(word, normalize(name)); d <= limit {
			best = name
			limit = d - 1
		}
		if len(word) >= 3 && strings.HasPrefix(normalize(name), word) {
			prefixed = append(prefixed, name)
		}
	}
	if best == "" && len(prefixed) == 1 {
		best = prefixed[0]
	}
	if best == "" {
		return ""
	}
	return "; did you mean " + best + "?"
}

var separators = strings.NewReplacer("-", "", "_", "", ".", "", " ", "")

func normalize(word string) string {
	return separators.Replace(strings.TrimPrefix(strings.ToUpper(word), Prefix))
}

// editDistance counts insertions, deletions, substitutions and swaps of adjacent bytes.
func editDistance(a, b string) int {
	d := make([][]int, len(a)+1) // d[i][j] is the distance between a[:i] and b[:j]
	for i := range d {
		d[i] = make([]int, len(b)+1)
		for j := range d[i] {
			switch {
			case i == 0 || j == 0:
				d[i][j] = i + j
			case a[i-1] == b[j-1]:
				d[i][j] = d[i-1][j-1]
			case i > 1 && j > 1 && a[i-1] == b[j-2] && a[i-2] == b[j-1]:
				d[i][j] = 1 + min(d[i-1][j], d[i][j-1], d[i-2][j-2])
			default:
				d[i][j] = 1 + min(d[i-1][j], d[i][j-1], d[i-1][j-1])
			}
		}
	}
	return d[len(a)][len(b)]
}
