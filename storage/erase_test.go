package storage

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"

	"holdfast/stock"
	"holdfast/stock/ledger"
)

// erase erases users in one log entry, also from the evicted orders that the sink must have.
func (m *model) erase(users ...string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.index++
	for _, user := range users {
		m.erasures = append(m.erasures, stock.Erasure{User: user, Index: m.index})
	}
	for _, o := range slices.Concat(m.orders, m.gone) {
		if slices.Contains(users, o.User) {
			o.User = ""
		}
	}
}

func (m *model) placeFor(user string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.index++
	m.place(m.skus[0])
	m.orders[len(m.orders)-1].User = user
}

// One batch has as many erasures as a shard keeps, and an order from after them.
func TestErasureCoversTheEarlierOrdersOfItsShard(t *testing.T) {
	t.Parallel()
	overSinks(t, func(t *testing.T, sink string) {
		const odd = `o'brien \ $1 ? {schema}`
		m, other := newModel(95, 1), newModel(96, 2)
		m.change(100)
		other.change(100)
		for _, user := range []string{odd, "ada", "Ada", "ada "} {
			m.placeFor(user)
		}
		mustClose(t, mustOpen(t, config(sink, m, other)))
		m.evict(m.at())
		users := []string{odd, "ada", m.gone[0].User}
		for len(users) < ledger.MaxPendingErasures {
			users = append(users, fmt.Sprint("user-", 2*len(users)))
		}
		m.placeFor("ada")
		m.erase(users...)
		m.placeFor("ada")
		mustClose(t, mustOpen(t, config(sink, m, other)))
		requireSame(t, sink, m, other)
	})
}

// The late sink has the name in a row that never changes again, and an old state in other rows.
func TestSeedingCarriesAnErasure(t *testing.T) {
	t.Parallel()
	for _, pending := range []bool{false, true} {
		t.Run(fmt.Sprint("pending=", pending), func(t *testing.T) {
			theirs := dbPath(t)
			ours := dbPath(t)
			m := newModel(97, 1)
			m.change(100)
			mustClose(t, mustOpen(t, config(ours, m)))
			m.change(100)
			mark := m.at()
			var users []string
			for _, o := range m.orders {
				users = append(users, o.User)
			}
			m.erase(users[1:]...)
			if !pending {
				mark = m.at()
			}
			peer := mustOpen(t, config(theirs, m))
			flushedAll(t, peer, m)
			m.evict(mark)
			f := mustOpen(t, config(ours, m))
			flushedAll(t, f, m)
			if err := f.Seed(t.Context(), 1, fetchFrom(t, peer, 25)); err != nil {
				t.Error(err)
			}
			mustClose(t, f)
			mustClose(t, peer)
			requireSame(t, ours, m)
		})
	}
}

func TestSeedingBringsNoErasedNameBack(t *testing.T) {
	t.Parallel()
	peer, _, m := evicted(t, 98)
	stale, err := peer.Rows(t.Context(), 1, "", MaxPageRows)
	if err != nil {
		t.Fatal(err)
	}
	ours := dbPath(t)
	f := mustOpen(t, config(ours, m))
	flushedAll(t, f, m)
	// The erasure arrives while the first page is in flight, and the peer stays behind it.
	erased := false
	err = f.Seed(t.Context(), 1, func(context.Context, string, int) (Page, error) {
		if !erased {
			erased = true
			m.erase(m.gone[0].User)
			flushedAll(t, f, m)
		}
		return stale, nil
	})
	if !errors.Is(err, ErrPeerIncomplete) {
		t.Errorf("seed from a peer without the erasure: %v", err)
	}
	flushedAll(t, peer, m)
	if err := f.Seed(t.Context(), 1, fetchFrom(t, peer, MaxPageRows)); err != nil {
		t.Error(err)
	}
	mustClose(t, f)
	mustClose(t, peer)
	requireSame(t, ours, m)
}

// The backup has evicted an order, and the database keeps it although its user was erased later.
func TestErasureAfterABackupLosesNoOrder(t *testing.T) {
	t.Parallel()
	overSinks(t, func(t *testing.T, sink string) {
		lost := newModel(99, 1)
		lost.change(100)
		mustClose(t, mustOpen(t, config(sink, lost)))
		lost.evict(lost.at())
		restored := lost.restored()
		lost.erase(lost.gone[0].User)
		mustClose(t, mustOpen(t, config(sink, lost)))
		restored.erase("user-1", "user-2", "user-3")
		c := config(sink, restored)
		c.ClusterID = "cluster-b"
		c.Epoch = 1
		c.Ancestors = []string{"cluster-a"}
		c.AdoptSink = "cluster-a"
		mustClose(t, mustOpen(t, c))
		orders, err := ReadOrders(t.Context(), sink)
		if err != nil || len(orders) != len(lost.orders)+len(lost.gone) {
			t.Fatalf("%d orders: %v", len(orders), err)
		}
		for _, o := range orders {
			erased := o.ID == lost.gone[0].ID.String() || slices.Contains([]string{"key-1", "key-2", "key-3"}, o.Key)
			if o.State == lostInRestore || erased != (o.User == "") {
				t.Errorf("stored %+v", o)
			}
		}
	})
}
