package node

import (
	"context"
	"crypto/tls"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"holdfast/api"
	"holdfast/cluster/peer"
	"holdfast/internal/testkit/logtest"
	"holdfast/wal"
)

// Check and Open return the same error, and neither touches the data directory.
func TestCheck(t *testing.T) {
	keys := filepath.Join(t.TempDir(), "keys.yaml")
	if err := os.WriteFile(keys, []byte("- {name: shop, role: order, sha256: none}\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	for name, spoil := range map[string]func(*Config){
		"a segment too short":    func(c *Config) { c.WALSegmentBytes = 1 },
		"no room for segments":   func(c *Config) { c.WALHardBytes = c.WALSegmentBytes },
		"more shards than can":   func(c *Config) { c.Shards = 100_000 },
		"a name with a space":    func(c *Config) { c.NodeID = "n 1" },
		"an unknown sink":        func(c *Config) { c.Sink = "mysql" },
		"too many requests":      func(c *Config) { c.MaxPending = highestMaxPending + 1 },
		"no retention":           func(c *Config) { c.Retention = 1 },
		"too long a flush delay": func(c *Config) { c.MaxFlushDelay = time.Minute + 1 },
		"too short a retention":  func(c *Config) { c.Retention = time.Minute },
		"a wrong file of keys":   func(c *Config) { c.Access.APIKeys = keys },
		"too much shadow memory": func(c *Config) { c.ShadowMemoryPercent = 51 },
		"no file of keys":        func(c *Config) { c.Access.APIKeys = keys + ".none" },
		"half a pair":            func(c *Config) { c.Access.TLSCert = keys },
		"no certificate":         func(c *Config) { c.Access.TLSCert, c.Access.TLSKey = keys, keys },
		"a wide open listener":   func(c *Config) { c.HTTP = ":0" },
	} {
		t.Run(name, func(t *testing.T) {
			cfg := DefaultConfig()
			cfg.DataDir = filepath.Join(t.TempDir(), "node")
			cfg.HTTP = "127.0.0.1:0"
			cfg.Admin = "127.0.0.1:0"
			cfg.Peer = "127.0.0.1:0"
			if err := cfg.Check(); err != nil {
				t.Fatal(err)
			}
			spoil(&cfg)
			checked := cfg.Check()
			n, err := Open(t.Context(), cfg)
			if err == nil {
				t.Fatal("it opened", n.Close())
			}
			if checked == nil || checked.Error() != err.Error() || ExitCode(checked) != 2 {
				t.Errorf("Check: %v\nOpen: %v", checked, err)
			}
			if _, err := os.Stat(cfg.DataDir); !os.IsNotExist(err) {
				t.Errorf("the data directory was touched: %v", err)
			}
		})
	}
}

// After cluster creation, different --shards and --retention values are ignored and logged.
func TestIgnoredSettingsAreLogged(t *testing.T) {
	t.Parallel()
	cfg := config(t.TempDir())
	var logged logtest.Journal
	cfg.Logger = logged.Logger()
	drain(t, open(t, cfg))
	if found := logged.Records(t, ""); len(found) == 0 || strings.Contains(logged.String(), `"ignored"`) {
		t.Fatalf("a first start ignores something: %v", found)
	}
	cfg.Shards, cfg.Retention = 2, 48*time.Hour
	drain(t, open(t, cfg))
	for part, want := range map[string][2]float64{"number of shards": {4, 2}, "retention is a setting": {24 * 3600e9, 48 * 3600e9}} {
		found := logged.Records(t, part)
		if len(found) != 1 || found[0]["ignored"] != want[1] || (found[0]["shards"] != want[0] && found[0]["retention"] != want[0]) {
			t.Errorf("%s: %v", part, found)
		}
	}
}

// Join and advertised addresses must be dialable, and listeners must not conflict.
func TestAddressValidation(t *testing.T) {
	for name, row := range map[string]struct {
		change func(*Config)
		want   string
	}{
		"nothing":             {func(*Config) {}, ""},
		"names and addresses": {func(c *Config) { c.Join = []string{"n1.shop.example:8082", "10.0.0.1:1", "[::1]:8082"} }, ""},
		"advertised": {func(c *Config) {
			c.AdvertiseHTTP = "a:1"
			c.AdvertiseAdmin = "b:2"
			c.AdvertisePeer = "c:3"
		}, ""},
		"no port":               {func(c *Config) { c.Join = []string{"a:1", "b"} }, `--join "b": must be host:port`},
		"no host":               {func(c *Config) { c.Join = []string{":8082"} }, "must be host:port"},
		"an empty one":          {func(c *Config) { c.Join = []string{""} }, "must be host:port"},
		"port 0":                {func(c *Config) { c.AdvertisePeer = "a:0" }, `--advertise-peer "a:0": must end in a port`},
		"a port by name":        {func(c *Config) { c.AdvertiseHTTP = "a:http" }, "--advertise-http"},
		"a space":               {func(c *Config) { c.AdvertiseAdmin = "a b:1" }, "--advertise-admin"},
		"too long":              {func(c *Config) { c.AdvertiseAdmin = strings.Repeat("a", 255) + ":1" }, "must be host:port"},
		"every address":         {func(c *Config) { c.AdvertisePeer = "0.0.0.0:8082" }, "every address"},
		"every address to join": {func(c *Config) { c.Join = []string{"[::]:8082"} }, "every address"},
		"bound everywhere": {func(c *Config) {
			c.Join, c.Peer = []string{"a:1"}, "0.0.0.0:8082"
		}, "give --advertise-peer"},
		"bound everywhere, known": {func(c *Config) {
			c.Join = []string{"a:1"}
			c.Peer = ":8082"
			c.AdvertisePeer = "b:8082"
		}, ""},
		"one place for two":   {func(c *Config) { c.Admin = c.HTTP }, "--http 127.0.0.1:8080 and --admin 127.0.0.1:8080 use the same port"},
		"everywhere is there": {func(c *Config) { c.HTTP = ":8082" }, "--http :8082 and --peer 127.0.0.1:8082 use the same port"},
		"free ports": {func(c *Config) {
			c.HTTP = "127.0.0.1:0"
			c.Admin = "127.0.0.1:0"
			c.Peer = "127.0.0.1:0"
		}, ""},
		"one port, two places": {func(c *Config) { c.HTTP, c.Admin = "127.0.0.1:9000", "127.0.0.2:9000" }, ""},
		"no time to join":      {func(c *Config) { c.JoinTimeout = -time.Second }, "--join-timeout"},
	} {
		c := DefaultConfig()
		c.Insecure = true
		row.change(&c)
		err := c.Check()
		if (err == nil) != (row.want == "") || (err != nil && (ExitCode(err) != 2 || !strings.Contains(err.Error(), row.want))) {
			t.Errorf("%s: %v, exit code %d", name, err, ExitCode(err))
		}
	}
}

// Insecure or unreadable credentials cause exit code 2 before the data directory is touched.
func TestAccessIsCheckedFirst(t *testing.T) {
	keys := filepath.Join(t.TempDir(), "keys.yaml")
	if err := os.WriteFile(keys, []byte("- {name: shop, role: order, sha256: "+strings.Repeat("ab", 32)+"}\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	for name, row := range map[string]struct {
		change      func(*Config)
		notLoopback bool
	}{
		"public without either": {func(c *Config) { c.HTTP = ":0" }, true},
		"admin without either":  {func(c *Config) { c.Admin = "0.0.0.0:0" }, true},
		"keys without TLS":      {func(c *Config) { c.HTTP, c.Access.APIKeys = ":0", keys }, true},
		"TLS without keys": {func(c *Config) {
			c.HTTP = ":0"
			c.Access.TLSCert = keys
			c.Access.TLSKey = keys
		}, true},
		"the peer port":            {func(c *Config) { c.Peer, c.Access = ":0", Access{APIKeys: keys, TLSCert: keys, TLSKey: keys} }, true},
		"a peer certificate alone": {func(c *Config) { c.Access.PeerCert = keys }, false},
		"no peer authorities":      {func(c *Config) { c.Access.PeerCert, c.Access.PeerKey = keys, keys }, false},
		"peer authorities alone":   {func(c *Config) { c.Access.PeerCA = keys }, false},
		"no peer certificate in it": {func(c *Config) {
			c.Access.PeerCert = keys
			c.Access.PeerKey = keys
			c.Access.PeerCA = keys
		}, false},
		"half a pair":            {func(c *Config) { c.Access.TLSCert = keys }, false},
		"no keys file":           {func(c *Config) { c.Access.APIKeys = keys + ".none" }, false},
		"no certificate":         {func(c *Config) { c.Access.TLSCert, c.Access.TLSKey = keys, keys }, false},
		"one file for the audit": {func(c *Config) { c.Access.AuditFiles = 1 }, false},
	} {
		t.Run(name, func(t *testing.T) {
			cfg := config(filepath.Join(t.TempDir(), "data"))
			row.change(&cfg)
			n, err := Open(t.Context(), cfg)
			if n != nil || ExitCode(err) != 2 || errors.Is(err, api.ErrNotLoopback) != row.notLoopback {
				t.Errorf("exit code %d, %v", ExitCode(err), err)
			}
			if _, err := os.Stat(cfg.DataDir); !errors.Is(err, os.ErrNotExist) {
				t.Errorf("the data directory was touched: %v", err)
			}
		})
	}
}

// With certificates the peer port may be public. The certificate must name this node.
func TestPeerCertificates(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	made, err := peer.IssueCerts(peer.CertRequest{Dir: dir, Nodes: []string{"n1", "n2"}, Days: 1})
	if err != nil {
		t.Fatal(err)
	}
	with := func(i int) Config {
		cfg := config(t.TempDir())
		cfg.Peer = ":0"
		cfg.Access.PeerCert = made.Nodes[i].Cert
		cfg.Access.PeerKey = made.Nodes[i].Key
		cfg.Access.PeerCA = made.CA
		return cfg
	}
	if n, err := Open(t.Context(), with(1)); n != nil || ExitCode(err) != 2 || !errors.Is(err, peer.ErrWrongNode) {
		t.Errorf("another node's certificate: exit code %d, %v", ExitCode(err), err)
	}
	n, err := Open(t.Context(), with(0))
	if err != nil {
		t.Fatal(err)
	}
	defer func() {
		if err := n.closePatiently(); err != nil {
			t.Error(err)
		}
	}()
	dial := func() error {
		id, err := peer.LoadIdentity("n2", made.Nodes[1].Cert, made.Nodes[1].Key, made.CA)
		if err != nil {
			t.Fatal(err)
		}
		conn, err := tls.Dial("tcp", n.Addrs().Peer, id.ClientConfig("n1"))
		if err == nil {
			_ = conn.Close()
		}
		return err
	}
	if err := errors.Join(n.Reload(), dial()); err != nil {
		t.Error(err)
	}
	if err := os.WriteFile(made.CA, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := n.Reload(); !errors.Is(err, peer.ErrCertFiles) {
		t.Errorf("no authorities: %v", err)
	}
}

func TestAuditLogIsNeeded(t *testing.T) {
	t.Parallel()
	cfg := config(t.TempDir())
	cfg.Access.AuditLog = filepath.Join(cfg.DataDir, "none", "audit.log")
	if n, err := Open(t.Context(), cfg); n != nil || ExitCode(err) != 1 || !strings.Contains(err.Error(), "--audit-log") {
		t.Errorf("exit code %d, %v", ExitCode(err), err)
	}
}

// CheckDataDir returns the same errors as Open and changes nothing.
func TestCheckDataDirMatchesOpen(t *testing.T) {
	t.Parallel()
	const identity = `{"format":7,"node_id":"n2","cluster_id":"00112233445566778899aabbccddeeff","shards":4,"incarnation":"0000000000000001"}`
	for name, c := range map[string]struct {
		prepare func(dir string) error
		want    error
	}{
		"missing":      {func(dir string) error { return os.Remove(dir) }, nil},
		"empty":        {nil, nil},
		"another node": {func(dir string) error { return os.WriteFile(filepath.Join(dir, "node.json"), []byte(identity), 0o600) }, ErrDataDir},
		"damaged":      {func(dir string) error { return os.WriteFile(filepath.Join(dir, "node.json"), []byte("{"), 0o600) }, ErrDataDir},
		"not ours":     {func(dir string) error { return os.WriteFile(filepath.Join(dir, "thesis.txt"), nil, 0o600) }, ErrDataDir},
		"no log": {func(dir string) error {
			mine := strings.ReplaceAll(identity, "n2", "n1")
			return errors.Join(os.WriteFile(filepath.Join(dir, "node.json"), []byte(mine), 0o600), os.Mkdir(filepath.Join(dir, "snapshots"), 0o750))
		}, wal.ErrCorrupt},
		"a file": {func(dir string) error { return errors.Join(os.Remove(dir), os.WriteFile(dir, nil, 0o600)) }, ErrDataDir},
	} {
		t.Run(name, func(t *testing.T) {
			dir := filepath.Join(t.TempDir(), "data")
			if err := os.Mkdir(dir, 0o755); err != nil {
				t.Fatal(err)
			}
			if c.prepare != nil {
				if err := c.prepare(dir); err != nil {
					t.Fatal(err)
				}
			}
			cfg := config(dir)
			before, _ := os.ReadDir(filepath.Dir(dir))
			_, err := CheckDataDir(cfg)
			if after, _ := os.ReadDir(filepath.Dir(dir)); len(after) != len(before) {
				t.Error("it made something")
			}
			if !errors.Is(err, c.want) || (err == nil) != (c.want == nil) {
				t.Fatalf("%v", err)
			}
			if c.want == nil {
				return
			}
			n, opened := Open(context.Background(), cfg)
			if opened == nil {
				t.Fatal(errors.Join(errors.New("it opened"), n.Close()))
			}
			if !strings.HasPrefix(opened.Error(), err.Error()) {
				t.Errorf("Open returned %q", opened)
			}
		})
	}
}

// Open reports its steps, CheckDataDir reads the new identity, and the actors respond to Pulse.
func TestOpeningIdentityAndPulse(t *testing.T) {
	t.Parallel()
	var steps []string
	cfg := config(t.TempDir())
	cfg.Opening = func(step string) { steps = append(steps, step) }
	n := open(t, cfg)
	defer drain(t, n)
	if !slices.Contains(steps, "recovering the log") || steps[0] != "reading keys and certificate" {
		t.Errorf("%q", steps)
	}
	id, err := CheckDataDir(cfg)
	if err != nil || id.NodeID != "n1" || id.Shards != 4 || id.Format != dirFormat || id.ClusterID != n.id.ClusterID {
		t.Errorf("%+v, %v", id, err)
	}
	if err := n.Pulse(t.Context()); err != nil {
		t.Error(err)
	}
}

func TestHotRPSZeroDisablesDetection(t *testing.T) {
	t.Parallel()
	c := DefaultConfig()
	c.HotRPS = 0
	if got := c.withDefaults().HotRPS; got != 0 {
		t.Errorf("HotRPS 0 became %d", got)
	}
}
