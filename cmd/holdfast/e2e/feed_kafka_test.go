package e2e

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/google/uuid"
	"github.com/twmb/franz-go/pkg/kfake"

	"holdfast/bench/benchtest"
	"holdfast/bench/fleet/child"
	"holdfast/client"
	"holdfast/cmd/holdfast/fleettest"
	"holdfast/internal/testkit/kafkatest"
	"holdfast/internal/testkit/longtest"
	"holdfast/internal/testkit/waittest"
)

var saslMechanisms = []string{"PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"}

// kafkaRelay is a relay process and the address of its metrics.
type kafkaRelay struct {
	*relayProcess
	metrics string
}

func launchKafkaRelay(t testing.TB, dir, admin, broker, topic string, args ...string) kafkaRelay {
	addrs, err := child.FreeAddrs(1)
	benchtest.Must(t, err)
	args = append([]string{"--kafka-brokers", broker, "--kafka-topic", topic, "--metrics-addr", addrs[0]}, args...)
	return kafkaRelay{launchRelayTo(t, dir, admin, args...), addrs[0]}
}

func (r kafkaRelay) await(t testing.TB, event string, happened func() bool) {
	t.Helper()
	waittest.UntilNil(t, event, func() error {
		if !happened() {
			return errors.New(r.log.String())
		}
		return nil
	})
}

func (r kafkaRelay) awaitEvents(t testing.TB, n int) {
	t.Helper()
	r.await(t, fmt.Sprint("Kafka has accepted ", n, " events"), func() bool { return relayedEvents(r.metrics) >= n })
}

func (r kafkaRelay) awaitLog(t testing.TB, text string) {
	t.Helper()
	r.await(t, "the log has "+text, func() bool { return strings.Contains(r.log.String(), text) })
}

// A cart's events have one key, although the order has several SKUs.
func TestKafkaRelay(t *testing.T) {
	t.Parallel()
	n := launch(t, t.TempDir())
	c := clientOf(t, n).Retrying(client.RetryPolicy{})
	sellCarts(t, c)
	t.Run("carts", func(t *testing.T) {
		fake := kfake.MustCluster(kfake.SeedTopics(8, "events"))
		t.Cleanup(fake.Close)
		kafka := kafkatest.Cluster{Addr: fake.ListenAddrs()[0]}
		launchKafkaRelay(t, t.TempDir(), n.Ready.Admin, kafka.Addr, "events")
		compareTopicWithFeed(t, kafka, "events", c)
	})
	t.Run("compacted topic", func(t *testing.T) {
		fake := kfake.MustCluster()
		t.Cleanup(fake.Close)
		kafka := kafkatest.Cluster{Addr: fake.ListenAddrs()[0]}
		kafka.CreateTopic(t, "latest", 1)
		kafka.Configure(t, "latest", "cleanup.policy", "compact")
		launchKafkaRelay(t, t.TempDir(), n.Ready.Admin, kafka.Addr, "latest").awaitLog(t, "attempt=1 reason=compacted")
		launchKafkaRelay(t, t.TempDir(), n.Ready.Admin, kafka.Addr, "latest", "--types", "stock").awaitEvents(t, 1)
	})
	t.Run("TLS and SASL", func(t *testing.T) {
		pemFile := kafkatest.NewPEMFile(t)
		pair, err := tls.LoadX509KeyPair(pemFile, pemFile)
		benchtest.Must(t, err)
		config := &tls.Config{Certificates: []tls.Certificate{pair}, ClientAuth: tls.RequireAndVerifyClientCert, ClientCAs: x509.NewCertPool()}
		config.ClientCAs.AddCert(pair.Leaf)
		options := []kfake.Opt{kfake.SeedTopics(1, "secure"), kfake.TLS(config), kfake.EnableSASL()}
		for _, mechanism := range saslMechanisms {
			options = append(options, kfake.Superuser(mechanism, kafkatest.User, kafkatest.Password))
		}
		fake := kfake.MustCluster(options...)
		t.Cleanup(fake.Close)
		// The fake broker closes the connection after a wrong password.
		checkKafkaLogins(t, n.Ready.Admin, fake.ListenAddrs()[0], pemFile, "cannot use Kafka")
	})
}

func TestRealKafka(t *testing.T) {
	longtest.Extended(t, "kafka", "downloads and starts a broker")
	broker := kafkatest.Start(t)
	t.Run("mistakes", func(t *testing.T) { checkKafkaMistakes(t, broker) })
	t.Run("kills", func(t *testing.T) { checkKafkaUnderKills(t, broker) })
}

// checkKafkaLogins starts with a wrong password, and corrects it while the relays run.
func checkKafkaLogins(t *testing.T, admin, broker, pemFile, refusal string) {
	password := filepath.Join(t.TempDir(), "password")
	benchtest.Must(t, os.WriteFile(password, []byte("mistyped\n"), 0o600))
	var relays []kafkaRelay
	for _, mechanism := range saslMechanisms {
		relays = append(relays, launchKafkaRelay(t, t.TempDir(), admin, broker, "secure",
			"--kafka-ca", pemFile, "--kafka-cert", pemFile, "--kafka-key", pemFile,
			"--kafka-sasl", mechanism, "--kafka-user", kafkatest.User, "--kafka-password-file", password))
	}
	for _, r := range relays {
		r.awaitLog(t, refusal)
	}
	benchtest.Must(t, os.WriteFile(password, []byte(kafkatest.Password+"\n"), 0o600))
	for _, r := range relays {
		r.awaitEvents(t, 1)
		code := r.end(syscall.SIGTERM)
		if log := r.log.String(); code != 0 || strings.Contains(log, "mistyped") || strings.Contains(log, kafkatest.Password) {
			t.Errorf("exit code %d: %s", code, log)
		}
	}
	untrusting := launchKafkaRelay(t, t.TempDir(), admin, broker, "secure", "--kafka-tls")
	untrusting.awaitLog(t, "reason=untrusted")
	untrusting.end(syscall.SIGTERM)
}

func checkKafkaMistakes(t *testing.T, broker *kafkatest.Broker) {
	n := launch(t, t.TempDir())
	c := clientOf(t, n).Retrying(client.RetryPolicy{})
	sellCarts(t, c)
	broker.CreateTopic(t, "secure", 1)
	pem := broker.PEMFile
	checkKafkaLogins(t, n.Ready.Admin, broker.SecureAddr, pem, "reason=unauthorized")
	for name, mistake := range map[string]struct {
		addr, advice string
		args         []string
	}{
		"no TLS":         {broker.SecureAddr, "--kafka-tls", nil},
		"unexpected TLS": {broker.Addr, "--kafka-tls=false", []string{"--kafka-tls"}},
		"other host":     {strings.Replace(broker.SecureAddr, "127.0.0.1", "localhost", 1), "certificate for its address", []string{"--kafka-ca", pem}},
		"no certificate": {broker.SecureAddr, "--kafka-cert", []string{"--kafka-ca", pem}},
		"no SASL":        {broker.SecureAddr, "--kafka-sasl", []string{"--kafka-ca", pem, "--kafka-cert", pem, "--kafka-key", pem}},
	} {
		t.Run(name, func(t *testing.T) {
			r := launchKafkaRelay(t, t.TempDir(), n.Ready.Admin, mistake.addr, "secure", mistake.args...)
			r.awaitLog(t, "advice=")
			benchtest.MustContain(t, r.log.String(), mistake.advice)
		})
	}
	t.Run("missing topic", func(t *testing.T) {
		launchKafkaRelay(t, t.TempDir(), n.Ready.Admin, broker.Addr, "late").awaitLog(t, "attempt=1 reason=not_found")
		broker.CreateTopic(t, "late", 4)
		compareTopicWithFeed(t, broker.Cluster, "late", c)
	})
	t.Run("large event", func(t *testing.T) {
		broker.CreateTopic(t, "small", 4)
		broker.Configure(t, "small", "max.message.bytes", 200)
		launchKafkaRelay(t, t.TempDir(), n.Ready.Admin, broker.Addr, "small").awaitLog(t, "holdfast feed skip")
		broker.Configure(t, "small", "max.message.bytes", 1<<20)
		compareTopicWithFeed(t, broker.Cluster, "small", c)
	})
}

// checkKafkaUnderKills kills each process while the relay is working through a backlog, and sells
// more while that process is down.
func checkKafkaUnderKills(t *testing.T, broker *kafkatest.Broker) {
	const orders, step = 100_000, 20_000
	broker.CreateTopic(t, "events", 6)
	f := fleettest.Start(t, fleettest.Options{Args: []string{"--sink", "none"}})
	skus := f.CreateSKUs(16, orders)
	leader, _ := f.BusiestLeader(skus)
	other := f.Nodes[(leader.Index+1)%len(f.Nodes)]
	sold := 0
	sell := func(n int) {
		placeOrders(t, other.Retrying, skus, sold, n)
		sold += n
	}
	dir := t.TempDir()
	start := func() kafkaRelay { // Small pages make the backlog last.
		return launchKafkaRelay(t, dir, leader.Admin()+","+other.Admin(), broker.Addr, "events", "--max-page-events", "200")
	}
	sell(2 * step)
	relay := start()
	relay.awaitEvents(t, step/4)
	relay.end(syscall.SIGKILL)
	sell(step)

	relay = start()
	relay.awaitEvents(t, step/4)
	broker.Kill()
	sell(step)
	relay.awaitLog(t, "reason=unreachable")
	accepted := relayedEvents(relay.metrics)
	broker.Restart(t)

	relay.awaitEvents(t, accepted+step/4)
	leader, _ = f.BusiestLeader(skus) // Leadership may have moved.
	other = f.Nodes[(leader.Index+1)%len(f.Nodes)]
	leader.Kill()
	t.Logf("the second relay had sent %d events when the broker died, and %d when the leader died", accepted, relayedEvents(relay.metrics))
	sell(step)
	leader.Restart()
	f.AwaitSettled()
	broker.Read(t, "events", orders+len(skus))
	compareTopicWithFeed(t, broker.Cluster, "events", other.Retrying)
}

// placeOrders places n orders, with numbers from first on.
func placeOrders(t testing.TB, c *client.Client, skus []string, first, n int) {
	items := make([]client.BatchItem, n)
	for i := range items {
		order := client.NewOrder{SKU: skus[i%len(skus)], User: uuid.NewString(), ClientRef: uuid.NewString()}
		items[i] = client.BatchItem{Key: fmt.Sprint(first + i), NewOrder: order}
	}
	for batch := range slices.Chunk(items, 1000) {
		waittest.UntilNil(t, "all orders are accepted", func() error {
			results, err := c.PlaceBatch(t.Context(), batch)
			if i := slices.IndexFunc(results, func(r client.BatchResult) bool { return r.Order == nil }); i >= 0 {
				return results[i].Problem
			}
			return err
		})
	}
}

// sellCarts pays each cart twice, so that it also has a payment's event.
func sellCarts(t *testing.T, c *client.Client) {
	ctx := waittest.Context(t)
	var lines []client.NewLine
	for _, sku := range []string{"cap", "shoe", "sock", "scarf"} {
		_, err := c.CreateSKU(ctx, client.SKUSpec{SKU: sku, Stock: 10})
		benchtest.Must(t, err)
		lines = append(lines, client.NewLine{SKU: sku})
		placed, err := c.PlaceOrder(ctx, sku, client.NewOrder{User: "buyer-" + sku, Lines: lines})
		benchtest.Must(t, err)
		for _, payment := range []string{"first-", "second-"} {
			_, err = c.ReportPayment(ctx, placed.ID, client.Charge{PaymentID: payment + sku})
			benchtest.Must(t, err)
		}
	}
}

// compareTopicWithFeed waits until the topic, without its repetitions, has exactly the feed's
// events under their SKUs and in their order. It also requires one key for all events of an order.
func compareTopicWithFeed(t *testing.T, kafka kafkatest.Cluster, topic string, c *client.Client) {
	t.Helper()
	// The feed can still grow, for example by the last steps of a cart.
	waittest.UntilNil(t, "the topic equals the feed", func() error {
		want, total := feedBySKU(t, c)
		records, repetitions := kafka.Read(t, topic, total)
		for _, r := range records {
			next := want[string(r.Key)]
			if len(next) == 0 {
				return fmt.Errorf("key %s has the additional event %s", r.Key, r.Value)
			}
			if next[0] != string(r.Value) {
				t.Fatalf("key %s has %s instead of %s", r.Key, r.Value, next[0])
			}
			want[string(r.Key)] = next[1:]
		}
		t.Logf("%d events of %d keys, and %d repetitions", total, len(want), repetitions)
		return nil
	})
}

func feedBySKU(t *testing.T, c *client.Client) (events map[string][]string, total int) {
	events = make(map[string][]string)
	skuOfOrder := make(map[string]string)
	for page, err := range c.FeedPages(waittest.Context(t), client.FeedQuery{Cursor: client.FeedStart, Limit: 5000}) {
		benchtest.Must(t, err)
		for _, e := range page.Events {
			text, _ := e.MarshalJSON()
			events[e.SKU] = append(events[e.SKU], string(text))
			if data, _ := e.OrderData(); data.Order != "" && e.Type != "stock.changed" {
				if before, ok := skuOfOrder[data.Order]; ok && before != e.SKU {
					t.Fatalf("order %s has events of %s and %s", data.Order, before, e.SKU)
				}
				skuOfOrder[data.Order] = e.SKU
			}
		}
		total += len(page.Events)
		if !page.More && total > 0 {
			break
		}
	}
	return events, total
}
