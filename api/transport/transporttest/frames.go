package transporttest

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

// FrameClient is an HTTP/2 client that sends exactly the frames that a test specifies. It needs
// virtual time.
type FrameClient struct {
	t *testing.T
	net.Conn
	Framer  *http2.Framer
	Block   bytes.Buffer // the output of Encoder
	Encoder *hpack.Encoder
	NextID  uint32

	mu      sync.Mutex
	results map[uint32]StreamResult
	state   ConnResult
}

// StreamResult is what the server has sent on a stream so far.
type StreamResult struct {
	Status            int
	ContentType, Body string
	Ended, Reset      bool
}

// ConnResult is what the server has done with a connection so far.
type ConnResult struct {
	MaxStreams     uint32
	GoAway, Closed bool
	Code           http2.ErrCode // of GOAWAY
}

// NoWindow keeps the server from sending response bodies.
var NoWindow = http2.Setting{ID: http2.SettingInitialWindowSize, Val: 0}

// StartHTTP2 sends the preface. It does not read from c.
func StartHTTP2(t *testing.T, c net.Conn, settings ...http2.Setting) *FrameClient {
	t.Helper()
	f := &FrameClient{t: t, Conn: c, Framer: http2.NewFramer(c, c), NextID: 1, results: map[uint32]StreamResult{}}
	f.Encoder = hpack.NewEncoder(&f.Block)
	f.Framer.ReadMetaHeaders = hpack.NewDecoder(4096, nil)
	_, err := io.WriteString(c, http2.ClientPreface)
	f.Must(err)
	f.Must(f.Framer.WriteSettings(settings...))
	return f
}

// DialHTTP2 returns a client that has exchanged settings and records all frames.
func DialHTTP2(t *testing.T, l *Listener, settings ...http2.Setting) *FrameClient {
	t.Helper()
	f := StartHTTP2(t, l.Dial(t), settings...)
	go f.ReadFrames()
	synctest.Wait()
	f.Must(f.Framer.WriteSettingsAck())
	return f
}

// Must ends the test if err is not nil.
func (f *FrameClient) Must(err error) {
	f.t.Helper()
	if err != nil {
		f.t.Fatal(err)
	}
}

// ReadFrames records frames until the connection closes.
func (f *FrameClient) ReadFrames() {
	for {
		frame, err := f.Framer.ReadFrame()
		f.mu.Lock()
		if err != nil {
			f.state.Closed = true
			f.mu.Unlock()
			return
		}
		f.record(frame)
		f.mu.Unlock()
	}
}

func (f *FrameClient) record(frame http2.Frame) {
	r := f.results[frame.Header().StreamID]
	switch frame := frame.(type) {
	case *http2.MetaHeadersFrame:
		r.Status, _ = strconv.Atoi(frame.PseudoValue("status"))
		r.Ended = frame.StreamEnded()
		for _, field := range frame.RegularFields() {
			if field.Name == "content-type" {
				r.ContentType = field.Value
			}
		}
	case *http2.DataFrame:
		r.Body += string(frame.Data())
		r.Ended = frame.StreamEnded()
	case *http2.RSTStreamFrame:
		r.Reset = frame.ErrCode != http2.ErrCodeNo
	case *http2.GoAwayFrame:
		f.state.GoAway = true
		f.state.Code = frame.ErrCode
	case *http2.SettingsFrame:
		if n, ok := frame.Value(http2.SettingMaxConcurrentStreams); ok {
			f.state.MaxStreams = n
		}
	}
	f.results[frame.Header().StreamID] = r
}

// Result waits until the server has nothing left to do.
func (f *FrameClient) Result(id uint32) StreamResult {
	synctest.Wait()
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.results[id]
}

// Connection waits until the server has nothing left to do.
func (f *FrameClient) Connection() ConnResult {
	synctest.Wait()
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.state
}

// Expect requires a complete response with the status, whose body contains text.
func (f *FrameClient) Expect(id uint32, status int, text string) {
	f.t.Helper()
	if r := f.Result(id); r.Status != status || !r.Ended || !strings.Contains(r.Body, text) {
		f.t.Errorf("stream %d: %+v, want %d %s", id, r, status, text)
	}
}

// Open starts a stream, for example with "GET /livez" and "name: value". Only a GET has no body.
func (f *FrameClient) Open(call string, headers ...string) uint32 {
	f.t.Helper()
	method, path, _ := strings.Cut(call, " ")
	f.Block.Reset()
	for _, line := range append([]string{":method: " + method, ":scheme: http", ":authority: h", ":path: " + path}, headers...) {
		name, value, _ := strings.Cut(line, ": ")
		f.Must(f.Encoder.WriteField(hpack.HeaderField{Name: name, Value: value}))
	}
	id := f.NextID
	f.NextID += 2
	f.Must(f.Framer.WriteHeaders(http2.HeadersFrameParam{
		StreamID: id, BlockFragment: f.Block.Bytes(), EndStream: method == "GET", EndHeaders: true,
	}))
	return id
}

// SendSpaces sends n KiB of body, each after the server has read the previous one.
func (f *FrameClient) SendSpaces(id uint32, n int) {
	f.t.Helper()
	for range n {
		f.Must(f.Framer.WriteData(id, false, bytes.Repeat([]byte{' '}, 1<<10)))
		synctest.Wait()
	}
}
