package raftstore

import (
	"bytes"
	"io"
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	"github.com/skshohagmiah/clusterkit/raftstore/internal/disk"
)

func TestRestore_ReplacesTopology(t *testing.T) {
	t.Parallel()
	machine := newStateMachine(disk.NewHealth(func(error) {}), logFile, refuseFutureVersion)
	bootstrapped, _ := fsm.Apply(&topology.Topology{}, 5, fsm.Entry{ID: "e", Commands: []fsm.Command{bootstrapCommand}})
	b, err := fsm.EncodeSnapshot(bootstrapped)
	if err != nil {
		t.Fatal(err)
	}
	wake, cancel := machine.changed.Subscribe()
	defer cancel()
	if err := machine.Restore(io.NopCloser(bytes.NewReader(b))); err != nil {
		t.Fatal(err)
	}
	<-wake
	if got := machine.topology.Load(); got.Version != 5 || got.ClusterID != "c-1" {
		t.Errorf("restored version %d of cluster %q, want version 5 of c-1", got.Version, got.ClusterID)
	}
	if err := machine.Restore(io.NopCloser(strings.NewReader("junk"))); err == nil ||
		machine.topology.Load().Version != 5 {
		t.Errorf("Restore of an invalid snapshot: got %v, want an error and an unchanged topology", err)
	}
}

// refuseFutureVersion stands in for Identity.AdoptClusterVersion.
func refuseFutureVersion(v int) error {
	if v >= futureVersion {
		return topology.ErrIncompatibleVersion
	}
	return nil
}
