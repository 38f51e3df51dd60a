#!/usr/bin/env bash
# Software: github.com/hashicorp/raft v1.7.3, at its default configuration.
# Expected: a follower that receives a snapshot of entries which it has already applied keeps its state. The Raft paper
#           allows for such a request in section 7, for example after a retransmission.
# Observed: the follower restores the snapshot, so its state machine and AppliedIndex go back in time. Its commit
#           index does not, so further requests with the same commit index apply nothing. It stays behind until the
#           leader commits another entry. The output is:
#
#             after the entries:           applied 7, committed 7, state "e7"
#             after the late snapshot:     applied 5, committed 7, state "e5"
#             after the same commit index: applied 5, committed 7, state "e5"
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
	"errors"
	"fmt"
	"io"
	"log"
	"strings"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
)

func must(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

// lastEntry is a state machine whose state is the data of the last entry.
type lastEntry struct{ state atomic.Value }

func (m *lastEntry) Apply(entry *raft.Log) any { m.state.Store(string(entry.Data)); return nil }

func (m *lastEntry) Snapshot() (raft.FSMSnapshot, error) { return nil, errors.New("not needed") }

func (m *lastEntry) Restore(r io.ReadCloser) error {
	state, err := io.ReadAll(r)
	m.state.Store(string(state))
	return err
}

func main() {
	config, store, machine := raft.DefaultConfig(), raft.NewInmemStore(), new(lastEntry)
	config.LocalID, config.LogOutput = "b", io.Discard
	_, a := raft.NewInmemTransport("a")
	_, b := raft.NewInmemTransport("b")
	a.Connect("b", b)
	follower, err := raft.NewRaft(config, machine, store, store, raft.NewInmemSnapshotStore(), b)
	must(err)

	// The program plays the leader a in term 1. Its snapshot ends with entry 5, and its log with entry 7.
	header := raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte("a"), Addr: []byte("a")}
	servers := raft.Configuration{Servers: []raft.Server{
		{ID: "a", Address: "a"}, {ID: "b", Address: "b", Suffrage: raft.Nonvoter},
	}}
	sendSnapshot := func() {
		must(a.InstallSnapshot("b", "b", &raft.InstallSnapshotRequest{
			RPCHeader: header, SnapshotVersion: raft.SnapshotVersionMax, Term: 1, LastLogIndex: 5, LastLogTerm: 1,
			Configuration: raft.EncodeConfiguration(servers), ConfigurationIndex: 1, Size: 2,
		}, new(raft.InstallSnapshotResponse), strings.NewReader("e5")))
	}
	sendEntries := func(previous uint64) {
		request := &raft.AppendEntriesRequest{
			RPCHeader: header, Term: 1, PrevLogEntry: previous, PrevLogTerm: 1, LeaderCommitIndex: 7,
		}
		for index := previous + 1; index <= 7; index++ {
			request.Entries = append(request.Entries, &raft.Log{Index: index, Term: 1, Data: fmt.Append(nil, "e", index)})
		}
		var response raft.AppendEntriesResponse
		must(a.AppendEntries("b", "b", request, &response))
		if !response.Success {
			log.Fatal("the follower has rejected the entries")
		}
	}
	show := func(when string, applied uint64) {
		want := fmt.Sprint("e", applied)
		for deadline := time.Now().Add(time.Second); machine.state.Load() != want && time.Now().Before(deadline); {
			time.Sleep(time.Millisecond) // Raft applies entries on another goroutine.
		}
		fmt.Printf("%-28s applied %d, committed %d, state %q\n",
			when+":", follower.AppliedIndex(), follower.CommitIndex(), machine.state.Load())
		if follower.AppliedIndex() != applied || machine.state.Load() != want {
			log.Fatalf("this is new; the follower was at entry %d", applied)
		}
	}

	sendSnapshot()
	sendEntries(5)
	show("after the entries", 7)
	sendSnapshot()
	show("after the late snapshot", 5)
	sendEntries(7)
	show("after the same commit index", 5)
}
GO
printf 'module example.com/program\ngo 1.27\nrequire github.com/hashicorp/raft v1.7.3\n' >go.mod
go run .
