// This file divides the bounds on requests in flight among callers. Like the limits in
// admission_memory.go, it affects only admission (R1).

package ledger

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

// Ceiling returns the total up to which the party may fill a bound, of which it holds a part.
//
// The first seven eighths are open to all, so that a single shop loses little. Of the last eighth,
// a party may hold only as much as is still free, as in ShareUsed.
func (p Party) Ceiling(held, total, limit int64) int64 {
	if p == Unlimited {
		return limit
	}
	return min(limit, max(limit-limit/8, total+(limit-total-held+1)/2))
}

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
