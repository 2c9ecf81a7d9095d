package java

import (
	"path/filepath"
	"testing"

	"holdfast/internal/testkit/programtest"
	"holdfast/sdk/sdktest"
)

func TestJUnitExtension(t *testing.T) { sdktest.Java(t).Test(t, "junit") }

// The same classes run on both versions of Spring Boot, as the published jar does.
func TestSpringBootStarter(t *testing.T) {
	const module = "spring-boot-starter"
	j := sdktest.Java(t)
	programtest.Find(t, "openssl", "openssl")
	t.Run("Boot 3", func(t *testing.T) { j.Test(t, module) })
	t.Run("Boot 4", func(t *testing.T) {
		t.Log(j.Maven(t, filepath.Join(j.Dir, module), "surefire:test", "-Pboot4", "-DfailIfNoTests", "-DargLine=-XX:TieredStopAtLevel=1"))
	})
}
