package child

import (
	"context"
	"errors"
	"io"
	"runtime"
	"slices"
	"syscall"
)

// pipeVariable marks a node whose standard input is a pipe from its parent. The pipe emulates two
// signals. A byte replaces SIGTERM, which Windows lacks. The end of the pipe replaces the
// signal at the parent's death, which only Linux has. The name is not that of a setting.
const pipeVariable = "_HOLDFAST_PARENT_PIPE=1"

var errDrainRequested = errors.New("request of the parent process")

func (n *Node) start() (err error) {
	if runtime.GOOS != "linux" {
		n.cmd.Env = append(n.cmd.Environ(), pipeVariable)
		n.pipe, err = n.cmd.StdinPipe()
		if err != nil {
			return err
		}
	}
	return n.cmd.Start()
}

func (n *Node) requestDrain() error {
	if runtime.GOOS == "windows" {
		_, err := n.pipe.Write([]byte{0})
		return err
	}
	return n.cmd.Process.Signal(syscall.SIGTERM)
}

// FollowParent runs in the node. If Start gave the node a pipe, the returned context ends when the
// parent requests a drain, and exit is called when the parent has died. The reader of the pipe ends
// with the process.
func FollowParent(ctx context.Context, env []string, stdin io.Reader, exit func()) context.Context {
	if !slices.Contains(env, pipeVariable) {
		return ctx
	}
	ctx, cancel := context.WithCancelCause(ctx)
	go func() {
		defer exit()
		for {
			if _, err := io.CopyN(io.Discard, stdin, 1); err != nil {
				return
			}
			cancel(errDrainRequested)
		}
	}()
	return ctx
}
