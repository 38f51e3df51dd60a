package reconcile

import "testing"

func TestFollower_MergesWaitingRescans(t *testing.T) {
	f := &follower{skipped: make(chan revisionRange, 1)}
	f.requestRescan(revisionRange{after: 10, through: 20})
	f.requestRescan(revisionRange{after: 30, through: 40})
	if got, want := <-f.skipped, (revisionRange{after: 10, through: 40}); got != want {
		t.Errorf("the rescan covers %+v, want %+v", got, want)
	}
}
