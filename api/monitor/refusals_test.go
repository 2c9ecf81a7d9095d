package monitor

import (
	"fmt"
	"math/rand/v2"
	"reflect"
	"sync"
	"testing"

	"holdfast/stock"
)

// Whatever was evicted, the table has every refusal after since, and invents none.
func TestRefusalsAreCompleteSince(t *testing.T) {
	type key struct{ sku, user, code string }
	for _, size := range []int{1, 7, 500, chunkEntries + 1, 20_000} {
		r := rand.New(rand.NewPCG(uint64(size), 0))
		table := newRefusalTable(size, 0)
		sent := make(map[key][]stock.Time)
		const refusals = 20_000
		for now := range stock.Time(refusals) {
			k := key{fmt.Sprint(r.IntN(2)), fmt.Sprint(r.IntN(1 + r.IntN(2000))), []string{"sold_out", "ended"}[r.IntN(2)]}
			table.add(k.sku, []string{k.user}, k.code, now+1)
			sent[k] = append(sent[k], now+1)
		}
		for k, times := range sent {
			facts, since := table.find(k.sku, k.user)
			if since > stock.Time(refusals-size/2) || (since == 0) != (table.evicted == 0) {
				t.Fatalf("%d entries are complete only since %d", size, since)
			}
			var found, wanted int
			var last stock.Time
			for _, f := range facts {
				if f.Code == k.code {
					found, last = int(f.Count), stock.TimeOf(f.At.Time)
				}
			}
			for _, at := range times {
				if at > since {
					wanted++
				}
			}
			if found < wanted || found > len(times) || (found > 0 && last != times[len(times)-1]) {
				t.Fatalf("%d entries, %v: found %d until %d; complete since %d; sent at %v", size, k, found, last, since, times)
			}
		}
	}
}

func TestRetriesDoNotDisplaceOtherUsers(t *testing.T) {
	table := newRefusalTable(DefaultRefusalEntries, 0)
	table.find("cup", "ada")
	if table.chunks != nil || table.recent != nil || reflect.TypeFor[refusal]().Size() != 32 {
		t.Error("an unused table has memory, or an entry has not 32 bytes")
	}
	var wg sync.WaitGroup
	for range 4 {
		wg.Go(func() {
			for i := range stock.Time(5000) {
				table.add("cup", []string{"bot"}, "outcome_unknown", 1+i)
			}
			table.find("cup", "bot")
		})
	}
	wg.Wait()
	facts, _ := table.find("cup", "bot")
	if f := facts[0]; table.next != 1 || f.Type != "outcome_unknown" || f.Count != 20_000 || f.At.Sub(f.FirstAt.Time).Milliseconds() != 4999 {
		t.Errorf("%d entries: %+v", table.next, facts)
	}
}

func BenchmarkRefusalTable(b *testing.B) {
	table, users := newRefusalTable(DefaultRefusalEntries, 0), make([]string, 2*DefaultRefusalEntries)
	for i := range users {
		users[i] = fmt.Sprint("user-", i)
		table.add("sneaker", users[i:i+1], "sold_out", 1)
	}
	b.Run("op=add/users=256", func(b *testing.B) {
		for i := 0; b.Loop(); i = (i + 256) % len(users) {
			table.add("sneaker", users[i:i+256], "sold_out", 1)
		}
	})
	b.Run("op=find", func(b *testing.B) {
		for b.Loop() {
			table.find("sneaker", "ada")
		}
	})
}
