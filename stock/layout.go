package stock

import (
	"fmt"
	"reflect"
	"slices"

	"github.com/vmihailenco/msgpack/v5"
)

// Layout encodes a struct that gained fields at a feature level, for the msgpack library. The
// fields with the tag "level" come last, and are omitted while all of them are zero. So a value
// that does not use them keeps the bytes that older nodes write and read (R1).
type Layout struct {
	fields [][]int // index paths, with embedded structs flattened
	old    int     // number of fields without the tag
}

// LayoutOf returns the layout of a struct type.
func LayoutOf[T any]() Layout {
	var old, added [][]int
	for _, f := range reflect.VisibleFields(reflect.TypeFor[T]()) {
		switch {
		case f.Anonymous:
		case f.Tag.Get("level") != "":
			added = append(added, f.Index)
		default:
			old = append(old, f.Index)
		}
	}
	return Layout{slices.Concat(old, added), len(old)}
}

// Encode writes a struct as an array.
func (l *Layout) Encode(e *msgpack.Encoder, value any) error {
	v, fields := reflect.ValueOf(value), l.fields
	if !slices.ContainsFunc(fields[l.old:], func(f []int) bool { return !v.FieldByIndex(f).IsZero() }) {
		fields = fields[:l.old]
	}
	err := e.EncodeArrayLen(len(fields))
	for i := 0; i < len(fields) && err == nil; i++ {
		// Most fields are integers, for which the library's lookup by type would be the main cost.
		switch f := v.FieldByIndex(fields[i]); {
		case f.CanInt():
			err = e.EncodeInt(f.Int())
		case f.CanUint():
			err = e.EncodeUint(f.Uint())
		default:
			err = e.EncodeValue(f)
		}
	}
	return err
}

// Decode reads the short or the long form into a pointer to a zero struct.
func (l *Layout) Decode(d *msgpack.Decoder, pointer any) error {
	n, err := d.DecodeArrayLen()
	if err == nil && n != l.old && n != len(l.fields) {
		err = fmt.Errorf("%d fields, want %d or %d", n, l.old, len(l.fields))
	}
	v := reflect.ValueOf(pointer).Elem()
	for i := 0; i < n && err == nil; i++ {
		if f := v.FieldByIndex(l.fields[i]); f.Kind() == reflect.Int64 {
			var number int64
			number, err = d.DecodeInt64()
			f.SetInt(number)
		} else {
			err = d.DecodeValue(f)
		}
	}
	return err
}

var (
	specLayout     = LayoutOf[Spec]()
	skuLayout      = LayoutOf[SKU]()
	patchLayout    = LayoutOf[Patch]()
	settingsLayout = LayoutOf[Settings]()
	spanLayout     = LayoutOf[FlushSpan]()
	headLayout     = LayoutOf[ledgerHead]()
)

// EncodeMsgpack implements msgpack.CustomEncoder.
func (s Spec) EncodeMsgpack(e *msgpack.Encoder) error       { return specLayout.Encode(e, s) }
func (s SKU) EncodeMsgpack(e *msgpack.Encoder) error        { return skuLayout.Encode(e, s) }
func (p Patch) EncodeMsgpack(e *msgpack.Encoder) error      { return patchLayout.Encode(e, p) }
func (s Settings) EncodeMsgpack(e *msgpack.Encoder) error   { return settingsLayout.Encode(e, s) }
func (c FlushSpan) EncodeMsgpack(e *msgpack.Encoder) error  { return spanLayout.Encode(e, c) }
func (h ledgerHead) EncodeMsgpack(e *msgpack.Encoder) error { return headLayout.Encode(e, h) }

// DecodeMsgpack implements msgpack.CustomDecoder.
func (s *Spec) DecodeMsgpack(d *msgpack.Decoder) error       { return specLayout.Decode(d, s) }
func (s *SKU) DecodeMsgpack(d *msgpack.Decoder) error        { return skuLayout.Decode(d, s) }
func (p *Patch) DecodeMsgpack(d *msgpack.Decoder) error      { return patchLayout.Decode(d, p) }
func (s *Settings) DecodeMsgpack(d *msgpack.Decoder) error   { return settingsLayout.Decode(d, s) }
func (c *FlushSpan) DecodeMsgpack(d *msgpack.Decoder) error  { return spanLayout.Decode(d, c) }
func (h *ledgerHead) DecodeMsgpack(d *msgpack.Decoder) error { return headLayout.Decode(d, h) }
