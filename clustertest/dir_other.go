//go:build !linux

package clustertest

import "testing"

// tempDir returns a directory that is removed when the test ends.
func tempDir(t testing.TB) string { return t.TempDir() }
