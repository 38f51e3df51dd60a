//go:build unix && !linux

package cluster

import "syscall"

// childAttributes leaves the child in its parent's process group, so that it ends with the terminal.
func childAttributes() *syscall.SysProcAttr { return nil }
