package rebalance

import (
	"slices"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/topology"
)

// missing counts the partitions with fewer live in-sync replicas than wanted.
func (w *world) missing() int {
	n := 0
	for _, p := range w.top.Partitions {
		if w.top.Live(p) < w.top.Config.ReplicationFactor {
			n++
		}
	}
	return n
}

// work plans and has hooks succeed for so long, but for copies to one node,
// which hang: every second, and in hours ever more seldom.
func (w *world) work(d time.Duration, hanging int) {
	w.t.Helper()
	for end := w.now + d; w.now < end; w.now += max(time.Second, d/1000) {
		for range 100 {
			out := w.plan()
			if len(out.Commands) > 0 {
				w.apply(out.Commands...)
				continue
			}
			if !w.acksBut(id(hanging)) {
				break
			}
		}
	}
}

// acksBut acknowledges what every node but one is asked for; false if nothing is.
func (w *world) acksBut(hanging string) bool {
	var cmds []topology.Command
	for i, p := range w.top.Partitions {
		for _, r := range p.Replicas {
			if n := w.top.Node(r.Node); r.Node != hanging && r.State == topology.ReplicaLearner &&
				n.State == topology.NodeActive && p.Primary != "" {
				cmds = append(cmds, topology.Ack{
					Partition: i, Node: r.Node, Incarnation: n.Incarnation, Session: r.Session,
					Step: topology.AckCopied,
				})
			}
		}
		if m := p.Move; m != nil && m.Stage == topology.StageRevoke {
			cmds = append(cmds, topology.Ack{
				Partition: i, Node: m.From, Incarnation: w.top.Node(m.From).Incarnation, Session: m.Session,
				Step: topology.AckRevoked,
			})
		}
	}
	if len(cmds) > 0 {
		w.apply(cmds...)
	}
	return len(cmds) > 0
}

// TestHangingCopiesHoldUpNoHealing: a node joins, and its copies hang; another
// one dies for good. What that one held is copied to others all the same, and
// the partitions that hang follow when their copies are given up.
func TestHangingCopiesHoldUpNoHealing(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 16, 3, 4)
	w.settle()
	w.join(4)
	w.work(10*time.Second, 4)
	hang := 0
	for _, p := range w.top.Partitions {
		if r := p.Replica(id(4)); r != nil && r.State == topology.ReplicaLearner {
			hang++
		}
	}
	if hang == 0 {
		t.Fatal("nothing is copied to the new node")
	}
	w.mark(3, topology.MemberDead, topology.EvidenceCrash)
	w.work(2*time.Minute, 4)
	if n := w.missing(); n > hang {
		t.Errorf("%d partitions lack a replica while %d copies hang", n, hang)
	}
	w.work(3*time.Hour, 4)
	if n := w.missing(); n > 0 {
		t.Errorf("%d partitions lack a replica after the copies were given up", n)
	}
}

// TestAFailedCopyIsTriedAgain: a copy that was given up is tried after a minute,
// then ever more seldom, for as long as it fails.
func TestAFailedCopyIsTriedAgain(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1, 2, 2)
	var tries []time.Duration
	for end := 10 * time.Hour; w.now < end; w.now += 10 * time.Second {
		for range 10 {
			out := w.plan()
			if len(out.Commands) == 0 {
				break
			}
			w.apply(out.Commands...)
		}
		p := w.top.Partitions[0]
		for _, r := range p.Replicas {
			if r.State == topology.ReplicaLearner {
				tries = append(tries, w.now)
				w.apply(topology.Ack{
					Partition: 0, Node: r.Node, Incarnation: 1, Session: r.Session, Step: topology.AckFailed,
					Detail: "the disk is full",
				})
			}
		}
	}
	if len(tries) < 10 || len(tries) > 20 || tries[1]-tries[0] > 2*retryCopy {
		t.Fatalf("%d tries in 10 hours, at %v", len(tries), tries)
	}
	for i := 2; i < len(tries); i++ {
		if before, pause := tries[i-1]-tries[i-2], tries[i]-tries[i-1]; pause < before-time.Minute ||
			pause > retrySeldom+time.Minute {
			t.Errorf("try %d came %v after the one before, that %v after its own", i, pause, before)
		}
	}
}

// TestAMassFailureEnds: what two of five nodes held together is healed as after
// any other loss where a single copy is left, and everywhere when the pause ends;
// who was lost stands in the pause.
func TestAMassFailureEnds(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 64, 3, 5)
	w.settle()
	for _, i := range []int{3, 4} {
		w.mark(i, topology.MemberDead, topology.EvidenceCrash)
	}
	w.work(90*time.Second, -1)
	pause := w.top.Pause
	if pause == nil || pause.Reason != topology.PauseMassFailure || pause.Note != "lost at once: node-03, node-04" ||
		pause.TTL != massPause {
		t.Fatalf("the pause is %+v", pause)
	}
	for _, p := range w.top.Partitions {
		if n := w.top.Live(p); n < 2 {
			t.Errorf("%s has %d live copies after 90 s", p.ID, n)
		}
	}
	if w.missing() == 0 {
		t.Error("everything was copied at once")
	}
	w.work(massPause, -1)
	if n := w.missing(); n > 0 || w.top.Pause != nil {
		t.Errorf("%d partitions lack a replica after the pause: %+v", n, w.top.Pause)
	}
}

// TestMachinesReplacedOneByOne: a new node joins, an old one stops for good, and
// so on, faster than HealAfter. No partition is ever without a live copy if each
// step waits until none depends on a single one; a single restart copies nothing.
func TestMachinesReplacedOneByOne(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 32, 3, 3)
	w.settle()
	stop := func(i int) {
		w.apply(topology.FailNode{Node: id(i), UUID: "u-" + id(i), Incarnation: 1, Reason: topology.DownStopped})
		w.mark(i, topology.MemberLeft, topology.EvidenceNone)
	}
	for i := 1; i < 6; i++ { // node-00 is the leader of these plans
		w.join(i + 2)
		for range 30 {
			w.work(time.Second, -1)
			if !slices.ContainsFunc(w.top.Partitions, func(p *topology.Partition) bool { return w.top.Live(p) < 2 }) {
				break
			}
		}
		stop(i)
		for _, p := range w.top.Partitions {
			if w.top.Live(p) == 0 {
				t.Fatalf("%s has no live copy after %d replacements in %v", p.ID, i, w.now)
			}
		}
	}
	if w.now > time.Minute {
		t.Errorf("five replacements took %v", w.now)
	}
}

// TestEmptyPartitionsTakeFewRounds: thirty nodes that start together share
// partitions that have nothing to copy in few entries of the log, and no replica is
// copied twice.
func TestEmptyPartitionsTakeFewRounds(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 256, 3, 1)
	w.settle()
	for i := range 29 {
		w.join(i + 1)
	}
	w.plan()
	w.later(2 * time.Second)
	before := w.index
	w.settle()
	w.healthy(t, "thirty nodes")
	if rounds := w.index - before; rounds > 60 {
		t.Errorf("%d entries, want at most 60", rounds)
	}
	if least := 3*256 - 3*256/30 - 1; w.copies < least || w.copies > least+1 {
		t.Errorf("%d copies, want the %d replicas that the first node does not keep", w.copies, least)
	}
}

// TestQuickCopiesAreForgotten: how quick copies were says nothing of what has been
// written since, so that the next ones begin as carefully as the first.
func TestQuickCopiesAreForgotten(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		rest time.Duration
		wide bool
	}{{time.Second, true}, {quickFor, false}} {
		w := newWorld(t, 256, 3, 1)
		w.settle()
		for i := range 9 {
			w.join(i + 1)
		}
		w.plan()
		w.later(2 * time.Second)
		w.settle()
		w.later(tc.rest)
		in := Input{Topology: w.top, Memory: Observe(w.memory, w.top, w.now)}
		if n := in.throttle().of(w.top.Node(id(0))); (n > 2) != tc.wide {
			t.Errorf("%v later: %d copies at a time for a node", tc.rest, n)
		}
	}
}

// TestANodesOwnCopiesWidenItsLimit: a node that joins right after others have been filled
// quickly is given two copies at first, since its own may hang, and more as they succeed.
func TestANodesOwnCopiesWidenItsLimit(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name string
		take []time.Duration // how long the copies take that are under way together
		want []int           // how many those are, and the next ones
	}{
		{"quick ones", []time.Duration{0, 0}, []int{2, 4, 8}},
		{"a slow one", []time.Duration{0, quickCopy}, []int{2, 4, 2}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			w := newWorld(t, 64, 3, 4)
			w.settle()
			w.join(4)
			w.plan()
			w.later(joinQuiet)
			for i, want := range tc.want {
				for out := w.plan(); len(out.Commands) > 0; out = w.plan() {
					w.apply(out.Commands...)
				}
				got := 0
				for _, p := range w.top.Partitions {
					if r := p.Replica(id(4)); r != nil && r.State == topology.ReplicaLearner {
						got++
					}
				}
				if got != want {
					t.Fatalf("look %d: %d copies to the new node, want %d", i, got, want)
				}
				if i < len(tc.take) {
					w.later(tc.take[i])
					w.plan()
					w.acks()
				}
			}
		})
	}
}

// TestSlowCopiesAreFew: copies that take a second or more leave the limits where
// they are, however many nodes there are and however quick others have been.
func TestSlowCopiesAreFew(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name   string
		quick  int // rounds of copies that take no time, before those that do
		limits topology.Settings
		most   int
	}{
		{"from the start", 0, topology.Settings{}, 2},
		{"after quick ones", 5, topology.Settings{}, 2},
		{"with a limit that was set, quick ones too", 5, topology.Settings{NodeCopies: 3}, 3},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			w := newWorld(t, 256, 3, 1)
			w.limits = tc.limits
			w.settle()
			for i := range 9 {
				w.join(i + 1)
			}
			w.plan()
			w.later(2 * time.Second)
			for round := range 12 {
				for out := w.plan(); len(out.Commands) > 0; out = w.plan() {
					w.apply(out.Commands...)
				}
				copying := 0
				for _, p := range w.top.Partitions {
					for _, r := range p.Replicas {
						if r.State == topology.ReplicaLearner {
							copying++
						}
					}
				}
				// The first slow round was begun when all had been quick.
				if (round > tc.quick || tc.limits.NodeCopies > 0) && copying > tc.most {
					t.Fatalf("round %d: %d copies from one node at a time, want at most %d", round, copying, tc.most)
				}
				if round >= tc.quick {
					w.later(time.Second)
					w.plan()
				}
				w.acks()
			}
		})
	}
}
