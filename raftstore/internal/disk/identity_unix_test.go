//go:build unix

package disk

import (
	"syscall"
	"testing"
)

// When the application starts a program, the child shares all open files from fork until exec.
func TestIdentity_CloseUnlocksWhileChildSharesLockFile(t *testing.T) {
	dir := t.TempDir()
	identity, err := beginRun(dir, "node-1")
	if err != nil {
		t.Fatal(err)
	}
	shared, err := syscall.Dup(int(identity.lock.Fd()))
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = syscall.Close(shared) }()
	if err := identity.Close(); err != nil {
		t.Fatal(err)
	}
	if _, err := loadAndClose(t, dir, "node-1"); err != nil {
		t.Error(err)
	}
}
