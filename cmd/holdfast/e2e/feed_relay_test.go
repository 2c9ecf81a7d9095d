package e2e

import (
	"encoding/json"
	"encoding/pem"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	webhooks "github.com/standard-webhooks/standard-webhooks/libraries/go"

	"holdfast/bench/fleet/child"
	"holdfast/client"
	"holdfast/internal/testkit/logtest"
	"holdfast/internal/testkit/waittest"
)

var hookSecret = "whsec_" + strings.Repeat("x", 32)

// webhookCall is a request that waits for the test to choose its status.
type webhookCall struct {
	id, body string
	page     client.FeedPage
	respond  chan<- int
}

// webhookReceiver serves until stop is called or the test ends.
func webhookReceiver(t *testing.T, addr string, calls chan<- webhookCall) (stop func()) {
	t.Helper()
	hook, _ := webhooks.NewWebhook(hookSecret)
	listener, err := net.Listen("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, err := io.ReadAll(r.Body)
		if err != nil {
			return // The relay was killed.
		}
		var message struct{ Data client.FeedPage }
		if r.URL.Path != "/hooks" || hook.Verify(body, r.Header) != nil || json.Unmarshal(body, &message) != nil {
			t.Errorf("invalid webhook to %s: %s", r.URL, body)
		}
		status := make(chan int, 1)
		select {
		case calls <- webhookCall{r.Header.Get("Webhook-Id"), string(body), message.Data, status}:
		case <-r.Context().Done():
		}
		select {
		case code := <-status:
			w.Header().Set("Location", "/elsewhere")
			w.WriteHeader(code)
		case <-r.Context().Done():
		}
	})}
	go server.Serve(listener)
	stop = func() { _ = server.Close() }
	t.Cleanup(stop)
	return stop
}

// relayProcess is "holdfast feed relay".
type relayProcess struct {
	*exec.Cmd
	log logtest.Journal
}

func launchRelay(t testing.TB, dir, admin, url string, args ...string) *relayProcess {
	t.Helper()
	if err := os.WriteFile(filepath.Join(dir, "secret"), []byte(hookSecret+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	return launchRelayTo(t, dir, admin, append([]string{"--url", url, "--secret-file", "secret", "--types", "order"}, args...)...)
}

// launchRelayTo takes the flags of a destination.
func launchRelayTo(t testing.TB, dir, admin string, args ...string) *relayProcess {
	t.Helper()
	p := &relayProcess{Cmd: exec.CommandContext(t.Context(), program(t), "feed", "relay", "--admin-addr", admin,
		"--state-file", "state")}
	p.Args = append(p.Args, args...)
	p.Dir, p.Stderr = dir, &p.log
	if err := p.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { p.end(syscall.SIGKILL) })
	return p
}

// end sends a signal, which may be 0, and returns the exit code.
func (p *relayProcess) end(signal syscall.Signal) int {
	defer time.AfterFunc(waittest.Patience, func() { _ = p.Process.Kill() }).Stop()
	_ = p.Process.Signal(signal) // fails if the process has exited
	_ = p.Wait()                 // The result is in ProcessState.
	return p.ProcessState.ExitCode()
}

// A receiver that fails, redirects, hangs and restarts gets all pages in order. Package relay
// tests the timeout and the pauses in virtual time.
func TestFeedRelay(t *testing.T) {
	t.Parallel()
	addrs, err := child.FreeAddrs(1)
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	n := launch(t, t.TempDir())
	calls := make(chan webhookCall)
	want := sellTickets(t, clientOf(t, n).Retrying(client.RetryPolicy{}), 900)
	stopReceiver := webhookReceiver(t, addrs[0], calls)
	startRelay := func() *relayProcess {
		return launchRelay(t, dir, n.Ready.Admin, "http://"+addrs[0]+"/hooks", "--max-page-events", "200", "--receiver-timeout", "10m")
	}
	relay := startRelay()
	restartRelay := func(signal syscall.Signal, wantCode int) {
		if code := relay.end(signal); code != wantCode {
			t.Fatalf("exit code %d after signal %d: %s", code, signal, &relay.log)
		}
		relay = startRelay()
	}
	firstRelay := relay
	faults := []func(webhookCall){
		func(c webhookCall) { c.respond <- 500 },
		func(c webhookCall) { c.respond <- 307 },
		func(webhookCall) { stopReceiver(); stopReceiver = webhookReceiver(t, addrs[0], calls) },
		func(webhookCall) { restartRelay(syscall.SIGKILL, -1) },
		func(webhookCall) { _ = relay.Process.Signal(syscall.SIGHUP); restartRelay(syscall.SIGTERM, 0) },
	}
	var got []string
	var last webhookCall
	next := func() webhookCall { return waittest.Receive(t, "a webhook", calls) }
	for page := 0; len(got) < len(want); {
		c := next()
		if c.id == last.id && c.body == last.body { // The response came too late.
			c.respond <- 200
			continue
		}
		if (page > 0 && c.page.Cursor != last.page.NextCursor) || len(c.page.Events) == 0 || len(c.page.Events) > 200 {
			t.Fatalf("page %d has %d events and starts at %s, after %s", page, len(c.page.Events), c.page.Cursor, last.page.NextCursor)
		}
		for _, e := range c.page.Events {
			var o client.OrderEventData
			if err := json.Unmarshal(e.Data, &o); err != nil {
				t.Fatal(err)
			}
			got = append(got, o.Order)
		}
		faults[page%len(faults)](c)
		last = next()
		if last.id != c.id || last.body != c.body {
			t.Fatalf("after fault %d, the relay sent %s instead of %s", page, last.id, c.id)
		}
		page++
		if len(got) < len(want) {
			last.respond <- 204
		}
	}
	if !slices.Equal(got, want) {
		t.Errorf("got orders %q, want %q", got, want)
	}
	if log := firstRelay.log.String(); !strings.Contains(log, "no state file; starting at the oldest event") {
		t.Errorf("the first start logged: %s", log)
	}
	last.respond <- 410
	if code := relay.end(0); code != 1 || !strings.Contains(relay.log.String(), "410 Gone") {
		t.Errorf("exit code %d after 410: %s", code, &relay.log)
	}
}

// The cursor is empty if the command that should print the receiver's cursor has failed.
func TestFeedRelayRefusesAnEmptyCursor(t *testing.T) {
	t.Parallel()
	relay := launchRelay(t, t.TempDir(), "127.0.0.1:1", "http://127.0.0.1:1/", "--cursor", "")
	if code := relay.end(0); code != 2 || !strings.Contains(relay.log.String(), "--cursor is empty") {
		t.Errorf("exit code %d: %s", code, &relay.log)
	}
}

// The relay's first node is down, and its receiver has a private CA.
func TestFeedRelayFlags(t *testing.T) {
	t.Parallel()
	addrs, err := child.FreeAddrs(2)
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	n := launch(t, t.TempDir())
	receiver := httptest.NewTLSServer(&pageReceiver{})
	t.Cleanup(receiver.Close)
	sellTickets(t, clientOf(t, n).Retrying(client.RetryPolicy{}), 3)
	ca := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: receiver.Certificate().Raw})
	if err := os.WriteFile(filepath.Join(dir, "ca.pem"), ca, 0o600); err != nil {
		t.Fatal(err)
	}
	for _, flag := range []string{"--receiver-ca", "--ca"} {
		relay := launchRelay(t, dir, addrs[0]+","+n.Ready.Admin, receiver.URL,
			flag, "ca.pem", "--metrics-addr", addrs[1], "--state-file", "state"+flag)
		waittest.Until(t, "the metrics count three events with "+flag, func() bool {
			return relayedEvents(addrs[1]) == 3
		})
		relay.end(syscall.SIGTERM)
	}
}

// relayedEvents returns a relay's count of accepted events, or 0 if it serves no metrics yet.
func relayedEvents(metricsAddr string) int {
	resp, err := http.Get("http://" + metricsAddr + "/metrics")
	if err != nil {
		return 0
	}
	defer resp.Body.Close()
	text, _ := io.ReadAll(resp.Body)
	_, value, _ := strings.Cut(string(text), "\nholdfast_relay_events_total ")
	var count float64
	_, _ = fmt.Sscan(value, &count)
	return int(count)
}

// sellTickets sells out a new SKU, and returns the IDs of its orders in log order.
func sellTickets(t *testing.T, c *client.Client, units int) (ids []string) {
	t.Helper()
	ctx := waittest.Context(t)
	if _, err := c.CreateSKU(ctx, client.SKUSpec{SKU: "concert", Stock: int64(units), Mode: "on_order"}); err != nil {
		t.Fatal(err)
	}
	items := make([]client.BatchItem, units)
	for i := range items {
		items[i] = client.BatchItem{Key: fmt.Sprint(i), NewOrder: client.NewOrder{SKU: "concert", User: fmt.Sprint("user-", i)}}
	}
	waittest.UntilNil(t, "all orders are accepted", func() error {
		results, err := c.PlaceBatch(ctx, items)
		ids = nil
		for _, r := range results {
			if r.Order == nil {
				return r.Problem
			}
			ids = append(ids, r.Order.ID)
		}
		return err
	})
	slices.SortFunc(ids, func(a, b string) int { // by counter
		return strings.Compare(fmt.Sprintf("%30s", a), fmt.Sprintf("%30s", b))
	})
	return ids
}
