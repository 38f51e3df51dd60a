package host

import (
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/replica/internal/lab"
)

// TestAnswersAlone: a primary that nobody hears answers as many changes as it may, and no
// more. Those are lost when another one leads, which is told; the first one gives up what it
// has, and all copies are the same again.
func TestAnswersAlone(t *testing.T) {
	const lag = 10
	var mu sync.Mutex
	var losses []Loss
	lab.Run(t, 3, true, func(ck *clusterkit.ClusterKit) *Host {
		h := New(Config{
			Kit: ck, Name: "counter", Open: func(int) (State, error) { return &counter{}, nil }, Lag: lag,
			OnLoss: func(l Loss) {
				mu.Lock()
				defer mu.Unlock()
				if l.Partition == 0 {
					losses = append(losses, l)
				}
			},
		})
		ck.Attach(h)
		return h
	}, func(all *lab.Lab[*Host]) {
		l := hosts{all, nil, rand.New(rand.NewPCG(7, 7)), 1, new(atomic.Int64)} //#nosec G404 -- nothing is random here
		for range 5 {
			l.must(0)
		}
		time.Sleep(time.Second)
		first := l.Primary(0)
		before := first.Kit.GetMyNodeID()
		l.Net.Isolate(lab.IP(l.number(first)))
		alone := uint64(0)
		for {
			if _, err := l.add(first, 0, false); err != nil {
				break
			}
			alone++
		}
		if alone != lag {
			l.T.Errorf("%d changes were answered alone, want %d", alone, lag)
		}
		next := l.successor(0, before)
		if sum, err := l.add(next, 0, false); sum != 6 || err != nil {
			l.T.Errorf("the next primary answers %d, %v, want 6", sum, err)
		}
		l.Net.Heal()
		l.Healthy()
		if sum := l.must(0); sum != 7 {
			l.T.Errorf("the sum is %d when all are back, want 7", sum)
		}
		time.Sleep(time.Second)
		for i, n := range l.Running() {
			n.App.Look(0, time.Second, func(s State) {
				if sum := s.(*counter).sum; sum != 7 {
					l.T.Errorf("node %d has %d, want 7", i, sum)
				}
			})
		}
		mu.Lock()
		defer mu.Unlock()
		if len(losses) != 2 || losses[0].Known || losses[0].Changes != lag || !losses[1].Known ||
			losses[1].Changes != lag || losses[1].Node != before {
			l.T.Errorf("losses are %+v, want one of at most %d, and the same when %s is back", losses, lag, before)
		}
	})
}

// successor waits until the others know another primary than the one before.
func (l hosts) successor(partition int, before string) *lab.Node[*Host] {
	l.T.Helper()
	for range 600 {
		for _, n := range l.Running() {
			now := n.Kit.Snapshot().Partitions[partition].Primary
			if me := n.Kit.GetMyNodeID(); now == me && me != before {
				return n
			}
		}
		time.Sleep(100 * time.Millisecond)
	}
	l.T.Fatal("nobody else leads after a minute")
	return nil
}

// number returns that of a node.
func (l hosts) number(n *lab.Node[*Host]) int {
	for i, m := range l.Running() {
		if m == n {
			return i
		}
	}
	l.T.Fatal("the node does not run")
	return 0
}
