package failover

import (
	"slices"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

const ms = time.Millisecond

// witness is the Recorder of node "a" and its topology. The UUID of a node is its ID.
type witness struct {
	*Recorder
	t        *testing.T
	topology *topology.Topology
	self     topology.Incarnation
}

// runWitness runs a test in virtual time, on three nodes with these replicas. The first one is the primary.
//
//	partition 0: a b c    partition 1: b a c    partition 2: b a c    partition 3: c
func runWitness(t *testing.T, test func(*testing.T, *witness)) {
	bubble.Test(t, func(t *testing.T) {
		w := &witness{
			Recorder: NewRecorder(), t: t, topology: &topology.Topology{},
			self: topology.Incarnation{UUID: "a", Number: 1},
		}
		w.commit(fsm.Bootstrap{
			ClusterID: "id", Hash: "xxhash64",
			Config: topology.Config{ClusterName: "test", PartitionCount: 4, ReplicationFactor: 3},
		})
		w.commit(register("a", 1), register("b", 1), register("c", 1))
		for i, replicas := range [][]string{{"a", "b", "c"}, {"b", "a", "c"}, {"b", "a", "c"}, {"c"}} {
			w.commit(fsm.Place{Partition: i, Replicas: replicas})
			for _, node := range replicas[1:] {
				w.finishCopy(i, node)
			}
		}
		w.LeaseRenewed(0, 24*time.Hour) // The tests of other events need not renew it.
		time.Sleep(time.Hour)
		test(t, w)
	})
}

func register(id string, incarnation uint64) fsm.Command {
	return fsm.RegisterNode{Node: topology.Node{
		ID: id, UUID: id, Incarnation: incarnation, Name: id, Weight: 1,
		IP: id + ":1", RaftAddr: id + ":2", GossipAddr: id + ":3",
	}}
}

func (w *witness) commit(commands ...fsm.Command) {
	w.t.Helper()
	before := w.topology
	after, outcomes := fsm.Apply(before, before.Version+1, fsm.Entry{Commands: commands})
	for i, outcome := range outcomes {
		if !outcome.Changed() {
			w.t.Fatalf("%+v: %+v", commands[i], outcome)
		}
	}
	w.topology = after
	w.Apply(before, after, w.self)
}

func (w *witness) finishCopy(partition int, node string) {
	w.t.Helper()
	w.commit(fsm.Ack{
		Partition: partition, Node: node, Incarnation: w.topology.Node(node).Incarnation,
		Session: w.topology.Partitions[partition].Replica(node).Session, Step: fsm.AckCopied,
	})
}

func (w *witness) fail(node string, reason topology.DownReason) ID {
	w.t.Helper()
	w.commit(fsm.FailNode{Node: node, UUID: node, Incarnation: w.topology.Node(node).Incarnation, Reason: reason})
	return ID{Node: node, Version: w.topology.Version}
}

func (w *witness) get(id ID) Failover {
	w.t.Helper()
	f, ok := w.Find(id)
	if !ok {
		w.t.Fatalf("the recorder has no failover %+v", id)
	}
	return f
}

func TestRecorder_ChoosesTheOrigin(t *testing.T) {
	t.Parallel()
	var (
		request   = func(r *Recorder) { r.LeaseRequested("b") }
		expiry    = func(r *Recorder) { r.LeaseEnded("b") }
		pingFromB = func(r *Recorder) { r.PingReceived("b") }
		pingFromC = func(r *Recorder) { r.PingReceived("c") }
		noPings   = (*Recorder).PingsStopped
		elected   = (*Recorder).Elected
		crash     = func(r *Recorder) { r.CrashConfirmed(topology.Incarnation{UUID: "b", Number: 1}, 3*ms) }
		oldCrash  = func(r *Recorder) { r.CrashConfirmed(topology.Incarnation{UUID: "b", Number: 9}, 3*ms) }
	)
	type events = []func(*Recorder)
	// The events and the commit are 10 ms apart.
	for name, test := range map[string]struct {
		events              events
		reason              topology.DownReason
		origin              Origin
		detected, committed time.Duration
	}{
		"crash":         {events{request, crash}, topology.DownCrash, OriginConnectionClosed, 3 * ms, 13 * ms},
		"quick restart": {events{request, crash}, topology.DownRestarted, OriginConnectionClosed, 3 * ms, 13 * ms},
		"reboot": {
			events{request, oldCrash, expiry}, topology.DownRestarted, OriginLastContact, 20 * ms, 30 * ms,
		},
		"refuted crash": {events{crash, request, expiry}, topology.DownSilence, OriginLastContact, 10 * ms, 20 * ms},
		"silent follower": {
			events{request, request, expiry}, topology.DownSilence, OriginLastContact, 10 * ms, 20 * ms,
		},
		"announced stop": {events{request}, topology.DownStopped, OriginLastContact, 10 * ms, 10 * ms},
		"another's ping": {events{pingFromB, pingFromC}, topology.DownSilence, OriginCommit, 0, 0},
		"never heard from": {
			events{pingFromC, elected, expiry}, topology.DownSilence, OriginElection, 10 * ms, 20 * ms,
		},
		"silent leader": {
			events{pingFromB, noPings, noPings, elected, expiry},
			topology.DownSilence, OriginLastContact, 10 * ms, 50 * ms,
		},
		"pings resume": {
			events{pingFromB, noPings, pingFromB, request, noPings},
			topology.DownSilence, OriginLastContact, 10 * ms, 20 * ms,
		},
	} {
		t.Run(name, func(t *testing.T) {
			runWitness(t, func(t *testing.T, w *witness) {
				for _, event := range test.events {
					event(w.Recorder)
					time.Sleep(10 * ms)
				}
				id := w.fail("b", test.reason)
				w.UseOwnTiming(id, false)
				want := Timing{MeasuredBy: "a", Origin: test.origin, Detected: test.detected, Committed: test.committed}
				if got := w.get(id); got.Timing != want || got.Cause != Cause(test.reason) {
					t.Errorf("got %+v, want %+v", got, want)
				}
			})
		})
	}
}

// The leader's durations are far from anything that this node has observed.
func TestRecorder_ContinuesACopiedTiming(t *testing.T) {
	t.Parallel()
	runWitness(t, func(t *testing.T, w *witness) {
		id := w.fail("b", topology.DownSilence)
		want := []Partition{{1, "b", w.topology.Partitions[1].Primary}, {2, "b", w.topology.Partitions[2].Primary}}
		if got := w.get(id); !slices.Equal(got.Partitions, want) || got.Timing != (Timing{}) {
			t.Errorf("got %+v, want %v and no timing", got, want)
		}
		timing := Timing{MeasuredBy: "c", Origin: OriginLastContact, Detected: 500 * ms, Committed: 510 * ms}
		w.CopyTiming(id, timing)
		time.Sleep(5 * ms)
		w.UseOwnTiming(id, false)
		w.MarkServed(id)
		time.Sleep(time.Second)
		w.MarkServed(id)
		timing.Served, timing.IsServed = 515*ms, true
		if got := w.get(id).Timing; got != timing {
			t.Errorf("got %+v, want %+v", got, timing)
		}

		w.commit(register("b", 2))
		for _, partition := range []int{1, 2, 0} { // b was only a replica of partition 0.
			if w.get(id).IsReplicated {
				t.Fatalf("the failover is complete before the copy of partition %d", partition)
			}
			time.Sleep(time.Second)
			w.finishCopy(partition, "b")
		}
		if got := w.get(id); !got.IsReplicated || got.Replicated != 4515*ms {
			t.Errorf("got %+v, want full replication after 4.515 s", got)
		}
		totals := w.Totals()["silence"]
		buckets := totals.Buckets()
		if totals.Served != 1 || totals.Sum != 515*ms || buckets[.5] != 0 || buckets[1] != 1 {
			t.Errorf("got %+v, want one failover of 515 ms", totals)
		}
	})
}

func TestRecorder_FollowsAnOfflinePartition(t *testing.T) {
	t.Parallel()
	runWitness(t, func(t *testing.T, w *witness) {
		id := w.fail("c", topology.DownCrash)
		offline := w.get(id)
		_, revision := w.ChangedSince(0)
		w.commit(register("c", 2))
		if w.topology.Partitions[3].Primary == "" {
			w.commit(fsm.PromoteReplica{Partition: 3, Version: w.topology.Partitions[3].Version})
		}
		changed, _ := w.ChangedSince(revision)
		if len(changed) != 1 || !slices.Equal(changed[0].Partitions, []Partition{{3, "c", "c"}}) {
			t.Errorf("got the changes %+v, want the return of partition 3", changed)
		}
		if offline.Refusal.Offline != 1 || offline.Partitions[0].NewPrimary != "" {
			t.Errorf("got %+v in the first snapshot, want an offline partition", offline.Partitions)
		}
	})
}

func TestRecorder_IgnoresOtherCommits(t *testing.T) {
	t.Parallel()
	for name, commit := range map[string]func(*witness){
		"its own failover": func(w *witness) { w.fail("a", topology.DownSilence) },
		"a node without primaries": func(w *witness) {
			w.commit(register("d", 1))
			w.fail("d", topology.DownCrash)
		},
		"the log of an earlier process": func(w *witness) {
			w.self.Number = 2
			w.fail("b", topology.DownCrash)
		},
		"a snapshot from before its registration": func(w *witness) {
			before := w.topology
			w.self.Number = 2
			w.fail("b", topology.DownCrash)
			w.fail("a", topology.DownCrash)
			w.commit(register("a", 2))
			w.Apply(before, w.topology, w.self)
		},
	} {
		t.Run(name, func(t *testing.T) {
			runWitness(t, func(t *testing.T, w *witness) {
				commit(w)
				if got, _ := w.ChangedSince(0); len(got) != 0 {
					t.Errorf("got %+v, want no failover", got)
				}
			})
		})
	}
}

func TestRecorder_IsBounded(t *testing.T) {
	t.Parallel()
	runWitness(t, func(t *testing.T, w *witness) {
		var ids []ID
		for incarnation := range uint64(MaxFailovers + 10) {
			w.CrashConfirmed(w.topology.Node("c").Process(), 0)
			ids = append(ids, w.fail("c", topology.DownCrash))
			w.commit(register("c", incarnation+2))
			if p := w.topology.Partitions[3]; p.Primary == "" {
				w.commit(fsm.PromoteReplica{Partition: 3, Version: p.Version})
			}
		}
		if got, _ := w.ChangedSince(0); len(got) != MaxFailovers || got[0].ID != ids[10] {
			t.Errorf("got %d failovers from %+v, want the last %d", len(got), got[0].ID, MaxFailovers)
		}
		if got := w.Totals()["crash"].Failovers; got != MaxFailovers+10 {
			t.Errorf("the counter is %d, want %d", got, MaxFailovers+10)
		}
		if crashes := w.evidence.crashes; len(crashes) != 0 {
			t.Errorf("the recorder keeps %d old crashes", len(crashes))
		}
	})
}

func TestRecorder_KeepsLateDurationsOutOfTheTotals(t *testing.T) {
	t.Parallel()
	runWitness(t, func(t *testing.T, w *witness) {
		id := w.fail("b", topology.DownCrash)
		time.Sleep(time.Second)
		w.UseOwnTiming(id, true)
		w.MarkServed(id)
		got, totals := w.get(id), w.Totals()["crash"]
		if !got.IsServed || !got.IsLate || totals.Failovers != 1 || totals.Served != 0 {
			t.Errorf("got %+v and %+v, want a late duration that only the counter includes", got, totals)
		}
	})
}
