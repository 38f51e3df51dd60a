package machine

import (
	"time"

	"github.com/skshohagmiah/clusterkit/replica/internal/format"
)

// maxFeedBytes limits the commands that wait in memory for one applier.
const maxFeedBytes = 4 << 20

// feed passes new commands from the engine to an applier, which saves it a read of storage for each. The zero value is
// interrupted. replica.mu guards it.
//
// A feed is only a cache. Suppose that the applier needs 10 s for a command, and the feed overflows. The applier then
// calls restart, and reads the log from storage up to its end. Storage has every command from before the restart, and
// the feed has every later one, so the applier misses none. It skips those that it gets twice.
type feed struct {
	// isComplete means that the feed has received every command since restart.
	isComplete bool
	commands   []format.Command
	bytes      int
	// firstAt is when the first of the commands has arrived.
	firstAt time.Time

	// taken counts the commands that the applier has taken and not applied.
	taken int
	// behindSince is when the oldest command has arrived that the applier works on, or zero.
	behindSince time.Time
	// isDrained means that the applier has applied the whole log.
	isDrained bool
}

// add reports whether the applier has to be woken.
func (f *feed) add(command format.Command) (wake bool) {
	if !f.isComplete {
		return false
	}
	if f.bytes >= maxFeedBytes {
		f.interrupt()
		return true
	}
	if len(f.commands) == 0 {
		f.firstAt = time.Now()
	}
	f.commands = append(f.commands, command)
	f.bytes += command.Size()
	f.isDrained = false
	return len(f.commands) == 1
}

// interrupt drops all commands until the next restart.
func (f *feed) interrupt() {
	*f = feed{behindSince: f.behindSince}
}

// restart begins to collect commands, for an applier that is about to read storage.
func (f *feed) restart() {
	f.interrupt()
	f.isComplete = true
	if f.behindSince.IsZero() {
		f.behindSince = time.Now()
	}
}

// take returns the waiting commands of a complete feed, and keeps the next ones in the empty slice reusable. The
// applier must have applied all that it had taken or read before.
func (f *feed) take(reusable []format.Command) []format.Command {
	commands := f.commands
	f.commands, f.bytes = reusable, 0
	f.taken = len(commands)
	f.isDrained = len(commands) == 0
	f.behindSince = time.Time{}
	if len(commands) > 0 {
		f.behindSince = f.firstAt
	}
	return commands
}

// backlog returns the number of unapplied commands, except for those that the applier reads from storage.
func (f *feed) backlog() int { return f.taken + len(f.commands) }

// lag returns how long the oldest unapplied command has been on this node.
func (f *feed) lag() time.Duration {
	switch {
	case !f.behindSince.IsZero():
		return time.Since(f.behindSince)
	case len(f.commands) > 0:
		return time.Since(f.firstAt)
	}
	return 0
}
