#!/usr/bin/env bash
# Software: github.com/hashicorp/raft v1.7.3 and v1.8.0, at their default configuration; Go 1.26.
# Expected: a follower that was away, and answers its leader's heartbeats again, is sent what it has missed.
# Really:   it knows its leader within half a second, and gets no entry for up to ten more, also when new ones are committed:
#           entries have a backoff of their own, which neither an answered heartbeat nor a new entry ends.
#
# It needs Go and a module proxy, works in a temporary folder, prints what it saw, and fails once that is different.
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
	// commit commits an entry each 20 ms until something is so, for a time at most.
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
for version in v1.7.3 v1.8.0; do
	printf 'module example.com/program\ngo 1.26\nrequire github.com/hashicorp/raft %s\n' $version >go.mod
	echo -n "raft $version: "
	go run .
done
