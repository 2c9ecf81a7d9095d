package api

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"path"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/getkin/kin-openapi/openapi3"

	"holdfast/api/contracttest"
	"holdfast/stock"
)

// contract validates requests and responses against an OpenAPI document.
type contract struct {
	*contracttest.Contract
	ops map[string]operation // by route name
}

// spec is the contract of openapi.yaml.
var spec = sync.OnceValue(func() *contract { return loadContract(openAPISource) })

func loadContract(source []byte) *contract {
	requests := slices.Collect(maps.Keys(validBodies))
	c := &contract{Contract: contracttest.Load(source, requests...), ops: map[string]operation{}}
	for path, item := range c.Paths.Map() {
		for method, op := range item.Operations() {
			c.ops[method+" "+path] = operation{Operation: op, method: method, path: path}
		}
	}
	return c
}

// matching returns the variants of a union that accept text. It ignores the discriminator.
func (c *contract) matching(union *openapi3.Schema, text string) openapi3.SchemaRefs {
	return slices.DeleteFunc(slices.Concat(union.OneOf, union.AnyOf), func(variant *openapi3.SchemaRef) bool {
		return c.ValidateJSON(variant.Value, text) != nil
	})
}

// fieldsOf returns the properties of an object, or of all variants of a union.
func fieldsOf(schema *openapi3.Schema) openapi3.Schemas {
	fields := openapi3.Schemas{}
	maps.Copy(fields, schema.Properties)
	for _, variant := range schema.OneOf {
		maps.Copy(fields, variant.Value.Properties)
	}
	return fields
}

type operation struct {
	*openapi3.Operation
	method, path string
	admin        bool // set by servedOperations
}

func (op operation) name() string { return op.method + " " + op.path }

func (op operation) label() string {
	if op.admin {
		return adminName + " " + op.name()
	}
	return publicName + " " + op.name()
}

func (op operation) body() *openapi3.MediaType {
	if op.RequestBody == nil {
		return nil
	}
	return op.RequestBody.Value.Content.Get("application/json")
}

func (op operation) validBody() string {
	return cmp.Or(validBodies[path.Base(op.body().Schema.Ref)], "{}")
}

func (op operation) needsKey() bool {
	return op.Parameters.GetByInAndName("header", "Idempotency-Key") != nil
}

func (op operation) needsLeader() bool { return op.Extensions["x-needs-leader"] == true }

func (op operation) callsCoreDo() bool { return op.needsLeader() && op.Tags[0] != "cluster" }

// codes returns the problem codes of op, following the rules in the document's description.
func (op operation) codes() []stock.Code {
	codes := []stock.Code{stock.InvalidValue, stock.Internal}
	addIf := func(cond bool, more ...stock.Code) {
		if cond {
			codes = append(codes, more...)
		}
	}
	specific, _ := op.Extensions["x-problem-codes"].([]any)
	for _, name := range specific {
		codes = append(codes, codeNamed(name.(string)))
	}
	addIf(op.Security == nil, unauthenticated, forbidden)
	addIf(strings.Contains(op.path, "{"), badPath)
	addIf(strings.HasPrefix(op.path, "/v1/"), unknownField)
	if body := op.body(); body != nil {
		codes = append(codes, malformedJSON, unknownField, bodyTimeout, bodyTooLarge, unsupportedMediaType, stock.Overloaded)
		addIf(len(fieldsOf(body.Schema.Value)) > 0, duplicateField)
		addIf(len(body.Schema.Value.Required) > 0 || len(body.Schema.Value.OneOf) > 0, missingField)
	}
	addIf(op.needsKey(), keyMissing, keyInvalid)
	addIf(op.needsLeader(), stock.Overloaded, stock.NoLeader, stock.Draining, stock.DeadlineExceeded, stock.OutcomeUnknown)
	slices.Sort(codes)
	return slices.Compact(codes)
}

// codeNamed returns 0 for an unknown name.
func codeNamed(name string) stock.Code {
	return stock.Code(max(0, slices.IndexFunc(problemTypes[:], func(p problemType) bool { return p.name == name })))
}

func isProblem(status int) bool {
	return status >= http.StatusBadRequest || status == http.StatusTemporaryRedirect
}

// pprofIndex is undocumented because client generators reject its trailing slash.
const pprofIndex = "GET /debug/pprof/"

// checkResponse validates a response of the named route. The name is empty if no route matched.
func (c *contract) checkResponse(name string, a response) error {
	documented := c.Components.Responses["Problem"]
	codes := []stock.Code{badPath, unauthenticated, forbidden, routeNotFound, methodNotAllowed}
	if op, ok := c.ops[name]; ok {
		documented, codes = op.Responses.Default(), op.codes()
		if !isProblem(a.status) {
			documented = op.Responses.Status(a.status)
		}
	}
	if a.header.Get("Holdfast-Shadow") != "" {
		codes = append(codes, stock.Overloaded, degraded)
	}
	if documented == nil {
		return fmt.Errorf("status %d is not documented", a.status)
	}
	errs := []error{c.checkHeaders(documented.Value, a)}
	switch media := documented.Value.Content.Get(a.header.Get("Content-Type")); {
	case media == nil && (a.body != "" || len(documented.Value.Content) > 0):
		errs = append(errs, errors.New("the content type is not documented"))
	case media != nil && media.Schema != nil:
		errs = append(errs, c.ValidateJSON(media.Schema.Value, a.body))
	}
	if isProblem(a.status) {
		var p struct{ Code string }
		errs = append(errs, json.Unmarshal([]byte(a.body), &p))
		if code := codeNamed(p.Code); !slices.Contains(codes, code) || problemTypeOf(code).status != a.status {
			errs = append(errs, fmt.Errorf("code %q is not documented", p.Code))
		}
	}
	return errors.Join(errs...)
}

func (c *contract) checkHeaders(documented *openapi3.Response, a response) error {
	for name := range c.Components.Headers {
		switch header, values := documented.Headers[name], a.header.Values(name); {
		case len(values) == 0 && (header == nil || !header.Value.Required):
		case header == nil || len(values) != 1:
			return fmt.Errorf("header %s must not occur %d times", name, len(values))
		default:
			schema, value := header.Value.Schema.Value, values[0]
			if schema.Type.Is("string") {
				value = quoted(value)
			}
			if err := c.ValidateJSON(schema, value); err != nil {
				return fmt.Errorf("header %s: %w", name, err)
			}
		}
	}
	if len(a.header.Values("Cache-Control")) != 1 {
		return errors.New("not exactly one Cache-Control")
	}
	if a.status == http.StatusServiceUnavailable && a.header.Get("Retry-After") == "" {
		return errors.New("503 without Retry-After")
	}
	return nil
}

func quoted(s string) string { return string(appendValue(nil, s)) }

func routeName(rt *router, r *http.Request) string {
	if route, _ := rt.find(r, new([2]string)); route != nil {
		return route.name
	}
	return ""
}

// checkContract runs for every response that a fixture produces.
func checkContract(t testing.TB, rt *router, r *http.Request, a response) {
	t.Helper()
	if name := routeName(rt, r); name != pprofIndex && a.header.Get("Content-Encoding") == "" {
		if err := spec().checkResponse(name, a); err != nil {
			t.Errorf("%s violates openapi.yaml: %v\n%d %.2000s", name, err, a.status, a.body)
		}
	}
}

// contractHandler applies checkContract to responses on real connections.
type contractHandler struct {
	t    testing.TB
	rt   *router
	next http.Handler // rt, unless a test wraps it
}

func (h *contractHandler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	tee := &teeWriter{ResponseWriter: w, status: http.StatusOK}
	h.next.ServeHTTP(tee, r)
	checkContract(h.t, h.rt, r, response{tee.status, w.Header(), tee.body.String()})
}

type teeWriter struct {
	http.ResponseWriter
	status int
	body   bytes.Buffer
}

func (w *teeWriter) WriteHeader(status int) {
	w.status = status
	w.ResponseWriter.WriteHeader(status)
}

func (w *teeWriter) Write(b []byte) (int, error) {
	w.body.Write(b)
	return w.ResponseWriter.Write(b)
}

func (w *teeWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

func TestContractDetectsWrongResponses(t *testing.T) {
	s := newFixture(t)
	s.sku("shoe", `{"stock":2}`)
	accepted := s.public(postOrder, `{"sku":"shoe","user":"ann"}`, "Idempotency-Key: k")
	refused := s.public(postOrder, `{"sku":"cup","user":"ann"}`, "Idempotency-Key: k")
	replace := func(from, to string) func(*response) {
		return func(a *response) { a.body = strings.ReplaceAll(a.body, from, to) }
	}
	for name, c := range map[string]struct {
		route  string
		from   response
		change func(*response)
		want   string
	}{
		"extra field":         {postOrder, accepted, replace(`{`, `{"price":1,`), "price"},
		"missing field":       {postOrder, accepted, replace(`"user":"ann",`, ""), "missing"},
		"wrong type":          {postOrder, accepted, replace(`"qty":1`, `"qty":"1"`), "qty"},
		"unknown state":       {postOrder, accepted, replace("held", "mislaid"), "state"},
		"wrong time format":   {postOrder, accepted, replace(".000Z", "Z"), "_at"},
		"invalid JSON":        {postOrder, accepted, replace("]}", "]"), "JSON"},
		"wrong status":        {postOrder, accepted, func(a *response) { a.status = 202 }, "202"},
		"wrong content type":  {postOrder, accepted, func(a *response) { a.header.Set("Content-Type", "text/html") }, "content"},
		"missing header":      {postOrder, accepted, func(a *response) { a.header.Del("Location") }, "Location"},
		"wrong header":        {postOrder, accepted, func(a *response) { a.header.Set("Location", "http://x/") }, "Location"},
		"repeated header":     {postOrder, accepted, func(a *response) { a.header.Add("X-Request-Id", "x") }, "X-Request-Id"},
		"extra header":        {postOrder, accepted, func(a *response) { a.header.Set("Retry-After", "1") }, "Retry-After"},
		"wrong route":         {postBatch, accepted, func(*response) {}, "not documented"},
		"unknown code":        {postOrder, refused, replace("sku_not", "user_not"), "user_not_found"},
		"other route's code":  {postOrder, refused, replace("sku_not", "order_not"), "order_not_found"},
		"extra problem field": {postOrder, refused, replace(`{`, `{"price":1,`), "price"},
		"no route":            {"", refused, func(*response) {}, "sku_not_found"},
	} {
		a := response{c.from.status, c.from.header.Clone(), c.from.body}
		c.change(&a)
		if err := spec().checkResponse(c.route, a); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: %v", name, err)
		}
	}
}
