package host

import (
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/topology"
)

// slowly has each call of a method take so long, and returns how many were under way at once, at most.
func slowly(s *script, method string, takes time.Duration) (most *atomic.Int64) {
	var now atomic.Int64
	most = new(atomic.Int64)
	s.play(func(one step) error {
		if one.method == method {
			s.mu.Lock()
			most.Store(max(most.Load(), now.Add(1)))
			s.mu.Unlock()
			time.Sleep(takes)
			now.Add(-1)
		}
		return nil
	})
	return most
}

// served returns when a partition answers a read.
func (l hosts) served(p int) {
	for range 6000 {
		if n := l.Primary(p); n != nil && n.App.Read(n.Kit.Snapshot().Partitions[p], func(State) {}) == nil {
			return
		}
		time.Sleep(10 * time.Millisecond)
	}
	l.T.Fatalf("nobody serves partition %d", p)
}

// TestAskedForComesFirst: a node serves each partition as soon as it has read its file, and applied the
// rest of its log. It does either for two at a time, and next for the one that a caller waits for.
func TestAskedForComesFirst(t *testing.T) {
	for method, takes := range map[string]time.Duration{"Restore": 10 * time.Second, "Apply": patience / 4} {
		runScripted(t, 1, func(l hosts, s *script) {
			for p := range 6 {
				if l.must(p); method == "Restore" {
					l.add100(p)
				}
			}
			for wanted := 5; wanted > 2; wanted-- { // one of them is not among the two that begin at once
				l.cut(1)
				most := slowly(s, method, takes)
				l.Start(1)
				l.served(wanted)
				var steps []step
				for _, one := range s.of(method) {
					if !slices.Contains(steps, one) {
						steps = append(steps, one)
					}
				}
				if at := slices.Index(steps, step{method, "node-1", wanted}); at > 3 || most.Load() != 2 {
					l.T.Errorf("partition %d is asked for; %d at once: %v", wanted, most.Load(), steps)
				}
				for p := range 6 {
					l.served(p)
				}
			}
		})
	}
}

// TestRank: what waits for this node comes first, then what the fewest other nodes have.
func TestRank(t *testing.T) {
	const in, learns = topology.ReplicaInSync, topology.ReplicaLearner
	now := &topology.Topology{}
	for _, id := range []string{"a", "b", "self"} {
		now.Nodes = append(now.Nodes, &topology.Node{ID: id, State: topology.NodeActive})
	}
	for _, replicas := range [][]topology.Replica{ // in the order that is wanted
		{{Node: "a", State: in}, {Node: "b", State: in}, {Node: "self", State: in}},
		{{Node: "a", State: in}, {Node: "b", State: learns}, {Node: "self", State: learns}},
		{{Node: "a", State: in}, {Node: "b", State: in}, {Node: "self", State: learns}},
		{{Node: "a", State: in}},
	} {
		now.Partitions = append(now.Partitions, &topology.Partition{Replicas: replicas})
	}
	for i := 1; i < len(now.Partitions); i++ {
		if before, this := rank(now, i-1, "self"), rank(now, i, "self"); before >= this {
			t.Errorf("partition %d has rank %d, and the one before %d", i, this, before)
		}
	}
}

// TestUnreadIsKept: what the node's log has of a partition whose file is still being read outlasts a
// round of that log, and a crash. What the file has takes no room there.
func TestUnreadIsKept(t *testing.T) {
	runScripted(t, 1, func(l hosts, s *script) {
		l.bulk = 100 << 10
		for range 55 { // a third of the log, which would be written again and again
			l.must(0)
			time.Sleep(20 * time.Millisecond)
		}
		l.bulk = 1
		l.must(0)
		l.cut(1)
		read := make(chan struct{})
		s.play(func(one step) error {
			if one == (step{"Restore", "node-1", 0}) {
				<-read
			}
			return nil
		})
		l.Start(1)
		l.bulk = 200 << 10
		l.add100(1)
		l.cut(1)
		close(read)
		l.Start(1)
		if got := l.must(0); got != 57 {
			l.T.Errorf("the sum is %d, want 57", got)
		}
	})
}

// TestNewestUnreadCopyServes: when all nodes were down, the newest copy counts, also beside an old disk
// that is read much sooner. It serves while other partitions are not read yet.
func TestNewestUnreadCopyServes(t *testing.T) {
	runScripted(t, 3, func(l hosts, s *script) {
		old := l.Primary(5).Kit.GetMyNodeID()
		for p := range 6 {
			l.add100(p)
		}
		l.cut(1, 2, 3)
		backup := l.disks[old].Restart(l.order)
		l.disks[old] = l.disks[old].Restart(l.order)
		for i := 1; i <= 3; i++ {
			l.Start(i)
		}
		l.Healthy()
		l.must(5)
		l.cut(1, 2, 3)
		l.disks[old] = backup
		s.play(func(one step) error {
			if one.method == "Restore" && one.node != old {
				time.Sleep(5 * time.Second)
			}
			return nil
		})
		for i := 1; i <= 3; i++ {
			l.Start(i)
		}
		began := l.Now()
		l.served(5)
		if got, took := l.must(5), l.Now()-began; got != 102 || took >= 14*time.Second {
			l.T.Errorf("the sum is %d after %v, want 102 before three files can be read in a row", got, took)
		}
		l.Healthy()
	})
}
