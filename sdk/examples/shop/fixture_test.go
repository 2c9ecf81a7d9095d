package shop

import (
	"bufio"
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"html"
	"io"
	"net/http"
	"net/http/cookiejar"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"holdfast/client"
	"holdfast/internal/testkit/waittest"
	"holdfast/sdk/sdktest"
)

func TestMain(m *testing.M) { sdktest.Main(m) }

// The SKUs in promotions.yaml.
const coupon, gift = "coupon-welcome", "stickers"

// longHold outlasts the test on any machine, but not a Checkout page.
const longHold = 20 * time.Minute

// shop is a run of start.js. The shop reaches the node's public listener through a proxy.
type shop struct {
	url, nodeURL, keyFile string
	dataDir, stripeURL    string
	nodePID               int
	admin                 *client.Client
	// fault replaces the proxy's handling of POST /v1/orders, unless it is nil.
	fault atomic.Pointer[fault]

	cmd    *exec.Cmd
	exited chan struct{} // closed when no process of the run has its output open
	mu     sync.Mutex    // guards output
	output bytes.Buffer
}

type fault func(w http.ResponseWriter, r *http.Request, node http.Handler)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func startShop(t *testing.T, project *sdktest.Project) *shop {
	s := &shop{exited: make(chan struct{})}
	proxy := httptest.NewUnstartedServer(nil)
	t.Cleanup(proxy.Close)
	s.launch(t, project, "PORT=0", "SHOP_NODES=http://"+proxy.Listener.Addr().String(), "SHOP_TIMEOUT_MS=120000",
		"SHOP_STRIPE_KEY=", "HOLDFAST_BODY_TIMEOUT=1m", "HOLDFAST_DISK_STALL_EXIT=2m")
	printed := s.awaitOutput(t, `(?s)Node: +(\S+) \(process (\d+)\).*Console: +(\S+)/ \(key in (.+?)\).*Shop: +(\S+)/\n`)
	s.nodeURL = printed[1]
	s.keyFile = printed[4]
	s.url = printed[5]
	s.dataDir = s.awaitOutput(t, `Data: +(.+)`)[1]
	s.stripeURL = s.awaitOutput(t, `Stripe: +(\S+)/payments.csv`)[1]
	s.nodePID, _ = strconv.Atoi(printed[2]) // The pattern matches only digits.

	target, err := url.Parse(s.nodeURL)
	must(t, err)
	node := httputil.NewSingleHostReverseProxy(target)
	proxy.Config.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if f := s.fault.Load(); f != nil && r.URL.Path == "/v1/orders" {
			(*f)(w, r, node)
		} else {
			node.ServeHTTP(w, r)
		}
	})
	proxy.Start()

	key, err := os.ReadFile(s.keyFile)
	must(t, err)
	admin, err := client.New(client.Config{Addr: s.nodeURL, AdminAddr: printed[3], APIKey: strings.TrimSpace(string(key))})
	must(t, err)
	t.Cleanup(admin.Close)
	s.admin = admin.Retrying(client.RetryPolicy{})
	for _, sku := range []string{"sneaker", "cap", "socks"} {
		s.setHold(t, sku, longHold)
	}
	return s
}

// launch runs start.js until the test ends. SIGKILL would leave its children running.
func (s *shop) launch(t *testing.T, project *sdktest.Project, env ...string) {
	s.cmd = project.Command(t, "node", "start.js", "--holdfast", "holdfast")
	s.cmd.Env = append(append(s.cmd.Env, "TMPDIR="+t.TempDir()), env...)
	s.cmd.Cancel = func() error { return s.cmd.Process.Signal(syscall.SIGTERM) }
	output, err := s.cmd.StdoutPipe()
	must(t, err)
	s.cmd.Stderr = s.cmd.Stdout
	must(t, s.cmd.Start())
	go func() {
		defer close(s.exited)
		for lines := bufio.NewScanner(output); lines.Scan(); {
			s.mu.Lock()
			s.output.WriteString(lines.Text() + "\n")
			s.mu.Unlock()
		}
		_ = s.cmd.Wait() // The result is in ProcessState.
	}()
	t.Cleanup(func() {
		waittest.Receive(t, "start.js exits", s.exited)
		if t.Failed() {
			t.Log("the output of start.js:\n", s.printed())
		}
	})
}

func (s *shop) printed() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.output.String()
}

// awaitOutput returns the submatches of a pattern in the output of the run.
func (s *shop) awaitOutput(t *testing.T, pattern string) (match []string) {
	t.Helper()
	re := regexp.MustCompile(pattern)
	waittest.Until(t, "start.js prints "+pattern, func() bool {
		select {
		case <-s.exited:
			t.Fatal("start.js has exited")
		default:
		}
		match = re.FindStringSubmatch(s.printed())
		return match != nil
	})
	return match
}

func (s *shop) setHold(t *testing.T, sku string, hold time.Duration) {
	t.Helper()
	_, err := s.admin.UpdateSKU(waittest.Context(t), sku, client.SKUPatch{HoldTTLMS: new(hold.Milliseconds())})
	must(t, err)
}

// inject sets the proxy's fault until the test ends. nil removes it.
func (s *shop) inject(t *testing.T, f fault) {
	t.Cleanup(func() { s.fault.Store(nil) })
	if f == nil {
		s.fault.Store(nil)
	} else {
		s.fault.Store(&f)
	}
}

// units are the held and sold units of a SKU.
type units struct{ held, sold int64 }

// watch returns a function that checks by how much a SKU's counters have changed since this call.
// The function waits, because the lines of a cart can change after the response.
func (s *shop) watch(t *testing.T, sku string) (expect func(change units)) {
	read := func() units {
		now, err := s.admin.SKU(waittest.Context(t), sku)
		must(t, err)
		return units{now.Held, now.Sold}
	}
	before := read()
	return func(want units) {
		t.Helper()
		waittest.UntilNil(t, "the counters of "+sku+" change", func() error {
			now := read()
			if got := (units{now.held - before.held, now.sold - before.sold}); got != want {
				return fmt.Errorf("got %+v, want %+v", got, want)
			}
			return nil
		})
	}
}

// visitor is a browser without scripts. It does not follow redirects by itself.
type visitor struct {
	t    *testing.T
	base string
	http *http.Client
}

// page is a response. location is the target of a redirect. Outside the shop, path is a whole URL.
type page struct {
	status               int
	path, location, body string
}

func (s *shop) newVisitor(t *testing.T) *visitor {
	jar, err := cookiejar.New(nil)
	must(t, err)
	v := &visitor{t, s.url, &http.Client{
		Jar: jar, Timeout: waittest.Patience,
		Transport:     &http.Transport{DisableKeepAlives: true}, // Node.js closes idle connections.
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}}
	v.get("/cart") // sets the cookie
	return v
}

// user returns the name that server.js derives from the visitor's cookie.
func (v *visitor) user() string {
	base, err := url.Parse(v.base)
	must(v.t, err)
	return fmt.Sprintf("guest-%.16x", sha256.Sum256([]byte(v.http.Jar.Cookies(base)[0].Value)))
}

func (v *visitor) read(response *http.Response, err error) page {
	v.t.Helper()
	must(v.t, err)
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	must(v.t, err)
	return page{response.StatusCode, strings.TrimPrefix(response.Request.URL.String(), v.base), response.Header.Get("Location"), string(body)}
}

func (v *visitor) resolve(path string) string {
	if strings.HasPrefix(path, "/") {
		return v.base + path
	}
	return path
}

func (v *visitor) get(path string) page {
	v.t.Helper()
	return v.read(v.http.Get(v.resolve(path)))
}

// post submits a form, which is given as a query string.
func (v *visitor) post(path, form string) page {
	v.t.Helper()
	return v.read(v.http.Post(v.resolve(path), "application/x-www-form-urlencoded", strings.NewReader(form)))
}

// submit is post, followed by the redirect.
func (v *visitor) submit(path, form string) page {
	v.t.Helper()
	response := v.post(path, form)
	if response.status != http.StatusSeeOther {
		v.t.Fatalf("POST %s: %d\n%s", path, response.status, response.body)
	}
	return v.get(response.location)
}

var buyButton = regexp.MustCompile(`name="key" value="([^"]+)">(?:Buy|Save)<`)

// add puts a line into the cart, and returns the form that the cart's Buy button submits.
func (v *visitor) add(sku string, qty int) (form string) {
	v.t.Helper()
	return v.buyForm(v.submit("/cart", "sku="+sku+"&qty="+strconv.Itoa(qty)))
}

// buyForm returns the form that the Buy button of a cart's page submits.
func (v *visitor) buyForm(cart page) string {
	v.t.Helper()
	button := buyButton.FindStringSubmatch(cart.body)
	if button == nil {
		v.t.Fatalf("no Buy button:\n%s", cart.body)
	}
	return "key=" + button[1]
}

// buy adds a line, buys the cart, and returns the order's page.
func (v *visitor) buy(sku string, qty int) page {
	v.t.Helper()
	return v.submit("/orders", v.add(sku, qty))
}

func (p page) has(text string) bool { return strings.Contains(html.UnescapeString(p.body), text) }

// expect ends the test unless the page shows all texts.
func (v *visitor) expect(p page, texts ...string) {
	v.t.Helper()
	for _, text := range texts {
		if !p.has(text) {
			v.t.Fatalf("%s lacks %q:\n%s", p.path, text, p.body)
		}
	}
}

// await reloads a page until it shows a text.
func (v *visitor) await(path, text string) (p page) {
	v.t.Helper()
	waittest.Until(v.t, path+" shows "+text, func() bool {
		p = v.get(path)
		return p.has(text)
	})
	return p
}

// waitForTurn does what the waiting page does, and returns the active ticket.
func (v *visitor) waitForTurn(s *shop) string {
	v.t.Helper()
	waitingPage, err := url.Parse(v.base + v.post("/join", "").location)
	must(v.t, err)
	var join string
	for _, cookie := range v.http.Jar.Cookies(waitingPage) {
		if cookie.Name == "holdfast_identity" {
			join = `{"identity_token":"` + cookie.Value + `"}`
		}
	}
	var joined client.Joined
	waittest.UntilNil(v.t, "the visitor joins", func() error {
		response := v.read(v.http.Post(v.base+"/v1/queues/sneaker/tickets", "application/json", strings.NewReader(join)))
		if response.status != http.StatusCreated {
			return errors.New(response.body)
		}
		return json.Unmarshal([]byte(response.body), &joined)
	})
	waittest.Until(v.t, "the ticket is active", func() bool {
		position, err := s.admin.QueuePosition(waittest.Context(v.t), "sneaker", joined.Ticket)
		must(v.t, err)
		return position.State == "active"
	})
	return joined.Ticket
}
