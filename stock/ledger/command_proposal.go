package ledger

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"hash/crc32"

	"github.com/vmihailenco/msgpack/v5/msgpcode"

	"holdfast/stock"
)

// Proposal is one Raft entry: a batch of commands and the leader's clock reading.
type Proposal struct {
	Header
	Commands []Command
}

// Header is the metadata of a proposal.
type Header struct {
	// Term is the Raft term of admission. Apply drops the proposal if the entry's term differs
	// (R14).
	Term uint64
	// Clock is the leader's clock when it proposed. Log time is the highest such value so far (R2).
	Clock stock.Time
	// Incarnation is random per process start, and Sequence counts the proposals of the process.
	// Together with the checksum they let a leader recognize its own batch.
	Incarnation, Sequence uint64
}

// An encoded proposal is a frame around one msgpack array. Numbers are big-endian.
//
//	0         1        5        9    10     19      28            37         46      51
//	+---------+--------+--------+----+------+-------+-------------+----------+-------+----------+
//	| 01      | length | CRC32C | 95 | cf   | d3    | cf          | cf       | dd    | commands |
//	| version | uint32 | uint32 |    | term | clock | incarnation | sequence | count | ...      |
//	+---------+--------+--------+----+------+-------+-------------+----------+-------+----------+
//	                            |<---------- payload, covered by length and checksum ---------->|
//
// The header has a fixed width, so Seal can fill it in and PeekHeader can read it without decoding
// the commands.
const (
	proposalVersion = 1

	lengthAt      = 1
	checksumAt    = 5
	payloadAt     = 9
	termAt        = 11
	clockAt       = 20
	incarnationAt = 29
	sequenceAt    = 38
	countAt       = 47
	commandsAt    = 51
)

// MaxProposalBytes is the default size limit of a proposal: half of what the Raft library advises.
const MaxProposalBytes = 256 << 10

// MaxCommandBytes replaces MaxProposalBytes for a proposal with one command, because a command with
// 1,000 long names of variants cannot be split.
const MaxCommandBytes = 448 << 10

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

func appendHeader(b []byte, h Header, count uint32) []byte {
	b = append(b, msgpcode.FixedArrayLow|5)
	b = binary.BigEndian.AppendUint64(append(b, msgpcode.Uint64), h.Term)
	b = binary.BigEndian.AppendUint64(append(b, msgpcode.Int64), uint64(h.Clock))
	b = binary.BigEndian.AppendUint64(append(b, msgpcode.Uint64), h.Incarnation)
	b = binary.BigEndian.AppendUint64(append(b, msgpcode.Uint64), h.Sequence)
	return binary.BigEndian.AppendUint32(append(b, msgpcode.Array32), count)
}

// ProposalWriter encodes commands into a proposal. It reuses its buffer, so adding an order command
// does not allocate. It is not safe for concurrent use.
type ProposalWriter struct {
	maxBytes int
	enc      stock.Codec
	count    int
}

// NewProposalWriter returns a writer of proposals of at most maxBytes; 0 means MaxProposalBytes.
// With a limit below a few KiB, some commands do not fit even an empty proposal.
func NewProposalWriter(maxBytes int) *ProposalWriter {
	w := &ProposalWriter{maxBytes: orDefault(maxBytes, MaxProposalBytes)}
	w.Reset(Header{})
	return w
}

// Reset discards the added commands and starts a new proposal. Seal sets the clock.
func (w *ProposalWriter) Reset(h Header) {
	frame := [payloadAt]byte{proposalVersion}
	w.enc.SetBytes(appendHeader(append(w.enc.Bytes()[:0], frame[:]...), h, 0))
	w.count = 0
}

// Add appends a command, or leaves the proposal unchanged and returns an error: ErrTooLarge if the
// proposal is full, ErrMalformed if a field exceeds its limit, or ErrUnknownCommand for a level
// that this binary does not support.
func (w *ProposalWriter) Add(cmd Command) error {
	c := &w.enc
	before := w.Len()
	cmd.fields(c)
	if w.Len() > w.maxBytes && !w.fitsAlone() {
		c.Stop(fmt.Errorf("%w: %d bytes, limit %d", stock.ErrTooLarge, w.Len(), w.maxBytes))
	}
	if err := c.Err(); err != nil {
		*c = *stock.NewEncoder(c.Bytes()[:before])
		return err
	}
	w.count++
	return nil
}

// fitsAlone reports whether the command that is being added may use MaxCommandBytes.
func (w *ProposalWriter) fitsAlone() bool {
	return w.count == 0 && w.maxBytes >= MaxProposalBytes && w.Len() <= MaxCommandBytes
}

// Len returns the current size of the proposal in bytes.
func (w *ProposalWriter) Len() int { return len(w.enc.Bytes()) }

// Count returns the number of added commands.
func (w *ProposalWriter) Count() int { return w.count }

// Seal returns the finished proposal and empties the writer; call Reset before reusing it. The
// result is an exact-size copy, because Raft would retain the spare capacity of the buffer.
func (w *ProposalWriter) Seal(clock stock.Time) []byte {
	binary.BigEndian.PutUint64(w.enc.Bytes()[clockAt:], uint64(clock))
	binary.BigEndian.PutUint32(w.enc.Bytes()[countAt:], uint32(w.count))
	payload := w.enc.Bytes()[payloadAt:]
	binary.BigEndian.PutUint32(w.enc.Bytes()[lengthAt:], uint32(len(payload)))
	binary.BigEndian.PutUint32(w.enc.Bytes()[checksumAt:], crc32.Checksum(payload, castagnoli))
	sealed := bytes.Clone(w.enc.Bytes())
	w.Reset(Header{})
	return sealed
}

// PeekHeader returns the header and checksum of a proposal. It verifies only version and length, so
// trust the result only if it matches a proposal that this process sealed. Every replica must apply
// exactly the logged commands (R1).
func PeekHeader(data []byte) (h Header, checksum uint32, err error) {
	switch {
	case len(data) > 0 && data[0] != proposalVersion:
		return h, 0, fmt.Errorf("%w: version %d, want %d", stock.ErrUnknownCommand, data[0], proposalVersion)
	case len(data) < commandsAt:
		return h, 0, fmt.Errorf("%w: truncated header of %d bytes", stock.ErrMalformed, len(data))
	}
	if n := binary.BigEndian.Uint32(data[lengthAt:]); uint64(n) != uint64(len(data)-payloadAt) {
		return h, 0, fmt.Errorf("%w: payload of %d bytes, want %d", stock.ErrMalformed, len(data)-payloadAt, n)
	}
	h = Header{
		Term:        binary.BigEndian.Uint64(data[termAt:]),
		Clock:       stock.Time(binary.BigEndian.Uint64(data[clockAt:])),
		Incarnation: binary.BigEndian.Uint64(data[incarnationAt:]),
		Sequence:    binary.BigEndian.Uint64(data[sequenceAt:]),
	}
	return h, binary.BigEndian.Uint32(data[checksumAt:]), nil
}

// DecodeProposal decodes the output of Seal. It returns ErrUnknownCommand for an unsupported
// version or command kind, and ErrMalformed for any other input. The result does not alias data,
// but its strings share one copy of it: clone a string to keep it beyond the apply.
func DecodeProposal(data []byte) (Proposal, error) {
	h, want, err := PeekHeader(data)
	if err != nil {
		return Proposal{}, err
	}
	if sum := crc32.Checksum(data[payloadAt:], castagnoli); sum != want {
		return Proposal{}, fmt.Errorf("%w: checksum %08x, want %08x", stock.ErrMalformed, sum, want)
	}
	count := binary.BigEndian.Uint32(data[countAt:])
	canonical := appendHeader(make([]byte, 0, commandsAt), h, count)
	if !bytes.Equal(data[payloadAt:commandsAt], canonical) || count > uint32(len(data)-commandsAt) {
		return Proposal{}, fmt.Errorf("%w: invalid proposal header", stock.ErrMalformed)
	}
	p := Proposal{Header: h}
	c := stock.NewDecoder(data[commandsAt:])
	if count > 0 {
		p.Commands = make([]Command, count)
	}
	var decoder requestDecoder
	for i := 0; i < len(p.Commands) && c.Err() == nil; i++ {
		r := decoder.next(c, len(p.Commands)-i)
		command, ok := r.(Command)
		if !ok {
			c.Stop(fmt.Errorf("%w: a query in the log", stock.ErrUnknownCommand))
		}
		p.Commands[i] = command
	}
	if err := c.End(); err != nil {
		return Proposal{}, err
	}
	return p, nil
}
