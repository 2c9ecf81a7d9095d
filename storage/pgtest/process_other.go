//go:build !linux

package pgtest

import "syscall"

func (*Server) processAttributes() *syscall.SysProcAttr { return nil }
