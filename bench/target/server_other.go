//go:build !linux

package target

import "syscall"

func (*server) processAttributes() *syscall.SysProcAttr { return nil }
