package statehash

import (
	"math/rand/v2"
	"slices"
	"testing"
)

// A chain ignores removed elements and depends on the order of the others.
func TestChain(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	var c Chain
	var list []uint64
	again := func(list []uint64) (c Chain) {
		for _, h := range list {
			c.Push(h)
		}
		return c
	}
	for i := range 2000 {
		if len(list) > 0 && rng.IntN(3) == 0 {
			c.Shift(list[0], len(list))
			list = list[1:]
		} else {
			h := rng.Uint64()
			c.Push(h)
			list = append(list, h)
		}
		if c != again(list) {
			t.Fatalf("step %d: a different hash than from scratch", i)
		}
	}
	other := slices.Clone(list)
	other[3], other[9] = other[9], other[3]
	if again(other) == c {
		t.Error("order does not count")
	}
}
