package relay

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"holdfast/client"
	"holdfast/internal/vfs"
)

// The directory of skipped events is beside the state file. A command creates an empty file in it
// as a request, and the relay does all other writing. So the commands work beside a running relay,
// and as another user.
const (
	eventSuffix  = ".json" // a skipped event
	skipSuffix   = ".skip"
	resendSuffix = ".resend"

	// requestInterval is how often the relay looks for requests.
	requestInterval = time.Second
)

// SkippedFile returns the file in which the relay keeps a skipped event.
func SkippedFile(stateFile, id string) string {
	return filepath.Join(skippedDir(stateFile), id+eventSuffix)
}

func skippedDir(stateFile string) string { return stateFile + ".skipped" }

// Skip makes the relay set a pending event aside, and continue with the events after it.
func Skip(files vfs.FS, stateFile, id string) error {
	s, err := loadState(files, stateFile)
	switch first := s.firstEvent(); {
	case err != nil:
		return err
	case s.Cursor == "":
		return fmt.Errorf("%s does not exist; pass the --state-file of the relay", stateFile)
	case first < 0:
		return fmt.Errorf("event %s is not pending; the relay has delivered or skipped all events that it has read", id)
	case s.find(id) < 0:
		return fmt.Errorf("event %s is not pending; the first pending event is %s", id, s.Pending[first].ID)
	}
	return replaceFile(files, filepath.Join(skippedDir(stateFile), id+skipSuffix), nil)
}

// Resend makes the relay send a skipped event again, after the events that are pending.
func Resend(files vfs.FS, stateFile, id string) error {
	dir := skippedDir(stateFile)
	names, err := files.List(dir)
	if err != nil {
		return fmt.Errorf("%w; pass the --state-file of the relay", err)
	}
	if !slices.Contains(names, id+eventSuffix) {
		return fmt.Errorf("event %s has not been skipped; the skipped events are the %s files in %s", id, eventSuffix, dir)
	}
	return replaceFile(files, filepath.Join(dir, id+resendSuffix), nil)
}

// serveRequests executes the requests of Skip and Resend, and reports whether there were any. It
// removes a request last, and repeating a request after a crash has no further effect.
func (r *relay) serveRequests() (served bool, err error) {
	// Before the first read, there is no position for a resent event.
	if r.state.Cursor == "" || time.Since(r.lastRequests) < requestInterval {
		return false, nil
	}
	r.lastRequests = time.Now()
	dir := skippedDir(r.StateFile)
	names, err := r.FS.List(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return false, err
	}
	skipped := 0
	for _, name := range names {
		suffix := filepath.Ext(name)
		switch id := strings.TrimSuffix(name, suffix); suffix {
		case skipSuffix:
			err = r.skip(id)
		case resendSuffix:
			err = r.resend(id)
		case eventSuffix:
			skipped++
			continue
		default:
			continue
		}
		if err != nil {
			return false, err
		}
		if err := removeFile(r.FS, filepath.Join(dir, name)); err != nil {
			return false, err
		}
		served = true
	}
	r.metrics.skipped.Set(float64(skipped))
	return served, nil
}

// skip moves an event into its file.
func (r *relay) skip(id string) error {
	i := r.state.find(id)
	if i < 0 {
		r.Logger.Info("nothing to skip; the event is no longer pending", "event", id)
		return nil
	}
	file := SkippedFile(r.StateFile, id)
	if err := replaceFile(r.FS, file, slices.Concat(r.state.Pending[i].event, []byte("\n"))); err != nil {
		return err
	}
	r.state.dropEvent(i)
	r.failures = failures{}
	r.repeat = 0
	r.size.release()
	r.Logger.Warn("event skipped; holdfast feed resend sends it again", "event", id, "file", file)
	return r.save()
}

// resend copies an event from its file to the end of the pending items.
func (r *relay) resend(id string) error {
	file := SkippedFile(r.StateFile, id)
	content, err := readFile(r.FS, file)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	var event client.Event
	if err != nil || json.Unmarshal(content, &event) != nil || event.ID != id {
		r.Logger.Error("cannot resend an event; check its file, and repeat the command", "event", id, "file", file, "error", err)
		return nil
	}
	r.state.addResent(&event)
	r.Logger.Info("resending a skipped event", "event", id)
	return r.save()
}

// removeFiles deletes the files of the resent events among accepted items.
func (r *relay) removeFiles(accepted []item) error {
	for _, e := range accepted {
		if e.HasFile && e.hasEvent() { // Otherwise it has been skipped again.
			if err := removeFile(r.FS, SkippedFile(r.StateFile, e.ID)); err != nil {
				return err
			}
		}
	}
	return nil
}
