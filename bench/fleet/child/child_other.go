//go:build unix && !linux

package child

import "syscall"

// With its own process group, the node does not receive the terminal's Ctrl-C.
var sysProcAttr = &syscall.SysProcAttr{Setpgid: true}
