package lease

import (
	"slices"
	"testing"
	"time"
)

func TestGrowthMonitor_WarnsOnlyOfLastingGrowth(t *testing.T) {
	t.Parallel()
	const s, base, grown = time.Second, 50 * time.Millisecond, 100 * time.Millisecond
	type period struct {
		duration, length time.Duration
		isLeaderless     bool
	}
	quiet := func(length time.Duration) period { return period{duration: base, length: length} }
	slow := func(length time.Duration) period { return period{duration: grown, length: length} }
	for name, c := range map[string]struct {
		periods []period
		want    []bool // the changes of the warning
	}{
		"no growth":          {[]period{quiet(100 * s)}, nil},
		"one burst":          {[]period{slow(2 * maxShrinkDelay), quiet(100 * s)}, nil},
		"occasional bursts":  {slices.Repeat([]period{slow(2 * s), quiet(5 * s)}, 50), nil},
		"a burst, no leader": {[]period{slow(s), {grown, time.Hour, true}, slow(s)}, nil},
		"lasting growth":     {[]period{slow(31 * s)}, []bool{true}},
		"frequent bursts":    {slices.Repeat([]period{slow(5 * s), quiet(2 * s)}, 50), []bool{true}},
		"a short recovery":   {[]period{slow(100 * s), quiet(20 * s), slow(s)}, []bool{true}},
		"recovery":           {[]period{slow(1000 * s), quiet(31 * s)}, []bool{true, false}},
	} {
		var m growthMonitor
		var got []bool
		for _, p := range c.periods {
			interval := p.duration / roundsPerLease
			if p.isLeaderless {
				interval = p.length
			}
			for range p.length / interval {
				wasWarning := m.isWarning
				if m.observe(p.duration, base, interval); m.isWarning != wasWarning {
					got = append(got, m.isWarning)
				}
			}
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: the warning changed to %v, want %v", name, got, c.want)
		}
	}
}
