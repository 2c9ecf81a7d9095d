package sdktest

import (
	"crypto/sha256"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/rogpeppe/go-internal/lockedfile"

	"holdfast/internal/testkit/longtest"
	"holdfast/internal/testkit/programtest"
	"holdfast/internal/testkit/racetest"
)

const (
	javaDir = "sdk/java"
	// quickJVM saves the optimizing compiler's time, which a short run does not earn back.
	quickJVM = "-XX:TieredStopAtLevel=1 -XX:+UseSerialGC"
	// unusedBuildAge is the time after which the cache drops a build.
	unusedBuildAge = 24 * time.Hour
)

// JavaBuild is a built copy of sdk/java. Tests share it, so they must not change its sources.
type JavaBuild struct {
	Dir string
	// artifacts has the installed modules. They stay outside the local repository, because the
	// builds of different checkouts have the same version.
	artifacts string
}

// Java builds and installs all modules of sdk/java, without running their tests. A build is slow,
// so it is cached by the hash of its sources, and shared between processes.
func Java(t testing.TB) *JavaBuild {
	t.Helper()
	cache, unlock := lockMaven(t)
	defer unlock()
	sources := filepath.Join(cache, "sources")
	failOn(t, os.RemoveAll(sources))
	failOn(t, copySources(filepath.Join(Root(t), javaDir), filepath.Join(sources, javaDir)))
	contract, err := os.ReadFile(filepath.Join(Root(t), "api", "openapi.yaml"))
	failOn(t, err)
	failOn(t, os.Mkdir(filepath.Join(sources, "api"), 0o755))
	failOn(t, os.WriteFile(filepath.Join(sources, "api", "openapi.yaml"), contract, 0o644))

	dir := filepath.Join(cache, "build-"+hashSources(t, sources))
	j := &JavaBuild{Dir: filepath.Join(dir, javaDir), artifacts: filepath.Join(dir, "artifacts")}
	complete := filepath.Join(dir, "complete")
	if _, err := os.Stat(complete); err != nil {
		removeUnusedBuilds(t, cache)
		failOn(t, os.RemoveAll(dir))
		failOn(t, os.Rename(sources, dir))
		failOn(t, os.Mkdir(j.artifacts, 0o755))
		j.runMaven(t, cache, j.Dir, nil,
			"install", "-DskipTests", "dependency:build-classpath", "-Dmdep.outputFile=target/classpath")
		failOn(t, os.WriteFile(complete, nil, 0o644))
	}
	failOn(t, os.Chtimes(dir, time.Now(), time.Now()))
	return j
}

// lockMaven returns the cache directory. One Maven runs at a time, because its local repository is
// not safe for concurrent downloads.
func lockMaven(t testing.TB) (cache string, unlock func()) {
	t.Helper()
	longtest.Skip(t, "downloads libraries and builds with Maven")
	if racetest.Detector {
		t.Skip("the race detector does not examine a JVM")
	}
	programtest.Find(t, "javac", "default-jdk-headless")
	programtest.Find(t, "mvn", "maven")
	cache, err := os.UserCacheDir()
	failOn(t, err)
	cache = filepath.Join(cache, "holdfast", "maven")
	failOn(t, os.MkdirAll(filepath.Join(cache, "repository"), 0o755))
	unlock, err = lockedfile.MutexAt(filepath.Join(cache, "lock")).Lock()
	failOn(t, err)
	return cache, unlock
}

func hashSources(t testing.TB, dir string) string {
	hash := sha256.New()
	files := os.DirFS(dir)
	failOn(t, fs.WalkDir(files, ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() || filepath.Ext(name) == ".go" {
			return err
		}
		content, err := fs.ReadFile(files, name)
		fmt.Fprintf(hash, "%q %x\n", name, sha256.Sum256(content))
		return err
	}))
	return fmt.Sprintf("%.8x", hash.Sum(nil))
}

func removeUnusedBuilds(t testing.TB, cache string) {
	builds, err := filepath.Glob(filepath.Join(cache, "build-*"))
	failOn(t, err)
	for _, dir := range builds {
		if info, err := os.Stat(dir); err == nil && time.Since(info.ModTime()) > unusedBuildAge {
			failOn(t, os.RemoveAll(dir))
		}
	}
}

// runMaven needs the lock.
func (j *JavaBuild) runMaven(t testing.TB, cache, dir string, env []string, args ...string) string {
	t.Helper()
	repository := filepath.Join(cache, "repository")
	group := filepath.Join(repository, "holdfast")
	failOn(t, os.RemoveAll(group))
	failOn(t, os.Symlink(j.artifacts, group))
	defer os.Remove(group)
	flags := []string{"--batch-mode", "--no-transfer-progress", "-Dmaven.repo.local=" + repository}
	cmd := exec.CommandContext(t.Context(), "mvn", append(flags, args...)...)
	cmd.Dir = dir
	cmd.Env = append(cmd.Environ(), "MAVEN_OPTS="+quickJVM+" "+os.Getenv("MAVEN_OPTS"))
	cmd.Env = append(cmd.Env, env...)
	return output(t, cmd)
}

// Maven runs Maven in a project that may depend on the build, and returns its standard output. The
// test fails if Maven fails.
func (j *JavaBuild) Maven(t testing.TB, dir string, args ...string) string {
	t.Helper()
	cache, unlock := lockMaven(t)
	defer unlock()
	return j.runMaven(t, cache, dir, nil, args...)
}

// Test runs the JUnit tests of the module in a directory of sdk/java, with additional variables.
func (j *JavaBuild) Test(t testing.TB, module string, env ...string) {
	t.Helper()
	cache, unlock := lockMaven(t)
	defer unlock()
	t.Log(j.runMaven(t, cache, filepath.Join(j.Dir, module), env, "surefire:test", "-DfailIfNoTests", "-DargLine="+quickJVM))
}

// Classpath returns the classes of a module, its tests and their dependencies.
func (j *JavaBuild) Classpath(t testing.TB, module string) string {
	t.Helper()
	built := filepath.Join(j.Dir, module, "target")
	libraries, err := os.ReadFile(filepath.Join(built, "classpath"))
	failOn(t, err)
	paths := []string{filepath.Join(built, "test-classes"), filepath.Join(built, "classes"), string(libraries)}
	return strings.Join(paths, string(os.PathListSeparator))
}

// JVM returns a java command that starts quickly, and is killed when the test ends.
func JVM(t testing.TB, args ...string) *exec.Cmd {
	return exec.CommandContext(t.Context(), "java", append(strings.Fields(quickJVM), args...)...)
}

// CopyProject returns a temporary copy of dir, which is relative to the repository's root.
func CopyProject(t testing.TB, dir string) string {
	t.Helper()
	copied := filepath.Join(t.TempDir(), dir)
	failOn(t, copySources(filepath.Join(Root(t), dir), copied))
	return copied
}
