// This file divides the bounds on requests in flight among callers. Like the limits in
// admission_memory.go, it affects only admission (R1).

package ledger

import "holdfast/internal/share"

// Party is the owner of a request in flight: a key name, Readers or Unlimited.
type Party string

const (
	// Unlimited may fill a bound alone. It is the only caller of a node without API keys, or a
	// class that has a reserve beyond the bound.
	Unlimited Party = ""
	// Readers owns the queries that name no caller, such as reads of SKUs. No key has this name.
	Readers Party = "(readers)"
)

// PartyOf returns the party whose share a request uses.
func PartyOf(r Request) Party {
	if c, ok := r.(*Place); ok {
		return Party(c.Caller)
	}
	name, _ := CallerOf(r)
	_, isCommand := r.(Command)
	switch class := TraitsOf(r).Class; {
	case class == Operator || class == WaitingRoom || class == Completion:
		return Unlimited
	case name == "" && !isCommand:
		return Readers
	}
	return Party(name)
}

// Room returns how many of a bound's free units the party may take; see share.Room.
func (p Party) Room(held, free int64) int64 { return share.Room(string(p), held, free) }

// BoundShadowPending and BoundShadowMemory are Detail.Bound of a shadow request that was shed.
const (
	BoundShadowPending = "shadow_pending"
	BoundShadowMemory  = "shadow_memory"
)

// ShedFirst reports whether a request is refused long before real requests are. That applies to
// all shadow requests except a deletion and the last steps of a cart (R34), which free memory.
func ShedFirst(r Request) bool {
	return IsShadowRequest(r) && r.Kind() != KindDelete && TraitsOf(r).Class != Completion
}

// ShadowLimit returns the total, of all parties, up to which ShedFirst requests may fill a bound.
func ShadowLimit[N int | int64](limit N) N { return max(1, limit/4) }
