package api

import (
	"encoding/json"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/getkin/kin-openapi/openapi3"

	"holdfast/api/contracttest"
	"holdfast/api/monitor/watch"
	"holdfast/cluster/meta"
	"holdfast/internal/testkit/longtest"
	"holdfast/stock"
)

// The rules in CONTRIBUTING.md keep generated types exact and readable.
func TestSchemasSuitGenerators(t *testing.T) {
	named := regexp.MustCompile(`^/components/schemas/\w+(/allOf/1)?$`)
	variant := regexp.MustCompile(`/(oneOf|anyOf)/\d+$`)
	contracttest.WalkObjects("", contracttest.ParseYAML(openAPISource), func(at string, o jsonObject) {
		if _, ok := o["default"]; ok && (strings.Contains(at, "/properties/") || named.MatchString(at)) {
			t.Errorf("%s: generators make a field with a default required; state the default in the description", at)
		}
		isType := (o["type"] == "object" && o["properties"] != nil) || o["oneOf"] != nil
		if (isType && !named.MatchString(at)) || (variant.MatchString(at) && o["$ref"] == nil) {
			t.Errorf("%s: generators would invent a name; move the schema to components and refer to it", at)
		}
	})
}

// A generator trusts the mapping, and a validator trusts the const, so both must agree.
func TestDiscriminatorsMatchTheirVariants(t *testing.T) {
	for name, schema := range spec().Components.Schemas {
		d := schema.Value.Discriminator
		if d == nil {
			continue
		}
		if len(d.Mapping) != len(schema.Value.OneOf) {
			t.Errorf("%s maps %d values to %d variants", name, len(d.Mapping), len(schema.Value.OneOf))
		}
		for _, variant := range schema.Value.OneOf {
			value, _ := variant.Value.Properties[d.PropertyName].Value.Const.(string)
			if d.Mapping[value].Ref != variant.Ref || !slices.Contains(variant.Value.Required, d.PropertyName) {
				t.Errorf("%s must require %s, with a const that %s maps to it", variant.Ref, d.PropertyName, name)
			}
		}
	}
}

// distinct returns the sorted texts of values, each once.
func distinct[T any](values []T) (texts []string) {
	for _, v := range values {
		texts = append(texts, fmt.Sprint(v))
	}
	slices.Sort(texts)
	return slices.Compact(texts)
}

func TestProblemSchemaMatchesTheCodes(t *testing.T) {
	schemas := spec().Components.Schemas
	enums := map[string][]any{"ConflictingState": append([]any{"feed_disabled"}, schemas["OrderState"].Value.Enum...)}
	for _, conflict := range meta.Conflicts() {
		enums["ConflictingState"] = append(enums["ConflictingState"], conflict)
	}
	codesWith := map[string][]string{}
	for code, kind := range problemTypes {
		if kind.status == 0 {
			continue
		}
		enums["ProblemCode"] = append(enums["ProblemCode"], kind.name)
		enums["ProblemStatus"] = append(enums["ProblemStatus"], kind.status)
		_, fields := fullProblem(stock.Code(code))
		for _, field := range fields {
			codesWith[field] = append(codesWith[field], kind.name)
		}
	}
	for name, want := range enums {
		if got := distinct(schemas[name].Value.Enum); !slices.Equal(got, distinct(want)) {
			t.Errorf("%s has %v, want %v", name, got, distinct(want))
		}
	}
	for field, property := range schemas["Problem"].Value.Properties {
		var got []string
		if _, list, ok := strings.Cut(property.Value.Description, "With "); ok {
			got = strings.Split(strings.TrimSuffix(list, "."), ", ")
		}
		if want := codesWith[field]; !slices.Equal(distinct(got), distinct(want)) {
			t.Errorf("the description of Problem.%s must end with %q", field, "With "+strings.Join(want, ", ")+".")
		}
	}
}

type occurrence struct {
	schema, field string
	present       bool
}

// occurrences records which fields the values of each named schema had and lacked.
type occurrences map[occurrence]bool

func (seen occurrences) add(ref *openapi3.SchemaRef, value any) {
	schema, name := ref.Value, path.Base(ref.Ref)
	if len(schema.OneOf)+len(schema.AnyOf) > 0 {
		for _, variant := range spec().matching(schema, string(appendValue(nil, value))) {
			seen.add(variant, value)
		}
		return
	}
	switch value := value.(type) {
	case []any:
		for _, item := range value {
			seen.add(schema.Items, item)
		}
	case jsonObject:
		for field, property := range schema.Properties {
			child, present := value[field]
			seen[occurrence{declaringSchema(name, field), field, present}] = true
			seen.add(property, child)
		}
	}
}

func (seen occurrences) addText(t *testing.T, name, text string) {
	t.Helper()
	var value any
	if err := json.Unmarshal([]byte(text), &value); err != nil {
		t.Fatal(err)
	}
	seen.add(openapi3.NewSchemaRef(name, spec().Components.Schemas[name].Value), value)
}

// declaringSchema returns the base of a schema if the field is inherited, or else the schema.
func declaringSchema(name, field string) string {
	if base := spec().Bases[name]; base != "" && spec().Components.Schemas[base].Value.Properties[field] != nil {
		return base
	}
	return name
}

// Each documented field is present in some response, and each optional field is absent in some.
func TestEveryDocumentedFieldOccurs(t *testing.T) {
	longtest.SkipOutsideGate(t, "validates every recorded event")
	seen := occurrences{}
	for _, e := range runScenario(t) {
		if media := e.media(); media != nil && media.Schema != nil {
			seen.add(media.Schema, e.json(t))
		}
	}
	for _, events := range recordedEvents() {
		for _, event := range events {
			seen.addText(t, "FeedEvent", event)
		}
	}
	// No random sequence erases the user of an entry that loses later.
	erased := stock.Event{Type: stock.EventLost, Time: 1, SKU: "cap", Order: stock.OrderID{SKU: 1, Counter: 1}, Qty: 1}
	seen.addText(t, "FeedEvent", string(appendEvent(nil, 1, &erased)))
	s := newFixture(t)
	s.sku("cap", `{"stock":1,"public":true}`)
	seen.addText(t, "PublicAvailability", (&room{fixture: s}).visit("GET", "cap").body)
	s.sku("raffle", `{"stock":1,"public":true,"allocation":"raffle","limit_per_user":1,
		"opens_at":"2030-01-01T00:00:00Z","draw_at":"2031-01-01T00:00:00Z","closes_at":"2032-01-01T00:00:00Z"}`)
	seen.addText(t, "PublicAvailability", (&room{fixture: s}).visit("GET", "raffle").body)
	s.monitor.Change = func(v *watch.View) { v.SKU.Draw, v.SKU.VariantCount = nil, 12 }
	seen.addText(t, "Watch", s.admin("GET /v1/watch", "").body)
	degraded := newFixture(t)
	degraded.server.SetLimits(meta.Limits{Degradation: meta.DegradationReduced})
	degraded.monitor.Change = func(v *watch.View) { v.SKU.Revenue = &watch.Revenue{Gross: "900", Returned: "0"} }
	seen.addText(t, "Watch", degraded.admin("GET /v1/watch", "").body)
	order := "POST /v1/orders/" + s.place("k", `{"sku":"cap","user":"ann","amount":900}`)
	pay := order + "/payments"
	seen.addText(t, "Payment", s.public(pay, `{"payment_id":"in time"}`).body)
	seen.addText(t, "Order", s.public(order+"/return", `{}`, "Idempotency-Key: r").body)
	id := path.Base(order)
	ops := batchOf(payItem(id), itemOf("return", id, "r", `{}`), itemOf("cancel", s.place("l", `{"sku":"cap","user":"bob"}`), "", `{}`))
	seen.addText(t, "BatchResults", s.public(postBatch, ops).body)
	seen.addText(t, "Sku", s.admin("POST /v1/skus/cap/freeze", "", recovering).body)
	s.admin(postSKUs, skuBatchOf(maxPageSize))
	seen.addText(t, "Reopened", s.admin("POST /v1/cluster/reopen", "").body)
	s.core.Before = fixedOutcome(stock.Outcome{Code: stock.OK, Refund: &stock.Refund{Reason: stock.RefundTooLate}})
	seen.addText(t, "Payment", s.public(pay, `{"payment_id":"after the eviction"}`).body)
	seen.addText(t, "OrderPage", partialOrderPage(t))
	seen.addText(t, "Sku", newTwins(t).using(shadowKey).admin("PUT /v1/skus/cap", `{"stock":1}`).body)

	for name, schema := range spec().Components.Schemas {
		// See TestProblemSchemaMatchesTheCodes, TestWebhooksMatchTheContract and
		// TestDecodersMatchSchemas.
		if name == "Problem" || name == "WebhookPage" || validBodies[name] != "" {
			continue
		}
		for field := range schema.Value.Properties {
			declaring := declaringSchema(name, field)
			if !seen[occurrence{declaring, field, true}] {
				t.Errorf("%s.%s is never present", name, field)
			}
			if !seen[occurrence{declaring, field, false}] && !slices.Contains(schema.Value.Required, field) {
				t.Errorf("%s.%s is optional but never absent", name, field)
			}
		}
	}
}
