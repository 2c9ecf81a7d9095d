package formstest

import (
	"cmp"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"holdfast/stock"
	"holdfast/stock/ledger"
)

// filled returns a T in which every field has a different value, so that swapped fields show too.
// The numbers are small and the texts short, because they must pass validation.
func filled[T any]() *T {
	v := new(T)
	last := 1 // a quantity of 1 is the default
	fill(reflect.ValueOf(v).Elem(), &last)
	return v
}

func fill(v reflect.Value, last *int) {
	*last++
	switch {
	case v.Kind() == reflect.Slice, v.Type() == reflect.TypeFor[*stock.Cart]():
		// The value stays a single order. See filledCart for its lines.
	case v.Kind() == reflect.Struct:
		for i := range v.NumField() {
			fill(v.Field(i), last)
		}
	case v.Kind() == reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		fill(v.Elem(), last)
	case v.Kind() == reflect.String:
		v.SetString(fmt.Sprint("text-", *last))
	case v.Kind() == reflect.Bool:
		v.SetBool(true)
	case v.CanInt():
		v.SetInt(int64(*last))
	case v.CanUint():
		v.SetUint(uint64(*last))
	default:
		panic("fill needs a case for " + v.Type().String())
	}
}

// changed returns a copy of c with another value in one field.
func changed(c *ledger.Place, field string) *ledger.Place {
	other := *c
	v := reflect.ValueOf(&other).Elem().FieldByName(field)
	if v.Kind() == reflect.Bool {
		v.SetBool(!v.Bool())
	} else {
		fill(v, new(100)) // above the values of filled
	}
	return &other
}

// fields holds the values of a form as text, by field name. A zero value is "".
type fields map[string]string

// fieldsOf takes a pointer to a struct. It includes the fields of embedded structs, and those of
// Place.Options and Order.Entry, which the other forms do not nest.
func fieldsOf(p any) fields {
	v, all := reflect.ValueOf(p).Elem(), fields{}
	for _, f := range reflect.VisibleFields(v.Type()) {
		if f.Anonymous {
			continue
		}
		field := v.FieldByIndex(f.Index)
		switch nested := field.Interface().(type) {
		case *ledger.PlaceOptions:
			maps.Copy(all, fieldsOf(cmp.Or(nested, &ledger.PlaceOptions{})))
		case *stock.Entry:
			maps.Copy(all, fieldsOf(cmp.Or(nested, &stock.Entry{})))
		default:
			all[f.Name] = text(field)
		}
	}
	return all
}

func text(v reflect.Value) string {
	if v.IsZero() {
		return ""
	}
	value := reflect.Indirect(v).Interface()
	if t, ok := value.(time.Time); ok {
		value = stock.TimeOf(t)
	}
	return fmt.Sprint(value)
}

func (f fields) names() []string { return slices.Sorted(maps.Keys(f)) }

// without removes fields that a form omits on purpose.
func (f fields) without(names ...string) fields {
	for _, name := range names {
		if _, ok := f[name]; !ok {
			panic("no field " + name)
		}
		delete(f, name)
	}
	return f
}

// renamed gives a field the name that it has in the next form.
func (f fields) renamed(from, to string) fields {
	f[to] = f[from]
	return f.without(from)
}

// sameName treats ClientRef and client_ref as the same name.
func sameName(a, b string) bool {
	return strings.EqualFold(strings.ReplaceAll(a, "_", ""), strings.ReplaceAll(b, "_", ""))
}

// mustKeep requires every field of want in got, with the same value.
func mustKeep(t *testing.T, form string, want, got fields) {
	t.Helper()
	names := got.names()
	for _, name := range want.names() {
		i := slices.IndexFunc(names, func(other string) bool { return sameName(name, other) })
		switch {
		case i < 0:
			t.Errorf("%s has no field %s", form, name)
		case got[names[i]] != want[name]:
			t.Errorf("%s loses %s: got %q, want %q", form, name, got[names[i]], want[name])
		}
	}
}

// mustSet finds the fields that the previous form lacks, which mustKeep cannot notice.
func mustSet(t *testing.T, form string, got fields) {
	t.Helper()
	for _, name := range got.names() {
		if got[name] == "" {
			t.Errorf("%s never sets %s", form, name)
		}
	}
}
