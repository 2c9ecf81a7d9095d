package lint

import (
	"cmp"
	"fmt"
	"go/ast"
	"net/url"
	"path"
	"regexp"
	"strings"
	"unicode/utf8"
)

// The patterns are put together from parts so that this file does not break its own rule.
var (
	unfinished   = regexp.MustCompile(`\b(TO` + `DO|FIX` + `ME|XX` + `X|HA` + `CK)\b`)
	machinePaths = regexp.MustCompile(`(^|[\s"'` + "`" + `(=:])/(wo` + `rk|ro` + `ot|ho` + `me/\w+|Us` + `ers/\w+)(/|\b)`)
)

// checkText looks for marks of unfinished work and for paths of one machine, in code and
// documentation alike.
func checkText(t *Tree) []Finding {
	var found []Finding
	for _, f := range t.texts {
		for i, line := range strings.Split(f.text, "\n") {
			if mark := unfinished.FindString(line); mark != "" {
				found = append(found, Finding{Path: f.path, Line: i + 1, Text: mark + ": finish it or open an issue"})
			}
			if machinePaths.MatchString(line) {
				found = append(found, Finding{Path: f.path, Line: i + 1, Text: "a path of one machine"})
			}
		}
	}
	return found
}

const maxCommentWidth = 100 // columns; a tab counts as 4

func checkCommentWidth(t *Tree) []Finding {
	var found []Finding
	for _, f := range t.files {
		lines := strings.Split(strings.ReplaceAll(f.text, "\t", "    "), "\n")
		for _, group := range f.ast.Comments {
			for n := f.line(group); n <= f.endLine(group); n++ {
				if width := utf8.RuneCountInString(lines[n-1]); width > maxCommentWidth {
					found = append(found, Finding{Path: f.path, Line: n, Text: fmt.Sprintf("%d columns", width)})
				}
			}
		}
	}
	return found
}

// markers are phrases that personify software or replace a noun with a vague pronoun.
var markers = regexp.MustCompile(`(?i)\b(says|told|knows|asks|hears|under\sway|on\sits\sway|goes\son|stands|` +
	`whoever|nobody|somebody|(one|those)\sthat)\b`)

// checkMarkers keeps the number of markers in comments and pages at zero.
func checkMarkers(t *Tree) []Finding {
	var found []Finding
	scan := func(file string, line int, text string) {
		for _, at := range markers.FindAllStringIndex(text, -1) {
			phrase := strings.ReplaceAll(text[at[0]:at[1]], "\n", " ")
			found = append(found, Finding{Path: file, Line: line + strings.Count(text[:at[0]], "\n"), Text: "rewrite without: " + phrase})
		}
	}
	for _, f := range t.files {
		for _, group := range f.ast.Comments {
			scan(f.path, f.line(group), group.Text())
		}
	}
	for _, f := range t.texts {
		if path.Ext(f.path) == ".md" {
			scan(f.path, 1, f.text)
		}
	}
	return found
}

var (
	mdLink   = regexp.MustCompile(`\]\(([^)\s]+)\)`)
	webLink  = regexp.MustCompile("https?://([^/\\s`\"'|)>]+)")
	citation = regexp.MustCompile(`[A-Za-z0-9_.*/-]+`)
	testName = regexp.MustCompile(`\b(Test|Fuzz|Benchmark)[A-Z][A-Za-z0-9_]*`)
	loopback = regexp.MustCompile(`^(127\.0\.0\.1|localhost|\[::1\])(:\S*)?$`)
)

// checkLinks requires every link in the documentation to lead to a file of the repository.
func checkLinks(t *Tree) []Finding {
	var found []Finding
	eachLine(t, func(f textFile, n int, line string) {
		for _, m := range mdLink.FindAllStringSubmatch(line, -1) {
			target, _, _ := strings.Cut(m[1], "#")
			if target == "" || strings.Contains(target, "://") {
				continue
			}
			file, err := url.PathUnescape(target)
			if err != nil || path.IsAbs(file) || !t.paths[path.Join(path.Dir(f.path), file)] {
				found = append(found, Finding{Path: f.path, Line: n, Text: "the link leads nowhere: " + m[1]})
			}
		}
		for _, m := range webLink.FindAllStringSubmatch(line, -1) {
			if !loopback.MatchString(m[1]) {
				found = append(found, Finding{Path: f.path, Line: n, Text: "points outside the repository: " + m[0]})
			}
		}
	})
	return found
}

// checkCited requires every Go file, page and package that the documentation names to be there, and
// every page that a Go comment names.
func checkCited(t *Tree) []Finding {
	bases := map[string]bool{}
	for p := range t.paths {
		bases[path.Base(p)] = true
	}
	missing := func(token, from string) bool {
		if !strings.Contains(token, "/") && bases[token] {
			return false
		}
		return !t.paths[path.Clean(token)] && !t.paths[path.Join(path.Dir(from), token)]
	}
	var found []Finding
	eachLine(t, func(f textFile, n int, line string) {
		// checkLinks looks at the targets
		line = mdLink.ReplaceAllString(webLink.ReplaceAllString(line, " "), "]")
		for _, token := range citations(line) {
			if missing(token, f.path) {
				found = append(found, Finding{Path: f.path, Line: n, Text: "cites a file that is not there: " + token})
			}
		}
	})
	for _, f := range t.files {
		for _, group := range f.ast.Comments {
			for _, token := range citations(group.Text()) {
				if path.Ext(token) == ".md" && missing(token, f.path) {
					found = append(found, Finding{Path: f.path, Line: f.line(group), Text: "cites a page that is not there: " + token})
				}
			}
		}
	}
	return found
}

// citations returns the tokens of a text that name files of ours.
func citations(text string) []string {
	var found []string
	for _, token := range citation.FindAllString(text, -1) {
		token = strings.TrimRight(strings.TrimSuffix(token, "/..."), ".")
		if isCitation(token) {
			found = append(found, token)
		}
	}
	return found
}

// isCitation reports whether a token names a file of ours: a Go file or a page, or a command's
// ./path.
func isCitation(token string) bool {
	if strings.Contains(token, "*") || token == "." || strings.Trim(token, "./") == "" {
		return false
	}
	switch path.Ext(token) {
	case ".go", ".md":
		return path.Ext(token) != path.Base(token)
	}
	return strings.HasPrefix(token, "./")
}

// checkCitedTests requires every test that the documentation names to exist.
func checkCitedTests(t *Tree) []Finding {
	tests := map[string]bool{}
	for _, f := range t.files {
		for _, decl := range f.ast.Decls {
			if fn, ok := decl.(*ast.FuncDecl); ok && f.test && fn.Recv == nil {
				tests[fn.Name.Name] = true
			}
		}
	}
	var found []Finding
	eachLine(t, func(f textFile, n int, line string) {
		for _, name := range testName.FindAllString(line, -1) {
			if !tests[name] {
				found = append(found, Finding{Path: f.path, Line: n, Text: fmt.Sprintf("names a test that is not there: %s", name)})
			}
		}
	})
	return found
}

// eachLine calls visit with each line of each page, counted from 1.
func eachLine(t *Tree, visit func(f textFile, n int, line string)) {
	for _, f := range t.texts {
		if path.Ext(f.path) != ".md" {
			continue
		}
		for i, line := range strings.Split(f.text, "\n") {
			visit(f, i+1, line)
		}
	}
}

const (
	promisePage  = "docs/reference/guarantees.md"
	promiseCount = 11
)

var promiseHeading = regexp.MustCompile(`^## (\d+)\. `)

// checkPromises requires each promise once on its page, and at least one test named under each.
func checkPromises(t *Tree) []Finding {
	headings := [promiseCount + 1]int{}
	tests := [promiseCount + 1]int{}
	for _, f := range t.texts {
		if f.path == promisePage {
			countPromises(f.text, &headings, &tests)
		}
	}
	var found []Finding
	for n := 1; n <= promiseCount; n++ {
		switch {
		case headings[n] != 1:
			found = append(found, Finding{Path: promisePage, Text: fmt.Sprintf("promise %d has %d headings, not one", n, headings[n])})
		case tests[n] == 0:
			found = append(found, Finding{Path: promisePage, Text: fmt.Sprintf("promise %d names no test", n)})
		}
	}
	return found
}

func countPromises(page string, headings, tests *[promiseCount + 1]int) {
	n := 0
	for line := range strings.Lines(page) {
		if strings.HasPrefix(line, "## ") {
			n = 0
			if m := promiseHeading.FindStringSubmatch(line); m != nil {
				if _, err := fmt.Sscan(m[1], &n); err != nil || n > promiseCount {
					n = 0
				}
				headings[n]++
			}
		}
		tests[n] += len(testName.FindAllString(line, -1))
	}
}

var (
	mdHeading   = regexp.MustCompile(`(?m)^#+ (.*)$`)
	notInAnchor = regexp.MustCompile(`[^\w -]`)
)

// checkAnchors requires a heading for the fragment of every link.
func checkAnchors(t *Tree) []Finding {
	anchors := map[string]bool{}
	eachLine(t, func(f textFile, _ int, line string) {
		if m := mdHeading.FindStringSubmatch(line); m != nil {
			words := notInAnchor.ReplaceAllString(strings.ToLower(m[1]), "")
			anchors[f.path+"#"+strings.ReplaceAll(words, " ", "-")] = true
		}
	})
	var found []Finding
	eachLine(t, func(f textFile, n int, line string) {
		for _, m := range mdLink.FindAllStringSubmatch(line, -1) {
			file, fragment, ok := strings.Cut(m[1], "#")
			if ok && !anchors[path.Join(path.Dir(f.path), cmp.Or(file, path.Base(f.path)))+"#"+fragment] {
				found = append(found, Finding{Path: f.path, Line: n, Text: "no such heading: " + m[1]})
			}
		}
	})
	return found
}

const resourcePage = "docs/operating/security.md"

// checkSharedResources requires each row of the table of shared resources to name a test.
// checkCitedTests requires that test to exist.
func checkSharedResources(t *Tree) []Finding {
	const headerRows = 2
	var found []Finding
	inSection := false
	rows := 0
	eachLine(t, func(f textFile, n int, line string) {
		switch {
		case f.path != resourcePage:
		case strings.HasPrefix(line, "#"):
			inSection = line == "## Shared resources"
		case inSection && strings.HasPrefix(line, "|"):
			rows++
			if rows > headerRows && !testName.MatchString(line) {
				found = append(found, Finding{Path: f.path, Line: n, Text: "the shared resource names no test"})
			}
		}
	})
	if rows <= headerRows {
		found = append(found, Finding{Path: resourcePage, Text: "the table of shared resources is missing"})
	}
	return found
}
