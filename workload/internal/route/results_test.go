package route

import (
	"testing"
	"time"
)

func TestForwards_AreAProblemWhileManyFail(t *testing.T) {
	t.Parallel()
	path := Path{Route: "rooms", Peer: "b"}
	for name, tc := range map[string]struct {
		failures  int           // one each second
		successes int           // after each failure
		quiet     time.Duration // after the last failure
		explained bool
		want      int
	}{
		"two failures":     {failures: 2},
		"all fail":         {failures: 3, quiet: 14 * time.Second, want: 1},
		"a tenth fails":    {failures: 3, successes: 9, want: 1},
		"a hundredth":      {failures: 30, successes: 99},
		"no more requests": {failures: 3, quiet: 15 * time.Second},
		"the peer is down": {failures: 3, explained: true},
	} {
		var f Forwards
		now := time.Now()
		for range tc.failures {
			now = now.Add(time.Second)
			f.Fail(now, path, "reset")
			for range tc.successes {
				f.Succeed(path)
			}
		}
		if got := f.Problems(now.Add(tc.quiet), "a", func(Path) bool { return tc.explained }); len(got) != tc.want {
			t.Errorf("%s: got %v, want %d problems", name, got, tc.want)
		}
	}
}
