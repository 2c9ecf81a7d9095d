package e2e

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"holdfast/bench"
	"holdfast/bench/adapter"
	"holdfast/bench/fleet/child"
	"holdfast/bench/load"
	"holdfast/bench/recording"
	"holdfast/client"
	"holdfast/internal/testkit/longtest"
	"holdfast/internal/testkit/waittest"
)

// rehearsalSite is a node with the real SKU sneaker, and a directory with key files.
type rehearsalSite struct {
	t             *testing.T
	dir           string
	node          *child.Node
	admin, shadow *client.Client
}

func newRehearsalSite(t *testing.T) *rehearsalSite {
	t.Parallel()
	s := &rehearsalSite{t: t, dir: t.TempDir()}
	var entries string
	for name, role := range map[string]string{"admin": "admin", "view": "view", "read": "read", "shadow": "admin --shadow", "shop": "order --shadow"} {
		entries += s.start("keys new --name " + name + " --key-file " + name + ".key --role " + role).exits(0).out.String()
	}
	s.write("keys.yaml", entries)
	s.node = launch(t, filepath.Join(s.dir, "data"), "--api-keys", filepath.Join(s.dir, "keys.yaml"))
	s.admin, s.shadow = s.client("admin.key"), s.client("shadow.key")
	s.start("sku create sneaker --stock 10 --limit-per-user 2 --hold-ttl 20m").exits(0)
	return s
}

func (s *rehearsalSite) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

func (s *rehearsalSite) write(name, text string) {
	s.must(os.WriteFile(filepath.Join(s.dir, name), []byte(text), 0o600))
}

func (s *rehearsalSite) client(keyFile string) *client.Client {
	key := readFiles(s.t, filepath.Join(s.dir, keyFile))
	c, err := client.New(client.Config{Addr: s.node.Ready.HTTP, AdminAddr: s.node.Ready.Admin, APIKey: string(key), Timeout: waittest.Patience})
	s.must(err)
	s.t.Cleanup(c.Close)
	return c
}

// siteCommand is a holdfast process. Its output may be read after exits.
type siteCommand struct {
	*exec.Cmd
	site      *rehearsalSite
	out, errs bytes.Buffer
}

func (s *rehearsalSite) start(args string) *siteCommand {
	c := &siteCommand{Cmd: exec.CommandContext(waittest.Context(s.t), program(s.t), strings.Fields(args)...), site: s}
	c.Dir = s.dir
	c.Stdout = &c.out
	c.Stderr = &c.errs
	c.Env = append(os.Environ(), slowMachine...)
	if s.node != nil {
		c.Env = append(c.Env, "HOLDFAST_ADMIN_ADDR="+s.node.Ready.Admin, "HOLDFAST_API_KEY_FILE=admin.key")
	}
	s.must(c.Start())
	return c
}

// rehearse runs a rehearsal to its end, and repeats it if a stall has blinded the guard.
func (s *rehearsalSite) rehearse(args string) (c *siteCommand) {
	waittest.Until(s.t, "a rehearsal whose guard reaches the node", func() bool {
		c = s.startRehearsal(args)
		return !c.printed("responded to /v1/watch")
	})
	return c
}

func (s *rehearsalSite) startRehearsal(args string) *siteCommand {
	return s.start("rehearse -o json --api-key-file view.key --shadow-key-file shadow.key --guard-p99 2m --target http://" + s.node.Ready.HTTP + " " + args)
}

// printed waits for the exit, and reports whether standard error has the text.
func (c *siteCommand) printed(text string) bool {
	_ = c.Wait() // The result is in ProcessState.
	return strings.Contains(c.errs.String(), text)
}

// exits waits for the exit code, and requires the texts on standard error.
func (c *siteCommand) exits(code int, texts ...string) *siteCommand {
	c.site.t.Helper()
	_ = c.Wait() // The result is in ProcessState.
	missing := slices.ContainsFunc(texts, func(text string) bool { return !strings.Contains(c.errs.String(), text) })
	if got := c.ProcessState.ExitCode(); got != code || missing {
		c.site.t.Fatalf("%s: exit code %d, want %d and %q:\n%s", c.Args[1:], got, code, texts, &c.errs)
	}
	return c
}

// stopped returns the result of a rehearsal, which must have deleted its clones.
func (c *siteCommand) stopped(want string) (r bench.Result) {
	c.site.t.Helper()
	c.site.must(json.Unmarshal(c.out.Bytes(), &r))
	if clones := c.site.clones(); r.Rehearsal.Stopped != want || len(clones) > 0 {
		c.site.t.Fatalf("stopped is %q, want %q; remaining clones: %+v\n%s", r.Rehearsal.Stopped, want, clones, &c.errs)
	}
	return r
}

func (s *rehearsalSite) clones() []client.SKU {
	page, err := s.shadow.SKUs(s.t.Context(), "", 0)
	s.must(err)
	return page.SKUs
}

// awaitClone waits until a clone has sold at least the given units.
func (s *rehearsalSite) awaitClone(sold int64) client.SKU {
	var all []client.SKU
	waittest.Until(s.t, "a clone", func() bool {
		all = s.clones()
		return len(all) > 0 && all[0].Sold >= sold
	})
	return all[0]
}

// sell sends 30 real orders for the 10 units, pays 6 and cancels 2. It returns the accepted IDs.
func (s *rehearsalSite) sell() (ids []string) {
	for i := range 30 {
		user := fmt.Sprint("buyer-", i)
		o, err := s.admin.PlaceOrder(s.t.Context(), user, client.NewOrder{SKU: "sneaker", User: user, Qty: 1})
		if !client.IsRefused(err) {
			s.must(err)
			ids = append(ids, o.ID)
		}
	}
	for _, id := range ids[:6] {
		_, err := s.admin.Confirm(s.t.Context(), id, client.Charge{PaymentID: "payment-" + id})
		s.must(err)
	}
	for _, id := range ids[6:8] {
		_, err := s.admin.Cancel(s.t.Context(), id, "")
		s.must(err)
	}
	return ids
}

// Only the last variants have stock, so the clone needs its second request.
func TestRehearseVariants(t *testing.T) {
	longtest.SkipOutsideGate(t, "a rehearsal")
	s := newRehearsalSite(t)
	s.write("seats.csv", seatMap("gig", client.MaxVariantsPerRequest, 0)+"gig,box,,3\ngig,last,stalls,3\n")
	s.start("sku import seats.csv --mode on_order").exits(0)
	r := s.rehearse("--sku gig --rate 400 --duration 250ms").exits(0).stopped("finished")
	if r.Accepted != 6 || r.Refused != 94 || r.Audited != 6 {
		t.Errorf("accepted %d, refused %d, audited %d", r.Accepted, r.Refused, r.Audited)
	}
}

func TestRehearseRecordedSale(t *testing.T) {
	longtest.SkipOutsideGate(t, "replays a sale in real time")
	s := newRehearsalSite(t)
	s.start("rehearse record sale.json --sku sneaker").exits(1, "raise --since")
	s.start("rehearse record sale.json --since 25h").exits(2, "--since must be")
	ids := s.sell()
	waittest.UntilNil(t, "the whole sale in a recording", func() error {
		record := s.start("rehearse record sale.json --sku sneaker --api-key-file read.key")
		if record.printed("raise --since") {
			return fmt.Errorf("the node has not reported the sale: %s", &record.errs)
		}
		record.exits(0)
		file, err := recording.Read(filepath.Join(s.dir, "sale.json"))
		s.must(err)
		if got := file.SKUs[0]; *got.Stock != 10 || got.Orders() != 30 || got.PaidPercent != 60 || got.CancelledPercent != 20 {
			return fmt.Errorf("stock %d in %+v", *got.Stock, got)
		}
		return nil
	})
	r := s.rehearse("--replay sale.json --speed 3 --batch 4 --report sale.html").exits(0).stopped("finished")
	if r.Rehearsal.Sent != 30 || r.Accepted < 10 || r.Refused == 0 || r.Audited != r.Accepted {
		t.Errorf("sent %d, accepted %d, refused %d, audited %d", r.Rehearsal.Sent, r.Accepted, r.Refused, r.Audited)
	}
	s.checkOnlyReal(ids)

	t.Run("report", func(t *testing.T) {
		b := newBrowser(t) // fails the test at any request to the network
		b.Open("file://" + filepath.Join(s.dir, "sale.html"))
		b.Await("h1", "The cluster held the recorded sale at 3× speed")
		b.Await(".verdict", "upper bounds")
		if drawn := b.Eval("[...document.querySelectorAll('svg')].filter(s => s.getBoundingClientRect().height > 100).length"); drawn != "3" {
			t.Errorf("the page has %s plots", drawn)
		}
	})
}

// checkOnlyReal places a last real order, and reads each destination up to that order. Shadow
// orders would come before it, because a clone shares the shard of its real SKU.
func (s *rehearsalSite) checkOnlyReal(ids []string) {
	t := s.t
	last, err := s.admin.PlaceOrder(t.Context(), "last", client.NewOrder{SKU: "sneaker", User: "last", Qty: 1})
	s.must(err)
	want := slices.Sorted(slices.Values(append(ids, last.ID)))
	check := func(destination string, read func() []string) {
		var got []string
		waittest.Until(t, "the last order in "+destination, func() bool {
			got = append(got, read()...)
			return slices.Contains(got, last.ID)
		})
		slices.Sort(got)
		if got := slices.Compact(got); !slices.Equal(got, want) {
			t.Errorf("%s: orders %v, want %v", destination, got, want)
		}
	}
	ordersOf := func(page client.FeedPage) (ids []string) {
		for _, e := range page.Events {
			data, err := e.OrderData()
			s.must(err)
			ids = append(ids, data.Order)
		}
		return ids
	}
	check("the database", func() (ids []string) {
		rows, err := readOrdersInSubprocess(t.Context(), filepath.Join(s.dir, "data", "orders.db"))
		s.must(err)
		for _, row := range rows {
			ids = append(ids, row.ID)
		}
		return ids
	})
	check("the feed", func() []string {
		page, err := s.admin.Feed(t.Context(), client.FeedQuery{Cursor: client.FeedStart, Types: []string{"order"}})
		s.must(err)
		return ordersOf(page)
	})
	addrs, err := child.FreeAddrs(1)
	s.must(err)
	calls := make(chan webhookCall)
	webhookReceiver(t, addrs[0], calls)
	launchRelay(t, s.dir, s.node.Ready.Admin, "http://"+addrs[0]+"/hooks", "--api-key-file", "read.key")
	check("the webhooks", func() []string {
		call := waittest.Receive(t, "a webhook", calls)
		call.respond <- http.StatusOK
		return ordersOf(call.page)
	})
}

func TestRehearseRate(t *testing.T) {
	longtest.SkipOutsideGate(t, "TestRehearseRecordedSale runs a rehearsal")
	s := newRehearsalSite(t)
	s.start("sku create direct --stock 10 --mode on_order").exits(0)
	s.start("sku create late --stock 10 --mode on_payment").exits(0)
	s.start("sku create brief --stock 100 --hold-ttl 1ms").exits(0)
	r := s.rehearse("--sku sneaker --sku direct --sku late --sku brief --rate 402 --duration 500ms").exits(0, "The cluster held").stopped("finished")
	if r.Rehearsal.Sent != 201 {
		t.Errorf("sent %d orders", r.Rehearsal.Sent)
	}
	s.rehearse("--sku sneaker --ramp --rate 50 --step 100ms --p99 1us").exits(99, "the first step").stopped("p99")
}

func TestRehearseRampUntilShed(t *testing.T) {
	longtest.SkipOutsideGate(t, "TestRehearseRecordedSale runs a rehearsal")
	s := newRehearsalSite(t)
	s.start("cluster limits --enabled --reject-rps 40 --burst 60").exits(0)
	r := s.rehearse("--sku sneaker --stock 1000 --ramp --rate 80 --step 200ms --p99 2m").exits(0, "held up to").stopped("errors")
	if r.Rehearsal.MaxRate < 80 || r.Rate != 1.25*r.Rehearsal.MaxRate || r.Audited != r.Accepted {
		t.Errorf("max_rate %v, last rate %v, audited %d of %d", r.Rehearsal.MaxRate, r.Rate, r.Audited, r.Accepted)
	}
	s.rehearse("--sku sneaker --rate 5000 --batch 100 --duration 200ms --threshold errors<1").exits(99, "orders were shed.").stopped("finished")
	s.rehearse("--sku sneaker --rate 5000 --batch 100 --duration 200ms").exits(99, "did not hold").stopped("finished")
}

func TestRehearseGuard(t *testing.T) {
	longtest.SkipOutsideGate(t, "TestRehearseRecordedSale runs a rehearsal")
	s := newRehearsalSite(t)
	var buyers sync.WaitGroup
	defer buyers.Wait()
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	buyers.Go(func() {
		for i := 0; load.Sleep(ctx, 20*time.Millisecond); i++ {
			// Refusals are traffic too.
			_, _ = s.admin.PlaceOrder(ctx, fmt.Sprint(i), client.NewOrder{SKU: "sneaker", User: "ada", Qty: 1})
		}
	})
	s.rehearse("--sku sneaker --rate 20 --duration 1h --guard-p99 1us").exits(99, "did not hold", "never sent").stopped("guard")
	s.rehearse("--sku sneaker --duration 1h --guard-p99 1us").exits(99, "real traffic suffered").stopped("guard")
}

func TestRehearseInterruptedAndKilled(t *testing.T) {
	longtest.Skip(t, "TestRehearseRecordedSale")
	s := newRehearsalSite(t)
	s.write("long.json", `{"skus":[{"sku":"sneaker","stock":77,"paid_percent":100,"arrivals":[`+strings.Repeat("9,", 3599)+`9]}]}`)
	run := s.startRehearsal("--replay long.json --speed 2")
	if c := s.awaitClone(1); c.Stock != 77 || c.LimitPerUser != 2 || c.HoldTTLMS != 600_000 || c.ShadowTTLMS != 2_100_000 {
		t.Errorf("the clone is %+v", c)
	}
	s.must(run.Process.Signal(os.Interrupt))
	run.exits(0, "Not proven").stopped("interrupted")

	run = s.startRehearsal("--replay long.json")
	expires := s.awaitClone(1).CountedAt.Add(65 * time.Minute)
	s.must(run.Process.Kill())
	run.exits(-1)
	again := s.rehearse("--replay long.json").exits(1, "expires at "+expires.UTC().Format(time.RFC3339))
	s.start(regexp.MustCompile(`sku delete .*`).FindString(again.errs.String())).exits(0)
	s.rehearse("--sku sneaker --duration 100ms").exits(0).stopped("finished")

	run = s.startRehearsal("--sku sneaker --duration 8s --grace 1s")
	s.awaitClone(0)
	s.must(run.Process.Kill())
	run.exits(-1)
	waittest.Until(t, "the deletion by the cluster", func() bool { return len(s.clones()) == 0 })
}

// Two rehearsals that start together both find the name free, and then create equal clones.
func TestRehearsalsDoNotShareAClone(t *testing.T) {
	s, ctx := newRehearsalSite(t), waittest.Context(t)
	key := func(file string) string { return strings.TrimSpace(string(readFiles(t, filepath.Join(s.dir, file)))) }
	opts := adapter.Options{AdminAddr: "http://" + s.node.Ready.Admin, APIKey: key("view.key"), Connections: 1}
	second, err := adapter.OpenShadow(ctx, []string{"http://" + s.node.Ready.HTTP}, key("shadow.key"), opts)
	s.must(err)
	defer second.Close()
	spec := client.SKUSpec{SKU: "sneaker", Stock: 10}
	_, err = s.shadow.CreateSKU(ctx, spec)
	s.must(err)
	// After an unknown outcome, the second rehearsal would delete the clone of the first.
	_, err = second.Clone(ctx, spec)
	if err == nil || client.IsUnknown(err) || !strings.Contains(err.Error(), "another rehearsal") {
		t.Errorf("the second creation returned %v", err)
	}
}

func TestRehearseCloneDeletedEarly(t *testing.T) {
	longtest.SkipOutsideGate(t, "TestRehearseRecordedSale runs a rehearsal")
	s := newRehearsalSite(t)
	run := s.startRehearsal("--sku sneaker --rate 50 --duration 1h")
	s.awaitClone(1)
	s.start("sku delete sneaker --api-key-file shadow.key").exits(0)
	s.must(run.Process.Signal(os.Interrupt))
	run.exits(1, "a clone was deleted early").stopped("interrupted")
}

func TestRehearseSparesTheRealSKUIfItsKeyLosesTheMark(t *testing.T) {
	longtest.SkipOutsideGate(t, "TestRehearseRecordedSale runs a rehearsal")
	s := newRehearsalSite(t)
	run := s.startRehearsal("--sku sneaker --stock 77 --duration 1h")
	s.awaitClone(0)
	keys := string(readFiles(t, filepath.Join(s.dir, "keys.yaml")))
	s.write("keys.yaml", strings.ReplaceAll(keys, "shadow: true", "shadow: false"))
	s.must(syscall.Kill(s.node.PID(), syscall.SIGHUP))
	waittest.Until(t, "the key is rejected", func() bool {
		_, err := s.shadow.SKU(t.Context(), "sneaker")
		return client.CodeOf(err) == "unauthenticated"
	})
	s.must(run.Process.Signal(os.Interrupt))
	run.exits(1, "no longer a shadow key")
	s.start("sku get sneaker").exits(0)
}

func TestRehearseMistakes(t *testing.T) {
	longtest.SkipOutsideGate(t, "TestRehearseRecordedSale runs a rehearsal")
	s := newRehearsalSite(t)
	s.write("sale.json", `{"skus":[{"sku":"sneaker","arrivals":[1]}]}`)
	s.write("typo.json", `{"skus":[{"sku":"sneaker","arivals":[1]}]}`)
	s.write("negative.json", `{"skus":[{"sku":"sneaker","arrivals":[5,-1]}]}`)
	s.write("percent.json", `{"skus":[{"sku":"sneaker","arrivals":[1],"paid_percent":90,"cancelled_percent":11}]}`)
	for args, want := range map[string]string{
		"--replay sale.json --shadow-key-file admin.key": "without Holdfast-Shadow",
		"--replay sale.json --shadow-key-file shop.key":  "with the role admin",
		"--replay sale.json --rate 5":                    "cannot be combined",
		"--replay sale.json --speed 101":                 "between 0.1 and 100",
		"--replay sale.json --sku cap":                   "not in the file",
		"--replay typo.json":                             "arivals",
		"--replay negative.json":                         "between 0 and",
		"--replay percent.json":                          "at most 100 together",
		"--sku sneaker --duration 24h":                   "shadow_ttl_ms",
		"--sku sneaker --ramp --rate 5":                  "--p99",
		"--sku sneaker --rate 5":                         "choose a load",
		"--replay sale.json --grace 0s":                  "--grace must be at least 1s",
		"--duration 1s":                                  "--sku is missing",
	} {
		s.rehearse(args).exits(2, want)
	}
	s.rehearse("--sku sneaker --sku cap --duration 1s").exits(1, "the real SKU cap does not exist")
	if _, err := s.admin.CreateSKU(t.Context(), client.SKUSpec{SKU: "once", Codes: true}); err != nil {
		t.Fatal(err)
	}
	s.rehearse("--sku once --duration 1s").exits(1, "single-use codes")
	twin, err := s.admin.SKU(t.Context(), "sneaker")
	if clones := s.clones(); err != nil || twin.Available != 10 || len(clones) > 0 {
		t.Errorf("real SKU %+v (%v), clones %+v", twin, err, clones)
	}
	s.start("bench --duration 100ms --warmup 0s --clients 1 --target http://"+s.node.Ready.HTTP).exits(0, "will stay", "holdfast rehearse")
}
