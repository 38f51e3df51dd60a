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

// TCP does not retransmit sooner because leases are short. Under packet loss, the leader must outwait that. It must
// not mistake the small delays of a busy machine for loss.
func TestGranter_LossGraceWithShortestLease(t *testing.T) {
	t.Parallel()
	const ms, minRetransmissionTimeout = time.Millisecond, 200 * time.Millisecond
	for _, c := range []struct {
		delay, quietFor  time.Duration
		minWait, maxWait time.Duration
	}{
		{delay: 5 * ms, maxWait: expiryBound(MinDuration)},
		{delay: retransmissionDelay, minWait: minRetransmissionTimeout * 3 / 2, maxWait: 600 * ms},
		{delay: retransmissionDelay, quietFor: 2 * time.Second, maxWait: expiryBound(MinDuration)},
	} {
		nodes := registeredNodes(1, 2)
		g, tuner := newGranter(1, MinDuration), durationTuner{duration: MinDuration}
		g.SetNodes(nodes, "", 0)
		now := time.Minute
		respond := func(node Node, delay time.Duration) {
			now += 10 * ms
			round, _ := g.StartRound(now)
			now += delay + time.Microsecond
			g.HandlePong(node.Incarnation, 1, round, round, 0, now)
			g.DetectLoss(node.Incarnation, now)
			g.SetDuration(tuner.observe(g.TakeMaxLatency(), MinDuration, now))
		}
		for _, delay := range []time.Duration{0, c.delay} {
			respond(nodes[0], delay)
			respond(nodes[1], delay)
		}
		for end := now + c.quietFor; now < end; {
			respond(nodes[1], 0)
		}
		if wait := g.State(nodes[1], now).Remaining; wait < c.minWait || wait > c.maxWait {
			t.Errorf("%+v: the leader waits %v", c, wait)
		}
	}
}
