//go:build !linux

package programtest

import "syscall"

func (*Daemon) processAttributes() *syscall.SysProcAttr { return nil }
