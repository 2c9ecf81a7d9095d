package peer

import (
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"time"
)

// RaftGate checks the processes at both ends of a Raft connection, before it carries a message. The
// handshake names only the node, which a copy of its data directory can claim too (ADR 74).
//
// After the handshake, each side sends an introduction, the acceptor first:
//
//	introduction | length 4, little-endian | bytes |
//
// A side that refuses the other closes the connection. That needs no reply, so the dialer's first
// message follows its introduction at once.
type RaftGate interface {
	// Introduce returns the introduction of this process, which is always the same. It waits until
	// the process may take part in Raft, or until ctx ends.
	Introduce(ctx context.Context) ([]byte, error)
	// Accept returns nil if the process of another node may take part in Raft.
	Accept(ctx context.Context, node string, introduction []byte) error
}

// maxIntroductionBytes has room for several numbers about each shard.
const maxIntroductionBytes = 64 << 10

// passGate returns nil if Raft may use a connection. The connection must be in Port.conns already,
// so that CloseRaftExcept cannot miss a process that was accepted before its successor.
func (c *peerConn) passGate(timeout time.Duration) error {
	gate := c.port.cfg.RaftGate
	if gate == nil || c.stream.key.kind == streamRPC {
		return nil
	}
	ctx, cancel := context.WithTimeout(c.stream.ctx, timeout)
	defer cancel()
	own, err := gate.Introduce(ctx)
	if err != nil {
		return err
	}
	_ = c.SetDeadline(time.Now().Add(timeout))
	defer func() { _ = c.SetDeadline(time.Time{}) }()
	send := func() error {
		_, err := c.Conn.Write(append(binary.LittleEndian.AppendUint32(nil, uint32(len(own))), own...))
		return err
	}
	if c.inbound {
		if err := send(); err != nil {
			return err
		}
	}
	other, err := readIntroduction(c.Conn)
	if err != nil {
		return err
	}
	c.port.mu.Lock()
	c.introduction = string(other)
	c.port.mu.Unlock()
	if err := gate.Accept(ctx, c.node, other); err != nil || c.inbound {
		return err
	}
	return send()
}

func readIntroduction(r io.Reader) ([]byte, error) {
	var length uint32
	if err := binary.Read(r, binary.LittleEndian, &length); err != nil {
		return nil, err
	}
	if length > maxIntroductionBytes {
		return nil, fmt.Errorf("%w: an introduction of %d bytes", ErrFrameTooLarge, length)
	}
	introduction := make([]byte, length)
	_, err := io.ReadFull(r, introduction)
	return introduction, err
}

// CloseRaftExcept closes the Raft connections with all processes of a node but the one with the
// given introduction.
func (p *Port) CloseRaftExcept(node string, introduction []byte) {
	var others []*peerConn
	p.mu.Lock()
	for c := range p.conns {
		if c.node == node && c.introduction != "" && c.introduction != string(introduction) {
			others = append(others, c)
		}
	}
	p.mu.Unlock()
	for _, c := range others {
		_ = c.Close()
	}
}
