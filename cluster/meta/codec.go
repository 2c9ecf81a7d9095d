package meta

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"reflect"
	"slices"

	"github.com/vmihailenco/msgpack/v5"

	"holdfast/stock"
)

// Log entries, snapshots and messages between nodes share one frame. Integers are big-endian.
//
//	+---------+--------+--------+---------+
//	| version | length | CRC32C | payload |   entry:    [[kind, clock], command]
//	| 1 byte  | uint32 | uint32 | msgpack |   snapshot: [log time, table, remembered outcomes]
//	+---------+--------+--------+---------+
//
// Structs are encoded as arrays, so after a release a new field must be omitted while it is zero.
const (
	frameVersion   = 1
	frameHeadBytes = 9
	maxDepth       = 8 // nesting of a payload; the deepest value has 6 levels
	// MaxEntryBytes fits the largest command: Create with the promotions of a backup.
	MaxEntryBytes = MaxPromotionsBytes + 8<<10
	// MaxSnapshotBytes limits snapshots and messages. The largest table needs a fraction of it.
	MaxSnapshotBytes = 16 << 20
)

// Errors of encoding and decoding. In an entry or a snapshot they stop the replica, because another
// replica may have executed what it cannot read (R1).
var (
	ErrUnknownCommand = errors.New("meta: unknown command or version")
	ErrUnknownLevel   = errors.New("meta: unsupported feature level")
	ErrMalformed      = errors.New("meta: malformed data")
	ErrTooLarge       = errors.New("meta: value too large")
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

type logEntry struct {
	Head struct {
		Kind  uint8
		Clock stock.Time
	}
	Command msgpack.RawMessage
}

func kindOf(c Command) uint8 {
	return uint8(slices.IndexFunc(commandKinds, func(k Command) bool { return reflect.TypeOf(k) == reflect.TypeOf(c) }))
}

// newCommand returns an empty command, or nil for an unknown kind.
func newCommand(kind uint8) Command {
	if kind == 0 || int(kind) >= len(commandKinds) {
		return nil
	}
	return reflect.New(reflect.TypeOf(commandKinds[kind]).Elem()).Interface().(Command)
}

// EncodeEntry returns the log entry for a command and the leader's clock reading, from which all
// replicas derive the same log time (R2).
func EncodeEntry(clock stock.Time, c Command) ([]byte, error) {
	if oversized(c) {
		return nil, fmt.Errorf("%w: a field of %T exceeds its limit", ErrMalformed, c)
	}
	e := logEntry{Command: marshal(c)}
	e.Head.Kind = kindOf(c)
	e.Head.Clock = clock
	return encode(&e, MaxEntryBytes)
}

// DecodeEntry accepts exactly the entries that EncodeEntry produces.
func DecodeEntry(data []byte) (stock.Time, Command, error) {
	var e logEntry
	if err := decode(data, &e, MaxEntryBytes); err != nil {
		return 0, nil, err
	}
	c := newCommand(e.Head.Kind)
	if c == nil {
		return 0, nil, fmt.Errorf("%w: kind %d", ErrUnknownCommand, e.Head.Kind)
	}
	if err := unmarshal(e.Command, c); err != nil {
		return 0, nil, err
	}
	if oversized(c) {
		return 0, nil, fmt.Errorf("%w: a field of %T exceeds its limit", ErrMalformed, c)
	}
	return e.Head.Clock, c, nil
}

// EncodeMessage encodes a struct that nodes exchange outside the log.
func EncodeMessage(v any) ([]byte, error) { return encode(v, MaxSnapshotBytes) }

// DecodeMessage accepts exactly the messages that EncodeMessage produces for the type of v.
func DecodeMessage(data []byte, v any) error { return decode(data, v, MaxSnapshotBytes) }

func encode(v any, limit int) ([]byte, error) {
	data := frame(marshal(v))
	if len(data) > limit {
		return nil, fmt.Errorf("%w: %d bytes, limit %d", ErrTooLarge, len(data), limit)
	}
	return data, nil
}

func decode(data []byte, v any, limit int) error {
	switch {
	case len(data) == 0 || len(data) > limit:
		return fmt.Errorf("%w: %d bytes, want 1 to %d", ErrMalformed, len(data), limit)
	case data[0] != frameVersion:
		return fmt.Errorf("%w: version %d, want %d", ErrUnknownCommand, data[0], frameVersion)
	case len(data) < frameHeadBytes:
		return fmt.Errorf("%w: the frame header is truncated", ErrMalformed)
	case binary.BigEndian.Uint32(data[1:]) != uint32(len(data)-frameHeadBytes):
		return fmt.Errorf("%w: the frame header has the wrong length for %d bytes", ErrMalformed, len(data))
	case !bytes.Equal(frame(data[frameHeadBytes:]), data):
		return fmt.Errorf("%w: wrong checksum", ErrMalformed)
	}
	return unmarshal(data[frameHeadBytes:], v)
}

func frame(payload []byte) []byte {
	b := binary.BigEndian.AppendUint32([]byte{frameVersion}, uint32(len(payload)))
	b = binary.BigEndian.AppendUint32(b, crc32.Checksum(payload, castagnoli))
	return append(b, payload...)
}

// marshal panics if msgpack does not support the type of v.
func marshal(v any) []byte {
	var buf bytes.Buffer
	e := msgpack.NewEncoder(&buf)
	e.UseCompactInts(true)
	e.UseArrayEncodedStructs(true)
	if err := e.Encode(v); err != nil {
		panic(fmt.Sprintf("meta: encode %T: %v", v, err))
	}
	return buf.Bytes()
}

func unmarshal(payload []byte, v any) error {
	// The library trusts the lengths that it reads, so they are checked first.
	if err := stock.ScanWire(payload, maxDepth); err != nil {
		return fmt.Errorf("%w: %w", ErrMalformed, err)
	}
	if err := msgpack.Unmarshal(payload, v); err != nil {
		return fmt.Errorf("%w: %T: %w", ErrMalformed, v, err)
	}
	// The library silently converts nil, negative numbers and long encodings.
	if !bytes.Equal(marshal(v), payload) {
		return fmt.Errorf("%w: %T is not in canonical form", ErrMalformed, v)
	}
	return nil
}

// oversized reports whether a field of a command is too large to store. Apply checks the values.
func oversized(c Command) bool {
	if h := c.Head(); len(h.Caller) > stock.MaxNameBytes || len(h.Key) > stock.MaxKeyBytes {
		return true
	}
	switch c := c.(type) {
	case *Create:
		return oversizedNode(c.Node, c.Addresses, c.Binary) || len(c.Partitions) > stock.Partitions || oversizedLimits(c.Limits) ||
			len(c.Promotions.Document) > MaxPromotionsBytes || max(len(c.Site), len(c.Zone)) > MaxNodeIDBytes
	case *SetPromotions:
		return len(c.Document) > MaxPromotionsBytes || len(c.IfTag) > MaxTagBytes
	case *AddNode:
		return oversizedNode(c.Node, c.Addresses, c.Binary) || max(len(c.Site), len(c.Zone)) > MaxNodeIDBytes
	case *UpdateZone:
		return max(len(c.Node), len(c.Zone)) > MaxNodeIDBytes
	case *UpdateAddresses:
		return oversizedNode(c.Node, c.Addresses, Binary{})
	case *UpdateBinary:
		return oversizedNode(c.Node, Addresses{}, c.Binary)
	case *Begin:
		return max(len(c.Node), len(c.Site)) > MaxNodeIDBytes || oversizedShards(c.Shards) || oversizedSteps(c.Steps)
	case *Abort:
		return len(c.Reason) > stock.MaxReasonBytes || oversizedShards(c.Shards)
	case *SetLimits:
		return oversizedLimits(c.Patch.Apply(Limits{}))
	}
	return false
}

func oversizedLimits(l Limits) bool {
	return max(len(l.RedirectURL), len(l.DivertURL), len(l.ReportURL)) > MaxURLBytes
}

func oversizedNode(id string, a Addresses, b Binary) bool {
	return len(id) > MaxNodeIDBytes || len(b.Version) > maxVersionBytes ||
		max(len(a.Peer), len(a.HTTP), len(a.Admin)) > MaxAddressBytes
}

func oversizedShards(shards []Placement) bool {
	return len(shards) > MaxShards+1 || slices.ContainsFunc(shards, func(p Placement) bool {
		return len(p.Replicas) > MaxNodesLimit ||
			slices.ContainsFunc(p.Replicas, func(r Replica) bool { return len(r.Node) > MaxNodeIDBytes })
	})
}

func oversizedSteps(steps []Step) bool {
	return len(steps) > maxSteps || slices.ContainsFunc(steps, func(s Step) bool {
		return s.Kind < AddLearner || s.Kind > Forget || len(s.Node) > MaxNodeIDBytes
	})
}
