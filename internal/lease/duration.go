package lease

import "time"

const (
	// Shortest is how long a lease lasts by default where answers come at once: a node that hangs
	// or is cut off stops serving within it, and is replaced a tenth of a second later.
	Shortest = 400 * time.Millisecond
	// Least is the least that Config.Shortest may be: Go lets a goroutine run for 10 ms at a time.
	Least = 50 * time.Millisecond
	// Longest is how long one lasts at most, where they do not.
	Longest = 1500 * time.Millisecond

	// spare is how many times as long as the slowest node needs a lease lasts: see slowness.
	spare = 3
	// steps is by what part of the shortest durations grow: a longer one is granted once a quorum was told,
	// which would not come to an end if each answer that is a little slower began it anew.
	steps = 4
	// calmFor is how long all answers must have been quicker before leases get shorter.
	calmFor = 10 * time.Second
)

// duration decides how long a leader's leases last, by how long answers take: a far
// node, a busy machine and a network that loses packets are no reason to replace
// anybody. A value without I/O or a clock.
type duration struct {
	d     time.Duration
	needs time.Duration // the most since then
	since time.Duration
}

// after returns how long leases last after an answer of such slowness.
func (d *duration) after(slow, shortest, now time.Duration) time.Duration {
	step := shortest / steps
	needs := min(max(shortest, (spare*slow+step-1)/step*step), Longest)
	if needs < d.d && now-d.since < calmFor {
		d.needs = max(d.needs, needs)
		return d.d
	}
	*d = duration{d: max(d.needs, needs), since: now}
	return d.d
}
