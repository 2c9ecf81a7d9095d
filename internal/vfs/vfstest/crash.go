package vfstest

import (
	"bytes"
	"maps"
	"math/bits"
	"math/rand/v2"
	"slices"
)

const sectorBytes = 512

// Crash returns a copy of the file system after a power failure with random losses.
func (s *FS) Crash(r *rand.Rand) *FS {
	s.mu.Lock()
	defer s.mu.Unlock()
	names := maps.Clone(s.synced)
	policy := r.IntN(3) // unsynced name changes: lose all, keep all, or keep some
	for _, c := range s.unsynced {
		if policy == 1 || (policy == 2 && r.IntN(2) == 0) {
			c.do(names)
		}
	}
	return fork(names, func(n *inode) []byte { return n.crash(r) })
}

// Kill returns a copy of the file system after a process kill. Unsynced writes stay unsynced.
func (s *FS) Kill() *FS {
	s.mu.Lock()
	defer s.mu.Unlock()
	copies := make(map[*inode]*inode)
	copied := func(names map[string]*inode) map[string]*inode {
		c := make(map[string]*inode, len(names))
		for name, n := range names {
			c[name] = n.copyInto(copies)
		}
		return c
	}
	f := NewFS()
	f.names = copied(s.names)
	f.synced = copied(s.synced)
	for _, c := range s.unsynced {
		if c.node != nil {
			c.node = c.node.copyInto(copies)
		}
		f.unsynced = append(f.unsynced, c)
	}
	return f
}

func (n *inode) copyInto(copies map[*inode]*inode) *inode {
	c := copies[n]
	if c == nil {
		c = &inode{name: n.name, now: slices.Clone(n.now), synced: slices.Clone(n.synced), writes: slices.Clone(n.writes)}
		copies[n] = c
	}
	return c
}

// Clone returns a copy in which everything is durable.
func (s *FS) Clone() *FS {
	s.mu.Lock()
	defer s.mu.Unlock()
	return fork(s.names, func(n *inode) []byte { return slices.Clone(n.now) })
}

func fork(names map[string]*inode, content func(*inode) []byte) *FS {
	f := NewFS()
	for _, name := range slices.Sorted(maps.Keys(names)) { // sorted, so that a seed is reproducible
		f.WriteFile(name, content(names[name]))
	}
	return f
}

// crash returns the file's content after a power failure. It never loses exactly one bit of a
// write, because the log must treat that as corruption.
func (n *inode) crash(r *rand.Rand) []byte {
	for {
		left := n.draw(r)
		if !slices.ContainsFunc(n.writes, func(w write) bool { return w.lacksOneBit(left, n.now) }) {
			return left
		}
	}
}

// lacksOneBit reports whether left and now differ in exactly one bit of w, ignoring zero padding.
func (w write) lacksOneBit(left, now []byte) bool {
	lost := 0
	for i := range bytes.TrimRight(w.bytes, "\x00") {
		at := int(w.offset) + i
		was := byte(0)
		if at < len(left) {
			was = left[at]
		}
		lost += bits.OnesCount8(was ^ now[at])
	}
	return lost == 1
}

// draw keeps, tears or loses each unsynced sector at random.
func (n *inode) draw(r *rand.Rand) []byte {
	left := slices.Clone(n.synced)
	switch r.IntN(4) {
	case 0:
		return left
	case 1:
		return slices.Clone(n.now)
	}
	for _, w := range n.writes {
		for _, piece := range w.sectors() {
			switch r.IntN(8) {
			case 0:
				piece.bytes = piece.bytes[:r.IntN(len(piece.bytes)+1)]
			case 1, 2, 3:
				continue
			}
			left = piece.do(left)
		}
	}
	return left
}

func (w write) sectors() []write {
	var all []write
	for len(w.bytes) > 0 {
		n := min(len(w.bytes), sectorBytes-int(w.offset%sectorBytes))
		all = append(all, write{offset: w.offset, bytes: w.bytes[:n]})
		w = write{offset: w.offset + int64(n), bytes: w.bytes[n:]}
	}
	return all
}
