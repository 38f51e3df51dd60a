package state

import (
	"errors"
	"testing"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/skshohagmiah/clusterkit/internal/testutil/golden"
	"github.com/skshohagmiah/clusterkit/internal/topology"
)

func TestProtocol_NeverChanges(t *testing.T) {
	golden.Constants(t, "testdata/v1-constants.golden", "protocol.go", "protocolPrefix", "kind")
	golden.Binary(t, "testdata/v1-messages.golden", encode(kindStore, 3, 300, &checkpoint{
		summary: summary{
			version: version{epoch: 7, changes: 9}, isClosed: true, primary: 5, process: 6, partitions: 16,
		},
		pieces: [][]byte{[]byte("saved")}, unsaved: version{epoch: 8, changes: 10},
	})...)
}

func TestPeriod(t *testing.T) {
	const ms = time.Millisecond
	for _, test := range []struct{ latency, saving, want time.Duration }{
		{latency: ms, want: 899 * ms},
		{latency: 300 * ms, saving: 100 * ms, want: 600 * ms},
		{latency: 5 * time.Second, saving: 100 * ms, want: 500 * ms},
		{latency: 900 * ms, saving: 800 * ms, want: 1600 * ms},
	} {
		if got := period(time.Second, test.latency, test.saving); got != test.want {
			t.Errorf("period(1s, %v, %v) = %v, want %v", test.latency, test.saving, got, test.want)
		}
	}
}

func TestShard_AnOlderCheckpointNeverReplacesANewerState(t *testing.T) {
	sh := &shard[*int]{mu: newLock()}
	offer := func(epoch, changes uint64) {
		sh.accept(&checkpoint{summary: summary{version: version{epoch, changes}}}, func() bool { return true })
	}
	offer(7, 100)
	offer(7, 99)
	offer(6, 1000)
	if want := (version{7, 100}); sh.version != want {
		t.Errorf("the version is %v, want %v", sh.version, want)
	}
	sh.setValue(new(int), summary{version: version{epoch: 8}}, true)
	if offer(7, 101); !sh.isOpen {
		t.Error("a checkpoint of the previous primary has replaced the value")
	}
	if offer(9, 0); sh.isOpen || sh.hasValue {
		t.Error("the value has outlasted a checkpoint of the next primary")
	}
}

func TestMissedChanges(t *testing.T) {
	silent := errors.New("no response")
	ofA := summary{version: version{epoch: 7}, primary: xxhash.Sum64String("a")}
	closed := ofA
	closed.isClosed = true
	running := topology.Node{ID: "a", State: topology.NodeActive}
	restarted := topology.Node{ID: "a", State: topology.NodeActive, Incarnation: 2}
	crashed := topology.Node{ID: "a", State: topology.NodeDown, Reason: topology.DownCrash}
	stopped := topology.Node{ID: "a", State: topology.NodeDown, Reason: topology.DownStopped}
	stopping := topology.Node{ID: "a", State: topology.NodeDown, Reason: topology.DownSilence, RestartTTL: time.Second}
	for name, test := range map[string]struct {
		summary
		a        topology.Node
		epoch    uint64
		withheld map[string]error
		want     bool
	}{
		"the primary has crashed":                {ofA, crashed, 8, nil, false},
		"and a follower is silent":               {ofA, crashed, 8, map[string]error{"b": silent}, false},
		"it has crashed and returned":            {ofA, restarted, 8, nil, false},
		"it runs, but has lost its replica":      {ofA, running, 8, nil, true},
		"the primary has answered":               {ofA, running, 8, map[string]error{"a": nil}, false},
		"the primary is silent":                  {ofA, running, 8, map[string]error{"a": silent}, true},
		"it is silent after a handover":          {closed, running, 8, map[string]error{"a": silent}, false},
		"the primary has stopped":                {ofA, stopped, 8, nil, true},
		"it has failed during its stop":          {ofA, stopping, 8, nil, true},
		"it has left":                            {ofA, topology.Node{ID: "c"}, 8, nil, true},
		"its successor has crashed":              {ofA, stopped, 9, nil, false},
		"it has stopped after a handover":        {closed, stopped, 8, nil, false},
		"a silent node may have had a later one": {closed, running, 9, map[string]error{"b": silent}, true},
	} {
		cluster := &topology.Topology{Nodes: []*topology.Node{&test.a, {ID: "b", State: topology.NodeActive}}}
		if err := test.missedChanges(cluster, test.epoch, test.withheld); (err != nil) != test.want {
			t.Errorf("%s: got %v, want an error: %v", name, err, test.want)
		}
	}
}
