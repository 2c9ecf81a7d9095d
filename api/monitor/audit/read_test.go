package audit

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"
)

func openToRead(t *testing.T, fileBytes int64) *Log {
	t.Helper()
	l, err := Open(Config{Path: filepath.Join(t.TempDir(), "audit.log"), FileBytes: fileBytes, Files: 100})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := l.Close(); err != nil {
			t.Error(err)
		}
	})
	return l
}

// appendRecord writes without a sync.
func appendRecord(t *testing.T, l *Log, r Record) {
	t.Helper()
	r.Event = Request
	if err := l.writeLocked(r, false); err != nil {
		t.Fatal(err)
	}
}

// Paging returns each record once, although the logs rotate between pages and many times are equal.
func TestPagesSurviveRotation(t *testing.T) {
	logs := map[string]*Log{"n1": openToRead(t, 500), "n2": openToRead(t, 500), "idle": openToRead(t, 500)}
	var want, got []string
	for i := range 40 {
		node := []string{"n1", "n2", "n2"}[i%3]
		appendRecord(t, logs[node], Record{Time: time.Unix(int64(i/10), 0), RequestID: fmt.Sprint(i)})
		want = append(want, fmt.Sprint(i/10, node, " ", i))
	}
	for text, more := "", true; more; more = text != "" {
		cursor, err := ParseCursor(text)
		if err != nil {
			t.Fatal(err)
		}
		lines := make(map[string][]Line)
		for node, l := range logs {
			if !cursor.Exhausted(node) {
				lines[node], err = l.Read(cursor[node], 7+1)
				if err != nil {
					t.Fatal(err)
				}
			}
			for i := range 3 {
				appendRecord(t, l, Record{Time: time.Unix(9, 0), RequestID: fmt.Sprint("later", len(got), i)})
			}
		}
		page := cursor.Merge(lines, nil, 7)
		for _, entry := range page.Entries {
			var e struct {
				Record
				Node string
			}
			if err := json.Unmarshal(entry, &e); err != nil {
				t.Fatal(err)
			}
			got = append(got, fmt.Sprint(e.Time.Unix(), e.Node, " ", e.RequestID))
		}
		text = page.NextCursor
	}
	if !slices.IsSortedFunc(got, func(a, b string) int { return strings.Compare(b[:1], a[:1]) }) {
		t.Errorf("not newest first: %q", got)
	}
	slices.Sort(got)
	if !slices.Equal(got, slices.Sorted(slices.Values(want))) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestReadSkipsDamagedLines(t *testing.T) {
	l := openToRead(t, DefaultFileBytes)
	appendRecord(t, l, Record{RequestID: "first"})
	appendRecord(t, l, Record{RequestID: "long", SKU: strings.Repeat("x", 3*readChunkBytes)})
	if _, err := l.file.WriteString("{\"time\":\"20\n\n{}\nnull\n"); err != nil {
		t.Fatal(err)
	}
	appendRecord(t, l, Record{RequestID: "last"})
	if _, err := l.file.WriteString(`{"event":"request"`); err != nil {
		t.Fatal(err)
	}
	lines, err := l.Read(Position{}, 10)
	if err != nil || len(lines) != 3 || !strings.Contains(string(lines[0].JSON), "last") || !strings.Contains(string(lines[2].JSON), "first") {
		t.Fatalf("%d lines, %v", len(lines), err)
	}
	file := lines[0].End.File
	for from, want := range map[Position]int{{file, -5}: 0, {file, 1 << 60}: 3, {file, lines[1].End.Offset - 9}: 1, {file + 1, 9}: 0} {
		if lines, err := l.Read(from, 10); err != nil || len(lines) != want {
			t.Errorf("from %v: %d lines, %v", from, len(lines), err)
		}
	}
	if err := os.Mkdir(l.rotatedPath(1), 0o700); err != nil {
		t.Fatal(err)
	}
	if _, err := l.Read(Position{}, 10); err == nil {
		t.Error("an unreadable file is not reported")
	}
}
