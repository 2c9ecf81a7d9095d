package relay

import (
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"
	"time"
)

const (
	// timeLayout is the format of all times in the API: UTC with exactly three decimals.
	timeLayout = "2006-01-02T15:04:05.000Z"
	// pageHead precedes the events. Times and cursors are ASCII that %q quotes as JSON does.
	pageHead = `{"type":"feed.page","timestamp":%q,"data":{"cursor":%q,"next_cursor":%q,"more":%t,"events":[`
	pageTail = `]}}`
	// envelopeBytes is at least the size of a page without its cursors and events.
	envelopeBytes = len(pageHead) + len(timeLayout) + len("false") + len(pageTail)
)

// message is one delivery. It depends only on the state, so a retry has the same ID and body.
type message struct {
	id string
	// items is the number of pending items that the message covers, with or without an event.
	items  int
	events []item
	// head and tail enclose the events in a webhook. They are empty for a single event.
	head, tail string
}

// body returns the message as a webhook.
func (m *message) body() []byte {
	body := append(make([]byte, 0, m.size()), m.head...)
	for i, e := range m.events {
		if i > 0 {
			body = append(body, ',')
		}
		body = append(body, e.event...)
	}
	return append(body, m.tail...)
}

// size returns the length of the body.
func (m *message) size() int { return len(m.head) + max(eventBytes(m.events)-1, 0) + len(m.tail) }

// page returns the message with the first n pending items.
func (s *state) page(n int) message {
	items := s.Pending[:n]
	last := s.Pending[n-1]
	next := cursorAfter(s.Chain, items)
	m := message{items: n, events: make([]item, 0, n), tail: pageTail}
	timestamp := time.UnixMilli(last.Time).UTC().Format(timeLayout)
	m.head = fmt.Sprintf(pageHead, timestamp, s.pageCursor(), next, last.More || last.Next == "")
	for _, e := range items {
		if e.hasEvent() {
			m.events = append(m.events, e)
		}
	}
	if len(m.events) == 0 {
		m.id = fmt.Sprintf("heartbeat_%.12x", sha256.Sum256([]byte(s.pageCursor()+" "+next)))
	} else {
		m.id = m.events[0].ID + "_" + m.events[len(m.events)-1].ID
	}
	return m
}

// single returns a message that contains only the first pending event.
func (s *state) single() message {
	e := s.Pending[0]
	return message{id: e.ID, items: 1, events: []item{e}}
}

// fit returns how many pending items fit into a page, but at least one.
func (s *state) fit(maxItems, maxBytes int) int {
	var n, size int
	for n < min(maxItems, len(s.Pending)) && size < maxBytes {
		size += len(s.Pending[n].event) + 1
		n++
	}
	for n > 1 && s.pageBytes(n) > maxBytes {
		n--
	}
	return max(n, 1)
}

// pageBytes returns an upper bound for the body with the first n pending items.
func (s *state) pageBytes(n int) int {
	return envelopeBytes + len(s.pageCursor()) + len(cursorAfter(s.Chain, s.Pending[:n])) + eventBytes(s.Pending[:n])
}

// eventBytes includes one separator for each item.
func eventBytes(items []item) (size int) {
	for _, e := range items {
		size += len(e.event) + 1
	}
	return size
}

// cursorAfter returns the position after items, which follow the cursor start. Inside a page of
// the feed, that is the cursor before the page with the ID of each shard's last event (ADR 70).
func cursorAfter(start string, items []item) string {
	for i, e := range slices.Backward(items) {
		if e.Next != "" {
			start = e.Next
			items = items[i+1:]
			break
		}
	}
	if len(items) == 0 {
		return start
	}
	parts := strings.Split(withoutLabel(start), ".")
	for _, e := range items {
		if last := len(parts) - 1; last > 0 && shardOf(parts[last]) == shardOf(e.ID) {
			parts[last] = e.ID
		} else {
			parts = append(parts, e.ID)
		}
	}
	return strings.Join(parts, ".")
}

// withoutLabel removes the suffix that a cursor has after a resent event.
func withoutLabel(cursor string) string {
	position, _, _ := strings.Cut(cursor, "~")
	return position
}

// shardOf takes an event's ID, which begins with ISSUER-SHARD-.
func shardOf(id string) string {
	_, rest, _ := strings.Cut(id, "-")
	shard, _, _ := strings.Cut(rest, "-")
	return shard
}
