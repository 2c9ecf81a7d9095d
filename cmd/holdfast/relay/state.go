package relay

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path/filepath"
	"slices"
	"time"

	"holdfast/client"
	"holdfast/internal/vfs"
)

// maxFileBytes is well above the pending events, which exceed MaxPageBytes by one page of the feed.
const maxFileBytes = 4 * MaxPageBytes

// state is the content of the state file. The first line has the exported fields, and each further
// line has the event of one pending item. So the events are written without encoding them again.
type state struct {
	// Chain is the feed's position before Pending: the next_cursor of the last accepted page.
	Chain string `json:"chain"`
	// BeforeSingle is where the receiver's cursor has stayed while single events moved Chain. It is
	// empty again after the next accepted page.
	BeforeSingle string `json:"before_single,omitempty"`
	// Cursor is the feed's position after Pending. It is empty before the first read.
	Cursor  string `json:"cursor"`
	Pending []item `json:"pending"`
	// Cuts are the places in Pending at which a sent page has ended, in ascending order. The
	// receiver may have committed any of those pages, even if its response was an error.
	//
	// Invariant: the receiver is at pageCursor(), or after Pending[:n] for an n in Cuts.
	Cuts []int `json:"cuts"`
	// Resent counts the resent events. The count makes the cursor of each resent event unique.
	Resent int `json:"resent"`

	// unsaved is set if the state differs from the file. Only the methods in this file change the
	// state, and each of them sets it.
	unsaved bool
}

// item is one step of the receiver's cursor.
type item struct {
	ID   string `json:"id,omitempty"` // empty for a heartbeat
	Time int64  `json:"time"`         // in Unix milliseconds
	// Next and More are set on the last item of a page of the feed.
	Next string `json:"next,omitempty"`
	More bool   `json:"more,omitempty"`
	// HasFile is set for a resent event. Its file stays until the receiver has accepted it.
	HasFile bool `json:"has_file,omitempty"`

	event  []byte // JSON in one line; empty for a heartbeat and for a skipped event
	labels labels
}

// labels are the fields of an event that a Kafka record repeats outside its value.
type labels struct {
	SKU  string `json:"sku"`
	Type string `json:"type"`
}

func (e item) hasEvent() bool { return len(e.event) > 0 }

// newItem takes an event that was decoded from JSON.
func newItem(e *client.Event) item {
	event, _ := e.MarshalJSON() // returns the bytes as received
	// A line break in JSON is never a part of a string.
	event = bytes.ReplaceAll(event, []byte("\n"), nil)
	return item{ID: e.ID, Time: e.Timestamp.UnixMilli(), event: event, labels: labels{SKU: e.SKU, Type: e.Type}}
}

// add appends the events of a page of the feed.
func (s *state) add(page *client.FeedPage) {
	for i := range page.Events {
		e := newItem(&page.Events[i])
		if i == len(page.Events)-1 {
			e.Next = page.NextCursor
			e.More = page.More
		}
		s.Pending = append(s.Pending, e)
	}
	s.Cursor = page.NextCursor
	s.Chain = cmp.Or(s.Chain, page.Cursor)
	s.unsaved = true
}

// addHeartbeat appends an item that only moves the receiver's cursor.
func (s *state) addHeartbeat(now time.Time) {
	s.Pending = append(s.Pending, item{Time: now.UnixMilli(), Next: s.Cursor})
	s.unsaved = true
}

// addResent appends a skipped event, unless it is pending. Its item gets a new name for the
// current position, because a receiver detects a repetition only if the cursor moves.
func (s *state) addResent(event *client.Event) {
	if s.find(event.ID) < 0 {
		e := newItem(event)
		s.Resent++
		// The counter begins again when the state file is lost, so it is not unique without the ID.
		e.Next = fmt.Sprintf("%s~%d-%s", withoutLabel(s.Cursor), s.Resent, event.ID)
		s.Pending = append(s.Pending, e)
	}
	s.Pending[s.find(event.ID)].HasFile = true
	s.unsaved = true
}

// dropEvent empties an item. The item stays, so that the cuts keep their cursors.
func (s *state) dropEvent(i int) {
	s.Pending[i].event = nil
	s.unsaved = true
}

// addCut records that a page with the first n items is about to be sent.
func (s *state) addCut(n int) {
	if i, found := slices.BinarySearch(s.Cuts, n); !found {
		s.Cuts = slices.Insert(s.Cuts, i, n)
		s.unsaved = true
	}
}

// pageCursor returns the cursor of the next page.
func (s *state) pageCursor() string { return cmp.Or(s.BeforeSingle, s.Chain) }

// cutAt returns the cut whose page has this next_cursor, or 0.
func (s *state) cutAt(cursor string) int {
	for _, n := range s.Cuts {
		if cursorAfter(s.Chain, s.Pending[:n]) == cursor {
			return n
		}
	}
	return 0
}

// remove drops the first n items, which the receiver has accepted as a page or as a single event.
// Later cuts stay, so that the parts of a divided page end where that page ended.
func (s *state) remove(n int, single bool) {
	if single {
		s.BeforeSingle = s.pageCursor()
	} else {
		s.BeforeSingle = ""
	}
	s.Chain = cursorAfter(s.Chain, s.Pending[:n])
	s.Pending = slices.Delete(s.Pending, 0, n)
	s.Cuts = slices.DeleteFunc(s.Cuts, func(cut int) bool { return cut <= n })
	for i := range s.Cuts {
		s.Cuts[i] -= n
	}
	s.unsaved = true
}

// firstEvent returns the index of the first pending item with an event, or -1.
func (s *state) firstEvent() int { return slices.IndexFunc(s.Pending, item.hasEvent) }

// find returns the index of a pending event, or -1.
func (s *state) find(id string) int {
	return slices.IndexFunc(s.Pending, func(e item) bool { return e.ID == id && e.hasEvent() })
}

// loadState returns the zero state if the file does not exist.
func loadState(files vfs.FS, path string) (s state, err error) {
	content, err := readFile(files, path)
	if errors.Is(err, fs.ErrNotExist) {
		return s, nil
	} else if err != nil {
		return s, err
	}
	if !s.decode(content) {
		return s, fmt.Errorf("%s is not the state file of a relay; delete it and start with the receiver's --cursor", path)
	}
	return s, nil
}

func (s *state) decode(content []byte) (ok bool) {
	lines := bytes.Split(content, []byte("\n"))
	if json.Unmarshal(lines[0], s) != nil || s.Cursor == "" || s.Chain == "" || len(lines) != len(s.Pending)+2 {
		return false
	}
	for i := range s.Pending {
		e := &s.Pending[i]
		e.event = lines[i+1]
		if e.hasEvent() && json.Unmarshal(e.event, &e.labels) != nil {
			return false
		}
	}
	outside := func(cut int) bool { return cut < 1 || cut > len(s.Pending) }
	return slices.IsSorted(s.Cuts) && !slices.ContainsFunc(s.Cuts, outside)
}

// save writes the file if the state has changed. An accepted page is removed from the file by the
// write that stores the next page, so a page costs one write.
func (s *state) save(files vfs.FS, path string) error {
	if !s.unsaved {
		return nil
	}
	content, err := json.Marshal(s)
	if err != nil {
		return err
	}
	content = append(slices.Grow(content, eventBytes(s.Pending)+1), '\n')
	for _, e := range s.Pending {
		content = append(append(content, e.event...), '\n')
	}
	err = replaceFile(files, path, content)
	s.unsaved = err != nil
	return err
}

func readFile(files vfs.FS, path string) ([]byte, error) {
	f, err := files.Open(path, vfs.ReadOnly)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return io.ReadAll(io.NewSectionReader(f, 0, maxFileBytes))
}

// replaceFile writes a file atomically and durably.
func replaceFile(files vfs.FS, path string, content []byte) error {
	f, err := files.Open(path+".tmp", vfs.Create)
	if err != nil {
		return err
	}
	_, err = f.WriteAt(content, 0)
	err = cmp.Or(err, f.Sync(), f.Close())
	if err == nil {
		err = files.Rename(path+".tmp", path)
	}
	if err != nil {
		return err
	}
	return files.SyncDir(filepath.Dir(path))
}

// removeFile deletes a file durably, if it exists.
func removeFile(files vfs.FS, path string) error {
	if err := files.Remove(path); errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	dir := filepath.Dir(path)
	return files.SyncDir(dir)
}
