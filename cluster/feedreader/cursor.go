package feedreader

import (
	"context"
	"encoding/base64"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"math"
	"slices"
	"strings"

	"holdfast/stock"
	"holdfast/storage/feed"
)

// Names that a query accepts instead of a cursor.
const (
	Start  = "start"  // the oldest event on a reachable replica
	Now    = "now"    // the end of the furthest reachable replica
	Stored = "stored" // the position that all databases have reached
)

// MaxCursorBytes bounds the text of a cursor. A cursor comes from the client, and grows with the
// number of shards.
const MaxCursorBytes = 8 << 10

const cursorFormat = 1

// ClusterTag is the beginning of a cluster's id. A restore creates a cluster with another id.
type ClusterTag [8]byte

// cursor is a position in each shard. Its text is unpadded base64url of:
//
//	format  cluster tag  turn  (index  SKU number  position in the entry)...  CRC32
//
// All numbers between tag and checksum are uvarints.
type cursor struct {
	cluster   ClusterTag
	turn      int             // the next page starts with positions[turn]
	positions []feed.Position // shard 1 first
}

func (c *cursor) String() string {
	b := append([]byte{cursorFormat}, c.cluster[:]...)
	b = binary.AppendUvarint(b, uint64(c.turn))
	for _, p := range c.positions {
		for _, n := range [...]uint64{p.Index, uint64(p.Number), uint64(p.Seq)} {
			b = binary.AppendUvarint(b, n)
		}
	}
	return base64.RawURLEncoding.EncodeToString(binary.BigEndian.AppendUint32(b, crc32.ChecksumIEEE(b)))
}

// parseCursor accepts the text of a cursor with two optional suffixes (ADR 70):
//
//	CURSOR [.EVENT-ID]... [~LABEL]
//
// An event's ID moves the position in its shard past that event, so that the webhook relay can
// name a place inside a page. The label is ignored; it gives one position several names.
func parseCursor(text string) (c cursor, events []eventID, err error) {
	if len(text) > MaxCursorBytes {
		return c, nil, ErrCursor
	}
	text, _, _ = strings.Cut(text, "~")
	parts := strings.Split(text, ".")
	c, err = decodeCursor(parts[0])
	if err != nil {
		return c, nil, err
	}
	for _, part := range parts[1:] {
		id, ok := parseEventID(part)
		if !ok || id.shard < 1 || id.shard > len(c.positions) {
			return c, nil, ErrCursor
		}
		events = append(events, id)
	}
	return c, events, nil
}

// eventID is the parsed ID of an event.
type eventID struct {
	issuer stock.Issuer
	shard  int
	after  feed.Position
}

func parseEventID(text string) (id eventID, ok bool) {
	const format = "%d-%d-%d-%d"
	issuer, numbers, _ := strings.Cut(text, "-")
	var e stock.Event
	_, _ = fmt.Sscanf(numbers, format, &id.shard, &e.Index, &e.Number, &e.Seq) // compared below
	id.after = feed.After(&e)
	id.issuer, ok = stock.ParseIssuer(issuer)
	return id, ok && e.Index <= math.MaxInt64 && numbers == fmt.Sprintf(format, id.shard, e.Index, e.Number, e.Seq)
}

// advance moves the cursor past the events that the cursor's cluster issued. It returns the other
// events.
func (c *cursor) advance(events []eventID) (others []eventID) {
	var cluster [16]byte
	copy(cluster[:], c.cluster[:])
	for _, id := range events {
		switch {
		case id.issuer != stock.IssuerOf(cluster):
			others = append(others, id)
		case id.after.Compare(c.positions[id.shard-1]) > 0:
			c.positions[id.shard-1] = id.after
		}
	}
	return others
}

func decodeCursor(text string) (c cursor, err error) {
	const (
		headBytes = 1 + len(c.cluster)
		sumBytes  = 4
	)
	b, err := base64.RawURLEncoding.DecodeString(text)
	if err != nil || len(b) < headBytes+sumBytes {
		return c, ErrCursor
	}
	c.cluster = ClusterTag(b[1:])
	b = b[headBytes : len(b)-sumBytes]
	next := func(limit uint64) uint64 {
		n, size := binary.Uvarint(b)
		if size <= 0 || n > limit {
			b = nil
			return 0
		}
		b = b[size:]
		return n
	}
	c.turn = int(next(math.MaxUint16))
	for len(b) > 0 {
		c.positions = append(c.positions, feed.Position{
			Index: next(math.MaxInt64), Number: uint32(next(math.MaxUint32)), Seq: uint32(next(math.MaxUint32)),
		})
	}
	// Encoding the result again checks the format, every number and the checksum.
	if c.turn >= len(c.positions) || c.String() != text {
		return c, ErrCursor
	}
	return c, nil
}

// resolve returns the positions of a cursor or a name, and the text for Page.Cursor.
func (r *Reader) resolve(ctx context.Context, text string) (c cursor, _ string, err error) {
	switch text {
	case Start, Now:
		c.positions, err = r.edge(ctx, text == Start)
	case Stored:
		c.positions, err = r.stored()
	default:
		c, err = r.accept(ctx, text)
		return c, text, err
	}
	c.cluster = r.cfg.Cluster
	return c, c.String(), err
}

// accept returns a cursor's positions in this cluster. The first page after a restore starts at a
// cursor of the old cluster, so the events after that cursor can belong to either cluster.
func (r *Reader) accept(ctx context.Context, text string) (cursor, error) {
	c, events, err := parseCursor(text)
	if err != nil {
		return c, err
	}
	events = c.advance(events)
	if c.cluster != r.cfg.Cluster {
		if err := r.checkRestore(ctx, &c); err != nil {
			return c, err
		}
	}
	c.cluster = r.cfg.Cluster
	foreign := c.advance(events)
	switch {
	case len(c.positions) != r.cfg.Shards:
		return c, ErrCursor
	case len(foreign) > 0 && r.cfg.Restored: // for example, of another restore of the same backup
		return c, &RestoredError{}
	case len(foreign) > 0:
		return c, ErrOtherCluster
	}
	return c, nil
}

// edge returns the oldest or the newest position of each shard. It queries all reachable nodes,
// because the local replica may be new or behind. The primary site suffices for the newest
// position. The oldest may be at a standby that was the primary before a switch.
func (r *Reader) edge(ctx context.Context, oldest bool) ([]feed.Position, error) {
	nodes := r.cfg.Nodes()
	if primary := withoutStandbys(nodes); !oldest && len(primary) < len(nodes) {
		if positions, err := r.edgeAmong(ctx, primary, oldest); err == nil {
			return positions, nil
		}
	}
	return r.edgeAmong(ctx, nodes, oldest)
}

func (r *Reader) edgeAmong(ctx context.Context, nodes []Node, oldest bool) ([]feed.Position, error) {
	responses := r.describeAll(ctx, nodes)
	positions := make([]feed.Position, r.cfg.Shards)
	for i := range positions {
		var found []feed.Position
		shard := uint32(i + 1)
		disabled := true
		for _, node := range replicasOf(nodes, shard, r.cfg.NodeID) {
			response := responses[node.ID]
			disabled = disabled && response.Disabled
			if b, ok := response.Bounds[shard]; ok && oldest {
				found = append(found, b.Oldest)
			} else if ok {
				found = append(found, b.End)
			}
		}
		switch {
		case len(found) > 0 && oldest:
			positions[i] = slices.MinFunc(found, feed.Position.Compare)
		case len(found) > 0:
			positions[i] = slices.MaxFunc(found, feed.Position.Compare)
		case disabled && responses[r.cfg.NodeID].Disabled:
			return nil, feed.ErrDisabled
		default:
			return nil, fmt.Errorf("%w: no replica of shard %d responded", ErrUnavailable, shard)
		}
	}
	return positions, nil
}

func (r *Reader) stored() ([]feed.Position, error) {
	indexes, err := r.cfg.Stored()
	if err == nil && len(indexes) != r.cfg.Shards {
		return nil, fmt.Errorf("%w: this node has no placement table yet", ErrUnavailable)
	}
	var positions []feed.Position
	for _, index := range indexes {
		positions = append(positions, feed.Position{Index: index + 1})
	}
	return positions, err
}

// Origin describes the backup from which a cluster was restored.
type Origin struct {
	Cluster ClusterTag        // of the cluster that wrote the backup
	Indexes map[uint32]uint64 // last log index, by shard
}

// RestoredError reports a cursor that has passed events which a restore has lost.
type RestoredError struct {
	// LostAfter has the backup's last log index for each shard in which the cursor is beyond it. It
	// is nil if the loss is unknown. A time would not be exact, because each shard has a log time.
	LostAfter map[uint32]uint64
}

// Error implements error.
func (*RestoredError) Error() string { return "feed: the cluster was restored from an older backup" }

// checkRestore accepts the cursor of another cluster only if this cluster was restored from that
// cluster's backup, and the cursor has not passed the backup. Later log indexes have been reused.
func (r *Reader) checkRestore(ctx context.Context, c *cursor) error {
	if !r.cfg.Restored {
		return ErrOtherCluster
	}
	origin, err := r.findOrigin(ctx)
	if err != nil {
		return err
	}
	if origin == nil || origin.Cluster != c.cluster {
		return &RestoredError{}
	}
	lost := make(map[uint32]uint64)
	for i, p := range c.positions {
		if shard := uint32(i + 1); p.Compare(feed.Position{Index: origin.Indexes[shard] + 1}) > 0 {
			lost[shard] = origin.Indexes[shard]
		}
	}
	if len(lost) > 0 {
		return &RestoredError{lost}
	}
	return nil
}

// findOrigin returns nil if the restored node, which alone stores the origin, has left the cluster.
func (r *Reader) findOrigin(ctx context.Context) (*Origin, error) {
	if r.cfg.Origin != nil {
		return r.cfg.Origin, nil
	}
	nodes := r.cfg.Nodes()
	responses := r.describeAll(ctx, nodes)
	for _, response := range responses {
		if response.Origin != nil {
			return response.Origin, nil
		}
	}
	if len(responses) < len(nodes) {
		return nil, fmt.Errorf("%w: the restored node did not respond", ErrUnavailable)
	}
	return nil, nil
}
