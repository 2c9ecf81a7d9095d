// Package logwriter keeps logging from harming a node. Writer buffers lines for a background
// goroutine, so a slow reader or a full disk only loses lines. LimitRepeats keeps a persistent
// condition from flooding the log.
package logwriter

import (
	"bytes"
	"context"
	"io"
	"log/slog"
	"sync"
	"time"
)

// maxBufferedBytes bounds the buffer. Further lines are dropped, because a slow reader must neither
// block the node nor exhaust its memory.
const maxBufferedBytes = 1 << 20

// Writer is an io.Writer whose Write neither blocks nor fails. Each Write must consist of whole
// lines.
type Writer struct {
	to      io.Writer
	resumed func(dropped uint64)
	done    chan struct{} // closed when the goroutine has ended

	// remainder is the rest of a partially written line. Only run uses it.
	remainder []byte

	mu       sync.Mutex // guards the fields below
	wake     sync.Cond  // signals a change of buffered or closed
	buffered []byte
	closed   bool
	// reported <= dropped
	dropped, reported uint64
}

// New starts a Writer. When the output recovers after dropped lines, it calls resumed with their
// number. resumed may be nil and may call Write.
func New(to io.Writer, resumed func(dropped uint64)) *Writer {
	if resumed == nil {
		resumed = func(uint64) {}
	}
	w := &Writer{to: to, resumed: resumed, done: make(chan struct{})}
	w.wake.L = &w.mu
	go w.run()
	return w
}

// Write buffers lines, or drops them when the buffer is full. It always returns len(lines) and nil.
func (w *Writer) Write(lines []byte) (int, error) {
	w.mu.Lock()
	full := len(w.buffered)+len(lines) > maxBufferedBytes
	if !full {
		w.buffered = append(w.buffered, lines...)
		w.wake.Signal()
	}
	w.mu.Unlock()
	if full {
		w.drop(lines)
	}
	return len(lines), nil
}

// Dropped returns the number of lines that were dropped.
func (w *Writer) Dropped() uint64 {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.dropped
}

// Close flushes the buffer, waiting at most atMost. A blocked output leaks the goroutine.
func (w *Writer) Close(atMost time.Duration) {
	w.mu.Lock()
	w.closed = true
	w.wake.Signal()
	w.mu.Unlock()
	timeout := time.NewTimer(atMost)
	defer timeout.Stop()
	select {
	case <-w.done:
	case <-timeout.C:
	}
}

func (w *Writer) run() {
	defer close(w.done)
	var lines []byte
	for {
		lines = w.next(lines)
		if len(lines) == 0 {
			return
		}
		var err error
		// Write each line separately: short pipe writes are atomic, so other processes cannot split
		// it.
		for line := range bytes.Lines(lines) {
			err = w.put(line)
		}
		if err == nil {
			w.report()
		}
	}
}

// next waits for lines and swaps them for a buffer. It returns none when the writer is closed and
// the buffer is empty.
func (w *Writer) next(buffer []byte) []byte {
	w.mu.Lock()
	defer w.mu.Unlock()
	for len(w.buffered) == 0 && !w.closed {
		w.wake.Wait()
	}
	lines := w.buffered
	w.buffered = buffer[:0]
	return lines
}

// put drops the line if no byte of it was written, and keeps the remainder after a partial write.
func (w *Writer) put(line []byte) error {
	var n int
	var err error
	if len(w.remainder) > 0 {
		n, err = w.to.Write(w.remainder)
		w.remainder = w.remainder[n:]
	}
	if err == nil {
		n, err = w.to.Write(line)
		if err != nil && n > 0 {
			w.remainder = bytes.Clone(line[n:])
			return err
		}
	}
	if err != nil {
		w.drop(line)
	}
	return err
}

func (w *Writer) drop(lines []byte) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.dropped += uint64(max(1, bytes.Count(lines, []byte{'\n'})))
}

// report calls resumed once the buffer is empty.
func (w *Writer) report() {
	w.mu.Lock()
	lost := w.dropped - w.reported
	if len(w.buffered) > 0 {
		lost = 0
	}
	w.reported += lost
	w.mu.Unlock()
	if lost > 0 {
		w.resumed(lost)
	}
}

const (
	// Each message has a token bucket of maxRepeats records that gains one token per repeatEvery. A
	// burst is visible, but a lasting failure cannot flood the log.
	maxRepeats  = 10
	repeatEvery = time.Minute
	// maxMessages bounds the number of buckets, in case a library puts variable text into its
	// messages.
	maxMessages = 1024
)

type repeats struct {
	slog.Handler
	seen *messages
}

// LimitRepeats rate-limits warnings and errors that have the same message. The attribute "omitted"
// counts the records skipped since the previous one. Records with a request_id are exempt, because
// package api limits them.
func LimitRepeats(to slog.Handler) slog.Handler {
	return &repeats{Handler: to, seen: &messages{byText: make(map[string]*message)}}
}

// Handle writes a record or counts it.
func (h *repeats) Handle(ctx context.Context, r slog.Record) error {
	if r.Level < slog.LevelWarn || aboutRequest(r) {
		return h.Handler.Handle(ctx, r)
	}
	omitted, write := h.seen.next(r.Message, r.Time)
	if !write {
		return nil
	}
	if omitted > 0 {
		r = r.Clone()
		r.AddAttrs(slog.Int("omitted", omitted))
	}
	return h.Handler.Handle(ctx, r)
}

// WithAttrs returns a handler with the same limits.
func (h *repeats) WithAttrs(attrs []slog.Attr) slog.Handler {
	return &repeats{Handler: h.Handler.WithAttrs(attrs), seen: h.seen}
}

// WithGroup returns a handler with the same limits.
func (h *repeats) WithGroup(name string) slog.Handler {
	return &repeats{Handler: h.Handler.WithGroup(name), seen: h.seen}
}

func aboutRequest(r slog.Record) (about bool) {
	r.Attrs(func(a slog.Attr) bool {
		about = a.Key == "request_id"
		return !about
	})
	return about
}

type messages struct {
	mu     sync.Mutex // guards byText
	byText map[string]*message
}

// message is the token bucket of one message text.
type message struct {
	tokens   int
	refilled time.Time
	omitted  int
}

// next takes a token, and returns the number of records skipped since the last write.
func (m *messages) next(text string, now time.Time) (omitted int, write bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	s := m.byText[text]
	if s == nil {
		if len(m.byText) >= maxMessages {
			clear(m.byText)
		}
		s = &message{tokens: maxRepeats, refilled: now}
		m.byText[text] = s
	}
	if periods := int(now.Sub(s.refilled) / repeatEvery); periods > 0 {
		s.tokens = min(s.tokens+periods, maxRepeats)
		s.refilled = s.refilled.Add(time.Duration(periods) * repeatEvery)
	}
	if s.tokens == 0 {
		s.omitted++
		return 0, false
	}
	s.tokens--
	omitted = s.omitted
	s.omitted = 0
	return omitted, true
}
