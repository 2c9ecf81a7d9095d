package rival

import "syscall"

func (s *server) processAttributes() *syscall.SysProcAttr {
	// A separate process group keeps Ctrl-C from stopping the server before the audit.
	attr := &syscall.SysProcAttr{Pdeathsig: syscall.SIGQUIT, Setpgid: true}
	if s.uid != 0 {
		attr.Credential = &syscall.Credential{Uid: uint32(s.uid), Gid: uint32(s.gid)}
	}
	return attr
}
