package machine

import (
	"testing"

	"github.com/skshohagmiah/clusterkit/replica/internal/format"
	"github.com/skshohagmiah/clusterkit/replica/internal/tablestate"
)

func TestCompare(t *testing.T) {
	t.Parallel()
	// Each log has applied the entries up to revision 900.
	stale := tablestate.LogStatus{Revision: 900}
	follower := tablestate.LogStatus{Revision: 900, IsCurrent: true}
	primary := tablestate.LogStatus{Revision: 900, IsCurrent: true, IsOpenPrimary: true}
	trimmed := format.Floor{Index: 700, Partitions: 16}
	broken := format.Floor{Index: format.BrokenFloor, Partitions: 16}
	for _, tc := range []struct {
		name            string
		log             tablestate.LogStatus
		floor           format.Floor
		applied, origin uint64
		isInLog         bool
		want            fit
	}{
		{"within the log", follower, trimmed, 800, 0, true, fitContinues},
		{"at the floor", follower, trimmed, 700, 0, false, fitContinues},
		{"within the log of a node that has just restarted", stale, trimmed, 800, 0, true, fitContinues},
		{"empty, with a log that was never trimmed", follower, format.Floor{}, 0, 0, false, fitContinues},
		{"from a split", follower, format.Floor{}, 650, 650, false, fitContinues},
		{"from a split that the log has not reached", follower, format.Floor{}, 950, 950, false, fitAhead},
		{"from a split, and trimmed since", follower, trimmed, 650, 650, false, fitNever},
		{"empty, where a split has left a state", follower, format.Floor{}, 0, 650, false, fitNever},
		{"before the floor", follower, trimmed, 699, 0, false, fitNever},
		{"with a lost command", follower, trimmed, 800, 0, false, fitNever},
		{"with a command that only a stale log lacks", stale, trimmed, 800, 0, false, fitUnknown},
		{"within a broken log", follower, broken, 800, 0, true, fitNever},
		{"ahead of a follower's log", follower, trimmed, 950, 0, false, fitAhead},
		{"ahead of the primary's log", primary, trimmed, 950, 0, false, fitNever},
		{"in an entry that storage has not reported yet", primary, trimmed, 901, 0, true, fitContinues},
	} {
		if got := compare(tc.log, tc.floor, tc.applied, tc.origin, tc.isInLog); got != tc.want {
			t.Errorf("%s: got %d, want %d", tc.name, got, tc.want)
		}
	}
}
