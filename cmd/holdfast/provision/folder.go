package provision

import (
	"bytes"
	"cmp"
	"crypto"
	"crypto/tls"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"time"

	"go.yaml.in/yaml/v3"

	"holdfast/cluster/peer"
	"holdfast/internal/secrets"
)

// The values of Folder.Action.
const (
	Created = "created"
	Renewed = "renewed"
	Kept    = "kept"
)

// Folder describes the folder of a node.
type Folder struct {
	Node
	Path     string    `json:"folder"`
	Action   string    `json:"action"`
	NotAfter time.Time `json:"not_after"` // of the certificate that expires first
}

// certificates are the names of a node's key pairs.
var certificates = []string{"peer", "http"}

// provideFolder creates a node's folder if it is missing, checks it, and renews it on request.
func (r *run) provideFolder(n Node) (Folder, error) {
	folder := Folder{Node: n, Path: r.path(n.ID), Action: Kept}
	if _, err := os.Stat(folder.Path); errors.Is(err, fs.ErrNotExist) {
		folder.Action = Created
		if err := r.createNode(n); err != nil {
			return folder, err
		}
	} else if r.Renew {
		folder.Action = Renewed
	}
	if err := r.checkNode(n); err != nil {
		return folder, fmt.Errorf("%w; restore the file, or move %s away and repeat the command", err, folder.Path)
	}
	for _, name := range certificates {
		pair, _, err := secrets.ReadKeyPair(r.path(n.ID, name+".crt"), r.path(n.ID, name+".key"))
		if err == nil && folder.Action == Renewed {
			pair, err = r.renew(n, name, pair)
		}
		if err != nil {
			return folder, fmt.Errorf("%s certificate: %w", name, err)
		}
		if folder.NotAfter.IsZero() || pair.Leaf.NotAfter.Before(folder.NotAfter) {
			folder.NotAfter = pair.Leaf.NotAfter
		}
	}
	return folder, nil
}

func (r *run) createNode(n Node) error {
	config, err := r.config(n)
	if err != nil {
		return err
	}
	ca, _, err := secrets.Read(r.path(operatorFolder, "ca.crt"))
	if err != nil {
		return err
	}
	content := files{configFile: config, keysFile: r.keys, "ca.crt": ca}
	for _, name := range certificates {
		pair, err := r.issue(n, name, nil)
		if err != nil {
			return err
		}
		if err := content.addPair(name, pair); err != nil {
			return err
		}
	}
	return createFolder(r.path(n.ID), content)
}

// checkNode rejects a folder that is incomplete, or belongs to another node or cluster.
func (r *run) checkNode(n Node) error {
	for _, name := range []string{configFile, "ca.crt", "http.crt", "http.key"} {
		if _, err := os.Stat(r.path(n.ID, name)); err != nil {
			return err
		}
	}
	_, peerErr := peer.LoadIdentity(n.ID, r.path(n.ID, "peer.crt"), r.path(n.ID, "peer.key"), r.path(operatorFolder, "ca.crt"))
	keys, _, keysErr := secrets.Read(r.path(n.ID, keysFile))
	if !bytes.Equal(keys, r.keys) {
		r.warn("%s differs from %s; copy the current file over the other, so that all nodes accept the same keys",
			r.path(n.ID, keysFile), r.path(operatorFolder, keysFile))
	}
	return cmp.Or(peerErr, keysErr)
}

func (r *run) issue(n Node, name string, key crypto.Signer) (tls.Certificate, error) {
	if name == "peer" {
		return r.ca.IssuePeer(n.ID, key, r.validity)
	}
	return r.ca.IssueHTTP(append([]string{n.Host}, r.inventory.TLSNames...), key, r.validity)
}

// renew replaces a certificate and keeps its key. It returns the pair that is in the folder now.
func (r *run) renew(n Node, name string, old tls.Certificate) (tls.Certificate, error) {
	path := r.path(n.ID, name+".crt")
	if old.Leaf.CheckSignatureFrom(r.ca.Pair.Leaf) != nil {
		r.warn("%s is from another CA and was kept; renew it there", path)
		return old, nil
	}
	pair, err := r.issue(n, name, old.PrivateKey.(crypto.Signer))
	if err != nil {
		return old, err
	}
	cert, _, err := peer.EncodePEM(pair)
	if err != nil {
		return old, err
	}
	return pair, replaceFile(path, cert)
}

const configHeader = `# Start this node with: holdfast serve --config holdfast.yaml
# Relative paths start at this file's folder. The systemd unit overrides data-dir.
# You can edit this file: "holdfast cluster init" never replaces it.
`

// config returns a node's own settings, followed by the settings that the operator has added to
// another node. Without those, a later node would, for example, write to another database.
func (r *run) config(n Node) ([]byte, error) {
	added, err := r.settingsOfFirstNode()
	if err != nil {
		return nil, err
	}
	if added == nil && !r.result.NewCluster {
		r.warn("%s had no node's folder, so all created folders have default settings; add your own, such as sink", r.Dir)
	}
	text := []byte(configHeader)
	for _, s := range []struct{ name, value string }{
		{"node-id", n.ID}, {"data-dir", "data"}, {"site", n.Site}, {"zone", n.Zone},
		{"http", n.listen(publicPort)}, {"admin", n.listen(adminPort)}, {"peer", n.listen(peerPort)},
		{"waiting-room", n.listen(waitingRoomPort)},
		{"advertise-http", n.advertised(publicPort)}, {"advertise-admin", n.advertised(adminPort)},
		{"advertise-peer", n.advertised(peerPort)}, {"join", r.inventory.joinList(n)},
		{"api-keys", keysFile}, {"tls-cert", "http.crt"}, {"tls-key", "http.key"},
		{"peer-cert", "peer.crt"}, {"peer-key", "peer.key"}, {"peer-ca", "ca.crt"},
	} {
		text = fmt.Appendf(text, "%s: %q\n", s.name, s.value) // Go and YAML quote ASCII alike.
		delete(added, s.name)
	}
	if len(added) == 0 {
		return text, nil
	}
	more, err := yaml.Marshal(added)
	return append(text, more...), err
}

// settingsOfFirstNode reads the first configuration that exists. It returns nil if there is none.
func (r *run) settingsOfFirstNode() (settings map[string]any, err error) {
	for _, n := range r.inventory.Nodes {
		path := r.path(n.ID, configFile)
		text, _, err := secrets.Read(path)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err == nil {
			err = yaml.Unmarshal(text, &settings)
		}
		if err != nil {
			return nil, fmt.Errorf("cannot copy the settings of %s: %w", path, err)
		}
		break
	}
	return settings, nil
}
