package actors

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"

	"pgregory.net/rapid"
)

func TestSortedNamesFollowTheMap(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		var all sync.Map
		var sorted sortedNames
		model := make(map[string]bool)
		names := rapid.StringMatching(`[a-c]{1,2}`)
		t.Repeat(map[string]func(*rapid.T){
			"add": func(t *rapid.T) {
				name := names.Draw(t, "name")
				model[name] = true
				all.Store(name, nil)
				sorted.note(name)
			},
			"remove": func(t *rapid.T) {
				name := names.Draw(t, "name")
				delete(model, name)
				all.Delete(name)
				sorted.note(name)
			},
			"clear": func(*rapid.T) {
				clear(model)
				all.Clear()
				sorted.clear()
			},
			"page": func(t *rapid.T) {
				after, limit := rapid.StringMatching(`[a-c]{0,2}`).Draw(t, "after"), rapid.IntRange(1, 5).Draw(t, "limit")
				want := slices.DeleteFunc(slices.Sorted(maps.Keys(model)), func(name string) bool { return name <= after })
				if got := sorted.page(&all, after, limit); !slices.Equal(got, want[:min(limit, len(want))]) {
					t.Fatalf("got %q of %q", got, want)
				}
			},
		})
	})
}

func TestNotedNamesAreBounded(t *testing.T) {
	t.Parallel()
	var all sync.Map
	var sorted sortedNames
	sorted.page(&all, "", 1)
	for i := range 3 * minChanged {
		all.Store(strconv.Itoa(i), nil)
		sorted.note(strconv.Itoa(i))
	}
	if sorted.copy != nil {
		t.Errorf("%d names are noted", len(sorted.copy.changed))
	}
	if got := len(sorted.page(&all, "", 4*minChanged)); got != 3*minChanged {
		t.Errorf("the page has %d names", got)
	}
}

func TestPageHasEveryNameThatWasAddedBefore(t *testing.T) {
	t.Parallel()
	const names = 5 * minChanged
	var all sync.Map
	var sorted sortedNames
	var added atomic.Int64
	var wg sync.WaitGroup
	for range 2 {
		wg.Go(func() {
			for before := 0; before < names; {
				before = int(added.Load())
				if got := len(sorted.page(&all, "", names)); got < before {
					t.Errorf("the page has %d of %d names", got, before)
					return
				}
			}
		})
	}
	for i := range names {
		all.Store(strconv.Itoa(i), nil)
		sorted.note(strconv.Itoa(i))
		added.Add(1)
	}
	wg.Wait()
}

// BenchmarkPage measures a page of 100 among 100,000 names, with and without a change before it.
func BenchmarkPage(b *testing.B) {
	for _, changes := range []int{0, 250} {
		b.Run(fmt.Sprint("changes=", changes), func(b *testing.B) {
			var all sync.Map
			var sorted sortedNames
			for i := range 100_000 {
				all.Store(strconv.Itoa(i), nil)
			}
			sorted.page(&all, "", 1)
			for b.Loop() {
				for i := range changes {
					sorted.note(strconv.Itoa(i * 400))
				}
				sorted.page(&all, "5", 100)
			}
		})
	}
}
