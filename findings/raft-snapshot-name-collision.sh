#!/usr/bin/env bash
# Software: github.com/hashicorp/raft v1.7.3 with its FileSnapshotStore; Go 1.26.
# Expected: a second call of Raft.Snapshot on an idle node succeeds, or returns ErrNothingNewToSnapshot.
# Observed: Raft writes the same snapshot again, into a directory named after the term, the index and the time in
#           milliseconds. Within one millisecond the names collide, and the call fails with
#           "failed to persist snapshot: rename ...: file exists". The clock of testing/synctest stands still during
#           disk I/O, so there the second call always fails. It succeeds one millisecond later.
#
# Requires Go and a module proxy. The script runs in a temporary directory, prints its results, and
# fails if the behavior no longer reproduces.
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
export GOWORK=off GOFLAGS="${GOFLAGS:-} -mod=mod"

cat >go.mod <<'MOD'
module example.com/program

go 1.26.0

require github.com/hashicorp/raft v1.7.3
MOD
cat >snapshot_test.go <<'GO'
package program

import (
	"fmt"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

type emptyFSM struct{}

func (emptyFSM) Apply(*raft.Log) any                  { return nil }
func (emptyFSM) Snapshot() (raft.FSMSnapshot, error)  { return emptyFSM{}, nil }
func (emptyFSM) Restore(io.ReadCloser) error          { return nil }
func (emptyFSM) Persist(sink raft.SnapshotSink) error { return sink.Close() }
func (emptyFSM) Release()                             {}

func TestSnapshotTwice(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		check := func(err error) {
			if err != nil {
				t.Fatal(err)
			}
		}
		config := raft.DefaultConfig()
		config.LocalID = "a"
		config.LogOutput = io.Discard
		snapshots, err := raft.NewFileSnapshotStore(t.TempDir(), 2, io.Discard)
		check(err)
		store := raft.NewInmemStore()
		address, transport := raft.NewInmemTransport("a")
		node, err := raft.NewRaft(config, emptyFSM{}, store, store, snapshots, transport)
		check(err)
		defer func() { check(node.Shutdown().Error()) }()
		check(node.BootstrapCluster(raft.Configuration{Servers: []raft.Server{{ID: "a", Address: address}}}).Error())
		<-node.LeaderCh()
		check(node.Apply([]byte("value"), 0).Error())

		fmt.Println("first:", node.Snapshot().Error())
		fmt.Println("second:", node.Snapshot().Error())
		time.Sleep(time.Millisecond)
		fmt.Println("a millisecond later:", node.Snapshot().Error())
	})
}
GO
output=$(go test -v . 2>&1) || { echo "$output"; exit 1; }
grep -E '^(first|second|a millisecond later):' <<<"$output"
grep -qx 'first: <nil>' <<<"$output"
grep -qx 'second: failed to persist snapshot: rename .*: file exists' <<<"$output"
grep -qx 'a millisecond later: <nil>' <<<"$output"
