package meta

import (
	"slices"

	"holdfast/stock"
)

// Forming reports whether a new cluster still waits for its voters. One node creates a cluster, and
// is at first the only voter of every group. A change that it acknowledged then would be on one
// disk, although the operator has started three nodes (R22).
func (t *Table) Forming() bool { return len(t.FormingWith) > 0 }

// EndFormation records that every group has committed a configuration with at least
// ReplicationFactor voters. Nothing undoes it, so a later loss of a node does not stop the sale.
type EndFormation struct{ Header }

func (*EndFormation) apply(t *Table, _ stock.Time) Outcome {
	out := Outcome{Code: OK, Replayed: !t.Forming()}
	t.FormingWith = nil
	return out
}

// AllowedWhileForming reports whether a command is needed to form a cluster, or to replace a node
// that fails meanwhile.
func AllowedWhileForming(c Command) bool {
	switch c.(type) {
	case *Create, *CreateTicketKey, *RaiseLevel, *EndFormation,
		*AddNode, *UpdateAddresses, *UpdateBinary, *UpdateZone, *Begin, *Finish, *Abort:
		return true
	}
	return false
}

// ExpectedVoters returns the sorted IDs of the nodes at the primary site. While the cluster is
// forming, they include the nodes of FormingWith that have not joined yet.
func (t *Table) ExpectedVoters() []string {
	ids := slices.Clone(t.FormingWith)
	for _, n := range t.Nodes {
		ids = append(ids, n.ID)
	}
	ids = slices.DeleteFunc(ids, func(id string) bool { return t.IsStandby(id) || slices.Contains(t.Retired, id) })
	slices.Sort(ids)
	return slices.Compact(ids)
}
