package raftgroup

import (
	"bytes"
	"errors"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io"
	"log/slog"
	"net"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"holdfast/cluster/peer"
	"holdfast/cluster/peer/peertest"
	"holdfast/internal/testkit/waittest"
	"holdfast/stock/ledger"
)

func TestRaftConfig(t *testing.T) {
	cfg, err := testPort(t, peertest.NewNetwork(), "n1").cfg.withDefaults()
	if err != nil {
		t.Fatal(err)
	}
	c := raftConfig(&cfg, 1, "n1#1", newRaftLogger(discard), nil)
	metaAppend := raftConfig(&cfg, 0, "n1#1", nil, nil).MaxAppendEntries
	metaBytes, metaOutstanding := entryLimits(0)
	for what, ok := range map[string]bool{
		"RestoreCommittedLogs is off":          !c.RestoreCommittedLogs,
		"PreVote is on":                        !c.PreVoteDisabled,
		"ShutdownOnRemove is off":              !c.ShutdownOnRemove,
		"BatchApplyCh is on":                   c.BatchApplyCh,
		"the lease is two heartbeat intervals": c.LeaderLeaseTimeout == c.HeartbeatTimeout*4/5,
		"the heartbeat is 500 ms to 1 s":       c.HeartbeatTimeout >= 500*time.Millisecond && c.HeartbeatTimeout <= time.Second,
		"MaxAppendEntries is 64":               c.MaxAppendEntries == 64,
		"CommitTimeout is 100 ms":              c.CommitTimeout == 100*time.Millisecond,
		"raft takes no snapshots by itself":    c.SnapshotThreshold > 1<<60 && c.SnapshotInterval > 1000*time.Hour,
		"the queue holds all that may wait":    maxAppendEntries <= c.MaxAppendEntries,
		"the largest command fits an entry":    ledger.MaxCommandBytes <= maxEntryBytes,
		"the largest append fits into a frame": peer.MaxRaftMessageBytes > int64(c.MaxAppendEntries*maxEntryBytes),
		"also that of the meta group":          peer.MaxRaftMessageBytes > int64(metaAppend*metaBytes),
		"the meta group's queue holds all":     metaOutstanding <= metaAppend,
	} {
		if !ok {
			t.Errorf("violated: %s", what)
		}
	}
}

func TestOpenRejectsInvalidConfig(t *testing.T) {
	for name, change := range map[string]func(*options){
		"no directory":        func(c *options) { c.Dir = "" },
		"no log":              func(c *options) { c.Log = nil },
		"too many shards":     func(c *options) { c.Shards = 513 },
		"negative shards":     func(c *options) { c.Shards = -1 },
		"a heartbeat of 1 ms": func(c *options) { c.HeartbeatTimeout = time.Millisecond },
	} {
		t.Run(name, func(t *testing.T) {
			if _, err := newRig(t).tryOpen(change); !errors.Is(err, ErrConfig) {
				t.Errorf("Open: %v", err)
			}
		})
	}
}

// committedLog remembers a commit index, as RestoreCommittedLogs wants it.
type committedLog struct {
	*memLog
	commit uint64
}

func (l *committedLog) StageCommitIndex(i uint64) error { l.commit = i; return nil }

func (l *committedLog) GetCommitIndex() (uint64, error) { return l.commit, nil }

// With RestoreCommittedLogs NewRaft never returns above 8,192 committed entries.
func TestManyCommittedEntriesDoNotBlockTheStart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const entries = 9000
		g := newRig(t)
		log := newMemLog()
		if err := bootstrap(log, testStore(t, newMemFS()), raft.Server{ID: "n1#1", Address: "n1"}); err != nil {
			t.Fatal(err)
		}
		for i := uint64(2); i <= entries; i++ {
			if err := log.StoreLog(&raft.Log{Index: i, Term: 1, Type: raft.LogCommand, Data: []byte("x")}); err != nil {
				t.Fatal(err)
			}
		}
		g.open(func(c *options) { c.Log = func(uint32) Log { return &committedLog{log, entries} } })
		defer g.close()
		waittest.Until(t, "all are applied", func() bool { return len(g.machine(1).applied()) == entries-1 })
	})
}

// Barrier, AppliedIndex and VerifyLeader promise less than their names suggest (R9, R13).
// Production code may use them only in two reviewed places.
func TestMisleadingCallsOfRaftAreNotUsed(t *testing.T) {
	files := token.NewFileSet()
	calls := 0
	prompts := 0
	names, err := filepath.Glob("*.go")
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range names {
		if strings.HasSuffix(name, "_test.go") {
			continue
		}
		file, err := parser.ParseFile(files, name, nil, 0)
		if err != nil {
			t.Fatal(err)
		}
		ast.Inspect(file, func(n ast.Node) bool {
			if f, ok := n.(*ast.FuncDecl); ok && f.Name.Name == "heartbeatLoop" && throwsAway(f.Body) {
				prompts++
				return false
			}
			if f, ok := n.(*ast.FuncDecl); ok && f.Name.Name == "barrier" {
				return false // It only needs the entries to reach the machine.
			}
			if s, ok := n.(*ast.SelectorExpr); ok {
				calls++
				switch s.Sel.Name {
				case "Barrier", "AppliedIndex", "VerifyLeader", "LeaderCh":
					t.Errorf("%s: %s", files.Position(s.Pos()), s.Sel.Name)
				}
			}
			return true
		})
	}
	if prompts != 1 {
		t.Errorf("%d places have heartbeats sent", prompts)
	}
	if calls < 100 {
		t.Errorf("vacuous: only %d selectors seen", calls)
	}
}

// throwsAway reports whether a function calls Error once and discards the result.
func throwsAway(body *ast.BlockStmt) bool {
	thrown, calls := 0, 0
	ast.Inspect(body, func(n ast.Node) bool {
		if s, ok := n.(*ast.SelectorExpr); ok && s.Sel.Name == "Error" {
			calls++
		}
		if a, ok := n.(*ast.AssignStmt); ok && len(a.Lhs) == 1 && len(a.Rhs) == 1 {
			blank, isName := a.Lhs[0].(*ast.Ident)
			_, isCall := a.Rhs[0].(*ast.CallExpr)
			if isName && isCall && blank.Name == "_" {
				thrown++
			}
		}
		return true
	})
	return thrown == 1 && calls == 1
}

// Reproduces raft#695: node B receives a vote request for term 3 while it persists a late heartbeat
// of term 2.
func TestLateHeartbeatDoesNotLowerTerm(t *testing.T) {
	for _, guarded := range []bool{true, false} {
		t.Run(fmt.Sprint("guarded=", guarded), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { lateHeartbeat(t, guarded) })
		})
	}
}

// heldLog blocks the goroutine that stores term 2, after the write.
type heldLog struct {
	*memLog
	armed, entered, release chan struct{}
}

func (l *heldLog) SetUint64(key []byte, v uint64) error {
	err := l.memLog.SetUint64(key, v)
	select {
	case <-l.armed:
		if string(key) == string(keyCurrentTerm) && v == 2 {
			select {
			case <-l.entered:
			default:
				close(l.entered)
				<-l.release
			}
		}
	default:
	}
	return err
}

func lateHeartbeat(t *testing.T, guarded bool) {
	client, server, port := peers(t)
	var tr raft.Transport = server
	if !guarded {
		tr = server.NetworkTransport
	}
	log := &heldLog{memLog: newMemLog(), armed: make(chan struct{}), entered: make(chan struct{}), release: make(chan struct{})}
	members := raft.Configuration{Servers: []raft.Server{{ID: "a#1", Address: "a"}, {ID: "b#1", Address: "b"}, {ID: "c#1", Address: "c"}}}
	_ = log.SetUint64(keyCurrentTerm, 1)
	_ = log.StoreLog(&raft.Log{Index: 1, Term: 1, Type: raft.LogConfiguration, Data: raft.EncodeConfiguration(members)})
	f := &fsm{machine: &recorder{}, persisted: func() {}, fail: func(_ uint64, err error) { t.Error(err) }}
	group, err := raft.NewRaft(raftConfig(port.cfg, 1, "b#1", newRaftLogger(discard), nil), f, log, log, testStore(t, newMemFS()), tr)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = group.Shutdown().Error() }()
	head := func(node string) raft.RPCHeader {
		return raft.RPCHeader{ProtocolVersion: 3, ID: []byte(node + "#1"), Addr: []byte(node)}
	}
	var appended raft.AppendEntriesResponse
	first := &raft.AppendEntriesRequest{RPCHeader: head("a"), Term: 2, PrevLogEntry: 1, PrevLogTerm: 1,
		Entries: []*raft.Log{{Index: 2, Term: 2, Type: raft.LogNoop}}}
	if err := client.AppendEntries("b#1", "b", first, &appended); err != nil || !appended.Success {
		t.Fatalf("first append: %+v, %v", appended, err)
	}
	waittest.Until(t, "B is in its pre-vote", func() bool { return group.State() == raft.Candidate && group.CurrentTerm() == 2 })
	close(log.armed)
	late := make(chan error, 1)
	go func() {
		var resp raft.AppendEntriesResponse
		late <- client.AppendEntries("b#1", "b", &raft.AppendEntriesRequest{RPCHeader: head("a"), Term: 2}, &resp)
	}()
	<-log.entered
	voted := make(chan raft.RequestVoteResponse, 1)
	go func() {
		var resp raft.RequestVoteResponse
		req := &raft.RequestVoteRequest{RPCHeader: head("c"), Term: 3, LastLogIndex: 2, LastLogTerm: 2}
		_ = client.RequestVote("b#1", "b", req, &resp)
		voted <- resp
	}()
	synctest.Wait()
	close(log.release)
	if err := <-late; err != nil {
		t.Fatal(err)
	}
	vote := <-voted
	term, stored := group.CurrentTerm(), uint64(0)
	stored, _ = log.GetUint64(keyCurrentTerm)
	fellBack := vote.Granted && (term < 3 || stored < 3)
	if fellBack == guarded {
		t.Errorf("voted in term 3: %v; term %d in memory, %d on disk", vote.Granted, term, stored)
	}
}

func TestRaftLoggerPassesWarningsAndErrors(t *testing.T) {
	var out bytes.Buffer
	l := newRaftLogger(slog.New(slog.NewTextHandler(&out, &slog.HandlerOptions{Level: slog.LevelDebug}))).With("shard", 3)
	l.Trace("one")
	l.Debug("two")
	l.Info("three")
	l.Warn("four", "got", hclog.Fmt("%d / %d", 1, 2))
	l.Error("five")
	l.Warn(electionWarning, "last-leader-addr", raft.ServerAddress(""), lastLeader, raft.ServerID(""))
	l.Warn(electionWarning, "last-leader-addr", raft.ServerAddress("b:1"), lastLeader, raft.ServerID("b#1"))
	l.Warn("Election timeout reached, restarting election")
	got := out.String()
	for _, want := range []string{
		`level=WARN msg="raft: four" shard=3 got="1 / 2"`, `level=ERROR msg="raft: five" shard=3`,
		`level=DEBUG msg="raft: heartbeat timeout reached, starting election" shard=3 last-leader-addr="" last-leader-id=""`,
		`level=WARN msg="raft: heartbeat timeout reached, starting election" shard=3 last-leader-addr=b:1 last-leader-id=b#1`,
		`level=DEBUG msg="raft: Election timeout`,
	} {
		if !strings.Contains(got, want) {
			t.Errorf("missing: %s", want)
		}
	}
	if n := strings.Count(got, "\n"); n != 5 {
		t.Errorf("%d lines:\n%s", n, got)
	}
}

func TestRoutineRaftMessagesAreRecognized(t *testing.T) {
	for _, row := range []struct {
		msg  string
		args []any
		want bool
	}{
		{noPreviousLog, []any{"previous-index", 7, "last-index", 0}, true},
		{noPreviousLog, []any{"previous-index", 7, "last-index", 3}, false},
		{sendingOlderLogs, []any{"peer", "n2", "next", uint64(1)}, true},
		{sendingOlderLogs, []any{"peer", "n2", "next", uint64(12)}, false},
		{newerTerm, []any{"peer", "n2"}, true},
		{"failed to send snapshot to", []any{"peer", "n2", "error", peer.ErrNotReady}, true},
		{"failed to send snapshot to", []any{"peer", "n2", "error", peer.ErrRefused}, false},
		{"failed to send snapshot to", []any{"peer", "n2", "error"}, false},
		{electionWarning, nil, false},
		{"failed to contact", []any{"server-id", "n2#1", "time", "1s"}, true},
		{decodeFailed, []any{"error", &net.OpError{Op: "read", Err: net.ErrClosed}}, true},
		{decodeFailed, []any{"error", io.ErrUnexpectedEOF}, false},
	} {
		if got := isRoutine(row.msg, row.args); got != row.want {
			t.Errorf("%s %v: %v", row.msg, row.args, got)
		}
	}
}

// Texts from Raft's log.
const (
	electionWarning  = "heartbeat timeout reached, starting election"
	lastLeader       = "last-leader-id"
	noPreviousLog    = "failed to get previous log"
	sendingOlderLogs = "appendEntries rejected, sending older logs"
	newerTerm        = "peer has newer term, stopping replication"
	decodeFailed     = "failed to decode incoming command"
)
