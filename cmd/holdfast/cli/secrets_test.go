package cli

import (
	"crypto/rand"
	"encoding/pem"
	"errors"
	"log/slog"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"holdfast/api/access"
	"holdfast/client"
	"holdfast/cluster/peer"
	"holdfast/internal/secrets"
	"holdfast/internal/testkit/logtest"
	"holdfast/internal/testkit/waittest"
)

// A fileReader defines the flags of a command that keeps running. open reads the files.
type fileReader func() (flags *pflag.FlagSet, open func(*secrets.Watcher) error)

func nodeFiles() (*pflag.FlagSet, func(*secrets.Watcher) error) {
	o := newNodeOptions()
	return o.flags, func(w *secrets.Watcher) error {
		_, err := o.LoadCredentials(w)
		return err
	}
}

func relayFiles() (*pflag.FlagSet, func(*secrets.Watcher) error) {
	o, cmd := &relayOptions{}, &cobra.Command{}
	o.defineFlags(cmd)
	o.receiver.URL = "https://shop.example"
	return cmd.LocalFlags(), func(w *secrets.Watcher) error {
		_, err := o.openClients(w)
		return err
	}
}

func kafkaFiles() (*pflag.FlagSet, func(*secrets.Watcher) error) {
	flags, open := relayFiles()
	args := "--kafka-brokers kafka.example:9093 --kafka-topic events --kafka-sasl plain --kafka-user relay"
	return flags, func(w *secrets.Watcher) error { return errors.Join(flags.Parse(strings.Fields(args)), open(w)) }
}

func TestEveryFileFlagIsReloaded(t *testing.T) {
	made, err := peer.IssueCerts(peer.CertRequest{Dir: t.TempDir(), Nodes: []string{"n1"}, Days: 1})
	if err != nil {
		t.Fatal(err)
	}
	read := func(path string) string {
		text, _ := os.ReadFile(path)
		return string(text)
	}
	cert, key := read(made.Nodes[0].Cert), read(made.Nodes[0].Key)
	ca := read(made.CA)
	apiKey, _ := access.NewKey(rand.Reader)                  // never fails
	covered := []string{"audit-log", "state-file", "cursor"} // no files of secrets
	for _, c := range []struct {
		command fileReader
		files   map[string]string
	}{
		{nodeFiles, map[string]string{
			"tls-cert": cert, "tls-key": key, "peer-cert": cert, "peer-key": key, "peer-ca": ca,
			"api-keys": "- {name: shop, role: order, sha256: " + strings.Repeat("a", 64) + "}",
		}},
		{nodeFiles, map[string]string{"join-token-file": peer.NewToken()}},
		{relayFiles, map[string]string{"secret-file": "whsec_" + strings.Repeat("A", 32), "api-key-file": apiKey, "ca": ca, "receiver-ca": ca}},
		// Half of this password is blank. Half of a usual one would be a valid password.
		{kafkaFiles, map[string]string{"ca": ca, "kafka-ca": ca, "kafka-cert": cert, "kafka-key": key, "kafka-password-file": "\np"}},
	} {
		covered = slices.AppendSeq(covered, maps.Keys(c.files))
		synctest.Test(t, func(t *testing.T) { breakAndRepairEachFile(t, c.command, c.files) })
	}
	namesAFile := regexp.MustCompile(`(?i)file|path|PEM|YAML|secret|password|token|key|cert`)
	for _, command := range []fileReader{nodeFiles, relayFiles} {
		flags, _ := command()
		flags.VisitAll(func(f *pflag.Flag) {
			if f.Value.Type() == "string" && namesAFile.MatchString(f.Name+f.Usage) && !slices.Contains(covered, f.Name) {
				t.Errorf("--%s names a file: watch it, and add it to this test", f.Name)
			}
		})
	}
}

func breakAndRepairEachFile(t *testing.T, command fileReader, files map[string]string) {
	dir := t.TempDir()
	write := func(flag, text string) {
		if err := os.WriteFile(filepath.Join(dir, flag), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	flags, open := command()
	for flag, text := range files {
		write(flag, text)
		if err := flags.Set(flag, filepath.Join(dir, flag)); err != nil {
			t.Fatal(err)
		}
	}
	var log logtest.Journal
	w := secrets.NewWatcher(log.Logger(), nil)
	if err := open(w); err != nil {
		t.Fatal(err)
	}
	go w.Run(t.Context())
	expect := func(flag, text, want string) {
		before := len(log.String())
		write(flag, text)
		<-time.After(2 * secrets.PollInterval)
		synctest.Wait()
		if got := log.String()[before:]; !regexp.MustCompile(want).MatchString(got) {
			t.Errorf("--%s with %d bytes: logged %q, want %q", flag, len(text), got, want)
		}
	}
	for flag, text := range files {
		expect(flag, "", "reload failed.*"+flag)
		expect(flag, text[:len(text)/2], "reload failed.*"+flag)
		if strings.Contains(text, "CERTIFICATE") {
			expect(flag, text+text[:len(text)/2], flag+" has a truncated")
		}
		expect(flag, text, `"reloaded"`)
	}
}

func TestRelayUsesTheReloadedKeyAndCA(t *testing.T) {
	keys := make(chan string, 1)
	node := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		keys <- r.Header.Get("Authorization")
	}))
	defer node.Close()
	dir := t.TempDir()
	made, err := peer.IssueCerts(peer.CertRequest{Dir: dir, Nodes: []string{"n1"}, Days: 1})
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	must(err)
	o := &relayOptions{secretFile: filepath.Join(dir, "secret"), remote: remote{adminAddr: node.URL, timeout: waittest.Patience}}
	o.credentials = credentials{keyFile: filepath.Join(dir, "key"), caFile: made.CA}
	o.receiver.URL = "https://shop.example"
	must(os.WriteFile(o.secretFile, []byte("whsec_"+strings.Repeat("A", 32)), 0o600))
	must(os.WriteFile(o.keyFile, []byte("hf_old"), 0o600))
	w := secrets.NewWatcher(slog.New(slog.DiscardHandler), nil)
	clients, err := o.openClients(w)
	must(err)
	defer clients.closeNodes()

	must(os.WriteFile(o.keyFile, []byte("hf_new"), 0o600))
	must(os.WriteFile(o.caFile, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: node.Certificate().Raw}), 0o600))
	must(w.Reload())
	_, err = clients.currentNodes()[0].Feed(t.Context(), client.FeedQuery{})
	if len(keys) == 0 || <-keys != "Bearer hf_new" {
		t.Errorf("the node did not get the new key: %v", err)
	}
}
