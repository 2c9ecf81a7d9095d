package ledger

import (
	"testing"

	"holdfast/internal/longtest"
)

func TestMain(m *testing.M) {
	longtest.RelaxGC()
	m.Run()
}
