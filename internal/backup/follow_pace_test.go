package backup

import (
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/replica/tablebackup"
)

func TestPace_FollowsTheRateOfTheChanges(t *testing.T) {
	var p pace
	now := time.Unix(1e9, 0)
	for _, step := range []struct {
		name    string
		elapsed time.Duration
		mib     int
		want    time.Duration
	}{
		{"the first round", 0, 5, time.Second},
		{"idle", time.Second, 0, time.Second},
		{"steady writes", time.Second, 3, time.Second},
		{"a burst", time.Second, 40, 100 * time.Millisecond},
		{"the burst continues", 100 * time.Millisecond, 4, 100 * time.Millisecond},
		{"it grows", 100 * time.Millisecond, 40, minRoundInterval},
		{"it has ended", minRoundInterval, 0, time.Second},
		{"a backlog after an hour", time.Hour, 40, time.Second},
	} {
		p.add([]tablebackup.Page{{Entries: make([]byte, step.mib<<20)}})
		now = now.Add(step.elapsed)
		if got := p.nextInterval(now); got != step.want {
			t.Errorf("%s: got %v, want %v", step.name, got, step.want)
		}
	}
}
