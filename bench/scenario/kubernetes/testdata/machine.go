package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/replica/statemachine"
)

// declareMachine is what the second release of examples/kubernetes/stateful adds; see scripts/kubernetes.sh.
// A faulty build passes an error, with which the machine fails to open.
func declareMachine(ck *clusterkit.ClusterKit, fault error) {
	statemachine.New(ck, "marker", func(dir string) (*marker, error) {
		saved, _ := os.ReadFile(filepath.Join(dir, "last")) // A new partition has no file, and starts at 0.
		last, _ := strconv.ParseUint(string(saved), 10, 64)
		return &marker{last}, fault
	})
}

// marker only remembers the index of its last command.
type marker struct{ last uint64 }

func (m *marker) Apply(command statemachine.Command[string]) (bool, error) {
	m.last = command.Index
	return true, nil
}

func (m *marker) Applied() (uint64, error)  { return m.last, nil }
func (m *marker) Checksum() (uint64, error) { return m.last, nil }
func (m *marker) Close() error              { return nil }

func (m *marker) Snapshot() func(dir string) error {
	saved := fmt.Append(nil, m.last)
	return func(dir string) error { return os.WriteFile(filepath.Join(dir, "last"), saved, 0o600) }
}
