package provision

import (
	"crypto/tls"
	"errors"
	"os"
	"path/filepath"

	"holdfast/cluster/peer"
	"holdfast/internal/vfs"
)

const (
	operatorFolder = "operator"
	lockFile       = ".lock"
	inventoryFile  = "cluster.json"
	envFile        = "env.sh"
	keysFile       = "keys.yaml"
	configFile     = "holdfast.yaml"

	folderMode = 0o700
	secretMode = 0o600
	publicMode = 0o644 // for certificates
)

// files is the content of a folder, by file name.
type files map[string][]byte

// addPair adds NAME.crt and NAME.key.
func (f files) addPair(name string, pair tls.Certificate) (err error) {
	f[name+".crt"], f[name+".key"], err = peer.EncodePEM(pair)
	return err
}

// createFolder fails if the folder exists, because a rename cannot replace a folder with files.
func createFolder(path string, content files) error {
	content[".gitignore"] = []byte("*\n") // keeps the secrets out of a surrounding repository
	return publish(path, func(draft string) error {
		if err := os.Mkdir(draft, folderMode); err != nil {
			return err
		}
		for name, data := range content {
			if err := writeFile(filepath.Join(draft, name), data); err != nil {
				return err
			}
		}
		return vfs.OS{}.SyncDir(draft)
	})
}

func replaceFile(path string, data []byte) error {
	return publish(path, func(draft string) error { return writeFile(draft, data) })
}

// publish lets write create a draft, and renames the draft to path.
func publish(path string, write func(draft string) error) error {
	dir := filepath.Dir(path)
	draft := filepath.Join(dir, ".draft-"+filepath.Base(path))
	if err := os.RemoveAll(draft); err != nil { // left by an interrupted run
		return err
	}
	defer os.RemoveAll(draft)
	if err := write(draft); err != nil {
		return err
	}
	if err := os.Rename(draft, path); err != nil {
		return err
	}
	return vfs.OS{}.SyncDir(dir)
}

func writeFile(path string, data []byte) error {
	mode := os.FileMode(secretMode)
	if filepath.Ext(path) == ".crt" {
		mode = publicMode
	}
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, mode)
	if err != nil {
		return err
	}
	_, err = f.Write(data)
	return errors.Join(err, f.Sync(), f.Close())
}
