package e2e

import (
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"

	"holdfast/bench/fleet/child"
	"holdfast/internal/testkit/longtest"
	"holdfast/internal/testkit/programtest"
	"holdfast/internal/testkit/waittest"
)

// controlPlane is Kubernetes without kubelets: pods are admitted and scheduled, but do not run.
type controlPlane struct {
	t            *testing.T
	config, home string
}

func launchKubeDaemon(t *testing.T, name, ready string, args func(*programtest.Daemon) string) *programtest.Daemon {
	path, d := findKubeProgram(t, name), &programtest.Daemon{UID: os.Geteuid(), GID: os.Getegid()}
	d.MakeDir(t)
	t.Cleanup(d.RemoveDir)
	t.Cleanup(func() { d.Kill(t) })
	d.Launch(t, ready, func() *exec.Cmd { return d.Command(path, strings.Fields(args(d))...) })
	return d
}

func startControlPlane(t *testing.T) *controlPlane {
	etcd := launchKubeDaemon(t, "etcd", "ready to serve client requests", func(d *programtest.Daemon) string {
		peer, err := child.FreeAddrs(1)
		fatalIf(t, err)
		return fmt.Sprintf("--listen-client-urls=http://%s --advertise-client-urls=http://%[1]s --listen-peer-urls=http://%s", d.Addr(), peer[0])
	})
	key, err := rsa.GenerateKey(rand.Reader, 2048)
	fatalIf(t, err)
	token := rand.Text()
	server := launchKubeDaemon(t, "kube-apiserver", "Serving securely", func(d *programtest.Daemon) string {
		d.WriteFile(t, "key", pem.EncodeToMemory(&pem.Block{Type: "RSA PRIVATE KEY", Bytes: x509.MarshalPKCS1PrivateKey(key)}))
		d.WriteFile(t, "tokens", []byte(token+",admin,1,system:masters\n"))
		return fmt.Sprintf(`--etcd-servers=http://%s --bind-address=127.0.0.1 --secure-port=%s --cert-dir=.
			--advertise-address=127.0.0.1 --endpoint-reconciler-type=none --token-auth-file=tokens --authorization-mode=RBAC
			--service-account-key-file=key --service-account-signing-key-file=key --service-account-issuer=test
			--disable-admission-plugins=TaintNodesByCondition --feature-gates=PodTopologyLabelsAdmission=true`, etcd.Addr(), d.Port())
	})
	c := &controlPlane{t: t, home: t.TempDir()}
	c.config = server.WriteFile(t, "config", fmt.Appendf(nil, `current-context: test
contexts: [{name: test, context: {cluster: test, user: admin, namespace: shop}}]
clusters: [{name: test, cluster: {server: "https://%s", certificate-authority: apiserver.crt}}]
users: [{name: admin, user: {token: %s}}]`, server.Addr(), token))
	c.await("ok", "get --raw /readyz")
	common := "--leader-elect=false --secure-port=0 --kubeconfig=" + c.config
	launchKubeDaemon(t, "kube-scheduler", "Starting", func(*programtest.Daemon) string { return common })
	launchKubeDaemon(t, "kube-controller-manager", "Starting", func(*programtest.Daemon) string {
		return common + " --controllers=statefulset,job,disruption,persistentvolume-binder"
	})
	return c
}

func (c *controlPlane) run(name, args, input string) (string, error) {
	cmd := exec.Command(findKubeProgram(c.t, name), strings.Fields(args)...)
	cmd.Env, cmd.Stdin = []string{"KUBECONFIG=" + c.config, "HOME=" + c.home}, strings.NewReader(input)
	return stdoutOf(cmd)
}

func (c *controlPlane) kubectl(args, input string) string {
	c.t.Helper()
	out, err := c.run("kubectl", args, input)
	fatalIf(c.t, err)
	return out
}

// await repeats a command of kubectl until it prints want.
func (c *controlPlane) await(want, args string) {
	c.t.Helper()
	waittest.UntilNil(c.t, args, func() error {
		out, err := c.run("kubectl", args, "")
		if err == nil && out != want {
			return fmt.Errorf("got %q, want %q", out, want)
		}
		return err
	})
}

func (c *controlPlane) get(name string) (o kubeObject) {
	fatalIf(c.t, json.Unmarshal([]byte(c.kubectl("get -o json "+name, "")), &o.value))
	return o
}

// provision creates the namespace, machines, volumes, and resource types of the Prometheus Operator
// without their schemas. Most machines are in one zone, so pods would not spread by chance.
func (c *controlPlane) provision() {
	objects := []string{`{apiVersion: v1, kind: Namespace, metadata: {name: shop, labels: {pod-security.kubernetes.io/enforce: restricted}}}`}
	for i, zone := range "aaaaaabc" {
		objects = append(objects, fmt.Sprintf(`{apiVersion: v1, kind: Node, status: {capacity: {cpu: 8, memory: 16Gi, pods: 10}},
  metadata: {name: %c%d, labels: {topology.kubernetes.io/zone: %[1]c, kubernetes.io/hostname: m%[2]d}}}`, zone, i),
			fmt.Sprintf(`{apiVersion: v1, kind: PersistentVolume, metadata: {name: v%d},
  spec: {capacity: {storage: 40Gi}, accessModes: [ReadWriteOnce], hostPath: {path: /unused}}}`, i))
	}
	for _, kind := range []string{"PodMonitor", "PrometheusRule"} {
		objects = append(objects, fmt.Sprintf(`{apiVersion: apiextensions.k8s.io/v1, kind: CustomResourceDefinition,
  metadata: {name: %ss.monitoring.coreos.com}, spec: {group: monitoring.coreos.com, scope: Namespaced, names: {plural: %[1]ss, kind: %s},
  versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}]}}`,
			strings.ToLower(kind), kind))
	}
	c.kubectl("create -f -", "---\n"+strings.Join(objects, "\n---\n"))
	c.await("", "get podmonitors,prometheusrules -o name")
}

func (c *controlPlane) upgrade(values string) error {
	_, err := c.run("helm", "upgrade holdfast "+chartDir+" --reuse-values --set="+values, "")
	return err
}

func (c *controlPlane) rejects(err error, want string) {
	c.t.Helper()
	if err == nil || !strings.Contains(err.Error(), want) {
		c.t.Fatalf("got %v, want %q", err, want)
	}
}

func (c *controlPlane) awaitScheduled(pod string) {
	c.t.Helper()
	c.await("True", "get pod "+pod+` -o jsonpath={.status.conditions[?(@.type=="PodScheduled")].status}`)
}

// report sets a pod's readiness as its kubelet would.
func (c *controlPlane) report(pod, ready string) {
	c.awaitScheduled(pod)
	c.kubectl(fmt.Sprintf(`patch pod %s --subresource=status -p {"status":{"phase":"Running","conditions":[`+
		`{"type":"Ready","status":%q,"lastTransitionTime":"2020-01-01T00:00:00Z"}]}}`, pod, ready), "")
}

// awaitStopping waits until exactly these nodes are being deleted, which no kubelet completes.
func (c *controlPlane) awaitStopping(pods string) {
	c.t.Helper()
	c.await(pods, "get pods -l app.kubernetes.io/component=node -o jsonpath={.items[?(@.metadata.deletionTimestamp)].metadata.name}")
}

func TestChartOnKubernetes(t *testing.T) {
	longtest.Extended(t, "kubernetes", "starts a control plane")
	c := startControlPlane(t)
	c.provision()
	_, err := c.run("helm", "install holdfast "+chartDir+" --values=- --set=zones.podLabel=topology.kubernetes.io/zone "+chartImage,
		chartGuide(t, "podMonitor:"))
	fatalIf(t, err)
	_, err = c.run("kubectl", `run root --image=any --overrides={"spec":{"serviceAccountName":"holdfast"}}`, "")
	c.rejects(err, "violates PodSecurity")
	c.awaitScheduled("holdfast-relay-0")
	c.checkZones()
	c.checkOneDown()

	fatalIf(t, c.upgrade("image.tag=next,rollout.strategy=RollingUpdate"))
	for _, pod := range []string{"holdfast-2", "holdfast-1", "holdfast-0"} {
		c.awaitStopping(pod)
		c.kubectl("delete pod --force --wait=false "+pod, "")
		c.awaitScheduled(pod)
		c.awaitStopping("")
		c.report(pod, "True")
	}

	fatalIf(t, c.upgrade("replicas=4"))
	c.report("holdfast-3", "True")
	// No pod needs a restart.
	c.await("4", "get statefulset holdfast -o jsonpath={.status.updatedReplicas}")
	c.rejects(c.upgrade("replicas=3"), "cluster remove holdfast-3")
	c.rejects(c.upgrade("replicas=3,site.stopped=true"), "cluster remove holdfast-3")
	fatalIf(t, c.upgrade("replicas=3,removedNodes={holdfast-3}"))
	c.awaitStopping("holdfast-3")

	c.rejects(c.upgrade("shards=8"), "shards is fixed")
	c.rejects(c.upgrade("site.name=west"), "cannot change its site")
	c.rejects(c.upgrade("site.generation=2"), "another data directory")
	c.rejects(c.upgrade("peers.authentication=certificates"), "restore peers.authentication")
	c.checkPromotion()
}

// checkPromotion checks that only one volume is promoted, and that the old cluster cannot return.
func (c *controlPlane) checkPromotion() {
	fatalIf(c.t, c.upgrade("site.stopped=true,database.sink=sqlite,database.password.secretName=,database.ca.secretName="))
	c.awaitStopping("holdfast-0 holdfast-1 holdfast-2 holdfast-3")
	c.rejects(c.upgrade("promotion.enabled=true"), "wait until the pods are gone")
	c.kubectl("delete pods --force --wait=false -l app.kubernetes.io/component=node", "")
	fatalIf(c.t, c.upgrade("promotion.enabled=true"))
	c.await("True", "get pods -l app.kubernetes.io/component=promotion -o jsonpath={.items[*].status.conditions[0].status}")
	fatalIf(c.t, c.upgrade("promotion.args={--ignore-reachable}"))
	fatalIf(c.t, c.upgrade("promotion.ordinal=1,promotion.args={--dry-run}"))
	c.rejects(c.upgrade("promotion.args={--ignore-reachable}"), "restore promotion.ordinal to 0")
	c.kubectl("delete pvc data-holdfast-0 --wait=false", "")
	fatalIf(c.t, c.upgrade("promotion.args={--ignore-reachable}"))

	fatalIf(c.t, c.upgrade("site.stopped=false,promotion.enabled=false,site.generation=2,peers.authentication=certificates"))
	fatalIf(c.t, c.upgrade("site.stopped=true"))
	c.rejects(c.upgrade("site.generation=1"), "restore site.generation to 2")
	c.rejects(c.upgrade("replicas=2,site.stopped=false"), "cluster remove holdfast-2")
}

// checkZones checks that each pod has its own zone, and that POD_ZONE is the zone of its machine.
func (c *controlPlane) checkZones() {
	taken := make(map[string]bool)
	for _, name := range []string{"holdfast-0", "holdfast-1", "holdfast-2"} {
		c.report(name, "True")
		pod := c.get("pod/" + name)
		label := strings.Split(pod.at("spec.containers.0.env").named("POD_ZONE").text("valueFrom.fieldRef.fieldPath"), "'")[1]
		got, zone := pod.at("metadata.labels").fields()[label], pod.text("spec.nodeName")[:1]
		if got != zone || taken[zone] {
			c.t.Fatalf("%s is in zone %s and gets --zone=%v; other pods are in %v", name, zone, got, taken)
		}
		taken[zone] = true
	}
}

// checkOneDown checks that neither an eviction nor an upgrade stops a second pod.
func (c *controlPlane) checkOneDown() {
	const allowed = "get pdb holdfast -o jsonpath={.status.disruptionsAllowed}"
	c.await("1", allowed)
	c.report("holdfast-0", "False")
	c.await("0", allowed)
	_, err := c.run("kubectl", "create --raw /api/v1/namespaces/shop/pods/holdfast-1/eviction -f -",
		`{"apiVersion":"policy/v1","kind":"Eviction","metadata":{"name":"holdfast-1"}}`)
	c.rejects(err, "disruption budget")
	c.rejects(c.upgrade("image.tag=next"), "holdfast-0 is not ready")
	fatalIf(c.t, c.upgrade("image.tag=next,rollout.strategy=OnDelete"))
	c.awaitStopping("")
	c.report("holdfast-0", "True")
}
