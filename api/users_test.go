package api

import (
	"context"
	"fmt"
	"testing"

	"holdfast/stock"
	"holdfast/stock/ledger"
)

// threeShards is a core in which the shard of partition i gives outcome i to every command.
type threeShards struct {
	Core
	codes [3]stock.Code
}

func (threeShards) Shards() []stock.Partition { return []stock.Partition{0, 1, 2} }

func (c threeShards) DoAll(_ context.Context, rs []ledger.Request) (outcomes []stock.Outcome) {
	for _, r := range rs {
		outcomes = append(outcomes, stock.Outcome{Code: c.codes[r.Target().Partition()], Erased: &stock.Erased{SKUs: 1}})
	}
	return outcomes
}

func TestErasureSucceedsOnlyOnAllShards(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		codes  [3]stock.Code
		status int
		code   string
	}{
		{[3]stock.Code{stock.OK, stock.OK, stock.OK}, 200, ""},
		{[3]stock.Code{stock.OK, stock.OK, stock.NoLeader}, 503, "no_leader"},
		{[3]stock.Code{stock.NoLeader, stock.OK, stock.OK}, 503, "no_leader"},
		{[3]stock.Code{stock.NoLeader, stock.OutcomeUnknown, stock.OK}, 504, "outcome_unknown"},
	} {
		s := newFixture(t, func(cfg *Config) { cfg.Core = threeShards{cfg.Core, c.codes} })
		got := s.want(s.admin("POST /v1/users:erase", `{"user":"ada"}`), c.status, c.code)
		if c.status == 200 && fmt.Sprint(got["skus"]) != "3" {
			t.Errorf("the sum of the shards is %v", got)
		}
	}
}

func TestOrderOfAnErasedUser(t *testing.T) {
	t.Parallel()
	const body = `{"sku":"shoe","user":"ada"}`
	s := newFixture(t)
	s.sku("shoe", `{"stock":9,"limit_per_user":1}`)
	id := s.place("first", body)
	s.want(s.admin("POST /v1/users:erase", `{"user":""}`), 400, "invalid_value")
	for user, want := range map[string]string{
		"Ada": "map[cancelled_entries:0 orders:0 result:no_match skus:0 unpaid_orders:0]",
		"ada": "map[cancelled_entries:0 orders:1 result:erased skus:1 unpaid_orders:1]",
	} {
		if got := s.want(s.admin("POST /v1/users:erase", `{"user":"`+user+`"}`), 200, ""); fmt.Sprint(got) != want {
			t.Errorf("%s: %v, want %s", user, got, want)
		}
	}
	s.want(s.public("POST /v1/orders", body, "Idempotency-Key: first"), 422, "idempotency_key_reused")
	paid := s.want(s.public("POST /v1/orders/"+id+"/confirm", `{"payment_id":"p"}`), 200, "")
	if paid["user"] != "" || paid["state"] != "confirmed" {
		t.Errorf("confirmed %v", paid)
	}
	s.place("second", body)
}
