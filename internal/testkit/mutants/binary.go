package mutants

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"go/ast"
	"go/parser"
	gotoken "go/token"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
)

// selector is the environment variable that names the active mutant of a binary.
const selector = "TEST_MUTANT"

// switchable returns the mutant as an edit that has no effect unless the selector names it: a
// mutated copy of the enclosing function, inserted at the start of the original. Many such mutants
// share one binary, which saves most of their time (Untch, Offutt, Harrold, "Mutation Analysis
// Using Mutant Schemata", 1993). ok is false for a mutant outside a function, such as in a table.
func (s site) switchable() (e edit, ok bool) {
	signature, body := s.enclosingFunction()
	if body == nil {
		return edit{}, false
	}
	start := offset(body.Pos())
	mutated := s.source[start:s.edit.start] + s.edit.text + s.source[s.edit.end:offset(body.End())]
	// A closure gives the copy its own labels and named results.
	call := fmt.Sprintf("func() %s(); return", mutated)
	if r := signature.Results; r != nil {
		call = fmt.Sprintf("return func() %s %s()", s.source[offset(r.Pos()):offset(r.End())], mutated)
	}
	guarded := fmt.Sprintf("if activeMutant == %q { %s };", s.name, call)
	return edit{start + 1, start + 1, guarded}, true
}

// enclosingFunction returns the outermost function whose body contains the mutant, or nil.
func (s site) enclosingFunction() (signature *ast.FuncType, body *ast.BlockStmt) {
	file, err := parser.ParseFile(gotoken.NewFileSet(), s.path, s.source, parser.SkipObjectResolution)
	if err != nil {
		return nil, nil // The compiler reports it.
	}
	for node := range ast.Preorder(file) {
		switch f := node.(type) {
		case *ast.FuncDecl:
			signature, body = f.Type, f.Body
		case *ast.FuncLit:
			signature, body = f.Type, f.Body
		}
		if body != nil && offset(body.Pos()) <= s.edit.start && s.edit.end <= offset(body.End()) {
			return signature, body
		}
	}
	return nil, nil
}

// offset converts a position in the first file of a file set.
func offset(p gotoken.Pos) int { return int(p) - 1 }

var packageClause = regexp.MustCompile(`(?m)^package \w+`)

// mutatedFiles returns the files that differ from the product's, by path. A site that is not
// switchable is always active, so it must be the only one.
func mutatedFiles(sites []site) map[string]string {
	files := map[string]string{}
	edits := map[string][]edit{}
	for _, s := range sites {
		e, ok := s.switchable()
		if !ok {
			e = s.edit
		}
		files[s.path] = s.source
		edits[s.path] = append(edits[s.path], e)
		files[filepath.Join(filepath.Dir(s.path), "active_mutant.go")] = fmt.Sprintf(
			"%s; import \"os\"; var activeMutant = os.Getenv(%q)", packageClause.FindString(s.source), selector)
	}
	for path, list := range edits {
		source := files[path]
		// From the end, so that an edit does not move the next one.
		slices.SortStableFunc(list, func(a, b edit) int { return b.start - a.start })
		for _, e := range list {
			source = e.apply(source)
		}
		if strings.Contains(source, "time.Now") && !strings.Contains(source, `"time"`) {
			source = packageClause.ReplaceAllString(source, `$0; import "time"`)
		}
		files[path] = source
	}
	return files
}

// goWithMutants runs a go command in dir that reads the mutated files, which it writes to scratch.
func goWithMutants(ctx context.Context, dir, scratch string, sites []site, verb string, args ...string) error {
	replace := map[string]string{}
	for path, source := range mutatedFiles(sites) {
		copied := filepath.Join(scratch, strconv.Itoa(len(replace))+"-"+filepath.Base(path))
		replace[path] = copied
		if err := os.WriteFile(copied, []byte(source), 0o600); err != nil {
			return err
		}
	}
	overlay := filepath.Join(scratch, "overlay.json")
	mapping, err := json.Marshal(map[string]map[string]string{"Replace": replace})
	err = errors.Join(err, os.WriteFile(overlay, mapping, 0o600))
	if err != nil {
		return err
	}
	cmd := exec.CommandContext(ctx, "go", append([]string{verb, "-overlay", overlay}, args...)...)
	cmd.Dir = dir
	cmd.Env = append(cmd.Environ(), "GOGC=400")
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%w: %w: %s", errInvalid, err, out)
	}
	return nil
}

// binary is the compiled tests of one package, with mutants in the product.
type binary struct {
	path string
	dir  string // of the package, where its tests expect to run
}

// compile builds the tests of testDir. root is the module's absolute path, and scratch is an empty
// directory.
func compile(ctx context.Context, root, scratch, testDir string, sites []site) (binary, error) {
	b := binary{path: filepath.Join(scratch, "mutants.test"), dir: filepath.Join(root, testDir)}
	return b, goWithMutants(ctx, b.dir, scratch, sites, "test", "-c", "-vet=off", "-o", b.path)
}

// run runs the tests that match a pattern, up to the first failure. active names a mutant, or is
// empty.
func (b binary) run(ctx context.Context, active, pattern string, timeout time.Duration) (string, error) {
	cmd := exec.CommandContext(ctx, b.path, "-test.v", "-test.failfast", "-test.run", pattern, "-test.timeout", timeout.String())
	cmd.Dir = b.dir
	cmd.Env = append(cmd.Environ(), selector+"="+active, "LONG_TESTS=1", "GOGC=400")
	// Expected failures must not litter the tree.
	cmd.Env = append(cmd.Env, "RAPID_NOFAILFILE=true")
	// A test that panics may leave processes that hold the output open.
	cmd.WaitDelay = time.Second
	out, err := cmd.CombinedOutput()
	return string(out), err
}

// kill runs the mutant's tests with the bug active and returns the first test that failed or was
// still running after timeout.
func (b binary) kill(ctx context.Context, m mutant, timeout time.Duration) (string, error) {
	out, err := b.run(ctx, m.name, m.tests, timeout)
	if err == nil {
		return "", fmt.Errorf("%w: %s: %s", errSurvived, m.name, m.effect)
	}
	if test := firstFailure(out); test != "" {
		return test, nil
	}
	return "", fmt.Errorf("%w %s: %w: %s", errInvalid, m.name, err, out)
}

var (
	failedTest  = regexp.MustCompile(`(?m)^\s*--- FAIL: (Test\w+)`)
	startedTest = regexp.MustCompile(`(?m)^=== RUN   (Test\w+)`)
)

// firstFailure parses the output of "go test -v". After a panic or a timeout it returns the test
// that started last.
func firstFailure(out string) string {
	if found := failedTest.FindStringSubmatch(out); found != nil {
		return found[1]
	}
	before, _, panicked := strings.Cut(out, "panic: ")
	if started := startedTest.FindAllStringSubmatch(before, -1); panicked && started != nil {
		return started[len(started)-1][1]
	}
	return ""
}
