//go:build !linux

package adapter

import "syscall"

func (*server) processAttributes() *syscall.SysProcAttr { return nil }
