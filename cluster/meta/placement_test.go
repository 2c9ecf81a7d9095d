package meta

import (
	"fmt"
	"hash/crc32"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"holdfast/stock"
)

func TestPartitionsKeepTheCapAndCoverEverything(t *testing.T) {
	for _, shards := range []int{1, 2, 3, 4, 7, 8, 16, 64, MaxShards} {
		table := Partitions(shards)
		if len(table) != stock.Partitions {
			t.Fatalf("%d shards: %d partitions", shards, len(table))
		}
		load := make(map[uint32]int)
		for p, shard := range table {
			if shard < 1 || shard > uint32(shards) {
				t.Fatalf("%d shards: partition %d is on shard %d", shards, p, shard)
			}
			load[shard]++
		}
		limit := partitionLimit(shards)
		for shard, n := range load {
			if n > limit {
				t.Errorf("%d shards: shard %d owns %d partitions, cap %d", shards, shard, n, limit)
			}
		}
		if float64(limit-1) >= 1.25*stock.Partitions/float64(shards) || float64(limit) < 1.25*stock.Partitions/float64(shards) {
			t.Errorf("%d shards: cap %d is not 1.25 x average", shards, limit)
		}
	}
}

// Stored data depends on the partition table, so these checksums must never change.
func TestPartitionsNeverChange(t *testing.T) {
	golden := map[int]uint32{1: 0x4e5beae1, 2: 0x123f91b5, 4: 0xfde74590, 8: 0xbb5555a2, 64: 0x203b799a}
	for shards, want := range golden {
		var b []byte
		for _, s := range Partitions(shards) {
			b = append(b, byte(s), byte(s>>8))
		}
		if got := crc32.ChecksumIEEE(b); got != want {
			t.Errorf("%d shards: checksum %#x, want %#x", shards, got, want)
		}
	}
}

func TestPartitionsRefusesImpossibleShards(t *testing.T) {
	for _, shards := range []int{-1, 0, MaxShards + 1} {
		func() {
			defer func() {
				if recover() == nil {
					t.Errorf("%d shards: no panic", shards)
				}
			}()
			Partitions(shards)
		}()
	}
}

func nodeNames(n int) []string {
	names := make([]string, n)
	for i := range names {
		names[i] = fmt.Sprintf("n%d", i+1)
	}
	return names
}

func emptyTable(shards int) layout {
	table := make(layout)
	for i := range shards {
		table[uint32(i+1)] = nil
	}
	return table
}

// plan returns the new layout and the node of each new replica.
func plan(present layout, nodes []string, replicas int) (after layout, moves []string) {
	after = spreadReplicas(present, nodes, replicas, nil)
	for shard, at := range after {
		for _, node := range at {
			if !slices.Contains(present[shard], node) {
				moves = append(moves, node)
			}
		}
	}
	return after, moves
}

// checkTable fails unless replicas are distinct, complete, on known nodes, and even.
func checkTable(t fataler, table layout, nodes []string, replicas int) {
	load := make(map[string]int)
	for shard, at := range table {
		if len(at) != min(replicas, len(nodes)) {
			t.Fatalf("shard %d has replicas on %v", shard, at)
		}
		for i, n := range at {
			if !slices.Contains(nodes, n) || slices.Contains(at[:i], n) {
				t.Fatalf("shard %d has replicas on %v, nodes are %v", shard, at, nodes)
			}
			load[n]++
		}
	}
	least, most := 1<<30, 0
	for _, n := range nodes {
		least, most = min(least, load[n]), max(most, load[n])
	}
	if most-least > 1 {
		t.Fatalf("loads differ by %d: %v", most-least, load)
	}
}

func TestAddingANodeMovesReplicasOnlyToIt(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		shards, replicas := rapid.IntRange(1, 12).Draw(t, "shards"), rapid.IntRange(1, 5).Draw(t, "replicas")
		nodes := nodeNames(rapid.IntRange(1, 8).Draw(t, "nodes"))
		before, _ := plan(emptyTable(shards), nodes, replicas)
		grown := append(slices.Clone(nodes), "new")
		after, moves := plan(before, grown, replicas)
		checkTable(t, after, grown, replicas)
		for _, m := range moves {
			if m != "new" {
				t.Fatalf("move %+v when a node was added", m)
			}
		}
	})
}

func TestRemovingNodeNeedsFewestMoves(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		shards, replicas := rapid.IntRange(1, 4).Draw(t, "shards"), rapid.IntRange(1, 3).Draw(t, "replicas")
		nodes := nodeNames(rapid.IntRange(2, 6).Draw(t, "nodes"))
		before, _ := plan(emptyTable(shards), nodes, replicas)
		gone := rapid.SampledFrom(nodes).Draw(t, "gone")
		left := slices.DeleteFunc(slices.Clone(nodes), func(n string) bool { return n == gone })
		after, moves := plan(before, left, replicas)
		checkTable(t, after, left, replicas)
		if comes, best := len(moves), fewestMoves(before, left, min(replicas, len(left))); comes != best {
			t.Fatalf("%d new replicas, %d are enough: %v -> %v", comes, best, before, after)
		}
	})
}

// The oracle tries every even placement of a small cluster.
func TestPlanMakesTheFewestMoves(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		shards, n := rapid.IntRange(1, 4).Draw(t, "shards"), rapid.IntRange(1, 4).Draw(t, "nodes")
		nodes, replicas := nodeNames(n), rapid.IntRange(1, 3).Draw(t, "replicas")
		present := make(layout)
		for s := range shards {
			present[uint32(s+1)] = rapid.SliceOfNDistinct(rapid.SampledFrom(nodeNames(5)), 0, 3, rapid.ID).Draw(t, "present")
		}
		table, moves := plan(present, nodes, replicas)
		checkTable(t, table, nodes, replicas)
		if comes, best := len(moves), fewestMoves(present, nodes, min(replicas, n)); comes != best {
			t.Fatalf("%d new replicas, %d are enough: %v -> %v", comes, best, present, table)
		}
	})
}

func fewestMoves(present layout, nodes []string, replicas int) int {
	best, load := 1<<30, make([]int, len(nodes))
	var try func(shard uint32, moves int)
	try = func(shard uint32, moves int) {
		if int(shard) > len(present) {
			if slices.Max(load)-slices.Min(load) <= 1 {
				best = min(best, moves)
			}
			return
		}
		for set := range 1 << len(nodes) {
			cost, size := 0, 0
			for i, n := range nodes {
				if set>>i&1 == 1 {
					size++
					load[i]++
					if !slices.Contains(present[shard], n) {
						cost++
					}
				}
			}
			if size == replicas {
				try(shard+1, moves+cost)
			}
			for i := range nodes {
				load[i] -= set >> i & 1
			}
		}
	}
	try(1, 0)
	return best
}

func TestPlacementIsDeterministic(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		shards := rapid.IntRange(1, 10).Draw(t, "shards")
		nodes := nodeNames(rapid.IntRange(1, 7).Draw(t, "nodes"))
		want, _ := plan(emptyTable(shards), nodes, 3)
		shuffled := rapid.Permutation(append(slices.Clone(nodes), nodes...)).Draw(t, "order")
		got, _ := plan(emptyTable(shards), shuffled, 3)
		for s, at := range want {
			if !slices.Equal(at, got[s]) {
				t.Fatalf("shard %d: %v, in another order %v", s, at, got[s])
			}
		}
		again, moves := plan(got, shuffled, 3)
		if len(moves) != 0 {
			t.Fatalf("a settled table moves: %v, %v", moves, again)
		}
	})
}

func TestLeadersAreEvenAndStay(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		shards := rapid.IntRange(1, 12).Draw(t, "shards")
		nodes := nodeNames(rapid.IntRange(1, 6).Draw(t, "nodes"))
		table, _ := plan(emptyTable(shards), nodes, 3)
		leaders := spreadLeaders(table, nil)
		load := make(map[string]int)
		for s, at := range table {
			if !slices.Contains(at, leaders[s]) {
				t.Fatalf("shard %d is led by %q, replicas on %v", s, leaders[s], at)
			}
			load[leaders[s]]++
		}
		for n, k := range load {
			if most := (shards + len(nodes) - 1) / len(nodes); k > most {
				t.Fatalf("%s leads %d of %d shards on %d nodes", n, k, shards, len(nodes))
			}
		}
		again := spreadLeaders(table, leaders)
		for s, n := range leaders {
			if again[s] != n {
				t.Fatalf("shard %d: leadership moves from %s to %s for nothing", s, n, again[s])
			}
		}
	})
}

// mostEven searches all leader assignments for the lowest sum of squared loads, and then for the
// fewest transfers.
func mostEven(table layout, shards int, present map[uint32]string) (squares, changes int) {
	squares = 1 << 30
	load := make(map[string]int)
	var try func(shard uint32, changed int)
	try = func(shard uint32, changed int) {
		if int(shard) > shards {
			sum := 0
			for _, n := range load {
				sum += n * n
			}
			if sum < squares || (sum == squares && changed < changes) {
				squares, changes = sum, changed
			}
			return
		}
		for _, n := range table[shard] {
			load[n]++
			cost := 0
			if present[shard] != n {
				cost = 1
			}
			try(shard+1, changed+cost)
			load[n]--
		}
	}
	try(1, 0)
	return squares, changes
}

func TestLeadersAreTheMostEvenWithTheFewestTransfers(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		nodes := nodeNames(rapid.IntRange(1, 4).Draw(t, "nodes"))
		shards := rapid.IntRange(1, 6).Draw(t, "shards")
		table, present := make(layout), make(map[uint32]string)
		for s := range uint32(shards) {
			at := rapid.Permutation(nodes).Draw(t, "order")[:rapid.IntRange(1, min(3, len(nodes))).Draw(t, "replicas")]
			table[s+1] = at
			if rapid.Bool().Draw(t, "led") {
				present[s+1] = rapid.SampledFrom(append([]string{"gone"}, at...)).Draw(t, "leader")
			}
		}
		leaders := spreadLeaders(table, present)
		load := make(map[string]int)
		squares := 0
		changes := 0
		for s, at := range table {
			if !slices.Contains(at, leaders[s]) {
				t.Fatalf("shard %d on %v is led by %q", s, at, leaders[s])
			}
			load[leaders[s]]++
			if present[s] != leaders[s] {
				changes++
			}
			slices.Reverse(table[s])
		}
		for _, n := range load {
			squares += n * n
		}
		if wantSquares, wantChanges := mostEven(table, shards, present); squares != wantSquares || changes != wantChanges {
			t.Fatalf("%v led by %v: squares %d with %d changes, best %d with %d", table, leaders, squares, changes, wantSquares, wantChanges)
		}
		for s, n := range spreadLeaders(table, present) {
			if leaders[s] != n {
				t.Fatalf("shard %d: %s, with its replicas in another order %s", s, leaders[s], n)
			}
		}
	})
}

func TestVotersKeepToThePreferences(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		nodes := nodeNames(rapid.IntRange(0, 7).Draw(t, "nodes"))
		some := rapid.SliceOfDistinct(rapid.SampledFrom(nodeNames(9)), rapid.ID[string])
		first, second := some.Draw(t, "first"), some.Draw(t, "second")
		want := rapid.IntRange(0, 5).Draw(t, "want")
		got := pickNodes(3, nodes, want, first, second)
		if len(got) != min(want, len(nodes)) || !slices.IsSorted(got) {
			t.Fatalf("%d of %v: %v", want, nodes, got)
		}
		class := func(n string) int {
			switch {
			case slices.Contains(first, n):
				return 0
			case slices.Contains(second, n):
				return 1
			}
			return 2
		}
		worst := -1
		for i, n := range got {
			if !slices.Contains(nodes, n) || slices.Contains(got[:i], n) {
				t.Fatalf("%v of %v", got, nodes)
			}
			worst = max(worst, class(n))
		}
		for _, n := range nodes {
			if !slices.Contains(got, n) && class(n) < worst {
				t.Fatalf("%s is preferred to one of %v (%v, %v)", n, got, first, second)
			}
		}
		if again := pickNodes(3, rapid.Permutation(append(nodes, nodes...)).Draw(t, "order"), want, got); !slices.Equal(again, got) {
			t.Fatalf("%v, preferred and in another order %v", got, again)
		}
	})
}

func TestRefillKeepsExistingReplicas(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		shards, nodes := rapid.IntRange(1, 12).Draw(t, "shards"), nodeNames(rapid.IntRange(2, 7).Draw(t, "nodes"))
		before, _ := plan(emptyTable(shards), nodes, 3)
		gone := rapid.SampledFrom(nodes).Draw(t, "gone")
		stay := slices.DeleteFunc(slices.Clone(nodes), func(n string) bool { return n == gone })
		fresh := stay[:rapid.IntRange(0, len(stay)).Draw(t, "answer")]
		after := refill(before, stay, fresh, 3, nil)
		load := make(map[string]int)
		for s, was := range before {
			at := after[s]
			for _, n := range was {
				if n != gone && !slices.Contains(at, n) {
					t.Fatalf("shard %d left %s: %v -> %v", s, n, was, at)
				}
			}
			short := len(at) < 3
			for i, n := range at {
				load[n]++
				if (!slices.Contains(was, n) && !slices.Contains(fresh, n)) || n == gone || slices.Contains(at[:i], n) {
					t.Fatalf("shard %d: %v -> %v, %s gone, %v fresh", s, was, at, gone, fresh)
				}
			}
			for _, n := range fresh {
				if short && !slices.Contains(at, n) {
					t.Fatalf("shard %d has %v, and %s has room", s, at, n)
				}
			}
			if len(at) > 3 {
				t.Fatalf("shard %d has %v", s, at)
			}
		}
		again := refill(after, stay, rapid.Permutation(fresh).Draw(t, "order"), 3, nil)
		for s := range after {
			if !slices.Equal(again[s], after[s]) {
				t.Fatalf("shard %d moves from %v to %v for nothing", s, after[s], again[s])
			}
		}
	})
}

func TestGrowingAndShrinkingMovesLittle(t *testing.T) {
	const shards, replicas = 64, 3
	table := emptyTable(shards)
	var nodes []string
	step := func(name string, most int) {
		t.Helper()
		after, moves := plan(table, nodes, replicas)
		checkTable(t, after, nodes, replicas)
		if n := len(moves); n > most {
			t.Errorf("%s: %d new replicas, %d would do", name, n, most)
		}
		table = after
	}
	share := func(n int) int { return (shards*min(replicas, n) + n - 1) / n }
	for i := 1; i <= 7; i++ {
		nodes = append(nodes, fmt.Sprintf("n%d", i))
		step("add "+nodes[i-1], share(i))
	}
	for i := 6; i >= 3; i-- {
		// Only the removed node's replicas need to move.
		most := 0
		for _, at := range table {
			if slices.Contains(at, nodes[i]) {
				most++
			}
		}
		nodes = nodes[:i]
		step(fmt.Sprintf("remove n%d", i+1), most+i)
	}
}

func BenchmarkPlan(b *testing.B) {
	for _, n := range []struct{ nodes, shards int }{{3, 4}, {7, 64}, {7, 512}} {
		b.Run(fmt.Sprintf("nodes=%d/shards=%d", n.nodes, n.shards), func(b *testing.B) {
			names := nodeNames(n.nodes)
			table := spreadReplicas(emptyTable(n.shards), names[1:], 3, nil)
			for b.Loop() {
				spreadReplicas(table, names, 3, nil)
			}
		})
	}
}

func BenchmarkLeaders(b *testing.B) {
	for _, n := range []struct{ nodes, shards int }{{3, 4}, {7, 64}, {7, 512}} {
		b.Run(fmt.Sprintf("nodes=%d/shards=%d", n.nodes, n.shards), func(b *testing.B) {
			table := spreadReplicas(emptyTable(n.shards), nodeNames(n.nodes), 3, nil)
			for b.Loop() {
				spreadLeaders(table, nil)
			}
		})
	}
}
