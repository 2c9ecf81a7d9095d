package cli

import (
	"cmp"
	"encoding/json"
	"fmt"
	"os"
	"strings"
	"text/tabwriter"
	"time"

	"golang.org/x/term"
)

// table is the human-readable form of a result.
type table struct {
	head []string
	rows [][]string
}

func newTable(head ...string) table { return table{head: head} }

// add appends a row. An empty cell becomes a dash, so that scripts can count columns.
func (t *table) add(cells ...any) {
	row := make([]string, len(cells))
	for i, cell := range cells {
		switch v := cell.(type) {
		case bool:
			row[i] = yesNo(v)
		case *time.Time:
			row[i] = showTime(v)
		case *int64:
			row[i] = "-"
			if v != nil {
				row[i] = fmt.Sprint(*v)
			}
		default:
			row[i] = orDash(fmt.Sprint(v))
		}
	}
	t.rows = append(t.rows, row)
}

// withRows returns the main table, and those of the optional tables that have rows.
func withRows(main table, optional ...table) []table {
	tables := []table{main}
	for _, t := range optional {
		if len(t.rows) > 0 {
			tables = append(tables, t)
		}
	}
	return tables
}

// print writes a result to standard output: v with -o json, otherwise the tables.
func (a *app) print(v any, tables ...table) error {
	if a.output == "json" {
		enc := json.NewEncoder(a.Out)
		enc.SetEscapeHTML(false)
		enc.SetIndent("", "  ")
		return enc.Encode(v)
	}
	w := tabwriter.NewWriter(a.Out, 0, 0, 2, ' ', 0)
	for i, t := range tables {
		if i > 0 {
			fmt.Fprintln(w)
		}
		for _, row := range append([][]string{t.head}, t.rows...) {
			fmt.Fprintln(w, strings.Join(row, "\t"))
		}
	}
	return w.Flush()
}

// note writes a line to standard error.
func (a *app) note(format string, args ...any) { fmt.Fprintf(a.Err, format+"\n", args...) }

func orDash(s string) string { return cmp.Or(s, "-") }

func yesNo(b bool) string {
	if b {
		return "yes"
	}
	return "no"
}

func verdictWord(pass bool) string {
	if pass {
		return "PASS"
	}
	return "FAIL"
}

func showTime(t *time.Time) string {
	if t == nil {
		return "-"
	}
	return t.UTC().Format("2006-01-02T15:04:05.000Z")
}

// apiTime marshals as the API does: in UTC, always with three decimals.
type apiTime time.Time

// MarshalText implements encoding.TextMarshaler.
func (t apiTime) MarshalText() ([]byte, error) { return []byte(showTime((*time.Time)(&t))), nil }

// shellWord quotes s for a POSIX shell if necessary.
func shellWord(s string) string {
	const plain = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-_./:@%+,="
	if s != "" && strings.Trim(s, plain) == "" {
		return s
	}
	return "'" + strings.ReplaceAll(s, "'", `'\''`) + "'"
}

// columns returns the width of stream if it is a terminal, otherwise 0.
func columns(stream any) int {
	f, ok := stream.(*os.File)
	if !ok || !term.IsTerminal(int(f.Fd())) {
		return 0
	}
	if width, _, err := term.GetSize(int(f.Fd())); err == nil && width > 0 {
		return width
	}
	return 80
}

func isTerminal(stream any) bool { return columns(stream) > 0 }
