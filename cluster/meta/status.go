package meta

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"
)

// The JSON of the types in this file is part of the HTTP API. Lists are empty, never null.

// Overview is the cluster as one node sees it.
type Overview struct {
	ClusterID string `json:"cluster_id"`
	// Node is the responding node.
	Node        string           `json:"node"`
	Epoch       uint16           `json:"epoch"`
	Level       uint16           `json:"level"`
	PrimarySite string           `json:"primary_site"`
	Meta        GroupStatus      `json:"meta"`
	Nodes       List[NodeStatus] `json:"nodes"`
	// Changes holds the running change. Ended holds the recent changes, oldest first.
	Changes  List[ChangeStatus] `json:"changes"`
	Ended    List[ChangeStatus] `json:"ended"`
	Settings Settings           `json:"settings"`
}

// NodesIn returns the IDs of the nodes that are in one of the states.
func (o Overview) NodesIn(states ...string) (ids []string) {
	for _, n := range o.Nodes {
		if slices.Contains(states, n.State) {
			ids = append(ids, n.ID)
		}
	}
	return ids
}

// GroupStatus describes the meta group.
type GroupStatus struct {
	Leader string       `json:"leader"`
	Term   uint64       `json:"term"`
	Voters List[string] `json:"voters"`
}

// The values of NodeStatus.State. A leaving node may also be unreachable.
const (
	StatusAlive       = "alive"
	StatusUnreachable = "unreachable"
	StatusLeaving     = "leaving"
)

// NodeStatus describes a node.
type NodeStatus struct {
	ID        string `json:"id"`
	Peer      string `json:"peer"`
	HTTP      string `json:"http"`
	Admin     string `json:"admin"`
	Site      string `json:"site"`
	Zone      string `json:"zone"`
	State     string `json:"state"`
	ShardsLed int    `json:"shards_led"`
	Version   string `json:"version"`
	// ClockOffsetMS is relative to the responding node, and nil without a recent measurement.
	ClockOffsetMS    *int64 `json:"clock_offset_ms,omitempty"`
	MemoryUsedBytes  int64  `json:"memory_used_bytes,omitempty"`
	MemoryLimitBytes int64  `json:"memory_limit_bytes,omitempty"`
	// Duplicate is the reason why a second process with this ID was recently rejected.
	Duplicate string `json:"duplicate,omitempty"`
}

// ShardList holds the data shards, sorted by ID.
type ShardList struct {
	Shards List[ShardStatus] `json:"shards"`
}

// ShardStatus describes a data shard.
type ShardStatus struct {
	ID          uint32              `json:"id"`
	Leader      string              `json:"leader"`
	Term        uint64              `json:"term"`
	CommitIndex uint64              `json:"commit_index"`
	Replicas    List[ReplicaStatus] `json:"replicas"`
	Flush       List[FlushStatus]   `json:"flush"`
}

// ReplicaStatus describes a replica.
type ReplicaStatus struct {
	Node         string `json:"node"`
	Role         Role   `json:"role"`
	AppliedIndex uint64 `json:"applied_index"`
	// Trailing is the number of committed entries that the actors have not applied.
	Trailing uint64 `json:"trailing"`
	// LagMS is the leader's log time minus the replica's reported log time, or 0 if Trailing is 0.
	LagMS int64 `json:"lag_ms"`
	// Replicas with the same HashIndex must have the same StateHash, or one has diverged (R24).
	HashIndex uint64 `json:"hash_index"`
	StateHash string `json:"state_hash"`
	// Down is the reason why the replica does not serve.
	Down string `json:"down,omitempty"`
	// Diverged is set if that reason is a wrong state, which only a rebuild repairs.
	Diverged bool `json:"diverged,omitempty"`
}

// FlushStatus describes how far a node has written a shard to its sink.
type FlushStatus struct {
	Node      string `json:"node"`
	Sink      string `json:"sink"`
	Index     uint64 `json:"index"`
	LagOrders int64  `json:"lag_orders"`
	LagMS     int64  `json:"lag_ms"`
	// Seeding is set while the sink is copied from another node.
	Seeding bool `json:"seeding,omitempty"`
	// Postponed is set while the flush yields to a sale that saturates the node's processors.
	Postponed bool `json:"postponed,omitempty"`
}

// ChangeStatus describes a Change and its observed progress.
type ChangeStatus struct {
	ID         string      `json:"id"`
	Kind       ChangeKind  `json:"kind"`
	Node       string      `json:"node,omitempty"`
	Shard      uint32      `json:"shard,omitempty"`
	State      ChangeState `json:"state"`
	Reason     string      `json:"reason,omitempty"`
	StartedAt  Timestamp   `json:"started_at"`
	EndedAt    Timestamp   `json:"ended_at,omitzero"`
	StepsDone  int         `json:"steps_done"`
	StepsTotal int         `json:"steps_total"`
	// Steps is set only while the change runs.
	Steps []StepStatus `json:"steps,omitempty"`
}

// Subject returns the node or the replica that the change concerns, or "".
func (c ChangeStatus) Subject() string {
	if c.Shard != 0 {
		return fmt.Sprintf("shard %d on %s", c.Shard, c.Node)
	}
	return c.Node
}

// Summary describes the change in one line.
func (c ChangeStatus) Summary() string {
	title := strings.TrimSpace(fmt.Sprintf("%s %s %s", c.ID, c.Kind, c.Subject()))
	return strings.TrimSuffix(fmt.Sprintf("%s: %s, %d of %d steps, %s", title, c.State, c.StepsDone, c.StepsTotal, c.Reason), ", ")
}

// StepState is the progress of a step.
type StepState uint8

// The states of a step. A failed step is retried.
const (
	StepPending StepState = iota + 1
	StepDone
	StepFailed
)

// StepStatus describes a step of a running change.
type StepStatus struct {
	Step   string    `json:"step"`
	State  StepState `json:"state"`
	Reason string    `json:"reason,omitempty"`
}

// NewNode is the request to add a node.
type NewNode struct {
	ID   string `json:"id"`
	Peer string `json:"peer"`
}

// SwitchRequest is the request to make a site the primary site.
type SwitchRequest struct {
	Site             string `json:"site"`
	AllowFewerVoters bool   `json:"allow_fewer_voters,omitempty"`
}

// PlanResult is the response to a requested change.
type PlanResult struct {
	Plan List[string] `json:"plan"`
	// Change is empty after a dry run, or if there is nothing to do.
	Change string `json:"change,omitempty"`
}

// Leadership is the result of a leadership transfer.
type Leadership struct {
	Shard  uint32 `json:"shard"`
	Leader string `json:"leader"`
	Term   uint64 `json:"term"`
}

// SnapshotResult describes a snapshot that was taken on request.
type SnapshotResult struct {
	Index uint64 `json:"index"`
	Bytes int64  `json:"bytes"`
}

// List is a slice whose JSON is never null.
type List[T any] []T

// MarshalJSON implements json.Marshaler.
func (l List[T]) MarshalJSON() ([]byte, error) { return json.Marshal(append([]T{}, l...)) }

// Timestamp is a time whose JSON is in UTC with exactly three decimals.
type Timestamp struct{ time.Time }

// MarshalJSON implements json.Marshaler.
func (t Timestamp) MarshalJSON() ([]byte, error) {
	return []byte(t.UTC().Format(`"2006-01-02T15:04:05.000Z"`)), nil
}

// enum holds the JSON names of an enumeration. The enumerations must not implement MarshalText:
// msgpack would use it, and the log stores numbers.
type enum[T ~uint8] map[T]string

var (
	roles       = enum[Role]{Voter: "voter", Learner: "learner"}
	changeKinds = enum[ChangeKind]{
		AddingNode: "add", RemovingNode: "remove", Balancing: "balance", Rebuilding: "rebuild", Switching: "switch",
	}
	changeStates = enum[ChangeState]{Running: "running", Completed: "completed", Aborted: "aborted"}
	stepStates   = enum[StepState]{StepPending: "pending", StepDone: "done", StepFailed: "failed"}
)

// parse decodes an unknown name as 0, so that a client can read the responses of a later build.
func (e enum[T]) parse(data []byte, to *T) error {
	var text string
	err := json.Unmarshal(data, &text)
	*to = 0
	for value, name := range e {
		if name == text {
			*to = value
		}
	}
	return err
}

// String returns the name in the API.
func (r Role) String() string        { return roles[r] }
func (k ChangeKind) String() string  { return changeKinds[k] }
func (s ChangeState) String() string { return changeStates[s] }
func (s StepState) String() string   { return stepStates[s] }

// MarshalJSON implements json.Marshaler.
func (r Role) MarshalJSON() ([]byte, error)        { return json.Marshal(r.String()) }
func (k ChangeKind) MarshalJSON() ([]byte, error)  { return json.Marshal(k.String()) }
func (s ChangeState) MarshalJSON() ([]byte, error) { return json.Marshal(s.String()) }
func (s StepState) MarshalJSON() ([]byte, error)   { return json.Marshal(s.String()) }

// UnmarshalJSON implements json.Unmarshaler.
func (r *Role) UnmarshalJSON(data []byte) error        { return roles.parse(data, r) }
func (k *ChangeKind) UnmarshalJSON(data []byte) error  { return changeKinds.parse(data, k) }
func (s *ChangeState) UnmarshalJSON(data []byte) error { return changeStates.parse(data, s) }
func (s *StepState) UnmarshalJSON(data []byte) error   { return stepStates.parse(data, s) }
