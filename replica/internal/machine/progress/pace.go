package progress

import "time"

// Pace measures how long a replica needs for one command, in periods of at least a second. The zero value is ready.
type Pace struct {
	// Means has the mean of each of the last periods. One long command raises only one of them.
	Means [3]time.Duration

	startedAt, took time.Duration
	commands        int
}

// Add counts a batch that has ended at the monotonic time now.
func (p *Pace) Add(now time.Duration, commands int, took time.Duration) {
	p.commands += commands
	p.took += took
	if now-p.startedAt >= time.Second {
		*p = Pace{Means: [3]time.Duration{p.took / time.Duration(p.commands), p.Means[0], p.Means[1]}, startedAt: now}
	}
}
