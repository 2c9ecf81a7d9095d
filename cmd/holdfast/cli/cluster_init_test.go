package cli

import (
	"crypto/tls"
	"crypto/x509"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"holdfast/api/access"
	"holdfast/cluster/peer"
	"holdfast/internal/secrets"
	"holdfast/internal/testkit/programtest"
	"holdfast/internal/vfs"
)

const threeNodes = "10.0.0.1 10.0.0.2 10.0.0.3"

// clusterDir is a directory that "cluster init" has written.
type clusterDir struct {
	*testing.T
	dir string
}

func newClusterDir(t *testing.T, args string) clusterDir {
	t.Helper()
	c := clusterDir{t, filepath.Join(t.TempDir(), "it's a cluster")}
	c.init(args, ExitOK, "")
	return c
}

func (c clusterDir) path(name string) string { return filepath.Join(c.dir, name) }

func (c clusterDir) must(err error) {
	c.Helper()
	if err != nil {
		c.Fatal(err)
	}
}

// init runs the command, and returns the names of the existing files that it changed or removed.
func (c clusterDir) init(args string, wantCode int, wantText string) string {
	c.Helper()
	before := c.files()
	code, out, errs := run(nil, append([]string{"cluster", "init", "--out", c.dir}, strings.Fields(args)...)...)
	if code != wantCode || !strings.Contains(errs, wantText) || strings.Contains(out+errs, "hf_") {
		c.Fatalf("%s: exit code %d, want %d and %q:\n%s%s", args, code, wantCode, wantText, out, errs)
	}
	after := c.files()
	if code != ExitOK && !maps.Equal(before, after) {
		c.Errorf("%s failed, but changed files", args)
	}
	maps.DeleteFunc(before, func(name, text string) bool { return after[name] == text })
	return strings.Join(slices.Sorted(maps.Keys(before)), " ")
}

func (c clusterDir) files() map[string]string {
	files := make(map[string]string)
	names, err := fs.Glob(os.DirFS(c.dir), "*/*")
	c.must(err)
	for _, name := range names {
		files[name] = string(readFile(c.T, c.path(name)))
	}
	return files
}

// expect checks that serve accepts a node's folder, and that the node has these settings.
func (c clusterDir) expect(node string, want map[string]string) {
	c.Helper()
	file := c.path(node + "/holdfast.yaml")
	if code, _, errs := run(nil, "config", "check", "--config", file); code != ExitOK {
		c.Fatal(errs)
	}
	got := shown(c, nil, "--config", file)
	for name, value := range want {
		if got[name].Value != value {
			c.Errorf("%s of %s is %v, want %s", name, node, got[name].Value, value)
		}
	}
}

// verify checks a key pair as an HTTP client of host does.
func (c clusterDir) verify(name, host string) error {
	pair, err := tls.LoadX509KeyPair(c.path(name+".crt"), c.path(name+".key"))
	c.must(err)
	roots, err := secrets.ReadCAs(c.path("operator/ca.crt"))
	c.must(err)
	_, err = pair.Leaf.Verify(x509.VerifyOptions{Roots: roots, DNSName: host})
	return err
}

func TestInitWritesMovableFolders(t *testing.T) {
	c := newClusterDir(t, "10.0.0.1,zone=1 [fd00::2]:9000 n2=C.internal far=fd00::4,site=west --tls-name lb.internal")
	c.must(os.Rename(c.dir, c.dir+" moved"))
	c.dir += " moved"
	const founders = "10.0.0.1:8082,[fd00::2]:9002,c.internal:8082"
	c.expect("n1", map[string]string{"http": "10.0.0.1:8080", "zone": "1", "join": founders, "data-dir": c.path("n1/data")})
	c.expect("n3", map[string]string{"admin": "[fd00::2]:9001", "waiting-room": "[fd00::2]:9003", "zone": "", "join": founders})
	c.expect("n2", map[string]string{"peer": ":8082", "advertise-http": "c.internal:8080", "join": founders})
	c.expect("far", map[string]string{"site": "west", "join": founders})
	for node, host := range map[string]string{"n1": "10.0.0.1", "n3": "fd00::2", "n2": "c.internal", "far": "lb.internal"} {
		c.must(c.verify(node+"/http", host))
	}
}

func TestInitScriptFindsItsFolder(t *testing.T) {
	c := newClusterDir(t, "::1 localhost:9000")
	for _, shell := range []string{"dash", "bash"} { // Only bash gets a folder that has moved.
		const script = `. "$1"; printenv HOLDFAST_ADMIN_ADDR HOLDFAST_CA`
		out, err := exec.Command(programtest.Find(t, shell, shell), "-c", script, shell, c.path("operator/env.sh")).CombinedOutput()
		if want := "https://[::1]:8081,https://localhost:9001\n" + c.path("operator/ca.crt") + "\n"; string(out) != want {
			t.Errorf("%s: %v: %s", shell, err, out)
		}
		c.must(os.Rename(c.dir, c.dir+" moved"))
		c.dir += " moved"
	}
}

func TestInitSeparatesSecrets(t *testing.T) {
	c := newClusterDir(t, threeNodes)
	files := c.files()
	keys, err := access.LoadKeys(c.path("n2/keys.yaml"))
	c.must(err)
	for _, role := range access.Roles {
		key := strings.TrimSpace(files["operator/"+string(role)+".key"])
		caller, _ := keys.Identify([]string{"Bearer " + key})
		signs := role == access.RoleIdentity && string(keys.IdentityKeys()[0]) == key
		if caller.Role != role && !signs {
			t.Errorf("the key for %s is %+v", role, caller)
		}
	}
	for name, text := range files {
		private := name
		if filepath.Ext(name) == ".crt" {
			private = filepath.Dir(name)
		}
		if info, err := os.Stat(c.path(private)); err != nil || info.Mode()&0o077 != 0 {
			t.Errorf("%s is accessible to other users: %v", private, err)
		}
		for _, secret := range []string{"operator/ca.key", "operator/admin.key", "n1/peer.key", "n1/http.key"} {
			if name != secret && strings.Contains(text, strings.TrimSpace(files[secret])) {
				t.Errorf("%s contains %s", name, secret)
			}
		}
	}
	_, err = peer.LoadIdentity("n1", c.path("n1/http.crt"), c.path("n1/http.key"), c.path("n1/ca.crt"))
	if err == nil || c.verify("n1/peer", "10.0.0.1") == nil || c.verify("n1/http", "10.0.0.2") == nil {
		t.Error("a certificate is accepted for another purpose or host")
	}
}

func TestInitCompletesAnInterruptedRun(t *testing.T) {
	folders := []string{"operator", "n1", "n2", "n3"} // in the order of their creation
	for i, interrupted := range folders {
		c := newClusterDir(t, threeNodes)
		complete := len(c.files())
		for _, folder := range folders[i:] {
			c.must(os.RemoveAll(c.path(folder)))
		}
		draft := ".draft-" + interrupted + "/ca.crt"
		c.must(os.Mkdir(filepath.Dir(c.path(draft)), 0o700))
		c.must(os.WriteFile(c.path(draft), []byte("-----BEG"), 0o600))
		if changed := c.init(threeNodes, ExitOK, ""); changed != draft || len(c.files()) != complete {
			t.Errorf("after %s: changed %q, and has %d of %d files", interrupted, changed, len(c.files()), complete)
		}
		c.expect("n3", map[string]string{"join": "10.0.0.1:8082,10.0.0.2:8082,10.0.0.3:8082"})
	}
}

func TestInitAddsAndReplacesNodes(t *testing.T) {
	c := newClusterDir(t, threeNodes)
	c.must(os.WriteFile(c.path("n1/holdfast.yaml"), []byte(c.files()["n1/holdfast.yaml"]+"sink: none\nshards: 8\n"), 0o600))
	for _, args := range []string{"--add 10.0.0.4", "--retire n3 --add 10.0.0.3"} {
		for _, want := range []string{"operator/cluster.json operator/env.sh", ""} {
			if changed := c.init(args, ExitOK, ""); changed != want {
				t.Errorf("%s changed %q, want %q", args, changed, want)
			}
		}
	}
	c.expect("n4", map[string]string{"sink": "none", "join": "10.0.0.1:8082,10.0.0.2:8082,10.0.0.3:8082"})
	c.expect("n5", map[string]string{"peer": "10.0.0.3:8082", "join": "10.0.0.1:8082,10.0.0.2:8082,10.0.0.4:8082"})
	c.init("--add n3=10.0.0.9", ExitUsage, "retired")

	_, revoked, _ := strings.Cut(c.files()["operator/keys.yaml"], "\n")
	c.must(os.WriteFile(c.path("operator/keys.yaml"), []byte(revoked), 0o600))
	c.init("--add 10.0.0.6", ExitOK, "n1/keys.yaml differs")
	if c.files()["n6/keys.yaml"] != revoked {
		t.Error("a new node has a revoked key")
	}
}

func TestInitRenewsOnlyItsOwnCertificates(t *testing.T) {
	c := newClusterDir(t, "10.0.0.1 10.0.0.2 --days 1")
	other := newClusterDir(t, "10.0.0.2")
	for _, name := range []string{"/http.crt", "/http.key"} {
		c.must(os.Rename(other.path("n1"+name), c.path("n2"+name)))
	}
	changed := c.init("--renew --tls-name lb.internal", ExitOK, "n2/http.crt is from another CA")
	if changed != "n1/http.crt n1/peer.crt n2/peer.crt operator/cluster.json" {
		t.Errorf("changed %q", changed)
	}
	c.expect("n1", nil)
	c.must(c.verify("n1/http", "lb.internal"))
}

func TestInitRejectsBadArguments(t *testing.T) {
	c := clusterDir{t, filepath.Join(t.TempDir(), "cluster")}
	for args, want := range map[string]string{
		"": "NODE is missing", "--add a": "does not exist", "--renew": "does not exist", "a --days 0": "--days",
		"10.0.0.256": "host name", "a';b": "host name", "0.0.0.0": "own address", "fe80::1%eth0": "own address",
		"https://a": "scheme", "a:0": "port", "a:65533": "port", "a,b": "spaces separate", "a,zone=": "the zone must",
		"zone=a": "after a comma", "site=b": "after a comma",
		"../x=a": "an ID has", "operator=a": "an ID has", "x=a x=b": "another node", "a A": "overlaps",
		"a a:8083": "overlaps", "a localhost": "loopback", "a --tls-name a:1": "--tls-name",
	} {
		c.init(args, ExitUsage, want)
	}
	if _, err := os.Stat(c.dir); err == nil {
		t.Error("the directory was created")
	}
	c.init("a", ExitOK, "fewer than three nodes")
	for args, want := range map[string]string{
		"b": "pass --add", "--add a,zone=z": "overlaps", "--retire n1": "last node", "--retire n2": "no node", "--tls-name x": "--renew",
	} {
		c.init(args, ExitUsage, want)
	}
}

func TestInitNeverMixesAuthorities(t *testing.T) {
	c := newClusterDir(t, "a")
	lock, err := vfs.OS{}.Lock(c.path(".lock"))
	c.must(err)
	c.init("--add b", ExitFailed, "in use by another process")
	c.must(lock.Close())

	c.must(os.RemoveAll(c.path("n1")))
	c.must(os.Rename(newClusterDir(t, "a").path("n1"), c.path("n1")))
	c.init("--renew", ExitFailed, "untrusted certificate")
	c.must(os.Remove(c.path("operator/ca.key")))
	c.init("a", ExitFailed, "ca.key")
	c.must(os.RemoveAll(c.path("operator")))
	c.init("a", ExitUsage, "put that folder back")
}
