package peer

import (
	"bytes"
	"context"
	"encoding/hex"
	"fmt"
	"io"
	"net"
	"os"
	"testing"
	"time"
)

// A change of the wire format needs a new version and a new golden file.
func TestPeerPortGolden(t *testing.T) {
	head := hello{key: streamKey{kind: streamRPC, shard: 7}, cluster: [16]byte{1, 2, 3, 15: 16}, node: "n1"}
	request := frame{typ: frameRequest, kind: 9, id: 0x0102030405060708, timeout: 1500 * time.Millisecond, attempt: 2, caller: "shop", body: []byte("body")}
	answer := frame{typ: frameResponse, kind: uint16(statusNotExecuted), id: 3, body: []byte("why")}
	for name, b := range map[string][]byte{
		"peer-head-v7": head.append(nil), "peer-answer-v7": appendReply(appendReply(nil, verdictAccepted, "n2"), verdictCluster, "n2"),
		"peer-frame-v1": (&frame{typ: framePing}).append(answer.append(request.append(nil))),
	} {
		golden, err := os.ReadFile("testdata/" + name + ".hex")
		if got := hex.EncodeToString(b) + "\n"; err != nil || string(golden) != got {
			t.Errorf("%s: %v\n%s", name, err, got)
		}
	}
	if got, v := readHello(bytes.NewReader(head.append(nil)), head.cluster); v != verdictAccepted || got != head {
		t.Errorf("%+v, %v", got, v)
	}
}

func readFrames(b []byte, limit int64) (frames []frame, err error) {
	r := newFrameReader(bytes.NewReader(b), limit)
	for {
		f, err := r.read()
		if err != nil {
			return frames, err
		}
		frames = append(frames, f)
	}
}

func TestEveryFlippedBitOfAFrameIsNoticed(t *testing.T) {
	good := (&frame{typ: frameRequest, kind: 1, id: 2, timeout: time.Second, attempt: 1, caller: "shop", body: []byte("body")}).append(nil)
	if frames, err := readFrames(good, 1<<20); err != io.EOF || len(frames) != 1 || frames[0].timeout != time.Second || frames[0].caller != "shop" {
		t.Fatalf("%+v, %v", frames, err)
	}
	for i := range len(good) * 8 {
		bad := bytes.Clone(good)
		bad[i/8] ^= 1 << (i % 8)
		if frames, err := readFrames(bad, 1<<20); err == io.EOF || len(frames) != 0 {
			t.Errorf("bit %d: %+v, %v", i, frames, err)
		}
		if r := newFrameReader(bytes.NewReader(bad), 1<<20); true {
			if _, size, err := r.readHeader(); err == nil && r.skipBody(size) == nil {
				t.Errorf("bit %d: skipped as if it were sound", i)
			}
		}
	}
	for n := range len(good) {
		if frames, err := readFrames(good[:n], 1<<20); len(frames) != 0 || err == nil || (err == io.EOF && n > 0 && n >= frameHeaderBytes) {
			t.Errorf("%d bytes: %+v, %v", n, frames, err)
		}
	}
}

func FuzzPeerFrame(f *testing.F) {
	f.Add((&frame{typ: frameRequest, kind: 1, id: 2, timeout: time.Second, caller: "c", body: []byte("body")}).append(nil))
	f.Add((&frame{typ: framePong}).append((&frame{typ: frameResponse, id: 1}).append(nil)))
	f.Fuzz(func(t *testing.T, b []byte) {
		frames, err := readFrames(b, 1<<16)
		if err == nil {
			t.Fatal("a stream without an end")
		}
		var again []byte
		for _, encoded := range frames {
			again = encoded.append(again)
		}
		if !bytes.HasPrefix(b, again) {
			t.Errorf("%x is read as %x", b, again)
		}
	})
}

func FuzzPeerHead(f *testing.F) {
	good := hello{key: streamKey{kind: streamRaft, shard: 1}, cluster: testCluster, node: "node-a"}
	f.Add(good.append(nil))
	f.Fuzz(func(t *testing.T, b []byte) {
		h, v := readHello(bytes.NewReader(b), testCluster)
		if v == verdictAccepted && !bytes.HasPrefix(b, h.append(nil)) {
			t.Errorf("%x is read as %+v", b, h)
		}
	})
}

func BenchmarkRequest(b *testing.B) {
	for _, size := range []int{100, 10_000} {
		b.Run(fmt.Sprintf("bytes=%d", size), func(b *testing.B) {
			a, to := benchPeers(b)
			body := make([]byte, size)
			b.SetParallelism(32)
			b.ReportAllocs()
			b.RunParallel(func(pb *testing.PB) {
				for pb.Next() {
					if _, err := a.Call(b.Context(), "b", to, Request{Kind: kindEcho, Body: body}); err != nil {
						b.Error(err)
						return
					}
				}
			})
		})
	}
}

func benchPeers(b *testing.B) (from *Port, address string) {
	var made []*Port
	for _, node := range []string{"a", "b"} {
		listener, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			b.Fatal(err)
		}
		p, err := Open(Config{NodeID: node, Listener: listener})
		if err != nil {
			b.Fatal(err)
		}
		b.Cleanup(func() { _ = p.Close() })
		made, address = append(made, p), p.cfg.Advertise
	}
	made[1].Handle(kindEcho, Handler(func(_ context.Context, r Request) ([]byte, error) { return r.Body, nil }))
	return made[0], address
}
