package meta

import (
	"bytes"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"flag"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"path/filepath"
	"reflect"
	"runtime"
	"strings"
	"testing"
	"testing/iotest"

	"pgregory.net/rapid"

	"holdfast/internal/testkit/longtest"
	"holdfast/stock"
)

var update = flag.Bool("update", false, "rewrite the golden files of the present format version")

const startMS stock.Time = 1_700_000_000_000

func keyed(key string) Header {
	return Header{Caller: "ops", Key: key, Deadline: startMS + 60_000}
}

// everyCommand holds every command, with each field filled.
func everyCommand() []Command {
	id := [16]byte{0xfe, 0xed, 15: 1}
	at := Addresses{Peer: "10.0.0.1:8082", HTTP: "10.0.0.1:8080", Admin: "[fe80::1]:8081"}
	binary := Binary{Version: "0.1.0", Level: 1}
	ttl := int64(86_400_000)
	open := int64(1 << 40)
	nodes := int64(9)
	shards := []Placement{
		{ID: 0, Replicas: []Replica{{"n1", 1, Voter}, {"n2", 2, Learner}}},
		{ID: 1, Replicas: []Replica{{"n1", 1, Voter}, {"n2", 1 << 40, Voter}}},
	}
	return []Command{
		&Create{
			Header: keyed("k-create"), ClusterID: id, Epoch: 1, Level: 1, Node: "n1", Incarnation: 1<<64 - 1, Addresses: at, Binary: binary,
			Shards: 4, Partitions: Partitions(4), Settings: DefaultSettings(), Promotions: Promotions{7, "restored"},
			Site: "east", Zone: "a", Replaced: []string{"09"}, FormingWith: []string{"n1", "n2", "n3"},
		},
		&AddNode{Header: keyed("k-add"), ClusterID: id, Node: "n2", Incarnation: 300, Addresses: Addresses{Peer: "b:1"}, Binary: binary, Site: "west", Zone: "b"},
		&UpdateAddresses{Header: keyed("k-update"), Node: "n2", Incarnation: 300, Addresses: at},
		&UpdateBinary{Header: keyed("k-adopt"), Node: "n2", Incarnation: 300, Binary: Binary{Level: 65535}},
		&Begin{
			Header: keyed("k-begin"), Goal: Goal{Kind: RemovingNode, Node: "n3"}, Base: 70_000, Shards: shards,
			Steps: []Step{{Transfer, 1, "n2", 1 << 40}, {Remove, 1, "n3", 129}, {Kind: Forget, Node: "n3"}},
		},
		&Begin{Header: keyed("k-rebuild"), Goal: Goal{Rebuilding, "n3", 512, ""}, Base: 1},
		&Finish{Header: keyed("k-finish"), Change: 7},
		&Abort{Header: keyed("k-abort"), Change: 8, Reason: "the node burnt down", Shards: shards},
		&SetSettings{Header: keyed("k-set"), Patch: SettingsPatch{RetentionMS: &ttl, MaxOpenOrders: &open, MaxNodes: &nodes, SoldRetentionMS: &ttl}},
		&SetSettings{Header: keyed("k-none")},
		&RaiseLevel{Header: keyed("k-level"), Level: 1},
		&SetLimits{Header: keyed("k-limits"), Patch: everyLimit()},
		&CreateTicketKey{Header: keyed("k-ticket"), TicketKey: TicketKey{1, 31: 0xff}},
		&RotateTicketKey{Header: keyed("k-rotate"), TicketKey: TicketKey{2, 31: 0xfe}, Revoke: true},
		&SetPromotions{Header: keyed("k-promotions"), IfTag: "7-0123456789abcdef", Document: `{"promotions":[]}`},
		&UpdateZone{Header: keyed("k-zone"), Node: "n2", Incarnation: 300, Zone: "c"},
		&Begin{Header: keyed("k-switch"), Goal: Goal{Kind: Switching, Site: "west"}, Base: 1},
		&EndFormation{Header: keyed("k-formed")},
	}
}

// fataler is what *testing.T, *testing.F and *rapid.T have in common.
type fataler interface {
	Helper()
	Fatalf(format string, args ...any)
}

func encoded(t fataler, clock stock.Time, c Command) []byte {
	t.Helper()
	data, err := EncodeEntry(clock, c)
	if err != nil {
		t.Fatalf("encode %+v: %v", c, err)
	}
	return data
}

// golden compares values with a file that has one hexadecimal value per line.
func golden(t *testing.T, name string, values ...[]byte) [][]byte {
	t.Helper()
	path := filepath.Join("testdata", name)
	if *update {
		var out bytes.Buffer
		for _, v := range values {
			out.WriteString(hex.EncodeToString(v) + "\n")
		}
		if err := os.WriteFile(path, out.Bytes(), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	var kept [][]byte
	for line := range strings.Lines(string(text)) {
		b, err := hex.DecodeString(strings.TrimSpace(line))
		if err != nil {
			t.Fatal(err)
		}
		kept = append(kept, b)
	}
	if len(kept) != len(values) {
		t.Fatalf("%s has %d values, want %d", name, len(kept), len(values))
	}
	for i := range values {
		if !bytes.Equal(values[i], kept[i]) {
			t.Errorf("%s line %d: now %x", name, i+1, values[i])
		}
	}
	return kept
}

// The format of every release must stay readable and has its own golden file.
func TestGoldenEntries(t *testing.T) {
	var values [][]byte
	seen := map[uint8]bool{}
	for _, c := range everyCommand() {
		values = append(values, encoded(t, startMS, c))
		seen[kindOf(c)] = true
	}
	for i, data := range golden(t, "entries_v1.hex", values...) {
		clock, c, err := DecodeEntry(data)
		if err != nil || clock != startMS || !reflect.DeepEqual(c, everyCommand()[i]) {
			t.Errorf("line %d: decoded %+v at %d, %v", i+1, c, clock, err)
		}
	}
	for k := range 256 {
		if known := newCommand(uint8(k)) != nil; known != seen[uint8(k)] {
			t.Errorf("kind %d is known or in the golden file, not both", k)
		}
	}
}

func drawName(t *rapid.T, what string, most int) string {
	return rapid.StringN(0, -1, most).Draw(t, what)
}

func drawShards(t *rapid.T) []Placement {
	return rapid.SliceOfN(rapid.Custom(func(t *rapid.T) Placement {
		return Placement{ID: rapid.Uint32().Draw(t, "id"), Replicas: rapid.SliceOfN(rapid.Custom(func(t *rapid.T) Replica {
			return Replica{drawName(t, "node", MaxNodeIDBytes), rapid.Uint64().Draw(t, "number"), Role(rapid.Uint8().Draw(t, "role"))}
		}), 0, 5).Draw(t, "replicas")}
	}), 0, 5).Draw(t, "shards")
}

func drawStep(t *rapid.T) Step {
	return Step{
		StepKind(rapid.Uint8Range(1, 7).Draw(t, "kind")), rapid.Uint32().Draw(t, "shard"), drawName(t, "node", MaxNodeIDBytes),
		rapid.Uint64().Draw(t, "number"),
	}
}

// drawCommand draws a valid or invalid command.
func drawCommand(t *rapid.T) Command {
	c := newCommand(rapid.Uint8Range(1, uint8(len(commandKinds)-1)).Draw(t, "kind"))
	*c.Head() = Header{
		drawName(t, "caller", stock.MaxNameBytes), drawName(t, "key", stock.MaxKeyBytes), stock.Time(rapid.Int64().Draw(t, "deadline")),
	}
	at := Addresses{drawName(t, "peer", MaxAddressBytes), drawName(t, "http", MaxAddressBytes), drawName(t, "admin", MaxAddressBytes)}
	of := Binary{drawName(t, "version", maxVersionBytes), rapid.Uint16().Draw(t, "level")}
	node, born := drawName(t, "node", MaxNodeIDBytes), rapid.Uint64().Draw(t, "incarnation")
	switch c := c.(type) {
	case *Create:
		c.ClusterID = [16]byte{byte(born)}
		c.Node = node
		c.Incarnation = born
		c.Addresses = at
		c.Binary = of
		c.Shards, c.Settings = uint32(born), Settings{int64(born), -1, 1 << 40, int64(born % 2)}
		c.Partitions = rapid.SliceOfN(rapid.Uint32(), 0, 40).Draw(t, "partitions")
	case *AddNode:
		c.ClusterID = [16]byte{15: byte(born)}
		c.Node = node
		c.Incarnation = born
		c.Addresses = at
		c.Binary = of
	case *UpdateAddresses:
		c.Node = node
		c.Incarnation = born
		c.Addresses = at
	case *UpdateBinary:
		c.Node = node
		c.Incarnation = born
		c.Binary = of
	case *Begin:
		c.Kind = ChangeKind(born)
		c.Node = node
		c.Shard = uint32(born)
		c.Base = born
		c.Shards = drawShards(t)
		c.Steps = rapid.SliceOfN(rapid.Custom(drawStep), 0, 5).Draw(t, "steps")
	case *Finish:
		c.Change = ChangeID(born)
	case *Abort:
		c.Change = ChangeID(born)
		c.Reason = drawName(t, "reason", stock.MaxReasonBytes)
		c.Shards = drawShards(t)
	case *SetSettings:
		number := rapid.Ptr(rapid.Int64(), true)
		c.Patch = SettingsPatch{number.Draw(t, "retention"), number.Draw(t, "open"), number.Draw(t, "nodes"), number.Draw(t, "sold")}
	case *RaiseLevel:
		c.Level = of.Level
	case *SetLimits:
		c.Patch = LimitsPatch{Burst: rapid.Ptr(rapid.Int64(), true).Draw(t, "burst"), DivertURL: &at.HTTP}
	case *CreateTicketKey:
		c.TicketKey = TicketKey{byte(born)}
	case *SetPromotions:
		c.IfTag, c.Document = Promotions{Version: rapid.Uint64().Draw(t, "version")}.Tag(), node
	case *RotateTicketKey:
		c.TicketKey, c.Revoke = TicketKey{byte(born)}, rapid.Bool().Draw(t, "revoke")
	}
	return c
}

func TestEntriesRoundTrip(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		want := drawCommand(rt)
		clock := stock.Time(rapid.Int64().Draw(rt, "clock"))
		data, err := EncodeEntry(clock, want)
		if err != nil {
			rt.Fatal(err)
		}
		in := bytes.Clone(data)
		at, got, err := DecodeEntry(in)
		if err != nil {
			rt.Fatal(err)
		}
		clear(in) // nothing of the result may alias the input
		if again, err := EncodeEntry(at, got); err != nil || !bytes.Equal(again, data) {
			rt.Fatalf("got %+v\nwant %+v, %v", got, want, err)
		}
	})
}

func TestDecodeRejectsMalformedEntries(t *testing.T) {
	good := encoded(t, startMS, everyCommand()[7])
	payload := good[frameHeadBytes:]
	for _, tc := range []struct {
		name string
		data []byte
		want error
	}{
		{"nothing", nil, ErrMalformed},
		{"another version", append([]byte{2}, good[1:]...), ErrUnknownCommand},
		{"a head alone", good[:8], ErrMalformed},
		{"cut short", good[:len(good)-1], ErrMalformed},
		{"a byte more", append(bytes.Clone(good), 0), ErrMalformed},
		{"a flipped bit", append(bytes.Clone(good[:len(good)-1]), good[len(good)-1]^1), ErrMalformed},
		{"an unknown kind", frame(append([]byte("\x92\x92\x63\x00"), payload[12:]...)), ErrUnknownCommand},
		{"a map", frame([]byte("\x81\x01\x02")), ErrMalformed},
		{"three elements", frame([]byte("\x93\x92\x08\x00\xc0\xc0")), ErrMalformed},
		{"a command that is nil", frame([]byte("\x92\x92\x08\x00\xc0")), ErrMalformed},
		{"a short array", frame([]byte("\x92\x92\x08\x00\x91\xa1k")), ErrMalformed},
		{"two values", frame(append(bytes.Clone(payload), 0xc0)), ErrMalformed},
		{"a long form", frame(bytes.Replace(payload, []byte("\x92\x07"), []byte("\x92\xcc\x07"), 1)), ErrMalformed},
		{"a huge array", frame([]byte("\x92\x92\x05\x00\xdd\x7f\xff\xff\xff")), ErrMalformed},
		{"an array longer than the input", frame([]byte("\x92\x92\x05\x00\xdc\xff\xff")), ErrMalformed},
		{"deep nesting", frame(bytes.Repeat([]byte{0x91}, 5000)), ErrMalformed},
		{"larger than an entry", make([]byte, MaxEntryBytes+1), ErrMalformed},
	} {
		if _, _, err := DecodeEntry(tc.data); !errors.Is(err, tc.want) {
			t.Errorf("%s: %v, want %v", tc.name, err, tc.want)
		}
	}
}

func TestEncodeRejectsOversizedFields(t *testing.T) {
	long := strings.Repeat("x", 300)
	for _, c := range []Command{
		&Finish{Header: Header{Key: long}},
		&AddNode{Node: long},
		&SetLimits{Patch: LimitsPatch{ReportURL: new(strings.Repeat(long, 10))}},
		&UpdateAddresses{Addresses: Addresses{Admin: long}},
		&UpdateBinary{Binary: Binary{Version: long}},
		&Begin{Steps: []Step{{Kind: 99}}},
		&Begin{Shards: []Placement{{Replicas: make([]Replica, MaxNodesLimit+1)}}},
		&Begin{Shards: make([]Placement, MaxShards+2)},
		&Abort{Shards: []Placement{{Replicas: []Replica{{Node: long}}}}},
		&Abort{Reason: long},
		&Create{Partitions: make([]uint32, stock.Partitions+1)},
	} {
		if _, err := EncodeEntry(0, c); !errors.Is(err, ErrMalformed) {
			t.Errorf("%T: %v", c, err)
		}
	}
	steps := make([]Step, maxSteps)
	for i := range steps {
		steps[i] = Step{Kind: Forget, Node: long[:MaxNodeIDBytes]}
	}
	if _, err := EncodeEntry(0, &Begin{Steps: steps}); !errors.Is(err, ErrTooLarge) {
		t.Errorf("an entry beyond the bound: %v", err)
	}
}

// Arbitrary bytes cause no panic and no excessive allocation. Accepted input is canonical.
func FuzzDecodeEntry(f *testing.F) {
	for _, c := range everyCommand() {
		data := encoded(f, startMS, c)
		f.Add(data)
		f.Add(data[frameHeadBytes:])
	}
	f.Fuzz(func(t *testing.T, in []byte) {
		for _, data := range [][]byte{in, frame(in)} {
			var before, after runtime.MemStats
			runtime.ReadMemStats(&before)
			clock, c, err := DecodeEntry(data)
			runtime.ReadMemStats(&after)
			if spent, limit := after.TotalAlloc-before.TotalAlloc, uint64(1<<20+200*len(data)); spent > limit {
				t.Fatalf("%d bytes allocated for %d", spent, len(data))
			}
			switch {
			case err == nil:
				if again := encoded(t, clock, c); !bytes.Equal(again, data) {
					t.Fatalf("%x encodes to %x", data, again)
				}
			case !errors.Is(err, ErrMalformed) && !errors.Is(err, ErrUnknownCommand):
				t.Fatalf("an error of neither kind: %v", err)
			}
		}
	})
}

// reframed corrects the length and the checksum of a frame.
func reframed(b []byte) []byte {
	if len(b) < frameHeadBytes {
		return b
	}
	b = bytes.Clone(b)
	binary.BigEndian.PutUint32(b[1:], uint32(len(b)-frameHeadBytes))
	binary.BigEndian.PutUint32(b[5:], crc32.Checksum(b[frameHeadBytes:], castagnoli))
	return b
}

func TestMessageRoundTripsAndDetectsDamage(t *testing.T) {
	type letter struct {
		Version uint64
		Table   *Table
	}
	s := New()
	create := &Create{
		Header: Header{Key: "k", Deadline: startMS + 1}, ClusterID: [16]byte{7}, Epoch: 1, Level: 1, Node: "n1", Incarnation: 1,
		Addresses: Addresses{Peer: "n1:1"}, Binary: Binary{Level: 1}, Shards: 1, Partitions: bytesOfOne(), Settings: DefaultSettings(),
	}
	if _, out, err := s.Apply(encodedFor(t, create)); err != nil || out.Code != OK {
		t.Fatal(out, err)
	}
	for name, sent := range map[string]letter{"table": {Version: 1, Table: s.Table()}, "nothing": {}} {
		data, err := EncodeMessage(&sent)
		if err != nil {
			t.Fatal(name, err)
		}
		var got letter
		if err := DecodeMessage(data, &got); err != nil || !reflect.DeepEqual(got, sent) {
			t.Errorf("%s: read %+v, %v", name, got, err)
		}
		for at := range data {
			bad := bytes.Clone(data)
			bad[at] ^= 0x10
			if err := DecodeMessage(bad, new(letter)); !errors.Is(err, ErrMalformed) && !errors.Is(err, ErrUnknownCommand) {
				t.Fatalf("%s with byte %d changed: %v", name, at, err)
			}
		}
		if err := DecodeMessage(data[:len(data)-1], new(letter)); err == nil {
			t.Errorf("%s cut short was read", name)
		}
	}
}

func bytesOfOne() []uint32 {
	table := make([]uint32, 1024)
	for i := range table {
		table[i] = 1
	}
	return table
}

func encodedFor(t *testing.T, c Command) []byte {
	t.Helper()
	data, err := EncodeEntry(startMS, c)
	if err != nil {
		t.Fatal(err)
	}
	return data
}

// fullState returns a state with ended and running changes, a retired node and stored outcomes.
func fullState(t *testing.T) *State {
	w := newSteadyCluster(t, 2, 4)
	w.change(Goal{Kind: RemovingNode, Node: "n2"})
	w.send(joining("n5"))
	w.syncView()
	p, out := NewPlan(w.state.Table(), w.view, Goal{Kind: AddingNode, Node: "n5"})
	if out.Code != OK {
		t.Fatal(out.Err())
	}
	w.send(p)
	w.send(joining("n2"))
	return w.state
}

// The format of every release must stay readable and has its own golden file.
func TestGoldenSnapshot(t *testing.T) {
	s := fullState(t)
	kept := golden(t, "snapshot_v1.hex", s.Snapshot())
	r, err := Restore(bytes.NewReader(kept[0]))
	if err != nil || string(r.Snapshot()) != string(s.Snapshot()) || !bytes.Equal(r.Snapshot(), kept[0]) || r.Table().ActiveChange() == nil {
		t.Fatalf("restored %+v, %v", r, err)
	}
}

func TestRestoreRejectsDamagedSnapshot(t *testing.T) {
	good := fullState(t).Snapshot()
	for at := range good {
		flipped := bytes.Clone(good)
		flipped[at] ^= 1 << (at % 8)
		if _, err := Restore(bytes.NewReader(flipped)); !errors.Is(err, ErrMalformed) && !errors.Is(err, ErrUnknownCommand) {
			t.Fatalf("byte %d flipped: %v", at, err)
		}
		if _, err := Restore(bytes.NewReader(good[:at])); !errors.Is(err, ErrMalformed) {
			t.Fatalf("cut at %d: %v", at, err)
		}
	}
	if _, err := Restore(io.MultiReader(bytes.NewReader(good), bytes.NewReader([]byte{0}))); !errors.Is(err, ErrMalformed) {
		t.Errorf("a byte more: %v", err)
	}
	if _, err := Restore(iotest.ErrReader(io.ErrUnexpectedEOF)); !errors.Is(err, io.ErrUnexpectedEOF) {
		t.Errorf("a reader that fails: %v", err)
	}
	if _, err := Restore(bytes.NewReader(make([]byte, MaxSnapshotBytes+1))); !errors.Is(err, ErrMalformed) {
		t.Errorf("too long: %v", err)
	}
}

// Arbitrary payloads cause no panic. Accepted input is canonical.
func FuzzRestore(f *testing.F) {
	s := New()
	f.Add(s.Snapshot())
	_, _, _ = s.Apply(encoded(f, startMS, everyCommand()[0]))
	f.Add(s.Snapshot())
	_, _, _ = s.Apply(encoded(f, startMS, everyCommand()[1]))
	f.Add(s.Snapshot())
	f.Fuzz(func(t *testing.T, in []byte) {
		data := reframed(in)
		s, err := Restore(bytes.NewReader(data))
		if err == nil && !bytes.Equal(s.Snapshot(), data) {
			t.Fatalf("%x is written as %x", data, s.Snapshot())
		}
	})
}

func TestTheLargestClusterFits(t *testing.T) {
	longtest.SkipOutsideGate(t, "encodes the largest state")
	t.Parallel()
	w := newSteadyCluster(t, MaxShards, 6)
	w.send(joining("n7"))
	w.syncView()
	p, out := NewPlan(w.state.Table(), w.view, Goal{Kind: AddingNode, Node: "n7"})
	if out.Code != OK {
		t.Fatal(out.Err())
	}
	p.Header = keyed("large")
	data, err := EncodeEntry(startMS, p)
	if err != nil || len(p.Steps) > maxSteps {
		t.Fatalf("%d steps, %v", len(p.Steps), err)
	}
	if _, out, err := w.state.Apply(data); err != nil || out.Code != OK {
		t.Fatalf("%+v, %v", out, err)
	}
	snapshot := w.state.Snapshot()
	if r, err := Restore(bytes.NewReader(snapshot)); err != nil || string(r.Snapshot()) != string(w.state.Snapshot()) {
		t.Fatalf("restore: %v", err)
	}
	t.Logf("%d steps, entry %d bytes, snapshot %d bytes", len(p.Steps), len(data), len(snapshot))
}

func BenchmarkNewPlan(b *testing.B) {
	for _, n := range []struct{ nodes, shards int }{{3, 4}, {7, 64}} {
		b.Run(fmt.Sprintf("nodes=%d/shards=%d", n.nodes, n.shards), func(b *testing.B) {
			w := newSteadyCluster(&testing.T{}, n.shards, n.nodes)
			for b.Loop() {
				if _, out := NewPlan(w.state.Table(), w.view, Goal{Kind: RemovingNode, Node: "n2"}); out.Code != OK {
					b.Fatal(out.Err())
				}
			}
		})
	}
}
