package node

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"holdfast/api"
	"holdfast/api/monitor/audit"
	"holdfast/cluster/membership"
	"holdfast/cluster/meta"
	"holdfast/cluster/peer"
	"holdfast/stock"
)

// join makes a node with an empty data directory join a cluster or create one; see membership.Join.
func (n *Node) join(ctx context.Context) error {
	if !n.id.joining() {
		return nil
	}
	wait := n.cfg.BootstrapWait
	if ephemeral(n.cfg.Peer) { // No existing cluster can have this address.
		wait = 0
	}
	if len(n.cfg.Join) == 0 {
		if wait == 0 {
			return n.createCluster(nil)
		}
		n.cfg.Logger.Info("empty data directory: creating a cluster unless a member of an existing one connects",
			"wait", wait.String())
	}
	table, contactedBy, err := n.discover(ctx, wait)
	switch create, creates := errors.AsType[*membership.CreateError](err); {
	case creates:
		return n.createCluster(create.FormingWith)
	case errors.Is(err, membership.ErrJoinTimeout):
		return fmt.Errorf("%w within %v: %w", ErrJoin, n.cfg.JoinTimeout+wait, membership.Plain(err))
	case errors.Is(err, membership.ErrMemberKnown):
		n.id.ContactedBy = contactedBy
		return errors.Join(n.id.lostDisk(n.cfg.DataDir), n.id.write(n.cfg.DataDir))
	case err != nil:
		return dirError(n.cfg.DataDir, "%w", membership.Plain(err))
	}
	n.joined = table
	n.id.Site = n.cfg.Site
	n.id.ClusterID = fmt.Sprintf("%x", table.ID)
	n.id.Shards = len(table.Shards) - 1
	n.id.Epoch = table.Epoch
	n.id.Seeds = nil
	n.id.ContactedBy = ""
	for _, member := range table.Nodes {
		if member.ID != n.id.NodeID {
			n.id.Seeds = append(n.id.Seeds, member.Peer)
		}
	}
	n.cfg.Logger.Info("joined a cluster", "cluster", n.id.ClusterID, "nodes", len(table.Nodes), "shards", n.id.Shards)
	return n.id.write(n.cfg.DataDir)
}

// discover runs the join protocol on a temporary peer port. contactedBy names the first cluster
// member that connected to this node.
func (n *Node) discover(ctx context.Context, wait time.Duration) (table *meta.Table, contactedBy string, err error) {
	var member atomic.Value
	member.Store(n.id.ContactedBy)
	began := time.Now()
	request := meta.AddNode{
		Node: n.cfg.NodeID, Incarnation: n.id.incarnation(), Addresses: n.advertised(), Binary: n.binary(),
		Site: n.cfg.Site, Zone: n.cfg.Zone,
	}
	self := func() membership.EmptyNode {
		return membership.EmptyNode{
			Node: request.Node, Incarnation: request.Incarnation, Member: member.Load().(string), Site: request.Site,
			Join: slices.Compact(slices.Sorted(slices.Values(n.cfg.Join))), Waited: time.Since(began) >= wait,
		}
	}
	client := peer.Config{NodeID: n.cfg.NodeID, Identity: n.peerCert, Dial: n.cfg.World.Dial, Logger: n.cfg.Logger}
	server := client
	server.Listener = n.listeners.peer
	server.OnJoin = func(context.Context, string, []byte) ([]byte, error) { return meta.EncodeMessage(new(self())) }
	server.OnMember = func(node string, cluster [16]byte) {
		member.CompareAndSwap("", fmt.Sprintf("node %s of cluster %x", node, cluster))
	}
	port, err := peer.OpenBootstrap(server)
	if err != nil {
		return nil, "", err
	}
	var obstacle atomic.Value
	obstacle.Store(strings.Join(n.cfg.Join, ", "))
	stopServing, err := n.serveWhileJoining(func() string { return obstacle.Load().(string) })
	if err != nil {
		return nil, "", errors.Join(err, stopServing(), port.Close())
	}
	table, err = membership.Join(ctx, membership.JoinConfig{
		Request: request, Self: self, Timeout: n.cfg.JoinTimeout + wait, Logger: n.cfg.Logger,
		Waiting: func(reason string) { obstacle.Store(reason) },
		Send: func(ctx context.Context, address string, body []byte) ([]byte, error) {
			return peer.Join(ctx, client, address, body)
		},
	})
	return table, self().Member, cmp.Or(stopServing(), port.Close(), err)
}

// serveWhileJoining lets the public and the admin listener name the nodes that a new cluster waits
// for. The caller must call stop, also after an error.
func (n *Node) serveWhileJoining(reason func() string) (stop func() error, err error) {
	joining := &api.Joining{Keys: n.keys, Certificate: n.certificate, Reason: reason, Full: n.joiningFull}
	stops := make(map[interruptible]func())
	stop = func() (err error) {
		for l, stopServer := range stops {
			stopServer()
			err = errors.Join(err, l.SetDeadline(time.Time{}), pauseAccept(l))
		}
		return err
	}
	for addr, listener := range map[string]net.Listener{n.cfg.HTTP: n.listeners.http, n.cfg.Admin: n.listeners.admin} {
		l, ok := listener.(interruptible)
		if !ok || ephemeral(addr) || len(n.cfg.Join) < meta.ReplicationFactor {
			continue
		}
		if err := resumeAccept(l); err != nil {
			return stop, err
		}
		stops[l] = joining.Serve(lentListener{l})
	}
	return stop, nil
}

// interruptible is a TCP listener, or that of a simulation.
type interruptible interface {
	net.Listener
	SetDeadline(time.Time) error
}

// lentListener keeps its port when it is closed.
type lentListener struct{ interruptible }

// Close only interrupts Accept.
func (l lentListener) Close() error { return l.SetDeadline(time.Unix(1, 0)) }

// createCluster writes the new cluster's id to disk before any other node can see it.
func (n *Node) createCluster(formingWith []string) error {
	if len(n.cfg.Join) == 0 { // Another process may have claimed the directory during the wait.
		if err := checkUnclaimed(n.cfg.DataDir); err != nil {
			return err
		}
	}
	n.id.found(n.cfg.Shards)
	n.id.Site = n.cfg.Site
	n.id.FormingWith = formingWith
	n.created = true
	n.cfg.Logger.Info("created a cluster", "cluster", n.id.ClusterID, "shards", n.id.Shards)
	return n.id.write(n.cfg.DataDir)
}

// createCommand returns the first command of the meta group, or nil unless this node is the
// founder.
func (n *Node) createCommand() *meta.Create {
	if !n.id.Founder {
		return nil
	}
	settings := meta.DefaultSettings()
	settings.RetentionMS = n.cfg.Retention.Milliseconds()
	if o := n.id.Origin; len(o.Ancestors) > 0 {
		settings = meta.Settings{
			RetentionMS: o.RetentionMS, SoldRetentionMS: o.SoldRetentionMS, MaxOpenOrders: o.MaxOpenOrders, MaxNodes: o.MaxNodes,
		}
	}
	return &meta.Create{
		ClusterID: n.id.clusterID(), Epoch: n.id.Epoch, Level: n.cfg.World.Level, Settings: settings, Replaced: n.id.Origin.Replaced,
		Node: n.cfg.NodeID, Incarnation: n.id.incarnation(), Addresses: n.advertised(), Binary: n.binary(),
		Shards: uint32(n.id.Shards), Partitions: meta.Partitions(n.id.Shards), Promotions: n.id.Origin.Promotions,
		Site: n.cfg.Site, Zone: n.cfg.Zone, Limits: n.id.Origin.Limits, FormingWith: n.id.FormingWith,
	}
}

func (n *Node) advertised() meta.Addresses {
	return meta.Addresses{
		Peer:  cmp.Or(n.cfg.AdvertisePeer, n.addrs.Peer),
		HTTP:  cmp.Or(n.cfg.AdvertiseHTTP, n.addrs.HTTP),
		Admin: cmp.Or(n.cfg.AdvertiseAdmin, n.addrs.Admin),
	}
}

func (n *Node) binary() meta.Binary {
	return meta.Binary{Version: n.cfg.Build.Version, Level: n.cfg.World.Level}
}

// admits decides whether a peer may open Raft and request streams to this node.
func (n *Node) admits(ctx context.Context, node string) error {
	if n.cfg.Access.rejectsPeers() {
		return peer.ErrUnauthenticated
	}
	return n.members.Admits(ctx, node)
}

// serveJoin rejects unauthenticated nodes and writes joins to the audit log.
func (n *Node) serveJoin(ctx context.Context, node string, body []byte) ([]byte, error) {
	change, _ := json.Marshal(map[string]string{"node": node}) // cannot fail
	record := audit.Record{
		Time: time.Now(), Event: audit.Request, Remote: peer.JoinerAddress(ctx), Call: "JOIN", Route: "JOIN", Change: change,
	}
	switch table := n.members.Table(); {
	case n.cfg.Access.rejectsPeers():
		record.Status = http.StatusForbidden
		record.Code = "unauthenticated"
		n.audit.WriteDenial(record)
		return nil, fmt.Errorf("%w: %w", stock.ErrNotExecuted, errPeerAuth)
	case slices.Contains(table.Retired, node):
		record.Status = http.StatusConflict
		record.Code = meta.NodeRemoved.String()
		n.audit.WriteDenial(record) // Rate-limited, so a removed node cannot flood the audit log.
		return n.members.ServeJoin(ctx, node, body)
	case table.Node(node) != nil: // A member repeats its request.
		return n.members.ServeJoin(ctx, node, body)
	}
	if err := n.audit.Write(record); err != nil {
		return nil, fmt.Errorf("%w: the audit log cannot be written: %w", stock.ErrNotExecuted, err)
	}
	response, err := n.members.ServeJoin(ctx, node, body)
	record.Time = time.Now()
	record.Event = audit.Response
	record.Status, record.Code = joinStatus(response, err)
	_ = n.audit.Write(record) // Write logs and counts its failures.
	return response, err
}

func joinStatus(response []byte, err error) (status int, code string) {
	var out meta.Outcome
	if err == nil {
		out, err = membership.JoinOutcome(response)
	}
	switch {
	case errors.Is(err, stock.ErrNotExecuted):
		return http.StatusServiceUnavailable, "not_executed"
	case err != nil:
		return http.StatusGatewayTimeout, "outcome_unknown"
	case out.Code != meta.OK:
		return http.StatusConflict, out.Code.String()
	}
	return http.StatusOK, ""
}
