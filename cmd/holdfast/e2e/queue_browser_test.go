package e2e

import (
	"crypto/rand"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/chromedp/chromedp/kb"
	"github.com/golang-jwt/jwt/v5"

	"holdfast/api/access"
	"holdfast/bench/fleet/child"
	"holdfast/client"
	"holdfast/internal/testkit/browsertest"
	"holdfast/internal/testkit/longtest"
	"holdfast/internal/testkit/waittest"
)

// queueShop is a node with a waiting room below a path prefix, and the shop's checkout.
type queueShop struct {
	node         *child.Node
	restart      func()
	client       *client.Client
	page         string
	checkoutHost string
	identityKey  string
	tickets      chan string // that the checkout received
}

func newQueueShop(t *testing.T) *queueShop {
	s := &queueShop{identityKey: "hf_" + rand.Text() + rand.Text(), tickets: make(chan string, 1)}
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	checkout := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.PostFormValue("sku") == "sneaker" {
			s.tickets <- r.PostFormValue("ticket")
		}
	}))
	t.Cleanup(checkout.Close)
	s.checkoutHost = checkout.Listener.Addr().String()
	dir := t.TempDir()
	data := t.TempDir()
	adminKey := "hf_" + rand.Text()
	admin, err := access.KeyFileLine(access.Caller{Name: "ops", Role: access.RoleAdmin}, adminKey)
	must(err)
	identity, err := access.KeyFileLine(access.Caller{Name: "shop", Role: access.RoleIdentity}, s.identityKey)
	must(err)
	keys, questions := filepath.Join(dir, "keys.yaml"), filepath.Join(dir, "questions.yaml")
	must(os.WriteFile(keys, []byte(admin+"\n"+identity+"\n"), 0o600))
	must(os.WriteFile(questions, []byte("- question: What colour is snow?\n  answer: white\n"), 0o600))
	addrs, err := child.FreeAddrs(3)
	must(err)
	s.restart = func() {
		s.node = launch(t, data, "--http", addrs[0], "--admin", addrs[1], "--waiting-room", addrs[2],
			"--api-keys", keys, "--questions", questions, "--checkout-url", checkout.URL+"/checkout")
	}
	s.restart()
	c, err := client.New(client.Config{Addr: addrs[0], AdminAddr: addrs[1], APIKey: adminKey})
	must(err)
	t.Cleanup(c.Close)
	s.client, s.page = c.Retrying(client.RetryPolicy{}), belowPrefix(t, "/drop", "http://"+addrs[2])+"queue/sneaker"
	_, err = s.client.CreateSKU(waittest.Context(t), client.SKUSpec{
		SKU: "sneaker", Stock: 1, LimitPerUser: 1, Queue: true, ThinkMS: 1000, OpensAt: new(time.Now().Add(73 * time.Hour).Truncate(time.Second)),
	})
	must(err)
	return s
}

func (s *queueShop) signIn(b *browser, user string) {
	claims := jwt.MapClaims{"sub": user, "iat": time.Now().Unix()}
	token, err := jwt.NewWithClaims(jwt.SigningMethodHS256, claims).SignedString([]byte(s.identityKey))
	b.Must(err)
	b.Eval("document.cookie = 'holdfast_identity=%s; path=/drop/queue'", token)
	b.Open(s.page)
}

// shortenPauses makes the page poll each second. It keeps the module's request timeout.
const shortenPauses = `{
	const later = setTimeout;
	window.setTimeout = (f, ms) => later(f, ms === 10000 ? ms : Math.min(ms, 1000));
}`

// A user answers the question, keeps the ticket across a reload and a crash, and buys with it.
// After a cancellation, the user joins again.
func TestQueuePageReachesCheckout(t *testing.T) {
	longtest.Skip(t, needsBrowser)
	t.Parallel()
	axe := browsertest.AxeSource(t)
	b := newBrowser(t)
	s := newQueueShop(t)
	b.Preload(shortenPauses)
	b.Open(s.page)
	b.Await("h1", "Please sign in")
	s.signIn(b, "ada")
	b.Await("#prompt", "What colour is snow?")
	b.TypeInto("#answer", "green"+kb.Enter)
	b.Await("h1", "Please try again")
	b.CheckAccessible(axe, "question")
	b.TypeInto("#answer", "white"+kb.Enter)
	b.Await("#caption", "until the opening")
	b.Await("#number", "3 days")
	b.CheckAccessible(axe, "countdown")
	const storedTicket = "JSON.parse(localStorage['holdfast-ticket:drop/sneaker']).ticket"
	ticket := b.Eval(storedTicket)

	s.signIn(b, "bob")
	b.Await("h1", "One question first") // Another user does not get Ada's ticket.
	s.signIn(b, "ada")
	b.Await("h1", "The sale opens soon")

	s.node.Kill()
	b.Await("#notice", "Reconnecting")
	s.restart()
	b.Allow(s.checkoutHost)
	_, err := s.client.UpdateSKU(waittest.Context(t), "sneaker", client.SKUPatch{ClearOpensAt: true})
	b.Must(err)
	if got := waittest.Receive(t, "the checkout gets a ticket", s.tickets); got != ticket {
		t.Errorf("ticket %q, want %q", got, ticket)
	}
	order := client.NewOrder{SKU: "sneaker", User: "ada", Ticket: ticket}
	placed, err := s.client.PlaceOrder(waittest.Context(t), "cart", order)
	b.Must(err)

	waittest.Until(t, "the ticket's cohort is closed", func() bool {
		joined, err := s.client.JoinQueue(waittest.Context(t), "sneaker", "ada")
		return err == nil && joined.Ticket != ticket
	})
	_, err = s.client.Cancel(waittest.Context(t), placed.ID, "")
	b.Must(err)
	_, err = s.client.PlaceOrder(waittest.Context(t), "second-cart", order)
	if client.CodeOf(err) != "ticket_used" {
		t.Fatalf("a second order with the ticket: %v", err)
	}
	b.Open(s.page + "#used=" + ticket)
	b.Await("h1", "One question first")
}
