// This file has the setting pools. The ledger checks only what needs no other SKU. The entry node
// checks the pools themselves, because they may be on other shards.

package stock

import (
	"slices"
	"strings"
)

// Pools lists the SKUs that a SKU draws from. It is one string, so that a Spec is comparable.
type Pools string

// poolSeparator cannot occur in a name.
const poolSeparator = "\n"

// PoolsOf returns the list of the given valid SKU names.
func PoolsOf(names ...string) Pools { return Pools(strings.Join(names, poolSeparator)) }

// Names is the inverse of PoolsOf.
func (p Pools) Names() []string {
	if p == "" {
		return nil
	}
	return strings.Split(string(p), poolSeparator)
}

// SameAs compares two lists. It ignores the order of the names, which has no meaning.
func (p Pools) SameAs(other Pools) bool {
	return p == other || slices.Equal(slices.Sorted(slices.Values(p.Names())), slices.Sorted(slices.Values(other.Names())))
}

// maxPoolsBytes bounds the length of a valid list.
const maxPoolsBytes = MaxPools * (MaxLedgerNameBytes + len(poolSeparator))

// poolsField is the field of the setting pools.
type poolsField struct{ settingField }

func (poolsField) equal(a, b *Spec) bool { return a.Pools.SameAs(b.Pools) }

// CheckPools returns why names cannot be the pools of any SKU, or "".
func CheckPools(names []string) string {
	if len(names) > MaxPools {
		return "must have at most 4 names"
	}
	for i, name := range names {
		if reason := CheckSKU(name); reason != "" {
			return "has a name that is invalid: it " + reason
		}
		if slices.Contains(names[:i], name) {
			return "has a repeated name"
		}
	}
	return ""
}

func checkPools(s *Spec) string {
	names := s.Pools.Names()
	switch {
	case names == nil:
		return ""
	case slices.Contains(names, s.SKU):
		return "must not have the SKU itself"
	}
	if IsShadow(s.SKU) {
		for i, name := range names {
			names[i] = PublicName(name)
		}
	}
	return CheckPools(names)
}

// Renamed applies ShadowName or PublicName to each pool.
func (p Pools) Renamed(rename func(string) string) Pools {
	names := p.Names()
	for i, name := range names {
		names[i] = rename(name)
	}
	return PoolsOf(names...)
}
