package simtest

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"holdfast/cluster/membership"
	"holdfast/cluster/meta"
	"holdfast/cmd/holdfast/node"
	"holdfast/internal/testkit/longtest"
	"holdfast/stock"
	"holdfast/stock/ledger"
)

// switchFaults interrupt a switch. A switch between sites of three nodes has 15 points before and
// after its steps, so the first 60 seeds try each fault at each point.
var switchFaults = []func(*switcher){
	(*switcher).abort, (*switcher).cutLink, (*switcher).crashReconciler, (*switcher).crashReplica,
}

// The cluster switches to its standby site and back during a sale, with a fault in each switch.
func TestSwitch(t *testing.T) {
	t.Parallel()
	for seed := *from; seed < *from+uint64(cmp.Or(*seeds, longtest.Or(len(switchFaults), 1))); seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			w := &switcher{random: rand.New(rand.NewPCG(seed, 7))}
			r := simulate(t, seed, 3, w.configure, func(s *sim) { w.run(s, seed) })
			t.Log(r)
			if missing := r.lacks([]string{"leader_changes", "carts", "entries", "feed_events"}); len(missing) > 0 {
				t.Errorf("the run lacks %q", missing)
			}
		})
	}
}

// switcher is the operator who switches sites.
type switcher struct {
	*sim
	random     *rand.Rand
	steps      atomic.Int64    // that the reconcilers have completed
	promotions meta.Promotions // last acknowledged
}

// stepLog counts the steps in a node's log, and passes the warnings on.
type stepLog struct {
	*member
	steps *atomic.Int64
}

func (l stepLog) Write(line []byte) (int, error) {
	if !bytes.Contains(line, []byte("level=INFO")) {
		return l.member.Write(line)
	}
	if bytes.Contains(line, []byte("membership step done")) {
		l.steps.Add(1)
		return l.member.Write(line)
	}
	return len(line), nil
}

func (w *switcher) configure(m *member) {
	m.cfg.Logger = slog.New(slog.NewTextHandler(stepLog{m, &w.steps}, nil))
	m.cfg.BootstrapWait = 0
	if m.sim.seed%7 == 3 {
		useSQLite(m)
	}
}

func (w *switcher) run(s *sim, seed uint64) {
	w.sim = s
	standbys := 3
	if (seed-1)/60%3 != 0 {
		standbys = 1 + w.random.IntN(2)
	}
	if s.addStandbys(standbys, millis(w.random, 1, 74)) == nil {
		return
	}
	shopper := s.newClient(20)
	buyCarts := func(ctx context.Context) { shopper.buyCarts(ctx, 400*time.Millisecond) }
	stop := s.startSale(2, 300*time.Millisecond, append(s.allocationTasks(), buyCarts, s.watchTerms, w.setPromotions)...)
	<-time.After(3 * time.Second)
	for i, site := range []string{secondSite, firstSite} {
		n := int(seed) + 7*i
		w.switchWithFault(site, n, switchFaults[n%len(switchFaults)])
	}
	stop()
	w.await("every node has the acknowledged promotions", time.Minute, func() bool {
		return !slices.ContainsFunc(s.all(), func(m *member) bool {
			t := m.table()
			return t == nil || (t.Promotions.Version <= w.promotions.Version && t.Promotions != w.promotions)
		})
	})
}

// control calls a random node until the call succeeds.
func (w *switcher) control(event string, call func(context.Context, *membership.Manager) error) {
	w.await(event, 2*time.Minute, func() bool {
		n := pick(w.random, w.all()).node()
		if n == nil {
			return false
		}
		ctx, cancel := within(5 * time.Second)
		defer cancel()
		err := call(ctx, n.Inside().Members)
		w.logf("%s: error %v", event, err)
		return err == nil
	})
}

func (w *switcher) request(site string) (result meta.PlanResult) {
	w.control("a switch to "+site+" is accepted", func(ctx context.Context, m *membership.Manager) (err error) {
		result, err = m.Switch(ctx, meta.SwitchRequest{Site: site, AllowFewerVoters: true}, false)
		return err
	})
	return result
}

func (w *switcher) switchWithFault(site string, point int, interrupt func(*switcher)) {
	began, replicas := w.elapsed(), w.table().NextReplica
	w.steps.Store(0)
	point %= len(w.request(site).Plan) + 1
	ctx, cancel := within(time.Minute)
	defer cancel()
	for w.steps.Load() < int64(point) && w.table().ActiveChange() != nil && sleep(ctx, 10*time.Millisecond) {
	}
	<-time.After(millis(w.random, 0, 100)) // The next step may be in flight.
	interrupt(w)
	w.complete(site)
	if w.table().NextReplica != replicas {
		w.fail("the switch to %s created a replica", site)
	}
	// While both sites vote, a commit takes longer than the limit for an expiry.
	w.faults.add(faultSpan{"switch", began, w.elapsed()})
}

// complete repeats a switch, and waits until exactly the nodes of the site vote.
func (w *switcher) complete(site string) {
	w.request(site)
	w.awaitStable()
	w.await("only "+site+" votes", time.Minute, func() bool { return w.onlyVoters(site) })
	if again := w.request(site); len(again.Plan) > 0 || w.table().PrimarySite != site {
		w.fail("after the switch to %s, the primary site is %s, and a repetition plans %q", site, w.table().PrimarySite, again.Plan)
	}
}

func (w *switcher) onlyVoters(site string) bool {
	for _, m := range w.all() {
		for shard := range uint32(dataShard + 1) {
			g := m.group(shard)
			if g == nil {
				return false
			}
			c, _ := g.Configuration()
			if slices.Contains(c.Voters(), m.id) != (m.cfg.Site == site) {
				return false
			}
		}
	}
	return true
}

// abort ends the switch unless it is complete, and then switches to either site.
func (w *switcher) abort() {
	w.control("the switch has ended", func(ctx context.Context, m *membership.Manager) (err error) {
		if c := w.table().ActiveChange(); c != nil {
			_, err = m.Abort(ctx, "", c.ID.String())
		}
		return err
	})
	<-time.After(millis(w.random, 0, 1000))
	w.complete(pick(w.random, []string{firstSite, secondSite}))
}

func (w *switcher) cutLink() {
	began := w.elapsed()
	w.logf("fault: the link between the sites is cut")
	w.cutSites(true)
	<-time.After(millis(w.random, 200, 5000))
	w.cutSites(false)
	w.faults.add(faultSpan{"partition", began, w.elapsed()})
}

func (w *switcher) crashReconciler() {
	target := w.all()[0]
	for _, m := range w.all() {
		if g := m.group(0); g != nil && g.Leads(g.Term()) {
			target = m
		}
	}
	w.inject("power-cut", target, millis(w.random, 50, 4000))
}

func (w *switcher) crashReplica() {
	target := pick(w.random, w.all())
	if w.random.IntN(2) == 0 {
		target = cmp.Or(w.leader(), target)
	}
	w.inject("power-cut", target, millis(w.random, 50, 4000))
}

// setPromotions writes to the meta group. If a write were lost, its version would occur twice.
func (w *switcher) setPromotions(ctx context.Context) {
	for rng, i := w.newRand(), 0; sleep(ctx, time.Second); i++ {
		n := pick(rng, w.all()).node()
		if n == nil {
			continue
		}
		set, err := n.Inside().Members.ReplacePromotions(ctx, fmt.Sprintf(`{"promotions":[%*s]}`, i, ""), "")
		if err != nil {
			continue
		}
		if set.Version <= w.promotions.Version {
			w.fail("the promotions have version %d after %d", set.Version, w.promotions.Version)
		}
		w.promotions = set
	}
}

// An operator changes labels, tries unsafe operations, and finally removes the lost standby site.
func TestSiteOperations(t *testing.T) {
	t.Parallel()
	simulate(t, 1, 3, nil, func(s *sim) {
		standbys := s.addStandbys(2, 50*time.Millisecond)
		if standbys == nil {
			return
		}
		control := s.all()[0].node().Inside().Members
		refuses := func(site string, want meta.Code) {
			s.await("a switch is refused with "+want.String(), 10*time.Second, func() bool {
				_, err := control.Switch(context.Background(), meta.SwitchRequest{Site: site}, false)
				return meta.RefusalOf(err).Code == want
			})
		}
		refuses("third", meta.InvalidValue)
		refuses(secondSite, meta.FewerVoters)
		w := &switcher{sim: s, random: s.newRand()}
		if first, again := w.request(secondSite), w.request(secondSite); first.Change == "" || again.Change != first.Change {
			s.fail("a switch began change %q, and its repetition returned %q", first.Change, again.Change)
		}
		w.complete(firstSite)

		moved := standbys[0]
		moved.kill(false)
		// In this virtual time its last messages arrive, but it still counts as reachable.
		<-time.After(200 * time.Millisecond)
		_, err := control.Switch(context.Background(), meta.SwitchRequest{Site: secondSite, AllowFewerVoters: true}, false)
		if meta.RefusalOf(err).Code != meta.SiteUnreachable {
			s.fail("a switch to a node that has just died returned %v", err)
		}
		cfg := moved.cfg
		cfg.Site = "no site"
		s.expectExit(cfg, 2, "--site")
		cfg.Site, cfg.Zone = secondSite, "#1"
		s.expectExit(cfg, 2, "--zone")
		cfg.Site, cfg.Zone = firstSite, ""
		s.expectExit(cfg, 1, "start with --site second")
		cfg.Site = "third"
		cfg.NodeID = "n9"
		cfg.DataDir += "-third"
		s.expectExit(cfg, 1, "at most two sites")

		moved.cfg.Zone = "b"
		moved.start()
		s.await("the table has the new zone", time.Minute, func() bool { return s.table().Node(moved.id).Zone == "b" })

		for _, m := range standbys {
			m.retire()
		}
		for _, m := range standbys {
			s.await(m.id+" is removed", time.Minute, func() bool { return s.tryRemove(m) })
		}
		s.mu.Lock()
		defer s.mu.Unlock()
		s.members = s.members[:3]
	})
}

func (s *sim) expectExit(cfg node.Config, code int, text string) {
	ctx, cancel := within(time.Minute)
	defer cancel()
	n, err := node.Open(ctx, cfg)
	if err == nil {
		err = n.Close()
	}
	if node.ExitCode(err) != code || !strings.Contains(fmt.Sprint(err), text) {
		s.fail("exit code %d after %v, want %d and %q", node.ExitCode(err), err, code, text)
	}
}

// During a switch, a shard can have one voter. What it was writing at a power cut is not committed.
func TestPowerCutOfTheOnlyVoter(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T) {
		s := newSim(t, 1, 1, nil)
		defer s.report(t)
		defer s.close()
		if !s.awaitStable() {
			return
		}
		c := s.newClient(10)
		c.must(&ledger.Create{Spec: stock.Spec{SKU: "shoe", Stock: 1, Mode: stock.ModeOnOrder, HoldTTLMS: 1000, MaxQty: 1}})
		m := s.leader()
		m.currentDisk().stall()
		ctx, cancel := within(100 * time.Millisecond)
		defer cancel()
		m.node().Gateway().Do(ctx, &ledger.Place{Meta: ledger.Meta{Key: "k"}, SKU: "shoe", User: "ada", Qty: 1})
		before := len(s.raft.log())
		m.kill(true)
		if after := len(s.raft.log()); after != before {
			t.Errorf("the log grew from %d to %d entries after the power cut", before, after)
		}
	})
}
