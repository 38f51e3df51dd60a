package ownership

import (
	"testing"
	"time"
)

// serve simulates two concurrent writers whose follower is late for a while at the start of each period. It returns the
// time until the first eviction, or 0 if there is none within ten minutes.
func serve(f *follower, start time.Time, late, period time.Duration, isExcused bool) time.Duration {
	for elapsed := time.Duration(0); elapsed < 10*time.Minute; elapsed += checkInterval {
		for range 2 {
			if now := start.Add(elapsed + checkInterval); elapsed%period >= late {
				f.recordStored(now, false)
			} else if f.charge(now, checkInterval, isExcused) {
				return elapsed + checkInterval
			}
		}
	}
	return 0
}

func TestFollower_MustBeLastinglySlow(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		late, period time.Duration
		isExcused    bool
		want         time.Duration
	}{
		"always late":          {time.Second, time.Second, false, 3 * time.Second},
		"always copying":       {time.Second, time.Second, true, 0},
		"a pause now and then": {2 * time.Second, 15 * time.Second, false, 0},
		"late half the time":   {time.Second, 2 * time.Second, false, 6600 * time.Millisecond},
	} {
		if got := serve(new(follower), time.Unix(0, 0), tc.late, tc.period, tc.isExcused); got != tc.want {
			t.Errorf("%s: evicted after %v, want %v", name, got, tc.want)
		}
	}
}

func TestFollower_SlowOneHasNoExcuseForAWhile(t *testing.T) {
	t.Parallel()
	f, start := new(follower), time.Unix(0, 0)
	evicted := start.Add(serve(f, start, time.Second, time.Second, false))
	if !f.charge(evicted.Add(slowPeriod-time.Second), checkInterval, true) {
		t.Error("a write waits for a learner that is known to be slow")
	}
	if f.charge(evicted.Add(slowPeriod), checkInterval, true) {
		t.Error("a learner that is late while it copies can never return")
	}
}

func TestFollower_SuccessesDoNotHideFailingWrites(t *testing.T) {
	t.Parallel()
	f, now := new(follower), time.Unix(0, 0)
	for range 3 {
		now = now.Add(time.Second)
		f.recordRefusal(now, refusalMemory)
		f.recordStored(now, false)
	}
	if !f.keepsFailingWrites(now) || f.keepsFailingWrites(now.Add(recoveryTime)) {
		t.Errorf("got %+v, want a problem that ends %v after the last refusal", f, recoveryTime)
	}
}

func TestFollower_AWaitInVainCostsTheWholeAllowance(t *testing.T) {
	t.Parallel()
	start := time.Unix(0, 0)
	afterFailure := func() *follower {
		f := new(follower)
		f.recordVainWait(start, time.Second)
		return f
	}
	if !afterFailure().charge(start.Add(30*time.Second), checkInterval, false) {
		t.Error("the writes wait again after the next copy")
	}
	if afterFailure().charge(start.Add(30*time.Second), checkInterval, true) {
		t.Error("a single failure has taken away the excuse of a copy")
	}
	f := afterFailure()
	for second := range 15 {
		f.recordStored(start.Add(time.Duration(second+1)*time.Second), false)
	}
	if got := serve(f, start.Add(15*time.Second), 2*time.Second, 15*time.Second, false); got != 0 {
		t.Errorf("after 15 s of good service, a pause has evicted it after %v", got)
	}
}
