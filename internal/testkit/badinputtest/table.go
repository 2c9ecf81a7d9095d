// Package badinputtest holds the table of bad inputs (cases.txt) and runs a test case for each row.
//
// The table records the expected reaction. The packages under test supply the inputs, each suite in
// one call to Run.
package badinputtest

import (
	_ "embed"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

//go:embed cases.txt
var table string

var (
	suites = []string{"api", "wire", "node state", "node peer", "node start", "command"}
	quoted = regexp.MustCompile("`([^`]*)`")
)

// Row is the expected reaction to one kind of bad input.
type Row struct {
	ID, Suite string
	// Status is the HTTP status and Exit the process exit code. Each is 0 if it does not apply.
	Status, Exit int
	// Want holds the problem code and its subject, or fragments of a message.
	Want []string
	// Metric is the counter that must increase. It is empty if the node is not serving.
	Metric string
}

// Code returns the expected problem code, or "".
func (r Row) Code() string { return r.want(0) }

// Subject returns the field, bound or allowed methods that the problem must name, or "".
func (r Row) Subject() string { return r.want(1) }

func (r Row) want(i int) string {
	if i < len(r.Want) {
		return r.Want[i]
	}
	return ""
}

// Case sends the input of the row with the same ID and checks the reaction.
type Case struct {
	ID string
	Do func(t *testing.T, r Row)
}

// Run runs all rows of a suite. It fails if a row has no case or a case has no row.
func Run(t *testing.T, suite string, cases []Case) {
	t.Helper()
	rows, err := parse(table)
	if err != nil {
		t.Fatalf("cases.txt: %v", err)
	}
	rows = slices.DeleteFunc(rows, func(r Row) bool { return r.Suite != suite })
	if len(rows) == 0 {
		t.Errorf("suite %s has no rows", suite)
	}
	cases = slices.Clone(cases)
	for _, r := range rows {
		i := slices.IndexFunc(cases, func(c Case) bool { return c.ID == r.ID })
		if i < 0 {
			t.Errorf("row %s has no case in suite %s", r.ID, suite)
			continue
		}
		do := cases[i].Do
		cases = slices.Delete(cases, i, i+1)
		t.Run(r.ID, func(t *testing.T) { do(t, r) })
	}
	for _, c := range cases {
		t.Errorf("case %s is a duplicate or has no row in suite %s", c.ID, suite)
	}
}

func parse(text string) (rows []Row, err error) {
	suite := ""
	for line := range strings.Lines(text) {
		line = strings.TrimSpace(line)
		switch {
		case line == "" || line[0] == '#':
		case line[0] == '[':
			suite = strings.Trim(line, "[]")
		default:
			r, err := parseRow(suite, line)
			if err != nil {
				return nil, fmt.Errorf("%w: %s", err, line)
			}
			if slices.ContainsFunc(rows, func(other Row) bool { return other.ID == r.ID }) {
				return nil, fmt.Errorf("duplicate row %s", r.ID)
			}
			rows = append(rows, r)
		}
	}
	return rows, nil
}

func parseRow(suite, line string) (Row, error) {
	cells := strings.Split(line, "|")
	if len(cells) != 5 {
		return Row{}, fmt.Errorf("%d cells, want 5", len(cells))
	}
	r := Row{ID: strings.TrimSpace(cells[0]), Suite: suite, Metric: strings.TrimSpace(cells[3])}
	for _, match := range quoted.FindAllStringSubmatch(cells[2], -1) {
		r.Want = append(r.Want, match[1])
	}
	result, exits := strings.CutPrefix(strings.TrimSpace(cells[1]), "exit ")
	switch n, err := strconv.Atoi(result); {
	case result == "closed", result == "starts":
	case err != nil:
		return r, errors.New("result must be a status, an exit code, closed or starts")
	case exits:
		r.Exit = n
	default:
		r.Status = n
	}
	switch {
	case r.ID == "":
		return r, errors.New("missing id")
	case !slices.Contains(suites, suite):
		return r, fmt.Errorf("unknown suite %q", suite)
	case r.Metric == "" && !exits && result != "starts":
		return r, errors.New("missing metric")
	case len(r.Want) == 0 && exits:
		return r, errors.New("missing message")
	}
	return r, nil
}
