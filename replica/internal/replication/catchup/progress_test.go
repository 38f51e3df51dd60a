package catchup

import "testing"

func TestCopyTrend_HasHysteresis(t *testing.T) {
	losing := copyTotals{bytesLeft: 1000, receiveRate: 100, writeRate: 200, running: 1}
	gaining := copyTotals{bytesLeft: 1000, receiveRate: 300, writeRate: 200, running: 1}
	recovering := losing
	recovering.lastGain = 10
	steps := []struct {
		totals    copyTotals
		intervals int
		want      bool
	}{
		{copyTotals{bytesLeft: 1000, running: 1}, 100, false},
		{losing, trendIntervals - 1, false},
		{recovering, 100, false},
		{losing, 100, true},
		{gaining, trendIntervals - 1, true},
		{gaining, 1, false},
	}
	var trend copyTrend
	for i, step := range steps {
		for range step.intervals {
			if trend = trend.after(step.totals); trend.behind != step.want {
				t.Fatalf("step %d: got %+v", i, trend)
			}
		}
	}
	if gaining.secondsLeft() != 10 || losing.secondsLeft() != -1 {
		t.Errorf("the estimates are %v and %v, want 10 and -1", gaining.secondsLeft(), losing.secondsLeft())
	}
}
