// This file keeps the names of a replica's SKUs in order, so that a page of a listing does not
// sort all of them.

package actors

import (
	"slices"
	"sync"
)

// sortedNames is a sorted copy of the keys of a map. The actor that changes the map only notes the
// name, and the next listing merges the noted names into the copy. So an actor never waits for a
// sort, and a replica that is never listed has no copy.
type sortedNames struct {
	listing sync.Mutex // serializes page; acquired before mu

	mu sync.Mutex // guards the fields below
	// copy is nil before the first listing. The holder of listing may use copy.names without mu.
	copy *namesCopy
}

// Invariant: a name is in names exactly if it is in the map, unless it is in changed.
type namesCopy struct {
	names   []string
	changed []string
	// maxChanged is the length of changed at which the copy is dropped, because sorting all names
	// again costs little more than merging. It bounds changed while nothing is listed.
	maxChanged int
}

// minChanged keeps the copy of a small catalogue from being dropped after a few changes.
const minChanged = 1024

// note must be called after a name was added to the map or removed from it.
func (s *sortedNames) note(name string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch c := s.copy; {
	case c == nil:
	case len(c.changed) >= c.maxChanged:
		s.copy = nil
	default:
		c.changed = append(c.changed, name)
	}
}

// clear must be called after the map was cleared.
func (s *sortedNames) clear() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.copy = nil
}

// page returns up to limit keys of all that are above after, in byte order. It reflects every
// change that was noted before the call. The caller must not modify the result.
func (s *sortedNames) page(all *sync.Map, after string, limit int) []string {
	s.listing.Lock()
	defer s.listing.Unlock()
	c, changed, fresh := s.takeChanged()
	if fresh {
		for name := range all.Range {
			c.names = append(c.names, name.(string))
		}
		slices.Sort(c.names)
		c.names = slices.Compact(c.names) // Range may repeat a name that is removed and added.
	} else if len(changed) > 0 {
		c.names = mergeNames(c.names, changed, all)
	}
	s.mu.Lock()
	c.maxChanged = max(minChanged, len(c.names))
	s.mu.Unlock()
	first, found := slices.BinarySearch(c.names, after)
	if found {
		first++
	}
	return c.names[first:min(first+limit, len(c.names))]
}

// takeChanged returns the copy and its noted names. If the copy is fresh, the caller must fill it.
func (s *sortedNames) takeChanged() (c *namesCopy, changed []string, fresh bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.copy == nil {
		s.copy = &namesCopy{maxChanged: minChanged}
		fresh = true
	}
	changed = s.copy.changed
	s.copy.changed = nil
	return s.copy, changed, fresh
}

// mergeNames returns a new sorted list, which has a changed name only if it is a key of all.
func mergeNames(names, changed []string, all *sync.Map) []string {
	slices.Sort(changed)
	merged := make([]string, 0, len(names)+len(changed))
	for _, name := range slices.Compact(changed) {
		i, found := slices.BinarySearch(names, name)
		merged = append(merged, names[:i]...)
		if found {
			i++
		}
		names = names[i:]
		if _, exists := all.Load(name); exists {
			merged = append(merged, name)
		}
	}
	return append(merged, names...)
}
