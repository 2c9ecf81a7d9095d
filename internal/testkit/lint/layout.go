package lint

import (
	"path"
	"slices"
	"strings"
)

// topLevel lists all folders at the root of the repository.
var topLevel = slices.Concat(folders, []string{"deploy", "docs"})

// sourceExtensions mark a folder as a part of the repository. A user's data directory, keys or
// configuration have no such files.
var sourceExtensions = []string{".go", ".md", ".sh", ".js", ".mjs", ".ts", ".py"}

// checkTopLevel keeps the folders of the design from being lost among others. It ignores hidden
// folders, and build output; see skipDir.
func checkTopLevel(t *Tree) []Finding {
	present := map[string]bool{}
	for p := range t.paths {
		folder, file, _ := strings.Cut(p, "/")
		if slices.Contains(sourceExtensions, path.Ext(file)) && !strings.HasPrefix(folder, ".") {
			present[folder] = true
		}
	}
	var found []Finding
	for folder := range present {
		if !slices.Contains(topLevel, folder) {
			found = append(found, Finding{Path: folder, Text: "move this folder into one of " + strings.Join(topLevel, ", ")})
		}
	}
	for _, folder := range topLevel {
		if !t.paths[folder] {
			found = append(found, Finding{Path: folder, Text: "this top-level folder is missing"})
		}
	}
	return found
}

// checkReservedName rejects packages in a directory that many build tools delete, and that many
// ignore files hide.
func checkReservedName(t *Tree) []Finding {
	const reserved = "target"
	var found []Finding
	for _, f := range t.files {
		if f.ast.Name.Name == reserved || slices.Contains(strings.Split(f.dir, "/"), reserved) {
			found = append(found, Finding{Path: f.path, Text: "build tools and ignore files claim the name " + reserved + "; choose another"})
		}
	}
	return found
}
