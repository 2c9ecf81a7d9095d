package api

import (
	"bytes"
	"cmp"
	"compress/gzip"
	_ "embed"
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v3"
)

//go:embed openapi.yaml
var openAPISource []byte

// openAPIDocument is the response to GET /openapi.json on one listener.
type openAPIDocument struct {
	json, gzip []byte
	etag       string
}

type jsonObject = map[string]any

// buildOpenAPI adapts openapi.yaml to this node and listener. The public listener describes only
// its own paths. The admin listener describes all paths, and the webhooks.
func (rt *router) buildOpenAPI() openAPIDocument {
	var doc jsonObject
	if err := yaml.Unmarshal(openAPISource, &doc); err != nil {
		panic(err) // tests validate the embedded file
	}
	doc["info"].(jsonObject)["version"] = cmp.Or(rt.server.cfg.Build.Version, "unknown")
	if rt.server.cfg.Keys != nil {
		doc["security"] = []jsonObject{{"apiKey": []any{}}}
	}
	paths := doc["paths"].(jsonObject)
	for path, item := range paths {
		if slices.ContainsFunc(rt.routes, func(r *route) bool { return r.name == r.method+" "+path }) {
			rt.localizePath(path, item.(jsonObject))
		} else if !rt.admin {
			delete(paths, path)
		}
	}
	if !rt.admin {
		delete(doc, "webhooks")
	}
	all := doc["components"].(jsonObject)
	used := map[string]jsonObject{"securitySchemes": all["securitySchemes"].(jsonObject)}
	collectComponents(used, all, []any{paths, doc["webhooks"]})
	doc["components"] = used

	text := appendValue(nil, doc)
	var compressed bytes.Buffer
	w := gzip.NewWriter(&compressed)
	_, _ = w.Write(text) // writes to memory cannot fail
	_ = w.Close()
	return openAPIDocument{json: text, gzip: compressed.Bytes(), etag: weakETag(text)}
}

// localizePath leaves the servers of a path only to the operations that this listener lacks.
func (rt *router) localizePath(path string, item jsonObject) {
	for method, value := range item {
		operation, isOperation := value.(jsonObject)
		name := strings.ToUpper(method) + " " + path
		if isOperation && !slices.ContainsFunc(rt.routes, func(r *route) bool { return r.name == name }) {
			operation["servers"] = item["servers"]
		}
	}
	delete(item, "servers")
}

var componentRef = regexp.MustCompile(`"#/components/(\w+)/([\w-]+)"`)

// collectComponents adds to used every component that v refers to, directly or indirectly.
func collectComponents(used map[string]jsonObject, all jsonObject, v any) {
	for _, ref := range componentRef.FindAllStringSubmatch(string(appendValue(nil, v)), -1) {
		kind := ref[1]
		name := ref[2]
		if used[kind] == nil {
			used[kind] = jsonObject{}
		}
		if used[kind][name] == nil {
			used[kind][name] = all[kind].(jsonObject)[name]
			collectComponents(used, all, used[kind][name])
		}
	}
}

func (req *request) getOpenAPI() *problem {
	doc := req.router.openAPI()
	h := req.w.Header()
	h.Set("Cache-Control", "no-cache")
	h.Set("Vary", "Accept-Encoding")
	switch {
	case req.notModified(doc.etag):
	case acceptsGzip(req.r.Header["Accept-Encoding"]):
		h.Set("Content-Encoding", "gzip")
		req.write(http.StatusOK, contentJSON, doc.gzip)
	default:
		req.write(http.StatusOK, contentJSON, doc.json)
	}
	return nil
}

// acceptsGzip reports whether gzip is acceptable and ranks at least as high as identity (RFC 9110,
// section 12.5.3).
func acceptsGzip(acceptEncoding []string) bool {
	weights := map[string]float64{}
	for coding := range strings.SplitSeq(strings.ToLower(strings.Join(acceptEncoding, ",")), ",") {
		name, params, _ := strings.Cut(coding, ";")
		weight := 1.0
		if _, q, ok := strings.Cut(params, "="); ok {
			// an invalid weight counts as 0
			weight, _ = strconv.ParseFloat(strings.TrimSpace(q), 64)
		}
		weights[strings.Replace(strings.TrimSpace(name), "x-gzip", "gzip", 1)] = weight
	}
	weight, ok := weights["gzip"]
	if !ok {
		weight = weights["*"]
	}
	return weight > 0 && weight >= weights["identity"]
}
