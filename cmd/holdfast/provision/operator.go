package provision

import (
	"cmp"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"path/filepath"
	"strings"

	"holdfast/api/access"
	"holdfast/cluster/peer"
	"holdfast/internal/secrets"
)

// createOperator generates the CA and the API keys of a new cluster.
func (r *run) createOperator() (err error) {
	r.ca, err = peer.NewAuthority(r.Now)
	if err != nil {
		return err
	}
	r.validity, err = r.ca.ValidFor(r.Days, r.Now)
	if err != nil {
		return err
	}
	content, err := r.inventoryFiles()
	if err != nil {
		return err
	}
	if err := content.addPair("ca", r.ca.Pair); err != nil {
		return err
	}
	if err := content.addAPIKeys(); err != nil {
		return err
	}
	r.keys = content[keysFile]
	return createFolder(r.result.Operator, content)
}

// addAPIKeys adds a key for each role, a shadow key for rehearsals, and the keys file.
func (f files) addAPIKeys() error {
	var callers []access.Caller
	for _, role := range access.Roles {
		callers = append(callers, access.Caller{Name: string(role), Role: role})
	}
	callers = append(callers, access.Caller{Name: "shadow", Role: access.RoleAdmin, Shadow: true})
	for _, caller := range callers {
		key, err := access.NewKey(rand.Reader)
		if err != nil {
			return err
		}
		if caller.Shadow {
			key = access.AsShadowKey(key)
		}
		entry, err := access.KeyFileLine(caller, key)
		if err != nil {
			return err
		}
		f[caller.Name+".key"] = []byte(key + "\n")
		f[keysFile] = fmt.Appendln(f[keysFile], entry)
	}
	return nil
}

// updateOperator records the request in the inventory of an existing cluster.
func (r *run) updateOperator() (err error) {
	if err := r.loadOperator(); err != nil {
		return fmt.Errorf("%w; correct the file, or restore %s from your backup", err, r.result.Operator)
	}
	r.validity, err = r.ca.ValidFor(r.Days, r.Now)
	if err == nil {
		err = r.inventory.update(r.Request)
	}
	if err != nil {
		return fmt.Errorf("%w: %w", ErrRequest, err)
	}
	content, err := r.inventoryFiles()
	if err != nil {
		return err
	}
	for name, data := range content {
		if err := replaceFile(r.path(operatorFolder, name), data); err != nil {
			return err
		}
	}
	return nil
}

func (r *run) loadOperator() (err error) {
	r.ca, err = peer.LoadAuthority(r.path(operatorFolder, "ca.crt"), r.path(operatorFolder, "ca.key"))
	if err != nil {
		return err
	}
	if _, err := access.LoadKeys(r.path(operatorFolder, keysFile)); err != nil {
		return err
	}
	r.keys, _, err = secrets.Read(r.path(operatorFolder, keysFile))
	if err != nil {
		return err
	}
	path := r.path(operatorFolder, inventoryFile)
	text, _, err := secrets.Read(path)
	if err != nil {
		return err
	}
	if err := r.inventory.decode(text); err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}
	return nil
}

// decode validates the nodes again, because their fields become paths and parts of a script.
func (v *inventory) decode(text []byte) error {
	if err := json.Unmarshal(text, v); err != nil {
		return err
	}
	if len(v.Nodes) == 0 {
		return errors.New("no nodes")
	}
	for _, n := range v.Nodes {
		_, err := ParseHost(n.Host)
		if err := cmp.Or(err, checkID(n.ID)); err != nil {
			return fmt.Errorf("node %q: %w", n.ID, err)
		}
	}
	return nil
}

const envScript = `# Load this file with "." to direct the holdfast command to the cluster.
# "holdfast cluster init" rewrites it. In bash and zsh, it also works after its folder has moved.
holdfast_dir=$(cd -- "$(dirname -- "${BASH_SOURCE:-$0}")" >/dev/null && pwd)
[ -f "$holdfast_dir/cluster.json" ] || holdfast_dir='%s'
export HOLDFAST_ADDR='%s'
export HOLDFAST_ADMIN_ADDR='%s'
export HOLDFAST_CA="$holdfast_dir/ca.crt"
export HOLDFAST_API_KEY_FILE="$holdfast_dir/admin.key"
export HOLDFAST_SHADOW_KEY_FILE="$holdfast_dir/shadow.key"
unset holdfast_dir
`

// inventoryFiles returns the operator's files that change with the inventory. They have no secrets.
func (r *run) inventoryFiles() (files, error) {
	dir, err := filepath.Abs(r.result.Operator)
	if err != nil {
		return nil, err
	}
	escaped := strings.ReplaceAll(dir, "'", `'\''`)
	script := fmt.Appendf(nil, envScript, escaped, r.inventory.urls(publicPort), r.inventory.urls(adminPort))
	text, err := json.MarshalIndent(r.inventory, "", "  ")
	return files{inventoryFile: append(text, '\n'), envFile: script}, err
}
