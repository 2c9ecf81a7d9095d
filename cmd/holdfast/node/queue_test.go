package node

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/golang-jwt/jwt/v5"

	"holdfast/api"
	"holdfast/api/access"
	"holdfast/api/waitingroom"
	"holdfast/cluster/peer"
	"holdfast/internal/testkit/logtest"
	"holdfast/internal/testkit/longtest"
	"holdfast/internal/testkit/waittest"
	"holdfast/stock"
)

// queueReply has the members of positions, orders and problems that the tests read.
type queueReply struct{ Ticket, State, Code string }

// callUntil repeats a call such as "GET host:port/path" until want is the state or the code.
func callUntil(t testing.TB, want, call, body string, headers ...string) (reply queueReply) {
	t.Helper()
	method, target, _ := strings.Cut(call, " ")
	waittest.UntilNil(t, call+" returns "+want, func() error {
		r, err := http.NewRequestWithContext(t.Context(), method, "http://"+target, strings.NewReader(body))
		if err != nil {
			return err
		}
		r.Close = true
		for _, line := range append(headers, "Content-Type: application/json", "Authorization: Bearer shop") {
			name, value, _ := strings.Cut(line, ": ")
			r.Header.Set(name, value)
		}
		resp, err := http.DefaultClient.Do(r)
		if err != nil {
			return err
		}
		defer resp.Body.Close()
		reply = queueReply{}
		if err := json.NewDecoder(resp.Body).Decode(&reply); err != nil {
			return err
		}
		switch {
		case reply.State == want || reply.Code == want || (want == "success" && resp.StatusCode < 300):
			return nil
		case reply.Code == "ticket_required":
			t.Fatalf("%s: the ticket was rejected", call)
		case reply.Code == "rate_limited":
			<-time.After(100 * time.Millisecond)
		}
		return fmt.Errorf("%d %+v", resp.StatusCode, reply)
	})
	return reply
}

// withWaitingRoom adds the third listener, the API key "shop" and an identity key.
func withWaitingRoom(t *testing.T, identityKey string) func(*Config) {
	admin, _ := access.KeyFileLine(access.Caller{Name: "shop", Role: access.RoleAdmin}, "shop")
	identity, _ := access.KeyFileLine(access.Caller{Name: "shop", Role: access.RoleIdentity}, identityKey)
	keys, token := filepath.Join(t.TempDir(), "keys.yaml"), filepath.Join(t.TempDir(), "join.token")
	if err := errors.Join(
		os.WriteFile(keys, []byte(admin+"\n"+identity), 0o600), os.WriteFile(token, []byte(peer.NewToken()), 0o600),
	); err != nil {
		t.Fatal(err)
	}
	return func(c *Config) {
		c.WaitingRoom = "127.0.0.1:0"
		c.Access.APIKeys = keys
		c.Access.JoinToken = token
	}
}

// The node that issued the ticket also led the SKU's shard, so the sketch dies with it.
func TestTicketSurvivesNodeLoss(t *testing.T) {
	longtest.SkipOutsideGate(t, realCluster)
	t.Parallel()
	const identityKey = "hf_the-shop-signs-identity-tokens-with-this-key"
	f := fleetOf(t, 3, withWaitingRoom(t, identityKey))
	admin := f.node("n1").Addrs().Admin
	callUntil(t, "success", "PUT "+admin+"/v1/skus/shoe",
		`{"stock":1,"limit_per_user":1,"queue":true,"opens_at":"2999-01-01T00:00:00Z"}`)
	var leader string
	waittest.Until(t, "the shard has a leader", func() bool {
		_, leader = f.node("n1").forwarder.Locate("shoe")
		return leader != ""
	})
	token, err := jwt.NewWithClaims(jwt.SigningMethodHS256, jwt.MapClaims{"sub": "ann", "iat": time.Now().Unix()}).
		SignedString([]byte(identityKey))
	if err != nil {
		t.Fatal(err)
	}
	join := func(n *Node) string {
		return callUntil(t, "upcoming", "POST "+n.Addrs().WaitingRoom+"/v1/queues/shoe/tickets", `{"identity_token":"`+token+`"}`).Ticket
	}
	ticket := join(f.node(leader))
	f.kill(leader)

	a, b := f.running()[0].Addrs(), f.running()[1].Addrs()
	callUntil(t, "upcoming", "GET "+a.WaitingRoom+"/v1/queues/shoe/position", "", "Queue-Ticket: "+ticket)
	callUntil(t, "success", "PATCH "+a.Admin+"/v1/skus/shoe", `{"opens_at":null}`)
	callUntil(t, "active", "GET "+b.WaitingRoom+"/v1/queues/shoe/position", "", "Queue-Ticket: "+ticket)
	order := `{"sku":"shoe","user":%q,"ticket":"` + ticket + `"}`
	callUntil(t, "ticket_required", "POST "+a.HTTP+"/v1/orders", fmt.Sprintf(order, "bob"), "Idempotency-Key: stolen")
	callUntil(t, "held", "POST "+a.HTTP+"/v1/orders", fmt.Sprintf(order, "ann"), "Idempotency-Key: k")
	// The leader looks up the key before the ticket, and does not compare the ticket.
	callUntil(t, "held", "POST "+b.HTTP+"/v1/orders", `{"sku":"shoe","user":"ann"}`, "Idempotency-Key: k")
}

// The other nodes may have rotated the key, and the page discards a ticket that is refused.
func TestCutOffNodeDoesNotRefuseUnknownTickets(t *testing.T) {
	longtest.SkipOutsideGate(t, realCluster)
	t.Parallel()
	f := fleetOf(t, 3, withWaitingRoom(t, "hf_the-shop-signs-identity-tokens-with-this-key"))
	_, ticket := waitingroom.NewSigner([]byte("a newer key")).Issue("shoe", "ann", &stock.Queue{ID: 7})
	poll := "GET " + f.node("n1").Addrs().WaitingRoom + "/v1/queues/shoe/position"
	callUntil(t, "ticket_required", poll, "", "Queue-Ticket: "+ticket)
	f.kill("n2")
	f.kill("n3")
	waittest.Until(t, "n1 notices that it is alone", f.node("n1").cutOff)
	callUntil(t, "no_leader", poll, "", "Queue-Ticket: "+ticket)
}

func TestWaitingRoomSettings(t *testing.T) {
	for want, change := range map[string]func(*Config){
		"needs --tls-cert": func(c *Config) { c.WaitingRoom = "0.0.0.0:8083" },
		"same port":        func(c *Config) { c.WaitingRoom = c.HTTP },
		"--waiting-room: ": func(c *Config) { c.WaitingRoom = "8083" },
		"--checkout-url: ": func(c *Config) { c.CheckoutURL = "//elsewhere.example" },
	} {
		c := DefaultConfig()
		change(&c)
		err := c.Check()
		if !errors.Is(err, ErrConfig) || !strings.Contains(err.Error(), want) {
			t.Errorf("want %q, got %v", want, err)
		}
		c.Insecure = true
		if errors.Is(err, api.ErrNotLoopback) && c.Check() != nil {
			t.Errorf("with --insecure: %v", c.Check())
		}
	}
}

func TestIncompleteWaitingRoomIsLogged(t *testing.T) {
	t.Parallel()
	keys := filepath.Join(t.TempDir(), "keys.yaml")
	entry := "- {name: shop, role: identity, key: hf_the-shop-signs-identity-tokens-with-this-key}\n"
	if err := os.WriteFile(keys, []byte(entry), 0o600); err != nil {
		t.Fatal(err)
	}
	for name, c := range map[string]struct{ listener, keys, checkout, want string }{
		"nothing":       {},
		"complete":      {listener: "127.0.0.1:0", keys: keys},
		"no key":        {listener: "127.0.0.1:0", want: "--role identity"},
		"no listener":   {keys: keys, want: "set --waiting-room"},
		"only the page": {checkout: "/checkout", want: "set --waiting-room"},
	} {
		var logged logtest.Journal
		cfg := config(t.TempDir())
		cfg.WaitingRoom = c.listener
		cfg.Access.APIKeys = c.keys
		cfg.CheckoutURL = c.checkout
		cfg.Logger = logged.Logger()
		err := cfg.Check()
		if got := logged.String(); err != nil || (got == "") != (c.want == "") || !strings.Contains(got, c.want) {
			t.Errorf("%s: %v, logged %q", name, err, got)
		}
	}
}
