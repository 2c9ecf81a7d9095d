package backup

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"holdfast/cluster/meta"
	"holdfast/cluster/peer"
	"holdfast/cluster/raftgroup"
	"holdfast/stock"
)

func TestBackupRetriesWithNextLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, "a", "b", "c")
		lost := errors.New("gone")
		w.onCall = func(node string, q request, serve func() ([]byte, error)) ([]byte, error) {
			answer, err := serve()
			if q.Group == 1 && q.Op == opNext && node == "b" {
				w.lead(1, "c") // it died between its snapshot and the first chunk
				return nil, lost
			}
			return answer, err
		}
		if _, err := Verify(bytes.NewReader(w.archive())); err != nil {
			t.Error(err)
		}
		w.lead(2, "")
		if b, err := w.stream("a"); !errors.Is(err, ErrNoLeader) || len(b) == 0 {
			t.Errorf("a shard without a leader: %d bytes, %v", len(b), err)
		}
		w.lead(0, "nobody")
		if _, err := w.nodes["a"].Stream(t.Context()); !errors.Is(err, ErrNoLeader) {
			t.Errorf("the meta group without a leader: %v", err)
		}
		// lets the abandoned read time out
		<-time.After(2 * time.Minute)
		if n := w.opened(0); n != 0 {
			t.Errorf("%d snapshots are open", n)
		}
	})
}

// A lost chunk is retried. Losing the node part-way fails the backup.
func TestLostChunkIsRetriedAndLostNodeFailsBackup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, "a", "b")
		calls, dead := 0, false
		w.onCall = func(_ string, q request, serve func() ([]byte, error)) ([]byte, error) {
			answer, err := serve()
			if q.Op != opNext {
				return answer, err
			}
			calls++
			if calls%3 == 2 || (dead && calls > 4) {
				return nil, fmt.Errorf("%w: lost", stock.ErrUnknown)
			}
			if calls%3 == 0 {
				answer[len(answer)-1] ^= 1 // corrupts a chunk
			}
			return answer, err
		}
		if _, err := Verify(bytes.NewReader(w.archive())); err != nil {
			t.Error(err)
		}
		calls, dead = 0, true
		b, err := w.stream("a")
		if !errors.Is(err, ErrInterrupted) {
			t.Errorf("the node is gone: %v", err)
		}
		refused(t, "what there is of it", b)
	})
}

func TestABackupEndsWithItsReader(t *testing.T) {
	w := newWorld(t, "a", "b")
	a := w.nodes["a"]
	for name, end := range map[string]func(s io.ReadCloser, cancel func()){
		"closed": func(s io.ReadCloser, _ func()) { _ = s.Close() },
		"cancelled": func(s io.ReadCloser, cancel func()) {
			cancel()
			if _, err := io.Copy(io.Discard, s); !errors.Is(err, context.Canceled) {
				t.Errorf("cancelled: %v", err)
			}
			_ = s.Close()
		},
	} {
		ctx, cancel := context.WithCancel(t.Context())
		s, err := a.Stream(ctx)
		if err != nil {
			t.Fatal(err)
		}
		_, _ = io.ReadFull(s, make([]byte, 700))
		end(s, cancel)
		cancel()
		if _, err := s.Read(make([]byte, 1)); err == nil || err == io.EOF {
			t.Errorf("%s: Read did not fail: %v", name, err)
		}
		w.nodes["b"].Close()
		if n := w.opened(0); n != 0 {
			t.Errorf("%s: %d snapshots are open", name, n)
		}
		w.add("b")
	}
}

func TestBackupsEnforceLimits(t *testing.T) {
	w := newWorld(t, "a")
	a := w.nodes["a"]
	a.streamLimit.slots, a.readLimit.slots = make(chan struct{}, 1), make(chan struct{}, 2)
	first, err := a.Stream(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if _, err := a.Stream(t.Context()); !errors.Is(err, ErrBusy) {
		t.Errorf("a second one: %v", err)
	}
	_ = first.Close()
	callPeer := func(q request) ([]byte, error) {
		return a.ServePeer(t.Context(), peer.Request{Kind: peer.KindSnapshot, Body: encodeMessage(q)})
	}
	var reads []snapshotInfo
	for range 2 {
		answer, err := callPeer(request{Op: opOpen, Group: 1})
		if err != nil {
			t.Fatal(err)
		}
		o, err := decodeMessage[snapshotInfo](answer)
		if err != nil {
			t.Fatal(err)
		}
		reads = append(reads, o)
	}
	if _, err := callPeer(request{Op: opOpen, Group: 1}); !errors.Is(err, ErrBusy) || !errors.Is(err, stock.ErrNotExecuted) {
		t.Errorf("a third read: %v", err)
	}
	for name, q := range map[string]request{
		"another group":      {Op: opNext, Group: 2, ReadID: reads[0].ReadID, MaxBytes: 10},
		"no such read":       {Op: opNext, Group: 1, ReadID: 1, MaxBytes: 10},
		"behind where it is": {Op: opNext, Group: 1, ReadID: reads[0].ReadID, Offset: 50, MaxBytes: 10},
		"nothing":            {Op: opNext, Group: 1, ReadID: reads[0].ReadID},
	} {
		if _, err := callPeer(q); !errors.Is(err, ErrInterrupted) {
			t.Errorf("%s: %v", name, err)
		}
	}
	for range 2 { // the second request is a retry
		if answer, err := callPeer(request{Op: opNext, Group: 1, ReadID: reads[0].ReadID, MaxBytes: 10}); err != nil || !bytes.Equal(answer[chunkHeaderBytes:], w.states[1][:10]) {
			t.Errorf("the first chunk: %q, %v", answer, err)
		}
	}
	if _, err := callPeer(request{Op: opDone, Group: 1, ReadID: reads[0].ReadID}); err != nil {
		t.Error(err)
	}
	if _, err := callPeer(request{Op: opOpen, Group: 9}); !errors.Is(err, raftgroup.ErrNoReplica) {
		t.Errorf("a group that is not here: %v", err)
	}
	if _, err := callPeer(request{Op: opOpen, Group: 1}); err != nil {
		t.Errorf("in the place of one that is over: %v", err)
	}
	a.Close()
	if _, err := callPeer(request{Op: opOpen, Group: 1}); !errors.Is(err, ErrClosed) {
		t.Errorf("after Close: %v", err)
	}
	if _, err := a.Stream(t.Context()); !errors.Is(err, ErrClosed) {
		t.Errorf("a backup after Close: %v", err)
	}
	if n := w.opened(0); n != 0 {
		t.Errorf("%d snapshots are open", n)
	}
}

func TestNoBackupOfAnUnknownCluster(t *testing.T) {
	w := newWorld(t, "a")
	w.table = new(meta.Table)
	if _, err := w.nodes["a"].Stream(t.Context()); !errors.Is(err, ErrNoCluster) {
		t.Error(err)
	}
}

func TestCloseEndsBackups(t *testing.T) {
	w := newWorld(t, "a")
	s, err := w.nodes["a"].Stream(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	w.nodes["a"].Close()
	if _, err := io.Copy(io.Discard, s); err == nil {
		t.Error("it has an end")
	}
	_ = s.Close()
}

// The bytes must not change, because versions are mixed during an upgrade.
func TestFrames(t *testing.T) {
	q := request{Op: opNext, Group: 3, ReadID: 1<<63 + 5, Offset: 1 << 40, MaxBytes: 1 << 20}
	if got := fmt.Sprintf("%x", encodeMessage(q)); got != "0102000000038000000000000005000001000000000000100000" {
		t.Errorf("request %s", got)
	}
	o := snapshotInfo{ReadID: 7, Index: 8, Term: 9, Bytes: 10}
	if got := fmt.Sprintf("%x", encodeMessage(o)); got != "010000000000000007000000000000000800000000000000090"+"00000000000000a" {
		t.Errorf("opened %s", got)
	}
	if got := fmt.Sprintf("%x", encodeChunk([]byte("123456789"))); got != "01e3069283313233343536373839" {
		t.Errorf("chunk %s", got)
	}
	if again, err := decodeMessage[request](encodeMessage(q)); err != nil || again != q {
		t.Errorf("%+v, %v", again, err)
	}
	if again, err := decodeMessage[snapshotInfo](encodeMessage(o)); err != nil || again != o {
		t.Errorf("%+v, %v", again, err)
	}
	for _, b := range [][]byte{nil, {1}, append(encodeMessage(q), 0), {2: 0}, encodeChunk(nil)} {
		_, err1 := decodeMessage[request](b)
		_, err2 := decodeMessage[snapshotInfo](b)
		_, err3 := decodeChunk(b)
		if err1 == nil || err2 == nil || err3 == nil {
			t.Errorf("%x: %v, %v, %v", b, err1, err2, err3)
		}
	}
}

// Every accepted message encodes to the same bytes.
func FuzzFrames(f *testing.F) {
	q, o := request{Op: opOpen, Group: 1}, snapshotInfo{ReadID: 1, Index: 2, Term: 3, Bytes: 4}
	for _, b := range [][]byte{encodeMessage(q), encodeMessage(o), encodeChunk([]byte("chunk")), nil} {
		f.Add(b)
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		if q, err := decodeMessage[request](b); err == nil && !bytes.Equal(encodeMessage(q), b) {
			t.Errorf("request %x is %x", b, encodeMessage(q))
		}
		if o, err := decodeMessage[snapshotInfo](b); err == nil && !bytes.Equal(encodeMessage(o), b) {
			t.Errorf("opened %x is %x", b, encodeMessage(o))
		}
		if c, err := decodeChunk(b); err == nil && !bytes.Equal(encodeChunk(c), b) {
			t.Errorf("chunk %x is %x", b, encodeChunk(c))
		}
	})
}
