package transport

import (
	"fmt"
	"math/rand/v2"
	"net"
	"net/netip"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

type inertHolder struct{}

func (inertHolder) interrupt() {}

// arrive returns the slot of a new connection, or nil if it is rejected.
func arrive(e *evictor, from string, proxies ...netip.Prefix) *slot {
	s := &slot{holder: inertHolder{}}
	if !e.admitConn(s, sourceOf(&net.TCPAddr{IP: net.ParseIP(from)}, proxies)) {
		return nil
	}
	return s
}

func TestEvictorKeepsItsInvariants(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		draw := rand.New(rand.NewPCG(1, 2))
		e := &evictor{limit: 40}
		var conns, slots []*slot
		evictions := map[bool]int{} // by trust
		for range 10_000 {
			<-time.After(20 * time.Millisecond)
			var s *slot
			if len(slots) > 0 {
				s = slots[draw.IntN(len(slots))]
			}
			busy := slices.DeleteFunc(slices.Clone(slots), func(s *slot) bool { return s.party == nil || s.state != notWaiting })
			switch action := draw.IntN(8); {
			case action < 2 || s == nil:
				if c := arrive(e, fmt.Sprint("192.0.2.", draw.IntN(2))); c != nil {
					conns, slots = append(conns, c), append(slots, c)
				}
			case action == 2:
				if stream := (&slot{holder: inertHolder{}}); e.admitStream(stream, conns[len(conns)-1]) {
					slots = append(slots, stream)
				}
			case action == 3:
				e.await(s, awaitFirstRequest+waitState(draw.IntN(3)))
			case action == 4:
				e.await(s, awaitNextRequest)
			case action == 5:
				e.trust(s, fmt.Sprint("key", draw.IntN(2)))
			case action == 6 && draw.IntN(4) == 0:
				e.resume(s)
			case action == 7:
				e.release(s)
			}
			if slices.ContainsFunc(busy, func(s *slot) bool { return s.evicted }) {
				t.Fatal("a busy trusted slot was evicted")
			}
			for _, s := range slots {
				if s.evicted {
					evictions[s.trusted.Load()]++
					e.release(s)
				}
			}
			slots = slices.DeleteFunc(slots, func(s *slot) bool { return s.released })
			if e.open != len(slots) || e.open != e.trusted+e.anonymous.Len()+e.anonymousStreams || e.open > e.limit*3/2 {
				t.Fatalf("%d slots; open %d, trusted %d, anonymous %d and %d", len(slots), e.open, e.trusted, e.anonymous.Len(), e.anonymousStreams)
			}
		}
		for _, s := range slots {
			e.release(s)
		}
		if evictions[true] < 20 || evictions[false] < 20 || e.evicting+len(e.parties)+len(e.sources) != 0 {
			t.Errorf("%v evictions; %d pending, parties %v, sources %v", evictions, e.evicting, e.parties, e.sources)
		}
	})
}

func TestTrustedProxyIsNotTakenForAFlood(t *testing.T) {
	for network, wantEvicted := range map[string]bool{"192.0.2.0/24": false, "203.0.113.0/24": true} {
		synctest.Test(t, func(t *testing.T) {
			e, trusted := &evictor{limit: 40}, netip.MustParsePrefix(network)
			var viaProxy []*slot
			for range e.limit {
				viaProxy = append(viaProxy, arrive(e, "192.0.2.1", trusted))
			}
			arrive(e, "198.51.100.1", trusted)
			if viaProxy[0].evicted != wantEvicted {
				t.Errorf("trusting %s: evicted %t", network, viaProxy[0].evicted)
			}
			for _, s := range viaProxy[1:] {
				e.release(s)
			}
			if !wantEvicted && e.sources[proxySource].conns.Len() != 1 {
				t.Errorf("sources %v", e.sources)
			}
		})
	}
}

// However fast a flood is, a client at another address has time for its TLS handshake and request.
func TestFloodEvictsOnlyItsOwnConnections(t *testing.T) {
	for name, from := range map[string]func(int) string{
		"one address":      func(int) string { return "192.0.2.1" },
		"four addresses":   func(i int) string { return fmt.Sprint("192.0.2.", i%4) },
		"one IPv6 network": func(i int) string { return fmt.Sprintf("2001:db8::%x", i) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				e := &evictor{limit: 256}
				var flood []*slot
				var operator *slot
				for i := range 5000 {
					if s := arrive(e, from(i)); s != nil {
						flood = append(flood, s)
					}
					if i == 2*e.limit {
						operator = arrive(e, "198.51.100.1")
					}
					for _, s := range flood {
						if s.evicted {
							e.release(s)
						}
					}
					flood = slices.DeleteFunc(flood, func(s *slot) bool { return s.released })
					<-time.After(gracePerSlot / 2)
				}
				if operator == nil || !e.trust(operator, "ops") {
					t.Error("the operator was rejected or evicted")
				}
			})
		})
	}
}

func TestEvictionsAreBounded(t *testing.T) {
	e := &evictor{limit: 2 * maxEvictions}
	first := arrive(e, "192.0.2.1")
	for range e.limit - 1 {
		arrive(e, "192.0.2.1")
	}
	n := 0
	for e.evictAny() {
		n++
	}
	if n != maxEvictions {
		t.Errorf("%d evictions at once", n)
	}
	e.release(first)
	if !e.evictAny() {
		t.Error("no eviction after an evicted connection closed")
	}
}

// A handler that outlives its connection must not leave it in the evictor.
func TestClosedConnectionIsForgotten(t *testing.T) {
	e := &evictor{limit: 1}
	s := arrive(e, "192.0.2.1")
	e.release(s)
	if e.trust(s, "shop") || e.await(s, awaitNextRequest) || e.trusted != 0 || e.evictAny() {
		t.Errorf("%d trusted", e.trusted)
	}
}
