package membership

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"slices"
	"strings"
	"time"

	"holdfast/cluster/meta"
	"holdfast/cluster/peer"
	"holdfast/stock"
)

// Errors of Join.
var (
	ErrJoinTimeout = errors.New("membership: no cluster to join")
	// ErrMemberKnown indicates a lost disk: the data directory is empty, but a member has
	// connected.
	ErrMemberKnown = errors.New("membership: this node belongs to an existing cluster")
)

// CreateError is the result of Join on the node that must create the cluster.
type CreateError struct {
	// FormingWith is the value for meta.Create.
	FormingWith []string
}

// Error implements error.
func (*CreateError) Error() string { return "membership: this node must create the cluster" }

// JoinConfig configures Join.
type JoinConfig struct {
	// Request describes this node.
	Request meta.AddNode
	// Send sends a join request to an address, as peer.Join does.
	Send func(ctx context.Context, address string, body []byte) ([]byte, error)
	// Self returns this node's current response to other empty nodes, including its --join list.
	Self    func() EmptyNode
	Timeout time.Duration
	Logger  *slog.Logger
	// Waiting receives the obstacle after each round. Optional.
	Waiting func(reason string)
}

// EmptyNode is the join response of a node that belongs to no cluster.
type EmptyNode struct {
	Node        string
	Incarnation uint64
	// Join is the node's --join list.
	Join []string
	// Member names a member of an existing cluster that has connected to the node, or is "".
	Member string
	// Waited is set once the members of an existing cluster have had time to connect.
	Waited bool
	Site   string
}

// joinResponse is the join response of a member.
type joinResponse struct {
	Outcome meta.Outcome
	Table   *meta.Table
}

// Join contacts the addresses of the --join list until a member registers this node, and returns
// the cluster's table. It is idempotent. If the cluster rejects the node, the error wraps a
// *meta.Refusal.
func Join(ctx context.Context, cfg JoinConfig) (*meta.Table, error) {
	ctx, cancel := context.WithTimeout(ctx, cfg.Timeout)
	defer cancel()
	var last error
	seen := make(map[string]string)
	for {
		round := joinRound{empty: make(map[string]EmptyNode), failed: make(map[string]error)}
		for _, address := range cfg.Self().Join {
			table, empty, err := cfg.contact(ctx, address)
			switch refusal, refused := errors.AsType[*meta.Refusal](err); {
			case table != nil, refused && !refusal.Retryable && refusal.Code != meta.NotCreated:
				return table, err
			case err != nil:
				round.failed[address] = err
			default:
				round.empty[address] = empty
			}
		}

		self := cfg.Self()
		reason := cmp.Or(round.checkAddresses(seen), round.mayCreate(&self))
		switch {
		case reason == nil:
			return nil, &CreateError{FormingWith: round.formingWith(&self)}
		case errors.Is(reason, ErrMemberKnown) && round.alone(&self):
			return nil, reason
		case ctx.Err() != nil:
			return nil, fmt.Errorf("%w: %w", ErrJoinTimeout, cmp.Or(last, reason))
		case cfg.Logger != nil && (last == nil || Plain(last).Error() != Plain(reason).Error()):
			cfg.Logger.Info("not in a cluster yet", "reason", Plain(reason), "timeout", cfg.Timeout.String())
		}
		last = reason
		if cfg.Waiting != nil {
			cfg.Waiting(Plain(reason).Error())
		}
		select {
		case <-time.After(retryInterval):
		case <-ctx.Done():
		}
	}
}

// contact returns a table if a member has registered this node.
func (cfg *JoinConfig) contact(ctx context.Context, address string) (_ *meta.Table, empty EmptyNode, _ error) {
	ctx, cancel := context.WithTimeout(ctx, commandTimeout)
	defer cancel()
	request, err := meta.EncodeEntry(0, &cfg.Request)
	if err != nil {
		return nil, empty, meta.Refusef(meta.InvalidValue, "%v", err)
	}
	body, err := cfg.Send(ctx, address, request)
	if err != nil || meta.DecodeMessage(body, &empty) == nil {
		return nil, empty, err
	}
	var response joinResponse
	switch err := meta.DecodeMessage(body, &response); {
	case err != nil:
		return nil, empty, err
	case response.Outcome.Code != meta.OK:
		return nil, empty, fmt.Errorf("the cluster refused the node: %w", response.Outcome.Err())
	case response.Table == nil || response.Table.Node(cfg.Request.Node) == nil:
		return nil, empty, fmt.Errorf("%w: the join response does not list this node", meta.ErrMalformed)
	}
	return response.Table, empty, nil
}

// joinRound holds the results of one round of join requests, by address.
type joinRound struct {
	empty  map[string]EmptyNode
	failed map[string]error
}

// alone reports whether the --join list contains no other node.
func (r *joinRound) alone(self *EmptyNode) bool {
	for _, n := range r.empty {
		if n.Incarnation != self.Incarnation {
			return false
		}
	}
	return len(r.failed) == 0
}

// checkAddresses rejects an address that leads to several nodes, such as a load balancer: each node
// could appear to be alone. Seen maps the addresses of earlier rounds to a node, or "" for several.
func (r *joinRound) checkAddresses(seen map[string]string) error {
	for _, address := range slices.Sorted(maps.Keys(r.empty)) {
		node := r.empty[address].Node
		if before, known := seen[address]; known && before != node {
			seen[address] = ""
			return fmt.Errorf("%s leads to several nodes: list the address of each node in --join", address)
		}
		seen[address] = node
	}
	return nil
}

// mayCreate returns nil if this node must create the cluster, and otherwise the obstacle. A node
// creates the cluster if
//
//   - every address of its list, including its own, has responded in this round,
//   - all nodes are empty and have the same list and distinct IDs,
//   - all nodes have waited for members of an existing cluster, and no member has connected,
//   - a list of three or more addresses has three nodes that can vote, and
//   - its ID is the lowest.
//
// No election is needed: nodes with the same list see the same lowest ID. The creator is empty
// until its identity is durable. Afterwards it responds as a member or not at all, and both prevent
// a second cluster.
func (r *joinRound) mayCreate(self *EmptyNode) error {
	nodes := map[string]EmptyNode{self.Node: *self}
	listed := len(self.Join) == 0
	for _, address := range slices.Sorted(maps.Keys(r.empty)) {
		n := r.empty[address]
		diff := slices.Concat(onlyIn("here", self.Join, n.Join), onlyIn("there", n.Join, self.Join))
		switch other, known := nodes[n.Node]; {
		case n.Incarnation == self.Incarnation:
			listed = true
		case known && other.Incarnation != n.Incarnation:
			return fmt.Errorf("two nodes of the --join list have the node id %s, one of them at %s: give each its own --node-id",
				n.Node, address)
		case len(diff) > 0:
			return fmt.Errorf("node %s at %s was started with another --join list (%s): start all nodes with the same list",
				n.Node, address, strings.Join(diff, "; "))
		default:
			nodes[n.Node] = n
		}
	}
	if failed := slices.Sorted(maps.Keys(r.failed)); len(failed) > 0 {
		err := fmt.Errorf("%s: %w", failed[0], r.failed[failed[0]])
		if len(failed) > 1 {
			err = fmt.Errorf("%w; also missing: %s", err, strings.Join(failed[1:], ", "))
		}
		return err
	}
	if !listed {
		return errors.New("no node of the --join list belongs to a cluster, and the address of this node is not in the list")
	}
	ids := slices.Sorted(maps.Keys(nodes))
	if i := slices.IndexFunc(ids, func(id string) bool { return nodes[id].Member != "" }); i >= 0 {
		return fmt.Errorf("%w: %s connected to node %s", ErrMemberKnown, nodes[ids[i]].Member, ids[i])
	}
	creator := nodes[ids[0]]
	if voters := r.formingWith(&creator); voters != nil && len(voters) < meta.ReplicationFactor {
		return fmt.Errorf("a --join list of %d addresses needs three voters, but site %s of node %s has only %s: "+
			"list only the nodes of the primary site, each with one address",
			len(self.Join), creator.Site, creator.Node, strings.Join(voters, ", "))
	}
	if ids[0] != self.Node {
		return fmt.Errorf("node %s creates the cluster", ids[0])
	}
	if i := slices.IndexFunc(ids, func(id string) bool { return !nodes[id].Waited }); i >= 0 {
		return fmt.Errorf("node %s waits in case it is a member of an existing cluster", ids[i])
	}
	return nil
}

// formingWith returns the nodes at the creator's site, or nil for fewer than three addresses.
func (r *joinRound) formingWith(creator *EmptyNode) []string {
	if len(creator.Join) < meta.ReplicationFactor {
		return nil
	}
	var ids []string
	for _, n := range r.empty {
		if n.Site == creator.Site {
			ids = append(ids, n.Node)
		}
	}
	slices.Sort(ids)
	return slices.Compact(ids)
}

// onlyIn describes the addresses that are in list but not in other. It returns nil for none.
func onlyIn(side string, list, other []string) []string {
	extra := slices.DeleteFunc(slices.Clone(list), func(address string) bool { return slices.Contains(other, address) })
	if len(extra) == 0 {
		return nil
	}
	return []string{"only " + side + ": " + strings.Join(extra, ", ")}
}

// ServeJoin is the peer.JoinHandler of a member. It registers the node in the table. The reconciler
// then begins the change that assigns the node's replicas.
func (m *Manager) ServeJoin(ctx context.Context, node string, body []byte) ([]byte, error) {
	ctx, cancel := withDefaultTimeout(ctx)
	defer cancel()
	_, cmd, err := meta.DecodeEntry(body)
	add, ok := cmd.(*meta.AddNode)
	if !ok || add.Node != node {
		return nil, notExecuted(fmt.Errorf("join request of node %q: %w", node, cmp.Or(err, meta.ErrMalformed)))
	}
	if err := checkAdvertised(m.Table()); err != nil {
		return nil, notExecuted(err)
	}
	add.Header = meta.Header{} // The incarnation, not the key, identifies a repeated request.
	out, err := m.Do(ctx, add)
	if err != nil {
		return nil, err
	}
	if out.Code != meta.OK {
		return meta.EncodeMessage(&joinResponse{Outcome: out})
	}
	m.log.Info("node joined", "node", node, "peer", add.Peer, "rejoined", out.Replayed)
	if err := m.await(ctx, func() bool { return m.Table().Node(node) != nil }); err != nil {
		return nil, unknownOutcome(err)
	}
	return meta.EncodeMessage(&joinResponse{out, m.Table()})
}

// JoinOutcome returns the outcome in a response of ServeJoin.
func JoinOutcome(body []byte) (meta.Outcome, error) {
	var response joinResponse
	err := meta.DecodeMessage(body, &response)
	return response.Outcome, err
}

// checkAdvertised rejects a wildcard peer address, because a new node would dial its own machine.
func checkAdvertised(table *meta.Table) error {
	for _, n := range table.Nodes {
		if host, _, err := net.SplitHostPort(n.Peer); err == nil && (host == "" || net.ParseIP(host).IsUnspecified()) {
			return fmt.Errorf("member %s advertises the wildcard address %s: restart it with --advertise-peer", n.ID, n.Peer)
		}
	}
	return nil
}

var errorPrefixes = strings.NewReplacer(
	ErrJoinTimeout.Error()+": ", "", stock.ErrNotExecuted.Error()+": ", "", stock.ErrUnknown.Error()+": ", "",
	peer.ErrNotSent.Error()+": ", "", "membership: ", "", "cluster: ", "")

// Plain wraps an error with a shorter message for operators. The message omits package prefixes and
// socket addresses. The local port differs between attempts, so equal causes would look different.
func Plain(err error) error { return plainError{err} }

type plainError struct{ err error }

func (p plainError) Unwrap() error { return p.err }

func (p plainError) Error() string {
	text := p.err.Error()
	if op, ok := errors.AsType[*net.OpError](p.err); ok && op.Addr != nil {
		text = strings.Replace(text, op.Error(), op.Err.Error(), 1)
	}
	return errorPrefixes.Replace(text)
}
