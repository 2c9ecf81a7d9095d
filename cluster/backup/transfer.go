package backup

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"math/rand/v2"
	"sync"
	"time"

	"holdfast/cluster/peer"
	"holdfast/cluster/raftgroup"
	"holdfast/stock"
)

// Nodes transfer a snapshot with three requests of peer.KindSnapshot. Every message is a version
// byte followed by big-endian fields.
const (
	opOpen = iota + 1 // take a snapshot; the response is a snapshotInfo
	opNext            // read a chunk; the response is a CRC32C and the bytes
	opDone            // close the snapshot; the response is empty

	frameVersion     = 1
	chunkHeaderBytes = 5
)

type request struct {
	Op       uint8
	Group    uint32
	ReadID   uint64
	Offset   int64
	MaxBytes uint32
}

type snapshotInfo struct {
	ReadID      uint64
	Index, Term uint64
	Bytes       int64
}

var (
	castagnoli = crc32.MakeTable(crc32.Castagnoli)
	errMessage = errors.New("backup: malformed message")
)

func encodeMessage(fixedSize any) []byte {
	b, _ := binary.Append([]byte{frameVersion}, binary.BigEndian, fixedSize)
	return b
}

func decodeMessage[T request | snapshotInfo](b []byte) (m T, err error) {
	if want := 1 + binary.Size(m); len(b) != want {
		return m, fmt.Errorf("%w: %d bytes, want %d", errMessage, len(b), want)
	}
	if b[0] != frameVersion {
		return m, fmt.Errorf("%w: version %d, want %d", errMessage, b[0], frameVersion)
	}
	_, err = binary.Decode(b[1:], binary.BigEndian, &m)
	return m, err
}

func encodeChunk(chunk []byte) []byte {
	return append(encodeMessage(crc32.Checksum(chunk, castagnoli)), chunk...)
}

func decodeChunk(b []byte) ([]byte, error) {
	switch {
	case len(b) <= chunkHeaderBytes:
		return nil, fmt.Errorf("%w: a chunk has no data", errMessage)
	case b[0] != frameVersion:
		return nil, fmt.Errorf("%w: a chunk has version %d, want %d", errMessage, b[0], frameVersion)
	case !bytes.HasPrefix(b, encodeMessage(crc32.Checksum(b[chunkHeaderBytes:], castagnoli))):
		return nil, fmt.Errorf("%w: a chunk has the wrong checksum", errMessage)
	}
	return b[chunkHeaderBytes:], nil
}

// fetcher reads a snapshot from the node that took it, which may be this node.
type fetcher struct {
	snapshotInfo
	backups       *Backups
	ctx           context.Context
	group         uint32
	node, address string
	chunk         []byte // the last chunk, which ends at offset
	offset        int64
}

// fetch opens a snapshot on the group's leader and reads the first chunk. Until then the archive
// has no part of the snapshot, so a retry can use a new leader.
func (b *Backups) fetch(ctx context.Context, group uint32) (*fetcher, error) {
	f := &fetcher{backups: b, ctx: ctx, group: group}
	if err := retry(ctx, f.open); err != nil {
		return nil, cmp.Or(ctx.Err(), fmt.Errorf("%w: %s: %w", ErrNoLeader, stateName(group), err))
	}
	return f, nil
}

func (f *fetcher) open() error {
	f.node, f.address, _ = f.backups.cfg.Leader(f.group)
	if f.node == "" {
		return errors.New("the leader is unknown")
	}
	response, err := f.call(request{Op: opOpen}, snapshotTimeout)
	if err != nil {
		return err
	}
	f.snapshotInfo, err = decodeMessage[snapshotInfo](response)
	switch {
	case err != nil:
		return err
	case f.Bytes <= 0:
		return fmt.Errorf("%w: the snapshot has %d bytes", errMessage, f.Bytes)
	case f.Term == 0:
		return fmt.Errorf("%w: the snapshot has no term", errMessage)
	}
	err = f.next()
	if err != nil {
		f.close()
	}
	return err
}

func (f *fetcher) call(q request, timeout time.Duration) ([]byte, error) {
	ctx, cancel := context.WithTimeout(f.ctx, timeout)
	defer cancel()
	q.Group = f.group
	q.ReadID = f.ReadID
	r := peer.Request{Kind: peer.KindSnapshot, Attempt: 1, Body: encodeMessage(q)}
	if f.node == f.backups.cfg.NodeID {
		return f.backups.ServePeer(ctx, r)
	}
	return f.backups.cfg.Call(ctx, f.node, f.address, r)
}

func (f *fetcher) next() error {
	response, err := f.call(request{Op: opNext, Offset: f.offset, MaxBytes: uint32(f.backups.chunkBytes)}, retryTimeout)
	if err != nil {
		return err
	}
	f.chunk, err = decodeChunk(response)
	if err != nil {
		return err
	}
	if int64(len(f.chunk)) > f.Bytes-f.offset {
		return fmt.Errorf("%w: a chunk ends after the snapshot's %d bytes", errMessage, f.Bytes)
	}
	f.offset += int64(len(f.chunk))
	return nil
}

// WriteTo copies the snapshot. It retries each chunk, always on the same node.
func (f *fetcher) WriteTo(w io.Writer) (int64, error) {
	for {
		if _, err := w.Write(f.chunk); err != nil || f.offset == f.Bytes {
			return f.offset, err
		}
		if err := retry(f.ctx, f.next); err != nil {
			return f.offset, fmt.Errorf("%w: %s from node %s at byte %d of %d: %w",
				ErrInterrupted, stateName(f.group), f.node, f.offset, f.Bytes, err)
		}
	}
}

// close is best effort, because the other node closes an idle read by itself.
func (f *fetcher) close() { _, _ = f.call(request{Op: opDone}, time.Second) }

// retry returns the last error if try does not succeed within retryTimeout.
func retry(ctx context.Context, try func() error) error {
	ctx, cancel := context.WithTimeout(ctx, retryTimeout)
	defer cancel()
	for err := try(); err != nil; err = try() {
		select {
		case <-time.After(retryDelay):
		case <-ctx.Done():
			return err
		}
	}
	return nil
}

// snapshotRead is the serving side of a fetcher. It stays valid after this node loses leadership,
// because a snapshot holds only committed entries.
type snapshotRead struct {
	group uint32
	idle  *time.Timer

	mu     sync.Mutex // guards the fields below
	state  *raftgroup.SnapshotState
	chunk  []byte // the last chunk, kept for a retry; it ends at offset
	offset int64
}

// ServePeer handles peer.KindSnapshot. Every error wraps stock.ErrNotExecuted.
func (b *Backups) ServePeer(ctx context.Context, r peer.Request) (response []byte, err error) {
	q, err := decodeMessage[request](r.Body)
	switch {
	case err != nil:
	case q.Op == opOpen:
		response, err = b.openRead(ctx, q.Group)
	case q.Op == opNext:
		// A delayed duplicate must not close the read, but an unreadable snapshot does.
		response, err = b.readChunk(q)
		if err != nil && !errors.Is(err, ErrInterrupted) {
			b.closeRead(q.ReadID)
		}
	case q.Op == opDone:
		b.closeRead(q.ReadID)
		response = []byte{frameVersion}
	default:
		err = errMessage
	}
	if err != nil {
		return nil, fmt.Errorf("%w: %w", stock.ErrNotExecuted, err)
	}
	return response, nil
}

func (b *Backups) openRead(ctx context.Context, group uint32) ([]byte, error) {
	if err := b.readLimit.acquire(); err != nil {
		return nil, err
	}
	state, err := b.cfg.OpenSnapshot(ctx, group)
	b.mu.Lock()
	defer b.mu.Unlock()
	if err == nil && b.ctx.Err() != nil {
		err = errors.Join(ErrClosed, state.Close())
	}
	if err != nil {
		b.readLimit.release()
		return nil, err
	}
	id := rand.Uint64() // A counter could match a read from before a restart.
	b.reads[id] = &snapshotRead{group: group, state: state, idle: time.AfterFunc(idleTimeout, func() { b.closeRead(id) })}
	return encodeMessage(snapshotInfo{id, state.Index, state.Term, state.Bytes}), nil
}

// readChunk returns the next chunk or repeats the last chunk.
func (b *Backups) readChunk(q request) ([]byte, error) {
	b.mu.Lock()
	r := b.reads[q.ReadID]
	b.mu.Unlock()
	if r == nil || r.group != q.Group {
		return nil, fmt.Errorf("%w: unknown read", ErrInterrupted)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.idle.Reset(idleTimeout)
	if len(r.chunk) > 0 && q.Offset == r.offset-int64(len(r.chunk)) {
		return encodeChunk(r.chunk), nil
	}
	chunk := make([]byte, min(int64(q.MaxBytes), b.chunkBytes, r.state.Bytes-r.offset))
	if q.Offset != r.offset || len(chunk) == 0 {
		return nil, fmt.Errorf("%w: no chunk at byte %d, the read is at byte %d", ErrInterrupted, q.Offset, r.offset)
	}
	if _, err := io.ReadFull(r.state, chunk); err != nil {
		return nil, err
	}
	r.chunk = chunk
	r.offset += int64(len(chunk))
	return encodeChunk(chunk), nil
}

func (b *Backups) closeRead(id uint64) {
	b.mu.Lock()
	r := b.reads[id]
	delete(b.reads, id)
	b.mu.Unlock()
	if r != nil {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.idle.Stop()
		_ = r.state.Close()
		b.readLimit.release()
	}
}
