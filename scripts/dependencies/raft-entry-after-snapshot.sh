#!/usr/bin/env bash
# Software: github.com/hashicorp/raft v1.7.3, at its default configuration.
# Expected: a follower accepts entries whose predecessor is the last entry of its snapshot (section 7 of the Raft paper).
# Observed: it does so only while its log is empty. After it has installed a snapshot and stored one uncommitted entry,
#           it rejects the next leader's replacement for that entry, because it looks for the predecessor in its log.
#
# Requires Go and a module proxy. The script runs in a temporary directory, prints its measurements, and fails if
# the behavior no longer reproduces.
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
export GOWORK=off GOFLAGS=-mod=mod
cat >main.go <<'GO'
package main

import (
	"fmt"
	"io"
	"log"
	"strings"

	"github.com/hashicorp/raft"
)

func must(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

type emptyFSM struct{ raft.MockFSM }

func (*emptyFSM) Restore(io.ReadCloser) error { return nil }

func main() {
	c, store := raft.DefaultConfig(), raft.NewInmemStore()
	c.LocalID, c.LogOutput = "follower", io.Discard
	_, follower := raft.NewInmemTransport("follower")
	_, err := raft.NewRaft(c, &emptyFSM{}, store, store, raft.NewInmemSnapshotStore(), follower)
	must(err)
	_, leader := raft.NewInmemTransport("leader")
	leader.Connect("follower", follower)
	header := raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte("leader"), Addr: []byte("leader")}

	voters := raft.Configuration{Servers: []raft.Server{{ID: "leader", Address: "leader"}}}
	must(leader.InstallSnapshot("follower", "follower", &raft.InstallSnapshotRequest{
		RPCHeader: header, SnapshotVersion: raft.SnapshotVersionMax, Term: 1, LastLogIndex: 100, LastLogTerm: 1,
		Configuration: raft.EncodeConfiguration(voters), ConfigurationIndex: 1,
	}, &raft.InstallSnapshotResponse{}, strings.NewReader("")))
	// send101 sends entry 101 as the leader of a term, and reports whether the follower accepts it.
	send101 := func(term uint64) bool {
		var resp raft.AppendEntriesResponse
		must(leader.AppendEntries("follower", "follower", &raft.AppendEntriesRequest{
			RPCHeader: header, Term: term, PrevLogEntry: 100, PrevLogTerm: 1, LeaderCommitIndex: 100,
			Entries: []*raft.Log{{Index: 101, Term: term, Type: raft.LogNoop}},
		}, &resp))
		return resp.Success
	}
	first, second := send101(1), send101(2)
	fmt.Printf("after a snapshot up to 100: entry 101 of term 1 accepted: %t; of term 2: %t\n", first, second)
	if !first || second {
		log.Fatal("this is new; only the first was accepted")
	}
}
GO
printf 'module example.com/program\ngo 1.27\nrequire github.com/hashicorp/raft v1.7.3\n' >go.mod
echo -n "raft v1.7.3: "
go run .
