package cli

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"
)

// object has the fields of deploy/kubernetes.yaml that the tests check.
type object struct {
	Kind     string
	Metadata struct{ Name string }
	Data     map[string]string
	Spec     struct {
		Replicas                                    int
		ServiceName, PodManagementPolicy, ClusterIP string
		PublishNotReadyAddresses                    bool
		Selector                                    map[string]any
		Ports                                       []struct{ TargetPort string }
		Template                                    struct {
			Metadata struct{ Labels map[string]any }
			Spec     podSpec
		}
	}
}

type podSpec struct {
	Containers []container
	Volumes    []struct {
		Name      string
		ConfigMap struct{ Name string }
		Secret    struct{ SecretName string }
	}
}

type container struct {
	Args  []string
	Env   []struct{ Name, Value string }
	Ports []struct {
		Name          string
		ContainerPort int
	}
	VolumeMounts                                []struct{ Name, MountPath string }
	StartupProbe, ReadinessProbe, LivenessProbe struct {
		HTTPGet struct{ Path, Port, Scheme string }
	}
}

func kubernetesObjects(t *testing.T) map[string]object {
	t.Helper()
	text, err := os.ReadFile("../../../deploy/kubernetes.yaml")
	if err != nil {
		t.Fatal(err)
	}
	objects := make(map[string]object)
	for documents := yaml.NewDecoder(bytes.NewReader(text)); ; {
		var document any
		if err := documents.Decode(&document); errors.Is(err, io.EOF) {
			return objects
		} else if err != nil {
			t.Fatal(err)
		}
		// encoding/json matches field names case-insensitively
		encoded, err := json.Marshal(document)
		if err != nil {
			t.Fatal(err)
		}
		var o object
		if err := json.Unmarshal(encoded, &o); err != nil {
			t.Fatal(err)
		}
		objects[o.Kind+" "+o.Metadata.Name] = o
	}
}

// secretFiles makes the Secrets as docs/operating-kubernetes.md does, each a directory below root.
func secretFiles(t *testing.T, root string) {
	t.Helper()
	page, err := os.ReadFile("../../../docs/operating-kubernetes.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, step := range []string{
		"keys new --name ops --role admin --key-file ops.key", "cluster certs peers --node holdfast-0 --node holdfast-1 --node holdfast-2",
		"--from-file=tls.crt --from-file=tls.key --from-file=keys.yaml --from-file=ops.key", "--from-file=peers/ca.crt",
	} {
		if !strings.Contains(string(page), step) {
			t.Errorf("the page lacks %q", step)
		}
	}
	keys, peer := filepath.Join(root, "holdfast"), filepath.Join(root, "holdfast-peer")
	if err := os.Mkdir(keys, 0o700); err != nil {
		t.Fatal(err)
	}
	code, entry, errs := run(nil, "keys", "new", "--name", "ops", "--role", "admin", "--key-file", filepath.Join(keys, "ops.key"))
	if code != ExitOK {
		t.Fatal(errs)
	}
	if code, _, errs := run(nil, "cluster", "certs", peer, "--node", "holdfast-0", "--node", "holdfast-1", "--node", "holdfast-2"); code != ExitOK {
		t.Fatal(errs)
	}
	for name, text := range map[string][]byte{
		"keys.yaml": []byte(entry), "tls.crt": readFile(t, peer, "node-holdfast-0.crt"), "tls.key": readFile(t, peer, "node-holdfast-0.key"),
	} {
		if err := os.WriteFile(filepath.Join(keys, name), text, 0o600); err != nil {
			t.Fatal(err)
		}
	}
}

func readFile(t *testing.T, elements ...string) []byte {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(elements...))
	if err != nil {
		t.Fatal(err)
	}
	return text
}

// Each pod's flags, variables and files are valid, and its advertised address is in --join.
func TestKubernetesManifest(t *testing.T) {
	objects, root := kubernetesObjects(t), t.TempDir()
	set := objects["StatefulSet holdfast"].Spec
	pod := set.Template.Spec
	if len(pod.Containers) != 1 || set.Replicas != 3 || set.PodManagementPolicy != "Parallel" {
		t.Fatalf("%+v", set)
	}
	secretFiles(t, root)
	c := &pod.Containers[0]
	mounted := []string{"/var/lib/holdfast", filepath.Join(root, "data")}
	for _, m := range c.VolumeMounts {
		for _, v := range pod.Volumes {
			if v.Name != m.Name {
				continue
			}
			mounted = append(mounted, m.MountPath+"/", filepath.Join(root, v.ConfigMap.Name+v.Secret.SecretName)+"/")
		}
	}
	inContainer := strings.NewReplacer(mounted...)
	nodes := objects["ConfigMap holdfast-nodes"]
	if err := os.Mkdir(filepath.Join(root, "holdfast-nodes"), 0o700); err != nil {
		t.Fatal(err)
	}
	for name, text := range nodes.Data {
		if err := os.WriteFile(filepath.Join(root, "holdfast-nodes", name), []byte(inContainer.Replace(text)), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	for i := range set.Replicas {
		name := fmt.Sprintf("holdfast-%d", i)
		env := []string{"HOLDFAST_PORT=tcp://10.96.0.1:8080", "HOLDFAST_SERVICE_HOST=10.96.0.1"}
		for _, v := range c.Env {
			env = append(env, v.Name+"="+inContainer.Replace(v.Value))
		}
		var flags []string
		for _, arg := range c.Args[1:] {
			flags = append(flags, inContainer.Replace(strings.ReplaceAll(arg, "$(POD_NAME)", name)))
		}
		if code, _, errs := run(env, append([]string{"config", "check"}, flags...)...); code != ExitOK || c.Args[0] != "serve" {
			t.Errorf("%s: exit code %d: %s", name, code, errs)
		}
		settings := shown(t, env, flags...)
		address, _ := settings["advertise-peer"].Value.(string)
		join, _ := settings["join"].Value.(string)
		if settings["node-id"].Value != name || address != name+"."+set.ServiceName+":8082" || !strings.Contains(join+",", address+",") {
			t.Errorf("%s: node %v at %s joins %s", name, settings["node-id"].Value, address, join)
		}
	}
}

// Services reach the pods and their ports. The nodes have names before they are ready. Probes go to
// the admin listener.
func TestKubernetesServices(t *testing.T) {
	objects := kubernetesObjects(t)
	set := objects["StatefulSet holdfast"].Spec
	c := &set.Template.Spec.Containers[0]
	ports := make(map[string]int)
	for _, p := range c.Ports {
		ports[p.Name] = p.ContainerPort
	}
	for name, port := range ports {
		if flag := fmt.Sprintf("--%s=0.0.0.0:%d", name, port); !strings.Contains(strings.Join(c.Args, " ")+" ", flag+" ") {
			t.Errorf("no %s", flag)
		}
	}
	peers := objects["Service "+set.ServiceName].Spec
	if peers.ClusterIP != "None" || !peers.PublishNotReadyAddresses {
		t.Errorf("the nodes cannot find each other before they are ready: %+v", peers)
	}
	for _, s := range []object{objects["Service holdfast"], objects["Service "+set.ServiceName]} {
		if !reflect.DeepEqual(s.Spec.Selector, set.Template.Metadata.Labels) {
			t.Errorf("%s selects %v", s.Metadata.Name, s.Spec.Selector)
		}
		for _, p := range s.Spec.Ports {
			if ports[p.TargetPort] == 0 {
				t.Errorf("%s: no port %q", s.Metadata.Name, p.TargetPort)
			}
		}
	}
	for _, probe := range []struct{ got, path string }{
		{fmt.Sprint(c.StartupProbe.HTTPGet), "/livez"}, {fmt.Sprint(c.LivenessProbe.HTTPGet), "/livez"}, {fmt.Sprint(c.ReadinessProbe.HTTPGet), "/readyz"},
	} {
		if probe.got != "{"+probe.path+" admin HTTPS}" {
			t.Errorf("probe %s, want %s", probe.got, probe.path)
		}
	}
}
