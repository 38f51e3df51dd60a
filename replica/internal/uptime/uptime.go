// Package uptime is the clock of the table engine. It is pure: the engine's driver supplies the time.
//
// Suppose the process is paused for 3 s, by a debugger or by the migration of its virtual machine. By the monotonic
// clock, every follower is then 3 s late, and every key with a TTL of 2 s has expired, although no client could renew
// it. The engine therefore measures timeouts in uptime, which advances by at most 200 ms between two inputs.
package uptime

import "time"

const (
	// TickInterval is how often the driver ticks the engine.
	TickInterval = 50 * time.Millisecond
	// MaxStep is the most that the uptime advances between two inputs.
	MaxStep = 4 * TickInterval
	// maxInputGap is the longest time between two inputs of a process that gets the CPU when it needs it.
	maxInputGap = 2 * TickInterval
)

// Time is a result of Clock.Now.
type Time = time.Duration

// Clock has the time of the engine's current input. The zero value is at time 0. It is not safe for concurrent use.
type Clock struct {
	monotonic time.Duration
	uptime    Time
}

// Advance sets the monotonic time, which must not decrease. It returns the time since the last call, or 0 if the
// process seems to have lacked the CPU in that time.
func (c *Clock) Advance(monotonic time.Duration) (running time.Duration) {
	step := min(monotonic-c.monotonic, MaxStep)
	c.uptime += step
	c.monotonic = monotonic
	if step > maxInputGap {
		return 0
	}
	return step
}

// Now returns the uptime.
func (c *Clock) Now() Time { return c.uptime }

// Since returns the uptime that has passed since t.
func (c *Clock) Since(t Time) time.Duration { return c.uptime - t }

// Monotonic returns the last argument of Advance. It includes pauses, so it suits what callers and timers observe.
func (c *Clock) Monotonic() time.Duration { return c.monotonic }
