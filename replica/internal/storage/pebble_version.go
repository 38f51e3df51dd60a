package storage

import (
	"cmp"
	"runtime/debug"
	"slices"
)

const (
	pebbleModule = "github.com/cockroachdb/pebble/v2"
	// TestedPebble is the version of pebble in our go.mod. This package relies on behaviour that pebble does not
	// promise, so another version could lose data. assumptions_test.go checks that behaviour.
	TestedPebble = "v2.1.7"
)

// UntestedPebble describes the pebble in the running program, unless that is TestedPebble. It usually returns "". But
// Go builds a program with the highest version that any of its modules requires, so an upgrade of an unrelated module
// can make it return "v2.2.0", for example.
func UntestedPebble() string {
	build, ok := debug.ReadBuildInfo()
	if !ok {
		return ""
	}
	return findUntestedPebble(build.Deps)
}

// findUntestedPebble is UntestedPebble for the modules of a build.
//
// A fork or a directory can have any code, so it counts as untested. Its description omits the path, which may be
// private, because anyone may read a cluster's status by default. Test binaries and some builds with Bazel record no
// version. The result is then "", because a user could do nothing to end the warning.
func findUntestedPebble(modules []*debug.Module) string {
	i := slices.IndexFunc(modules, func(m *debug.Module) bool { return m.Path == pebbleModule })
	if i < 0 {
		return ""
	}
	linked := cmp.Or(modules[i].Replace, modules[i])
	switch {
	case linked.Version == "(devel)":
		return "from a local directory"
	case linked.Path != pebbleModule:
		return "from a fork"
	case linked.Version == TestedPebble:
		return ""
	}
	return linked.Version
}
