package cli

import (
	"cmp"
	"runtime"
	"runtime/debug"
	"strings"

	"github.com/spf13/cobra"

	"holdfast/client"
)

// release is the version of this source tree. "make release" reads it from this line, and
// TestVersionsAgree lists the files that repeat it.
const release = "0.1.0"

// The linker sets these. Go's own record is not enough, because it has no commit in a build
// without a repository, such as deploy/Dockerfile, or with -buildvcs=false.
var version, commit string

func (a *app) versionCommand() *cobra.Command {
	return &cobra.Command{
		Use: "version", Short: "Print the version", Example: "  holdfast version -o json", Args: exactly(),
		RunE: func(*cobra.Command, []string) error {
			v := build()
			t := newTable("VERSION", "COMMIT", "GO", "PLATFORM")
			t.add(v.Version, v.Commit, v.Go, runtime.GOOS+"/"+runtime.GOARCH)
			return a.print(v, t)
		},
	}
}

// build returns the version information embedded in the binary.
func build() client.Version {
	var recorded client.Version
	if info, ok := debug.ReadBuildInfo(); ok {
		recorded = recordedVersion(info)
	}
	return client.Version{
		Version: cmp.Or(version, recorded.Version, release),
		Commit:  cmp.Or(commit, recorded.Commit),
		Go:      runtime.Version(),
	}
}

// recordedVersion returns the version of a downloaded module, or the commit of a checkout.
func recordedVersion(info *debug.BuildInfo) client.Version {
	var v client.Version
	// Only a download has a checksum. In a checkout, Go derives a version from the previous tag.
	if info.Main.Sum != "" {
		v.Version = strings.TrimPrefix(info.Main.Version, "v")
	}
	for _, s := range info.Settings {
		switch {
		case s.Key == "vcs.revision":
			v.Commit = s.Value
		case s.Key == "vcs.modified" && s.Value == "true" && v.Commit != "":
			v.Commit += "-modified"
		}
	}
	return v
}
