// This file holds what a release needs to change the apply rules or a format while older nodes
// still run in the same cluster.

package stock

import (
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strconv"

	"github.com/vmihailenco/msgpack/v5"
)

// A feature level is a version of the apply rules, including the state hash, and each release has
// one. Replicas must compute the same state from the same log (R1), so a shard switches to a new
// level at one log index, and only after every replica supports it. The behavior of a released
// level never changes.
const FirstLevel = 1

// Level is the highest feature level that this binary supports. It is a variable only so that tests
// can play the next release; see stocktest.SupportNextLevel.
var Level uint16 = FirstLevel

// Layout encodes a struct that gained fields at feature levels, for the msgpack library. The fields
// with the tag "level" come last, sorted by level. The last levels are omitted while all their
// fields are zero. So a value that does not use them keeps the bytes that older nodes write and
// read (R1).
//
// No struct has gained a field since level 1. A struct that does needs the methods
// EncodeMsgpack and DecodeMsgpack, which call its Layout; TestLayout shows how.
type Layout struct {
	fields  [][]int // index paths, with embedded structs flattened
	lengths []int   // number of fields up to each level, ascending
}

// LayoutOf returns the layout of a struct type.
func LayoutOf[T any]() (l Layout) {
	byLevel := make(map[int][][]int)
	for _, f := range reflect.VisibleFields(reflect.TypeFor[T]()) {
		if !f.Anonymous {
			level, _ := strconv.Atoi(f.Tag.Get("level")) // 0 without the tag
			byLevel[level] = append(byLevel[level], f.Index)
		}
	}
	for _, level := range slices.Sorted(maps.Keys(byLevel)) {
		l.fields = append(l.fields, byLevel[level]...)
		l.lengths = append(l.lengths, len(l.fields))
	}
	return l
}

// Encode writes a struct as an array.
func (l *Layout) Encode(e *msgpack.Encoder, value any) error {
	v := reflect.ValueOf(value)
	used := len(l.fields)
	for used > l.lengths[0] && v.FieldByIndex(l.fields[used-1]).IsZero() {
		used--
	}
	form, _ := slices.BinarySearch(l.lengths, used)
	fields := l.fields[:l.lengths[form]]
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

// Decode reads the form of any level into a pointer to a zero struct.
func (l *Layout) Decode(d *msgpack.Decoder, pointer any) error {
	n, err := d.DecodeArrayLen()
	if err == nil && !slices.Contains(l.lengths, n) {
		err = fmt.Errorf("%d fields, want one of %v", n, l.lengths)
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
