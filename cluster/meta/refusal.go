package meta

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"holdfast/stock"
)

// Code is the result of a command or an operation. Snapshots store the number, and the API shows
// the name.
type Code uint8

// The codes. Their messages in the table below explain them.
const (
	OK Code = iota + 1
	NotCreated
	AlreadyCreated
	OtherCluster
	NodeExists
	NodeRemoved
	UnknownNode
	NodeLeaving
	DuplicateAddress
	TooManyNodes
	UnknownShard
	LastVoter
	QuorumLoss
	Unreachable
	ShardUnreachable
	ChangeInProgress
	UnknownChange
	ChangeEnded
	StalePlan
	LevelTooLow
	InvalidValue
	KeyReused
	Overloaded
	DeadlineExceeded
	NotVoter
	NoLeader
	Draining
	OutcomeUnknown
	PreconditionFailed
	SiteUnreachable
	StandbyBehind
	FewerVoters
	Internal
)

const (
	seeStatus = "check 'holdfast cluster status'"
	tryAgain  = "try again"
)

// codes holds the name, the message and the hint of each code. Braces refer to a Detail.
var codes = [...]struct{ name, text, hint string }{
	OK: {name: "ok"},
	NotCreated: {"not_created", "the cluster has not been created yet",
		"start all nodes with the same --join list and empty data directories"},
	AlreadyCreated: {"already_created", "the cluster already exists",
		"join the node to the cluster, or start it with an empty data directory"},
	OtherCluster: {"other_cluster", "the data directory belongs to another cluster",
		"join with an empty data directory, or start the node with the other cluster's nodes"},
	NodeExists: {"node_exists", "node {node} is registered with another data directory",
		"if --data-dir is wrong, correct it; if two nodes have this id, give one of them another --node-id; " +
			"if the disk of node {node} was lost, run 'holdfast cluster remove {node}' on another node, " +
			"then start this one with an empty --data-dir and a new --node-id"},
	NodeRemoved: {"node_removed", "node {node} was removed", "start it with an empty --data-dir and a new --node-id"},
	UnknownNode: {"unknown_node", "there is no node {node}", "list the nodes with 'holdfast cluster nodes'"},
	NodeLeaving: {"node_leaving", "node {node} is leaving", "wait until it has left, or abort the change"},
	DuplicateAddress: {"duplicate_address", "node {node} already uses this peer address",
		"choose another address (--advertise-peer), or remove node {node}"},
	TooManyNodes: {"too_many_nodes", "max_nodes is too low: the cluster has {limit} nodes",
		"remove a node, or raise the limit with 'holdfast cluster set --max-nodes'"},
	UnknownShard: {"unknown_shard", "node {node} has no replica of {shard}",
		"list the shards with 'holdfast cluster shards'"},
	LastVoter: {"last_voter", "the change would remove the last voter of {shard}",
		"add a node and wait for its change to end, or switch to a standby site, then try again"},
	QuorumLoss: {"quorum_loss", "{shard} would not have a reachable majority of voters",
		"bring a node back or add one, then try again"},
	Unreachable: {"node_unreachable", "node {node} is unreachable", "start the node, or remove it first"},
	ShardUnreachable: {"shard_unreachable", "no replica of {shard} is reachable",
		"bring a node with a replica back, then try again"},
	ChangeInProgress: {"change_in_progress", "change {change} is in progress", "wait until it has ended, or abort it"},
	UnknownChange:    {"unknown_change", "there is no change {change}", seeStatus},
	ChangeEnded:      {"change_ended", "change {change} has ended", seeStatus},
	StalePlan:        {"stale_plan", "the cluster changed after the plan was made", tryAgain},
	LevelTooLow:      {"level_too_low", "node {node} supports feature levels up to {limit}", "upgrade the node first"},
	InvalidValue:     {"invalid_value", "{field} {reason}", "correct the value"},
	KeyReused:        {"idempotency_key_reused", "the key belongs to another command", "use a new key"},
	Overloaded:       {"overloaded", "the limit of {limit} commands is reached", tryAgain},
	DeadlineExceeded: {"deadline_exceeded", "the deadline has passed", "try again with a longer timeout, and compare the clocks in 'holdfast cluster nodes'"},
	NotVoter:         {"not_voter", "node {node} is not a voter of {shard}", "choose a voter from 'holdfast cluster shards'"},
	NoLeader:         {"no_leader", "the group has no reachable leader", seeStatus},
	Draining:         {"draining", "the node is shutting down", "use another node"},
	OutcomeUnknown:   {"outcome_unknown", "the operation may or may not have taken effect", seeStatus},
	Internal:         {"internal", "internal error", "check the node's log"},
	PreconditionFailed: {"precondition_failed", "the promotions have version {version}, and the change is based on another set",
		"read them, and decide again"},
	SiteUnreachable: {"unreachable", "node {node} of the new primary site is unreachable", "start the node, or remove it first"},
	StandbyBehind: {"standby_behind", "the replica of {shard} on node {node} {reason}",
		"try again when 'holdfast cluster shards' shows that it has caught up"},
	FewerVoters: {"fewer_voters", "the voters of {shard} would drop to {limit}, so it would survive fewer failures",
		"add nodes to the site, or accept that with --allow-fewer-voters"},
}

// Conflicts returns the codes that name a conflicting state of the cluster (HTTP status 409).
func Conflicts() []Code {
	return []Code{
		NotCreated, AlreadyCreated, OtherCluster, NodeExists, NodeRemoved, NodeLeaving, DuplicateAddress, TooManyNodes,
		LastVoter, QuorumLoss, Unreachable, ShardUnreachable, ChangeInProgress, ChangeEnded, StalePlan, LevelTooLow, NotVoter,
		SiteUnreachable, StandbyBehind, FewerVoters,
	}
}

// known maps the codes of later builds to Internal.
func (c Code) known() Code {
	if c < OK || c > Internal {
		return Internal
	}
	return c
}

// String returns the code's name in the API.
func (c Code) String() string { return codes[c.known()].name }

// Outcome is the result of a command or a plan, in the form that the state machine stores.
type Outcome struct {
	Code Code
	// Replayed is set if the command was a duplicate or had nothing to change.
	Replayed bool
	// Change is the change that the command began or ended.
	Change ChangeID
	Detail Detail
}

// Detail holds the values that the message of a code refers to.
type Detail struct {
	Node          string
	Shard         uint32
	Change        ChangeID
	Limit         int64
	Field, Reason string
	Version       uint64 // of the promotions
}

var accepted = Outcome{Code: OK}

func refuse(c Code, d Detail) Outcome { return Outcome{Code: c, Detail: d} }

func invalid(field, reason string) Outcome {
	return refuse(InvalidValue, Detail{Field: field, Reason: reason})
}

func outOfRange(field string, limit int64) Outcome {
	return invalid(field, fmt.Sprintf("must be 1 to %d", limit))
}

// Err returns nil for OK and a *Refusal for every other code.
func (o Outcome) Err() error {
	if o.Code == OK {
		return nil
	}
	return NewRefusal(o.Code, o.Detail)
}

// Refusal is the error of a cluster operation, in the form that the API reports.
type Refusal struct {
	Code Code
	Detail
	// Text describes the problem, and Hint describes the remedy.
	Text, Hint string
	// Retryable is set if the same request may succeed later.
	Retryable bool
	// Bound names the limit behind an Overloaded refusal.
	Bound string
}

// NewRefusal returns a refusal with the standard message of its code.
func NewRefusal(c Code, d Detail) *Refusal {
	shard := fmt.Sprint("shard ", d.Shard)
	if d.Shard == 0 {
		shard = "the meta group"
	}
	fill := strings.NewReplacer("{node}", d.Node, "{shard}", shard, "{change}", d.Change.String(),
		"{limit}", fmt.Sprint(d.Limit), "{field}", d.Field, "{reason}", d.Reason, "{version}", fmt.Sprint(d.Version)).Replace
	c = c.known()
	r := &Refusal{Code: c, Detail: d, Text: fill(codes[c].text), Hint: fill(codes[c].hint)}
	switch c {
	case QuorumLoss, Unreachable, ShardUnreachable, ChangeInProgress, StalePlan, SiteUnreachable, StandbyBehind,
		Overloaded, DeadlineExceeded, NoLeader, OutcomeUnknown:
		r.Retryable = true
	}
	return r
}

// Refusef returns a refusal with its own message that is not retryable.
func Refusef(c Code, format string, args ...any) *Refusal {
	return &Refusal{Code: c, Text: fmt.Sprintf(format, args...), Hint: codes[c].hint}
}

// Error returns the message and the hint.
func (r *Refusal) Error() string { return r.Text + ": " + r.Hint }

// Unwrap returns stock.ErrUnknown or stock.ErrNotExecuted.
func (r *Refusal) Unwrap() error {
	if r.Code == OutcomeUnknown || r.Code == Internal {
		return stock.ErrUnknown
	}
	return stock.ErrNotExecuted
}

// RefusalOf classifies the error of an operation. The code of a nil error is OK.
func RefusalOf(err error) *Refusal {
	if r, ok := errors.AsType[*Refusal](err); ok {
		return r
	}
	code := NoLeader
	switch {
	case err == nil:
		code = OK
	case !errors.Is(err, stock.ErrNotExecuted):
		code = OutcomeUnknown
	case errors.Is(err, context.DeadlineExceeded):
		code = DeadlineExceeded
	}
	return NewRefusal(code, Detail{})
}
