package stock

import "math"

const (
	// MaxVariants bounds the variants of a SKU.
	MaxVariants = 100_000
	// MaxNewVariants bounds the variants in one command, so that every apply is short.
	MaxNewVariants = 1000
	// MaxVariantBytes exceeds the size of a Variant in a page, in memory and between nodes.
	MaxVariantBytes = 512
)

// VariantSpec describes a new variant, such as a size or a seat. Group is optional. The variants
// and groups of a SKU share one name space.
type VariantSpec struct {
	Name, Group string
	Stock       int64
}

// Check returns the first invalid field and the reason, or two empty strings.
func (v *VariantSpec) Check() (field, reason string) {
	if reason := CheckSKU(v.Name); reason != "" {
		return "variant", reason
	}
	if reason := CheckSKU(v.Group); reason != "" && v.Group != "" {
		return "group", reason
	}
	if v.Stock < 0 || v.Stock > MaxStock {
		return "stock", "must be 0 to 9007199254740991"
	}
	return "", ""
}

// The values of Detail.Reason for a variant that conflicts with others.
const (
	ReasonNamesGroup   = "is the name of a group; variants and groups need different names"
	ReasonNamesVariant = "is the name of a variant; variants and groups need different names"
	ReasonStockSum     = "takes the stock of all variants above 9007199254740991"
)

// CheckVariants returns the position, the field and the reason of the first problem in the variants
// of one request. The field is empty if there is none.
func CheckVariants(list []VariantSpec) (i int, field, reason string) {
	variants := make(map[string]bool, len(list))
	groups := make(map[string]bool)
	var sum int64
	for i, v := range list {
		switch field, reason := v.Check(); {
		case field != "":
			return i, field, reason
		case variants[v.Name]:
			return i, "variant", "occurs twice; send each variant once"
		case groups[v.Name]:
			return i, "variant", ReasonNamesGroup
		case variants[v.Group], v.Group == v.Name:
			return i, "group", ReasonNamesVariant
		case v.Stock > MaxStock-sum:
			return i, "stock", ReasonStockSum
		}
		variants[v.Name] = true
		groups[v.Group] = true
		sum += v.Stock
	}
	return 0, "", ""
}

// Variant is a variant as operators and storage see it. [SKU] describes the counters.
// Invariant: Stock == Available + Held + Sold.
type Variant struct {
	// SKU and Number identify the variant's SKU.
	SKU         string
	Number      uint32
	Name, Group string

	Stock, Available, Held, Sold        int64
	SoldTotal, ReturnedTotal, Shortfall int64
	// CountedAt can rise without a new Version.
	CountedAt Time
	// Version is the log index of the last change.
	Version uint64
}

// Variant encodes or decodes a variant with its counters.
func (c *Codec) Variant(v *Variant) {
	c.Array(13)
	c.SKUName(&v.SKU)
	Uint(c, &v.Number, math.MaxUint32)
	c.Text(&v.Name, MaxNameBytes)
	c.Text(&v.Group, MaxNameBytes)
	c.Int(&v.Stock)
	c.Int(&v.Available)
	c.Int(&v.Held)
	c.Int(&v.Sold)
	c.Int(&v.SoldTotal)
	c.Int(&v.ReturnedTotal)
	c.Int(&v.Shortfall)
	c.Time(&v.CountedAt)
	Uint(c, &v.Version, math.MaxUint64)
}

// VariantAvailability has the available units of a SKU's variants, in the order of their creation.
// It is zero for a plain SKU. Invariant: len(Names) == len(Available).
type VariantAvailability struct {
	// Number is that of the SKU.
	Number uint32
	// Names is shared, and must not be modified.
	Names     []string
	Available []int64
}
