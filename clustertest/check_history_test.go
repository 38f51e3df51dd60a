package clustertest

import (
	"errors"
	"testing"
)

func TestHistory_AllowsOnlyValuesThatNothingHasReplaced(t *testing.T) {
	write := func(value string, began, ended int) *operation {
		return &operation{value: value, began: began, ended: ended}
	}
	read := func(value string, began, ended int) *operation {
		return &operation{value: value, isRead: true, began: began, ended: ended}
	}
	a, b, deletion := write("a", 1, 3), write("b", 4, 5), write(absent, 4, 5)
	concurrent, slow, inFlight := write("b", 2, 4), write("b", 4, 20), write("b", 4, 0)
	failed := &operation{value: "b", began: 4, ended: 5, err: errors.New("timeout")}
	for name, test := range map[string]struct {
		history history // ends with the read
		want    bool
	}{
		"a new key":                    {history{read(absent, 1, 2)}, true},
		"the latest write":             {history{a, b, read("b", 6, 7)}, true},
		"a stale value":                {history{a, b, read("a", 6, 7)}, false},
		"a lost key":                   {history{a, read(absent, 6, 7)}, false},
		"an invented value":            {history{a, read("x", 6, 7)}, false},
		"a deleted key":                {history{a, deletion, read(absent, 6, 7)}, true},
		"a deleted key returns":        {history{a, deletion, read("a", 6, 7)}, false},
		"a delete returns":             {history{deletion, write("c", 6, 7), read(absent, 8, 9)}, false},
		"a write in flight appears":    {history{a, inFlight, read("b", 6, 7)}, true},
		"a write in flight disappears": {history{a, slow, read("b", 6, 7), read("a", 8, 21)}, true},
		"a failed write disappears":    {history{a, failed, read("b", 6, 7), read("a", 8, 9)}, true},
		"a failed write appears late":  {history{failed, write("c", 6, 7), read("b", 8, 9)}, true},
		"a failed write hides no loss": {history{a, failed, read(absent, 6, 7)}, false},
		"either concurrent write wins": {history{a, concurrent, read("a", 6, 7)}, true},
		"the winner changes":           {history{a, concurrent, read("b", 6, 7), read("a", 8, 9)}, false},
	} {
		if got := test.history.allows(test.history[len(test.history)-1]); got != test.want {
			t.Errorf("%s: got %t, want %t", name, got, test.want)
		}
	}
}
