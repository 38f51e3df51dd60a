package leadership

import (
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/raftstore/lease"
)

func TestTally_AllowsWork(t *testing.T) {
	const ms = time.Millisecond
	type answers = map[string]time.Duration
	for name, test := range map[string]struct {
		voters     int
		answeredAt answers
		isReplaced bool
		now        time.Duration
		want       bool
	}{
		"no answer yet":         {voters: 3, now: 180 * ms, want: true},
		"no answer in time":     {voters: 3, now: 200 * ms},
		"only voter":            {voters: 1, answeredAt: answers{"a": 0}, now: 200 * ms, want: true},
		"one of two":            {voters: 2, answeredAt: answers{"a": 0}, now: 200 * ms, want: true},
		"none of two":           {voters: 2, now: 200 * ms},
		"one of three":          {voters: 3, answeredAt: answers{"a": 0}, now: 200 * ms},
		"two of three":          {voters: 3, answeredAt: answers{"a": 0, "b": 0}, now: 280 * ms, want: true},
		"one answer is too old": {voters: 3, answeredAt: answers{"a": 0, "b": 280 * ms}, now: 300 * ms},
		"two of four":           {voters: 4, answeredAt: answers{"a": 0, "b": 0}, now: 200 * ms},
		"two of five":           {voters: 5, answeredAt: answers{"a": 0, "b": 0}, now: 200 * ms},
		"replaced":              {voters: 3, answeredAt: answers{"a": 0, "b": 0}, isReplaced: true},
		"voters are unknown":    {now: 200 * ms},
	} {
		got := tally{
			timing: lease.Inquiry{Timeout: 200 * ms, AnswerLifetime: 300 * ms},
			voters: test.voters, now: test.now, answeredAt: test.answeredAt, isReplaced: test.isReplaced,
		}
		if got.allowsWork() != test.want {
			t.Errorf("%s: got %t, want %t", name, !test.want, test.want)
		}
	}
}

func TestTally_LaterAnswersDoNotUndoAReplacement(t *testing.T) {
	got := tally{timing: lease.Inquiry{Timeout: time.Second}, voters: 3, answeredAt: map[string]time.Duration{}}
	got.record(answer{voter: "a", isReplaced: true})
	got.record(answer{voter: "b"})
	if got.allowsWork() {
		t.Error("the work may continue")
	}
}
