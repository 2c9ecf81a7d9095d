// Package meta holds the membership types of a cluster and the pure functions over them. It has no
// clock, I/O, goroutine or Raft, so the reconciler, the API and the CLI all share it.
//
// The meta group is Raft group 0 and has a replica on every node. Its state machine, State, keeps
// the Table: the nodes, settings, limits and promotions, and the desired placement of each replica.
//
// A membership change takes two log entries. NewPlan computes a new placement, and Begin writes it
// into the table. Remaining compares the table with the observed Raft configurations and returns
// the missing steps. Package membership runs the steps and proposes Finish when none is left.
// Start reading at [Table] and [State.Apply], and then at [NewPlan] and [Remaining].
//
// Invariants:
//   - The same entries produce the same state, byte for byte, on every replica (R1).
//   - A command takes effect once per key. Its outcome is kept until its deadline (R5).
//   - Replica numbers are never reused, and partitions never move between shards (R22).
//   - No step leaves a group without a reachable majority of voters.
package meta

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	"holdfast/stock"
)

// Limits of a table. Every node stores and snapshots the whole table, so each part is bounded.
const (
	MaxNodeIDBytes  = 64
	MaxAddressBytes = 255
	// MaxNodesLimit is the highest value of Settings.MaxNodes. Each node has a replica of the meta
	// group and exchanges reports with every other node.
	MaxNodesLimit = 64

	maxVersionBytes = 64
	// maxRetired is the number of removed ids that are kept, so that their old disks cannot return.
	maxRetired = 1024
)

// Table is the desired state of a cluster. A table that State has returned is immutable.
type Table struct {
	// ID is random, and zero until the cluster is created.
	ID    [16]byte
	Epoch uint16
	// Level is the feature level in use. Invariant: Level <= Nodes[i].Level.
	Level uint16
	// Version increases with every command that modifies the table.
	Version uint64
	// Partitions maps each partition to its shard.
	Partitions []uint32
	// Nodes is sorted by ID.
	Nodes []Node
	// Retired holds the IDs of the last maxRetired removed nodes, oldest first.
	Retired []string
	// Shards is indexed by shard ID. Shard 0 is the meta group.
	Shards []Placement
	// NextReplica is greater than every replica number assigned so far.
	NextReplica uint64
	NextChange  ChangeID
	Settings    Settings
	// Changes holds the recent changes, oldest first. Only the last change can be running.
	Changes []Change
	// StoredLimits is zero until the limits are changed. See Limits.
	StoredLimits Limits
	// TicketKeys is zero until it is created. It must not appear in any response, log or backup.
	TicketKeys TicketKeys `json:"-"`
	// Promotions can be large. Nodes exchange only Version, and fetch the table if their log lags.
	Promotions Promotions `json:"-"`
	// PrimarySite is the site that has the voters. Invariant: a node belongs to it.
	PrimarySite string
	// Replaced has the IDs, in hex and newest first, of the clusters that site promotions have
	// replaced on the way to this one. It never changes.
	Replaced []string
	// FormingWith has the IDs of the nodes that the cluster was created with, until EndFormation.
	// It is empty for a cluster that began with fewer than three nodes, or from a backup.
	FormingWith []string
}

// find returns the first element that matches, or nil.
func find[T any](list []T, match func(*T) bool) *T {
	for i := range list {
		if match(&list[i]) {
			return &list[i]
		}
	}
	return nil
}

// Created reports whether the Create command has been applied.
func (t *Table) Created() bool { return t.ID != [16]byte{} }

// Node returns the node with the given ID, or nil.
func (t *Table) Node(id string) *Node {
	return find(t.Nodes, func(n *Node) bool { return n.ID == id })
}

// Shard returns the placement of a shard, or nil.
func (t *Table) Shard(id uint32) *Placement {
	if uint64(id) >= uint64(len(t.Shards)) {
		return nil
	}
	return &t.Shards[id]
}

// ShardOf returns the shard that owns a partition, or 0 before the cluster is created.
func (t *Table) ShardOf(p stock.Partition) uint32 {
	if int(p) >= len(t.Partitions) {
		return 0
	}
	return t.Partitions[p]
}

// Owned returns the partitions of a shard in ascending order.
func (t *Table) Owned(shard uint32) []stock.Partition {
	var owned []stock.Partition
	for p, s := range t.Partitions {
		if s == shard {
			owned = append(owned, stock.Partition(p))
		}
	}
	return owned
}

// ActiveChange returns the running change, or nil.
func (t *Table) ActiveChange() *Change {
	return find(t.Changes, func(c *Change) bool { return c.State == Running })
}

// Change returns the recent change with the given ID, or nil.
func (t *Table) Change(id ChangeID) *Change {
	return find(t.Changes, func(c *Change) bool { return c.ID == id })
}

// Joining returns the IDs of the nodes that wait for their first replicas.
func (t *Table) Joining() []string {
	var ids []string
	for _, n := range t.Nodes {
		if n.State == Joining {
			ids = append(ids, n.ID)
		}
	}
	return ids
}

// clone copies everything that commands modify in place.
func (t *Table) clone() *Table {
	out := *t
	out.Nodes = slices.Clone(t.Nodes)
	out.Retired = slices.Clone(t.Retired)
	out.Changes = slices.Clone(t.Changes)
	if c := out.ActiveChange(); c != nil {
		c.Plan = slices.Clone(c.Plan)
	}
	return &out
}

// NodeState is the stage of a node's membership. Reachability is observed, not stored.
type NodeState uint8

// The stages of a node's membership.
const (
	Joining NodeState = iota + 1 // registered, waiting for replicas
	Active
	Leaving // deleted from the table when the running change completes
)

// Node is a process with its own data directory.
type Node struct {
	ID string
	// Incarnation is a random non-zero number that identifies the data directory.
	Incarnation uint64
	Addresses
	Binary
	State NodeState
	// Site never changes. Zone is a failure domain within the site, or "".
	Site, Zone string
}

// Addresses are the advertised addresses of a node. Only Peer is required and must be unique.
type Addresses struct {
	Peer, HTTP, Admin string
}

// Binary describes the build that a node runs.
type Binary struct {
	Version string
	// Level is the highest feature level that the build supports. New behaviour starts only when
	// all members support it (R1).
	Level uint16
}

func printable(s string) bool {
	return !strings.ContainsFunc(s, func(r rune) bool { return r <= ' ' || r > '~' })
}

// CheckNodeID returns the reason why id is not a valid node ID, or "".
func CheckNodeID(id string) string {
	switch {
	case id == "" || len(id) > MaxNodeIDBytes:
		return "must have 1 to " + strconv.Itoa(MaxNodeIDBytes) + " bytes"
	case !printable(id) || strings.Contains(id, "#"):
		return "must be printable ASCII without space or '#'"
	}
	return ""
}

func checkAddress(address string) string {
	colon := strings.LastIndexByte(address, ':')
	port, err := strconv.ParseUint(address[colon+1:], 10, 16)
	switch {
	case colon < 1 || len(address) > MaxAddressBytes:
		return "must be host:port"
	case err != nil || port == 0:
		return "must end in a port, 1 to 65535"
	case !printable(address):
		return "must be printable ASCII"
	}
	return ""
}

func (n *Node) check() Outcome {
	switch {
	case CheckNodeID(n.ID) != "":
		return invalid("node", CheckNodeID(n.ID))
	case n.Incarnation == 0:
		return invalid("incarnation", "must not be 0")
	case checkAddress(n.Peer) != "":
		return invalid("peer", checkAddress(n.Peer))
	case n.HTTP != "" && checkAddress(n.HTTP) != "":
		return invalid("http", checkAddress(n.HTTP))
	case n.Admin != "" && checkAddress(n.Admin) != "":
		return invalid("admin", checkAddress(n.Admin))
	case stock.CheckText(n.Version, 0, maxVersionBytes) != "":
		return invalid("version", stock.CheckText(n.Version, 0, maxVersionBytes))
	case n.Site != "" && CheckNodeID(n.Site) != "":
		return invalid("site", CheckNodeID(n.Site))
	case n.Zone != "" && CheckNodeID(n.Zone) != "":
		return invalid("zone", CheckNodeID(n.Zone))
	case n.Level == 0:
		return invalid("level", "must be at least 1")
	}
	return accepted
}

// Placement lists the desired replicas of one shard.
type Placement struct {
	ID uint32
	// Invariant: sorted by Node, at most one replica per node, at least one Voter.
	Replicas []Replica
}

// Replica is one copy of a shard.
type Replica struct {
	Node string
	// Number is never reused, so a new replica cannot vote in place of a lost replica (R22).
	Number uint64
	Role   Role
}

// Role is the Raft role of a replica.
type Role uint8

// The roles of a replica.
const (
	Voter Role = iota + 1
	Learner
)

// RaftID returns the Raft server ID of a replica: node#number.
func RaftID(node string, number uint64) string {
	return node + "#" + strconv.FormatUint(number, 10)
}

// ParseRaftID is the inverse of RaftID.
func ParseRaftID(id string) (node string, number uint64, ok bool) {
	node, digits, _ := strings.Cut(id, "#")
	number, err := strconv.ParseUint(digits, 10, 64)
	if err != nil || digits[0] == '0' || CheckNodeID(node) != "" {
		return "", 0, false
	}
	return node, number, true
}

// On returns the replica on a node, or nil.
func (p *Placement) On(node string) *Replica {
	return find(p.Replicas, func(r *Replica) bool { return r.Node == node })
}

// RoleOf returns the role of a replica, or 0 if the placement does not contain the replica.
func (p *Placement) RoleOf(node string, number uint64) Role {
	if r := p.On(node); r != nil && r.Number == number {
		return r.Role
	}
	return 0
}

// Nodes returns the nodes whose replica has one of the roles.
func (p *Placement) Nodes(roles ...Role) []string {
	var nodes []string
	for _, r := range p.Replicas {
		if slices.Contains(roles, r.Role) {
			nodes = append(nodes, r.Node)
		}
	}
	return nodes
}

// Settings are the replicated settings of a cluster. Each shard copies all but MaxNodes into its
// own log, because outcomes depend on them (R1).
type Settings struct {
	// RetentionMS is how long the idempotency key of a settled order is kept.
	RetentionMS int64 `json:"retention_ms"`
	// MaxOpenOrders limits the open and held orders of one SKU.
	MaxOpenOrders int64 `json:"max_open_orders_per_sku"`
	MaxNodes      int64 `json:"max_nodes"`
	// SoldRetentionMS is how long sold orders and paid refunds are kept.
	SoldRetentionMS int64 `json:"sold_retention_ms"`
}

// ForShard returns a shard's settings with the cluster's values.
func (s Settings) ForShard(shard stock.Settings) stock.Settings {
	shard.RetentionMS = s.RetentionMS
	shard.SoldRetentionMS = s.SoldRetentionMS
	shard.MaxOpenOrders = s.MaxOpenOrders
	return shard
}

// DefaultSettings returns the settings of a new cluster.
func DefaultSettings() Settings {
	shard := stock.DefaultSettings()
	return Settings{
		RetentionMS: shard.RetentionMS, SoldRetentionMS: stock.DefaultSoldRetentionMS,
		MaxOpenOrders: shard.MaxOpenOrders, MaxNodes: 7,
	}
}

// Check returns an InvalidValue outcome for the first setting that is out of range.
func (s Settings) Check() Outcome {
	switch {
	case s.RetentionMS < 1 || s.RetentionMS > stock.MaxRetentionMS:
		return outOfRange("retention_ms", stock.MaxRetentionMS)
	case s.MaxOpenOrders < 1 || s.MaxOpenOrders > stock.MaxStock:
		return outOfRange("max_open_orders_per_sku", stock.MaxStock)
	case s.MaxNodes < 1 || s.MaxNodes > MaxNodesLimit:
		return outOfRange("max_nodes", MaxNodesLimit)
	case s.SoldRetentionMS < 1 || s.SoldRetentionMS > stock.MaxRetentionMS:
		return outOfRange("sold_retention_ms", stock.MaxRetentionMS)
	}
	return accepted
}

// SettingsPatch changes the settings whose fields are not nil.
type SettingsPatch struct {
	RetentionMS     *int64 `json:"retention_ms,omitempty"`
	MaxOpenOrders   *int64 `json:"max_open_orders_per_sku,omitempty"`
	MaxNodes        *int64 `json:"max_nodes,omitempty"`
	SoldRetentionMS *int64 `json:"sold_retention_ms,omitempty"`
}

// Apply returns s with the patch applied.
func (p SettingsPatch) Apply(s Settings) Settings {
	return Settings{
		RetentionMS:     *cmp.Or(p.RetentionMS, &s.RetentionMS),
		MaxOpenOrders:   *cmp.Or(p.MaxOpenOrders, &s.MaxOpenOrders),
		MaxNodes:        *cmp.Or(p.MaxNodes, &s.MaxNodes),
		SoldRetentionMS: *cmp.Or(p.SoldRetentionMS, &s.SoldRetentionMS),
	}
}
