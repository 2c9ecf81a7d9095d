package e2e

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"holdfast/internal/testkit/docstest"
	"holdfast/internal/testkit/programtest"
)

const (
	chartDir   = "../../../deploy/helm/holdfast"
	chartImage = "--set=image.repository=registry.example:5000/holdfast"
)

// kubeObject is a Kubernetes object or a part of one. A missing part is empty.
type kubeObject struct{ value any }

// at follows a path of keys and indexes, such as spec.containers.0.
func (o kubeObject) at(path string) kubeObject {
	for step := range strings.SplitSeq(path, ".") {
		if i, err := strconv.Atoi(step); err == nil && i < len(o.items()) {
			o = o.items()[i]
		} else {
			o = kubeObject{o.fields()[step]}
		}
	}
	return o
}

func (o kubeObject) fields() map[string]any {
	fields, _ := o.value.(map[string]any)
	return fields
}

func (o kubeObject) items() (items []kubeObject) {
	list, _ := o.value.([]any)
	for _, item := range list {
		items = append(items, kubeObject{item})
	}
	return items
}

func (o kubeObject) named(name string) kubeObject {
	for _, item := range o.items() {
		if item.text("name") == name {
			return item
		}
	}
	return kubeObject{}
}

func (o kubeObject) text(path string) string {
	if value := o.at(path).value; value != nil {
		return fmt.Sprint(value)
	}
	return ""
}

func fatalIf(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// stdoutOf runs a command. An error includes all of its output.
func stdoutOf(cmd *exec.Cmd) (string, error) {
	var stderr strings.Builder
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("%v: %w\n%s%s", cmd.Args, err, out, &stderr)
	}
	return string(out), err
}

func findKubeProgram(t *testing.T, name string) string {
	path, err := exec.LookPath(name)
	if err != nil {
		programtest.Missing(t, name+" is not installed (.ci/run names its package on conda-forge)")
	}
	return path
}

// helmOffline runs a command that needs no cluster, with values in YAML.
func helmOffline(t *testing.T, values string, args ...string) (string, error) {
	// The test cache tracks only the files that this process has looked at.
	fatalIf(t, fs.WalkDir(os.DirFS(chartDir), ".", func(_ string, _ fs.DirEntry, err error) error { return err }))
	common := []string{args[0], "--namespace=shop", "--kube-version=1.35.0", "--values=-", chartImage}
	cmd := exec.Command(findKubeProgram(t, "helm"), append(common, args[1:]...)...)
	cmd.Stdin = strings.NewReader(values)
	return stdoutOf(cmd)
}

// renderChart returns the objects of a release by KIND/NAME.
func renderChart(t *testing.T, release, values string, flags ...string) map[string]kubeObject {
	t.Helper()
	out, err := helmOffline(t, values, append([]string{"template", release, chartDir}, flags...)...)
	fatalIf(t, err)
	objects := make(map[string]kubeObject)
	for decoder := yaml.NewDecoder(strings.NewReader(out)); ; {
		var o kubeObject
		err := decoder.Decode(&o.value)
		if errors.Is(err, io.EOF) {
			return objects
		}
		fatalIf(t, err)
		objects[o.text("kind")+"/"+o.text("metadata.name")] = o
	}
}

// chartGuide returns the code blocks of the guide that contain a text.
func chartGuide(t *testing.T, text string) (code string) {
	page := docstest.Read(t, "docs/operating/kubernetes.md")
	for _, match := range regexp.MustCompile("(?s)```\\w+\n(.*?)```").FindAllStringSubmatch(page, -1) {
		if strings.Contains(match[1], text) {
			code += match[1]
		}
	}
	if code == "" {
		t.Fatalf("the guide has no code with %q", text)
	}
	return strings.ReplaceAll(code, "YOUR-WEBHOOK-URL", "https://shop.example/hooks")
}

func TestChartValues(t *testing.T) {
	t.Parallel()
	const node = "StatefulSet/holdfast spec.template.spec.containers.0."
	for name, test := range map[string]struct {
		values string
		want   map[string]string // a pattern for each object and path
	}{
		"defaults": {"", map[string]string{
			node + "image": `/holdfast:0\.1\.0$`,
			"Service/holdfast-peer spec.publishNotReadyAddresses": "true",
			"NetworkPolicy/holdfast spec.ingress.2":               "^$",
		}},
		"all parts": {chartGuide(t, "podMonitor:"), map[string]string{
			node + "args": "verify-full&password_file=.*&sslrootcert=",
			"PrometheusRule/holdfast spec.groups.0.rules": "HoldfastNoLeader",
			"PodMonitor/holdfast metadata.labels.release": "prometheus",
		}},
		"standby omits itself from join": {strings.ReplaceAll(chartGuide(t, "otherSite:"), "holdfast-", "primary-"), map[string]string{
			"ConfigMap/holdfast-nodes data": `"holdfast-0"\njoin: ".*east.example:8082,holdfast-1.west.example:8082,holdfast-2.west.example:8082"`,
		}},
		"other job": {"monitoring: {job: sale, dashboard: {enabled: true}, rules: {enabled: true, disabled: [HoldfastNotReady]}}", map[string]string{
			"PrometheusRule/holdfast spec.groups.0.rules.0.alert": "HoldfastNoLeader",
			"PrometheusRule/holdfast spec.groups":                 `job="sale".*job="sale-relay"`,
			"ConfigMap/holdfast-dashboard data":                   `job=\\"sale\\"`,
		}},
		"MySQL and settings": {"{database: {sink: 'mysql://u@db:3306/d?tls=true', ca: {secretName: db}, password: {secretName: db}}, settings: {feed-bytes: 4000000000, hot-rps: 0}}", map[string]string{
			node + "args": "tls=true&password_file=.*&sslrootcert=.*--feed-bytes=4000000000 --hot-rps=0 ",
		}},
		"Kafka": {"relay: {enabled: true, kafka: {brokers: ['a:1', 'b:1'], caKey: my.crt, clientCertificate: true, sasl: plain, user: u}}", map[string]string{
			"StatefulSet/holdfast-relay spec.template.spec.containers.0.args": `relay --kafka-brokers=a:1,b:1 .*--kafka-user=u .*--kafka-ca=.*--kafka-key=.*--kafka-password-file=\S+ --state-file`,
			"StatefulSet/holdfast-relay spec.template.spec.volumes":           "my.crt path:kafka-ca.*kafka.crt.*kafka.key.*kafka.password path:kafka-password-file",
		}},
		"large numbers": {"{site: {generation: 20261228, stopped: true}, promotion: {enabled: true}, rollout: {drainSeconds: 1000000, catchUpSeconds: 1000000, partition: 1000000}}", map[string]string{
			node + "args":                 "generation-20261228 .*--drain-timeout=1000000s",
			"StatefulSet/holdfast spec":   "minReadySeconds:1000000 .*initialDelaySeconds:1000000 .*partition:1000000",
			"Job/holdfast-promote-1 spec": "generation-20261228 --data-dir=.*generation-20261229",
		}},
		"new ID on one machine": {"{zones: {enabled: false}, onePodPerMachine: false, peers: {authentication: certificates}, nodeIds: {holdfast-1: b}}", map[string]string{
			"ConfigMap/holdfast-nodes data": `holdfast-1.yaml:node-id: "b"\n.*\n.*/node-b.crt`,
		}},
	} {
		t.Run(name, func(t *testing.T) {
			_, err := helmOffline(t, test.values, "lint", "--strict", chartDir)
			fatalIf(t, err)
			objects := renderChart(t, "holdfast", test.values)
			for where, want := range test.want {
				object, path, _ := strings.Cut(where, " ")
				if got := objects[object].text(path); !regexp.MustCompile(want).MatchString(got) {
					t.Errorf("%s does not match %s: %s", where, want, got)
				}
			}
		})
	}
}

func TestChartMistakes(t *testing.T) {
	t.Parallel()
	for _, test := range []struct{ flag, want string }{
		{"--set=image.repository=", "there is no public image"},
		{"--set=image.repository=holdfast:1", "move that to image.tag"},
		{"--set=replicaCount=5", "not allowed"},
		{"--set=replicas=2", "set replicas to 3"},
		{"--kube-version=1.34.3", "set zones.podLabel"},
		{"--set=database.sink=postgres://u:secret@db/d", "contains a password"},
		{"--set=database.password.secretName=db", "set database.sink"},
		{"--set=database.sink=postgres://app@srv:secret@db/d", "contains a password"},
		{"--set=relay.enabled=true,relay.url=https://u:secret@shop/h", "contains a password"},
		{"--set=database.ca.secretName=db,database.sink=postgres://u@db/d", "would not verify"},
		{"--set=database.ca.secretName=db,database.sink=mysql://u@db/d?tls=skip-verify", "would not verify"},
		{"--set=shards=513", "512"},
		{"--set=site.name=" + strings.Repeat("a", 65), "maxLength"},
		{"--set=nodeIds.holdfast-0=" + strings.Repeat("a", 65), "maxLength"},
		{"--set=site.name=west,site.join={holdfast-1.east:8082},networkPolicy.enabled=false", "its own release name"},
		{"--set=relay.enabled=true", "set relay.url"},
		{"--set=relay.enabled=true,relay.url=https://shop,relay.kafka.brokers={k:1}", "exactly one destination"},
		{"--set=relay.kafka.sasl=plain", "relay.kafka.user together"},
		{"--set=relay.enabled=true,relay.url=http://shop", "add --allow-http"},
		{"--set=site.join={a:8082}", "set networkPolicy.otherSite"},
		{"--set=site.join={a:8082},networkPolicy.enabled=false", "set site.name"},
		{"--set=monitoring.podMonitor.enabled=true", "would block Prometheus"},
		{"--set=monitoring.rules.enabled=true,monitoring.rules.disabled={Typo}", "no alert Typo"},
		{"--set=promotion.enabled=true", "set site.stopped=true"},
		{"--set=settings.zone=a", "see zones in values.yaml"},
		{"--set=nodeIds.n1=b", "is not a pod"},
		{"--set=nodeIds.holdfast-0=holdfast-1", "to a new ID"},
		{"--set=removedNodes={holdfast-2}", "set nodeIds.holdfast-2"},
	} {
		_, err := helmOffline(t, "", "template", "holdfast", chartDir, test.flag)
		if err == nil || !strings.Contains(err.Error(), test.want) {
			t.Errorf("%s: got %v, want %q", test.flag, err, test.want)
		}
	}
}
