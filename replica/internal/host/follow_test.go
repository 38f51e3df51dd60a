package host

import (
	"encoding/binary"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/bubble"
	"github.com/skshohagmiah/clusterkit/replica/internal/fields"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
	"github.com/skshohagmiah/clusterkit/topology"
)

// TestAHandOverIsWaitedFor: whoever asked a primary that is handing its role over has its
// answer sooner than the successor could give one.
func TestAHandOverIsWaitedFor(t *testing.T) {
	t.Parallel()
	handing := &clusterkit.Partition{
		Primary: "a", Move: &topology.Move{From: "a", To: "b", Stage: topology.StageRevoke},
	}
	if handing.Serving() != "" {
		t.Fatal("a primary that hands over takes new requests")
	}
	if !finishes(handing, "a") || finishes(handing, "b") || finishes(&clusterkit.Partition{Primary: "b"}, "a") {
		t.Error("only the primary answers what it was asked, until it is replaced")
	}
}

// TestACallWaitsForItsVersion: a new primary that has not heard of its role answers once it has.
func TestACallWaitsForItsVersion(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		h := &Host{ctx: t.Context(), c: Config{Serve: func(request []byte, answer func([]byte)) { answer(request) }}}
		var said []string
		ask := func(version uint64) {
			request := binary.LittleEndian.AppendUint64([]byte("who leads?"), version)
			h.serve(request, func(b []byte) { said = append(said, string(b)) })
			clear(request) // it is valid until serve returns
			synctest.Wait()
		}
		h.topology.grow(4)
		if ask(4); len(said) != 1 {
			t.Error("a call of a version that is known is not answered at once")
		}
		if ask(6); len(said) != 1 {
			t.Error("a call was answered by an older version than its sender's")
		}
		h.topology.grow(5)
		if synctest.Wait(); len(said) != 1 {
			t.Error("a call was answered by an older version than its sender's")
		}
		h.topology.grow(6)
		if synctest.Wait(); len(said) != 2 || said[1] != "who leads?" {
			t.Errorf("answered %q when the version was there", said)
		}
	})
}

// TestANewPrimaryTakesChangesAtOnce: they go along with the mark of its epoch, and reads alone
// wait until all replicas have that on disk.
func TestANewPrimaryTakesChangesAtOnce(t *testing.T) {
	t.Parallel()
	durable(t, 3, func(l hosts) {
		old := l.Primary(0)
		to := l.Running()[1]
		if to.Kit.GetMyNodeID() == old.Kit.GetMyNodeID() {
			to = l.Running()[2]
		}
		if err := old.Kit.Admin().MovePartition(l.T.Context(), topology.Name(0),
			"", to.Kit.GetMyNodeID()); err != nil {
			t.Fatal(err)
		}
		look := func(State) {}
		for !to.Kit.IsPrimary(to.Kit.Snapshot().Partitions[0]) ||
			to.App.Lead(to.Kit.Snapshot().Partitions[0], look) != nil {
			time.Sleep(100 * time.Microsecond)
		}
		p := to.Kit.Snapshot().Partitions[0]
		if err := to.App.Read(p, look); !errors.Is(err, ErrNotPrimary) {
			t.Errorf("it reads (%v) before the mark of its epoch is on any disk", err)
		}
		done := make(chan error, 1)
		to.App.Propose(p, []byte{1}, false, func(_ any, err error) { done <- err })
		if err := <-done; err != nil {
			t.Errorf("it refuses a change: %v", err)
		}
		if err := to.App.Read(p, look); err != nil {
			t.Errorf("it does not read when a change is answered: %v", err)
		}
	})
}

// TestALateEndForgetsNothing: hooks tell of versions one after the other, and may still be at one in which
// the node does not hold a partition when it has answered for it in the next.
func TestALateEndForgetsNothing(t *testing.T) {
	t.Parallel()
	virtual(t, 1, 0, func(l hosts) {
		n := l.Running()[1]
		now := n.Kit.Snapshot().Version
		time.Sleep(time.Second) // its hooks are called
		if _, err := l.add(n, 0, false); err != nil {
			l.T.Fatal(err)
		}
		end := clusterkit.Transition{Partition: 0, Version: now - 1, After: clusterkit.RoleNone}
		if err := n.App.transition(l.T.Context(), end); err != nil {
			l.T.Fatal(err)
		}
		if sum, err := l.add(n, 0, false); sum != 2 || err != nil {
			l.T.Errorf("two changes of one are %d, %v", sum, err)
		}
	})
}

// TestOnlyNewsIsTold: a partition hears of its own changes, and of all that befalls nodes.
func TestOnlyNewsIsTold(t *testing.T) {
	t.Parallel()
	a, b, n := &clusterkit.Partition{Index: 0}, &clusterkit.Partition{Index: 1}, []*clusterkit.Node{{ID: "a"}}
	before := &clusterkit.Topology{Nodes: n, Partitions: []*clusterkit.Partition{a, b}}
	changed := &clusterkit.Partition{Index: 1, Epoch: 2}
	for what, c := range map[string]struct {
		now  *clusterkit.Topology
		want int
	}{
		"nothing":     {&clusterkit.Topology{Nodes: n, Partitions: []*clusterkit.Partition{a, b}}, 0},
		"a partition": {&clusterkit.Topology{Nodes: n, Partitions: []*clusterkit.Partition{a, changed}}, 1},
		"a split":     {&clusterkit.Topology{Nodes: n, Partitions: []*clusterkit.Partition{a, b, changed}}, 1},
		"a node": {
			&clusterkit.Topology{Nodes: []*clusterkit.Node{{ID: "a"}}, Partitions: []*clusterkit.Partition{a, b}}, 2,
		},
		"another node": {&clusterkit.Topology{Nodes: append(n, n[0]), Partitions: []*clusterkit.Partition{a, b}}, 2},
	} {
		if got := news(before, c.now); len(got) != c.want {
			t.Errorf("%s has changed: %d partitions are told, want %d", what, len(got), c.want)
		}
	}
}

// TestAPrimaryIsNotLeftWaiting: in a quiet partition no later change shows a gap. So a copy says
// what it lacks again when that may be lost, and when it comes to know a primary that it has ignored.
func TestAPrimaryIsNotLeftWaiting(t *testing.T) {
	t.Parallel()
	virtual(t, 1, 0, func(l hosts) {
		h := l.Running()[1].App
		l.Stop(1) // the test is its network and its topology
		p := h.part(9)
		refuses := func(node string) (found bool) {
			b, _ := h.gather(node, p.index, nil)
			for r := (fields.Reader{B: b}); len(r.B) > 0 && !found; {
				_, _ = r.Uvarint(), r.Uvarint()
				found = replog.ReadStanding(&r).Refused
			}
			return found
		}
		turn := func(epoch uint64, primary string) {
			now := &clusterkit.Partition{Epoch: epoch, Primary: primary}
			p.turn(&clusterkit.Topology{Version: epoch}, now, &clusterkit.Replica{Session: 1})
		}
		greeting := replog.Append{Epoch: 2, Session: 1, Prev: replog.Place{Epoch: 2, Index: 5}, Ask: true}
		p.accept("other", greeting)
		turn(1, "")
		if turn(2, "other"); !refuses("other") {
			l.T.Error("a primary that came before its topology has no answer")
		}
		if p.accept("other", greeting); !refuses("other") || refuses("other") {
			l.T.Error("a gap is not told once")
		}
		if h.lost("other"); !refuses("other") {
			l.T.Error("a refusal that may be lost is not repeated")
		}
		p.accept("other", replog.Append{Epoch: 2, Session: 1})
		if h.lost("other"); refuses("other") {
			l.T.Error("a refusal is repeated although the primary has heeded it")
		}
	})
}
