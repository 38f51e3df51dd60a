package failover

import (
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

const leaseDuration = 400 * ms

// requireThreeReplicas makes every write need three in-sync replicas. Partition 3 then refuses writes.
func (w *witness) requireThreeReplicas() {
	withTables := *w.topology.Node("a")
	withTables.HasTables = true
	after := *w.topology
	after.Nodes = append([]*topology.Node{&withTables}, after.Nodes[1:]...)
	w.topology = &after
	w.commit(fsm.Configure{Settings: topology.Settings{MinInSyncReplicas: 3}})
}

// loseLease lets the lease of the witness expire, and returns after the given time since its last renewal.
func (w *witness) loseLease(d time.Duration) {
	w.LeaseRenewed(0, leaseDuration)
	time.Sleep(d)
	w.CheckQuorum()
}

func (w *witness) all() []Failover {
	failovers, _ := w.ChangedSince(0)
	return failovers
}

func TestRecorder_WaitsForPartitionsThatRefuseWrites(t *testing.T) {
	t.Parallel()
	runWitness(t, func(t *testing.T, w *witness) {
		w.requireThreeReplicas()
		w.LeaseRequested("b")
		id := w.fail("b", topology.DownSilence)
		time.Sleep(time.Minute)
		got := w.get(id)
		// b was only a follower of partition 0. Partition 3 refuses writes too, but b has no replica of it.
		if got.PartitionCount != 3 || got.Partitions[0] != (Partition{0, "a", "a"}) ||
			got.Refusal != (topology.WriteRefusal{TooFewInSync: 3}) || got.Elapsed != time.Minute {
			t.Errorf("got %+v, want three partitions that have refused writes for a minute", got)
		}

		w.commit(fsm.Configure{Settings: topology.Settings{MinInSyncReplicas: 2}})
		time.Sleep(100 * ms)
		w.UseOwnTiming(id, true) // The delay is small for an outage of this length.
		w.MarkServed(id)
		if totals := w.Totals()["silence"]; totals.Sum != time.Minute+100*ms {
			t.Errorf("got %+v, want the outage in the histogram", totals)
		}
	})
}

func TestRecorder_RecordsALossOfQuorum(t *testing.T) {
	t.Parallel()
	runWitness(t, func(t *testing.T, w *witness) {
		for lapse := range 2 { // Both have the same topology version.
			w.loseLease(8 * time.Second)
			got := w.all()[lapse]
			if got.Cause != CauseQuorumLost || !got.AwaitsQuorum || got.Elapsed != 8*time.Second ||
				got.Detected != leaseDuration || got.PartitionCount != 4 || got.MeasuredBy != "a" {
				t.Errorf("got %+v, want a loss of quorum that has lasted 8 s", got)
			}
			w.LeaseRenewed(0, leaseDuration)
			time.Sleep(100 * ms)
			w.MarkServed(got.ID)
			if got = w.get(got.ID); got.AwaitsQuorum || got.Committed != 8*time.Second || got.Served != 8100*ms {
				t.Errorf("got %+v, want a quorum after 8 s, and writes after 8.1 s", got)
			}
		}
		if totals := w.Totals()[CauseQuorumLost]; totals.Failovers != 2 || totals.Sum != 2*8100*ms {
			t.Errorf("got %+v, want both losses", totals)
		}
	})
}

func TestRecorder_RecordsNoLossOfQuorum(t *testing.T) {
	t.Parallel()
	for name, events := range map[string]func(*witness){
		"during an election": func(w *witness) { w.loseLease(leaseDuration + minQuorumLoss - ms) },
		"while it stops": func(w *witness) {
			w.LeaseRenewed(0, leaseDuration)
			w.LeaseReleased()
			time.Sleep(time.Minute)
			w.CheckQuorum()
		},
	} {
		t.Run(name, func(t *testing.T) {
			runWitness(t, func(t *testing.T, w *witness) {
				events(w)
				if got := w.all(); len(got) != 0 {
					t.Errorf("got %+v, want no failover", got)
				}
			})
		})
	}
}

func TestRecorder_TellsACutOffNodeFromALossOfQuorum(t *testing.T) {
	t.Parallel()
	// The node learns that it is down either before or after it has created the record.
	for _, learnsAfter := range []time.Duration{time.Second, 5 * time.Second} {
		runWitness(t, func(t *testing.T, w *witness) {
			w.loseLease(learnsAfter)
			w.fail("a", topology.DownSilence)
			time.Sleep(8*time.Second - learnsAfter)
			w.LeaseRenewed(0, leaseDuration)
			if got := w.all(); len(got) != 1 || got[0].Cause != CauseCutOff || got[0].Served != 8*time.Second {
				t.Errorf("got %+v, want a node that was cut off for 8 s", got)
			}
			if totals := w.Totals()[CauseQuorumLost]; totals != (Totals{}) {
				t.Errorf("got %+v, want no loss of quorum", totals)
			}
		})
	}
}

// The quorum returns after 8 s. The new leader may have restarted, so it may know nothing about that time.
func TestRecorder_AddsALossOfQuorumToACopiedTiming(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		commitAfter time.Duration // since the quorum returned
		origin      Origin
		committed   time.Duration
		wantOrigin  Origin
		wantServed  time.Duration
	}{
		"a restarted leader":  {time.Second, OriginCommit, 0, OriginQuorumLost, 9073 * ms},
		"a late crash report": {time.Second, OriginConnectionClosed, 500 * ms, OriginQuorumLost, 9073 * ms},
		"an informed leader":  {time.Second, OriginLastContact, 9200 * ms, OriginLastContact, 9273 * ms},
		"a later failure":     {time.Minute, OriginConnectionClosed, 10 * ms, OriginConnectionClosed, 83 * ms},
	} {
		t.Run(name, func(t *testing.T) {
			runWitness(t, func(t *testing.T, w *witness) {
				w.loseLease(8 * time.Second)
				w.LeaseRenewed(0, time.Hour)
				time.Sleep(test.commitAfter)
				id := w.fail("b", topology.DownSilence)
				w.CopyTiming(id, Timing{
					MeasuredBy: "c", Origin: test.origin,
					Committed: test.committed, Served: test.committed + 73*ms, IsServed: true,
				})
				if got := w.get(id); got.Origin != test.wantOrigin || got.Served != test.wantServed {
					t.Errorf("got %+v, want %v since %s", got.Timing, test.wantServed, test.wantOrigin)
				}
			})
		})
	}
}

func TestRecorder_DoesNotMeasureAFailureBeforeItsStart(t *testing.T) {
	t.Parallel()
	runWitness(t, func(t *testing.T, w *witness) {
		w.Recorder = NewRecorder()
		w.Elected()
		w.CrashConfirmed(w.topology.Node("b").Process(), 0)
		time.Sleep(70 * ms)
		id := w.fail("b", topology.DownCrash)
		w.UseOwnTiming(id, false)
		w.MarkServed(id)
		if got, totals := w.get(id), w.Totals()["crash"]; got.Origin != OriginCommit || totals.Served != 0 {
			t.Errorf("got %+v and %+v, want a lower bound that the histogram omits", got.Timing, totals)
		}
	})
}

// All nodes restart after a long stop. Node b leads before it registers, so its ping says nothing about that stop.
func TestRecorder_DoesNotMeasureFromThePingOfANewProcess(t *testing.T) {
	t.Parallel()
	runWitness(t, func(t *testing.T, w *witness) {
		w.Recorder = NewRecorder()
		w.PingReceived("b")
		time.Sleep(200 * ms)
		id := w.fail("b", topology.DownRestarted)
		w.UseOwnTiming(id, false)
		w.MarkServed(id)
		if got, totals := w.get(id), w.Totals()["restarted"]; got.Bound() != BoundLower || totals.Served != 0 {
			t.Errorf("got %+v and %+v, want a lower bound that the histogram omits", got.Timing, totals)
		}
	})
}
