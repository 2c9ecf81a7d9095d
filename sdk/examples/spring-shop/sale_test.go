// Package springshop tests the Spring Boot shop, whose sources are in src.
package springshop

import (
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"holdfast/internal/testkit/kafkatest"
	"holdfast/internal/testkit/longtest"
	"holdfast/internal/testkit/programtest"
	"holdfast/internal/testkit/waittest"
	"holdfast/sdk/sdktest"
	"holdfast/storage/mysqltest"
)

func TestMain(m *testing.M) { sdktest.Main(m) }

const (
	units  = 100
	buyers = 5000
	// The leader dies when killAt buyers have started. With browsers < killAt < units, some orders
	// are acknowledged, some are in flight, and some units are left for the next leader.
	browsers = 50
	killAt   = 80

	topic         = "holdfast.events"
	paymentSecret = "secret-of-the-provider"
)

// The shop sells exactly its stock although the leader is killed. It ships each order once although
// its database fails, the shop is killed, and every event arrives again.
func TestSpringShop(t *testing.T) {
	longtest.Extended(t, "spring", "a cluster, Kafka, MariaDB and the shop")
	s := startShop(t)
	must(t, s.command(t, "sku", "create", "sneaker", "--stock", fmt.Sprint(units), "--limit-per-user", "1", "--hold-ttl", "1h").Run())

	winners := s.sell(t)
	if len(winners) != units {
		t.Fatalf("%d buyers got an order, want %d", len(winners), units)
	}
	sku, err := s.cluster.Live()[0].Retrying.SKU(waittest.Context(t), "sneaker")
	if err != nil || sku.Sold != units {
		t.Fatalf("the SKU is %+v, %v", sku, err)
	}
	s.awaitRows(t, s.sink, "select id, user_id from orders where state = 'confirmed'", winners)
	if status, err := s.call(http.MethodGet, "/actuator/health", "", nil, new(any)); status != http.StatusOK {
		t.Errorf("with two of three nodes, the health check returns %d, %v", status, err)
	}

	const shipments = "select replace(order_id, 'lost-', ''), buyer from shipments"
	mysqltest.Exec(t, s.database, "rename table shipments to unavailable")
	s.startRelay(t)
	s.cluster.Await("the listener fails more often than Spring allows by default", func() error {
		if failures := s.listenerFailures(t); failures <= 10 {
			return fmt.Errorf("%v failures", failures)
		}
		return nil
	})
	mysqltest.Exec(t, s.database, "rename table unavailable to shipments")
	s.awaitRows(t, s.database, shipments, winners)

	s.Kill(t)
	// As after a restore, some orders return with another ID. The product has left the catalogue.
	mysqltest.Exec(t, s.database, "update shipments set order_id = concat('lost-', order_id) where id % 2 = 0")
	s.args = append(s.args, "--shop.prices.sneaker=")
	s.launch(t)
	s.startRelay(t)
	waittest.Until(t, "every event was repeated", func() bool { return strings.Count(s.log(), "Dropped a repeat") >= units })
	s.awaitRows(t, s.database, shipments, winners)
}

// sell sends all buyers to the shop, and kills the leader. It returns the buyers by their orders.
func (s *shop) sell(t *testing.T) map[string]string {
	leader, _ := s.cluster.BusiestLeader([]string{"sneaker"})
	orders := make([]string, buyers)
	arrivals := make(chan int)
	var running sync.WaitGroup
	for range browsers {
		running.Go(func() {
			for i := range arrivals {
				orders[i] = s.buy(t, fmt.Sprint("buyer-", i))
			}
		})
	}
	for i := 0; i < buyers && !t.Failed(); i++ {
		if i == killAt {
			leader.Kill()
		}
		arrivals <- i
	}
	close(arrivals)
	running.Wait()

	winners := map[string]string{}
	for i, order := range orders {
		if winners[order] != "" {
			t.Errorf("two buyers got the order %s", order)
		}
		if order != "" {
			winners[order] = fmt.Sprint("buyer-", i)
		}
	}
	return winners
}

// buy returns the user's paid order, or "" if the sale is sold out. A winner clicks twice, and the
// provider reports the payment twice.
func (s *shop) buy(t *testing.T, user string) string {
	click := func() response {
		return s.post(t, "/products/sneaker/orders", "", http.Header{"X-User": {user}, "Idempotency-Key": {"click-1"}})
	}
	first := click()
	if first.Code == "sold_out" || first.Code == "sold_out_pending" {
		return ""
	}
	if second := click(); first.status != http.StatusCreated || second != first {
		t.Errorf("%s got %+v, and then %+v", user, first, second)
		return ""
	}
	charge := fmt.Sprintf(`{"id":"charge-%s","order":%q,"amount":%d}`, user, first.Order, first.Total)
	for range 2 {
		paid := s.post(t, "/payments", charge, http.Header{"X-Payment-Secret": {paymentSecret}, "Content-Type": {"application/json"}})
		if paid.status != http.StatusNoContent {
			t.Errorf("the payment of %s got %+v", user, paid)
		}
	}
	return first.Order
}

// awaitRows waits until a query returns each order with its buyer exactly once.
func (s *shop) awaitRows(t *testing.T, database, query string, want map[string]string) {
	t.Helper()
	s.cluster.Await(query, func() error {
		rows := mysqltest.Rows(t, database, query)
		got := map[string]string{}
		for _, row := range rows {
			got[fmt.Sprint(row[0])] = fmt.Sprint(row[1])
		}
		if len(rows) != len(want) || !maps.Equal(got, want) {
			return fmt.Errorf("got %d rows %v, want %v", len(rows), rows, want)
		}
		return nil
	})
}

// shop is the shop's process, and the servers that it uses.
type shop struct {
	programtest.Daemon
	cluster        *sdktest.Cluster
	broker         string
	database, sink string // the URLs of the shop's database and of Holdfast's
	args           []string
	web            *http.Client
}

func startShop(t *testing.T) *shop {
	project := sdktest.CopyProject(t, "sdk/examples/spring-shop")
	sdktest.Java(t).Maven(t, project, "package") // also runs the shop's JUnit tests

	broker := kafkatest.Start(t)
	broker.CreateTopic(t, topic, 3)
	mariadb := mysqltest.Start(t)
	name, database := mariadb.Schema(t)
	_, sink := mariadb.Schema(t)
	s := &shop{
		cluster: sdktest.StartCluster(t, 3, "--sink", sink), broker: broker.Addr, database: database, sink: sink,
		web: &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: browsers}, Timeout: waittest.Patience},
	}
	s.args = []string{
		"-jar", filepath.Join(project, "target", "shop.jar"),
		"--holdfast.api-key=" + s.cluster.OrderKey, "--shop.payment-secret=" + paymentSecret,
		"--spring.datasource.url=jdbc:mariadb://" + mariadb.Addr() + "/" + name,
		"--spring.datasource.username=admin", "--spring.datasource.password=" + mysqltest.Password,
		"--spring.kafka.bootstrap-servers=" + s.broker,
		// With a fixed ID, the broker does not wait for the killed consumer's session to expire.
		"--spring.kafka.consumer.properties.group.instance.id=shop",
	}
	for i, n := range s.cluster.Nodes {
		s.args = append(s.args, fmt.Sprintf("--holdfast.nodes[%d]=http://%s", i, n.HTTP()))
	}
	s.UID = os.Geteuid()
	s.GID = os.Getegid()
	s.MakeDir(t)
	t.Cleanup(func() {
		s.Kill(t)
		if t.Failed() {
			t.Log(s.log())
		}
		s.RemoveDir()
	})
	s.launch(t)
	return s
}

func (s *shop) launch(t *testing.T) {
	s.Launch(t, "Started ShopApplication", func() *exec.Cmd {
		java := sdktest.JVM(t, s.args...)
		return s.Command(java.Path, append(java.Args[1:], "--server.port="+s.Port())...)
	})
}

// log returns the output of the shop since its last launch.
func (s *shop) log() string {
	text, _ := os.ReadFile(s.Dir("log"))
	return string(text)
}

// command returns a holdfast command that is killed when the test ends.
func (s *shop) command(t *testing.T, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(t.Context(), "holdfast", args...)
	cmd.Env = append(cmd.Environ(), "HOLDFAST_API_KEY="+s.cluster.AdminKey, "HOLDFAST_ADMIN_ADDR="+s.cluster.Live()[0].Admin())
	cmd.Stderr = t.Output()
	return cmd
}

// startRelay starts a relay with a new state file, so it sends all events from the start.
func (s *shop) startRelay(t *testing.T) {
	relay := s.command(t, "feed", "relay", "--kafka-brokers", s.broker, "--kafka-topic", topic,
		"--state-file", filepath.Join(t.TempDir(), "relay.state"), "--cursor", "start")
	must(t, relay.Start())
	t.Cleanup(func() { _ = relay.Wait() })
}

type response struct {
	status      int
	Order, Code string
	Total       int64
}

// post repeats a request after a 503 or 504, as a page and a payment provider would.
func (s *shop) post(t *testing.T, path, body string, header http.Header) (r response) {
	const attempts = 20 // The shop itself retries each of them for ten seconds.
	for range attempts {
		status, err := s.call(http.MethodPost, path, body, header, &r)
		if err != nil {
			t.Error(err)
		}
		if status != http.StatusServiceUnavailable && status != http.StatusGatewayTimeout {
			r.status = status
			break
		}
		r = response{}
		header.Set("Idempotency-Retry", "true")
	}
	return r
}

// listenerFailures returns how often the Kafka listener has thrown an exception.
func (s *shop) listenerFailures(t *testing.T) float64 {
	var timer struct {
		Measurements []struct {
			Statistic string
			Value     float64
		}
	}
	_, err := s.call(http.MethodGet, "/actuator/metrics/spring.kafka.listener?tag=result:failure", "", nil, &timer)
	must(t, err)
	for _, m := range timer.Measurements {
		if m.Statistic == "COUNT" {
			return m.Value
		}
	}
	return 0
}

// call sends a request, and decodes the response's body, if there is one, into result.
func (s *shop) call(method, path, body string, header http.Header, result any) (status int, err error) {
	req, err := http.NewRequest(method, "http://"+s.Addr()+path, strings.NewReader(body))
	if err != nil {
		return 0, err
	}
	maps.Copy(req.Header, header)
	resp, err := s.web.Do(req)
	if err != nil {
		return 0, err
	}
	defer resp.Body.Close()
	content, err := io.ReadAll(resp.Body)
	if err == nil && len(content) > 0 {
		err = json.Unmarshal(content, result)
	}
	return resp.StatusCode, err
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
