//go:build linux

package soaktest

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/cespare/xxhash/v2"

	"holdfast/bench/sale"
	"holdfast/client"
	"holdfast/cmd/holdfast/demo"
)

// stream consumes the events of the feed or of the webhooks. It is safe for concurrent use.
type stream struct {
	name string

	mu        sync.Mutex
	cursor    string
	histories map[string]*history // by catalogue
}

// history is what the events of one catalogue add up to.
type history struct {
	orders *demo.Feed
	rules  *sale.Replay
	skus   map[string]digest
	money  book
}

// digest summarizes the sequence of a SKU's events.
type digest struct {
	events, deletions int
	hash              uint64
}

var errCursor = errors.New("the page does not follow the stored cursor")

func newStream(name string) *stream { return &stream{name: name, histories: make(map[string]*history)} }

func (s *stream) open(catalogue string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	rules := sale.NewReplay()
	s.histories[catalogue] = &history{demo.NewCartFeed(rules), rules, make(map[string]digest), make(book)}
}

func (s *stream) forget(catalogue string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.histories, catalogue)
}

// apply adds a page if it starts at the stored cursor. It returns the cursor that is stored then.
func (s *stream) apply(page client.FeedPage) (cursor string, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.cursor != "" && page.Cursor != s.cursor {
		return s.cursor, errCursor
	}
	s.cursor = page.NextCursor
	for _, e := range page.Events {
		catalogue, _, _ := strings.Cut(e.SKU, ".")
		h := s.histories[catalogue]
		if h == nil {
			return s.cursor, fmt.Errorf("%s: event %s, %s, follows the last check of %s", s.name, e.ID, e.Type, e.SKU)
		}
		d := h.skus[e.SKU]
		d.events++
		d.hash = xxhash.Sum64String(fmt.Sprint(d.hash, e.ID, e.Type, e.Timestamp, e.Stock, string(e.Data)))
		if e.Type == "sku.deleted" {
			d.deletions++
		}
		h.skus[e.SKU] = d
		err = errors.Join(err, h.orders.Apply(e), h.money.addEvent(e))
	}
	return s.cursor, err
}

// check compares the events of a catalogue with the replies, and returns their digests by SKU.
func (s *stream) check(c *catalogue) (map[string]digest, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	h := s.histories[c.name]
	if len(h.orders.Violations) > 0 {
		return nil, fmt.Errorf("%s: %s", s.name, h.orders.Violations[0])
	}
	for _, sku := range c.skus {
		if n := h.skus[sku].deletions; n > 1 || (n == 1) != c.deleted {
			return nil, fmt.Errorf("%s: %s was deleted %d times", s.name, sku, n)
		}
	}
	return maps.Clone(h.skus), errors.Join(h.rules.Report().Err(), c.compare(h.orders.Source(s.name)), c.provider.compare(s.name, h.money))
}

// pageInterval keeps the pages few, because each costs processor time, and the relay an fsync.
const pageInterval = 500 * time.Millisecond

var webhookSecret = "whsec_" + strings.Repeat("x", 32)

// followEvents starts the reader of the feed, the receiver of the webhooks and the relay. stop ends
// the reader and the relay.
func (s *soak) followEvents() (stop func()) {
	reading, stopReading := context.WithCancel(s.t.Context())
	s.spawn(&s.background, func() error {
		err := s.operator.Follow(reading, client.FeedQuery{Cursor: client.FeedStart, Wait: time.Second}, func(page client.FeedPage) error {
			_, err := s.feed.apply(page)
			if !page.More {
				s.sleep(pageInterval)
			}
			return err
		})
		if reading.Err() != nil {
			return nil
		}
		return err
	})
	receiver := httptest.NewServer(http.HandlerFunc(s.receiveWebhook))
	s.t.Cleanup(receiver.Close)
	s.appendLine("relay.secret", webhookSecret)
	s.startRelay("feed", "relay", "--url", receiver.URL, "--cursor", "start",
		"--admin-addr", strings.Join(withTLS(slices.Concat(s.admin[2:], s.admin[:2])), ","),
		"--api-key-file", s.path("read.key"), "--ca", s.path("ca.crt"),
		"--secret-file", s.path("relay.secret"), "--state-file", s.path("relay.state"))
	stop = sync.OnceFunc(func() {
		stopReading()
		s.killRelay()
	})
	s.t.Cleanup(stop)
	return stop
}

// receiveWebhook is the receiver of docs/guides/webhooks.md. It sometimes fails after storing a
// page.
func (s *soak) receiveWebhook(w http.ResponseWriter, r *http.Request) {
	body, err := io.ReadAll(r.Body)
	if err != nil {
		w.WriteHeader(http.StatusBadRequest) // The relay was killed.
		return
	}
	page, err := client.VerifyWebhook(webhookSecret, r.Header, body)
	var cursor string
	if err == nil {
		cursor, err = s.webhooks.apply(page)
	}
	switch {
	case errors.Is(err, errCursor) && cursor == page.NextCursor:
		s.counts.add("repeated webhooks", 1)
	case errors.Is(err, errCursor):
		w.Header().Set("Holdfast-Cursor", cursor)
		w.WriteHeader(http.StatusConflict)
	case err != nil:
		s.t.Errorf("webhook: %v", err)
	case rand.IntN(20) == 0:
		w.WriteHeader(http.StatusInternalServerError)
	case !page.More:
		s.sleep(pageInterval)
	}
}

func (c *cluster) startRelay(args ...string) {
	log := c.openForAppend("relay.log")
	defer log.Close()
	c.relay = exec.Command(*binary, args...)
	c.relay.Stderr = log
	c.relay.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	c.must(c.relay.Start())
}

func (c *cluster) killRelay() {
	if c.relay.Process == nil {
		return
	}
	_ = c.relay.Process.Kill() // fails if the process has exited
	_ = c.relay.Wait()         // The result is in ProcessState.
	if c.relay.ProcessState.Exited() {
		c.t.Errorf("the relay has ended by itself with %v; see relay.log", c.relay.ProcessState)
	}
}
