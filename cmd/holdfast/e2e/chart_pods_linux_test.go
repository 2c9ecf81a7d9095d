package e2e

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"regexp"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"holdfast/client"
	"holdfast/internal/testkit/longtest"
	"holdfast/internal/testkit/waittest"
)

func TestChartPods(t *testing.T) {
	longtest.Skip(t, "two sites and a relay; TestChartValues renders the same chart")
	t.Parallel()
	findKubeProgram(t, "helm")
	k := newFakeKubelet(t, "holdfast-0", "holdfast-1", "holdfast-2", "holdfast-relay-0", "holdfast-west-0", "holdfast-west-1")
	k.shell(chartGuide(t, "kubectl create secret"))
	for _, pod := range k.pods {
		k.hosts[pod+".holdfast-peer.shop.svc"] = k.ip(pod)
	}
	receiver, delivered := k.receiveWebhooks()
	east := renderChart(t, "holdfast", chartGuide(t, "podMonitor:"), "--set=database.sink=sqlite,database.password.secretName=,database.ca.secretName=",
		"--set=shards=2,rollout.drainSeconds=120,settings.bootstrap-wait=1s,relay.args={--cursor=start},relay.url="+receiver)
	var nodes []*fakePod
	for i, zone := range []string{"a", "b", "c"} {
		nodes = append(nodes, k.prepare(east, "StatefulSet/holdfast", k.pods[i], zone))
	}
	relay := k.prepare(east, "StatefulSet/holdfast-relay", "holdfast-relay-0", "a")
	standby := k.prepare(renderStandby(t), "StatefulSet/holdfast-west", "holdfast-west-0", "d")
	startPods(nodes[0], nodes[1], nodes[2], relay, standby)
	nodes[0].exec(`(?s)-0 .* main +a +primary.*-1 .* main +b +primary.*-2 .* main +c +primary.* west +d +standby`, "cluster nodes")
	nodes[0].exec(`(?s)voters +PASS +3.*zone loss +PASS.*standby keeps up +PASS.*none is running`, "cluster check")

	nodes[0].exec("boots", "sku create boots --stock 5 --limit-per-user 1 --queue")
	order := nodes[1].buy(east, "ada")
	fatalIf(t, nodes[1].stop(syscall.SIGTERM))
	nodes[2].buy(east, "bob")
	startPods(nodes[1])
	nodes[1].exec("ada", "order get "+order)
	waittest.Until(t, "the relay delivers Bob's order", delivered.Load)
	for i, pod := range []*fakePod{nodes[1], relay} {
		pod.scrape(east["PodMonitor/holdfast"].at("spec.podMetricsEndpoints").items()[i])
	}

	standby.request(`"bob"`, "https://holdfast-admin.shop.svc:8081/v1/feed?cursor=start", k.read("relay.key"), "")
	fatalIf(t, standby.stop(syscall.SIGTERM))
	for _, pod := range append(nodes, relay) {
		_ = pod.stop(syscall.SIGKILL) // reports the signal
	}
	k.promoteStandby(order)
}

// renderStandby uses the primary site's domain, so that the guide's certificate covers both sites.
func renderStandby(t *testing.T, flags ...string) map[string]kubeObject {
	const values = `{replicas: 2, networkPolicy: {enabled: false},
site: {name: west, domain: holdfast-peer.shop.svc, join: ["holdfast-0.holdfast-peer.shop.svc:8082"]}}`
	return renderChart(t, "holdfast-west", values, flags...)
}

// promoteStandby runs the Job and starts the next generation. That uses peer certificates, so that
// both kinds of authentication are tested.
func (k *fakeKubelet) promoteStandby(order string) {
	stopped := renderStandby(k.t, "--set=site.stopped=true,promotion.enabled=true")
	const owner = "Job/holdfast-west-promote-1"
	claim := stopped[owner].text("spec.template.spec.volumes.0.persistentVolumeClaim.claimName")
	job := k.prepare(stopped, owner, strings.TrimPrefix(claim, "data-"), "d")
	database := job.root + "/var/lib/holdfast/generation-1/orders.db"
	fatalIf(k.t, os.Chmod(database, 0))
	if _, err := job.runJob(); err == nil {
		k.t.Fatal("the Job succeeded with an unreadable database")
	}
	fatalIf(k.t, os.Chmod(database, 0o600))
	log, err := job.runJob()
	fatalIf(k.t, err)
	oldID := regexp.MustCompile(`--adopt-sink (\w+)`).FindStringSubmatch(log)
	if oldID == nil {
		k.t.Fatalf("the Job's log lacks the old cluster's ID:\n%s", log)
	}
	_, err = os.Stat(job.root + "/var/lib/holdfast/generation-2/orders.db")
	fatalIf(k.t, err)

	k.shell("holdfast cluster certs secrets/certificates --node holdfast-west-0 --node holdfast-west-1")
	values := strings.Replace(chartGuide(k.t, "generation: 2"), "OLD_CLUSTER_ID", oldID[1], 1)
	promoted := renderChart(k.t, "holdfast-west", values,
		"--set=site.domain=holdfast-peer.shop.svc,peers.authentication=certificates,peers.secretName=certificates")
	first := k.prepare(promoted, "StatefulSet/holdfast-west", "holdfast-west-0", "d")
	second := k.prepare(promoted, "StatefulSet/holdfast-west", "holdfast-west-1", "e")
	startPods(first, second)
	first.exec(`BROKEN\n1 `, "cluster reopen")
	second.exec("ada", "order get "+order)
}

// receiveWebhooks serves HTTPS to the pods. delivered is set by a signed page with Bob's order.
func (k *fakeKubelet) receiveWebhooks() (url string, delivered *atomic.Bool) {
	const host = "receiver.holdfast-peer.shop.svc"
	k.hosts[host] = fmt.Sprintf("%s.%d.1", clientsNet, k.network.net)
	listener, err := net.Listen("tcp", k.hosts[host]+":0")
	fatalIf(k.t, err)
	secret, delivered := k.read("hook.secret"), new(atomic.Bool)
	server := &http.Server{Handler: http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body) // a partial body fails the verification
		if _, err := client.VerifyWebhook(secret, r.Header, body); err == nil && strings.Contains(string(body), `"bob"`) {
			delivered.Store(true)
		}
	})}
	go server.ServeTLS(listener, k.dir+"/tls.crt", k.dir+"/tls.key")
	k.t.Cleanup(func() { _ = server.Close() })
	return fmt.Sprintf("https://%s:%d", host, listener.Addr().(*net.TCPAddr).Port), delivered
}

// startPods returns when all probes have passed.
func startPods(pods ...*fakePod) {
	for _, p := range pods {
		p.start()
	}
	for _, p := range pods {
		for _, kind := range []string{"startupProbe", "livenessProbe", "readinessProbe"} {
			if get := p.container.at(kind + ".httpGet"); get.value != nil {
				p.request(".", get.text("scheme")+"://localhost:"+p.port(get.text("port"))+get.text("path"), "", "")
			}
		}
	}
}

// await repeats an attempt until its output matches want, and returns the last group of the match.
func (p *fakePod) await(want string, attempt func() (string, error)) string {
	p.t.Helper()
	var match []string
	waittest.UntilNil(p.t, p.name+" returns "+want, func() error {
		out, err := attempt()
		match = regexp.MustCompile(want).FindStringSubmatch(out)
		if match != nil {
			return nil
		}
		select {
		case err := <-p.exited:
			p.t.Fatalf("%s has exited: %v", p.name, err)
		case <-time.After(200 * time.Millisecond):
		}
		return cmp.Or(err, fmt.Errorf("got %s", out))
	})
	return match[len(match)-1]
}

// exec runs a command as "kubectl exec" does.
func (p *fakePod) exec(want, command string) {
	p.t.Helper()
	p.await(want, func() (string, error) { return stdoutOf(p.command(strings.Fields(command)...)) })
}

// request connects to the pod, and verifies its certificate for the URL's host. It posts a body.
func (p *fakePod) request(want, url, key, body string, header ...string) string {
	p.t.Helper()
	transport := &http.Transport{TLSClientConfig: &tls.Config{RootCAs: x509.NewCertPool()}, DisableKeepAlives: true}
	transport.TLSClientConfig.RootCAs.AppendCertsFromPEM([]byte(p.read("ca.crt")))
	transport.DialContext = func(ctx context.Context, network, addr string) (net.Conn, error) {
		_, port, _ := strings.Cut(addr, ":")
		return new(net.Dialer).DialContext(ctx, network, p.ip(p.name)+":"+port)
	}
	return p.await(want, func() (string, error) {
		r, err := http.NewRequestWithContext(waittest.Context(p.t), "GET", url, strings.NewReader(body))
		fatalIf(p.t, err)
		if body != "" {
			r.Method = "POST"
			r.Header.Set("Content-Type", "application/json")
		}
		if key != "" {
			r.Header.Set("Authorization", "Bearer "+strings.TrimSpace(key))
		}
		if header != nil {
			r.Header.Set(header[0], header[1])
		}
		response, err := transport.RoundTrip(r)
		if err != nil {
			return "", err
		}
		defer response.Body.Close()
		out, err := io.ReadAll(response.Body)
		if response.StatusCode >= 300 {
			return "", fmt.Errorf("%s: %s", response.Status, out)
		}
		return string(out), err
	})
}

// buy queues and orders at the ports to which the Services lead, and returns the order's ID.
func (p *fakePod) buy(release map[string]kubeObject, user string) string {
	service := func(name string) string {
		return "https://" + name + ".shop.svc:" + p.port(release["Service/"+name].text("spec.ports.0.targetPort"))
	}
	token, err := client.SignIdentity(p.read("identity.key"), user, "boots")
	fatalIf(p.t, err)
	room := service("holdfast-waiting-room")
	p.request("/checkout", room+"/queue/boots", "", "")
	ticket := p.request(`"ticket":"(.*?)"`, room+"/v1/queues/boots/tickets", "", fmt.Sprintf(`{"identity_token":%q}`, token))
	p.request(`"active"`, room+"/v1/queues/boots/position", "", "", "Queue-Ticket", ticket)
	body := fmt.Sprintf(`{"sku":"boots","user":%q,"ticket":%q}`, user, ticket)
	return p.request(`"id":"(.*?)"`, service("holdfast")+"/v1/orders", p.read("shop.key"), body, "Idempotency-Key", user)
}

// scrape reads the metrics as an endpoint of the PodMonitor specifies.
func (p *fakePod) scrape(endpoint kubeObject) {
	var key string
	if secret := endpoint.at("authorization.credentials"); secret.value != nil {
		key = p.read("secrets", secret.text("name"), secret.text("key"))
	}
	host := cmp.Or(endpoint.text("tlsConfig.serverName"), p.ip(p.name))
	p.request("holdfast_", endpoint.text("scheme")+"://"+host+":"+p.port(endpoint.text("port"))+"/metrics", key, "")
}
