#!/usr/bin/env bash
# Software: github.com/hashicorp/raft v1.7.3, at its default configuration.
# Expected: when a disconnected follower responds to heartbeats again, the leader sends it the missing entries.
# Observed: the follower receives a heartbeat within half a second, but no entries for up to ten more seconds, even
#           while new entries commit. Log replication has its own backoff. Neither a successful heartbeat nor a new
#           entry resets it.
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
	"time"

	"github.com/hashicorp/raft"
)

func must(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func start(id string) (*raft.Raft, *raft.InmemTransport) {
	c, store := raft.DefaultConfig(), raft.NewInmemStore()
	c.LocalID, c.LogOutput = raft.ServerID(id), io.Discard
	_, link := raft.NewInmemTransport(raft.ServerAddress(id))
	r, err := raft.NewRaft(c, &raft.MockFSM{}, store, store, raft.NewInmemSnapshotStore(), link)
	must(err)
	return r, link
}

func main() {
	leader, a := start("a")
	follower, b := start("b")
	a.Connect("b", b)
	must(leader.BootstrapCluster(raft.Configuration{Servers: []raft.Server{{ID: "a", Address: "a"}}}).Error())
	<-leader.LeaderCh()
	must(leader.AddNonvoter("b", "b", 0, 0).Error())
	// commit commits an entry every 20 ms until the condition holds or the timeout expires.
	commit := func(most time.Duration, until func() bool) {
		for began := time.Now(); time.Since(began) < most && !until(); time.Sleep(20 * time.Millisecond) {
			must(leader.Apply([]byte("entry"), 0).Error())
		}
	}
	commit(5*time.Second, func() bool { return follower.LastIndex() > 5 })
	a.Disconnect("b")
	commit(12*time.Second, func() bool { return false })
	had, back := follower.LastIndex(), time.Now()
	a.Connect("b", b)
	commit(20*time.Second, func() bool { return follower.LastContact().After(back) })
	heard := time.Since(back).Seconds()
	commit(20*time.Second, func() bool { return follower.LastIndex() > had })
	sent := time.Since(back).Seconds()
	fmt.Printf("back after 12 s: a heartbeat after %.1f s, the first entry after %.1f s\n", heard, sent)
	if sent < heard+5 {
		log.Fatal("this is new; entries came many seconds after heartbeats")
	}
}
GO
printf 'module example.com/program\ngo 1.27\nrequire github.com/hashicorp/raft v1.7.3\n' >go.mod
echo -n "raft v1.7.3: "
go run .
