package lease

import (
	"slices"
	"testing"
	"time"
)

func TestGranter_WaitsLongerUnderPacketLoss(t *testing.T) {
	t.Parallel()
	const rounds = 20
	for name, test := range map[string]struct {
		delayed map[uint64][]int // by round: the nodes whose pongs are delayed
		grace   time.Duration
	}{
		"no delay":            {},
		"one node":            {delayed: map[uint64][]int{16: {1}, 18: {1}}},
		"pause of the leader": {delayed: map[uint64][]int{18: {1, 2}}},
		"long ago":            {delayed: map[uint64][]int{2: {1}, 4: {2}}},
		"two nodes":           {delayed: map[uint64][]int{16: {1}, 18: {2}}, grace: lossGrace},
	} {
		nodes := registeredNodes(1, 2, 3)
		g := newGranter(1, DefaultDuration)
		g.SetNodes(nodes, "", 0)
		var now time.Duration
		for range rounds {
			now += time.Second
			round, _ := g.StartRound(now - time.Millisecond)
			for i, node := range nodes {
				arrival := now
				if slices.Contains(test.delayed[round], i) {
					arrival += 50 * time.Millisecond
				}
				g.HandlePong(node.Incarnation, 1, round, round, 0, arrival)
				g.DetectLoss(node.Incarnation, arrival)
			}
		}
		if got, want := g.State(nodes[0], now).Remaining, expiryBound(DefaultDuration)+test.grace; got != want {
			t.Errorf("%s: the leader waits %v, want %v", name, got, want)
		}
	}
}
