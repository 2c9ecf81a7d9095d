// Package audit records administrative commands and denied requests as JSON lines. Start reading at
// Log.Write. read.go builds the pages of GET /v1/audit from the logs of several nodes.
//
// Write syncs each record, so the API can record a command durably before it executes. The log
// rotates to bound its size. Denials are rate-limited, so an attacker can neither displace the
// history nor saturate the disk. After a failure, the next write reopens the file.
package audit

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"holdfast/internal/lograte"
	"holdfast/internal/vfs"
)

// Errors of this package.
var (
	ErrConfig     = errors.New("audit: configuration")
	ErrWrite      = errors.New("audit: write")
	ErrNotRegular = errors.New("audit: not a regular file")
	ErrClosed     = errors.New("audit: closed")
)

// Defaults for Config. Together they bound the audit log's share of the data disk.
const (
	DefaultFileBytes = 16 << 20
	DefaultFiles     = 10
)

// Rate limits for the denials of one party on one listener. At these rates the default files last
// over a month.
const (
	denialBurst       = 100
	denialInterval    = time.Minute // of all requests without a valid key
	keyDenialInterval = time.Hour   // of each key name
)

// denialBudget identifies a rate limit, so that strangers cannot hide the misuse of a key.
type denialBudget struct{ listener, keyName string }

func newDenialLimiter(b denialBudget) *lograte.Limiter {
	if b.keyName == "" {
		return lograte.New(denialBurst, denialInterval)
	}
	return lograte.New(denialBurst, keyDenialInterval)
}

// Config configures a Log. Only Path is required.
type Config struct {
	// Path is the current file. Rotated files are Path.1 (the newest) to Path.N.
	Path string
	// FileBytes limits the size of a file. Files limits their number, including Path.
	FileBytes  int64
	Files      int
	Registerer prometheus.Registerer
	Logger     *slog.Logger
	Now        func() time.Time
}

// Event is the stage of a request at which a record is written.
type Event string

// A command has two records, so that the log also shows commands interrupted by a crash.
const (
	Request  Event = "request"  // before a command executes
	Response Event = "response" // before its response is sent
	Denied   Event = "denied"   // access was denied
)

// Public is the value of Record.Listener for the public listener.
const Public = "public"

// Record is one line of the log.
type Record struct {
	Time      time.Time `json:"time"`
	Event     Event     `json:"event"`
	RequestID string    `json:"request_id"`
	// KeyName is empty if the request had no valid API key.
	KeyName string `json:"key_name"`
	Remote  string `json:"remote"`
	// Listener is empty for the admin listener.
	Listener string `json:"listener,omitempty"`
	// Call is the method and the path, without the query.
	Call string `json:"call"`
	// Route replaces Call in the node's log, which must not contain client data.
	Route string `json:"-"`
	SKU   string `json:"sku,omitempty"`
	// Change is the request body, or one item of a batch of orders.
	Change json.RawMessage `json:"change,omitempty"`
	Status int             `json:"status,omitempty"`
	Code   string          `json:"code,omitempty"`
	// Omitted is the number of denials that the rate limit dropped before this record.
	Omitted int64 `json:"omitted,omitempty"`
}

// line disables HTML escaping, which would let an attacker inflate records sixfold.
func (r Record) line() ([]byte, error) {
	var b bytes.Buffer
	encoder := json.NewEncoder(&b)
	encoder.SetEscapeHTML(false)
	err := encoder.Encode(struct {
		Time string `json:"time"` // shadows Record.Time
		Record
	}{r.Time.UTC().Format("2006-01-02T15:04:05.000Z"), r})
	return b.Bytes(), err
}

// Log is the audit log. It is safe for concurrent use.
type Log struct {
	cfg                                 Config
	denials                             lograte.Group[denialBudget]
	lines, failures, omitted, rotations prometheus.Counter

	mu     sync.Mutex // guards the fields below and the files
	file   *os.File   // nil until the next write reopens it
	size   int64
	closed bool
}

// Open creates or continues the log. Errors wrap ErrConfig or ErrWrite.
func Open(cfg Config) (*Log, error) {
	cfg.FileBytes = cmp.Or(cfg.FileBytes, DefaultFileBytes)
	cfg.Files = cmp.Or(cfg.Files, DefaultFiles)
	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	if cfg.Now == nil {
		cfg.Now = time.Now
	}
	if cfg.Path == "" || cfg.FileBytes < 1 || cfg.Files < 2 {
		return nil, fmt.Errorf("%w: need a path, a positive file size and at least 2 files", ErrConfig)
	}
	counter := func(name, help string) prometheus.Counter {
		return promauto.With(cfg.Registerer).NewCounter(prometheus.CounterOpts{Name: "holdfast_audit_" + name, Help: help})
	}
	l := &Log{
		cfg:       cfg,
		denials:   lograte.Group[denialBudget]{New: newDenialLimiter},
		lines:     counter("lines_total", "Audit records written."),
		failures:  counter("failures_total", "Failed audit writes. Audited commands are rejected while writes fail."),
		omitted:   counter("omitted_total", "Denied requests not recorded because of the rate limit."),
		rotations: counter("rotations_total", "Audit log rotations."),
	}
	if err := l.openLocked(); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrWrite, err)
	}
	return l, nil
}

// CheckPath returns ErrNotRegular if path exists and is not a regular file. A pipe or device could
// block writes, and with them all administrative commands.
func CheckPath(path string) error {
	stat, err := os.Stat(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	return checkRegular(path, stat)
}

func checkRegular(path string, stat fs.FileInfo) error {
	if !stat.Mode().IsRegular() {
		return fmt.Errorf("%w: %s", ErrNotRegular, path)
	}
	return nil
}

// openLocked opens the file for appending and terminates a partial line left by a crash.
func (l *Log) openLocked() error {
	// Opening a pipe or device can have side effects, so check both before and after opening.
	if err := CheckPath(l.cfg.Path); err != nil {
		return err
	}
	f, err := vfs.OS{}.OpenFile(l.cfg.Path, os.O_RDWR|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		return err
	}
	size, err := terminateLine(f)
	if err != nil {
		return errors.Join(err, f.Close())
	}
	l.file = f
	l.size = size
	return nil
}

func terminateLine(f *os.File) (size int64, err error) {
	stat, err := f.Stat()
	if err != nil {
		return 0, err
	}
	if err := checkRegular(f.Name(), stat); err != nil || stat.Size() == 0 {
		return 0, err
	}
	size = stat.Size()
	var last [1]byte
	if _, err := f.ReadAt(last[:], size-1); err != nil || last[0] == '\n' {
		return size, err
	}
	n, err := f.Write([]byte{'\n'})
	return size + int64(n), err
}

// Write appends the records and syncs them together. Errors wrap ErrWrite or ErrClosed; the records
// may still be on disk.
func (l *Log) Write(records ...Record) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	for i, r := range records {
		if err := l.writeLocked(r, i == len(records)-1); err != nil {
			return err
		}
	}
	return nil
}

// WriteDenial records a denied request, subject to its sender's rate limit. It does not sync, and
// it only logs and counts a failure.
func (l *Log) WriteDenial(r Record) {
	limiter := l.denials.For(denialBudget{r.Listener, r.KeyName})
	omitted, ok := limiter.Allow(l.cfg.Now())
	if !ok {
		l.omitted.Inc()
		return
	}
	r.Event = Denied
	r.Omitted = omitted
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.writeLocked(r, false) != nil {
		limiter.AddSuppressed(omitted)
	}
}

func (l *Log) writeLocked(r Record, sync bool) error {
	if l.closed {
		return ErrClosed
	}
	err := l.appendLocked(r, sync)
	if err == nil {
		l.lines.Inc()
		return nil
	}
	l.failures.Inc()
	l.cfg.Logger.Error("cannot write audit log; rejecting audited commands",
		"path", l.cfg.Path, "request_id", r.RequestID, "key_name", r.KeyName, "route", r.Route,
		"event", string(r.Event), "status", r.Status, "error", err)
	return fmt.Errorf("%w: %w", ErrWrite, errors.Join(err, l.closeFileLocked()))
}

func (l *Log) appendLocked(r Record, sync bool) error {
	line, err := r.line()
	if err != nil {
		return err
	}
	if l.file != nil && l.size > 0 && l.size+int64(len(line)) > l.cfg.FileBytes {
		if err := l.rotateLocked(); err != nil {
			return err
		}
	}
	if l.file == nil {
		if err := l.openLocked(); err != nil {
			return err
		}
	}
	n, err := l.file.Write(line)
	l.size += int64(n)
	if err == nil && sync {
		err = l.file.Sync()
	}
	return err
}

// closeFileLocked closes the file. The next write reopens it.
func (l *Log) closeFileLocked() error {
	if l.file == nil {
		return nil
	}
	f := l.file
	l.file = nil
	l.size = 0
	return f.Close()
}

// Reopen makes the next write open Path again, for external log rotation. If Path is not a regular
// file, Reopen keeps the old file and returns ErrNotRegular.
func (l *Log) Reopen() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if err := CheckPath(l.cfg.Path); err != nil {
		return fmt.Errorf("%w: %w", ErrWrite, err)
	}
	return l.closeFileLocked()
}

// Close closes the log. It is idempotent.
func (l *Log) Close() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.closed = true
	return l.closeFileLocked()
}

// rotateLocked shifts all files by one and drops the oldest.
func (l *Log) rotateLocked() error {
	if err := l.file.Sync(); err != nil { // It may have the first records of the running Write.
		return err
	}
	if err := l.closeFileLocked(); err != nil {
		return err
	}
	for n := l.cfg.Files - 1; n > 0; n-- {
		err := vfs.OS{}.Rename(l.rotatedPath(n-1), l.rotatedPath(n))
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	l.rotations.Inc()
	return nil
}

func (l *Log) rotatedPath(n int) string {
	if n == 0 {
		return l.cfg.Path
	}
	return fmt.Sprintf("%s.%d", l.cfg.Path, n)
}
