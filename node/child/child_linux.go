package child

import "syscall"

// With its own process group, the node does not receive the terminal's Ctrl-C.
func init() { sysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL} }
