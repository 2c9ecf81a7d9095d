package lint

import (
	"testing"

	"holdfast/internal/testkit/longtest"
)

func TestMain(m *testing.M) {
	longtest.RelaxGC()
	m.Run()
}
