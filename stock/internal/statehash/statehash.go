// Package statehash has the arithmetic of the hash that replicas compare (R24).
//
// A [Digest] hashes the fields of one record. A [Chain] hashes a list that grows at its end and
// shrinks at its front, without reading it again. The results are in logs and snapshots, so a
// change requires a new feature level.
package statehash

import "github.com/cespare/xxhash/v2"

// Digest is a multiply-and-fold hash. It detects divergence but is not cryptographic.
type Digest uint64

// Words adds unsigned numbers to the digest.
func (d *Digest) Words(values ...uint64) {
	for _, v := range values {
		*d = Digest(Mix(uint64(*d), v))
	}
}

// Ints adds signed numbers to the digest.
func (d *Digest) Ints(values ...int64) {
	for _, v := range values {
		d.Words(uint64(v))
	}
}

// Texts adds strings to the digest.
func (d *Digest) Texts(values ...string) {
	for _, s := range values {
		d.Words(xxhash.Sum64String(s))
	}
}

// Mix is one step of a Digest, for hot paths that keep the hash in a register.
func Mix(h, v uint64) uint64 {
	h = (h ^ v) * 0x9E3779B97F4A7C15
	return h ^ h>>29
}

// MixBytes is Mix for a byte slice.
func MixBytes(h uint64, b []byte) uint64 { return Mix(h, xxhash.Sum64(b)) }

// Chain is a rolling hash of a list of n elements: the sum of hash(i) * chainBase^(n-1-i).
type Chain uint64

const chainBase = 0x9E3779B97F4A7C15

// Push appends an element.
func (c *Chain) Push(hash uint64) { *c = *c*chainBase + Chain(hash) }

// Shift removes the first of n elements.
func (c *Chain) Shift(hash uint64, n int) { *c -= Chain(hash * power(n-1)) }

// power returns chainBase^n.
func power(n int) uint64 {
	p := uint64(1)
	square := uint64(chainBase)
	for ; n > 0; n >>= 1 {
		if n&1 == 1 {
			p *= square
		}
		square *= square
	}
	return p
}

// ChainOf computes the chain of a whole list.
func ChainOf[T any](list []T, hash func(T) uint64) (c Chain) {
	for _, e := range list {
		c.Push(hash(e))
	}
	return c
}
