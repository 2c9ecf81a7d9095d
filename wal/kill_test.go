package wal_test

import (
	"cmp"
	"encoding/binary"
	"errors"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"testing"
	"time"

	"holdfast/internal/testkit/longtest"
	"holdfast/internal/vfs"
	"holdfast/wal"
)

var (
	kills    = flag.Int("kills", 0, "how often TestKill kills the writing process; 0: 15, or 40 with LONG_TESTS=1")
	killSeed = flag.Uint64("killseed", 0, "seed of TestKill; 0: a fresh one")
)

// writerEnv passes seed, generation and directory to TestWriterProcess.
const writerEnv = "HOLDFAST_WAL_WRITER"

// Messages from the writer to the parent process.
const (
	lineTry = 't'
	lineAck = 'a'
	// count is the recycled segments so far, index the relocated bytes
	lineEvent = 'e'
)

const lineBytes = 24

func encodeLine(what byte, c mixedCall) []byte {
	b := make([]byte, lineBytes)
	b[0], b[1] = what, byte(c.kind)
	binary.LittleEndian.PutUint32(b[4:], c.group)
	binary.LittleEndian.PutUint64(b[8:], c.index)
	binary.LittleEndian.PutUint32(b[16:], c.count)
	binary.LittleEndian.PutUint32(b[20:], c.version)
	return b
}

func decodeLine(b []byte) (what byte, c mixedCall) {
	le := binary.LittleEndian
	return b[0], mixedCall{kind: callKind(b[1]), group: le.Uint32(b[4:]), index: le.Uint64(b[8:]), count: le.Uint32(b[16:]), version: le.Uint32(b[20:])}
}

// TestWriterProcess is the child process of TestKill.
func TestWriterProcess(t *testing.T) {
	var seed, generation uint64
	var dir string
	if _, err := fmt.Sscan(os.Getenv(writerEnv), &seed, &generation, &dir); err != nil {
		return
	}
	pipe := os.Stdin // see round
	cfg := mixedConfig(dir)
	metrics := observe(t, &cfg)
	cfg.OnFatal = func(err error) {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(4)
	}
	l, err := wal.Open(cfg)
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(4)
	}
	for id := range uint32(mixedGroups) {
		go writeUntilKilled(l.Group(id), seed, uint32(generation), pipe)
	}
	for range time.Tick(5 * time.Millisecond) {
		m := metrics()
		progress := mixedCall{count: uint32(m["segments_recycled_total"]), index: uint64(m["rewritten_bytes_total"])}
		_, _ = pipe.Write(encodeLine(lineEvent, progress)) // writeUntilKilled handles a broken pipe
	}
}

func writeUntilKilled(g *wal.Group, seed uint64, generation uint32, pipe io.Writer) {
	first, _ := g.FirstIndex()
	last, _ := g.LastIndex()
	h := groupContent{first: first}
	if last > 0 {
		h.versions = make([]uint32, last-first+1) // only the parent needs the versions
	}
	m := newMixer(g.ID(), seed, h, generation<<16)
	for {
		c := m.choose()
		_, tried := pipe.Write(encodeLine(lineTry, c))
		err := c.do(g)
		if err == nil {
			_, err = pipe.Write(encodeLine(lineAck, c))
		}
		if err != nil || tried != nil {
			fmt.Fprintln(os.Stderr, "group", g.ID(), tried, err)
			os.Exit(1)
		}
		m.groupContent = m.after(c, c.count)
	}
}

// TestKill repeatedly sends SIGKILL to a writer on the real file system. Every acknowledged entry,
// term and vote must survive, and nothing unwritten may appear.
func TestKill(t *testing.T) {
	t.Parallel()
	seed, kills := *killSeed, cmp.Or(*kills, longtest.Or(40, 15))
	if seed == 0 {
		seed = rand.Uint64()
	}
	t.Logf("run it again: go test ./wal -run '^%s$' -args -kills %d -killseed %d", t.Name(), kills, seed)
	k := &killer{t: t, dir: t.TempDir(), seed: seed, r: rand.New(rand.NewPCG(seed, 0))}
	covered := func() bool { return k.acked > 0 && k.whole+k.part > 0 && k.undone > 0 && k.recycled && k.compacted }
	// Coverage depends on scheduling, so continue until it is reached.
	for int(k.generation) < kills || (!covered() && k.generation < 500) {
		k.generation++
		k.round()
		if t.Failed() {
			return
		}
	}
	t.Logf("%d kills, %d calls acknowledged, %d torn tails; interrupted calls: %d complete, %d partial, %d lost",
		k.generation, k.acked, k.torn, k.whole, k.part, k.undone)
	if !covered() {
		t.Errorf("vacuous: recycled %t, compacted %t", k.recycled, k.compacted)
	}
}

type killer struct {
	t          *testing.T
	dir        string
	seed       uint64
	r          *rand.Rand
	generation uint32
	groups     [mixedGroups]groupContent
	pending    [mixedGroups]*mixedCall // attempted, not acknowledged

	acked, whole, part, undone, torn int
	recycled, compacted              bool
}

func (k *killer) round() {
	in, out, err := os.Pipe()
	must(k.t, err)
	defer func() { must(k.t, in.Close()) }()
	stderr := new(strings.Builder)
	cmd := exec.Command(os.Args[0], "-test.run", "^TestWriterProcess$")
	cmd.Env = append(os.Environ(), fmt.Sprintf("%s=%d %d %s", writerEnv, k.r.Uint64(), k.generation, k.dir))
	// The writer reports on descriptor 0, because Windows passes on only the standard three.
	cmd.Stdin = out
	cmd.Stdout = stderr
	cmd.Stderr = stderr
	must(k.t, cmd.Start())
	must(k.t, out.Close())
	kill := func() { _ = cmd.Process.Kill() } // Wait detects an earlier exit
	rescue := time.AfterFunc(time.Minute, kill)
	defer rescue.Stop()
	lines := 1 + k.r.IntN(1500)
	if k.r.IntN(5) == 0 { // during or soon after Open
		early := time.AfterFunc(time.Duration(k.r.IntN(60))*time.Millisecond, kill)
		defer early.Stop()
	}
	k.listen(in, lines, kill)
	err = cmd.Wait()
	killed := cmd.ProcessState.ExitCode() == -1
	if runtime.GOOS == "windows" { // A failed test has the same code, but prints why.
		killed = cmd.ProcessState.ExitCode() == 1 && stderr.Len() == 0
	}
	if !killed {
		k.t.Fatalf("generation %d: the writer ended by itself: %v: %s", k.generation, err, stderr)
	}
	k.examine()
}

// listen reads the writer's messages to the end, and kills it after the given number.
func (k *killer) listen(in io.Reader, lines int, kill func()) {
	b := make([]byte, lineBytes)
	for n := 1; ; n++ {
		if _, err := io.ReadFull(in, b); err != nil {
			if err != io.EOF {
				k.t.Fatal(err)
			}
			return
		}
		switch what, c := decodeLine(b); what {
		case lineTry:
			k.pending[c.group] = &c
		case lineAck:
			k.acked++
			k.groups[c.group], k.pending[c.group] = k.groups[c.group].after(c, c.count), nil
		case lineEvent:
			k.recycled, k.compacted = k.recycled || c.count > 0, k.compacted || c.index > 0
			n-- // only calls count
		}
		if n == lines {
			kill()
		}
	}
}

// examine verifies the log and adopts the outcome of the interrupted calls.
func (k *killer) examine() {
	report, err := wal.Verify(vfs.OS{}, k.dir)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		k.t.Fatalf("generation %d: Verify: %v", k.generation, err)
	}
	if report.TornTail != nil {
		k.torn++
	}
	l := open(k.t, mixedConfig(k.dir))
	defer closeLog(k.t, l)
	for id := range k.groups {
		found, states, reported := settle(k.groups[id], k.pending[id], l.Group(uint32(id)))
		if found < 0 {
			k.t.Errorf("generation %d: group %d: %s", k.generation, id, reported)
			continue
		}
		if k.pending[id] != nil {
			k.count(found, len(states)-1)
		}
		k.groups[id], k.pending[id] = states[found], nil
	}
}

func (k *killer) count(found, all int) {
	switch found {
	case 0:
		k.undone++
	case all:
		k.whole++
	default:
		k.part++
	}
}

// settle returns which permitted state g is in, or -1 and the differences.
func settle(h groupContent, pending *mixedCall, g *wal.Group) (found int, states []groupContent, reported string) {
	states = []groupContent{h}
	if pending != nil {
		states = h.possible(*pending)
	}
	var all []string
	for i, s := range states {
		d := s.differs(g)
		if d == "" {
			return i, states, ""
		}
		all = append(all, d)
	}
	return -1, states, strings.Join(all, "; or: ")
}

func TestKillCheckerFindsLoss(t *testing.T) {
	dir := t.TempDir()
	l := open(t, mixedConfig(dir))
	defer closeLog(t, l)
	g, h := l.Group(1), groupContent{}
	do := func(c mixedCall) {
		t.Helper()
		must(t, c.do(g))
	}
	for _, c := range []mixedCall{{kind: callAppend, group: 1, index: 5, count: 10, version: 1}, {kind: callTerm, group: 1, version: 7}, {kind: callVote, group: 1, version: 8}} {
		do(c)
		h = h.after(c, c.count)
	}
	finds := func(what string) {
		t.Helper()
		if found, _, _ := settle(h, nil, g); found >= 0 {
			t.Error("not found:", what)
		}
	}
	if _, _, reported := settle(h, nil, g); reported != "" {
		t.Error(reported)
	}
	next := mixedCall{kind: callAppend, group: 1, index: 15, count: 3, version: 2}
	do(mixedCall{kind: callAppend, group: 1, index: 15, count: 2, version: 2})
	finds("entries that were never written")
	if found, _, reported := settle(h, &next, g); found != 2 {
		t.Errorf("two of three entries of the interrupted call: %d, %s", found, reported)
	}
	do(mixedCall{kind: callSuffix, group: 1, index: 14})
	finds("a lost entry")
	do(mixedCall{kind: callAppend, group: 1, index: 14, count: 1, version: 2})
	finds("an entry with other bytes")
	do(mixedCall{kind: callSuffix, group: 1, index: 14})
	do(mixedCall{kind: callAppend, group: 1, index: 14, count: 1, version: 1})
	do(mixedCall{kind: callTerm, group: 1, version: 6})
	finds("an older term")
	do(mixedCall{kind: callTerm, group: 1, version: 7})
	do(mixedCall{kind: callVote, group: 1, version: 7})
	finds("an older vote")
	do(mixedCall{kind: callVote, group: 1, version: 8})
	if _, _, reported := settle(h, nil, g); reported != "" {
		t.Error(reported)
	}
}
