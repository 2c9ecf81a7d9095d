package meta

import (
	"cmp"

	"holdfast/stock"
)

// minRotationIntervalMS makes a rotation safe to repeat after an unknown outcome. A second rotation
// would retire the key that signed the tickets of the waiting users.
const minRotationIntervalMS = 600_000

// TicketKey is a secret with which every node signs and verifies queue tickets.
type TicketKey [32]byte

// String keeps the key out of logs and errors.
func (TicketKey) String() string { return "[secret]" }

// TicketKeys are the secrets of the waiting room. The keys are equal until the first
// rotation, and after a revocation.
type TicketKeys struct {
	// Draw determines the positions in a cohort. A rotation keeps it, because every user of an open
	// cohort could otherwise draw again.
	Draw TicketKey
	// Current signs tickets. Tickets that Previous signed are valid too.
	Previous, Current TicketKey
	// RotatedAt is the log time of the last rotation or revocation, or 0.
	RotatedAt stock.Time
}

// Rotation is the response to a rotation of the ticket key.
type Rotation struct {
	RotatedAt Timestamp `json:"rotated_at"`
	// Revoked is set if tickets from before RotatedAt are invalid.
	Revoked bool `json:"revoked"`
}

// LastRotation describes the last rotation without its secrets.
func (k TicketKeys) LastRotation() Rotation {
	return Rotation{Timestamp{k.RotatedAt.Std()}, k.Previous == k.Current}
}

// CreateTicketKey stores the ticket key unless the cluster has one. It never replaces a key,
// because queue positions, which decide who may order, depend on it (R29).
type CreateTicketKey struct {
	Header
	TicketKey TicketKey
}

func (c *CreateTicketKey) apply(t *Table, _ stock.Time) Outcome {
	if c.TicketKey == (TicketKey{}) {
		return invalid("ticket_key", "must not be zero")
	}
	created := TicketKeys{Draw: c.TicketKey, Previous: c.TicketKey, Current: c.TicketKey}
	return assign(&t.TicketKeys, cmp.Or(t.TicketKeys, created))
}

// RotateTicketKey replaces the key that signs tickets.
type RotateTicketKey struct {
	Header
	TicketKey TicketKey
	// Revoke replaces all keys, so that every ticket becomes invalid.
	Revoke bool
}

func (c *RotateTicketKey) apply(t *Table, now stock.Time) Outcome {
	switch old := t.TicketKeys; {
	case c.TicketKey == TicketKey{}:
		return invalid("ticket_key", "must not be zero")
	case c.Revoke || old == TicketKeys{}:
		return assign(&t.TicketKeys, TicketKeys{c.TicketKey, c.TicketKey, c.TicketKey, now})
	case old.RotatedAt != 0 && now < old.RotatedAt.Add(minRotationIntervalMS):
		return Outcome{Code: OK, Replayed: true}
	default:
		return assign(&t.TicketKeys, TicketKeys{old.Draw, old.Current, c.TicketKey, now})
	}
}

// WithoutSecrets returns a copy of the state for a backup. A restored cluster creates its own keys.
func (s *State) WithoutSecrets() *State {
	table := s.table.clone()
	table.TicketKeys = TicketKeys{}
	return &State{now: s.now, table: table}
}
