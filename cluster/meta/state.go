package meta

import (
	"fmt"
	"io"
	"slices"

	"github.com/cespare/xxhash/v2"

	"holdfast/stock"
)

// maxRemembered limits the stored outcomes. At the limit, commands are refused as Overloaded.
// Dropping an outcome early could execute its command twice.
const maxRemembered = 4096

// State is the state machine of the meta group. It is not safe for concurrent use.
type State struct {
	now    stock.Time
	table  *Table // replaced, never modified
	memory []remembered
}

// remembered is the outcome of a command, kept so that a late duplicate has no effect (R5).
type remembered struct {
	Caller, Key string
	// Body is a hash of the command without its header.
	Body    uint64
	Until   stock.Time
	Outcome Outcome
}

// New returns the state before the first log entry.
func New() *State { return &State{table: &Table{NextReplica: 1, NextChange: 1}} }

// Now returns the log time.
func (s *State) Now() stock.Time { return s.now }

// Table returns the current table. It is immutable, so other goroutines may read it.
func (s *State) Table() *Table { return s.table }

// Apply applies a log entry. After an error the state is unchanged, and the replica must stop
// instead of skipping the entry (R1).
func (s *State) Apply(entry []byte) (Command, Outcome, error) {
	clock, cmd, err := DecodeEntry(entry)
	switch c := cmd.(type) {
	case *Create:
		err = checkLevel(c.Level)
	case *RaiseLevel:
		err = checkLevel(c.Level)
	}
	if err != nil {
		return nil, Outcome{}, err
	}
	s.now = max(s.now, clock)
	s.memory = slices.DeleteFunc(s.memory, func(r remembered) bool { return r.Until <= s.now })
	return cmd, s.executeOnce(cmd), nil
}

func checkLevel(level uint16) error {
	if level > stock.Level {
		return fmt.Errorf("%w: level %d, this build supports %d", ErrUnknownLevel, level, stock.Level)
	}
	return nil
}

func (s *State) recall(h *Header) *remembered {
	return find(s.memory, func(r *remembered) bool { return r.Key == h.Key && r.Caller == h.Caller })
}

// executeOnce executes a command unless its key already has an outcome.
func (s *State) executeOnce(c Command) Outcome {
	h := c.Head()
	body := bodyHash(c)
	latest := s.now.Add(MaxDeadlineMS)
	switch r := s.recall(h); {
	case r != nil && r.Body != body:
		return Outcome{Code: KeyReused}
	case r != nil:
		if h.Deadline <= latest {
			r.Until = max(r.Until, h.Deadline)
		}
		out := r.Outcome
		out.Replayed = true
		return out
	case h.Deadline <= s.now:
		return Outcome{Code: DeadlineExceeded}
	case h.Deadline > latest:
		return invalid("deadline", "must be at most an hour ahead; check the nodes' clocks")
	case stock.CheckKey(h.Key) != "":
		return invalid("key", stock.CheckKey(h.Key))
	case len(s.memory) >= maxRemembered:
		return refuse(Overloaded, Detail{Limit: maxRemembered})
	}
	out := s.execute(c)
	s.memory = append(s.memory, remembered{h.Caller, h.Key, body, h.Deadline, out})
	return out
}

func (s *State) execute(c Command) Outcome {
	if _, creates := c.(*Create); !creates && !s.table.Created() {
		return Outcome{Code: NotCreated}
	}
	next := s.table.clone()
	out := c.apply(next, s.now)
	if out.Code == OK && !out.Replayed {
		next.Version++
		s.table = next
	}
	return out
}

func bodyHash(c Command) uint64 {
	header := *c.Head()
	*c.Head() = Header{}
	body := marshal(c)
	*c.Head() = header
	return xxhash.Sum64(append(body, kindOf(c)))
}

// snapshot is the encoded form of a State.
type snapshot struct {
	Now    stock.Time
	Table  Table
	Memory []remembered
}

// Snapshot returns the state in canonical form: equal states have equal bytes.
func (s *State) Snapshot() []byte {
	image := snapshot{Now: s.now, Table: *s.table}
	if len(s.memory) > 0 { // Empty and nil slices have different encodings.
		image.Memory = s.memory
	}
	return frame(marshal(&image))
}

// Restore reads a snapshot to the end of r.
func Restore(r io.Reader) (*State, error) {
	data, err := io.ReadAll(io.LimitReader(r, MaxSnapshotBytes+1))
	if err != nil {
		return nil, fmt.Errorf("meta: read snapshot: %w", err)
	}
	var image snapshot
	if err := DecodeMessage(data, &image); err != nil {
		return nil, err
	}
	if image.Memory != nil && len(image.Memory) == 0 {
		return nil, fmt.Errorf("%w: the snapshot's list of remembered outcomes is empty instead of nil", ErrMalformed)
	}
	if err := checkLevel(image.Table.Level); err != nil {
		return nil, err
	}
	return &State{now: image.Now, table: &image.Table, memory: image.Memory}, nil
}
