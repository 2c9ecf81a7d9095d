//go:build linux

package soaktest

import (
	"cmp"
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"text/tabwriter"
	"time"

	"holdfast/internal/testkit/waittest"
)

var (
	duration  = flag.Duration("duration", 0, "how long TestSoak runs; 0 skips it")
	seed      = flag.Uint64("seed", 0, "seed of the buyers and the faults; 0 is random")
	rate      = flag.Int("rate", 25, "buyers per second, beside the bursts")
	peak      = flag.Int("peak", 0, "buyers of a drop per second that the cluster can serve; 0 measures it")
	database  = flag.String("database", "postgres", "postgres or mysql")
	binary    = flag.String("binary", "holdfast", "the program under test")
	outputDir = flag.String("dir", "", "new directory for data, logs and samples (default: a temporary one)")
	retention = flag.Duration("retention", 4*time.Minute, "retention of orders; the feed keeps events twice as long")
)

const (
	// roundTime is how long a round starts new faults.
	roundTime = 45 * time.Second
	// minRate gives every feature buyers in every round.
	minRate = 5
)

// soak is one run.
type soak struct {
	*cluster
	started        time.Time
	random         *rand.Rand // only for the test's goroutine
	feed, webhooks *stream
	lasting        *catalogue
	lastKey        atomic.Int64
	nextFaults     []string
	nextOutages    []string
	repairs        sync.WaitGroup // of the second fault
	injected       int
	samples        [len(zones)][]usage // by zone and round
	hashed         map[uint32]uint64   // by shard: the index of the last compared state hash
	retiredRows    int                 // in the database, of deleted catalogues
	burstRates     []int               // by round: the buyers per second that were served
	disasters      int
}

func TestSoak(t *testing.T) {
	if *duration == 0 {
		t.Skip("skipped: run make soak, or pass -args -duration 1h")
	}
	s := startSoak(t)
	stopFollowing := s.followEvents()
	s.promote()
	s.lasting = s.openCatalogue("lasting", holdTime)
	previous := s.measurePeak()
	for round := 1; time.Since(s.started) < *duration || s.injected < len(faults); round++ {
		current := s.openRound(round)
		injected := s.sell(current, previous)
		s.check(current)
		s.check(s.lasting)
		s.check(previous)
		s.retire(previous)
		s.await("the replicas are identical", s.checkHashes)
		s.checkLogs()
		s.measure(round)
		t.Logf("%v round %d: %d orders; burst at %d/s; n1 has %v; %s", time.Since(s.started).Round(time.Second), round,
			current.log.Accepted(), s.burstRates[round-1], s.samples[0][round-1], strings.Join(injected, ", "))
		previous = current
	}
	stopFollowing()
	s.surviveDisasters(previous, s.lasting)
	if missing := s.counts.missing(slices.Concat(features, faultNames(), outageNames())); len(missing) > 0 {
		t.Errorf("never succeeded: %s", strings.Join(missing, ", "))
	}
	if least := levelRetentions * *retention; *duration < least {
		t.Logf("growth is not judged in a run of less than %v", least)
		return
	}
	s.must(checkLevel(s.samples[0]))
}

func startSoak(t *testing.T) *soak {
	if *rate < minRate {
		t.Fatalf("-rate %d: must be at least %d", *rate, minRate)
	}
	if end, limited := t.Deadline(); limited && time.Until(end) < *duration+waittest.Patience {
		t.Fatal("the test's timeout is too short for -duration; pass -timeout 0")
	}
	*seed = cmp.Or(*seed, rand.Uint64())
	t.Logf("again: make soak SOAK_FLAGS='-duration %v -seed %d -rate %d -database %s -retention %v'",
		*duration, *seed, *rate, *database, *retention)
	s := &soak{
		cluster: startCluster(t), random: rand.New(rand.NewPCG(*seed, 0)), started: time.Now(),
		feed: newStream("feed"), webhooks: newStream("webhooks"), hashed: make(map[uint32]uint64),
	}
	t.Cleanup(s.report)
	t.Cleanup(s.repairs.Wait)
	return s
}

// sell injects faults under load, and returns their names when all buyers have finished.
func (s *soak) sell(current, previous *catalogue) (injected []string) {
	open, closeDoors := context.WithCancel(s.t.Context())
	defer closeDoors()
	random := rand.New(rand.NewPCG(s.random.Uint64(), 0))
	s.load.Go(func() { s.sendBuyers(open, current, random) })
	s.spawn(&s.load, func() error { return s.runRaffle(current) })
	s.spawn(&s.load, func() error { return s.sendCounts(current) })
	s.spawn(&s.load, func() error { return s.deleteSKUs(previous) })
	burstDelay := time.Duration(s.random.Int64N(int64(roundTime - burstTime)))
	s.load.Go(func() { s.sendBurst(current, burstDelay) })
	for end := time.Now().Add(roundTime); time.Now().Before(end); {
		s.sleepUpTo(4 * time.Second)
		injected = append(injected, s.injectFault())
	}
	closeDoors()
	s.load.Wait()
	return injected
}

func (s *soak) sleepUpTo(most time.Duration) {
	s.sleep(time.Duration(s.random.Int64N(int64(most))))
}

// report prints the figures, also after a failure.
func (s *soak) report() {
	var text strings.Builder
	table := tabwriter.NewWriter(&text, 0, 0, 2, ' ', 0)
	for _, name := range slices.Concat(features, faultNames(), outageNames()) {
		fmt.Fprintf(table, "%s\t%d\n", name, s.counts.get(name))
	}
	fmt.Fprintln(table, "\nzone\tmedian of\tfirst third\tmiddle third\tlast third")
	for zone, samples := range s.samples {
		for i, r := range resources {
			m := medians(samples, i)
			fmt.Fprintf(table, "%s\t%s\t%.1f\t%.1f\t%.1f\n", zones[zone], r.name, m[0], m[1], m[2])
		}
	}
	s.must(table.Flush())
	if rates := slices.Sorted(slices.Values(s.burstRates)); len(rates) > 0 {
		fmt.Fprintf(&text, "\nbuyers per second: peak %d; bursts offered at %d, and served at %d to %d, median %d\n",
			*peak, *peak/2, rates[0], rates[len(rates)-1], rates[len(rates)/2])
	}
	s.t.Logf("%d pairs of faults in %v:\n%s", s.injected, time.Since(s.started).Round(time.Second), &text)
}

// features must each succeed at least once in a run.
var features = []string{
	"orders", "single orders", "carts across shards", "changed carts", "orders with variants", "orders with coupons",
	"orders with gifts", "priced orders", "orders from the waiting room", "raffle entries", "paid wins", "verified draws",
	"payments", "cancellations", "expired rows", "returns", "refunds", "refusals", "resolved unknown outcomes",
	"stock counts", "deleted SKUs", "orders read back", "events in feed and webhooks", "repeated webhooks",
	"orders with a budget", "orders in drops", "mixed batches", "late payments", "short payments", "double payments",
	"money charged", "money refunded", "money paid for returns",
	"orders lost by the restore", "orders lost by the promotion", "repeated orders",
}

// counts has the successes by feature or fault. It is safe for concurrent use.
type counts struct {
	mu     sync.Mutex
	byName map[string]int
}

func (c *counts) add(name string, n int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.byName == nil {
		c.byName = make(map[string]int)
	}
	c.byName[name] += n
}

func (c *counts) get(name string) int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.byName[name]
}

func (c *counts) missing(names []string) []string {
	return slices.DeleteFunc(slices.Clone(names), func(name string) bool { return c.get(name) > 0 })
}
