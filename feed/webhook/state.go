package webhook

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path/filepath"

	"holdfast/internal/vfs"
)

// maxStateBytes is well above a page of 1 MiB with two levels of escaping.
const maxStateBytes = 32 << 20

// state is the content of the state file.
type state struct {
	// Cursor is the position after the pending messages. It is empty before the first read.
	Cursor string `json:"cursor"`
	// Chain is the cursor of the next page to send. It trails Cursor after pages without events.
	Chain   string    `json:"chain"`
	Pending []message `json:"pending"`
}

type message struct {
	ID   string `json:"id"`
	Body string `json:"body"`
}

// loadState returns the zero state if the file does not exist.
func loadState(files vfs.FS, path string) (s state, err error) {
	f, err := files.Open(path, vfs.ReadOnly)
	if errors.Is(err, fs.ErrNotExist) {
		return s, nil
	} else if err != nil {
		return s, err
	}
	defer f.Close()
	content, err := io.ReadAll(io.NewSectionReader(f, 0, maxStateBytes))
	if err == nil && (json.Unmarshal(content, &s) != nil || s.Cursor == "" || s.Chain == "") {
		err = fmt.Errorf("%s is not the state file of a relay; delete it and start with the receiver's --cursor", path)
	}
	return s, err
}

// save replaces the file atomically and durably.
func (s *state) save(files vfs.FS, path string) error {
	content, err := json.Marshal(s)
	if err != nil {
		return err
	}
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
