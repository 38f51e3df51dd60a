package lease

import "time"

const (
	// cycles is how many cycles there are in one duration where all answer.
	cycles = 2
	// slowTrip is the part of a duration after which all are asked again where somebody has
	// not answered: he may be far, or a packet is lost, which the kernel sends again as soon
	// as another one follows it, and long after otherwise.
	slowTrip = 8
)

// cycle paces a leader's rounds: a value without I/O or a clock, like the
// granter, and with the same now.
type cycle struct {
	d       time.Duration
	round   uint64        // the newest
	missing int           // nodes that were asked in it and have not answered
	last    time.Duration // when it began; 0 before the first
	calm    bool          // all had answered the one before: see waits
}

// ask notes that a round begins, with so many nodes asked.
func (c *cycle) ask(round uint64, nodes int, now time.Duration) {
	c.calm = c.last != 0 && c.missing == 0
	c.round, c.missing, c.last = round, nodes, now
}

// joined notes that one more node was asked.
func (c *cycle) joined() { c.missing++ }

// answered notes that a node has answered a round.
func (c *cycle) answered(round uint64) {
	if round == c.round {
		c.missing--
	}
}

// waits reports whether what a round's answers confirm can wait for the last of them: to see to
// each costs an idle leader more than to take it. Where somebody has just not answered, it cannot.
func (c *cycle) waits() bool { return c.calm && c.missing > 0 }

// hurry has the next round begin at once.
func (c *cycle) hurry() { c.last, c.calm = 0, false }

// due returns when the next round begins.
func (c *cycle) due() time.Duration {
	switch {
	case c.last == 0:
		return 0
	case c.missing > 0:
		return c.last + c.d/slowTrip
	}
	return c.last + c.d/cycles
}

// slept reports whether a round begins far too late: the leader's process was
// paused or its machine asleep, and it has heard nobody meanwhile.
func (c *cycle) slept(now time.Duration) bool {
	return c.last != 0 && now > c.due()+c.d/(2*cycles)
}

// extendAll lets no lease be over for everybody before a time. It only ever makes
// the leader wait longer.
func (g *granter) extendAll(until time.Duration) {
	for _, r := range g.rows {
		if !r.ended {
			r.ends = max(r.ends, until)
		}
	}
}
