// Package monitoring parses the metric tables of docs/operating/monitoring.md. Its tests check that
// the alerts and the dashboard in deploy use only documented metrics and labels. A test in package
// node compares the tables with a running node.
package monitoring

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// ErrPage reports a missing or malformed metric table.
var ErrPage = errors.New("monitoring: no table of metrics")

// Metric is one row of the table.
type Metric struct {
	// Name omits the suffixes _bucket, _sum and _count.
	Name string
	// Type is counter, gauge, histogram or summary.
	Type    string
	Labels  []string
	Meaning string
	Line    int
}

// Catalogue is the whole table by name.
type Catalogue map[string]Metric

// Read reads the tables of metrics out of a page: every row whose first cell is a name in
// backquotes and whose second is a type.
func Read(page string) (Catalogue, error) {
	c := Catalogue{}
	for i, line := range strings.Split(page, "\n") {
		m, is, err := readRow(line)
		if err != nil {
			return nil, fmt.Errorf("%w: line %d: %w", ErrPage, i+1, err)
		}
		if !is {
			continue
		}
		if _, twice := c[m.Name]; twice {
			return nil, fmt.Errorf("%w: line %d: %s is listed twice", ErrPage, i+1, m.Name)
		}
		m.Line = i + 1
		c[m.Name] = m
	}
	if len(c) == 0 {
		return nil, ErrPage
	}
	return c, nil
}

var types = []string{"counter", "gauge", "histogram", "summary"}

func readRow(line string) (m Metric, is bool, err error) {
	if !strings.HasPrefix(line, "| `") {
		return m, false, nil
	}
	cells := strings.Split(strings.Trim(line, "| "), " | ")
	if len(cells) < 2 || !slices.Contains(types, strings.TrimSpace(cells[1])) {
		return m, false, nil
	}
	if len(cells) != 4 {
		return m, false, fmt.Errorf("%d cells, want name, type, labels, meaning", len(cells))
	}
	for i := range cells {
		cells[i] = strings.TrimSpace(cells[i])
	}
	m = Metric{Name: strings.Trim(cells[0], "`"), Type: cells[1], Meaning: cells[3]}
	if m.Meaning == "" {
		return m, false, fmt.Errorf("%s has no meaning", m.Name)
	}
	for label := range strings.FieldsSeq(cells[2]) {
		if label != "-" {
			m.Labels = append(m.Labels, strings.Trim(label, "`,"))
		}
	}
	return m, true, nil
}

// Find returns the metric that a series belongs to: itself, or the histogram or summary that it is
// a part of.
func (c Catalogue) Find(series string) (m Metric, part string, ok bool) {
	m, ok = c[series]
	if ok {
		return m, "", m.Type != "histogram" // a histogram has no series of its own name
	}
	for _, part := range []string{"_bucket", "_sum", "_count"} {
		name, cut := strings.CutSuffix(series, part)
		if m, ok := c[name]; cut && ok && (m.Type == "histogram" || m.Type == "summary") {
			return m, part, true
		}
	}
	return m, "", false
}

// AllowedLabels are the permitted metric labels. All have bounded cardinality.
var AllowedLabels = []string{
	"bound", "code", "commit", "event", "goversion", "lane", "listener", "medium", "outcome", "reader", "reason", "result", "route", "shard",
	"sink", "source", "stage", "state", "status", "target", "version",
	"node", // bounded by max_nodes
}

// scraped are the labels that Prometheus adds.
var scraped = []string{"instance", "job"}

var (
	variable  = regexp.MustCompile(`\$__\w+`)
	grouping  = regexp.MustCompile(`\b(?:by|without|on|ignoring|group_left|group_right)\s*\(([^)]*)\)`)
	selector  = regexp.MustCompile(`([a-zA-Z_:][\w:]*)\s*\{([^}]*)\}`)
	matcher   = regexp.MustCompile(`^(\w+)\s*(?:=~|!~|!=|=)\s*"(?:[^"\\]|\\.)*"$`)
	text      = regexp.MustCompile(`"(?:[^"\\]|\\.)*"`)
	span      = regexp.MustCompile(`\[[^\]]*\]`)
	literal   = regexp.MustCompile(`\b\d[\w.]*`)
	name      = regexp.MustCompile(`[a-zA-Z_:][\w:]*\s*\(?`)
	operators = []string{"and", "or", "unless", "offset", "bool", "inf", "nan", "by", "without", "on", "ignoring", "group_left", "group_right"}
)

// Check returns the undocumented metrics and labels in a PromQL expression.
func (c Catalogue) Check(expr string) (wrong []string) {
	expr = variable.ReplaceAllString(expr, "5m")
	for _, g := range grouping.FindAllStringSubmatch(expr, -1) {
		for label := range strings.SplitSeq(g[1], ",") {
			label = strings.TrimSpace(label)
			if label != "" && label != "le" && !slices.Contains(slices.Concat(AllowedLabels, scraped), label) {
				wrong = append(wrong, fmt.Sprintf("no metric has a label %s", label))
			}
		}
	}
	expr = grouping.ReplaceAllString(expr, "")
	for _, s := range selector.FindAllStringSubmatch(expr, -1) {
		wrong = append(wrong, c.checkMatchers(s[1], s[2])...)
	}
	expr = selector.ReplaceAllString(expr, "$1 ")
	for _, noise := range []*regexp.Regexp{text, span, literal} {
		expr = noise.ReplaceAllString(expr, " ")
	}
	for _, n := range name.FindAllString(expr, -1) {
		n = strings.TrimSpace(n)
		if strings.HasSuffix(n, "(") || slices.Contains(operators, strings.ToLower(n)) {
			continue
		}
		if _, _, ok := c.Find(n); !ok {
			wrong = append(wrong, fmt.Sprintf("no metric %s in the table", n))
		}
	}
	return wrong
}

func (c Catalogue) checkMatchers(series, matchers string) (wrong []string) {
	m, part, ok := c.Find(series)
	if !ok {
		return nil // Check reports the unknown metric
	}
	has := slices.Concat(m.Labels, scraped)
	if part == "_bucket" {
		has = append(has, "le")
	}
	if m.Type == "summary" {
		has = append(has, "quantile")
	}
	for one := range strings.SplitSeq(matchers, ",") {
		one = strings.TrimSpace(one)
		if one == "" {
			continue
		}
		found := matcher.FindStringSubmatch(one)
		switch {
		case found == nil:
			wrong = append(wrong, fmt.Sprintf("%s: %s is no matcher (a comma in a value is not understood)", series, one))
		case !slices.Contains(has, found[1]):
			wrong = append(wrong, fmt.Sprintf("%s has no label %s", series, found[1]))
		}
	}
	return wrong
}
