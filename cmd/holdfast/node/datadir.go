package node

import (
	"cmp"
	"crypto/rand"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"

	"holdfast/cluster/meta"
	"holdfast/internal/vfs"
	"holdfast/wal"
)

const (
	// dirFormat is the version of the data directory. Development builds wrote lower versions.
	dirFormat = 7

	identityFile = "node.json"
	manifestFile = "replicas.json"
	// tableFile caches the cluster's table as a hint for the next start. The meta group's log is
	// authoritative. Like that log, the file contains the ticket key.
	tableFile = "cluster.table"
	// peersFile records how far the logs of the other nodes have been; see duplicateDetector.
	peersFile = "peers.json"
)

// errDirFormat comes with ErrDataDir if this build cannot read the directory.
var errDirFormat = errors.New("unsupported format")

func walDir(dataDir string) string      { return filepath.Join(dataDir, "wal") }
func snapshotDir(dataDir string) string { return filepath.Join(dataDir, "snapshots") }

// Identity is the content of node.json. It names the owner of a data directory.
type Identity struct {
	Format int    `json:"format"`
	NodeID string `json:"node_id"`
	// ClusterID is in hex. It is empty until the node has joined or created a cluster.
	ClusterID string `json:"cluster_id"`
	// ContactedBy names a cluster member that connected while the directory was empty. That
	// indicates a lost disk, so the node never creates a cluster from this directory.
	ContactedBy string `json:"contacted_by,omitempty"`
	// Outdated is the reason for which a member refused this directory as an old copy. The node
	// never starts from it again, because that member may be down the next time.
	Outdated string `json:"outdated,omitempty"`
	// ReplacedBy is the member that has reported a site promotion. The node never starts again.
	ReplacedBy string `json:"replaced_by,omitempty"`
	Shards     int    `json:"shards"`
	// Incarnation is random, in hex. It distinguishes directories with the same node id.
	Incarnation string `json:"incarnation"`
	// Site is set when the node first runs as a member, so a restored directory can start anywhere.
	Site string `json:"site,omitempty"`
	// Founder is set on the node that created the cluster and bootstrapped its Raft groups.
	Founder bool `json:"founder,omitempty"`
	// FormingWith keeps that field of meta.Create, in case the founder crashes before proposing it.
	FormingWith []string `json:"forming_with,omitempty"`
	// Epoch increases with each restore. Origin is set on the founder of a restored cluster.
	Epoch  uint16 `json:"epoch,omitempty"`
	Origin origin `json:"restored,omitzero"`
	// Seeds are peer addresses from the join or from SetAddresses.
	Seeds []string `json:"seeds,omitempty"`
}

// origin describes the backup from which a cluster was restored.
type origin struct {
	Ancestors       []string          `json:"ancestors"` // cluster ids, newest first
	Indexes         map[uint32]uint64 `json:"indexes"`   // last log index, by shard
	RetentionMS     int64             `json:"retention_ms"`
	MaxOpenOrders   int64             `json:"max_open_orders_per_sku"`
	MaxNodes        int64             `json:"max_nodes"`
	SoldRetentionMS int64             `json:"sold_retention_ms"`
	Limits          meta.Limits       `json:"limits,omitzero"`
	Promotions      meta.Promotions   `json:"promotions,omitzero"`
	Replaced        []string          `json:"replaced,omitempty"` // see meta.Table
}

func newIdentity(node string) Identity {
	return Identity{Format: dirFormat, NodeID: node, Incarnation: randomHex(8)}
}

func randomHex(bytes int) string {
	b := make([]byte, bytes)
	_, _ = rand.Read(b) // never fails
	return hex.EncodeToString(b)
}

// found makes the node the founder of a new cluster.
func (id *Identity) found(shards int) {
	id.ClusterID = randomHex(16)
	id.Shards = shards
	id.Founder = true
}

// joining reports whether the node has an identity but no cluster yet.
func (id *Identity) joining() bool { return id.ClusterID == "" && id.Format != 0 }

func (id *Identity) clusterID() (cluster [16]byte) {
	raw, _ := hex.DecodeString(id.ClusterID) // checked by valid
	copy(cluster[:], raw)
	return cluster
}

// incarnation returns 0 for a malformed value.
func (id *Identity) incarnation() uint64 {
	if number, err := strconv.ParseUint(id.Incarnation, 16, 64); err == nil && len(id.Incarnation) == 16 {
		return number
	}
	return 0
}

func (id *Identity) valid() bool {
	if id.Format != dirFormat || id.incarnation() == 0 {
		return false
	}
	if id.joining() {
		return id.Shards == 0
	}
	raw, err := hex.DecodeString(id.ClusterID)
	return err == nil && len(raw) == 16 && id.Shards >= 1
}

// check returns an error if the configured node must not start from this directory.
func (id *Identity) check(cfg *Config) error {
	switch dir := cfg.DataDir; {
	case id.NodeID != cfg.NodeID && id.joining():
		return dirError(dir, "node %q created it and never joined a cluster: delete the directory to start node %q",
			id.NodeID, cfg.NodeID)
	case id.NodeID != cfg.NodeID:
		return dirError(dir, "it belongs to node %q: start with --node-id %[1]s, or choose an empty --data-dir", id.NodeID)
	case !id.valid():
		return dirError(dir, "node.json is damaged: restore it from a backup")
	case id.ReplacedBy != "":
		return id.replacedError(dir)
	case id.Outdated != "":
		return id.outdatedError(dir)
	case id.Site != "" && id.Site != cfg.Site:
		return dirError(dir, "its node belongs to site %q: start with --site %[1]s; to move the node, remove it, "+
			"then join with an empty --data-dir and a new --node-id", id.Site)
	case id.joining() && len(cfg.Join) == 0 && id.ContactedBy != "":
		return id.lostDisk(dir)
	case id.joining() && len(cfg.Join) == 0:
		return dirError(dir, "its node has not finished joining a cluster: start it with --join, "+
			"or empty the directory to create a new cluster")
	}
	return nil
}

func (id *Identity) lostDisk(dir string) error {
	return fmt.Errorf("%w %s was empty, and %s connected to this node: if the disk of node %s was lost, run "+
		"'holdfast cluster remove %[4]s' on another node, then start this node with an empty directory, "+
		"a new --node-id and --join; otherwise correct --data-dir", ErrDataDir, dir, id.ContactedBy, id.NodeID)
}

func (id *Identity) outdatedError(dir string) error {
	return fmt.Errorf("%w: %s: the cluster could lose orders if this node ran from %s: start it from its newest directory; "+
		"if that is lost, run 'holdfast cluster remove %s' on another node, "+
		"and start with an empty --data-dir, a new --node-id and --join", ErrDuplicate, id.Outdated, dir, id.NodeID)
}

// readIdentity is the first access of every command to a data directory. So a directory of another
// format is refused before anything in it changes.
func readIdentity(dir string) (id Identity, err error) {
	switch err := readJSON(dir, identityFile, &id); {
	case err != nil:
		return id, err
	case id.Format > dirFormat:
		return Identity{}, dirError(dir, "%w %d: this build supports up to %d, so use a newer build",
			errDirFormat, id.Format, dirFormat)
	case id.Format > 0 && id.Format < dirFormat:
		return Identity{}, dirError(dir, "%w %d: a development build wrote it: use that build, or an empty --data-dir",
			errDirFormat, id.Format)
	}
	return id, nil
}

func (id *Identity) write(dir string) error { return writeJSON(dir, identityFile, id) }

// CheckDataDir returns the owner of the data directory and the error with which Open would reject
// it. It writes nothing. The Identity is zero for a missing or empty directory.
func CheckDataDir(cfg Config) (Identity, error) {
	cfg = cfg.withDefaults()
	switch id, err := readIdentity(cfg.DataDir); {
	case errors.Is(err, fs.ErrNotExist):
		return id, checkUnclaimed(cfg.DataDir)
	case err != nil:
		return id, err
	default:
		return id, cmp.Or(id.check(&cfg), checkLogExists(cfg.DataDir))
	}
}

func (n *Node) openDataDir() (err error) {
	dir := n.cfg.DataDir
	n.id, err = CheckDataDir(n.cfg)
	if err != nil {
		return err
	}
	if err := ensureWritable(dir); err != nil {
		return err
	}
	if n.id.Shards != 0 && n.id.Shards != n.cfg.Shards {
		n.cfg.Logger.Info("the number of shards was fixed when the cluster was created",
			"shards", n.id.Shards, "ignored", n.cfg.Shards)
	}
	if n.id.ClusterID != "" && n.id.Site == "" { // restored
		n.id.Site = n.cfg.Site
		return n.id.write(dir)
	}
	if n.id.Format != 0 {
		return nil
	}
	// A joining node stores its incarnation first, so that it is the same node after a crash.
	n.id = newIdentity(n.cfg.NodeID)
	if len(n.cfg.Join) > 0 {
		return n.id.write(dir)
	}
	return nil
}

// strayFile returns the name of a file in dir, or "" if dir is missing or empty. It ignores the
// leftovers of an interrupted first start.
func strayFile(dir string) (string, error) {
	entries, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return "", fmt.Errorf("%w: %w", ErrDataDir, err)
	}
	for _, e := range entries {
		if !slices.Contains([]string{"lost+found", identityFile + ".tmp", ".probe", ".probe.tmp"}, e.Name()) {
			return e.Name(), nil
		}
	}
	return "", nil
}

func checkUnclaimed(dir string) error {
	if _, err := os.Stat(filepath.Join(dir, restoringFile)); err == nil {
		return dirError(dir, "'holdfast cluster restore' or 'promote' has not finished: run that command again")
	}
	name, err := strayFile(dir)
	if name != "" {
		return dirError(dir, "it has no node.json and is not empty (%s): choose an empty directory with --data-dir; "+
			"if its node.json was lost, 'holdfast cluster backup FILE --from %s' makes a backup of it", name, dir)
	}
	return err
}

// checkLogExists rejects a directory that has lost its log, because the node would sell every unit
// again. The first segment is durable before snapshots and database exist, so an interrupted first
// start passes.
func checkLogExists(dir string) error {
	entries, err := os.ReadDir(walDir(dir))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("%w: %w", ErrDataDir, err)
	}
	if slices.ContainsFunc(entries, func(e fs.DirEntry) bool { return strings.HasSuffix(e.Name(), ".wal") }) {
		return nil
	}
	for _, name := range []string{"snapshots", "orders.db"} {
		switch _, err := os.Stat(filepath.Join(dir, name)); {
		case err == nil:
			return fmt.Errorf("node: data directory %s has %s and no log: wal/ was deleted, or its disk is not mounted; "+
				"nothing was changed: restore wal/, restore the directory from a copy, or back up its snapshots: "+
				"'holdfast cluster backup FILE --from %s --partial': %w", dir, name, dir, wal.ErrCorrupt)
		case !errors.Is(err, fs.ErrNotExist):
			return fmt.Errorf("%w: %w", ErrDataDir, err)
		}
	}
	return nil
}

// ensureWritable creates dir if necessary and writes a test file.
func ensureWritable(dir string) error {
	if err := os.MkdirAll(dir, 0o750); err != nil {
		return fmt.Errorf("%w: %w", ErrDataDir, err)
	}
	path := filepath.Join(dir, ".probe")
	err := cmp.Or(writeDurably(path, make([]byte, 4096)), vfs.OS{}.Remove(path))
	advice := "free some space, mount it writable"
	if err == nil {
		return nil
	} else if errors.Is(err, fs.ErrPermission) {
		advice = "make the node's user its owner"
	}
	return fmt.Errorf("%w %s cannot be written: %s or choose another with --data-dir: %w", ErrDataDir, dir, advice, err)
}

// SetAddresses stores the current peer addresses of a cluster in a stopped node's data directory.
func SetAddresses(dir string, addresses []string) error {
	for _, address := range addresses {
		if err := checkDialable("address", address); err != nil {
			return err
		}
	}
	id, err := readIdentity(dir)
	if err != nil {
		return err
	}
	if !id.valid() || id.joining() {
		return dirError(dir, "it does not belong to a cluster member")
	}
	lock, err := vfs.OS{}.Lock(filepath.Join(walDir(dir), "LOCK"))
	if errors.Is(err, vfs.ErrLocked) {
		return dirError(dir, "its node is running: stop it first: %w", err)
	} else if err == nil {
		defer func() { _ = lock.Close() }()
	}
	id.Seeds = addresses
	return id.write(dir)
}

// replicaManifest lists the replica number of each local group. It is written before a replica is
// created and after a replica is removed, so it always covers the data on disk.
type replicaManifest struct {
	Format   int               `json:"format"`
	Replicas map[uint32]uint64 `json:"replicas"` // replaced under mu, never modified

	dir string
	mu  sync.Mutex
}

// readManifest reads the manifest. Without the file, a founder has replica 1 of every group.
func readManifest(dir string, id *Identity) (*replicaManifest, error) {
	m := &replicaManifest{dir: dir, Replicas: make(map[uint32]uint64)}
	switch err := readJSON(dir, manifestFile, m); {
	case errors.Is(err, fs.ErrNotExist):
		for shard := 0; id.Founder && shard <= id.Shards; shard++ {
			m.Replicas[uint32(shard)] = 1
		}
	case err != nil:
		return nil, err
	case m.Format > 1:
		return nil, dirError(dir, "%s has format %d: use a newer build", manifestFile, m.Format)
	}
	for shard, number := range m.Replicas {
		if uint64(shard) > uint64(id.Shards) || number == 0 {
			return nil, dirError(dir, "%s is damaged at shard %d: restore it from a backup", manifestFile, shard)
		}
	}
	return m, nil
}

func (m *replicaManifest) all() map[uint32]uint64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	return maps.Clone(m.Replicas)
}

// set durably records the replica number of a shard. Number 0 removes the entry.
func (m *replicaManifest) set(shard uint32, number uint64) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.Replicas[shard] == number {
		return nil
	}
	next := maps.Collect(maps.All(m.Replicas))
	next[shard] = number
	if number == 0 {
		delete(next, shard)
	}
	if err := writeJSON(m.dir, manifestFile, &replicaManifest{Format: 1, Replicas: next}); err != nil {
		return err
	}
	m.Replicas = next
	return nil
}

// readTable returns the cached table, or nil if it is missing or unusable.
func (n *Node) readTable() *meta.Table {
	path := filepath.Join(n.cfg.DataDir, tableFile)
	table := new(meta.Table)
	b, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	err = cmp.Or(err, meta.DecodeMessage(b, table))
	if err == nil && table.ID != n.id.clusterID() {
		err = errors.New("it belongs to another cluster")
	}
	if err != nil {
		n.cfg.Logger.Warn("ignoring the cached cluster table", "file", path, "error", err)
		return nil
	}
	return table
}

func readJSON(dir, name string, v any) error {
	b, err := os.ReadFile(filepath.Join(dir, name))
	if err != nil {
		return fmt.Errorf("%w: %w", ErrDataDir, err)
	}
	if err := json.Unmarshal(b, v); err != nil {
		return dirError(dir, "%s is damaged: restore it from a backup: %w", name, err)
	}
	return nil
}

func writeJSON(dir, name string, v any) error {
	b, err := json.MarshalIndent(v, "", "  ")
	if err == nil {
		err = writeDurably(filepath.Join(dir, name), append(b, '\n'))
	}
	if err != nil {
		return fmt.Errorf("%w: %w", ErrDataDir, err)
	}
	return nil
}

// writeDurably replaces a file atomically and syncs the file and its directory.
func writeDurably(path string, content []byte) error {
	f, err := os.OpenFile(path+".tmp", os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o640)
	if err != nil {
		return err
	}
	_, err = f.Write(content)
	err = cmp.Or(err, f.Sync(), f.Close())
	if err == nil {
		err = vfs.OS{}.Rename(f.Name(), path)
	}
	if err != nil {
		return errors.Join(err, os.Remove(f.Name()))
	}
	return vfs.OS{}.SyncDir(filepath.Dir(path))
}
