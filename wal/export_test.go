package wal

import (
	"hash/crc32"
)

// WithSalt fixes the random number in the headers of segments, for tests of the format.
func WithSalt(c Config, salt uint64) Config {
	c.salt = func() uint64 { return salt }
	return c
}

// FormatVersion is the version that the log writes.
const FormatVersion = formatVersion

// SetVersion changes a header's version and updates its checksums.
func SetVersion(page []byte, version uint32) {
	le.PutUint32(page[8:], version)
	if n := headerLength(int64(len(page))); n <= len(page) {
		le.PutUint32(page[headerSums:], crc32.Checksum(page[headerUsed:n], castagnoli))
	}
	le.PutUint32(page[headerCRC:], crc32.Checksum(page[:headerCRC], castagnoli))
}

// AddBatch appends a batch with one arbitrary frame and valid checksums.
func AddBatch(content []byte, kind, role uint8, group uint32, payload []byte) {
	seed := crc32.Checksum(content[:headerCRC], castagnoli)
	end, seq := headerBytes, uint64(1)
	for {
		b, bad := readBatch(content, end, seed, seq)
		if bad != nil {
			break
		}
		end, seq = b.end, seq+1
	}
	buf, p := addFrame(nil, kind, 0, group, len(payload))
	copy(p, payload)
	copy(content[end:], finishBatch(buf, seq, seed, role))
}

// PageEnd rounds up to whole pages.
var PageEnd = pageEnd

// Groups returns the sorted ids of the groups that have entries or keys.
func (l *Log) Groups() []uint32 {
	var ids []uint32
	for _, g := range l.sortedGroups() {
		g.mu.RLock()
		if !g.state.empty() {
			ids = append(ids, g.id)
		}
		g.mu.RUnlock()
	}
	return ids
}

// ID returns the group's number.
func (g *Group) ID() uint32 { return g.id }
