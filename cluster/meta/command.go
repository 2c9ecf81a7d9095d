package meta

import (
	"cmp"
	"slices"

	"holdfast/stock"
)

// Command is an entry of the meta group's log. The order of a command's fields is its encoding.
type Command interface {
	Head() *Header
	// apply either modifies the table or returns a refusal.
	apply(t *Table, now stock.Time) Outcome
}

// commandKinds is indexed by the number that identifies a command type in the log.
var commandKinds = []Command{
	1: &Create{}, 2: &AddNode{}, 3: &UpdateAddresses{}, 4: &UpdateBinary{},
	5: &Begin{}, 6: &Finish{}, 7: &Abort{},
	8: &SetSettings{}, 9: &RaiseLevel{},
	10: &SetLimits{}, 11: &CreateTicketKey{}, 12: &RotateTicketKey{}, 13: &SetPromotions{},
	14: &UpdateZone{}, 15: &EndFormation{},
}

// Header makes a command idempotent: the outcome for its key is remembered until its deadline (R5).
type Header struct {
	// Caller is the scope of Key. It is empty for keys that nodes generate.
	Caller string
	Key    string
	// Deadline is the log time at which the command expires and its outcome is forgotten.
	Deadline stock.Time
}

// MaxDeadlineMS limits how far a deadline may be ahead of log time. An outcome is remembered until
// its deadline, and must not stay forever.
const MaxDeadlineMS = 3_600_000

// Head returns h.
func (h *Header) Head() *Header { return h }

// Create is the first command of the log. The first node gets replica number 1 of every shard.
type Create struct {
	Header
	ClusterID [16]byte
	// Epoch is 0, or greater than the epoch of the restored backup, so that versions only increase.
	Epoch       uint16
	Level       uint16
	Node        string
	Incarnation uint64
	Addresses
	Binary
	// Shards is the number of data shards. Their IDs are 1 to Shards.
	Shards     uint32
	Partitions []uint32
	Settings   Settings
	// Promotions are those of the restored backup, so that no quote is ever made without them.
	Promotions Promotions
	// Limits are those of the restored backup, or zero for the defaults.
	Limits Limits
	// Site becomes the primary site.
	Site, Zone string
	// Replaced becomes Table.Replaced.
	Replaced []string
	// FormingWith becomes Table.FormingWith.
	FormingWith []string
}

func (c *Create) apply(t *Table, _ stock.Time) Outcome {
	node := Node{c.Node, c.Incarnation, c.Addresses, c.Binary, Active, c.Site, c.Zone}
	switch {
	case t.Created():
		return Outcome{Code: AlreadyCreated}
	case c.ClusterID == [16]byte{}:
		return invalid("cluster_id", "must not be zero")
	case c.Level == 0 || c.Level > c.Binary.Level:
		return outOfRange("level", int64(c.Binary.Level))
	case c.Shards < 1 || c.Shards > MaxShards:
		return outOfRange("shards", MaxShards)
	case len(c.Partitions) != stock.Partitions || slices.Min(c.Partitions) < 1 || slices.Max(c.Partitions) > c.Shards:
		return invalid("partitions", "must map every partition to an existing shard")
	case c.Settings.Check() != accepted:
		return c.Settings.Check()
	case c.Limits != Limits{} && c.Limits.Check() != accepted:
		return c.Limits.Check()
	case node.check() != accepted:
		return node.check()
	}
	*t = Table{
		ID: c.ClusterID, Epoch: c.Epoch, Level: c.Level, Partitions: c.Partitions, Nodes: []Node{node},
		NextReplica: 2, NextChange: 1, Settings: c.Settings, Promotions: c.Promotions, StoredLimits: c.Limits,
		PrimarySite: c.Site, Replaced: c.Replaced, FormingWith: c.FormingWith,
	}
	for id := range c.Shards + 1 {
		t.Shards = append(t.Shards, Placement{ID: id, Replicas: []Replica{{c.Node, 1, Voter}}})
	}
	return accepted
}

// AddNode registers a node. A later change of kind AddingNode assigns its replicas.
type AddNode struct {
	Header
	// ClusterID is from the node's data directory, and zero for an empty directory.
	ClusterID   [16]byte
	Node        string
	Incarnation uint64
	Addresses
	Binary
	Site, Zone string
}

func (c *AddNode) apply(t *Table, _ stock.Time) Outcome {
	node := Node{c.Node, c.Incarnation, c.Addresses, c.Binary, Joining, c.Site, c.Zone}
	switch known := t.identify(c.Node, c.Incarnation); {
	case node.check() != accepted:
		return node.check()
	case c.ClusterID != [16]byte{} && c.ClusterID != t.ID:
		return Outcome{Code: OtherCluster}
	case known == accepted && t.Node(c.Node).Site != c.Site:
		return invalid("site", "must be "+t.Node(c.Node).Site+", with which the node has joined")
	case known == accepted:
		return Outcome{Code: OK, Replayed: true}
	case known.Code != UnknownNode:
		return known
	case t.checkSite(c.Site) != accepted:
		return t.checkSite(c.Site)
	case node.Level >= t.Level && int64(len(t.Nodes)) >= t.Settings.MaxNodes:
		return refuse(TooManyNodes, Detail{Limit: t.Settings.MaxNodes})
	}
	return t.putNode(node)
}

// With returns a copy of the table with a node added, for a dry run.
func (t *Table) With(c *AddNode) (*Table, Outcome) {
	with := t.clone()
	return with, c.apply(with, 0)
}

// identify accepts a node that is registered with the given data directory.
func (t *Table) identify(id string, incarnation uint64) Outcome {
	switch n := t.Node(id); {
	case slices.Contains(t.Retired, id):
		return refuse(NodeRemoved, Detail{Node: id})
	case n == nil:
		return refuse(UnknownNode, Detail{Node: id})
	case n.Incarnation != incarnation:
		return refuse(NodeExists, Detail{Node: id})
	}
	return accepted
}

// putNode validates a node, then inserts or replaces it.
func (t *Table) putNode(n Node) Outcome {
	if out := n.check(); out != accepted {
		return out
	}
	if n.Level < t.Level {
		return refuse(LevelTooLow, Detail{Node: n.ID, Limit: int64(n.Level)})
	}
	if other := find(t.Nodes, func(o *Node) bool { return o.ID != n.ID && o.Peer == n.Peer }); other != nil {
		return refuse(DuplicateAddress, Detail{Node: other.ID})
	}
	if old := t.Node(n.ID); old != nil {
		return assign(old, n)
	}
	t.Nodes = append(t.Nodes, n)
	slices.SortFunc(t.Nodes, func(a, b Node) int { return cmp.Compare(a.ID, b.ID) })
	return accepted
}

// updateNode changes a copy of a registered node, and stores it if it is still valid.
func (t *Table) updateNode(id string, incarnation uint64, change func(*Node)) Outcome {
	if out := t.identify(id, incarnation); out != accepted {
		return out
	}
	node := *t.Node(id)
	change(&node)
	return t.putNode(node)
}

// assign sets a field. The outcome is a replay if the field already had the value.
func assign[T comparable](field *T, value T) Outcome {
	out := Outcome{Code: OK, Replayed: *field == value}
	*field = value
	return out
}

// UpdateAddresses records the new addresses of a node.
type UpdateAddresses struct {
	Header
	Node        string
	Incarnation uint64
	Addresses
}

func (c *UpdateAddresses) apply(t *Table, _ stock.Time) Outcome {
	return t.updateNode(c.Node, c.Incarnation, func(n *Node) { n.Addresses = c.Addresses })
}

// UpdateBinary records the build that a node runs.
type UpdateBinary struct {
	Header
	Node        string
	Incarnation uint64
	Binary
}

func (c *UpdateBinary) apply(t *Table, _ stock.Time) Outcome {
	return t.updateNode(c.Node, c.Incarnation, func(n *Node) { n.Binary = c.Binary })
}

// SetSettings changes the cluster's settings.
type SetSettings struct {
	Header
	Patch SettingsPatch
}

func (c *SetSettings) apply(t *Table, _ stock.Time) Outcome {
	next := c.Patch.Apply(t.Settings)
	if out := next.Check(); out != accepted {
		return out
	}
	if nodes := int64(len(t.Nodes)); next.MaxNodes < nodes {
		return refuse(TooManyNodes, Detail{Limit: nodes})
	}
	return assign(&t.Settings, next)
}

// RaiseLevel enables a feature level that every node supports.
type RaiseLevel struct {
	Header
	Level uint16
}

func (c *RaiseLevel) apply(t *Table, _ stock.Time) Outcome {
	if c.Level < t.Level {
		return invalid("level", "must not decrease")
	}
	if n := find(t.Nodes, func(n *Node) bool { return n.Level < c.Level }); n != nil {
		return refuse(LevelTooLow, Detail{Node: n.ID, Limit: int64(n.Level)})
	}
	return assign(&t.Level, c.Level)
}
