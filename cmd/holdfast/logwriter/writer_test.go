package logwriter

import (
	"errors"
	"fmt"
	"io"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// output hands each write to the test and returns what the test answers.
type output struct {
	writes chan string
	answer chan result
}

type result struct {
	n   int
	err error
}

func newOutput() *output { return &output{writes: make(chan string), answer: make(chan result)} }

func (o *output) Write(line []byte) (int, error) {
	o.writes <- string(line)
	r := <-o.answer
	return r.n, r.err
}

// take expects a write and answers it.
func (o *output) take(t *testing.T, want string, n int, err error) {
	t.Helper()
	if got := <-o.writes; got != want {
		t.Errorf("wrote %q, want %q", got, want)
	}
	o.answer <- result{n, err}
}

func put(t *testing.T, w io.Writer, line string) {
	t.Helper()
	if n, err := io.WriteString(w, line); n != len(line) || err != nil {
		t.Fatalf("%d, %v", n, err)
	}
}

const forever = time.Hour

func TestCloseWritesTheLastLines(t *testing.T) {
	var out strings.Builder
	w := New(&out, nil)
	want := ""
	for i := range 1000 {
		line := fmt.Sprintln("line", i)
		put(t, w, line)
		want += line
	}
	w.Close(forever)
	if out.String() != want || w.Dropped() != 0 {
		t.Errorf("%d bytes of %d, %d dropped", out.Len(), len(want), w.Dropped())
	}
}

// While the reader does not read, writes return, and the lines beyond the bound are counted and
// reported later.
func TestStoppedReaderCostsOnlyLines(t *testing.T) {
	out := newOutput()
	var w *Writer
	w = New(out, func(dropped uint64) { fmt.Fprintf(w, "%d dropped\n", dropped) })
	put(t, w, "first\n")
	if got := <-out.writes; got != "first\n" {
		t.Fatal(got)
	}
	long := strings.Repeat("x", maxBufferedBytes-1) + "\n"
	put(t, w, long)
	put(t, w, "lost\n")
	put(t, w, "lost\nlost\n")
	if w.Dropped() != 3 {
		t.Errorf("%d dropped", w.Dropped())
	}
	w.Close(0) // a blocked output does not keep the process
	out.answer <- result{len("first\n"), nil}
	out.take(t, long, len(long), nil)
	out.take(t, "3 dropped\n", 10, nil)
	w.Close(forever)
}

// A line that the output refuses is dropped. A line that it takes in part is completed before the
// next one.
func TestFailedWritesAreCounted(t *testing.T) {
	out, full := newOutput(), errors.New("no space left on device")
	var w *Writer
	w = New(out, func(dropped uint64) { fmt.Fprintf(w, "%d dropped\n", dropped) })
	put(t, w, "one\n")
	out.take(t, "one\n", 0, full)
	put(t, w, "two\n")
	out.take(t, "two\n", 1, full)
	put(t, w, "three\n")
	out.take(t, "wo\n", 0, full)
	put(t, w, "four\n")
	out.take(t, "wo\n", 3, nil)
	out.take(t, "four\n", 5, nil)
	out.take(t, "2 dropped\n", 10, nil)
	w.Close(forever)
	if w.Dropped() != 2 {
		t.Errorf("%d dropped", w.Dropped())
	}
}

// A warning that comes every second for an hour is written ten times at once and then once a
// minute. Other messages, lower levels and records about requests are all written.
func TestRepeatedWarningsAreLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out strings.Builder
		log := slog.New(LimitRepeats(slog.NewTextHandler(&out, nil)))
		for i := range 3600 {
			log.With("shard", i%4).Warn("a step failed", "try", i)
			log.Info("a step is done")
			log.Warn("request", "request_id", i)
			<-time.After(time.Second)
		}
		log.Error("another")
		for text, want := range map[string]int{"a step failed": 69, "a step is done": 3600, "msg=request": 3600, "another": 1, "omitted=59": 58} {
			if got := strings.Count(out.String(), text); got != want {
				t.Errorf("%d lines with %q, want %d", got, text, want)
			}
		}
	})
}
