package lease

import (
	"testing"
	"time"
)

// A clock with the wrong unit would make leases too long or too short.
func TestBootClock_AdvancesLikeTheMonotonicClock(t *testing.T) {
	t.Parallel()
	const interval = 100 * time.Millisecond
	clock := BootClock()
	outerStart := time.Now()
	start := clock.Now()
	<-time.After(interval)
	elapsed := clock.Now() - start
	outer := time.Since(outerStart)
	if elapsed < interval*3/4 || elapsed > outer*5/4 {
		t.Errorf("the clock advanced by %v, want between %v and %v", elapsed, interval, outer)
	}
}

// fixedClock is a Clock that always returns the same time.
type fixedClock time.Duration

func (c fixedClock) Now() time.Duration { return time.Duration(c) }

// leasedForAnHour returns Leases on the boot clock that hold a lease for registration 1.
func leasedForAnHour() *Leases {
	l := New(Config{Clock: BootClock(), Consensus: &testNode{cluster: new(testCluster)}, Observer: noObserver{}})
	now := l.config.Clock.Now()
	l.validity.Store(newWindow(Lease{From: now, Until: now + time.Hour, Registration: 1}, l.config.Clock))
	return l
}

func TestWindow_Holds(t *testing.T) {
	t.Parallel()
	lease := Lease{From: 10, Until: 20, Registration: 5}
	now := time.Now()
	// clockOnly always consults the Clock. elapsed has no time left by time.Now, so it does too.
	clockOnly := newWindow(lease, fixedClock(10))
	earlier := now.Add(-time.Second)
	elapsed := &window{lease: lease, start: earlier, startWall: earlier.UnixNano(), remaining: 1}
	open := &window{lease: lease, start: now, startWall: now.UnixNano(), remaining: time.Hour}
	for _, c := range []struct {
		name         string
		window       *window
		registration uint64
		clock        fixedClock
		want         bool
	}{
		{"no lease", nil, 5, 15, false},
		{"during the lease", clockOnly, 5, 15, true},
		{"at its start", clockOnly, 5, 10, true},
		{"before its start", clockOnly, 5, 9, false},
		{"at its end", clockOnly, 5, 20, false},
		{"another registration", clockOnly, 6, 15, false},
		{"no registration", &window{lease: Lease{From: 10, Until: 20}}, 0, 15, false},
		{"open window, another registration", open, 6, 15, false},
		{"elapsed window, valid lease", elapsed, 5, 15, true},
		{"elapsed window, expired lease", elapsed, 5, 25, false},
	} {
		if got := c.window.holds(c.registration, c.clock); got != c.want {
			t.Errorf("%s: holds = %v, want %v", c.name, got, c.want)
		}
	}
}

func TestWindow_CoversOnlyWhileClocksAgree(t *testing.T) {
	t.Parallel()
	const ms = time.Millisecond
	for _, c := range []struct {
		name            string
		monotonic, wall time.Duration
		want            bool
	}{
		{"at the start", 0, 0, true},
		{"just before the end", 999 * ms, 999 * ms, true},
		{"NTP slews the wall clock", 500 * ms, 500*ms + 250*time.Microsecond, true},
		{"at the end", 1000 * ms, 1000 * ms, false},
		{"the machine was suspended", 10 * ms, 5000 * ms, false},
		{"the wall clock was set back", 10 * ms, -5000 * ms, false},
	} {
		if got := (&window{remaining: time.Second}).covers(c.monotonic, c.wall); got != c.want {
			t.Errorf("%s: covers = %v, want %v", c.name, got, c.want)
		}
	}
}

// A suspend advances the wall clock and the boot clock, but not the monotonic clock.
// The test gets the same readings by moving the window's wall and boot times into the past.
func TestValid_NoticesSuspend(t *testing.T) {
	t.Parallel()
	for suspended, want := range map[time.Duration]bool{time.Minute: true, 2 * time.Hour: false} {
		l := leasedForAnHour()
		w := *l.validity.Load()
		w.startWall -= int64(suspended)
		w.lease.From -= suspended
		w.lease.Until -= suspended
		l.validity.Store(&w)
		if got := l.Valid(1); got != want {
			t.Errorf("lease of 1h, suspended for %v: Valid = %v, want %v", suspended, got, want)
		}
	}
}

func TestValid_DoesNotAllocate(t *testing.T) {
	for name, wallJump := range map[string]time.Duration{"time.Now": 0, "boot clock": time.Minute} {
		l := leasedForAnHour()
		w := *l.validity.Load()
		w.startWall -= int64(wallJump)
		l.validity.Store(&w)
		allocs := testing.AllocsPerRun(100, func() {
			if !l.Valid(1) {
				t.Fatalf("%s: the lease is not valid", name)
			}
		})
		if allocs != 0 {
			t.Errorf("%s: Valid allocates %v times", name, allocs)
		}
	}
}

func BenchmarkValid(b *testing.B) {
	l := leasedForAnHour()
	b.ReportAllocs()
	for b.Loop() {
		if !l.Valid(1) {
			b.Fatal("the lease is not valid")
		}
	}
}

// A suspend that is too short for covers to notice must not prolong a lease.
func TestWindow_AllowsForAnUnnoticedSuspend(t *testing.T) {
	t.Parallel()
	clock := BootClock()
	now := clock.Now()
	w := newWindow(Lease{From: now, Until: now + MinDuration, Registration: 1}, clock)
	const suspended = maxClockGap - 1
	if w.covers(MinDuration-suspended, MinDuration) {
		t.Errorf("a window of %v covers the end of a lease of %v", w.remaining, MinDuration)
	}
}

// The expiry bound must cover 1 % of drift on each clock, and a tick of each.
func TestExpiryBound_CoversDriftAndTicks(t *testing.T) {
	t.Parallel()
	for _, tick := range []time.Duration{0, time.Millisecond, windowsTick} {
		for d := max(MinDuration, shortestLease(tick)); d <= MaxDuration; d += time.Millisecond {
			longestUse, shortestWait := d*100/99+2*tick, expiryBound(d)*100/101
			if longestUse >= shortestWait {
				t.Fatalf("ticks of %v: a lease of %v lasts %v, but the leader waits %v",
					tick, d, longestUse, shortestWait)
			}
		}
	}
	if shortestLease(windowsTick) > DefaultDuration {
		t.Errorf("Windows cannot have the default lease, only %v", shortestLease(windowsTick))
	}
}
