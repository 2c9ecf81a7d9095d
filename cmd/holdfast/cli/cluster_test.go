package cli

import (
	"bytes"
	"crypto/tls"
	"encoding/json"
	"errors"
	"io"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"holdfast/api/apitest"
	"holdfast/cluster/meta"
	"holdfast/cluster/peer"
	"holdfast/stock"
	"holdfast/stock/ledger"
)

func TestProgressIsPrintedOnce(t *testing.T) {
	var errs bytes.Buffer
	a, printed := &app{Process: Process{Err: &errs}}, map[meta.StepStatus]bool{}
	c := meta.ChangeStatus{StepsTotal: 2, Steps: []meta.StepStatus{{Step: "one", State: meta.StepPending}, {Step: "two", State: meta.StepPending}}}
	for _, s := range []meta.StepStatus{
		{Step: "one", State: meta.StepPending}, {Step: "one", State: meta.StepFailed, Reason: "no answer"},
		{Step: "one", State: meta.StepFailed, Reason: "no answer"}, {Step: "one", State: meta.StepFailed, Reason: "no vote"},
		{Step: "one", State: meta.StepDone}, {Step: "one", State: meta.StepDone},
	} {
		c.Steps[0] = s
		a.printProgress(c, printed)
	}
	want := "[1/2] failed: one: no answer\n[1/2] failed: one: no vote\n[1/2] done: one\n"
	if errs.String() != want {
		t.Errorf("%s", &errs)
	}
}

func TestDamagedAndNewerArchivesHaveDistinctExitCodes(t *testing.T) {
	newer := apitest.Tar(map[string]string{"shard-1": "rows"})
	for _, c := range []struct {
		name    string
		archive []byte
		code    int
	}{
		{"nothing", nil, ExitCorrupt}, {"only an end", make([]byte, 1024), ExitCorrupt}, {"no manifest", newer[1024:], ExitCorrupt},
		{"a manifest alone", newer, ExitCorrupt}, {"a newer format", bytes.Replace(newer, []byte(`{"format":6}`), []byte(`{"format":9}`), 1), ExitFailed},
	} {
		if _, err := checkArchive(bytes.NewReader(c.archive)); !errors.Is(err, errBadBackup) || codeOf(err, true) != c.code {
			t.Errorf("%s: exit code %d: %v", c.name, codeOf(err, true), err)
		}
	}
}

func TestRestorePrintsCancelledOrders(t *testing.T) {
	id := stock.OrderID{Issuer: 1, SKU: 1, Counter: 9}
	list, tables := describeCancelled([]ledger.PartialOrder{
		{ID: id, State: stock.StateConfirmed, PaymentID: "pay-1", Lacking: []string{"cap", "shoe"}},
	})
	if got, want := strings.Join(tables[0].rows[0], " "), id.String()+" confirmed - pay-1 no cap,shoe"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
	none, tables := describeCancelled(nil)
	got, err := json.Marshal([]any{list, none})
	want := `[[{"client_ref":"","had_returns":false,"id":"` + id.String() +
		`","lacking_skus":["cap","shoe"],"payment_id":"pay-1","was":"confirmed"}],[]]`
	if err != nil || string(got) != want || tables != nil {
		t.Errorf("got %s and %v, want %s and no table: %v", got, tables, want, err)
	}
}

type issuedCert struct {
	Node, Cert, Key string
	Flags           []string
}

func TestClusterCerts(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "my certs")
	made := func(node string) issuedCert {
		t.Helper()
		code, out, errs := run(nil, "cluster", "certs", dir, "--node", node, "-o", "json")
		var result struct {
			NewAuthority bool `json:"new_ca"`
			Nodes        []issuedCert
		}
		if err := json.Unmarshal([]byte(out), &result); code != ExitOK || err != nil || len(result.Nodes) != 1 || !strings.Contains(errs, "ca.key") {
			t.Fatalf("exit code %d, %v: %s%s", code, err, out, errs)
		}
		if result.NewAuthority != (node == "n1") || result.Nodes[0].Node != node {
			t.Errorf("%+v", result)
		}
		return result.Nodes[0]
	}
	first, second := made("n1"), made("n2")
	load := func(n issuedCert) *peer.Identity {
		t.Helper()
		id, err := peer.LoadIdentity(n.Node, n.Cert, n.Key, filepath.Join(dir, "ca.crt"))
		if err != nil {
			t.Fatal(err)
		}
		return id
	}
	here, there := net.Pipe()
	served := make(chan error, 1)
	go func() {
		server := tls.Server(there, load(first).ServerConfig())
		_, err := server.Write([]byte("x"))
		served <- err
	}()
	client := tls.Client(here, load(second).ClientConfig("n1"))
	if _, err := io.ReadFull(client, make([]byte, 1)); err != nil {
		t.Errorf("n2 connects to n1: %v", err)
	}
	if err := <-served; err != nil {
		t.Errorf("n1 connects to n2: %v", err)
	}
	_, _ = here.Close(), there.Close()

	args := append([]string{"config", "check", "--peer", "0.0.0.0:0"}, first.Flags...)
	if code, out, errs := run(nil, args...); code != ExitOK {
		t.Errorf("%q: exit code %d: %s%s", args, code, out, errs)
	}
	args[slices.Index(args, "n1")] = "n2"
	if code, _, errs := run(nil, args...); code != ExitUsage || !strings.Contains(errs, "node n2 has a certificate of node n1") {
		t.Errorf("%q: exit code %d: %s", args, code, errs)
	}
	code, out, errs := run(nil, "cluster", "certs", dir, "--node", "n3", "--node", "n1")
	if code != ExitFailed || out != "" || !strings.Contains(errs, "nothing was written") {
		t.Errorf("a node that is there: exit code %d: %s%s", code, out, errs)
	}
	code, out, _ = run(nil, "cluster", "certs", dir, "--node", "n3,n4", "--days", "2")
	if code != ExitOK || strings.Count(out, "\n") != 3 || !strings.Contains(out, "--peer-ca '"+dir+"/ca.crt'") {
		t.Errorf("a table: exit code %d: %s", code, out)
	}
}

func TestClusterCertsRefuses(t *testing.T) {
	dir := t.TempDir()
	for _, row := range []struct {
		args []string
		want string
	}{
		{nil, "DIR is missing"}, {[]string{dir}, "--node is missing"}, {[]string{dir, "--node", "a b"}, "without space"},
		{[]string{dir, "--node", ""}, "--node"}, {[]string{dir, "--node", "n1", "--days", "0"}, "--days must be 1 to"},
	} {
		code, out, errs := run(nil, append([]string{"cluster", "certs"}, row.args...)...)
		if code != ExitUsage || out != "" || !strings.Contains(errs, row.want) {
			t.Errorf("%q: exit code %d: %s%s", row.args, code, out, errs)
		}
	}
	if left, err := os.ReadDir(dir); err != nil || len(left) != 0 {
		t.Errorf("%v, %v", left, err)
	}
	if code, _, errs := run(nil, "cluster", "rebalance"); code != ExitUsage || !strings.Contains(errs, `unknown command "rebalance"`) {
		t.Errorf("a command that is not there: %d %s", code, errs)
	}
}

func TestPartialPeerTLSFlagsAreRejected(t *testing.T) {
	for _, args := range [][]string{
		{"--peer-cert", "x"}, {"--peer-key", "x"}, {"--peer-ca", "x"}, {"--peer-cert", "x", "--peer-key", "x"}, {"--peer-key", "x", "--peer-ca", "x"},
	} {
		if code, _, errs := run(nil, append([]string{"config", "check"}, args...)...); code != ExitUsage || !strings.Contains(errs, "must be set together") {
			t.Errorf("%q: exit code %d: %s", args, code, errs)
		}
	}
}
