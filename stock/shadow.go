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
	MinShadowTTLMS = 1000
	MaxShadowTTLMS = 86_400_000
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

// IsShadowNumber reports whether a SKU number is that of a shadow SKU.
func IsShadowNumber(number uint32) bool { return number&ShadowBit != 0 }

// Shadow reports whether the ID belongs to a shadow SKU.
func (id OrderID) Shadow() bool { return IsShadowNumber(id.SKU) }

// ShadowTTL returns ShadowTTLMS or its default.
func (s *Spec) ShadowTTL() int64 {
	if !IsShadow(s.SKU) {
		return s.ShadowTTLMS
	}
	return cmp.Or(s.ShadowTTLMS, DefaultShadowTTLMS)
}

// SKUName allows one more byte only for the prefix of a shadow SKU.
func (c *Codec) SKUName(name *string) {
	c.Text(name, MaxLedgerNameBytes)
	c.Check(len(*name) <= MaxNameBytes || IsShadow(*name), "SKU too long")
}
