package fleet

import (
	"io"
	"os"
	"os/exec"
)

// TempDir is a directory that disappears even if this process is killed. The zero value has nothing
// to remove.
type TempDir struct {
	Path string

	janitor *exec.Cmd // nil on a system without a shell
	alive   io.Closer // the janitor's input, which the system closes when this process exits
}

// janitorScript removes the directory twice, because a dying server may still create a file.
const janitorScript = `trap '' HUP INT QUIT TERM; read -r _; rm -rf -- "$0"; sleep 1; rm -rf -- "$0"`

// MakeTempDir is like os.MkdirTemp.
func MakeTempDir(parent, pattern string) (d TempDir, err error) {
	d.Path, err = os.MkdirTemp(parent, pattern)
	if err != nil {
		return TempDir{}, err
	}
	janitor := exec.Command("sh", "-c", janitorScript, d.Path)
	d.alive, err = janitor.StdinPipe()
	if err == nil {
		err = janitor.Start()
	}
	if err == nil {
		d.janitor = janitor
	}
	return d, nil
}

// Remove deletes the directory. It is idempotent.
func (d TempDir) Remove() error {
	err := os.RemoveAll(d.Path)
	if d.janitor != nil {
		_ = d.janitor.Process.Kill() // fails the second time
		_ = d.janitor.Wait()         // reports the kill
	}
	return err
}
