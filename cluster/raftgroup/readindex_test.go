package raftgroup

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

// slowCommits makes the leader keep a new commit index to itself for a long time.
func slowCommits(c *options) { c.HeartbeatTimeout, c.commitTimeout = 20*time.Second, 3*time.Second }

func followersOf(f *fleet, leader *Group) (names []string) {
	return slices.DeleteFunc(slices.Clone(abc), func(name string) bool { return f.shard(name, 1) == leader })
}

func TestCommitAppliesWithoutTheLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := three(t, slowCommits)
		defer f.close()
		leader := f.leader(1, abc...)
		names := followersOf(f, leader)
		current, behind := f.nodes[names[0]], f.nodes[names[1]]
		pass(time.Minute)
		f.isolate(names[1])
		current.mustPropose(leader, "release")
		synctest.Wait()
		term, index := leader.Term(), leader.replica.Load().raft.CommitIndex()
		has := func(n *fleetNode) bool {
			synctest.Wait()
			return slices.Contains(n.machine(1).applied(), "release")
		}
		if has(current) {
			t.Fatal("vacuous: the leader has sent its commit index")
		}
		for _, wrong := range [][2]uint64{{term - 1, index}, {term + 1, index}, {term, index + 1}} {
			f.shard(names[0], 1).Commit(wrong[0], wrong[1])
			if has(current) || f.shard(names[0], 1).Term() != term {
				t.Errorf("term %d and index %d had an effect", wrong[0], wrong[1])
			}
		}
		for _, name := range names {
			f.shard(name, 1).Commit(term, index)
		}
		if !has(current) || has(behind) {
			t.Errorf("applied with the entry: %t; without it: %t", has(current), has(behind))
		}
		if name, in := f.shard(names[0], 1).Following(); name != leader.Leader() || in != term {
			t.Errorf("follows %q in term %d", name, in)
		}
	})
}

func TestLeaderAndOneVoterAreAMajorityOfThree(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := three(t)
		defer f.close()
		leader := f.leader(1, abc...)
		names := followersOf(f, leader)
		follower := f.shard(names[0], 1)
		term, voter := leader.Term(), string(raftID(names[0], follower.Number()))
		following, _ := leader.Following()
		for what, ok := range map[string]bool{
			"a voter":                 leader.LeadsWith(term, voter),
			"another term":            !leader.LeadsWith(term+1, voter) && !leader.LeadsWith(term-1, voter),
			"the voter's successor":   !leader.LeadsWith(term, string(raftID(names[0], follower.Number()+100))),
			"the leader alone":        !leader.LeadsWith(term, string(raftID(leader.Leader(), leader.Number()))),
			"two followers":           !f.shard(names[1], 1).LeadsWith(term, voter),
			"a leader follows no one": following == "",
		} {
			if !ok {
				t.Errorf("violated: %s", what)
			}
		}
		config, _ := leader.Configuration()
		if err := leader.Demote(t.Context(), names[0], follower.Number(), config.Index); err != nil {
			t.Fatal(err)
		}
		if leader.LeadsWith(term, voter) {
			t.Error("a learner counts")
		}
	})
}
