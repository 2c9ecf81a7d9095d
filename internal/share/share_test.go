package share

import (
	"math"
	"testing"
)

func TestRoom(t *testing.T) {
	for name, c := range map[string]struct {
		party            string
		held, free, want int64
	}{
		"alone":                {"a", 0, 32768, 26215},
		"beside a flood":       {"a", 0, 6553, 5243},
		"a part is held":       {"a", 300, 700, 500},
		"others came later":    {"a", 800, 40, 0},
		"a reserve is in use":  {"a", 0, -10, 0},
		"the largest limit":    {"a", 0, math.MaxInt64, math.MaxInt64 - math.MaxInt64/5},
		"shadow keys":          {Shadow, 50, 950, 200},
		"shadow beside a sale": {Shadow, 0, 200, 50},
		"shadow and full":      {Shadow, 0, 0, 0},
		"no API keys":          {"", 800, 200, 200},
		"no API keys and full": {"", 800, -1, 0},
	} {
		if got := Room(c.party, c.held, c.free); got != c.want {
			t.Errorf("%s: got %d, want %d", name, got, c.want)
		}
	}
}

func TestEachPartyLeavesAFifth(t *testing.T) {
	const limit = 1000
	var p Pool
	takeAll := func(party string) (n int64) {
		for p.Take(party, 1, limit) {
			n++
		}
		return n
	}
	if p.Take("a", 801, limit) {
		t.Error("one large request exceeds the share")
	}
	a := takeAll("a")
	b := takeAll("b")
	rest := takeAll("")
	if a != 800 || b != 160 || rest != 40 || p.Used() != limit {
		t.Errorf("the parties got %d, %d and %d; %d are used", a, b, rest, p.Used())
	}
	p.Return("a", a)
	p.Return("b", b)
	p.Return("", rest)
	if p.Used() != 0 || len(p.held) != 0 {
		t.Errorf("%d are used by %v", p.Used(), p.held)
	}
	if !p.Take("a", 1, 1) {
		t.Error("a limit of 1 cannot be used")
	}
}
