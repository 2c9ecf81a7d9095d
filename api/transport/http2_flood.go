package transport

import (
	"encoding/binary"
	"errors"
	"sync"
	"time"
)

// The framing of HTTP/2 (RFC 9113, sections 3.4 and 4.1).
const (
	prefaceBytes     = 24
	frameHeaderBytes = 9
	headersFrame     = 0x1
	streamIDMask     = 1<<31 - 1
)

var errStreamFlood = errors.New("transport: too many HTTP/2 streams without a slot")

// floodGuard bounds the streams of a connection that hold no slot: they were refused at the limit,
// or net/http answers them itself with 400 or 431. Each keeps a goroutine until its response is
// read, so a stranger could otherwise pin maxStreams goroutines on each of thousands of
// connections.
//
// net/http has no hook for a new stream, so the guard finds them in the input. It cannot see a
// stream end, and counts it until it gets a slot or its connection is idle.
type floodGuard struct {
	listener *boundedListener

	// Owned by the reading goroutine.
	skip   int    // bytes before the next frame header
	header []byte // the part of a frame header that has arrived
	lastID uint32

	// fewer is signalled when slotless has decreased. Its capacity is 1.
	fewer chan struct{}

	mu sync.Mutex
	// 0 <= slotless <= most. listener.slotless is the sum over all its connections.
	slotless int
	most     int // the concurrent streams that net/http allows; 0 after close
}

// newStreams returns the number of streams that the next bytes of input open.
func (g *floodGuard) newStreams(input []byte) (n int) {
	for len(input) > g.skip {
		input = input[g.skip:]
		g.skip = 0
		part := min(len(input), frameHeaderBytes-len(g.header))
		g.header = append(g.header, input[:part]...)
		input = input[part:]
		if len(g.header) < frameHeaderBytes {
			return n
		}
		length := binary.BigEndian.Uint32(g.header) >> 8
		kind := g.header[3]
		id := binary.BigEndian.Uint32(g.header[5:]) & streamIDMask
		g.skip = int(length)
		g.header = g.header[:0]
		if kind == headersFrame && id > g.lastID { // trailers repeat an ID
			g.lastID = id
			n++
		}
	}
	g.skip -= len(input)
	return n
}

// add changes the count, and reports whether the connection has more than fewStreams streams
// without a slot while the whole listener has more of them than its limit.
func (g *floodGuard) add(delta int) (flooded bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	before := g.slotless
	g.slotless = min(max(before+delta, 0), g.most)
	total := g.listener.slotless.Add(int64(g.slotless - before))
	if g.slotless < before {
		select {
		case g.fewer <- struct{}{}:
		default:
		}
	}
	return g.slotless > fewStreams && total > int64(g.listener.evictor.limit)
}

// admit counts new streams. If the connection is flooding, admit waits for its streams to get
// slots, and returns false if they do not. A burst of valid requests is ahead of its handlers only
// for a moment, so it survives even while others keep the listener's count above the limit.
func (g *floodGuard) admit(streams int) bool {
	if flooded := g.add(streams); !flooded {
		return true
	}
	patience := time.NewTimer(evictableAfter)
	defer patience.Stop()
	for {
		select {
		case <-g.fewer:
		case <-patience.C:
			return false
		}
		if flooded := g.add(0); !flooded {
			return true
		}
	}
}

func (g *floodGuard) reset() { g.add(-maxStreams) }

// close resets the count permanently, because a read may still be in progress.
func (g *floodGuard) close() {
	g.mu.Lock()
	g.most = 0
	g.mu.Unlock()
	g.reset()
}
