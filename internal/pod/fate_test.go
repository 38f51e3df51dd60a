package pod

import (
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

func TestDecideFate(t *testing.T) {
	grace := func(period, remaining time.Duration) deletion { return deletion{true, period, remaining} }
	begun := grace(time.Hour, time.Hour)
	for name, test := range map[string]struct {
		ordinal  int
		wanted   ordinals
		deletion deletion
		want     fate
	}{
		"the last wanted pod":            {2, ordinals{0, 3}, begun, fateRestart},
		"the first surplus pod":          {3, ordinals{0, 3}, begun, fateLeave},
		"below ordinals.start":           {2, ordinals{3, 3}, begun, fateLeave},
		"at ordinals.start":              {3, ordinals{3, 3}, begun, fateRestart},
		"above a shifted range":          {6, ordinals{3, 3}, begun, fateLeave},
		"no pod is wanted":               {0, ordinals{0, 0}, begun, fateStopAll},
		"none, with ordinals.start":      {0, ordinals{3, 0}, begun, fateStopAll},
		"only the container ends":        {3, ordinals{0, 3}, deletion{}, fateRestart},
		"before the reserve":             {3, ordinals{0, 3}, grace(time.Hour, 41*time.Second), fateLeave},
		"at the reserve":                 {3, ordinals{0, 3}, grace(time.Hour, 40*time.Second), fateOutOfTime},
		"first half of a short period":   {3, ordinals{0, 3}, grace(30*time.Second, 16*time.Second), fateLeave},
		"second half of a short period":  {3, ordinals{0, 3}, grace(30*time.Second, 15*time.Second), fateOutOfTime},
		"deleted by force":               {3, ordinals{0, 3}, grace(0, 0), fateOutOfTime},
		"a wanted pod ignores its grace": {2, ordinals{0, 3}, grace(0, 0), fateRestart},
	} {
		if got := decideFate(test.ordinal, test.wanted, test.deletion); got != test.want {
			t.Errorf("%s: the fate is %d, want %d", name, got, test.want)
		}
	}
}

func TestParsePodName(t *testing.T) {
	for name, want := range map[string]podName{
		"app-0": {"app", 0}, "my-app-2-10": {"my-app-2", 10},
		"": {}, "app": {}, "7": {}, "-1": {}, "app-": {}, "app-01": {}, "app-+1": {}, "app-6d4b9-x2x4z": {},
	} {
		if got, ok := parsePodName(name); got != want || ok != (want != podName{}) {
			t.Errorf("%q gives %v and %t, want %v", name, got, ok, want)
		}
	}
}

// The StatefulSet app wants one pod. The decision is that of app-2.
func TestNextIntent(t *testing.T) {
	const none, cordon, drain, leave = topology.IntentNone, topology.IntentCordon, topology.IntentDrain,
		topology.IntentLeave
	type node = topology.Node
	active, down := topology.NodeActive, topology.NodeDown
	stays, unsignaled := node{ID: "app-0", State: active}, node{ID: "app-1", State: active}
	for name, test := range map[string]struct {
		others    []node
		current   topology.NodeIntent
		isPatient bool
		want      topology.NodeIntent
	}{
		"the only surplus pod":      {[]node{stays}, none, true, leave},
		"another lacks its signal":  {[]node{stays, unsignaled}, none, true, cordon},
		"an operator's drain waits": {[]node{stays, unsignaled}, drain, true, drain},
		"a leave never goes back":   {[]node{stays, unsignaled}, leave, true, leave},
		"the wait for it has ended": {[]node{stays, unsignaled}, cordon, false, leave},
		"the other is cordoned":     {[]node{stays, {ID: "app-1", State: active, Intent: cordon}}, none, true, leave},
		"the other is stopping":     {[]node{stays, {ID: "app-1", State: active, RestartTTL: 1}}, none, true, leave},
		"the other is down":         {[]node{stays, {ID: "app-1", State: down}}, none, true, leave},
		"the wanted pod is down":    {[]node{{ID: "app-0", State: down}, unsignaled}, none, false, cordon},
		"only a web node stays":     {[]node{{ID: "web-1", State: active, ForwardOnly: true}}, none, false, cordon},
		"another StatefulSet stays": {[]node{{ID: "green-1", State: active}}, none, true, leave},
	} {
		cluster := &topology.Topology{Nodes: []*node{{ID: "app-2", State: active, Intent: test.current}}}
		for _, other := range test.others {
			cluster.Nodes = append(cluster.Nodes, &other)
		}
		got := podName{"app", 2}.nextIntent(cluster, ordinals{0, 1}, test.current, test.isPatient)
		if got != test.want {
			t.Errorf("%s: the intent is %q, want %q", name, got, test.want)
		}
	}
}

// The decision is that of app-0. app-1 is up, and each row gives the state of app-2.
func TestMayAskForTurn(t *testing.T) {
	type node = topology.Node
	up, down := node{State: topology.NodeActive}, node{State: topology.NodeDown}
	stopping := node{State: topology.NodeActive, RestartTTL: time.Minute}
	leaving := node{State: topology.NodeActive, Intent: topology.IntentLeave}
	drained := node{State: topology.NodeActive, Intent: topology.IntentDrain}
	drainedAndDown := node{State: topology.NodeDown, Intent: topology.IntentDrain}
	forwarding := node{State: topology.NodeActive, ForwardOnly: true}
	for name, test := range map[string]struct {
		self, third       node
		wanted, minInSync int
		want              bool
	}{
		"all are up":                      {up, up, 3, 0, true},
		"one is down":                     {up, down, 3, 0, false},
		"one is about to stop":            {up, stopping, 3, 0, false},
		"one has not canceled its leave":  {up, leaving, 3, 0, false},
		"an operator has drained one":     {up, drained, 3, 0, true},
		"the drained one is down":         {up, drainedAndDown, 3, 0, false},
		"another will come":               {up, drained, 4, 0, false},
		"enough are up":                   {up, up, 7, 2, true},
		"a write needs more":              {up, up, 7, 3, false},
		"no more will come":               {up, up, 3, 3, true},
		"the one that is down is surplus": {up, down, 2, 0, true},
		"the pod has its turn":            {stopping, down, 3, 0, true},
		"the pods only forward":           {forwarding, forwarding, 3, 0, true},
	} {
		test.self.ID, test.third.ID = "app-0", "app-2"
		cluster := &topology.Topology{
			Nodes:    []*node{&test.self, {ID: "app-1", State: topology.NodeActive}, &test.third},
			Config:   topology.Config{ReplicationFactor: 3},
			Settings: topology.Settings{MinInSyncReplicas: test.minInSync},
		}
		if got := (podName{"app", 0}).mayAskForTurn(cluster, ordinals{0, test.wanted}); got != test.want {
			t.Errorf("%s: the result is %t, want %t", name, got, test.want)
		}
	}
}

// The StatefulSet app wants one pod. The decision is that of app-2.
func TestIsUninstalled(t *testing.T) {
	type node = topology.Node
	active := func(id string) node { return node{ID: id, State: topology.NodeActive} }
	leaving := node{ID: "green-0", State: topology.NodeActive, Intent: topology.IntentLeave}
	for name, test := range map[string]struct {
		refusedFor   time.Duration
		other        node
		disconnected []string
		want         bool
	}{
		"the wanted pod is up":          {time.Hour, active("app-0"), nil, false},
		"it is down":                    {time.Minute, node{ID: "app-0", State: topology.NodeDown}, nil, true},
		"only the topology has it up":   {time.Minute, active("app-0"), []string{"app-0"}, true},
		"the refusal is too recent":     {59 * time.Second, active("app-0"), []string{"app-0"}, false},
		"only a surplus pod is up":      {time.Minute, active("app-1"), nil, true},
		"another StatefulSet is up":     {time.Hour, active("green-1"), nil, false},
		"only a node that leaves is up": {time.Minute, leaving, nil, true},
	} {
		cluster := &topology.Topology{Nodes: []*node{new(active("app-2")), &test.other}}
		staying := podName{"app", 2}.nodesThatStay(cluster, ordinals{0, 1})
		if got := isUninstalled(test.refusedFor, staying, test.disconnected); got != test.want {
			t.Errorf("%s: the result is %t, want %t", name, got, test.want)
		}
	}
}
