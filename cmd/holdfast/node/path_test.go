package node

import (
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"

	"holdfast/internal/testkit/docstest"
)

func TestStepCommentsMatchTheDocumentedPath(t *testing.T) {
	const page = "docs/design/architecture.md"
	var got, want []string
	row := regexp.MustCompile("(?m)^\\| (\\d+) \\| `(\\S+)` \\| `\\S+` \\|")
	for _, m := range row.FindAllStringSubmatch(docstest.Read(t, page), -1) {
		want = append(want, m[2]+":"+m[1])
	}
	if len(want) < 10 {
		t.Fatalf("vacuous: %d steps", len(want))
	}
	comment := regexp.MustCompile(`(?m)^// Step (\d+) of an order:`)
	err := fs.WalkDir(os.DirFS("../../.."), ".", func(name string, d fs.DirEntry, err error) error {
		if err != nil || name == "." {
			return err
		}
		foreign := strings.HasPrefix(d.Name(), ".") || d.Name() == "node_modules"
		if d.IsDir() && foreign {
			return fs.SkipDir
		}
		if d.IsDir() || path.Ext(name) != ".go" {
			return nil
		}
		for _, m := range comment.FindAllStringSubmatch(docstest.Read(t, name), -1) {
			got = append(got, name+":"+m[1])
		}
		return nil
	})
	slices.Sort(got)
	slices.Sort(want)
	if err != nil || !slices.Equal(got, want) {
		t.Errorf("step comments: %v\n%s: %v\nerror: %v", got, page, want, err)
	}
}
