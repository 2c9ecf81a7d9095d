// Package contracttest validates JSON against the schemas of openapi.yaml, for the tests of the API
// and of the relay. It is stricter than the document: it enforces x-max-bytes and rejects
// undocumented fields.
package contracttest

import (
	"encoding/json"
	"fmt"
	"maps"
	"path"
	"slices"

	"github.com/getkin/kin-openapi/openapi3"
	"go.yaml.in/yaml/v3"
)

type jsonObject = map[string]any

// Contract is an OpenAPI document with tightened schemas.
type Contract struct {
	*openapi3.T
	// Bases has the name of the schema that a schema extends with allOf.
	Bases map[string]string

	requests []string
	formats  map[string]openapi3.StringFormatValidator
}

// Load parses a document in YAML or JSON, and panics if it is invalid. The schemas that requests
// names reject undocumented fields only if the document does, so that a test can check that.
func Load(source []byte, requests ...string) *Contract {
	raw := ParseYAML(source)
	c := &Contract{Bases: map[string]string{}, requests: requests, formats: map[string]openapi3.StringFormatValidator{}}
	schemas := raw["components"].(jsonObject)["schemas"].(jsonObject)
	WalkObjects("", schemas, rewriteNewKeywords)
	for name, schema := range schemas {
		c.inherit(name, schemas)
		c.tighten(name, schema.(jsonObject))
	}
	tightened, err := json.Marshal(raw)
	if err != nil {
		panic(err)
	}
	c.T, err = openapi3.NewLoader().LoadFromData(tightened)
	if err != nil {
		panic(err)
	}
	return c
}

// ParseYAML returns a document as maps and slices, and panics if it is invalid.
func ParseYAML(source []byte) (doc jsonObject) {
	if err := yaml.Unmarshal(source, &doc); err != nil {
		panic(err)
	}
	return doc
}

// WalkObjects visits every object in v with its path, the children before their parent.
func WalkObjects(at string, v any, visit func(at string, o jsonObject)) {
	switch v := v.(type) {
	case []any:
		for i, item := range v {
			WalkObjects(fmt.Sprint(at, "/", i), item, visit)
		}
	case jsonObject:
		for name, member := range v {
			WalkObjects(at+"/"+name, member, visit)
		}
		visit(at, v)
	}
}

// rewriteNewKeywords expresses const and contains with keywords of OpenAPI 3.0, because the
// library's default validator ignores both.
func rewriteNewKeywords(_ string, schema jsonObject) {
	if value, ok := schema["const"]; ok {
		schema["enum"] = []any{value}
	}
	if item, ok := schema["contains"]; ok {
		schema["not"] = jsonObject{"items": jsonObject{"not": item}}
	}
}

// inherit replaces allOf with one object, so that tighten can reject all other fields.
func (c *Contract) inherit(name string, schemas jsonObject) {
	schema := schemas[name].(jsonObject)
	parts, ok := schema["allOf"].([]any)
	if !ok {
		return
	}
	c.Bases[name] = path.Base(parts[0].(jsonObject)["$ref"].(string))
	base := schemas[c.Bases[name]].(jsonObject)
	added := parts[1].(jsonObject)
	maps.Copy(added["properties"].(jsonObject), base["properties"].(jsonObject))
	required, _ := added["required"].([]any)
	added["required"] = slices.Concat(base["required"].([]any), required)
	maps.Copy(schema, added)
	delete(schema, "allOf")
}

func (c *Contract) tighten(name string, schema jsonObject) {
	if schema["properties"] != nil && !slices.Contains(c.requests, name) {
		schema["additionalProperties"] = false
	}
	if limit, ok := schema["x-max-bytes"].(int); ok {
		schema["format"] = name
		c.formats[name] = openapi3.NewCallbackValidator(func(s string) error {
			if len(s) > limit {
				return fmt.Errorf("more than %d bytes", limit)
			}
			return nil
		})
	}
}

// ValidateJSON checks text against one of the contract's schemas.
func (c *Contract) ValidateJSON(schema *openapi3.Schema, text string) error {
	var value any
	if err := json.Unmarshal([]byte(text), &value); err != nil {
		return err
	}
	return schema.VisitJSON(value, openapi3.WithStringFormatValidators(c.formats))
}
