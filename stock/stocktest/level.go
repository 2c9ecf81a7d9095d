package stocktest

import (
	"testing"

	"holdfast/stock"
)

// SupportNextLevel makes this binary play the next release until the test ends: stock.Level is one
// higher. So the rules of an upgrade are tested even while there is only one level. It panics in a
// parallel test, because other tests would see the level too.
func SupportNextLevel(t testing.TB) {
	t.Setenv("HOLDFAST_TEST_NEXT_LEVEL", "1") // only for its check against t.Parallel
	stock.Level++
	t.Cleanup(func() { stock.Level-- })
}
