package transport

import "testing"

// Responses may arrive out of order, and responses from an earlier term must be ignored.
func TestProgressTracker_HandlesReorderedResponses(t *testing.T) {
	t.Parallel()
	var p Tracker
	p.BeginTerm(2)
	p.recordResponse("b", 2, 11, 9)
	p.recordResponse("b", 2, 10, 10)
	for _, step := range []struct {
		term, commit uint64
		want         bool
	}{
		{2, 12, false}, // the peer does not have the entry
		{3, 11, false}, // no progress is recorded for that term
		{2, 10, false}, // the peer already has this commit index
		{2, 11, true},
		{2, 11, false}, // the previous step claimed it
	} {
		if got := p.ClaimCommitNotice("b", step.term, step.commit); got != step.want {
			t.Errorf("term %d, commit %d: got %v, want %v", step.term, step.commit, got, step.want)
		}
	}
	p.recordResponse("b", 3, 5, 5)
	p.recordResponse("b", 2, 12, 12)
	if got, _ := p.Get("b"); got.Match != 5 {
		t.Errorf("got %+v after a response from an earlier term, want match 5", got)
	}
}
