// Package waitingroom holds what one node needs to issue queue tickets and to answer polls. Package
// api has the HTTP handlers; start reading at its request.join.
//
// A join passes four steps. VerifyIdentity names the user, Window limits the user's rate, Queues
// supplies the open cohort, and Signer signs the ticket. A challenge may precede the last step.
// StatusOf answers a poll. page.go serves the pages and the module for browsers.
//
// Invariants:
//
//   - No node stores a list of users. Tickets and challenges are signed with the cluster's ticket
//     key, so every node can verify them.
//   - A signature covers its purpose, the SKU, the queue id and the user.
//   - A node issues tickets only for a cohort that the leader confirmed within MaxJoinAge.
//   - Memory does not grow with the number of users.
package waitingroom

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"hash"
	"math"
	"slices"
	"sync"

	"holdfast/stock"
)

// A ticket is the base64url encoding of these bytes. The signature also covers the SKU.
//
//	signature (16) | queue id (8) | cohort (4) | draw (8) | user (1 to 255)
const (
	signatureBytes = 16
	positionBytes  = 8 + 4 + 8
	maxTicketBytes = signatureBytes + positionBytes + stock.MaxUserBytes
)

// encoding is strict, so that a changed bit in the last character is detected too.
var encoding = base64.RawURLEncoding.Strict()

// Signer signs and verifies tickets and challenges. It is safe for concurrent use.
type Signer struct {
	key, drawKey                   []byte
	tickets, challenges, solutions sync.Pool // of *mac
	pngBuffers                     pngBuffers
	// previous verifies the tickets from before the last rotation. It may be nil.
	previous *Signer
}

// mac is an HMAC with its buffers. Every order with a ticket needs one, so they are reused.
type mac struct {
	hash.Hash
	message []byte
	token   [maxTicketBytes]byte
	sum     [sha256.Size]byte
}

// NewSigner returns a signer for the cluster's ticket key.
func NewSigner(key []byte) *Signer {
	s := &Signer{key: slices.Clone(key), drawKey: slices.Clone(key)}
	s.tickets.New = newMACs(key, "ticket")
	s.challenges.New = newMACs(key, "challenge")
	s.solutions.New = newMACs(key, "solution")
	return s
}

// Rotate returns a signer that signs with key. It has the same draws as s, and also accepts the
// tickets that s has signed.
func (s *Signer) Rotate(key []byte) *Signer {
	if hmac.Equal(key, s.key) {
		return s
	}
	next := NewSigner(key)
	next.drawKey = s.drawKey
	next.previous = NewSigner(s.key)
	return next
}

// newMACs derives a key for each purpose, so that no signature is valid for another purpose, and
// no draw reveals part of a signature.
func newMACs(key []byte, purpose string) func() any {
	derived := hmac.New(sha256.New, key)
	derived.Write([]byte(purpose))
	key = derived.Sum(nil)
	return func() any { return &mac{Hash: hmac.New(sha256.New, key)} }
}

// sign returns the signature of the texts and the payload. It is valid until the next call.
func (m *mac) sign(payload []byte, texts ...string) []byte {
	m.message = m.message[:0]
	for _, text := range texts {
		m.message = append(binary.AppendUvarint(m.message, uint64(len(text))), text...)
	}
	m.message = append(m.message, payload...)
	m.Reset()
	m.Write(m.message)
	return m.Sum(m.sum[:0])[:signatureBytes]
}

// decode returns the bytes of a token, or nil. They are valid until the next call.
func (m *mac) decode(text string) []byte {
	if len(text) > encoding.EncodedLen(len(m.token)) {
		return nil
	}
	m.message = append(m.message[:0], text...)
	n, err := encoding.Decode(m.token[:], m.message)
	if err != nil || encoding.EncodedLen(n) != len(text) { // Decode skips line ends.
		return nil
	}
	return m.token[:n]
}

// Draw returns a user's draw in a cohort. It is unpredictable without the key, and the same on
// every node and for every join.
func Draw(key []byte, sku string, queue uint64, cohort uint32, user string) uint64 {
	b := append(make([]byte, 0, stock.MaxNameBytes+stock.MaxUserBytes+32), "draw"...)
	b = append(binary.AppendUvarint(b, uint64(len(sku))), sku...)
	b = binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint64(b, queue), cohort)
	mac := hmac.New(sha256.New, key)
	mac.Write(append(b, user...))
	return binary.BigEndian.Uint64(mac.Sum(b[:0]))
}

// UserHash returns the value with which a user counts in the sketches of a queue. It is the draw in
// a cohort that never opens, so no ticket reveals it and no choice of names can bias a sketch.
func (s *Signer) UserHash(sku, user string, queue uint64) uint64 {
	return Draw(s.drawKey, sku, queue, math.MaxUint32, user)
}

// Issue returns the user's ticket for the open cohort of q. It is the same for every call.
func (s *Signer) Issue(sku, user string, q *stock.Queue) (stock.Ticket, string) {
	t := stock.Ticket{Queue: q.ID}
	t.Cohort = q.Open
	t.Draw = Draw(s.drawKey, sku, q.ID, q.Open, user)
	m := s.tickets.Get().(*mac)
	defer s.tickets.Put(m)
	b := binary.BigEndian.AppendUint64(m.token[:signatureBytes], t.Queue)
	b = binary.BigEndian.AppendUint32(b, t.Cohort)
	b = append(binary.BigEndian.AppendUint64(b, t.Draw), user...)
	copy(b, m.sign(b[signatureBytes:], sku))
	return t, encoding.EncodeToString(b)
}

// Verify returns the content of a ticket, if this cluster issued it for the SKU.
func (s *Signer) Verify(sku, ticket string) (t stock.Ticket, user string, ok bool) {
	t, user, ok = s.verifyOwn(sku, ticket)
	if !ok && s.previous != nil {
		return s.previous.verifyOwn(sku, ticket)
	}
	return t, user, ok
}

func (s *Signer) verifyOwn(sku, ticket string) (t stock.Ticket, user string, ok bool) {
	m := s.tickets.Get().(*mac)
	defer s.tickets.Put(m)
	b := m.decode(ticket)
	if len(b) <= signatureBytes+positionBytes || !hmac.Equal(b[:signatureBytes], m.sign(b[signatureBytes:], sku)) {
		return t, "", false
	}
	b = b[signatureBytes:]
	t.Queue = binary.BigEndian.Uint64(b)
	t.Cohort = binary.BigEndian.Uint32(b[8:])
	t.Draw = binary.BigEndian.Uint64(b[12:])
	return t, string(b[positionBytes:]), true
}
