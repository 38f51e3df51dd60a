package check

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
)

func TestMoments_Check(t *testing.T) {
	start := time.Now()
	second := func(n int) time.Time { return start.Add(time.Duration(n) * time.Second) }
	var m Moments
	for i, value := range []string{"first", "second", "", "last"} {
		began := 10 * (i + 1)
		m.add(timedWrite{keys: []string{"a", "b"}, value: value, began: second(began), acknowledged: second(began + 1)})
	}
	both := func(value string) map[string]string { return map[string]string{"a": value, "b": value} }
	for name, test := range map[string]struct {
		at, loss int
		restored map[string]string
		want     string
	}{
		"before all writes":   {at: 5},
		"a write in flight":   {at: 20, restored: both("second")},
		"a recent loss":       {at: 22, loss: 1, restored: both("first")},
		"a delete":            {at: 35},
		"an old loss":         {at: 23, loss: 2, restored: both("first"), want: "lacks a write"},
		"two lost writes":     {at: 22, loss: 11, want: "lacks a write"},
		"a lost delete":       {at: 35, loss: 4, restored: both("second"), want: "lacks a write"},
		"a later write":       {at: 19, restored: both("second"), want: "no such write"},
		"a later delete":      {at: 29, loss: 18, want: "lacks a write"},
		"half a transaction":  {at: 10, restored: map[string]string{"a": "first"}, want: "part of a transaction"},
		"a key from nowhere":  {at: 5, restored: map[string]string{"c": "first"}, want: "never written"},
		"a value from no one": {at: 45, restored: both("other"), want: "no such write"},
	} {
		wrong, loss := m.Check(second(test.at), test.restored)
		isAsWanted := (len(wrong) == 0) == (test.want == "") && strings.Contains(fmt.Sprint(wrong), test.want)
		if !isAsWanted || loss != time.Duration(test.loss)*time.Second {
			t.Errorf("%s: got %v and a loss of %v, want %q and %d s", name, wrong, loss, test.want, test.loss)
		}
	}
}

func TestMoments_AllowsOnlyWhatAWriteMayHaveDone(t *testing.T) {
	for outcome, isRight := range map[error]map[string]bool{
		nil:                   {"old": false, "new": true},
		errors.New("timeout"): {"old": true, "new": true},
		cluster.ErrNotApplied: {"old": true, "new": false},
	} {
		var m Moments
		_ = m.Write([]string{"key"}, "old", func() error { return nil })
		_ = m.Write([]string{"key"}, "new", func() error { return outcome })
		for value, want := range isRight {
			wrong, _ := m.Check(time.Now().Add(MaxLoss), map[string]string{"key": value})
			if (len(wrong) == 0) != want {
				t.Errorf("the value %q after a write that returned %v: got %v", value, outcome, wrong)
			}
		}
	}
}
