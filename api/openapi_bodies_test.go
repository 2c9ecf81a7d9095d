package api

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/getkin/kin-openapi/openapi3"
	"pgregory.net/rapid"

	"holdfast/cluster/meta"
	"holdfast/stock"
)

// decodeBody passes body to the named route without executing it. It returns the decoded command,
// if the route has one, or the decoding problem.
func (s *fixture) decodeBody(name string, body []byte) (decoded stock.Request, p *problem) {
	if name == postBatch {
		items, p := decodeBatch(body, DefaultMaxBatchItems)
		for _, item := range items {
			p = cmp.Or(p, item.rejection)
		}
		return nil, p
	}
	if name == postSKUs {
		items, p := decodeSKUBatch(body)
		for _, item := range items {
			p = cmp.Or(p, item.rejection)
		}
		return nil, p
	}
	if name == postAvailabilities {
		_, p := decodeNames(body)
		return nil, p
	}
	s.cluster.Refuse = meta.Refusal{Code: meta.NoLeader}
	s.core.Before = func(_ context.Context, r stock.Request) stock.Outcome {
		decoded = r
		return stock.Outcome{Code: stock.NoLeader}
	}
	call := strings.NewReplacer("{id}", someID, "{sku}", "cup", "{key}", "k", "{shard}", "1").Replace(name)
	method, target, _ := strings.Cut(call, " ")
	r := httptest.NewRequest(method, target, bytes.NewReader(body))
	r.Header = http.Header{"Content-Type": contentJSON, "Idempotency-Key": {"k"}}
	rt, _ := s.routerFor(call)
	req := rt.newRequest(httptest.NewRecorder(), r)
	defer req.finish()
	p = rt.dispatch(req)
	if p.code == stock.NoLeader || p.code == nodeNotFound || p.code == stock.RateLimited {
		return decoded, nil
	}
	return nil, p
}

// compareDecoder returns an error if the decoder and the document disagree about body.
func (s *fixture) compareDecoder(c *contract, name, body string) error {
	_, p := s.decodeBody(name, []byte(body))
	err := c.validate(c.ops[name].body().Schema.Value, body)
	switch {
	case p == nil && err != nil:
		return fmt.Errorf("%s %.200s: only the document rejects it: %w", name, body, err)
	case p != nil && err == nil && p.code == missingField && p.detail.Field == "sku" && name == postOrder:
		return nil // The schema cannot require sku, because lines may replace it.
	case p != nil && err == nil && !beyondSchema.MatchString(p.details().Reason):
		return fmt.Errorf("%s %.200s: only the decoder rejects it: %s", name, body, problemText(p))
	}
	return nil
}

// beyondSchema matches the rules that JSON Schema cannot express.
var beyondSchema = regexp.MustCompile("decimal point|after opens_at|or hold_ttl_ms to|years 1970|requires limit_per_user|in mode on_payment|cannot be combined|is not optional|requires mode hold|with late_payment_ms|the SKU itself")

func operationsWithBody(t *testing.T) []operation {
	return slices.DeleteFunc(servedOperations(t), func(op operation) bool { return op.body() == nil })
}

// Every field is tried with each of its edge values.
func TestDecodersMatchSchemas(t *testing.T) {
	s := newFixture(t)
	const item = `{"key":"a","sku":"s","user":"u"}`
	special := map[string][]string{
		"placeBatch": {`{"orders":[` + strings.Repeat(item+",", DefaultMaxBatchItems) + item + `]}`},
		"placeOrder": append(variants(spec().ops[postOrder].body().Schema.Value, cartOf(1)), cartOf(100), cartOf(101)),
		"upsertSkus": {skuBatchOf(maxBatchSKUs), skuBatchOf(maxBatchSKUs + 1)},
		"updateSku":  {`{"stock":5}`, `{"mode":"hold"}`, `{"sku":"x"}`},
	}
	for _, op := range operationsWithBody(t) {
		if _, p := s.decodeBody(op.name(), []byte(op.validBody())); p != nil {
			t.Errorf("%s: %s", op.name(), problemText(p))
		}
		for _, body := range append(variants(op.body().Schema.Value, op.validBody()), special[op.OperationID]...) {
			if err := s.compareDecoder(spec(), op.name(), body); err != nil {
				t.Error(err)
			}
		}
	}
}

func TestDecodersMatchSchemasForRandomBodies(t *testing.T) {
	s, ops := newFixture(t), operationsWithBody(t)
	rapid.Check(t, func(t *rapid.T) {
		op := ops[rapid.IntRange(0, len(ops)-1).Draw(t, "operation")]
		body, fields := op.validBody(), op.body().Schema.Value.Properties
		for _, name := range slices.Sorted(maps.Keys(fields)) {
			if rapid.Bool().Draw(t, "change") {
				body = withField(body, name, rapid.SampledFrom(edgeValues(fields[name].Value)).Draw(t, name))
			}
		}
		if err := s.compareDecoder(spec(), op.name(), body); err != nil {
			t.Fatal(err)
		}
	})
}

func TestWrongSchemaIsDetected(t *testing.T) {
	t.Parallel()
	s := newFixture(t)
	for _, c := range []struct{ route, from, to string }{
		{"POST /v1/orders/{id}/confirm", "x-max-bytes: 255", "x-max-bytes: 256"},
		{"POST /v1/orders/{id}/cancel", "x-max-bytes: 256", "x-max-bytes: 255"},
		{"POST /v1/orders/{id}/return", "restock", "put_back"},
		{"PUT /v1/skus/{sku}", "9007199254740991", "9007199254740992"},
		{"PUT /v1/skus/{sku}", "on_payment", "on_credit"},
		{"POST /v1/skus/{sku}/adjustments", "[delta, reason]", "[delta]"},
		{"POST /v1/backup", "additionalProperties: false", "additionalProperties: true"},
	} {
		wrong := loadContract(bytes.ReplaceAll(openAPISource, []byte(c.from), []byte(c.to)))
		op := wrong.ops[c.route]
		differs := func(body string) bool { return s.compareDecoder(wrong, c.route, body) != nil }
		if !slices.ContainsFunc(variants(op.body().Schema.Value, op.validBody()), differs) {
			t.Errorf("%s: %q was not detected", c.route, c.to)
		}
	}
}

// variants returns bodies that differ from a valid body in at most one field, and non-objects.
func variants(schema *openapi3.Schema, valid string) []string {
	bodies := []string{valid, `{}`, `[]`, `null`, `7`, `"x"`, withField(valid, "SKU", `"x"`)}
	for _, name := range slices.Sorted(maps.Keys(schema.Properties)) {
		for _, value := range edgeValues(schema.Properties[name].Value) {
			bodies = append(bodies, withField(valid, name, value))
		}
	}
	return bodies
}

// withField sets a field of a JSON object. An empty value removes the field.
func withField(object, name, value string) string {
	var fields map[string]json.RawMessage
	if err := json.Unmarshal([]byte(object), &fields); err != nil {
		panic(err)
	}
	fields[name] = json.RawMessage(value)
	if value == "" {
		delete(fields, name)
	}
	return string(appendValue(nil, fields))
}

// edgeValues returns values of every JSON type, and values on both sides of the schema's limits.
func edgeValues(schema *openapi3.Schema) []string {
	values := []string{"", "null", "true", "[]", "{}", "7", "0", "-0", "-1", "1.5", "1.0", "1e2", `""`, `"x"`, `".."`, `"Hold"`}
	for _, value := range schema.Enum {
		values = append(values, string(appendValue(nil, value)))
	}
	for _, limit := range []*float64{schema.Min, schema.Max} {
		for delta := int64(-1); limit != nil && delta <= 1; delta++ {
			values = append(values, fmt.Sprint(int64(*limit)+delta))
		}
	}
	if schema.MaxLength != nil {
		for _, c := range []string{"x", "é", "€", "😀", "\x00", "\x1f", "\x7f", "\u0085", "\u00a0", ".", " ", "~", "!"} {
			longest := c + long(int(*schema.MaxLength)-len(c))
			values = append(values, quoted(c), quoted(longest), quoted(longest+"x"))
		}
	}
	if schema.Format == "date-time" {
		for _, rest := range []string{
			"T12:00:00Z", "T12:00:00.5+08:00", "T00:00:00.123Z", "t12:00:00Z", "T12:00:00.1234Z", " 12:00:00Z",
			"T12:00:00", "T24:00:00Z", "T12:00:00+24:00", "T12:00:00-10:60", "T12:00:00,5Z",
		} {
			values = append(values, quoted("2026-11-11"+rest))
		}
	}
	if schema.Items != nil && schema.Items.Value.Type.Is("string") {
		return append(values, `["x"]`, `[""]`, `[7]`, `[null]`, `[`+strings.Repeat(`"x",`, int(*schema.MaxItems))+`"x"]`)
	}
	if schema.Items != nil {
		for _, item := range variants(schema.Items.Value, validBodies[path.Base(schema.Items.Ref)]) {
			values = append(values, "["+item+"]")
		}
	}
	return values
}
