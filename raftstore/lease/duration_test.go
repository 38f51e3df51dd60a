package lease

import (
	"math/rand/v2"
	"testing"
	"time"
)

// runTuner passes one sample per round to a tuner, from its start until end. It returns the rounds, each with the
// duration that it had before its sample.
func runTuner(base, end time.Duration, latency func(now time.Duration) time.Duration) (rounds []tunedRound) {
	tuner := durationTuner{duration: base}
	for now := time.Duration(0); now < end; now += tuner.duration / roundsPerLease {
		round := tunedRound{at: now, duration: tuner.duration, latency: latency(now)}
		rounds = append(rounds, round)
		tuner.observe(round.latency, base, now)
	}
	return rounds
}

type tunedRound struct{ at, duration, latency time.Duration }

// burstsAt returns a latency function in which the first response after each of the given times is slow.
func burstsAt(slow time.Duration, times ...time.Duration) func(time.Duration) time.Duration {
	return func(now time.Duration) time.Duration {
		if len(times) > 0 && now >= times[0] {
			times = times[1:]
			return slow
		}
		return 200 * time.Microsecond
	}
}

func TestDurationTuner_ShrinksAfterBursts(t *testing.T) {
	t.Parallel()
	const ms, s = time.Millisecond, time.Second
	every3s := []time.Duration{0, 3 * s, 6 * s, 9 * s, 12 * s, 15 * s, 18 * s}
	for name, c := range map[string]struct {
		base, latency time.Duration
		bursts        []time.Duration
		wantGrowths   int           // how often the duration leaves the base
		wantDelay     time.Duration // from the last burst until it is back
	}{
		"shortest lease":       {MinDuration, 14 * ms, []time.Duration{0}, 1, 200 * ms},
		"a long stall":         {MinDuration, 100 * ms, []time.Duration{0}, 1, 200 * ms},
		"one data center":      {50 * ms, 30 * ms, []time.Duration{0}, 1, 500 * ms},
		"default":              {DefaultDuration, 250 * ms, []time.Duration{0}, 1, shrinkDelay},
		"a relapse":            {MinDuration, 14 * ms, []time.Duration{0, 3 * s}, 2, 800 * ms},
		"regular bursts":       {MinDuration, 14 * ms, every3s, 3, 3200 * ms},
		"harmless bursts":      {MinDuration, 8 * ms, every3s, 7, 200 * ms},
		"old relapses":         {MinDuration, 14 * ms, []time.Duration{0, 3 * s, 6 * s, 30 * s}, 4, 200 * ms},
		"the delay is limited": {DefaultDuration, 250 * ms, []time.Duration{0, 8 * s}, 2, maxShrinkDelay},
	} {
		rounds := runTuner(c.base, time.Minute, burstsAt(c.latency, c.bursts...))
		var growths int
		var backAt time.Duration
		for i, round := range rounds[1:] {
			switch wasBase := rounds[i].duration == c.base; {
			case wasBase && round.duration > c.base:
				growths++
			case !wasBase && round.duration == c.base:
				backAt = rounds[i].at
			}
		}
		delay := backAt - c.bursts[len(c.bursts)-1]
		if growths != c.wantGrowths || delay < c.wantDelay || delay > c.wantDelay+latencyFactor*c.latency {
			t.Errorf("%s: grew %d times and shrank after %v, want %d times and %v",
				name, growths, delay, c.wantGrowths, c.wantDelay)
		}
	}
}

// On a machine that stalls every few seconds, a tuner that shrinks after a fixed 200 ms would meet nearly every
// stall with the shortest lease. Only the first few stalls may find it that short.
func TestDurationTuner_DoesNotOscillateUnderRandomStalls(t *testing.T) {
	t.Parallel()
	const ms = time.Millisecond
	for seed := range uint64(50) {
		rng := rand.New(rand.NewPCG(seed, 1))
		var nextStall time.Duration
		rounds := runTuner(MinDuration, 10*time.Minute, func(now time.Duration) time.Duration {
			if now < nextStall {
				return 200 * time.Microsecond
			}
			nextStall = now + time.Duration(500+rng.IntN(4000))*ms
			return time.Duration(16+rng.IntN(8)) * ms
		})
		failovers := 0
		for _, round := range rounds {
			if round.duration/roundsPerLease+round.latency > expiryBound(round.duration) {
				failovers++
			}
		}
		if failovers > 5 {
			t.Errorf("seed %d: %d of about 240 stalls outlasted the lease, want at most 5", seed, failovers)
		}
	}
}
