package ledger

import (
	"bytes"
	"fmt"
	"math"
	"slices"
	"testing"

	"holdfast/stock"
)

// Users keep the longest names and any number of units, and a cut does not see later changes.
func TestUserTable(t *testing.T) {
	t.Parallel()
	units := []int64{0, 1, manyUnits - 1, manyUnits, manyUnits + 1, math.MaxInt64, -1}
	var table userTable
	var want []userRow
	for i := range 2*pageUsers + 1 {
		u := userRow{name: bytes.Repeat([]byte{byte(i)}, stock.MaxUserBytes), used: units[i%len(units)]}
		table.setUsed(table.push(u.name), u.used)
		want = append(want, u)
	}
	cut, wantCut := table.cut(), slices.Clone(want)
	for i := range want {
		want[i].used = units[(i+1)%len(units)]
		table.setUsed(uint32(i), want[i].used)
	}
	for _, i := range []uint32{0, pageUsers - 1, 2 * pageUsers} {
		table.erase(i)
		want[i].name = nil
	}
	for table, want := range map[*userTable][]userRow{&table: want, &cut: wantCut} {
		for i, w := range want {
			if u := table.get(uint32(i), new(nameBuffer)); !bytes.Equal(u.name, w.name) || u.used != w.used {
				t.Fatalf("user %d is %v, want %v", i, u, w)
			}
		}
	}
}

// The first name of a page is its prefix, which must not outlive an erasure.
func TestErasureRemovesThePrefix(t *testing.T) {
	t.Parallel()
	b, apply := shard(t)
	apply(1, create("shoe", 10))
	for _, user := range []string{"user-erased", "user-kept"} {
		apply(1, order("shoe", user, fmt.Sprint(len(user)), 1))
	}
	apply(1, &EraseUser{Meta: Meta{Key: "e"}, Partition: stock.PartitionOf("shoe"), User: "user-erased"})
	if b.HasUserBytes("erased") || b.slots[0].ledger.used("user-kept") != 1 {
		t.Error("the erased name is in memory, or the other user is lost")
	}
}
