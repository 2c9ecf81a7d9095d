package share

import "testing"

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
	a, b, rest := takeAll("a"), takeAll("b"), takeAll("")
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
