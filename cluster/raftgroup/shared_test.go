package raftgroup

import (
	"context"
	"errors"
	"reflect"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"holdfast/cluster/peer"
	"holdfast/internal/testkit/waittest"
)

func TestSharedAppendEncoding(t *testing.T) {
	header := raft.RPCHeader{ProtocolVersion: 3, ID: []byte("a#1"), Addr: []byte("at-a")}
	req := &raft.AppendEntriesRequest{
		RPCHeader: header, Term: 9, PrevLogEntry: 1 << 40, PrevLogTerm: 7, LeaderCommitIndex: 300,
		Entries: []*raft.Log{
			{Index: 1<<40 + 1, Term: 8, Type: raft.LogNoop},
			{Index: 1<<40 + 2, Term: 9, Data: []byte("data"), Extensions: []byte("x"), AppendedAt: time.Unix(5, 6).UTC()},
		},
	}
	body := encodeAppend(req)
	if got, err := decodeAppend(body); err != nil || !reflect.DeepEqual(got, req) {
		t.Errorf("decoded %+v, %v", got, err)
	}
	for n := range body {
		if got, err := decodeAppend(body[:n]); err == nil && len(encodeAppend(got)) != n {
			t.Errorf("accepted a field that ends after %d bytes", n)
		}
	}
	for _, success := range []bool{false, true} {
		want := raft.AppendEntriesResponse{RPCHeader: header, Term: 4, LastLog: 5, Success: success, NoRetryBackoff: !success}
		var got raft.AppendEntriesResponse
		if err := decodeAppendResponse(encodeAppendResponse(&want), &got); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("decoded %+v, %v", got, err)
		}
	}
}

// countShared counts the appends that reach a group over shared connections.
func countShared(g *Group) *atomic.Int64 {
	var n atomic.Int64
	tr := g.replica.Load().transport
	tr.shared.stream.Handle(func(ctx context.Context, r peer.Request) ([]byte, error) {
		n.Add(1)
		return tr.serveAppend(ctx, r)
	})
	return &n
}

func TestHungGroupAndDeadPeerDelayNoSharedAppend(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := three(t)
		defer f.close()
		f.grow(0, "b", 2, "a")
		a := f.nodes["a"]
		hung, healthy := countShared(f.shard("b", 0)), countShared(f.shard("b", 1))
		propose := func(what, data string, wantShared int64) {
			t.Helper()
			start := time.Now()
			a.mustPropose(f.shard("a", 1), data)
			synctest.Wait()
			if got := healthy.Swap(0); got != wantShared || time.Since(start) != 0 {
				t.Errorf("%s: %d shared appends in %v, want %d at once", what, got, time.Since(start), wantShared)
			}
		}
		pass(time.Second)
		propose("alone", "1", 0)
		a.cluster.proposals.Add(1) // as if a third group were busy
		propose("before the dial", "2", 0)

		release := f.nodes["b"].logs[0].hold()
		outcome := make(chan error, 1)
		f.shard("a", 0).Propose([]byte("hangs"), func(err error) { outcome <- err })
		synctest.Wait()
		a.cluster.proposals.Add(-1)
		f.isolate("c")
		propose("beside the hung group", "3", 1)
		propose("large", big(maxSharedBytes), 0)
		release()
		if err := waittest.Receive(t, "the outcome", outcome); err != nil || hung.Load() != 1 {
			t.Errorf("the hung group: %v, %d shared appends", err, hung.Load())
		}
		propose("alone again", "4", 0)
		pass(10 * time.Second) // The dials of the dead peer time out.
	})
}

func TestSharedAppendPassesTheGuards(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := three(t)
		defer f.close()
		req := peer.Request{Body: encodeAppend(&raft.AppendEntriesRequest{Term: 1 << 63})}
		if _, err := f.shard("b", 1).replica.Load().transport.serveAppend(t.Context(), req); !errors.Is(err, ErrTerm) {
			t.Errorf("an implausible term: %v", err)
		}
	})
}
