// Package compattest shows that this build reads the files of every release. It has only tests.
//
// testdata has one folder per release, which that release's build wrote. Each zip file in it is a
// fixture: files of a real node, and record.json with the responses of that node. surface.txt lists
// the public names. Start reading at read_test.go; write_test.go adds the folder of a new release.
//
// Invariants:
//
//   - A release's folder never changes. If a test fails, the build is wrong, not the folder.
//   - A node's clock continues from its record, so today's date has no effect.
//   - A fixture has its own requests, so the scenario may change without breaking older fixtures.
//
// See docs/reference/compatibility.md.
package compattest
