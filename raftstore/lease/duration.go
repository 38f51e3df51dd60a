package lease

import (
	"time"

	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

const (
	// DefaultDuration is the default lease duration while nodes respond quickly. A node that hangs or is
	// partitioned stops serving within this time, and the leader replaces it about 100 ms later.
	DefaultDuration = fsm.DefaultLeaseDuration
	// MinDuration is the lower limit of Config.BaseDuration. A lease is renewed twice in its duration, and the
	// Go scheduler's time slice of 10 ms makes more frequent renewals unreliable.
	MinDuration = 20 * time.Millisecond
	// MaxDuration is the upper limit of the lease duration, however slowly nodes respond.
	MaxDuration = 1500 * time.Millisecond
	// maxRoundTrip, about 650 ms, is the longest round trip at which a grant lasts until the next one arrives.
	// A lease loses 102 % of a round trip to grantDuration, and another one between the request and the grant.
	maxRoundTrip = (MaxDuration - MaxDuration/retriesPerLease) * 100 / 202
	// slowRoundTrip, 250 ms, needs the longest lease. A slower node gives up its roles and the leadership, so it hands
	// over while it still has a lease, even if its delay keeps growing.
	slowRoundTrip = MaxDuration / latencyFactor / 2
	// FastRoundTrip is clearly below slowRoundTrip, so that nothing moves among nodes that are about equally slow.
	FastRoundTrip = slowRoundTrip * 4 / 5
	// grantTimeout is how long leases may be late or missing before the node that causes it is replaced.
	grantTimeout = 2 * MaxDuration
	// slowTimeout is how long slow pongs must keep arriving. Those that a single pause has delayed arrive together.
	slowTimeout = time.Second
	// maxLatePongs is grantTimeout in rounds. The leader counts pongs, so that its own pause does not count.
	maxLatePongs = int(grantTimeout / (MaxDuration / retriesPerLease))

	// latencyFactor is the ratio of the lease duration to the highest latency estimate. See
	// estimateLatency.
	latencyFactor = 3
	// stepsPerBase sets the rounding: durations are rounded up to a multiple of base/stepsPerBase. A quorum
	// must confirm each increase. Without rounding, every slightly slower response would restart that
	// confirmation.
	stepsPerBase = 4
	// shrinkDelay is how long responses must stay faster before the duration decreases after a single burst. It
	// shrinks with the base duration, so it is 20 rounds of that.
	shrinkDelay = 4 * time.Second
	// relapseFactor multiplies the delay whenever a decrease proves premature. Each such mistake may have cost a
	// failover, so three of them suffice to reach maxShrinkDelay.
	relapseFactor = 4
	// maxShrinkDelay limits the delay after repeated bursts. The rhythm of the bursts does not depend on the lease.
	maxShrinkDelay = 10 * time.Second
)

// inProportion scales a wait that suits the default lease to the given one. Unlike fsm.ScaleToLease, it also makes the
// wait longer. It is for the steps of opening a stream, which take several round trips: a cluster that needs a lease of
// 1.5 s cannot complete them in the time of a fast one, and every attempt that it abandons adds to its load.
func inProportion(wait, lease time.Duration) time.Duration { return wait * lease / DefaultDuration }

// startingGrace returns how long a leader without a confirmed round waits for a node's first response. It grows with
// the lease, because the first quorum may need a distant voter whose stream is still opening.
//
// After a full restart, no registered process is left to respond, so the leader waits all that time: 3.75 s with the
// longest lease. The voters must wait longer, or they would depose one leader after the other; see LeaderSilent.
func startingGrace(lease time.Duration) time.Duration { return inProportion(gracePeriod, lease) }

// durationTuner adapts the lease duration to response times, so that distance, CPU load and packet loss
// do not cause failovers. A node that really fails during a burst is therefore replaced later. The tuner does no I/O
// and reads no clock.
//
// Suppose that the base is 20 ms, and that a burst delays a response by 14 ms. The duration grows to 45 ms
// immediately, and returns to 20 ms 200 ms after the burst. If such bursts came every 3 s, each would meet the
// shortest lease and might cause a failover. So each of these relapses makes the delay four times as long. After the
// third burst it is 3.2 s, and the duration stays at 45 ms until the bursts end.
type durationTuner struct {
	duration  time.Duration // the current lease duration
	peak      time.Duration // the longest duration that a sample has required since updatedAt
	updatedAt time.Duration // when duration was last set

	// trialUntil is the time until which a response that endangers a lease shows that the last decrease came too early.
	trialUntil time.Duration
	// relapseDelay is the delay of a decrease after such a response. It is 0 once the base has passed its trial.
	relapseDelay time.Duration
}

// observe takes a latency estimate and returns the new lease duration. The duration increases
// immediately, and decreases only after a delay.
func (t *durationTuner) observe(latency, base, now time.Duration) time.Duration {
	step := base / stepsPerBase
	roundedUp := (latencyFactor*latency + step - 1) / step * step
	required := min(max(base, roundedUp), MaxDuration)
	delay := max(fsm.ScaleToLease(shrinkDelay, base), t.relapseDelay)
	if required < t.duration && now-t.updatedAt < delay {
		t.peak = max(t.peak, required)
		return t.duration
	}
	next := max(t.peak, required)
	isOnTrial := now < t.trialUntil
	switch {
	case next < t.duration:
		t.trialUntil = now + maxShrinkDelay
	case isOnTrial && latency > t.duration/roundsPerLease: // The response was later than the next round.
		t.relapseDelay = min(relapseFactor*delay, maxShrinkDelay)
		t.trialUntil = 0
	case !isOnTrial && next == base:
		t.relapseDelay = 0
	}
	t.duration = next
	t.peak = 0
	t.updatedAt = now
	return t.duration
}
