package transport

import (
	"net/netip"
	"testing"
	"testing/synctest"
	"time"

	"holdfast/internal/share"
)

type passiveHolder struct{}

func (passiveHolder) interrupt() {}

func TestShadowConnectionsGiveWay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e := &evictor{limit: 100}
		takeAll := func(party string) (taken []*slot) {
			for {
				s := &slot{holder: passiveHolder{}}
				if !e.admitConn(s, netip.IPv6Loopback()) {
					return taken
				}
				if !e.trust(s, party) {
					e.release(s)
					return taken
				}
				taken = append(taken, s)
			}
		}
		shadow := takeAll(share.Shadow)
		shop := takeAll("shop")
		if len(shadow) != 25 || len(shop) != 60 {
			t.Fatalf("shadow keys have %d connections, and the shop %d", len(shadow), len(shop))
		}
		e.await(shop[0], awaitNextRequest)
		<-time.After(evictableAfter)
		if len(takeAll(share.Shadow)) != 0 {
			t.Error("a shadow key has evicted a real connection")
		}
		e.await(shadow[0], awaitNextRequest)
		<-time.After(evictableAfter)
		takeAll("shop")
		if !shadow[0].evicted {
			t.Error("an idle shadow connection keeps the shop out")
		}
	})
}
