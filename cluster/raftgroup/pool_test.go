package raftgroup

import (
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"holdfast/cluster/peer/peertest"
)

// countingStream counts the connections that it has dialled, and how many of them were closed.
type countingStream struct {
	raft.StreamLayer
	dialled, closed int
}

func (s *countingStream) Dial(target raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	conn, err := s.StreamLayer.Dial(target, timeout)
	s.dialled++
	return countedConn{conn, s}, err
}

type countedConn struct {
	net.Conn
	stream *countingStream
}

func (c countedConn) Close() error {
	c.stream.closed++
	return c.Conn.Close()
}

func TestReplacedMemberLeavesNoConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := peertest.NewNetwork()
		transports, streams := make(map[string]*transport), make(map[string]*countingStream)
		for _, name := range []string{"a", "b", "c", "d"} {
			n := testPort(t, network, name)
			streams[name] = &countingStream{StreamLayer: testStream(t, n, 1)}
			tr := newTransport(streams[name], n.cfg, newRaftLogger(discard))
			t.Cleanup(func() { _ = tr.Close() })
			tr.members = &configTracker{store: new(snapshotStore)}
			answer(t, tr)
			transports[name] = tr
		}
		// send makes the given nodes the other members, and sends a request to each.
		send := func(from string, members ...string) {
			var servers []raft.Server
			for _, name := range members {
				servers = append(servers, raft.Server{ID: raft.ServerID(name), Address: raft.ServerAddress(name)})
			}
			tr := transports[from]
			tr.members.observe(&raft.Log{Index: 1, Type: raft.LogConfiguration, Data: raft.EncodeConfiguration(raft.Configuration{Servers: servers})})
			for _, s := range servers {
				if err := tr.TimeoutNow(s.ID, s.Address, new(raft.TimeoutNowRequest), new(raft.TimeoutNowResponse)); err != nil {
					t.Fatal(err)
				}
			}
		}
		a := streams["a"]
		send("b", "a")
		send("a", "b")
		send("a", "b", "c")
		if a.dialled != 2 || a.closed != 0 {
			t.Errorf("with an added member, %d connections were dialled and %d closed", a.dialled, a.closed)
		}
		send("a", "d", "b")
		if open := a.dialled - a.closed; open != 2 {
			t.Errorf("%d connections to two members", open)
		}
		for range 2 { // Raft would close an inbound connection after its next request.
			send("b", "a")
		}
	})
}
