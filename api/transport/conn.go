package transport

import (
	"context"
	"net"
	"net/http"
)

// Conn is a handler's view of the connection of its request. The zero value belongs to a request
// that did not arrive through a Server, and limits nothing.
type Conn struct{ conn *boundedConn }

// connKey is the context key of a request's connection.
type connKey struct{}

func withConn(ctx context.Context, c net.Conn) context.Context {
	return context.WithValue(ctx, connKey{}, c)
}

// ConnOf returns the connection on which r arrived.
func ConnOf(r *http.Request) Conn {
	conn, _ := r.Context().Value(connKey{}).(*boundedConn)
	return Conn{conn}
}

// Trust gives the slots of an authorized request to a party, unless a real party has them. It
// returns false if the party has used up its share of the listener, or if the request was evicted
// while it was anonymous. The request must then not execute. The party "" has no share to use up.
func (c Conn) Trust(r *http.Request, party string) bool {
	if c.conn == nil {
		return true
	}
	e := &c.conn.listener.evictor
	if !e.trust(&c.conn.slot, party) {
		return false
	}
	if body, ownsSlot := r.Body.(*streamBody); ownsSlot {
		return e.trust(&body.stream.slot, party)
	}
	return true
}

// BodyReceived protects a trusted connection from eviction until its request is answered.
func (c Conn) BodyReceived() {
	if c.conn != nil && c.conn.awaitsBody { // for HTTP/2, see streamBody
		c.conn.markBusy()
	}
}

// Recheck reports whether the connection may keep its trust. keyReloads counts the changes of the
// API keys. After each change, the party of a request, which identify returns, must once be the
// party of its connection. Otherwise the handler should close the connection with its response.
func (c Conn) Recheck(keyReloads int64, identify func() (party string)) bool {
	if c.conn == nil || c.conn.keyReloads.Load() == keyReloads {
		return true
	}
	party := c.conn.listener.evictor.partyOf(&c.conn.slot)
	if party != "" && identify() != party {
		return false
	}
	c.conn.keyReloads.Store(keyReloads)
	return true
}
