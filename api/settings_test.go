package api

import (
	"encoding/json"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"testing"

	"holdfast/client"
	"holdfast/stock"
	"holdfast/stock/stocktest"
)

// settingsOf returns the settings of spec as members of a JSON object.
func settingsOf(t *testing.T, spec stock.Spec) (members jsonObject) {
	t.Helper()
	text := append(appendSettings(nil, &spec), '}')
	text[0] = '{'
	if err := json.Unmarshal(text, &members); err != nil {
		t.Fatal(err)
	}
	if spec.Waves == "" {
		delete(members, "waves") // A request must not have an empty list.
	}
	return members
}

// openapi.yaml is written by hand, so a new row of the table of settings is missing there at first.
func TestOpenAPIHasEverySetting(t *testing.T) {
	schemas, defaults := spec().Components.Schemas, stock.DefaultSpec("")
	defaults.ShadowTTLMS = stock.DefaultShadowTTLMS
	for _, s := range stock.SKUSettings() {
		for name, want := range map[string]bool{"CreateSku": true, "UpdateSku": s.Mutable(), "ExpectedSettings": s.Mutable(), "SkuItem": true, "SkuSettings": !s.ShadowOnly} {
			if listed := schemas[name].Value.Properties[s.Name] != nil; listed != want {
				t.Errorf("%s lists %s: %v, want %v", name, s.Name, listed, want)
			}
		}
		if s.ShadowOnly && schemas["Sku"].Value.Properties[s.Name] == nil {
			t.Errorf("Sku does not list %s", s.Name)
		}
		if !s.ShadowOnly && !slices.Contains(schemas["SkuSettings"].Value.Required, s.Name) {
			t.Errorf("SkuSettings does not require %s", s.Name)
		}
		// TestDecodersMatchSchemas compares the ranges.
		var want string
		switch value := reflect.ValueOf(s.In(&defaults)).Elem().Interface().(type) {
		case stock.Time, stock.Waves, stock.AutoFreeze, string: // have no default
		default:
			want = fmt.Sprintf("The default is %v.", value)
		}
		if p := schemas["CreateSku"].Value.Properties[s.Name]; p != nil && !strings.HasSuffix(p.Value.Description, want) {
			t.Errorf("the description of %s in CreateSku must end with %q", s.Name, want)
		}
	}
}

// The fuzz tests compare the decoders with hand-written references, but rarely guess a new name.
func TestReferenceDecodersHaveEverySetting(t *testing.T) {
	for _, s := range stock.SKUSettings() {
		want := stocktest.ExampleOf(s, "cup")
		members := settingsOf(t, want)
		members["stock"] = want.Stock
		if got, refused := refCreate(appendValue(nil, members)); refused != nil || got != want {
			t.Errorf("refCreate returns %+v, %+v; want %+v", got, refused, want)
		}
		patch, refused := refPatch(appendValue(nil, jsonObject{s.Name: members[s.Name]}))
		if decoded := refused == nil && patch != (stock.Patch{}); decoded != s.Mutable() {
			t.Errorf("refPatch decodes %s: %v, want %v", s.Name, decoded, s.Mutable())
		}
	}
}

// through decodes members into one of the client's types and encodes them again.
func through(t *testing.T, typed any, members jsonObject) (kept jsonObject) {
	t.Helper()
	if err := json.Unmarshal(appendValue(nil, members), typed); err != nil {
		t.Fatal(err)
	}
	if err := json.Unmarshal(appendValue(nil, typed), &kept); err != nil {
		t.Fatal(err)
	}
	return kept
}

// The client does not import the table of settings, so its types are written by hand.
func TestClientHasEverySetting(t *testing.T) {
	for _, typed := range []any{new(client.SKUSpec), new(client.SKUPatch), new(client.SKU)} {
		_, isPatch := typed.(*client.SKUPatch)
		for _, s := range stock.SKUSettings() {
			kept := through(t, typed, settingsOf(t, stocktest.ExampleOf(s, "shoe")))
			if want := !isPatch || s.Mutable(); (kept[s.Name] != nil) != want {
				t.Errorf("%T has %s: %v, want %v", typed, s.Name, !want, want)
			}
		}
	}
}

func TestEverySettingIsCreatedPatchedAndRead(t *testing.T) {
	s := newFixture(t)
	want := settingsOf(t, stocktest.EverySetting("shoe"))
	all := maps.Clone(want)
	immutable := jsonObject{"stock": 1}
	mutable := jsonObject{}
	all["stock"] = 1
	for _, setting := range stock.SKUSettings() {
		if setting.Mutable() {
			mutable[setting.Name] = want[setting.Name]
		} else if value, ok := want[setting.Name]; ok {
			immutable[setting.Name] = value
		}
	}
	body := func(members jsonObject) string { return string(appendValue(nil, members)) }
	s.sku("hat", body(immutable))
	for call, got := range map[string]jsonObject{
		"PUT":   s.want(s.admin("PUT /v1/skus/shoe", body(all)), 201, ""),
		"PATCH": s.want(s.admin("PATCH /v1/skus/hat", body(mutable)), 200, ""),
	} {
		for name := range want {
			if !reflect.DeepEqual(got[name], want[name]) {
				t.Errorf("%s: %s is %v, want %v", call, name, got[name], want[name])
			}
		}
	}
	if n := len(append(patchFields(new(stock.Patch)), expectedField(new(stock.Patch)))); n > reflect.TypeFor[fieldSet]().Bits() {
		t.Errorf("a patch has %d members; widen fieldSet", n)
	}
}
