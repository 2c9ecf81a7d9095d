// Package provision writes the folders of "holdfast cluster init": one for each node, and one for
// the operator. It contacts no node. Start reading at Run.
//
// The operator's folder has the CA, the API keys and the inventory of the nodes. A run first
// updates the inventory, and then creates each node's folder that is missing. Its invariants:
//
//   - A folder or a file appears whole, by a rename. So repeating an interrupted run completes it.
//   - A key or a configuration is never replaced. A renewal signs the existing key again, so a
//     certificate matches its key at every moment.
//   - A node's folder has no absolute path, so it can move. It lacks the CA's key.
package provision

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"holdfast/cluster/peer"
	"holdfast/internal/vfs"
)

// ErrRequest wraps the errors that other arguments would avoid.
var ErrRequest = errors.New("nothing was changed")

// Request holds the arguments and flags of the command.
type Request struct {
	Dir      string
	Nodes    []Node   // from ParseNode
	TLSNames []string // from ParseHost
	Days     int
	Now      time.Time

	// These fields need an existing cluster.
	Add, Renew bool
	Retire     []string
}

// Result describes the directory after a run.
type Result struct {
	NewCluster bool     `json:"new_cluster"`
	Operator   string   `json:"operator"` // the folder
	Env        string   `json:"env"`      // the shell script that configures the command line
	Nodes      []Folder `json:"nodes"`
	Warnings   []string `json:"warnings,omitempty"`
}

// run is the state of one call of Run.
type run struct {
	Request
	inventory inventory
	ca        peer.Authority
	validity  peer.Validity
	keys      []byte // the operator's keys file
	result    Result
}

// Run creates, completes or changes the folders in request.Dir.
func Run(request Request) (*Result, error) {
	r := &run{Request: request}
	r.result.Operator = r.path(operatorFolder)
	r.result.Env = r.path(operatorFolder, envFile)
	_, err := os.Stat(r.result.Operator)
	r.result.NewCluster = errors.Is(err, fs.ErrNotExist)
	prepareOperator := r.updateOperator
	if r.result.NewCluster {
		prepareOperator = r.createOperator
		if err := r.planCluster(); err != nil {
			return nil, fmt.Errorf("%w: %w", ErrRequest, err)
		}
	}

	if err := os.MkdirAll(r.Dir, folderMode); err != nil {
		return nil, err
	}
	lock, err := vfs.OS{}.Lock(r.path(lockFile))
	if err != nil {
		return nil, err
	}
	defer lock.Close()

	if err := prepareOperator(); err != nil {
		return nil, err
	}
	for _, n := range r.inventory.Nodes {
		folder, err := r.provideFolder(n)
		if err != nil {
			return nil, fmt.Errorf("node %s: %w", n.ID, err)
		}
		r.result.Nodes = append(r.result.Nodes, folder)
	}
	return &r.result, nil
}

// planCluster fills the inventory of a new cluster. It requires an empty directory, because the
// folders of nodes may remain after the operator's folder has moved, and they trust only its CA.
func (r *run) planCluster() error {
	if r.Add || r.Renew || len(r.Retire) > 0 {
		return fmt.Errorf("%s does not exist; pass the directory that contains the operator's folder with --out", r.result.Operator)
	}
	if len(r.Nodes) == 0 {
		return errors.New("NODE is missing; pass the address of each node")
	}
	entries, err := os.ReadDir(r.Dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	for _, entry := range entries {
		if entry.Name()[0] != '.' {
			return fmt.Errorf("%s contains %s but no folder %s; put that folder back, or pass an empty --out for a new cluster",
				r.Dir, entry.Name(), operatorFolder)
		}
	}
	return r.inventory.found(r.Request)
}

func (r *run) path(names ...string) string { return filepath.Join(r.Dir, filepath.Join(names...)) }

func (r *run) warn(format string, args ...any) {
	r.result.Warnings = append(r.result.Warnings, fmt.Sprintf(format, args...))
}
