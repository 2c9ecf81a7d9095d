package e2e

import (
	"bytes"
	"crypto/rand"
	"errors"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/chromedp/chromedp/kb"

	"holdfast/api/access"
	"holdfast/api/waitingroom"
	"holdfast/bench/fleet"
	"holdfast/client"
	"holdfast/internal/testkit/browsertest"
	"holdfast/internal/testkit/longtest"
	"holdfast/internal/testkit/waittest"
)

const queueSKU = `<img src=x onerror=alert(1)>/"ü#?`

// queueShop is three nodes behind a proxy with a path prefix, the shop's checkout, and a browser.
type queueShop struct {
	*browser
	nodes       []*fleet.Node
	client      *client.Client
	signer      *waitingroom.Signer
	room, page  string // addresses at the proxy
	checkout    *httptest.Server
	identityKey string
	tickets     chan string // that the checkout received

	target atomic.Pointer[fleet.Node] // of the proxy
	// crash makes the proxy kill the next node that issues a ticket, and drop the response.
	crash  atomic.Bool
	issued atomic.Int64
}

func newQueueShop(t *testing.T) *queueShop {
	s := &queueShop{browser: newBrowser(t), identityKey: "hf_" + rand.Text() + rand.Text(), tickets: make(chan string, 1)}
	s.checkout = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.PostFormValue("sku") == queueSKU {
			s.tickets <- r.PostFormValue("ticket")
		}
		_, _ = io.WriteString(w, "<h1>Checkout</h1>")
	}))
	t.Cleanup(s.checkout.Close)
	adminKey := "hf_" + rand.Text()
	admin, err := access.KeyFileLine(access.Caller{Name: "ops", Role: access.RoleAdmin}, adminKey)
	s.Must(err)
	identity, err := access.KeyFileLine(access.Caller{Name: "shop", Role: access.RoleIdentity}, s.identityKey)
	s.Must(err)
	dir := t.TempDir()
	keys := filepath.Join(dir, "keys.yaml")
	token := filepath.Join(dir, "token")
	s.Must(os.WriteFile(keys, []byte(admin+"\n"+identity+"\n"), 0o600))
	runHere("", "keys", "token", token)
	f, err := fleet.New(fleet.Config{Program: program(t), Dir: dir, Nodes: 3, Flags: []string{
		"--waiting-room", anyPort, "--api-keys", keys, "--join-token-file", token, "--checkout-url", s.checkout.URL,
		"--shards", "1", "--sink", "none", "--disk-stall-exit", "2m", "--join-timeout", "5m", "--wal-segment-bytes", "4194304",
	}})
	s.Must(err)
	t.Cleanup(f.Kill)
	s.nodes = f.Nodes
	s.Must(fleet.Start(waittest.Context(t), f.Nodes...))
	c, err := client.New(client.Config{Addr: f.Nodes[0].HTTP(), AdminAddr: f.Nodes[0].Admin(), APIKey: adminKey})
	s.Must(err)
	t.Cleanup(c.Close)
	waittest.UntilNil(t, "the cluster has formed", func() error {
		_, err := fleet.CheckSettled(waittest.Context(t), c, len(f.Nodes))
		return err
	})
	s.client = c.Retrying(client.RetryPolicy{})
	_, err = s.client.CreateSKU(waittest.Context(t), client.SKUSpec{
		SKU: queueSKU, Stock: 1, LimitPerUser: 1, Queue: true, Captcha: true, Public: true,
		OpensAt: new(time.Now().Add(73 * time.Hour).Truncate(time.Second)),
	})
	s.Must(err)
	s.findTicketKey()
	s.startProxy()
	return s
}

// findTicketKey searches a node's log for the key, with which the test solves CAPTCHAs.
func (s *queueShop) findTicketKey() {
	const keyBytes = 32
	header := []byte{0xc4, keyBytes} // of MessagePack
	joined, err := s.client.JoinQueue(waittest.Context(s.t), queueSKU, "ada")
	s.Must(err)
	rest := readFiles(s.t, filepath.Join(s.nodes[0].DataDir, "wal", "*"))
	for len(rest) >= keyBytes {
		s.signer = waitingroom.NewSigner(rest[:keyBytes])
		if _, _, ok := s.signer.Verify(queueSKU, joined.Ticket); ok {
			return
		}
		_, rest, _ = bytes.Cut(rest, header)
	}
	s.t.Fatal("the log has no ticket key")
}

func (s *queueShop) startProxy() {
	s.target.Store(s.nodes[0])
	server := httptest.NewServer(http.StripPrefix("/drop", &httputil.ReverseProxy{
		ErrorLog: log.New(s.t.Output(), "", 0),
		Rewrite: func(r *httputil.ProxyRequest) {
			r.SetURL(&url.URL{Scheme: "http", Host: s.target.Load().Process().Ready.WaitingRoom})
		},
		ModifyResponse: func(r *http.Response) error {
			if r.StatusCode != http.StatusCreated {
				return nil
			}
			s.issued.Add(1)
			if !s.crash.Load() {
				return nil
			}
			s.target.Load().Kill()
			s.crash.Store(false)
			return errors.New("the node was killed")
		},
	}))
	s.t.Cleanup(server.Close)
	s.Allow(server.Listener.Addr().String())
	s.room = server.URL + "/drop/"
	s.page = s.room + "queue/" + url.PathEscape(queueSKU)
}

func (s *queueShop) visitAs(user string, sign func(key, user, sku string) (string, error)) {
	token, err := sign(s.identityKey, user, queueSKU)
	s.Must(err)
	s.Eval("document.cookie = 'holdfast_identity=%s; path=/drop/queue'", token)
	s.Open(s.page)
}

func (s *queueShop) solution() string { return s.signer.Solution(s.Eval("device.challenge")) }

func (s *queueShop) awaitTrue(expression string) {
	s.t.Helper()
	s.Until(expression, func() bool { return s.Eval("%s", expression) == "true" })
}

// fakeDevice has a date that is a year ahead, and shortens the pauses between requests, but not the
// request timeout. It can add a number to the server's time, and records the last challenge.
const fakeDevice = `{
	window.device = {dateMs: 365 * 864e5, serverMs: 0, pause: (ms) => Math.min(ms, 1000), readings: 0};
	const later = setTimeout, now = Date.now, json = Response.prototype.json;
	window.setTimeout = (f, ms) => later(f, ms === 10000 ? ms : device.pause(ms));
	Date.now = () => now() + device.dateMs;
	Response.prototype.json = async function () {
		const body = await json.call(this);
		device.challenge = body.challenge ?? device.challenge;
		if (body.server_time) {
			body.server_time = new Date(Date.parse(body.server_time) + device.serverMs).toISOString();
			device.readings++;
		}
		return body;
	};
}`

const storedTicket = "JSON.parse(Object.values(localStorage)[0]).ticket"

// A user solves a CAPTCHA while the leader dies, keeps the ticket across a reload, and buys with
// it. After a cancellation, the user joins again by listening.
func TestQueuePageReachesCheckout(t *testing.T) {
	longtest.Skip(t, needsBrowser)
	t.Parallel()
	axe := browsertest.AxeSource(t)
	s := newQueueShop(t)
	s.Preload(fakeDevice)
	s.checkCountdown()
	s.Open(s.page)
	s.Await("h1", "Please sign in")
	s.visitAs("eve", client.SignIdentitySkippingCaptcha)
	s.Await("#number", "3 days")
	s.CheckAccessible(axe, "countdown")

	s.visitAs("ada", client.SignIdentity)
	s.Await("h1", "One check first") // Ada does not get Eve's ticket.
	s.TypeInto("#answer", "<b>"+kb.Enter)
	s.Await("h1", "Please try again")
	s.awaitTrue("document.getElementById('picture').naturalWidth > 0")
	s.CheckAccessible(axe, "picture")
	s.answerDuringFailover()
	ticket := s.Eval(storedTicket)
	s.Open(s.page)
	s.Await("h1", "The sale opens soon")

	_, err := s.client.UpdateSKU(waittest.Context(t), queueSKU, client.SKUPatch{ClearOpensAt: true})
	s.Must(err)
	if got := waittest.Receive(t, "the checkout gets a ticket", s.tickets); got != ticket {
		t.Errorf("ticket %q, want %q", got, ticket)
	}
	s.AwaitPage("Checkout")
	s.useUp(ticket)
	s.Open(s.page + "#used=" + ticket)
	s.Await("h1", "One check first")
	s.Press("#switch")
	s.awaitTrue("document.getElementById('recording').duration > 10")
	s.CheckAccessible(axe, "recording")
	s.TypeInto("#answer", s.solution()+kb.Enter)
	if got := waittest.Receive(t, "the checkout gets another ticket", s.tickets); got == ticket {
		t.Error("the page posted the used ticket")
	}
}

// answerDuringFailover double-clicks. The leader accepts the answer, and dies before it responds.
func (s *queueShop) answerDuringFailover() {
	sku, err := s.client.SKU(waittest.Context(s.t), queueSKU)
	s.Must(err)
	leader := slices.IndexFunc(s.nodes, func(n *fleet.Node) bool { return n.ID == sku.Leader })
	s.target.Store(s.nodes[leader])
	s.issued.Store(0)
	s.crash.Store(true)
	s.TypeInto("#answer", s.solution())
	s.Eval("[1, 2].forEach(() => document.getElementById('join').click())")
	s.Until("the leader is dead", func() bool { return !s.crash.Load() })
	s.Await("#notice", "Reconnecting")
	s.target.Store(s.nodes[(leader+1)%len(s.nodes)])
	s.Await("#caption", "until the opening")
	if got := s.issued.Load(); got != 2 {
		s.t.Errorf("%d joins succeeded, want one on each of two nodes", got)
	}
	s.Must(s.nodes[leader].Start(waittest.Context(s.t)))
}

func (s *queueShop) useUp(ticket string) {
	order := client.NewOrder{SKU: queueSKU, User: "ada", Ticket: ticket}
	placed, err := s.client.PlaceOrder(waittest.Context(s.t), "cart", order)
	s.Must(err)
	waittest.Until(s.t, "the ticket's cohort is closed", func() bool {
		joined, err := s.client.JoinQueue(waittest.Context(s.t), queueSKU, "ada")
		return err == nil && joined.Ticket != ticket
	})
	_, err = s.client.Cancel(waittest.Context(s.t), placed.ID, "")
	s.Must(err)
	_, err = s.client.PlaceOrder(waittest.Context(s.t), "second-cart", order)
	if client.CodeOf(err) != "ticket_used" {
		s.t.Fatalf("a second order with the ticket: %v", err)
	}
}

// checkCountdown runs the module on the shop's page, which has another origin. Its pauses never
// end, so only a jump of the device's date causes a request.
func (s *queueShop) checkCountdown() {
	s.Open(s.checkout.URL)
	s.Eval(`import(%q).then(({countdown}) => {
		device.pause = (ms) => ms < 20000 ? ms : 1e9;
		window.count = (options) => countdown({sku: %q, ...options}).then(() => 'ended', (e) => e.name + ' ' + e.code);
		window.result = count({onTick: (seconds) => device.hours = Math.round(seconds / 3600)});
	})`, s.room+"queue.js", queueSKU)
	s.awaitTrue("device.hours === 73")
	_, err := s.client.UpdateSKU(waittest.Context(s.t), queueSKU,
		client.SKUPatch{OpensAt: new(time.Now().Add(80 * time.Hour).Truncate(time.Second))})
	s.Must(err)
	wakeUntil := func(condition string) { s.awaitTrue("(device.dateMs += 864e5, " + condition + ")") }
	wakeUntil("device.hours === 80")

	// A cache returns a time that is five hours old.
	s.Eval("(device.serverMs = -5 * 36e5, device.readings = 0)")
	wakeUntil("device.readings > 0 && device.hours === 80")
	// The device sleeps, which stops performance.now().
	s.Eval("device.serverMs = 30 * 36e5")
	wakeUntil("device.hours === 50")
	s.Eval("device.serverMs = 80 * 36e5")
	wakeUntil("device.hours === 0")
	for script, want := range map[string]string{
		"result": "ended",
		"count({until: new Date(+new Date() + device.serverMs + 500)})": "ended",
		"count({sku: 'unknown'})":                                     "QueueError sku_not_found",
		"count({until: 'noon'})":                                      "TypeError undefined",
		"count({until: 'draw_at', signal: AbortSignal.timeout(200)})": "TimeoutError 23",
	} {
		if got := s.Eval("%s", script); got != want {
			s.t.Errorf("%s: %s", script, got)
		}
	}
}
