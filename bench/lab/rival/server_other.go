//go:build !linux

package rival

import "syscall"

func (*server) processAttributes() *syscall.SysProcAttr { return nil }
