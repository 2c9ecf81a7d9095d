package peer

import (
	"bytes"
	"testing"
	"testing/synctest"

	"holdfast/cluster/peer/peertest"
)

func TestReplacedCountsOnlyFromTheDialedNode(t *testing.T) { synctest.Test(t, replacedByDialedNode) }

func replacedByDialedNode(t *testing.T) {
	own, _ := identities(t, "new", "old")
	foreign, _ := identities(t, "new")
	for name, c := range map[string]struct {
		cluster        byte
		dials, want    string
		server, client *Identity
	}{
		"plain":           {cluster: 7, dials: "new", want: "new"},
		"TLS":             {cluster: 7, dials: "new", want: "new", server: own[0], client: own[1]},
		"another CA":      {cluster: 7, dials: "new", server: foreign[0], client: own[1]},
		"no certificate":  {cluster: 7, dials: "new", client: own[1]},
		"another node":    {cluster: 7, dials: "member"},
		"another cluster": {cluster: 8, dials: "new"},
	} {
		n, got := peertest.NewNetwork(), ""
		testPort(t, n, "new", func(cfg *Config) {
			cfg.Identity, cfg.Replaces = c.server, func(id [16]byte) bool { return id == [16]byte{7} }
		})
		old := testPort(t, n, "old", func(cfg *Config) {
			cfg.Identity = c.client
			cfg.ClusterID = [16]byte{c.cluster}
			cfg.OnReplaced = func(by string) { got = by }
		})
		_, err := old.Call(t.Context(), c.dials, "new", Request{Kind: kindEcho})
		if !isNotExecuted(err) || got != c.want {
			t.Errorf("%s: replaced by %q, want %q: %v", name, got, c.want, err)
		}
	}
}

// Another service at a member's address may start its greeting with any byte.
func TestReplacedNeedsAChecksum(t *testing.T) {
	if node, err := readReply(bytes.NewReader(bytes.Repeat([]byte{byte(verdictReplaced)}, 100))); node != "" || err == nil {
		t.Errorf("%q, %v", node, err)
	}
}
