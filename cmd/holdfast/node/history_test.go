package node

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"holdfast/client"
	"holdfast/cmd/holdfast/node/historytest"
	"holdfast/internal/testkit/waittest"
)

var (
	historyTime = flag.Duration("historytime", 3*time.Second, "how long TestHistoriesAreLinearizable trades")
	historySeed = flag.Uint64("historyseed", 0, "seed of TestHistoriesAreLinearizable; 0: a fresh one")
)

// faultInjector transfers leadership and fails replicas at random.
type faultInjector struct {
	t                 *testing.T
	nodes             []*Node
	dice              *rand.Rand
	transfers, faults int
}

func (u *faultInjector) disturb(ctx context.Context, sku string) {
	shard, leader := u.nodes[0].forwarder.Locate(sku)
	switch u.dice.IntN(3) {
	case 0:
		_, refused := u.nodes[u.dice.IntN(3)].members.Transfer(ctx, shard, "")
		if refused == nil {
			u.transfers++
		}
	case 1:
		for _, n := range u.nodes {
			if n.cfg.NodeID == leader {
				n.groups.Group(shard).Fail(0, errors.New("the leader's, for the test"))
				u.faults++
			}
		}
	default:
		u.nodes[u.dice.IntN(3)].groups.Group(shard).Fail(0, errors.New("for the test"))
		u.faults++
	}
}

// The clients' history stays linearizable while leadership moves and replicas fail.
func TestHistoriesAreLinearizable(t *testing.T) {
	t.Parallel()
	seed := *historySeed
	if seed == 0 {
		seed = rand.Uint64()
	}
	t.Logf("run it again: go test ./cmd/holdfast/node -run %s -args -historytime %s -historyseed %d", t.Name(), *historyTime, seed)
	nodes := three(t)
	defer func() {
		for i := len(nodes) - 1; i >= 0; i-- {
			drain(t, nodes[i])
		}
	}()
	settled(t, nodes[0])
	specs := []historytest.Spec{
		{SKU: "many", Stock: 100_000}, {SKU: "few", Stock: 15}, {SKU: "each", Stock: 40, LimitPerUser: 3}, {SKU: "at-once", Stock: 60, Mode: "on_order"},
	}
	r := historytest.NewRecorder()
	traders := historytest.Traders{Specs: specs, Workers: 8, Pace: 4 * time.Millisecond, Patience: 4 * time.Second, Seed: seed, Prefix: "t"}
	for _, n := range nodes {
		c := n.client(t)
		defer c.Close()
		traders.Clients = append(traders.Clients, r.Client(c), r.Client(c.Retrying(client.RetryPolicy{AttemptTimeout: time.Second})))
	}
	for _, s := range specs {
		spec := client.SKUSpec{SKU: s.SKU, Stock: s.Stock, Mode: s.Mode, LimitPerUser: s.LimitPerUser, HoldTTLMS: time.Hour.Milliseconds()}
		if _, err := nodes[0].client(t).CreateSKU(t.Context(), spec); err != nil {
			t.Fatal(err)
		}
	}
	u := &faultInjector{t: t, nodes: nodes, dice: rand.New(rand.NewPCG(seed, 9))}
	ctx, cancel := context.WithTimeout(t.Context(), *historyTime)
	defer cancel()
	trading, stopTrading := context.WithCancel(t.Context())
	defer stopTrading()
	batches := &batchTrader{t: t, recorder: r, nodes: nodes, specs: specs, dice: rand.New(rand.NewPCG(seed, 10))}
	var running sync.WaitGroup
	running.Go(func() { traders.Run(trading) })
	running.Go(func() { batches.run(trading) })
	tick := time.NewTicker(350 * time.Millisecond)
	defer tick.Stop()
	for i := 0; ctx.Err() == nil; i++ {
		u.disturb(ctx, specs[i%len(specs)].SKU)
		select {
		case <-tick.C:
		case <-ctx.Done():
		}
	}
	waittest.Until(t, "a leader was disturbed", func() bool {
		if u.transfers+u.faults == 0 {
			u.disturb(waittest.Context(t), specs[0].SKU)
		}
		return u.transfers+u.faults > 0
	})
	waittest.Until(t, "the history has 100 calls, and 10 ops of mixed batches", func() bool {
		calls, _ := traders.Refused()
		return calls >= 100 && batches.settled.Load() >= 10
	})
	stopTrading()
	running.Wait()
	settled(t, nodes[0])
	r.Resolve(waittest.Context(t), t, r.Client(nodes[0].client(t).Retrying(client.RetryPolicy{})), specs...)
	r.Check(t, waittest.Patience, specs...)
	calls, codes := traders.Refused()
	t.Logf("%d transfers, %d replicas failed; of %d calls %s", u.transfers, u.faults, calls, fmt.Sprint(codes))
}
