package node

import (
	"bytes"
	"errors"
	"fmt"
	"testing"

	"holdfast/api/operator"
	"holdfast/client"
	"holdfast/cluster/meta"
	"holdfast/internal/testkit/longtest"
	"holdfast/internal/testkit/waittest"
)

func TestBackupsHaveNoTicketKey(t *testing.T) {
	t.Parallel()
	n := open(t, config(t.TempDir()))
	waittest.Until(t, "the ticket key exists", func() bool { return n.members.Table().TicketKeys != meta.TicketKeys{} })
	if _, err := operator.RotateTicketKey(t.Context(), n.client(t), false); err != nil {
		t.Fatal(err)
	}
	keys, online := n.members.Table().TicketKeys, backedUp(t, n)
	drain(t, n)
	stopped, _ := offline(t, false, n.cfg.DataDir)
	for name, archive := range map[string][]byte{"online": online, "offline": stopped} {
		for _, key := range []meta.TicketKey{keys.Draw, keys.Previous, keys.Current} {
			if bytes.Contains(archive, key[:]) {
				t.Errorf("the %s backup has a ticket key", name)
			}
		}
	}
}

func TestTicketSurvivesRotationButNotRevocation(t *testing.T) {
	longtest.SkipOutsideGate(t, realCluster)
	t.Parallel()
	f := newLimitedFleet(t)
	if _, err := acrossElections(t, func() (client.SKU, error) {
		return f.clients["n1"].CreateSKU(t.Context(), client.SKUSpec{SKU: "boot", Stock: 5, LimitPerUser: 1, Queue: true})
	}); err != nil {
		t.Fatal(err)
	}
	join := func(node string) (ticket string) {
		waittest.UntilNil(t, "a join succeeds", func() error {
			joined, err := f.clients[node].JoinQueue(t.Context(), "boot", "ann")
			ticket = joined.Ticket
			return err
		})
		return ticket
	}
	rotate := func(revoke bool) {
		result, err := acrossElections(t, func() (meta.Rotation, error) {
			return operator.RotateTicketKey(t.Context(), f.clients["n2"], revoke)
		})
		if err != nil || result.Revoked != revoke {
			t.Fatalf("%+v, %v", result, err)
		}
	}
	old := join("n1")
	rotate(false)
	want := f.node("n2").members.Table().TicketKeys
	for node, c := range f.clients {
		waittest.Until(t, node+" has the new key", func() bool { return f.node(node).members.Table().TicketKeys == want })
		waittest.UntilNil(t, node+" accepts the old ticket", func() error {
			_, err := c.QueuePosition(t.Context(), "boot", old)
			return err
		})
	}
	rotate(true)
	for node, c := range f.clients {
		waittest.UntilNil(t, node+" rejects the old ticket", func() error {
			_, err := c.QueuePosition(t.Context(), "boot", old)
			if p, ok := errors.AsType[*client.Problem](err); !ok || p.Code != "ticket_required" {
				return fmt.Errorf("the poll returned %v", err)
			}
			return nil
		})
	}
	if join("n3") == old {
		t.Error("a join returned the revoked ticket")
	}
}
