// This file sends appends over the connection that the groups of a node share. Heartbeats, votes,
// snapshots and large appends use the group's own connections.

package raftgroup

import (
	"context"
	"encoding/binary"
	"errors"
	"time"

	"github.com/hashicorp/raft"

	"holdfast/cluster/peer"
	"holdfast/stock"
)

// maxSharedBytes keeps a group that catches up from delaying the appends of the others. A group has
// one append in flight to each member.
const maxSharedBytes = 32 << 10

var errMalformedAppend = errors.New("cluster: malformed message on the shared connection")

// sharedSender is a group's access to the shared connections.
type sharedSender struct {
	stream  *peer.Stream
	timeout time.Duration
	// worthwhile reports whether there may be other appends to share a write with. A lone append
	// stays on the group's own connection, where it passes through fewer goroutines.
	worthwhile func() bool
}

// sharesAppends reports whether another group of this node has a proposal in flight.
func (r *replica) sharesAppends() bool {
	return r.cfg.ShareLoneAppends || r.group.host.proposals.Load() > r.proposals.Load()
}

func (s *sharedSender) takes(req *raft.AppendEntriesRequest) bool {
	return s != nil && len(req.Entries) > 0 && encodedBytes(req.Entries...) <= maxSharedBytes && s.worthwhile()
}

// sendAppend falls back to the group's own connection if the shared one is missing or overloaded.
func (t *transport) sendAppend(id raft.ServerID, target raft.ServerAddress,
	req *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	if t.shared.takes(req) {
		body, err := t.shared.stream.Call(string(target), encodeAppend(req), t.shared.timeout)
		if err == nil {
			return decodeAppendResponse(body, resp)
		}
		if !errors.Is(err, stock.ErrNotExecuted) {
			return err
		}
	}
	return t.pool.AppendEntries(id, target, req, resp)
}

// serveAppend passes an append to Raft, through the same guards as any other request.
func (t *transport) serveAppend(ctx context.Context, r peer.Request) ([]byte, error) {
	req, err := decodeAppend(r.Body)
	if err != nil {
		return nil, err
	}
	responses := make(chan raft.RPCResponse, 1)
	select {
	case t.sharedRPCs <- raft.RPC{Command: req, RespChan: responses}:
	case <-ctx.Done():
		return nil, ctx.Err()
	case <-t.stop:
		return nil, errStopped
	}
	select {
	case resp := <-responses:
		if resp.Error != nil {
			return nil, resp.Error
		}
		return encodeAppendResponse(resp.Response.(*raft.AppendEntriesResponse)), nil
	case <-ctx.Done():
		return nil, ctx.Err()
	case <-t.stop:
		return nil, errStopped
	}
}

// encodeAppend writes numbers as varints, and bytes after their length. It omits the deprecated
// field Leader, which repeats the header's address.
func encodeAppend(req *raft.AppendEntriesRequest) []byte {
	b := appendRPCHeader(make([]byte, 0, 128+encodedBytes(req.Entries...)), req.RPCHeader)
	b = appendNumbers(b, req.Term, req.PrevLogEntry, req.PrevLogTerm, req.LeaderCommitIndex)
	for _, e := range req.Entries {
		b = appendNumbers(b, e.Index, e.Term, uint64(e.Type), uint64(e.AppendedAt.Unix()), uint64(e.AppendedAt.Nanosecond()))
		b = appendSized(b, e.Data)
		b = appendSized(b, e.Extensions)
	}
	return b
}

// decodeAppend returns a request that refers to body.
func decodeAppend(body []byte) (*raft.AppendEntriesRequest, error) {
	if len(body) > 2*maxSharedBytes { // Decoded entries can be much larger than their encoding.
		return nil, errMalformedAppend
	}
	r := messageReader{rest: body}
	req := &raft.AppendEntriesRequest{
		RPCHeader: r.header(), Term: r.number(), PrevLogEntry: r.number(), PrevLogTerm: r.number(), LeaderCommitIndex: r.number(),
	}
	for len(r.rest) > 0 && r.err == nil {
		req.Entries = append(req.Entries, &raft.Log{
			Index: r.number(), Term: r.number(), Type: raft.LogType(r.number()),
			AppendedAt: time.Unix(int64(r.number()), int64(r.number())).UTC(), Data: r.sized(), Extensions: r.sized(),
		})
	}
	return req, r.err
}

func encodeAppendResponse(resp *raft.AppendEntriesResponse) []byte {
	b := appendRPCHeader(make([]byte, 0, 128), resp.RPCHeader)
	return appendNumbers(b, resp.Term, resp.LastLog, oneIf(resp.Success), oneIf(resp.NoRetryBackoff))
}

func decodeAppendResponse(body []byte, resp *raft.AppendEntriesResponse) error {
	r := messageReader{rest: body}
	*resp = raft.AppendEntriesResponse{
		RPCHeader: r.header(), Term: r.number(), LastLog: r.number(), Success: r.number() == 1, NoRetryBackoff: r.number() == 1,
	}
	return r.err
}

func oneIf(set bool) uint64 {
	if set {
		return 1
	}
	return 0
}

func appendRPCHeader(b []byte, h raft.RPCHeader) []byte {
	b = appendNumbers(b, uint64(h.ProtocolVersion))
	b = appendSized(b, h.ID)
	return appendSized(b, h.Addr)
}

func appendNumbers(b []byte, numbers ...uint64) []byte {
	for _, n := range numbers {
		b = binary.AppendUvarint(b, n)
	}
	return b
}

func appendSized(b, field []byte) []byte {
	return append(appendNumbers(b, uint64(len(field))), field...)
}

// messageReader reads the fields of a message. Once err is set, its results are meaningless.
type messageReader struct {
	rest []byte
	err  error
}

func (r *messageReader) header() raft.RPCHeader {
	return raft.RPCHeader{ProtocolVersion: raft.ProtocolVersion(r.number()), ID: r.sized(), Addr: r.sized()}
}

func (r *messageReader) number() uint64 {
	n, size := binary.Uvarint(r.rest)
	if size <= 0 {
		r.err = errMalformedAppend
		return 0
	}
	r.rest = r.rest[size:]
	return n
}

func (r *messageReader) sized() []byte {
	n := r.number()
	if n > uint64(len(r.rest)) {
		r.err = errMalformedAppend
		return nil
	}
	if n == 0 {
		return nil
	}
	field := r.rest[:n:n]
	r.rest = r.rest[n:]
	return field
}
