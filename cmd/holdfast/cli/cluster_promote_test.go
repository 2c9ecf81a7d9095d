package cli

import (
	"bytes"
	"encoding/json"
	"os"
	"strings"
	"testing"
	"time"

	"holdfast/cmd/holdfast/node"
	"holdfast/internal/testkit/longtest"
	"holdfast/internal/testkit/waittest"
)

// siteNode opens a node whose directory is in the working directory.
func siteNode(t *testing.T, dir, id, site string, join ...string) *node.Node {
	t.Helper()
	cfg := node.DefaultConfig()
	cfg.DataDir = dir
	cfg.NodeID = id
	cfg.Site = site
	cfg.Join = join
	cfg.Shards = 1
	cfg.HTTP = "127.0.0.1:0"
	cfg.Admin = "127.0.0.1:0"
	cfg.Peer = "127.0.0.1:0"
	cfg.WALSegmentBytes = 4 << 20
	cfg.DiskStallExit = time.Minute
	cfg.JoinTimeout = waittest.Patience
	n, err := node.Open(waittest.Context(t), cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = n.Close() })
	return n
}

// wantExit runs a command, requires its exit code and a part of its output, and returns stdout.
func wantExit(t *testing.T, code int, line, text string) []byte {
	t.Helper()
	var out, notes bytes.Buffer
	got := Run(Process{Args: strings.Fields(line), Out: &out, Err: &notes})
	if got != code || !strings.Contains(out.String()+notes.String(), text) {
		t.Fatalf("%s: exit code %d, want %d and %q:\n%s%s", line, got, code, text, &out, &notes)
	}
	t.Logf("%s\n%s%s", line, &out, &notes)
	return out.Bytes()
}

func awaitStandby(t *testing.T, standby, primary *node.Node) {
	t.Helper()
	waittest.Until(t, "the standby has both groups", func() bool {
		for id := range uint32(2) {
			group := standby.Inside().Groups.Group(id)
			if group == nil || group.CommitIndex() < primary.Inside().Groups.Group(id).CommitIndex() {
				return false
			}
		}
		return true
	})
}

func TestClusterPromote(t *testing.T) {
	t.Chdir(t.TempDir())
	const promote = "cluster promote point.tar --from standby --data-dir promoted"
	primary := siteNode(t, "primary", "n1", "east")
	wantExit(t, 0, "sku create cap --stock 70 --timeout 50s --admin-addr "+primary.Addrs().Admin, "")
	standby := siteNode(t, "standby", "s1", "west", primary.Addrs().Peer)
	awaitStandby(t, standby, primary)
	wantExit(t, 1, promote, "stop that process first")
	_ = standby.Close()
	wantExit(t, 1, promote, "node n1 of site east accepts connections")
	wantExit(t, 0, promote+" --ignore-reachable --dry-run", "may be lost")
	_ = primary.Close()
	wantExit(t, 1, "cluster promote point.tar --from primary --data-dir promoted", "n1 is not a standby")
	wantExit(t, 1, promote+" --from missing", "no node.json")
	wantExit(t, 2, "cluster promote promoted/point.tar --from standby --data-dir promoted", "FILE is in --data-dir")
	wantExit(t, 2, "cluster promote point.tar --from standby --data-dir standby", "only read")
	if files, err := os.ReadDir("."); err != nil || len(files) != 2 {
		t.Fatalf("the refusals and the dry run have left %v: %v", files, err)
	}

	// A killed command has left these files.
	_ = os.MkdirAll("promoted/wal", 0o750)
	for _, name := range []string{"promoted/restoring", "promoted/wal/0000000000000001.wal"} {
		if err := os.WriteFile(name, []byte("half"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	var result struct {
		Epoch     int
		LostAfter time.Time `json:"lost_after"`
		Shards    []struct {
			LastEntry time.Time `json:"last_entry"`
		}
	}
	err := json.Unmarshal(wantExit(t, 0, promote+" -o json", "--data-dir promoted --node-id s1 --site west"), &result)
	if err != nil || result.Epoch != 1 || result.LostAfter.Unix() <= 0 || !result.LostAfter.Equal(result.Shards[0].LastEntry) {
		t.Errorf("%+v: %v", result, err)
	}
	wantExit(t, 1, promote, "holds a promoted site")
	wantExit(t, 1, promote+"-again", "point.tar exists")

	addrs := siteNode(t, "promoted", "s1", "west").Addrs()
	order := "order place cap --user ada --timeout 50s --addr " + addrs.HTTP
	admin := " --timeout 50s --admin-addr " + addrs.Admin
	wantExit(t, 1, order, "holdfast cluster reopen")
	wantExit(t, 0, "sku list"+admin, "recovering")
	waittest.Until(t, "cluster check names the recovery", func() bool {
		_, _, notes := run(nil, strings.Fields("cluster check"+admin)...)
		return strings.Contains(notes, "holdfast cluster reopen")
	})
	wantExit(t, 0, order+" --recovery", "held")
	wantExit(t, 0, "cluster reopen -o json"+admin, `"cap"`)
	wantExit(t, 0, order, "held")
	wantExit(t, 0, "sku freeze cap --recovery"+admin, "recovering")
	wantExit(t, 0, "sku freeze cap"+admin, "recovering")
	wantExit(t, 0, "cluster reopen"+admin, "frozen by an operator")
	wantExit(t, 1, order+" --recovery", "frozen")
	wantExit(t, 0, "sku freeze cap --recovery"+admin, "recovering")
	wantExit(t, 0, "sku unfreeze cap"+admin, "holdfast cluster reopen")
	wantExit(t, 0, "sku unfreeze cap --recovery"+admin, "cap")
	wantExit(t, 0, order, "held")
}

// Two promoted standby nodes would be two clusters that sell the same stock.
func TestClusterPromoteRefusesASecondStandby(t *testing.T) {
	longtest.SkipOutsideGate(t, "starts several nodes in real time")
	t.Chdir(t.TempDir())
	primary := siteNode(t, "primary", "n1", "east")
	wantExit(t, 0, "sku create cap --stock 70 --timeout 50s --admin-addr "+primary.Addrs().Admin, "")
	first := siteNode(t, "first", "s1", "west", primary.Addrs().Peer)
	awaitStandby(t, first, primary)
	second := siteNode(t, "second", "s2", "west", primary.Addrs().Peer)
	awaitStandby(t, second, primary)
	_ = second.Close()
	_ = primary.Close()

	// A promoted node keeps its peer address, so the command cannot tell it from this running one.
	const promote = "cluster promote point.tar --from second --data-dir promoted"
	wantExit(t, 1, promote, "node s1 of site west accepts connections")
	if files, err := os.ReadDir("."); err != nil || len(files) != 3 {
		t.Fatalf("the refusal has left %v: %v", files, err)
	}
}
