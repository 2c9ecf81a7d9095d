// This file checks the references to the documentation in all kinds of text: comments, messages,
// scripts, configuration and the SDKs. It also checks that the indexes are complete.

package lint

import (
	"path"
	"regexp"
	"strings"
)

const (
	docsDir    = "docs"
	recordsDir = "docs/design/adr"
	indexName  = "README.md"
)

var (
	pagePath = regexp.MustCompile(`\bdocs/[\w/-]+\.md\b`)
	// recordCitation allows a line break and a comment marker before the number.
	recordCitation = regexp.MustCompile(`\bADR[\s/#*]+(\d+)\b`)
	recordPath     = regexp.MustCompile(`^` + recordsDir + `/0*(\d+)-`)
)

// checkReferences requires every page and every decision record that a text cites to exist.
func checkReferences(t *Tree) []Finding {
	records := map[string]bool{}
	for p := range t.paths {
		if m := recordPath.FindStringSubmatch(p); m != nil {
			records[m[1]] = true
		}
	}
	var found []Finding
	for _, f := range t.texts {
		if hasLintSamples(f.path) {
			continue
		}
		for _, at := range pagePath.FindAllStringIndex(f.text, -1) {
			if page := f.text[at[0]:at[1]]; !t.paths[page] {
				found = append(found, f.findingAt(at[0], "no such page: "+page))
			}
		}
		for _, at := range recordCitation.FindAllStringSubmatchIndex(f.text, -1) {
			if number := f.text[at[2]:at[3]]; !records[number] {
				found = append(found, f.findingAt(at[0], "no such decision record: "+number))
			}
		}
	}
	return found
}

// hasLintSamples reports whether a file is a test of this package, whose samples invent pages.
func hasLintSamples(file string) bool {
	return path.Dir(file) == "internal/testkit/lint" && strings.HasSuffix(file, "_test.go")
}

// findingAt returns a finding for the line that contains a byte offset.
func (f textFile) findingAt(offset int, text string) Finding {
	return Finding{Path: f.path, Line: 1 + strings.Count(f.text[:offset], "\n"), Text: text}
}

// checkIndex requires a link to every page below docs, from the index of the documentation or from
// that of the decision records.
func checkIndex(t *Tree) []Finding {
	mainIndex := path.Join(docsDir, indexName)
	recordsIndex := path.Join(recordsDir, indexName)
	listed := map[string]bool{mainIndex: true}
	eachLine(t, func(f textFile, _ int, line string) {
		if f.path != mainIndex && f.path != recordsIndex {
			return
		}
		for _, m := range mdLink.FindAllStringSubmatch(line, -1) {
			listed[path.Join(path.Dir(f.path), m[1])] = true
		}
	})
	var found []Finding
	for _, f := range t.texts {
		isPage := strings.HasPrefix(f.path, docsDir+"/") && path.Ext(f.path) == ".md"
		if isPage && !listed[f.path] {
			found = append(found, Finding{Path: f.path, Text: "add the page to its index"})
		}
	}
	return found
}
