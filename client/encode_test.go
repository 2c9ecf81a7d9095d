package client

import (
	"encoding/json"
	"reflect"
	"strconv"
	"testing"
	"time"
)

// fill gives each field of v another value, and each slice the given length.
func fill(v reflect.Value, text string, length int, counter *int) {
	*counter++
	switch v.Kind() {
	case reflect.String:
		v.SetString(text + strconv.Itoa(*counter))
	case reflect.Bool:
		v.SetBool(true)
	case reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		fill(v.Elem(), text, length, counter)
	case reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), length, length))
		for i := range length {
			fill(v.Index(i), text, length, counter)
		}
	case reflect.Struct:
		if v.Type() == reflect.TypeFor[time.Time]() {
			v.Set(reflect.ValueOf(time.UnixMilli(1_800_000_000_120)))
			return
		}
		for _, field := range v.Fields() {
			fill(field, text, length, counter)
		}
	default:
		v.SetInt(int64(*counter * length))
	}
}

func TestEncodersMatchTheTags(t *testing.T) {
	for _, v := range []interface{ appendFields([]byte) []byte }{&NewOrder{}, &NewLine{}, &Charge{}, &OrderPatch{}} {
		compare := func() {
			want, err := json.Marshal(v)
			if got := closeObject(v.appendFields(nil), 0); err != nil || string(got) != string(want) {
				t.Errorf("%T.appendFields: %v\ngot  %s\nwant %s", v, err, got, want)
			}
		}
		compare()
		for i, text := range []string{"a", "b", `"`, `\`, "\n", "ü", "\xff"} {
			fill(reflect.ValueOf(v).Elem(), text, i%3, new(0))
			compare()
		}
	}
}
