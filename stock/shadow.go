// This file has the shadow SKUs, on which a sale is rehearsed in production (ADR 104, R40). A shadow
// ledger sells by the ordinary rules. It differs from a real one in three ways:
//
//   - Its name has a prefix, and its number comes from a separate range. So neither a name nor an
//     order ID can reach a ledger of the other kind.
//   - It creates no events and no rows for storage.
//   - It is temporary, and its deletion drops all its orders at once.

package stock

import "cmp"

const (
	// shadowPrefix is a control character, which CheckSKU rejects in the names from clients. It
	// sorts shadow names before all real names.
	shadowPrefix = "\x01"
	// MaxLedgerNameBytes bounds a SKU's name including the prefix of a shadow SKU.
	MaxLedgerNameBytes = MaxNameBytes + 1
	// ShadowBit is set in the numbers of shadow SKUs, and therefore in their order IDs.
	ShadowBit uint32 = 1 << 31

	// MinShadowTTLMS and MaxShadowTTLMS bound Spec.ShadowTTLMS, unless it is 0.
	MinShadowTTLMS, MaxShadowTTLMS = 1000, 86_400_000
	// DefaultShadowTTLMS is one hour.
	DefaultShadowTTLMS = 3_600_000
)

// ShadowName returns the internal name of the shadow SKU that clients call name.
func ShadowName(name string) string { return shadowPrefix + name }

// IsShadow reports whether an internal name is that of a shadow SKU.
func IsShadow(name string) bool { return name != "" && name[0] == shadowPrefix[0] }

// PublicName returns the name that clients use for a real or a shadow SKU.
func PublicName(name string) string {
	if IsShadow(name) {
		return name[len(shadowPrefix):]
	}
	return name
}

func isShadowNumber(number uint32) bool { return number&ShadowBit != 0 }

// Shadow reports whether the ID belongs to a shadow SKU.
func (id OrderID) Shadow() bool { return isShadowNumber(id.SKU) }

// Shadow reports whether the target is a shadow SKU or one of its orders.
func (t Target) Shadow() bool { return IsShadow(t.SKU) || t.Order.Shadow() }

// Shadow reports whether the ledger belongs to a shadow SKU.
func (l *Ledger) Shadow() bool { return isShadowNumber(l.number) }

// IsShadowRequest reports whether a request concerns only shadow SKUs.
func IsShadowRequest(r Request) bool {
	if q, ok := r.(*FindRefunds); ok {
		return q.Shadow
	}
	return r.Target().Shadow()
}

// checkKind refuses settings that do not fit the SKU's kind. It is not part of Spec.Check, because
// clients call that with public names.
func (s *Spec) checkKind() Outcome {
	if s.ShadowTTLMS != 0 && !IsShadow(s.SKU) {
		return refuseShadowTTL()
	}
	for _, pool := range s.Pools.Names() {
		if IsShadow(pool) != IsShadow(s.SKU) {
			return invalid("pools", "must not mix real and shadow SKUs")
		}
	}
	return Outcome{}
}

func refuseShadowTTL() Outcome {
	return invalid("shadow_ttl_ms", "is only for shadow SKUs; omit it, or use a shadow key")
}

// shadowTTL returns ShadowTTLMS or its default.
func (s *Spec) shadowTTL() int64 {
	if !IsShadow(s.SKU) {
		return s.ShadowTTLMS
	}
	return cmp.Or(s.ShadowTTLMS, DefaultShadowTTLMS)
}
