package config

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"time"
	"unicode"

	"github.com/spf13/pflag"
	"go.yaml.in/yaml/v3"
)

const (
	// maxFileBytes keeps a wrong path, such as a device, from being read without end.
	maxFileBytes = 1 << 20
	// maxErrors are reported per file, so that a wrong file does not fill the screen.
	maxErrors = 10
	// pipeTimeout keeps a pipe whose writer hangs from blocking the start forever.
	pipeTimeout = 30 * time.Second
)

// Read parses a configuration file: one flat YAML mapping from the names of flags to scalars. It
// does not set the flags.
func Read(path string, flags *pflag.FlagSet) (map[string]Setting, error) {
	// Without O_NONBLOCK, opening a pipe that has no writer would hang.
	f, err := os.OpenFile(path, os.O_RDONLY|syscall.O_NONBLOCK, 0)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	_ = f.SetReadDeadline(time.Now().Add(pipeTimeout)) // fails for regular files, which need none
	text, err := io.ReadAll(io.LimitReader(f, maxFileBytes+1))
	if err != nil {
		return nil, err
	}
	return parse(path, text, flags)
}

// AnchorPaths makes the relative paths in the named settings start at the directory of their file,
// so that the file works from any working directory. A pipe has no such directory.
func AnchorPaths(file string, settings map[string]Setting, names []string) {
	if info, err := os.Stat(file); err != nil || !info.Mode().IsRegular() {
		return
	}
	dir, _ := filepath.Split(file)
	for _, name := range names {
		if s := settings[name]; s.Text != "" && !filepath.IsAbs(s.Text) {
			s.Text = dir + s.Text // filepath.Join would resolve ".." without following links.
			settings[name] = s
		}
	}
}

func parse(path string, text []byte, flags *pflag.FlagSet) (map[string]Setting, error) {
	pairs, err := decodeMapping(text)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	var names []string
	flags.VisitAll(func(f *pflag.Flag) { names = append(names, f.Name) })
	settings := make(map[string]Setting)
	var errs []error
	for i := 0; i < len(pairs) && len(errs) < maxErrors; i += 2 {
		key := pairs[i].Value
		value := pairs[i+1]
		where := fmt.Sprintf("%s:%d", path, pairs[i].Line)
		if f := flags.Lookup(key); f == nil || pairs[i].Kind != yaml.ScalarNode {
			errs = append(errs, fmt.Errorf("%s: unknown setting %s%s", where, quote(key), Suggest(key, names)))
		} else if first, ok := settings[key]; ok {
			errs = append(errs, fmt.Errorf("%s: %s: already set at %s", where, key, first.Origin.Where))
		} else if err := checkValue(f, value); err != nil {
			errs = append(errs, fmt.Errorf("%s: %s: %w", where, key, err))
		}
		settings[key] = Setting{value.Value, Origin{File, where}}
	}
	if errs != nil {
		return nil, errors.Join(errs...)
	}
	return settings, nil
}

// decodeMapping returns alternating keys and values. Decoding into nodes does not expand aliases,
// so memory stays proportional to the text.
func decodeMapping(text []byte) ([]*yaml.Node, error) {
	switch {
	case len(text) > maxFileBytes:
		return nil, fmt.Errorf("file is larger than %d bytes", maxFileBytes)
	case len(bytes.TrimSpace(text)) == 0:
		return nil, errors.New("file is empty; add a comment if that is intended")
	}
	var doc yaml.Node
	d := yaml.NewDecoder(bytes.NewReader(text))
	switch err := d.Decode(&doc); {
	case errors.Is(err, io.EOF):
		return nil, nil // only comments
	case err != nil:
		return nil, fmt.Errorf(`%w (quote values with special characters, such as "[::1]:8080")`, err)
	case !errors.Is(d.Decode(new(yaml.Node)), io.EOF):
		return nil, errors.New("expected a single YAML document")
	case doc.Content[0].Kind != yaml.MappingNode:
		return nil, errors.New(`expected lines such as "node-id: n1"`)
	}
	return doc.Content[0].Content, nil
}

// decimal excludes 010 and 1_000, whose meaning depends on the YAML version.
var decimal = regexp.MustCompile(`^-?(0|[1-9][0-9]*)$`)

func checkValue(f *pflag.Flag, n *yaml.Node) error {
	wantString := f.Value.Type() == "string" || f.Value.Type() == "duration"
	switch {
	case n.Kind == yaml.AliasNode || n.Anchor != "" || n.Style&yaml.TaggedStyle != 0:
		return errors.New("anchors, aliases and tags are not supported")
	case n.Kind != yaml.ScalarNode:
		return errors.New("expected a single value, not a list or mapping")
	case n.Tag == "!!null":
		return errors.New("missing value; omit the key to use the default")
	case strings.ContainsFunc(n.Value, func(r rune) bool { return !unicode.IsPrint(r) }):
		return errors.New("value contains a line break or an unprintable character")
	case !parses(f, n.Value), strings.Contains(f.Value.Type(), "int") && !decimal.MatchString(n.Value),
		f.Value.Type() == "bool" && len(n.Value) == 1: // strconv accepts 1 and t, YAML does not
		return InvalidValue(f, n.Value)
	case wantString && n.Tag != "!!str":
		return fmt.Errorf("expected a string; put %s in quotes", n.Value)
	case !wantString && n.Tag == "!!str":
		return fmt.Errorf("%w; remove the quotes", InvalidValue(f, n.Value))
	}
	return nil
}
