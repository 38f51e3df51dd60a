package progress

import (
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
)

const (
	// maxWaiting limits the length of a line. Further calls get a place when one becomes free.
	maxWaiting = 64
	// placeTimeout is how long a call keeps its place without another attempt. A router pauses for at most 200 ms.
	placeTimeout = time.Second
)

// line has the calls that wait for a slow follower, in the order of their first refusal. The zero value is empty.
//
// Suppose that the follower allows one command a second, and that four callers repeat their refused calls. Without an
// order, each turn would go to the attempt that happens to arrive next. One call could then lose every turn until
// its deadline, while later calls succeed. The order has a cost under lasting overload: more calls get their turn just
// before their deadline, and may then end with an unknown outcome instead of a refusal.
type line struct{ places []place }

type place struct {
	call        protocol.CallID
	attemptedAt time.Duration
}

// isNext reports whether no other call has waited longer.
func (l *line) isNext(call protocol.CallID) bool {
	return len(l.places) == 0 || l.places[0].call == call
}

// wait records a refused attempt. The call keeps its place, or takes the last one.
func (l *line) wait(now time.Duration, call protocol.CallID) {
	if i := slices.IndexFunc(l.places, func(p place) bool { return p.call == call }); i >= 0 {
		l.places[i].attemptedAt = now
	} else if len(l.places) < maxWaiting {
		l.places = append(l.places, place{call: call, attemptedAt: now})
	}
}

func (l *line) remove(call protocol.CallID) {
	l.places = slices.DeleteFunc(l.places, func(p place) bool { return p.call == call })
}

// expire removes the calls whose callers have given up.
func (l *line) expire(now time.Duration) {
	l.places = slices.DeleteFunc(l.places, func(p place) bool { return now-p.attemptedAt > placeTimeout })
}
