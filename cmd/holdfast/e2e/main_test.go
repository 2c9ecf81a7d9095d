package e2e

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/rogpeppe/go-internal/testscript"

	"holdfast/api/apitest"
	"holdfast/bench/fleet/child"
	"holdfast/client"
	"holdfast/cmd/holdfast/cli"
	"holdfast/internal/testkit/racetest"
	"holdfast/internal/testkit/waittest"
	"holdfast/wal"
)

// holdfastMain repeats the main function of the program, which a test cannot import.
func holdfastMain() {
	os.Exit(cli.Run(cli.Process{Args: os.Args[1:], Env: os.Environ(), In: os.Stdin, Out: os.Stdout, Err: os.Stderr}))
}

// The test binary is the program when it is invoked as "holdfast".
func TestMain(m *testing.M) {
	if !racetest.Detector {
		waittest.Overlap(4) // with more clusters, two cores would delay their heartbeats
	}
	testscript.Main(racetest.Children{Tests: m}, map[string]func(){"holdfast": holdfastMain, ordersProgram: printOrders, "feedconsumer": feedConsumer})
}

// Each file in testdata/script is one command-line scenario.
func TestScripts(t *testing.T) {
	t.Parallel()
	testscript.Run(t, testscript.Params{
		Dir: "testdata/script",
		Cmds: map[string]func(*testscript.TestScript, bool, []string){
			"exits": exits, "makelog": makeLog, "goldenlog": goldenLog, "flip": flip, "tear": tear, "eventually": eventually,
			"skuid": skuID, "deafserver": deafServer, "shutport": shutPort, "node": runNode, "orderid": orderID, "isjson": isJSON,
			"fakecluster": fakeCluster, "wasasked": wasAsked, "nothingin": nothingIn, "ticket": awaitTicket, "standbydir": standbyDir,
		},
		Setup: func(e *testscript.Env) error {
			e.Values[runningKey{}] = &running{}
			e.Setenv("GORACE", os.Getenv("GORACE"))
			e.Vars = append(e.Vars, slowMachine...)
			return nil
		},
	})
}

// program returns the path of the test binary that is holdfast.
func program(t testing.TB) string {
	t.Helper()
	path, err := exec.LookPath("holdfast")
	if err != nil {
		t.Fatal(err)
	}
	return path
}

// exits CODE PROGRAM ARGS... runs a program that must end with that exit code.
func exits(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) < 2 {
		ts.Fatalf("usage: exits CODE PROGRAM ARGS...")
	}
	want, err := strconv.Atoi(args[0])
	ts.Check(err)
	got := 0
	if err := ts.Exec(args[1], args[2:]...); err != nil {
		exit, ok := errors.AsType[*exec.ExitError](err)
		if !ok {
			ts.Fatalf("%v", err)
		}
		got = exit.ExitCode()
	}
	if got != want {
		ts.Fatalf("exit code %d, not %d", got, want)
	}
}

// makelog DIR writes a small log.
func makeLog(ts *testscript.TestScript, _ bool, args []string) {
	log, err := wal.Open(wal.Config{Dir: ts.MkAbs(args[0]), ClusterID: [16]byte{1, 2, 3}, SegmentBytes: 64 << 10})
	ts.Check(err)
	for term := range uint64(20) {
		ts.Check(log.Group(uint32(term%3)).SetUint64([]byte("CurrentTerm"), term+1))
	}
	ts.Check(log.Close())
}

// goldenlog DIR copies the golden log, which has two groups.
func goldenLog(ts *testscript.TestScript, _ bool, args []string) {
	content, err := os.ReadFile(filepath.Join(golden, "v3.wal"))
	ts.Check(err)
	ts.Check(os.MkdirAll(ts.MkAbs(args[0]), 0o750))
	ts.Check(os.WriteFile(filepath.Join(ts.MkAbs(args[0]), "0000000000000001.wal"), content, 0o640))
}

var golden = filepath.Join("..", "..", "..", "wal", "testdata")

// segments returns the paths of a log's segments in order.
func segments(ts *testscript.TestScript, dir string) []string {
	report, err := wal.Verify(nil, ts.MkAbs(dir))
	ts.Check(err)
	var paths []string
	for _, s := range report.Segments {
		paths = append(paths, filepath.Join(ts.MkAbs(dir), s.Name))
	}
	return paths
}

// flip DIR OFFSET corrupts one byte of the first segment and sets SEGMENT to its name.
func flip(ts *testscript.TestScript, _ bool, args []string) {
	at, err := strconv.ParseInt(args[1], 10, 64)
	ts.Check(err)
	change(ts, segments(ts, args[0])[0], at)
}

// tear DIR damages the end of the last batch, as a power cut in the middle of a write does, and
// sets SEGMENT.
func tear(ts *testscript.TestScript, _ bool, args []string) {
	report, err := wal.Verify(nil, ts.MkAbs(args[0]))
	ts.Check(err)
	last := report.Segments[0]
	for _, s := range report.Segments {
		if s.Batches > 0 { // skips the preallocated segment
			last = s
		}
	}
	path := filepath.Join(ts.MkAbs(args[0]), last.Name)
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	ts.Check(err)
	_, err = f.WriteAt(make([]byte, 24), last.UsedBytes-24)
	ts.Check(err)
	ts.Check(f.Close())
	ts.Setenv("SEGMENT", last.Name)
}

func change(ts *testscript.TestScript, path string, at int64) {
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	ts.Check(err)
	var b [1]byte
	_, err = f.ReadAt(b[:], at)
	ts.Check(err)
	b[0] ^= 0x5a
	_, err = f.WriteAt(b[:], at)
	ts.Check(err)
	ts.Check(f.Close())
	ts.Setenv("SEGMENT", filepath.Base(path))
}

// deafserver points --addr and --admin-addr at a server that disconnects without responding.
func deafServer(ts *testscript.TestScript, _ bool, _ []string) {
	s := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }))
	ts.Defer(s.Close)
	ts.Setenv("HOLDFAST_ADDR", s.URL)
	ts.Setenv("HOLDFAST_ADMIN_ADDR", s.URL)
}

// shutport points --addr and --admin-addr at a closed port.
func shutPort(ts *testscript.TestScript, _ bool, _ []string) {
	addrs, err := child.FreeAddrs(1)
	ts.Check(err)
	ts.Setenv("HOLDFAST_ADDR", addrs[0])
	ts.Setenv("HOLDFAST_ADMIN_ADDR", addrs[0])
}

// orderid FILE sets ORDER to the id in the order that -o json printed.
func orderID(ts *testscript.TestScript, _ bool, args []string) {
	var o client.Order
	ts.Check(json.Unmarshal([]byte(ts.ReadFile(args[0])), &o))
	ts.Setenv("ORDER", o.ID)
}

// ticket SKU USER STATE joins a queue until the ticket has that state, and sets TICKET.
func awaitTicket(ts *testscript.TestScript, _ bool, args []string) {
	var joined client.Joined
	for deadline := time.Now().Add(waittest.Patience); joined.State != args[2]; {
		err := ts.Exec("holdfast", "queue", "join", args[0], "--user", args[1], "-o", "json")
		if err == nil {
			ts.Check(json.Unmarshal([]byte(ts.ReadFile("stdout")), &joined))
		}
		if time.Now().After(deadline) {
			ts.Fatalf("the ticket is %q: %v", joined.State, err)
		}
	}
	ts.Setenv("TICKET", joined.Ticket)
}

// eventually PROGRAM ARGS... repeats a program until it succeeds, for example after a flush.
func eventually(ts *testscript.TestScript, _ bool, args []string) {
	for deadline := time.Now().Add(waittest.Patience); ts.Exec(args[0], args[1:]...) != nil; {
		if time.Now().After(deadline) {
			ts.Fatalf("%s still fails", args[0])
		}
	}
}

// running holds a script's node and fake cluster.
type running struct {
	node    *child.Node
	cluster *apitest.Cluster
}

type runningKey struct{}

// node ARGS... runs a node on $WORK/data and points --addr and --admin-addr at it. "node -kill"
// kills it.
func runNode(ts *testscript.TestScript, _ bool, args []string) {
	r := ts.Value(runningKey{}).(*running)
	if len(args) == 1 && args[0] == "-kill" {
		r.node.Kill()
		return
	}
	path, err := exec.LookPath("holdfast")
	ts.Check(err)
	ctx, cancel := context.WithTimeout(context.Background(), waittest.Patience)
	defer cancel()
	r.node, err = startNode(ctx, path, ts.MkAbs("data"), args...)
	ts.Check(err)
	ts.Defer(r.node.Kill)
	ts.Setenv("HOLDFAST_ADDR", r.node.Ready.HTTP)
	ts.Setenv("HOLDFAST_ADMIN_ADDR", r.node.Ready.Admin)
}

const anyPort = "127.0.0.1:0"

// slowMachine relaxes the time limits of commands that run with their default flags.
var slowMachine = []string{
	"HOLDFAST_TIMEOUT=1m", "HOLDFAST_BODY_TIMEOUT=1m", "HOLDFAST_JOIN_TIMEOUT=3m", "HOLDFAST_DISK_STALL_EXIT=2m",
}

// wholeProcesses is the reason for skipping long tests by default.
const wholeProcesses = "whole processes under load; packages node and cluster have the same faults in one process"

// isjson PROGRAM ARGS... runs a program that must succeed and print exactly one JSON value.
func isJSON(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) < 2 {
		ts.Fatalf("usage: isjson PROGRAM ARGS...")
	}
	ts.Check(ts.Exec(args[0], args[1:]...))
	if out := ts.ReadFile("stdout"); !json.Valid([]byte(out)) {
		ts.Fatalf("not JSON: %s", out)
	}
}

// withoutJSON matches commands that have no JSON output or have their own test for it.
var withoutJSON = regexp.MustCompile(`^holdfast (completion \w+|serve|demo|doctor|draw page|feed relay|cluster promote|bench capacity)$`)

// json.txtar must cover every command.
func TestEveryCommandPrintsJSON(t *testing.T) {
	script, err := os.ReadFile("testdata/script/json.txtar")
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	if out, err := exec.Command(program(t), "man", dir).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	pages, err := os.ReadDir(dir)
	if err != nil {
		t.Fatal(err)
	}
	held := 0
	for _, page := range pages {
		name := strings.TrimSuffix(page.Name(), ".1")
		command := strings.Replace(name, "-", " ", 2) // a dash after the group belongs to the name
		group := func() bool {
			for _, other := range pages {
				if strings.HasPrefix(other.Name(), name+"-") {
					return true
				}
			}
			return false
		}
		if group() || withoutJSON.MatchString(command) {
			continue
		}
		held++
		if !regexp.MustCompile(`(?m)^isjson ` + regexp.QuoteMeta(command) + ` .*-o json$`).Match(script) {
			t.Errorf("testdata/script/json.txtar lacks: isjson %s ... -o json", command)
		}
		if out, err := exec.Command(program(t), append(strings.Fields(command)[1:], "--help")...).Output(); err != nil || !strings.Contains(string(out), "table or json") {
			t.Errorf("%s --help does not say table or json: %v", command, err)
		}
	}
	if held < 15 {
		t.Errorf("only %d commands were looked at", held)
	}
}

// skuID sets $SKU to the id in the JSON that the last command has printed.
func skuID(ts *testscript.TestScript, _ bool, _ []string) {
	var sku struct{ ID string }
	ts.Check(json.Unmarshal([]byte(ts.ReadFile("stdout")), &sku))
	ts.Setenv("SKU", sku.ID)
}
