package stock

import (
	"bytes"
	"errors"
	"fmt"
	"reflect"
	"regexp"
	"slices"
	"testing"

	"holdfast/stock/internal/formattest"
)

// fieldAt returns the name of the field of a struct that pointer refers to.
func fieldAt(of, pointer any) string {
	v := reflect.ValueOf(of).Elem()
	for i := range v.NumField() {
		if v.Field(i).Addr().Interface() == pointer {
			return v.Type().Field(i).Name
		}
	}
	return ""
}

func TestEveryFieldOfASpecHasOneRow(t *testing.T) {
	var spec Spec
	var patch Patch
	inSpec, inPatch := map[string]int{"SKU": 1, "Stock": 1}, map[string]int{}
	for _, s := range skuSettings {
		name := fieldAt(&spec, s.In(&spec))
		inSpec[name]++
		if other := fieldAt(&patch, s.InPatch(&patch)); other != name {
			t.Errorf("%s is Spec.%s but Patch.%s", s.Name, name, other)
		} else {
			inPatch[other]++
		}
	}
	for of, rows := range map[reflect.Type]map[string]int{reflect.TypeOf(spec): inSpec, reflect.TypeOf(patch): inPatch} {
		for f := range of.Fields() {
			if rows[f.Name] != 1 {
				t.Errorf("%v.%s has %d rows in the table of settings", of, f.Name, rows[f.Name])
			}
		}
	}
	if len(skuSettings)+len([]string{"stock"}) > MaxDiffers {
		t.Error("a refusal cannot list all settings; raise maxDiffers")
	}
}

// recoded encodes a value and decodes it again.
func recoded[T any](t *testing.T, fields func(*Codec, *T), v T) (decoded T) {
	t.Helper()
	if err := Decode(fields, Encode(fields, &v), &decoded); err != nil {
		t.Fatal(err)
	}
	return decoded
}

// Each setting alone is compared, hashed, encoded and patched.
func TestEverySetting(t *testing.T) {
	for _, s := range skuSettings {
		t.Run(s.Name, func(t *testing.T) {
			if !regexp.MustCompile(`^[a-z]+(_[a-z]+)*$`).MatchString(s.Name) || s.Help == "" {
				t.Errorf("the row needs a name such as max_qty, and a help text: %+v", s)
			}
			if s.Default != nil && s.Min == 0 && s.Max != 0 {
				t.Error("the Go client omits a zero, so 0 must be the default or invalid")
			}
			zero, changed := Spec{SKU: "tea"}, Spec{SKU: "tea"}
			formattest.Populate(reflect.ValueOf(s.In(&changed)).Elem())
			if got := SpecDifferences(&zero, &changed); !slices.Equal(got, []string{s.Name}) {
				t.Errorf("differs: %v", got)
			}
			if SpecsHash(&zero, zero.Stock, &zero) == SpecsHash(&changed, changed.Stock, &changed) || SpecsHash(&zero, zero.Stock, &zero) == SpecsHash(&zero, zero.Stock, &changed) {
				t.Error("it has no part in the hash")
			}
			if got := recoded(t, (*Codec).Spec, changed); got != changed {
				t.Errorf("decoded as %+v", got)
			}
			var patch Patch
			formattest.Populate(reflect.ValueOf(s.InPatch(&patch)).Elem())
			patch = recoded(t, (*Codec).Patch, patch)
			if got := patch.ApplyTo(zero); got != changed {
				t.Errorf("the decoded patch gives %+v", got)
			}
			reflect.ValueOf(s.InPatch(&patch)).Elem().Elem().SetZero()
			patch = recoded(t, (*Codec).Patch, patch)
			if got := patch.ApplyTo(changed); got != zero {
				t.Errorf("a patch with a zero gives %+v", got)
			}
		})
	}
}

func TestEverySettingKeepsItsRange(t *testing.T) {
	defaults := DefaultSpec("tea")
	if field, reason := defaults.Check(); field != "" {
		t.Fatalf("the default of %s %s", field, reason)
	}
	for _, s := range skuSettings {
		spec := defaults
		field := reflect.ValueOf(s.In(&spec)).Elem()
		isInteger := field.Type() == reflect.TypeFor[int64]() || field.Type() == reflect.TypeFor[int32]()
		if isInteger != (s.Max > 0) || (isInteger && field.OverflowInt(s.Max)) {
			t.Errorf("%s: exactly the integers need a Max, which must fit their type", s.Name)
		}
		if !isInteger {
			continue
		}
		for _, outside := range []int64{s.Min - 1, s.Max + 1} {
			field.SetInt(outside)
			if got, _ := spec.Check(); got != s.Name {
				t.Errorf("%s = %d: the invalid field is %q", s.Name, outside, got)
			}
		}
	}
}

// A SKU that does not use a new setting must keep its bytes and its hash (R1).
func TestANewRowChangesNoOtherSKU(t *testing.T) {
	spec, patch := DefaultSpec("tea"), Patch{MaxQty: new(int64(2))}
	encode := func() []byte {
		return fmt.Append(Encode((*Codec).Spec, &spec), Encode((*Codec).Patch, &patch), SpecsHash(&spec, spec.Stock, &spec))
	}
	withLastRow, table := encode(), skuSettings
	defer func() { skuSettings = table }()
	skuSettings = table[:spec.usedRows()]
	if withoutUnusedRows := encode(); len(skuSettings) == len(table) || !bytes.Equal(withLastRow, withoutUnusedRows) {
		t.Errorf("%q with %d rows, %q with %d", withLastRow, len(table), withoutUnusedRows, len(skuSettings))
	}
}

func TestSettingsHaveOneEncoding(t *testing.T) {
	tooMany := slices.Repeat([]any{1}, len(skuSettings)+1)
	for name, c := range map[string]struct {
		into  interface{ UnmarshalMsgpack([]byte) error }
		value []any
		want  error
	}{
		"a spec":                 {new(Spec), []any{"tea", 1, []any{1, 5}}, nil},
		"a trailing zero":        {new(Spec), []any{"tea", 1, []any{1, 5, 0}}, ErrMalformed},
		"an unknown setting":     {new(Spec), []any{"tea", 1, tooMany}, ErrMalformed},
		"a wrong type":           {new(Spec), []any{"tea", 1, []any{1, true}}, ErrMalformed},
		"a patch":                {new(Patch), []any{nil, 5}, nil},
		"a trailing nil":         {new(Patch), []any{nil, 5, nil}, ErrMalformed},
		"a patch of the mode":    {new(Patch), []any{1, 5}, nil},
		"a patch beyond the end": {new(Patch), tooMany, ErrMalformed},
	} {
		if err := c.into.UnmarshalMsgpack(Marshal(c.value)); !errors.Is(err, c.want) {
			t.Errorf("%s: %v, want %v", name, err, c.want)
		}
	}
}
