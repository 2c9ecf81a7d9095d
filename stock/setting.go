// This file validates, patches, compares, encodes and hashes a Spec by walking over the table of
// settings in spec.go.

package stock

import (
	"fmt"
	"math"
	"strings"

	"holdfast/stock/internal/statehash"
)

// SKUSetting is a row of the table of a SKU's settings.
//
// The Go type of its field selects its form in the log, in JSON, in SQL and on the command line:
// int64, int32, bool, string, Time, Mode, Allocation, Waves or AutoFreeze. Each of those
// places has one switch over these types.
type SKUSetting struct {
	// Name is the member in JSON and the column in SQL. The name of a duration ends in _ms.
	Name string
	// Group is the heading under which the command line's help and the console list the setting.
	Group string
	// Label names the setting in the console. Without it, the console uses the words of Name.
	Label string
	// Help describes the setting in the help of its flag, in the console and in the reference.
	Help string
	// Min and Max bound an integer. Max is 0 for other types.
	Min, Max int64
	// Default is the value if a creation omits the setting. It has the field's type, or is nil for
	// the zero value.
	Default any
	// Column copies the setting to the SQL table skus.
	Column bool
	// ShadowOnly is set if real SKUs lack the setting. Its zero means absent, and is not shown.
	ShadowOnly bool

	field settingField
	// check returns why the setting is invalid, or "". It is optional, and covers what a range
	// cannot express, such as a comparison with another setting. Combinations are in exclusion.go.
	check func(*Spec) string
	// checksPatch means that check also works on a patch alone, with absent settings as zero. The
	// API can then refuse such a patch without a log entry.
	checksPatch bool
}

// SKUSettings returns the table of settings. Do not change it.
func SKUSettings() []*SKUSetting { return skuSettings }

// In returns a pointer to the setting's field in spec, such as an *int64.
func (s *SKUSetting) In(spec *Spec) any { return s.field.in(spec) }

// InPatch returns a pointer to the setting's field in p, such as an **int64.
func (s *SKUSetting) InPatch(p *Patch) any { return s.field.inPatch(p) }

// Mutable reports whether a Patch can change the setting of an existing SKU.
func (s *SKUSetting) Mutable() bool { return s.field.mutable() }

// AbsentFrom reports whether spec lacks the setting, so that no output shows it.
func (s *SKUSetting) AbsentFrom(spec *Spec) bool { return s.ShadowOnly && s.field.isZero(spec) }

// IsDuration reports whether the setting is a number of milliseconds.
func (s *SKUSetting) IsDuration() bool { return strings.HasSuffix(s.Name, "_ms") }

// Flag returns the name of the setting's command-line flag. The flag of a duration takes a unit, so
// hold_ttl_ms becomes hold-ttl.
func (s *SKUSetting) Flag() string {
	if s.Name == "waves" { // The flag is repeated for each wave.
		return "wave"
	}
	return strings.ReplaceAll(strings.TrimSuffix(s.Name, "_ms"), "_", "-")
}

// settingField is a typedField of any type. It lets one table hold settings of different types
// without reflection, which would slow down the snapshots of shards with many SKUs.
type settingField interface {
	in(*Spec) any
	inPatch(*Patch) any
	mutable() bool
	set(s *Spec, value any)
	isZero(*Spec) bool
	equal(a, b *Spec) bool
	// patchValue returns the pointer that the patch has for the setting, or nil.
	patchValue(*Patch) any
	// addToPatch gives the patch a zero value for the setting, and returns the pointer to it.
	addToPatch(*Patch) any
	apply(*Patch, *Spec)
}

// typedField locates a setting in a Spec and in a Patch.
type typedField[T comparable] struct {
	spec  func(*Spec) *T
	patch func(*Patch) **T
	fixed bool
}

func mutable[T comparable](spec func(*Spec) *T, patch func(*Patch) **T) settingField {
	return &typedField[T]{spec, patch, false}
}

func immutable[T comparable](spec func(*Spec) *T, patch func(*Patch) **T) settingField {
	return &typedField[T]{spec, patch, true}
}

func (f *typedField[T]) in(s *Spec) any         { return f.spec(s) }
func (f *typedField[T]) inPatch(p *Patch) any   { return f.patch(p) }
func (f *typedField[T]) mutable() bool          { return !f.fixed }
func (f *typedField[T]) set(s *Spec, value any) { *f.spec(s) = value.(T) }
func (f *typedField[T]) equal(a, b *Spec) bool  { return *f.spec(a) == *f.spec(b) }

func (f *typedField[T]) isZero(s *Spec) bool {
	var zero T
	return *f.spec(s) == zero
}

func (f *typedField[T]) patchValue(p *Patch) any {
	if *f.patch(p) == nil {
		return nil
	}
	return *f.patch(p)
}

func (f *typedField[T]) addToPatch(p *Patch) any {
	value := new(T)
	*f.patch(p) = value
	return value
}

func (f *typedField[T]) apply(p *Patch, s *Spec) {
	if value, ok := f.patchValue(p).(*T); ok {
		*f.spec(s) = *value
	}
}

// settingNumber returns the value behind a result of SKUSetting.In, for its range and its hash.
func settingNumber(field any) int64 {
	switch v := field.(type) {
	case *int64:
		return *v
	case *int32:
		return int64(*v)
	case *bool:
		return int64(bit(*v))
	case *Time:
		return int64(*v)
	case *Mode:
		return int64(*v)
	case *Allocation:
		return int64(*v)
	}
	panic(fmt.Sprintf("stock: a setting has the unsupported type %T", field))
}

// setting encodes or decodes the value behind a result of SKUSetting.In.
func (c *Codec) setting(field any) {
	switch v := field.(type) {
	case *int64:
		c.Int(v)
	case *int32:
		c.Int32(v)
	case *bool:
		c.Bool(v)
	case *Time:
		c.Time(v)
	case *Mode:
		Uint(c, v, math.MaxUint8)
	case *Allocation:
		Uint(c, v, math.MaxUint8)
	case *string:
		c.Text(v, MaxPublicValueBytes)
	case *Waves:
		c.Text((*string)(v), maxWavesBytes)
	case *AutoFreeze:
		c.autoFreeze(v)
	default:
		panic(fmt.Sprintf("stock: a setting has the unsupported type %T", field))
	}
}

// DefaultSpec returns the spec of a SKU without stock whose settings all have their defaults.
func DefaultSpec(name string) Spec {
	spec := Spec{SKU: name}
	for _, setting := range skuSettings {
		if setting.Default != nil {
			setting.field.set(&spec, setting.Default)
		}
	}
	return spec
}

// Check returns the first invalid field and the reason, or two empty strings.
func (s *Spec) Check() (field, reason string) {
	if reason := CheckSKU(PublicName(s.SKU)); reason != "" {
		return "sku", reason
	}
	if s.Stock < 0 || s.Stock > MaxStock {
		return "stock", "must be 0 to 9007199254740991"
	}
	features := s.Features()
	conflict := features.Conflict(features)
	for _, setting := range skuSettings {
		if conflict != nil && conflict.Field == setting.Name {
			return conflict.Field, conflict.Reason
		}
		if reason := setting.invalidIn(s); reason != "" {
			return setting.Name, reason
		}
	}
	return "", ""
}

// invalidIn returns why the setting is invalid in spec, or "". The row's own check comes first,
// because its reason is more specific than the range.
func (s *SKUSetting) invalidIn(spec *Spec) string {
	if s.check != nil {
		if reason := s.check(spec); reason != "" {
			return reason
		}
	}
	if s.Max == 0 || s.AbsentFrom(spec) {
		return ""
	}
	if n := settingNumber(s.In(spec)); n < s.Min || n > s.Max {
		return fmt.Sprintf("must be %d to %d", s.Min, s.Max)
	}
	return ""
}

// Check runs the checks that need no stored setting, and returns its result like Spec.Check. The
// ledger checks the whole spec again after it has applied the patch.
func (p *Patch) Check() (field, reason string) {
	alone := p.ApplyTo(Spec{})
	for _, setting := range skuSettings {
		if !setting.checksPatch {
			continue
		}
		if reason := setting.check(&alone); reason != "" {
			return setting.Name, reason
		}
	}
	return "", ""
}

// ApplyTo returns s with all settings of the patch, including the immutable ones.
func (p *Patch) ApplyTo(s Spec) Spec {
	for _, setting := range skuSettings {
		setting.field.apply(p, &s)
	}
	return s
}

// Update applies the mutable settings to the spec of an existing SKU. It also returns the names of
// the other settings that the patch would change.
func (p *Patch) Update(s Spec) (next Spec, fixed []string) {
	wanted := p.ApplyTo(s)
	next = s
	if wanted.ShadowTTL() == s.ShadowTTL() { // The patch may spell out the default.
		wanted.ShadowTTLMS = s.ShadowTTLMS
	}
	for _, setting := range skuSettings {
		switch {
		case setting.Mutable():
			setting.field.apply(p, &next)
		case !setting.field.equal(&s, &wanted):
			fixed = append(fixed, setting.Name)
		}
	}
	return next, fixed
}

// SpecDifferences returns the API names of the fields that differ, or nil. A setting is equal if
// its stored values are, or the values that clients see.
func SpecDifferences(a, b *Spec) (names []string) {
	if a.Stock != b.Stock {
		names = append(names, "stock")
	}
	effectiveA := a.Effective()
	effectiveB := b.Effective()
	for _, setting := range skuSettings {
		if !setting.field.equal(a, b) && !setting.field.equal(&effectiveA, &effectiveB) {
			names = append(names, setting.Name)
		}
	}
	return names
}

// usedRows returns the number of rows up to the last setting that is not zero. Only these rows are
// encoded and hashed. So a new row changes neither bytes nor hash of a SKU that does not use it,
// and nodes of two releases agree about that SKU (R1).
func (s *Spec) usedRows() int {
	n := len(skuSettings)
	for n > 0 && skuSettings[n-1].field.isZero(s) {
		n--
	}
	return n
}

// usedRows is Spec.usedRows for the settings that a patch has.
func (p *Patch) usedRows() int {
	n := len(skuSettings)
	for n > 0 && skuSettings[n-1].field.patchValue(p) == nil {
		n--
	}
	return n
}

// Spec encodes or decodes [name, stock, [setting, ...]]. A decoder needs a zero Spec.
func (c *Codec) Spec(s *Spec) {
	c.Array(3)
	c.SKUName(&s.SKU)
	c.Int(&s.Stock)
	n := c.Len(s.usedRows(), len(skuSettings))
	for _, setting := range skuSettings[:n] {
		c.setting(setting.In(s))
	}
	c.Check(n == 0 || !skuSettings[n-1].field.isZero(s), "settings end with a zero")
}

// Patch encodes or decodes [setting or nil, ...]. A decoder needs a zero Patch.
func (c *Codec) Patch(p *Patch) {
	n := c.Len(p.usedRows(), len(skuSettings))
	for _, setting := range skuSettings[:n] {
		value := setting.field.patchValue(p)
		switch {
		case c.Nil(value == nil):
		case !c.decoding:
			c.setting(value)
		default:
			c.setting(setting.field.addToPatch(p))
		}
	}
	c.Check(n == p.usedRows(), "patch ends with a nil")
}

func (c *Codec) sku(s *SKU) {
	c.Array(19)
	c.Spec(&s.Spec)
	Uint(c, &s.Number, math.MaxUint32)
	c.Int(&s.Available)
	c.Int(&s.Held)
	c.Int(&s.Sold)
	c.Int(&s.SoldTotal)
	c.Int(&s.ReturnedTotal)
	c.Int(&s.Shortfall)
	c.Time(&s.CountedAt)
	c.Bool(&s.Frozen)
	c.Bool(&s.Recovering)
	c.Bool(&s.Broken)
	Uint(c, &s.Version, math.MaxUint64)
	c.Time(&s.CreatedAt)
	c.Time(&s.DeletedAt)
	c.Int(&s.Entries)
	c.Hash(&s.Commitment)
	c.Time(&s.DrawsAt)
	c.Int(&s.Variants)
}

// AddToHash mixes the spec into a state hash.
func (s *Spec) AddToHash(d *statehash.Digest) { s.addToHash(d, s.Stock) }

func (s *Spec) addToHash(d *statehash.Digest, units int64) {
	n := s.usedRows()
	d.Texts(s.SKU)
	d.Ints(units, int64(n))
	for _, setting := range skuSettings[:n] {
		switch v := setting.In(s).(type) {
		case *string:
			d.Texts(*v)
		case *Waves:
			d.Texts(string(*v))
		case *AutoFreeze:
			d.Ints(int64(v.MinOrders), int64(v.MaxAbandonedPercent), int64(v.MaxUnitsPerMinute))
		default:
			d.Ints(settingNumber(v))
		}
	}
}

// SpecsHash returns the hash of a ledger's spec, with units as its stock, and of the spec that the
// ledger was created with.
func SpecsHash(spec *Spec, units int64, creation *Spec) statehash.Digest {
	var d statehash.Digest
	spec.addToHash(&d, units)
	current := *spec
	current.Stock = units
	if *creation != current {
		creation.AddToHash(&d)
	}
	return d
}

// MarshalMsgpack makes the msgpack library use the Codec, so that the value has the same encoding
// inside a struct that the library encodes, such as the head of a ledger. It does not report a
// value beyond its limit; the decoder rejects that.
func (s Spec) MarshalMsgpack() ([]byte, error)  { return Encode((*Codec).Spec, &s), nil }
func (s SKU) MarshalMsgpack() ([]byte, error)   { return Encode((*Codec).sku, &s), nil }
func (p Patch) MarshalMsgpack() ([]byte, error) { return Encode((*Codec).Patch, &p), nil }

// UnmarshalMsgpack is the inverse of MarshalMsgpack.
func (s *Spec) UnmarshalMsgpack(b []byte) error  { return Decode((*Codec).Spec, b, s) }
func (s *SKU) UnmarshalMsgpack(b []byte) error   { return Decode((*Codec).sku, b, s) }
func (p *Patch) UnmarshalMsgpack(b []byte) error { return Decode((*Codec).Patch, b, p) }
