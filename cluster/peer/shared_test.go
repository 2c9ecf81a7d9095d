package peer

import (
	"context"
	"errors"
	"runtime"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"holdfast/cluster/peer/peertest"
)

func returnBody(_ context.Context, r Request) ([]byte, error) { return r.Body, nil }

// dialShared makes the call that starts the dial, and waits for the dial.
func dialShared(t *testing.T, s *Stream, target string) {
	t.Helper()
	start := time.Now()
	if _, err := s.Call(target, nil, time.Second); !errors.Is(err, ErrNotSent) || time.Since(start) != 0 {
		t.Fatalf("a call without a connection: %v after %v", err, time.Since(start))
	}
	synctest.Wait()
}

func TestSharedConnectionPassesBothGates(t *testing.T) {
	for _, gates := range [][2]testGate{
		{"original", "original"}, {"copy", "original"}, {"original", "copy"}, {"starting", "original"}, {"original", "starting"},
	} {
		synctest.Test(t, func(t *testing.T) {
			n := peertest.NewNetwork()
			from := testStream(t, testPort(t, n, "a", withGate(gates[0])), 1)
			b := testPort(t, n, "b", withGate(gates[1]))
			testStream(t, b, 1).Handle(returnBody)
			dialShared(t, from, "b")
			if _, err := from.Call("b", nil, time.Second); (err == nil) != (gates[0] == gates[1]) {
				t.Errorf("%v: %v", gates, err)
			}
			b.CloseRaftExcept("a", []byte("successor"))
			if _, err := from.Call("b", nil, time.Second); err == nil {
				t.Errorf("%v: a replaced process got a response", gates)
			}
		})
	}
}

func TestClosedStreamLeavesTheSharedConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := peertest.NewNetwork()
		from := testStream(t, testPort(t, n, "a"), 1)
		b := testPort(t, n, "b")
		b.Handle(1, returnBody) // A kind is no shard.
		to := testStream(t, b, 1)
		to.Handle(returnBody)
		dialShared(t, from, "b")
		_ = to.Close()
		if _, err := from.Call("b", nil, time.Second); !errors.Is(err, ErrRejected) {
			t.Errorf("to a closed stream: %v", err)
		}
		_ = from.Close()
		if _, err := from.Call("b", nil, time.Second); !errors.Is(err, ErrNotSent) {
			t.Errorf("from a closed stream: %v", err)
		}
	})
}

func TestGroupsShareWrites(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	synctest.Test(t, func(t *testing.T) {
		const groups, rounds = 16, 20
		n := peertest.NewNetwork()
		a, b := testPort(t, n, "a"), testPort(t, n, "b")
		var streams []*Stream
		for shard := range uint32(groups) {
			streams = append(streams, testStream(t, a, shard))
			testStream(t, b, shard).Handle(func(context.Context, Request) ([]byte, error) { return []byte{byte(shard)}, nil })
		}
		dialShared(t, streams[0], "b")
		for range rounds {
			var wg sync.WaitGroup
			for shard, s := range streams {
				wg.Go(func() {
					if body, err := s.Call("b", nil, time.Second); err != nil || int(body[0]) != shard {
						t.Errorf("shard %d: %v, %v", shard, body, err)
					}
				})
			}
			wg.Wait()
		}
		if writes := value(a.metrics.writes); writes < rounds || writes > groups*rounds/2 {
			t.Errorf("%v writes for %d messages", writes, groups*rounds)
		}
	})
}
