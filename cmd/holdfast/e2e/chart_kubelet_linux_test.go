package e2e

import (
	"cmp"
	"debug/elf"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"holdfast/internal/testkit/programtest"
	"holdfast/internal/testkit/waittest"
)

// fakeKubelet runs rendered pods without rewriting a path or an address. Each pod has a network
// namespace, and a root directory that contains only the binary and the pod's volumes.
type fakeKubelet struct {
	t       *testing.T
	network *network
	// dir has the guide's files, secrets/NAME for each Secret, and pods/NAME for each pod.
	dir   string
	pods  []string          // by network namespace
	hosts map[string]string // IP addresses by host name
}

func newFakeKubelet(t *testing.T, pods ...string) *fakeKubelet {
	binary, err := elf.Open(program(t))
	fatalIf(t, err)
	defer binary.Close()
	if binary.Section(".interp") != nil {
		programtest.Missing(t, "an empty root directory needs a static binary: set CGO_ENABLED=0")
	}
	programtest.Find(t, "openssl", "openssl")
	k := &fakeKubelet{t: t, network: newNetwork(t, len(pods)), dir: t.TempDir(), pods: pods, hosts: make(map[string]string)}
	k.shell(`install -m 755 "$(command -v holdfast)" holdfast`)
	return k
}

// shell runs a script in which "kubectl create secret generic" creates a directory.
func (k *fakeKubelet) shell(script string) {
	const kubectl = `kubectl() { mkdir -p secrets/$4; for flag in "${@:5}"; do cp "${flag#--from-file=}" secrets/$4; done; };`
	cmd := exec.Command("bash", "-ec", kubectl+script)
	cmd.Dir = k.dir
	_, err := stdoutOf(cmd)
	fatalIf(k.t, err)
}

func (k *fakeKubelet) read(path ...string) string {
	content, err := os.ReadFile(filepath.Join(k.dir, filepath.Join(path...)))
	fatalIf(k.t, err)
	return string(content)
}

func (k *fakeKubelet) ip(pod string) string {
	return fmt.Sprintf("%s.%d.%d", clientsNet, k.network.net, 10+slices.Index(k.pods, pod))
}

// fakePod is the first container of a pod.
type fakePod struct {
	*fakeKubelet
	name, root      string
	spec, container kubeObject
	env, args       []string
	process         *os.Process
	exited          chan error
}

// prepare mounts the volumes and expands the arguments. Pods of the same name share their data.
func (k *fakeKubelet) prepare(release map[string]kubeObject, owner, name, zone string) *fakePod {
	p := &fakePod{fakeKubelet: k, name: name, root: filepath.Join(k.dir, "pods", name), spec: release[owner].at("spec.template.spec")}
	p.container = append(p.spec.at("initContainers").items(), p.spec.at("containers.0"))[0]
	k.shell(fmt.Sprintf("umask 022; mkdir -p pods/%s/{proc,etc,run/holdfast,var/lib}; ln -f holdfast pods/%[1]s", name))
	var hosts strings.Builder
	for host, ip := range k.hosts {
		fmt.Fprintln(&hosts, ip, host)
	}
	p.write("/etc/hosts", hosts.String(), 0o644)
	for _, mount := range p.container.at("volumeMounts").items() {
		p.mount(release, mount)
	}

	fields := map[string]string{"metadata.name": name, "metadata.labels['topology.kubernetes.io/zone']": zone}
	var references []string
	expand := strings.NewReplacer().Replace
	// The image sets HOLDFAST_DATA_DIR.
	p.env = append([]string{"HOLDFAST_DATA_DIR=/var/lib/holdfast"}, slowMachine...)
	for _, variable := range p.container.at("env").items() {
		value := cmp.Or(expand(variable.text("value")), fields[variable.text("valueFrom.fieldRef.fieldPath")])
		p.env = append(p.env, variable.text("name")+"="+value)
		references = append(references, "$("+variable.text("name")+")", value)
		expand = strings.NewReplacer(references...).Replace
	}
	for _, arg := range p.container.at("args").items() {
		p.args = append(p.args, expand(arg.value.(string)))
	}
	return p
}

func (p *fakePod) mount(release map[string]kubeObject, mount kubeObject) {
	dir, volume := mount.text("mountPath"), p.spec.at("volumes").named(mount.text("name"))
	fatalIf(p.t, os.MkdirAll(p.root+dir, 0o755))
	if mount.text("readOnly") != "true" {
		p.grant(dir, 0o770)
		return
	}
	p.grant(dir, 0o750)
	for key, content := range release["ConfigMap/"+volume.text("configMap.name")].at("data").fields() {
		p.write(dir+"/"+key, content.(string), 0o644)
	}
	for _, source := range append(volume.at("projected.sources").items(), volume) {
		secret := cmp.Or(source.text("secret.name"), source.text("secret.secretName"))
		if secret == "" {
			continue
		}
		mode := fs.FileMode(cmp.Or(volume.at("projected.defaultMode").value, volume.at("secret.defaultMode").value).(int))
		for _, item := range source.at("secret.items").items() {
			p.write(dir+"/"+item.text("path"), p.read("secrets", secret, item.text("key")), mode)
		}
		if source.text("secret.items") == "" {
			keys, err := os.ReadDir(filepath.Join(p.dir, "secrets", secret))
			fatalIf(p.t, err)
			for _, key := range keys {
				p.write(dir+"/"+key.Name(), p.read("secrets", secret, key.Name()), mode)
			}
		}
	}
}

func (p *fakePod) write(path, content string, mode fs.FileMode) {
	fatalIf(p.t, os.WriteFile(p.root+path, []byte(content), mode))
	p.grant(path, mode)
}

// grant gives a file to root and the pod's fsGroup.
func (p *fakePod) grant(path string, mode fs.FileMode) {
	group, err := strconv.Atoi(p.spec.text("securityContext.fsGroup"))
	fatalIf(p.t, cmp.Or(err, os.Chown(p.root+path, 0, group), os.Chmod(p.root+path, mode)))
}

// asUser returns a command line that runs a program as the pod's user.
func (p *fakePod) asUser(args ...string) []string {
	ids := p.spec.at("securityContext")
	unshare := programtest.Find(p.t, "unshare", "util-linux")
	return append([]string{unshare, "--setuid=" + ids.text("runAsUser"), "--setgid=" + ids.text("runAsGroup")}, args...)
}

func (p *fakePod) command(args ...string) *exec.Cmd {
	enter := []string{"netns", "exec", p.network.namespace(slices.Index(p.pods, p.name))}
	cmd := exec.Command(p.network.ip, slices.Concat(enter, p.asUser("--mount-proc", "--root="+p.root, "/holdfast"), args)...)
	cmd.Env = p.env
	return cmd
}

// runJob runs all containers in order, until one fails. The host provides the shell.
func (p *fakePod) runJob() (log string, err error) {
	for _, container := range append(p.spec.at("initContainers").items(), p.spec.at("containers").items()...) {
		var words []string
		for _, word := range append(container.at("command").items(), container.at("args").items()...) {
			words = append(words, word.value.(string))
		}
		cmd := p.command(words...)
		if container.text("command") != "" {
			line := append(p.asUser("--wd="+p.root+container.text("workingDir")), words...)
			cmd = exec.Command(line[0], line[1:]...)
		}
		out, err := cmd.CombinedOutput()
		log += string(out)
		if err != nil {
			return log, fmt.Errorf("%w: %s", err, out)
		}
	}
	return log, nil
}

func (p *fakePod) start() {
	log, err := os.CreateTemp(p.dir, "log")
	fatalIf(p.t, err)
	defer log.Close()
	cmd, exited := p.command(p.args...), make(chan error, 1)
	cmd.Stdout, cmd.Stderr = log, log
	fatalIf(p.t, cmd.Start())
	p.process, p.exited = cmd.Process, exited
	go func() {
		exited <- cmd.Wait()
		close(exited)
	}()
	p.t.Cleanup(func() {
		_ = cmd.Process.Kill() // it may have exited
		<-exited
		if p.t.Failed() {
			p.t.Logf("log of %s:\n%s", p.name, p.read(filepath.Base(log.Name())))
		}
	})
}

func (p *fakePod) stop(signal syscall.Signal) error {
	fatalIf(p.t, p.process.Signal(signal))
	return waittest.Receive(p.t, p.name+" exits", p.exited)
}

func (p *fakePod) port(name string) string {
	return p.container.at("ports").named(name).text("containerPort")
}
