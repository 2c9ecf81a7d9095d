package api

import (
	"bytes"
	"io"
	"net"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
)

// frameClient is an HTTP/2 client that sends exactly the frames that a test specifies. It needs
// virtual time.
type frameClient struct {
	t *testing.T
	net.Conn
	framer  *http2.Framer
	block   bytes.Buffer
	encoder *hpack.Encoder
	nextID  uint32

	mu      sync.Mutex
	results map[uint32]streamResult
	state   connResult
}

// streamResult is what the server has sent on a stream so far.
type streamResult struct {
	status            int
	contentType, body string
	ended, reset      bool
}

// connResult is what the server has done with a connection so far.
type connResult struct {
	maxStreams     uint32
	goAway, closed bool
	code           http2.ErrCode // of GOAWAY
}

// noWindow keeps the server from sending response bodies.
var noWindow = http2.Setting{ID: http2.SettingInitialWindowSize, Val: 0}

// startHTTP2 sends the preface. It does not read from c.
func startHTTP2(t *testing.T, c net.Conn, settings ...http2.Setting) *frameClient {
	t.Helper()
	f := &frameClient{t: t, Conn: c, framer: http2.NewFramer(c, c), nextID: 1, results: map[uint32]streamResult{}}
	f.encoder = hpack.NewEncoder(&f.block)
	f.framer.ReadMetaHeaders = hpack.NewDecoder(4096, nil)
	_, err := io.WriteString(c, http2.ClientPreface)
	f.must(err)
	f.must(f.framer.WriteSettings(settings...))
	return f
}

// dialHTTP2 returns a client that has exchanged settings and records all frames.
func dialHTTP2(t *testing.T, l *pipes, settings ...http2.Setting) *frameClient {
	t.Helper()
	f := startHTTP2(t, l.dial(t), settings...)
	go f.readFrames()
	synctest.Wait()
	f.must(f.framer.WriteSettingsAck())
	return f
}

func (f *frameClient) must(err error) {
	f.t.Helper()
	if err != nil {
		f.t.Fatal(err)
	}
}

func (f *frameClient) readFrames() {
	for {
		frame, err := f.framer.ReadFrame()
		f.mu.Lock()
		if err != nil {
			f.state.closed = true
			f.mu.Unlock()
			return
		}
		f.record(frame)
		f.mu.Unlock()
	}
}

func (f *frameClient) record(frame http2.Frame) {
	r := f.results[frame.Header().StreamID]
	switch frame := frame.(type) {
	case *http2.MetaHeadersFrame:
		r.status, _ = strconv.Atoi(frame.PseudoValue("status"))
		r.ended = frame.StreamEnded()
		for _, field := range frame.RegularFields() {
			if field.Name == "content-type" {
				r.contentType = field.Value
			}
		}
	case *http2.DataFrame:
		r.body += string(frame.Data())
		r.ended = frame.StreamEnded()
	case *http2.RSTStreamFrame:
		r.reset = frame.ErrCode != http2.ErrCodeNo
	case *http2.GoAwayFrame:
		f.state.goAway, f.state.code = true, frame.ErrCode
	case *http2.SettingsFrame:
		if n, ok := frame.Value(http2.SettingMaxConcurrentStreams); ok {
			f.state.maxStreams = n
		}
	}
	f.results[frame.Header().StreamID] = r
}

// result waits until the server has nothing left to do.
func (f *frameClient) result(id uint32) streamResult {
	synctest.Wait()
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.results[id]
}

// connection waits until the server has nothing left to do.
func (f *frameClient) connection() connResult {
	synctest.Wait()
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.state
}

func (f *frameClient) expect(id uint32, status int, text string) {
	f.t.Helper()
	if r := f.result(id); r.status != status || !r.ended || !strings.Contains(r.body, text) {
		f.t.Errorf("stream %d: %+v, want %d %s", id, r, status, text)
	}
}

// open starts a stream, for example with "GET /livez" and "name: value". Only a GET has no body.
func (f *frameClient) open(call string, headers ...string) uint32 {
	f.t.Helper()
	method, path, _ := strings.Cut(call, " ")
	f.block.Reset()
	for _, line := range append([]string{":method: " + method, ":scheme: http", ":authority: h", ":path: " + path}, headers...) {
		name, value, _ := strings.Cut(line, ": ")
		f.must(f.encoder.WriteField(hpack.HeaderField{Name: name, Value: value}))
	}
	id := f.nextID
	f.nextID += 2
	f.must(f.framer.WriteHeaders(http2.HeadersFrameParam{
		StreamID: id, BlockFragment: f.block.Bytes(), EndStream: method == "GET", EndHeaders: true,
	}))
	return id
}

// openOrder starts an order and waits until the server needs its body.
func (f *frameClient) openOrder(key string, headers ...string) uint32 {
	f.t.Helper()
	id := f.open(postOrder, append(headers, "content-type: application/json", "idempotency-key: "+key)...)
	synctest.Wait()
	return id
}

func (f *frameClient) finishOrder(id uint32) {
	f.t.Helper()
	f.must(f.framer.WriteData(id, true, []byte(orderText)))
	synctest.Wait()
}

func (f *frameClient) order(key string, headers ...string) uint32 {
	f.t.Helper()
	id := f.openOrder(key, headers...)
	f.finishOrder(id)
	return id
}

// sendSpaces sends n KiB of body, each after the server has read the previous one.
func (f *frameClient) sendSpaces(id uint32, n int) {
	f.t.Helper()
	for range n {
		f.must(f.framer.WriteData(id, false, bytes.Repeat([]byte{' '}, 1<<10)))
		synctest.Wait()
	}
}
