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
	"net/url"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/getkin/kin-openapi/openapi3"
	"pgregory.net/rapid"

	"holdfast/cluster/meta"
	"holdfast/internal/testkit/longtest"
	"holdfast/stock"
	"holdfast/stock/ledger"
)

// decodeBody passes body to the named route without executing it. It returns the decoded command,
// if the route has one, or the decoding problem.
func (s *fixture) decodeBody(name string, body []byte) (decoded ledger.Request, p *problem) {
	if name == postBatch {
		items, p := decodeBatch(body, DefaultMaxBatchItems)
		for _, item := range items {
			p = cmp.Or(p, item.rejection)
			if item.call != nil && item.call.id != someID {
				p = cmp.Or(p, &problem{code: stock.OrderNotFound})
			}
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
		names, p := decodeNames(body)
		for _, r := range lookUpAll(context.Background(), s.core, names) {
			if r.problem.code == stock.InvalidValue {
				p = r.problem
			}
		}
		return nil, p
	}
	s.cluster.Refuse = meta.Refusal{Code: meta.NoLeader}
	if name == postQuote { // It checks some values only when it has the promotions.
		s.cluster.Refuse = meta.Refusal{}
	}
	s.core.Before = func(_ context.Context, r ledger.Request) stock.Outcome {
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
	if p == nil || p.code == stock.NoLeader || p.code == nodeNotFound || p.code == stock.OrderNotFound || p.code == stock.RateLimited {
		return decoded, nil
	}
	return nil, p
}

// compareDecoder returns an error if the decoder and the document disagree about body.
func (s *fixture) compareDecoder(c *contract, name, body string) error {
	_, p := s.decodeBody(name, []byte(body))
	err := c.ValidateJSON(c.ops[name].body().Schema.Value, body)
	switch {
	case p == nil && err != nil:
		return fmt.Errorf("%s %.200s: only the document rejects it: %w", name, body, err)
	case p != nil && strings.HasPrefix(p.details().Field, "exclude["): // Pricing checks the IDs.
	case p != nil && err == nil && !beyondSchema.MatchString(p.details().Reason):
		return fmt.Errorf("%s %.200s: only the decoder rejects it: %s", name, body, problemText(p))
	}
	return nil
}

// beyondSchema matches the rules that the document states only in words: the notation of integers,
// and rules that relate the values of two fields.
var beyondSchema = regexp.MustCompile("decimal point|after opens_at|or hold_ttl_ms to|requires limit_per_user|in mode on_payment|requires mode hold|with late_payment_ms|the SKU itself|" +
	"requires the allocation|requires closes_at|requires draw_at|with draw_at|ranks or waves|either opens_at or after_ms|" +
	"must not repeat one of|must not be the coupon|a buyer can see|" +
	"a promotion with scope|is required for|beside max_abandoned_percent|beside min_orders|unit_price|" +
	"in the count of a batch|cannot be combined with variants|several SKUs")

func operationsWithBody(t *testing.T) []operation {
	return slices.DeleteFunc(servedOperations(t), func(op operation) bool { return op.body() == nil })
}

// Every field is tried with each of its edge values.
func TestDecodersMatchSchemas(t *testing.T) {
	s := newFixture(t)
	const item = `{"key":"a","sku":"s","user":"u"}`
	special := map[string][]string{
		"placeBatch":  {`{"orders":[` + strings.Repeat(item+",", DefaultMaxBatchItems) + item + `]}`},
		"placeOrder":  append(variants(spec().ops[postOrder].body().Schema.Value, cartOf(1)), cartOf(100), cartOf(101)),
		"updateOrder": variants(spec().ops["PATCH /v1/orders/{id}"].body().Schema.Value, `{"lines":[{"sku":"s"}]}`),
		"upsertSkus":  append(batchesWithVariants(), skuBatchOf(maxBatchSKUs), skuBatchOf(maxBatchSKUs+1)),
		"createSku":   variants(spec().ops["PUT /v1/skus/{sku}"].body().Schema.Value, validBodies["AddVariants"]),
		"updateSku":   {`{"stock":5}`, `{"mode":"hold"}`, `{"sku":"x"}`},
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

func batchesWithVariants() (bodies []string) {
	for _, list := range edgeValues(spec().Components.Schemas["SkuItem"].Value.Properties["variants"]) {
		bodies = append(bodies, `{"skus":[`+withField(`{"sku":"s"}`, "variants", list)+`]}`)
	}
	return bodies
}

func TestDecodersMatchSchemasForRandomBodies(t *testing.T) {
	s, ops := newFixture(t), operationsWithBody(t)
	rapid.Check(t, func(t *rapid.T) {
		op := ops[rapid.IntRange(0, len(ops)-1).Draw(t, "operation")]
		body, fields := op.validBody(), fieldsOf(op.body().Schema.Value)
		for _, name := range slices.Sorted(maps.Keys(fields)) {
			if rapid.Bool().Draw(t, "change") {
				body = withField(body, name, rapid.SampledFrom(edgeValues(fields[name])).Draw(t, name))
			}
		}
		if err := s.compareDecoder(spec(), op.name(), body); err != nil {
			t.Fatal(err)
		}
	})
}

// Every parameter with a range or a length is tried with the values around its limits.
func TestParametersMatchSchemas(t *testing.T) {
	t.Parallel()
	for _, op := range servedOperations(t) {
		a := newAttempt(t, op)
		valid := *a
		for _, ref := range slices.Concat(op.Parameters, spec().Paths.Value(op.path).Parameters) {
			p := ref.Value
			if p.Name == "cursor" {
				continue // opaque
			}
			for _, value := range limitValues(p.Schema.Value) {
				text := value
				_ = json.Unmarshal([]byte(value), &text) // A number stays as it is.
				a.path, a.header = valid.path, valid.header.Clone()
				a.setParameter(p, text)
				got, err := a.send(t), spec().ValidateJSON(p.Schema.Value, value)
				if (got.status == http.StatusBadRequest) != (err != nil) {
					t.Errorf("%s, %s=%.40q: the document returns %v, the server %d %.300s", op.name(), p.Name, text, err, got.status, got.body)
				}
			}
		}
	}
}

func (a *attempt) setParameter(p *openapi3.Parameter, value string) {
	target, rawQuery, _ := strings.Cut(a.path, "?")
	query, _ := url.ParseQuery(rawQuery)
	switch a.op.OperationID {
	case "explain": // The parameters are valid only in pairs.
		query = url.Values{"sku": {"shoe"}, "user": {"ann"}}
		if p.Name == "key" {
			query.Del("user")
		}
	case "readFeed": // A page with an event does not wait.
		query.Set("cursor", "start")
		a.s.feed.Append(stock.Event{Type: stock.EventDepleted, SKU: "shoe"})
	}
	switch p.In {
	case "header":
		a.header.Set(p.Name, value)
	case "query":
		query.Set(p.Name, value)
	case "path":
		segments := strings.Split(target, "/")
		segments[slices.Index(strings.Split(a.op.path, "/"), "{"+p.Name+"}")] = url.PathEscape(value)
		target = strings.Join(segments, "/")
	}
	a.path = target + "?" + query.Encode()
}

func TestWrongSchemaIsDetected(t *testing.T) {
	longtest.SkipOutsideGate(t, "parses the contract once for each case")
	t.Parallel()
	s := newFixture(t)
	for _, c := range []struct{ route, from, to string }{
		{"POST /v1/orders/{id}/confirm", "x-max-bytes: 255", "x-max-bytes: 256"},
		{"POST /v1/orders/{id}/cancel", "x-max-bytes: 256", "x-max-bytes: 255"},
		{"POST /v1/orders/{id}/return", "restock", "put_back"},
		{"PUT /v1/skus/{sku}", "9007199254740991", "9007199254740992"},
		{"PUT /v1/skus/{sku}", "on_payment", "on_credit"},
		{"POST /v1/skus/{sku}/adjustments", "[delta, reason]", "[delta]"},
		{postOrder, "required: [sku, user]", "required: [user]"},
		{"PATCH /v1/orders/{id}", "required: [lines]", "required: [lines, revision]"},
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
	fields := fieldsOf(schema)
	for _, name := range slices.Sorted(maps.Keys(fields)) {
		for _, value := range edgeValues(fields[name]) {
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
func edgeValues(ref *openapi3.SchemaRef) []string {
	schema := ref.Value
	values := []string{"", "null", "true", "[]", "{}", "7", "0", "-0", "-1", "1.5", "1.0", "1e2", `""`, `"x"`, `".."`, `"Hold"`}
	values = append(values, limitValues(schema)...)
	for _, value := range schema.Enum {
		values = append(values, string(appendValue(nil, value)))
	}
	if schema.Format == "date-time" {
		for _, rest := range []string{
			"T12:00:00Z", "T12:00:00.5+08:00", "T00:00:00.123Z", "t12:00:00Z", "T12:00:00.1234Z", " 12:00:00Z",
			"T12:00:00", "T24:00:00Z", "T12:00:00+24:00", "T12:00:00-10:60", "T12:00:00,5Z", "T23:59:60Z",
		} {
			values = append(values, quoted("2026-11-11"+rest))
		}
	}
	if strings.Contains(schema.Pattern, "https?") {
		longest := long(meta.MaxURLBytes - len("https://"))
		for _, rest := range []string{
			"", "a", "[::1]:8/b", "a:123456", "u:p@a", "a/b@c", "a?b", "a/#b", "a/%2F", "a/%zz", "a/b c", "a/é", longest, longest + "x",
		} {
			values = append(values, quoted("https://"+rest))
		}
	}
	if schema.Properties != nil {
		values = append(values, variants(schema, validBodies[path.Base(ref.Ref)])...)
	}
	for _, variant := range schema.OneOf {
		values = append(values, edgeValues(variant)...)
	}
	if schema.Items != nil {
		for _, item := range edgeValues(schema.Items) {
			values = append(values, "["+item+"]")
		}
	}
	if schema.Items != nil && schema.Items.Value.Type.Is("string") && schema.MaxItems != nil {
		names := make([]string, *schema.MaxItems+1)
		for i := range names {
			names[i] = fmt.Sprint("s", i)
		}
		values = append(values, `["x","x"]`, string(appendValue(nil, names[1:])), string(appendValue(nil, names)))
	}
	return values
}

// limitValues returns values on both sides of the limits of a number or a string.
func limitValues(schema *openapi3.Schema) (values []string) {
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
	return values
}
