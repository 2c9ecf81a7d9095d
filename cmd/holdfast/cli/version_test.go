package cli

import (
	"regexp"
	"runtime/debug"
	"testing"

	"holdfast/internal/testkit/docstest"
)

func TestRecordedVersion(t *testing.T) {
	checkout := func(modified string) debug.BuildInfo {
		return debug.BuildInfo{
			Main:     debug.Module{Version: "v0.0.0-20260102030405-0f1e2d3c4b5a"},
			Settings: []debug.BuildSetting{{Key: "vcs.revision", Value: "0f1e"}, {Key: "vcs.modified", Value: modified}},
		}
	}
	for name, c := range map[string]struct {
		info            debug.BuildInfo
		version, commit string
	}{
		"go run":            {info: debug.BuildInfo{Main: debug.Module{Version: "(devel)"}}},
		"go install":        {info: debug.BuildInfo{Main: debug.Module{Version: "v0.7.1", Sum: "h1:x"}}, version: "0.7.1"},
		"checkout":          {info: checkout("false"), commit: "0f1e"},
		"modified checkout": {info: checkout("true"), commit: "0f1e-modified"},
	} {
		if got := recordedVersion(&c.info); got.Version != c.version || got.Commit != c.commit {
			t.Errorf("%s: got %+v, want version %q and commit %q", name, got, c.version, c.commit)
		}
	}
}

func TestVersionsAgree(t *testing.T) {
	const (
		npm     = `"name": "holdfast-[a-z-]+",\s+"version": "(.*)"`
		image   = `image: holdfast:(.*)`
		maven   = `<artifactId>holdfast-[a-z-]+</artifactId>\s+<version>(\d.*)</version>`
		inGuide = `(?:holdfast[a-z_-]*[-_:]|@v)(\d+\.\d+\.\d+)`
	)
	for _, c := range []struct{ file, pattern string }{
		{"CHANGELOG.md", `\A(?s:.*?)\n## (\d\S*)`},
		{"deploy/compose.yaml", image},
		{"deploy/compose-cluster.yaml", image},
		{"deploy/helm/holdfast/Chart.yaml", `(?m)^(?:version|appVersion): "?([^"\s]+)`},
		{"docs/operating/install.md", inGuide},
		{"docs/operating/node.md", inGuide},
		{"CONTRIBUTING.md", inGuide},
		{"sdk/java/README.md", inGuide},
		{"sdk/java/README.md", maven},
		{"sdk/java/pom.xml", maven},
		{"sdk/java/client/pom.xml", maven},
		{"sdk/java/junit/README.md", maven},
		{"sdk/java/junit/pom.xml", maven},
		{"sdk/java/spring-boot-starter/README.md", maven},
		{"sdk/java/spring-boot-starter/pom.xml", maven},
		{"sdk/examples/spring-shop/pom.xml", `<holdfast.version>(.*)</`},
		{"sdk/python/pyproject.toml", `(?m)^version = "(.*)"`},
		{"sdk/typescript/README.md", inGuide},
		{"sdk/typescript/package.json", npm},
		{"sdk/typescript/package-lock.json", npm},
		{"sdk/vendure/README.md", inGuide},
		{"sdk/vendure/package.json", npm},
		{"sdk/vendure/package.json", `"holdfast-sdk": "\^(.*)"`},
		{"sdk/vendure/package-lock.json", npm},
	} {
		found := regexp.MustCompile(c.pattern).FindAllStringSubmatch(docstest.Read(t, c.file), -1)
		if len(found) == 0 {
			t.Errorf("%s has no version that matches %s", c.file, c.pattern)
		}
		for _, match := range found {
			if match[1] != release {
				t.Errorf("%s has version %s, but the release is %s", c.file, match[1], release)
			}
		}
	}
}
