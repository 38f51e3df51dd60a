package statedir

import (
	"strings"
	"testing"
)

func TestDescribeRestart(t *testing.T) {
	for _, test := range []struct {
		state State
		syncs bool
		want  string
	}{
		{State{}, false, "starts the machine empty"},
		{State{}, true, "starts the machine empty"},
		{State{Partitions: 1}, false, "starts the machine empty"},
		{State{Partitions: 1}, true, "may start the machine empty"},
		{State{Partitions: 1, Index: 700}, false, "saved at command 700"},
	} {
		if got := test.state.DescribeRestart(test.syncs); !strings.Contains(got, test.want) {
			t.Errorf("%+v: got %q", test, got)
		}
	}
}
