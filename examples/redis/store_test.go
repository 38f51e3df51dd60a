//go:build redis

package main

import (
	"fmt"
	"maps"
	"testing"

	"github.com/redis/go-redis/v9"

	"github.com/skshohagmiah/clusterkit"
)

const (
	testPartition = "partition-0"
	testEpoch     = 1 << 60 // too large for a number in Lua
)

// fixture is a store without a cluster. Its server is adopted, and promoted in testEpoch.
type fixture struct {
	store
	t      *testing.T
	server *server
}

func newFixture(t *testing.T) *fixture {
	f := &fixture{t: t, server: startServer(t)}
	f.self = clusterkit.Node{ID: "node", Services: map[string]string{"redis": f.server.Options().Addr}}
	f.run("adopt", 0)
	f.run("promote", testEpoch, digits(1))
	return f
}

func (f *fixture) run(operation string, epoch uint64, args ...any) any {
	f.t.Helper()
	result, err := f.call(f.t.Context(), f.self, operation, testPartition, epoch, args...).Result()
	must(f.t, err)
	return result
}

func (f *fixture) refuses(code, operation string, args ...any) {
	f.t.Helper()
	err := f.call(f.t.Context(), f.self, operation, testPartition, testEpoch, args...).Err()
	if !redis.HasErrorPrefix(err, code) {
		f.t.Errorf("%s: got the error %v, want %s", operation, err, code)
	}
}

func (f *fixture) records() map[string]string {
	records, err := f.server.HGetAll(f.t.Context(), "node:"+testPartition).Result()
	must(f.t, err)
	return records
}

func testRecord(sequence uint64, content string) string {
	return digits(testEpoch) + digits(sequence) + content
}

func TestScript_RefusesAServerThatHasLostData(t *testing.T) {
	for name, lose := range map[string]func(*testing.T, *server){
		"empty":   func(t *testing.T, s *server) { s.restart(t) },
		"flushed": func(t *testing.T, s *server) { must(t, s.FlushAll(t.Context()).Err()) },
		"snapshot": func(t *testing.T, s *server) {
			must(t, s.Save(t.Context()).Err())
			s.restart(t)
		},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t)
			lose(t, f.server)
			for _, operation := range []string{"check", "promote", "merge", "read", "scan"} {
				f.refuses("LOST", operation)
			}
			f.run("adopt", 0)
			f.refuses("NOTPRIMARY", "read", "color")
			f.refuses("NOTPRIMARY", "scan", digits(1), "0") // This learner has not heard of the loss yet.
		})
	}
}

func TestScript_FencesAFormerPrimary(t *testing.T) {
	f := newFixture(t)
	f.run("promote", testEpoch+1, digits(7))
	if got := f.run("merge", testEpoch+1); got != digits(7) {
		t.Errorf("the last copy has the version %v, want 7 for those from the former primary", got)
	}
	f.refuses("FENCED", "merge", "color", testRecord(1, "=blue"))
}

func TestScript_IsNoSourceAfterADrop(t *testing.T) {
	f := newFixture(t)
	f.run("merge", testEpoch, "color", testRecord(1, "=blue"))
	f.run("drop", testEpoch)
	f.refuses("NOTPRIMARY", "scan", digits(1), "0")
	if records := f.records(); len(records) > 0 {
		t.Errorf("the server still has %v", records)
	}
}

func TestScript_RefusesAServerThatEvicts(t *testing.T) {
	f := newFixture(t)
	must(t, f.server.ConfigSet(t.Context(), "maxmemory-policy", "allkeys-lru").Err())
	f.refuses("EVICTS", "check")
}

func TestScript_RunsOnAFullServer(t *testing.T) {
	f := newFixture(t)
	f.run("merge", testEpoch, "color", testRecord(1, "=blue"))
	f.server.limitMemory(t, 1)
	must(t, f.server.ScriptFlush(t.Context()).Err())

	f.run("check", 0)
	f.refuses("FULL", "room")
	f.run("promote", testEpoch+1, digits(2))
	f.refuses("FENCED", "merge", "color", testRecord(2, "=red"))
	if got := f.run("read", testEpoch+1, "color"); got != "=blue" {
		t.Errorf("read %q, want =blue", got)
	}
	f.run("scan", testEpoch+1, digits(3), "0")
	f.run("merge", testEpoch+1, "color", testRecord(3, tombstone))
	f.run("drop", testEpoch+1)
	must(t, f.server.FlushAll(t.Context()).Err())
	f.run("adopt", 0)
}

func TestCopyPartition_BringsEveryDeleteToAFullServer(t *testing.T) {
	const keys = 300 // of each kind, which makes several pages
	primary, learner := newFixture(t), newFixture(t)
	want := map[string]string{}
	for i := range keys {
		deleted, added := fmt.Sprint("deleted-", i), fmt.Sprint("added-", i)
		want[deleted] = testRecord(2, tombstone)
		learner.run("merge", testEpoch, deleted, testRecord(1, "=blue"))
		primary.run("merge", testEpoch, deleted, want[deleted], added, testRecord(3, "=red"))
	}
	learner.server.limitMemory(t, 1)

	err := learner.copyPartition(t.Context(), clusterkit.Transition{
		PartitionID: testPartition, Epoch: testEpoch, Primary: &primary.self,
	})
	if !redis.HasErrorPrefix(err, "FULL") {
		t.Errorf("got %v, want FULL for a copy that lacks values", err)
	}
	if got := learner.records(); !maps.Equal(got, want) {
		t.Errorf("the learner has %v, want only the tombstones", got)
	}
}

func TestCopyPartition_MergesPagesAndAnnouncesTheLearner(t *testing.T) {
	const keys, version = 600, 42 // Redis returns a hash of up to 512 small fields in one page.
	primary, learner := newFixture(t), newFixture(t)
	for i := range keys {
		primary.run("merge", testEpoch, fmt.Sprint(i), testRecord(9, "=blue"))
	}
	primary.run("merge", testEpoch, "0", testRecord(10, tombstone))
	learner.run("merge", testEpoch, "0", testRecord(9, "=blue"))    // The learner has missed a delete.
	learner.run("merge", testEpoch, "1", testRecord(11, tombstone)) // Another delete overtakes the copy.

	must(t, learner.copyPartition(t.Context(), clusterkit.Transition{
		PartitionID: testPartition, Epoch: testEpoch, Version: version, Primary: &primary.self,
	}))
	if got := primary.run("merge", testEpoch, "1", testRecord(11, tombstone)); got != digits(version) {
		t.Errorf("a write must wait for the topology version %v, want %d", got, version)
	}
	if got, want := learner.records(), primary.records(); !maps.Equal(got, want) {
		t.Errorf("the learner has %v, want %v", got, want)
	}
}
