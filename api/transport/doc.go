// Package transport turns the connections of one listener into calls of an http.Handler, and keeps
// any one client from using up those connections. Routes, API keys and orders belong to package
// api, which runs one Server for each of its listeners.
//
// # The life of a connection
//
// Start reading at Server.Serve, and then follow these steps:
//
//  1. boundedListener accepts the connection and requests a slot from the evictor. A slot is one
//     unit of Config.MaxConns. If none is free, the evictor takes one from an anonymous, idle or
//     slow client. If that fails too, the new client gets 503.
//  2. boundedConn completes the TLS handshake, and limits the duration of each write.
//  3. Package http1 reads the requests and calls the handler. If the first bytes are the HTTP/2
//     preface, it passes the connection to http2Server. There, each concurrent stream beyond the
//     first needs its own slot, and floodGuard bounds the streams that get none.
//  4. The handler authorizes a request and calls Conn.Trust. The slot then stops being anonymous,
//     and counts towards the share of the caller's key name, its party.
//
// # What a handler must do
//
// Only the handler can distinguish a shop from a stranger, and a complete body from a slow one. It
// reports both before it executes an order:
//
//	conn := transport.ConnOf(r)
//	if !conn.Trust(r, keyName) {
//		// Respond with 503, and execute nothing.
//	}
//	// Set a read deadline, and read the body.
//	conn.BodyReceived()
//	// Execute the order, and respond.
//
// # Invariants
//
//   - A trusted slot is evicted only while it waits for input, so an eviction never loses the
//     response to an executed order.
//   - A Server uses at most Config.MaxConns + SpareFiles file descriptors.
//   - Handshakes, request heads, writes and idle connections have timeouts.
//
// ADR 54 gives the reasons for two HTTP servers, and ADR 64 those for the shares.
package transport
