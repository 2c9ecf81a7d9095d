package audit

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"slices"
	"time"

	"github.com/cespare/xxhash/v2"

	"holdfast/internal/vfs"
)

// ErrCursor means that a cursor is not the NextCursor of a Page.
var ErrCursor = errors.New("audit: invalid cursor")

const (
	// readChunkBytes lets a page be read from the end of a file without loading all of it.
	readChunkBytes = 64 << 10
	// fileIDBytes covers the time and the request ID of a file's first record.
	fileIDBytes = 200
)

// Position is the end of a line. File is a hash of the file's beginning, so a position stays valid
// when the file is rotated. The zero Position is the end of the log.
type Position struct {
	File   uint64 `json:"f,omitempty"`
	Offset int64  `json:"o,omitempty"`
}

// Line is a record as it was written.
type Line struct {
	Time time.Time
	End  Position
	JSON json.RawMessage
}

// Read returns up to limit records that end at or before from, newest first. It skips damaged
// lines. It takes no lock: rotation moves files in the direction of reading, so none is missed.
func (l *Log) Read(from Position, limit int) (lines []Line, err error) {
	seen := make(map[uint64]bool)
	for n := 0; n < l.cfg.Files && len(lines) < limit && err == nil; n++ {
		var f *logFile
		f, err = openLogFile(l.rotatedPath(n))
		if errors.Is(err, fs.ErrNotExist) {
			err = nil
		}
		if f == nil {
			continue
		}
		if f.end.File == from.File {
			f.end.Offset = min(f.end.Offset, from.Offset)
			from = Position{}
		}
		if from.File == 0 && !seen[f.end.File] {
			lines, err = f.appendLines(lines, limit)
		}
		seen[f.end.File] = true
		err = errors.Join(err, f.Close())
	}
	if err != nil {
		return nil, fmt.Errorf("audit: read: %w", err)
	}
	return lines, nil
}

type logFile struct {
	*os.File
	end Position
}

func openLogFile(path string) (*logFile, error) {
	if err := CheckPath(path); err != nil {
		return nil, err
	}
	f, err := vfs.OS{}.OpenFile(path, os.O_RDONLY, 0)
	if err != nil {
		return nil, err
	}
	size, err := f.Seek(0, io.SeekEnd)
	head := make([]byte, min(size, fileIDBytes))
	if err == nil {
		_, err = f.ReadAt(head, 0)
	}
	if err != nil {
		return nil, errors.Join(err, f.Close())
	}
	first, _, _ := bytes.Cut(head, []byte("\n"))
	return &logFile{f, Position{max(1, xxhash.Sum64(first)), size}}, nil
}

// appendLines reads the file backwards until lines has limit elements.
func (f *logFile) appendLines(lines []Line, limit int) ([]Line, error) {
	var text []byte // the unparsed bytes from start on
	for start := f.end.Offset; len(lines) < limit && (start > 0 || len(text) > 0); {
		i := bytes.LastIndexByte(bytes.TrimSuffix(text, []byte("\n")), '\n')
		if i < 0 && start > 0 {
			chunk := make([]byte, min(start, max(readChunkBytes, int64(len(text)))))
			start -= int64(len(chunk))
			if _, err := f.ReadAt(chunk, start); err != nil {
				return lines, err
			}
			text = append(chunk, text...)
			continue
		}
		var r Record
		if line := bytes.TrimSpace(text[i+1:]); json.Unmarshal(line, &r) == nil && r.Event != "" {
			lines = append(lines, Line{r.Time, Position{f.end.File, start + int64(len(text))}, line})
		}
		text = text[:i+1]
	}
	return lines, nil
}

// Page holds records of several nodes, newest first. Its JSON is part of the HTTP API.
type Page struct {
	// Entries are records with the additional field "node".
	Entries    []json.RawMessage `json:"entries"`
	NextCursor string            `json:"next_cursor,omitempty"`
	// Unreachable has the nodes whose records are missing.
	Unreachable []string `json:"unreachable"`
}

// Cursor holds the position at which the next page starts in the log of each node. A missing node
// starts with its newest record.
type Cursor map[string]Position

// exhausted is the position before the oldest record.
var exhausted = Position{Offset: -1}

// Exhausted reports whether earlier pages have returned all records of a node.
func (c Cursor) Exhausted(node string) bool { return c[node] == exhausted }

// ParseCursor returns the cursor for Page.NextCursor, or for "" the first page, or ErrCursor.
func ParseCursor(text string) (Cursor, error) {
	c := Cursor{}
	if text == "" {
		return c, nil
	}
	data, err := base64.RawURLEncoding.DecodeString(text)
	if err != nil || json.Unmarshal(data, &c) != nil || len(c) == 0 {
		return nil, ErrCursor
	}
	return c, nil
}

// Merge returns the newest limit lines, and consumes its arguments. For each reachable node, logs
// has the result of Read at the node's position, with a limit of limit+1.
func (c Cursor) Merge(logs map[string][]Line, unreachable []string, limit int) Page {
	page := Page{Entries: []json.RawMessage{}, Unreachable: append([]string{}, unreachable...)}
	nodes := slices.Sorted(maps.Keys(logs))
	for len(page.Entries) < limit {
		newest := ""
		for _, node := range nodes {
			if len(logs[node]) > 0 && (newest == "" || logs[node][0].Time.After(logs[newest][0].Time)) {
				newest = node
			}
		}
		if newest == "" {
			break
		}
		name, _ := json.Marshal(newest) // a string always encodes
		page.Entries = append(page.Entries, fmt.Appendf(nil, `{"node":%s,%s`, name, logs[newest][0].JSON[1:]))
		logs[newest] = logs[newest][1:]
	}
	more := false
	for node, rest := range logs {
		c[node] = exhausted
		if len(rest) > 0 {
			c[node] = rest[0].End
			more = true
		}
	}
	if more {
		data, _ := json.Marshal(c) // strings and numbers always encode
		page.NextCursor = base64.RawURLEncoding.EncodeToString(data)
	}
	return page
}
