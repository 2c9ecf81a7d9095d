// Package secrets reads files of keys, passwords and certificates, and reloads them when they
// change. Start reading at [Watcher.Run].
//
// The watcher polls the files' content. Modification times and file system events would miss
// changes: Kubernetes swaps a link in a parent directory, "cp -p" keeps the time, and network file
// systems send no events.
//
// Invariants:
//
//   - A change is loaded only after two polls in a row have read the same content, so a file that
//     is being written, or a certificate whose key follows at once, causes no error.
//   - After a failed load, the previous version stays in use, and every poll tries again.
package secrets

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
)

// PollInterval is the time between two reads of a file. A change applies within two intervals.
const PollInterval = time.Second

// Watcher reloads the secrets of one process. It is safe for concurrent use.
type Watcher struct {
	logger     *slog.Logger
	ok, failed prometheus.Counter
	failing    prometheus.Gauge // = the number of sources with failing set

	mu      sync.Mutex // guards sources, and serializes their reloads
	sources []*source
}

// source is a group of files that are valid only together, such as a certificate and its key.
type source struct {
	name   string
	files  []string
	reload func() error

	polled  digest // of the files at the last poll
	tried   digest // of the files at the last load
	failing bool
}

type digest [sha256.Size]byte

// NewWatcher returns a watcher without files. registerer may be nil.
func NewWatcher(logger *slog.Logger, registerer prometheus.Registerer) *Watcher {
	metrics := promauto.With(registerer)
	reloads := metrics.NewCounterVec(prometheus.CounterOpts{
		Name: "holdfast_secrets_reloads_total", Help: "Reloads of keys, passwords and certificates, by result.",
	}, []string{"result"})
	failing := metrics.NewGauge(prometheus.GaugeOpts{
		Name: "holdfast_secrets_stale", Help: "Secrets whose files are unusable, so that the previous version is in use.",
	})
	return &Watcher{logger: logger, ok: reloads.WithLabelValues("ok"), failed: reloads.WithLabelValues("failed"), failing: failing}
}

// Watch calls reload after each later change of the files. reload must change nothing if it fails.
// Call Watch before the first load, so that no change falls between the two.
//
// Watch ignores empty paths, and does nothing on a nil Watcher.
func (w *Watcher) Watch(name string, reload func() error, paths ...string) {
	s := &source{name: name, reload: reload}
	for _, path := range paths {
		if path != "" {
			s.files = append(s.files, path)
		}
	}
	if w == nil || len(s.files) == 0 {
		return
	}
	s.polled = s.read()
	s.tried = s.polled
	w.mu.Lock()
	defer w.mu.Unlock()
	w.sources = append(w.sources, s)
}

// Run polls the files until ctx ends.
func (w *Watcher) Run(ctx context.Context) {
	for {
		select {
		case <-time.After(PollInterval): // After a stall, a ticker would poll twice at once.
			w.poll()
		case <-ctx.Done():
			return
		}
	}
}

func (w *Watcher) poll() {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, s := range w.sources {
		previous := s.polled
		s.polled = s.read()
		switch {
		case s.polled != previous: // The writer may not have finished.
		case s.polled != s.tried:
			w.record(s, s.reload())
		case s.failing: // For example, a certificate may have become valid.
			if err := s.reload(); err == nil {
				w.record(s, nil)
			}
		}
	}
}

// Reload loads all files at once, whether or not they have changed.
func (w *Watcher) Reload() (errs error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, s := range w.sources {
		s.polled = s.read()
		err := s.reload()
		w.record(s, err)
		errs = errors.Join(errs, err)
	}
	return errs
}

func (w *Watcher) record(s *source, err error) {
	s.tried = s.polled
	switch {
	case err != nil && !s.failing:
		w.failing.Inc()
	case err == nil && s.failing:
		w.failing.Dec()
	}
	s.failing = err != nil
	if err != nil {
		w.failed.Inc()
		w.logger.Error("reload failed; keeping the previous version until the files are corrected", "secret", s.name, "error", err)
		return
	}
	w.ok.Inc()
	w.logger.Info("reloaded", "secret", s.name)
}

// read also covers errors, because a file that is deleted or becomes readable has changed.
func (s *source) read() digest {
	sum := sha256.New()
	for _, path := range s.files {
		data, _, err := Read(path)
		fmt.Fprintf(sum, "%v %d %s", err, len(data), data)
	}
	return digest(sum.Sum(nil))
}
