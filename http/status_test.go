package http

import (
	"net/http"
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit/hooks"
	"github.com/skshohagmiah/clusterkit/internal/control/fsm"
	"github.com/skshohagmiah/clusterkit/internal/control/topology"
)

func TestStatus_NamesImpairedNodesAndPartitionsBelowMinimum(t *testing.T) {
	t.Parallel()
	f := newFakeNode()
	f.commit(fsm.Configure{Settings: topology.Settings{MinInSyncReplicas: 2}})
	if got := hooks.HealthOf(f.Topology()).BelowMinInSync; got != 0 {
		t.Errorf("BelowMinInSync = %d without tables, want 0", got)
	}
	withTables := registerNode(1)
	withTables.Node.Stores = []string{topology.TableStore}
	f.commit(withTables, fsm.ReportImpairment{Node: "node-2", Incarnation: 1, Impairment: topology.ImpairmentDiskFull})
	if got := hooks.HealthOf(f.Topology()).BelowMinInSync; got != 1 {
		t.Errorf("BelowMinInSync = %d, want 1", got)
	}
	if got := hooks.HealthOf(f.Topology()).Status; got != hooks.Critical {
		t.Errorf("the cluster is %s while a partition refuses writes, want critical", got)
	}
	h := newTestHandler(f)
	for _, tc := range []struct{ path, want string }{
		{"/health", `"impaired":[{"node":"node-2","reason":"disk full"}]`},
		{"/health/detailed", `"impaired":[{"node":"node-2","reason":"disk full"}]`},
		{"/health/detailed", `"below_min_in_sync":1`},
		{"/health/detailed", `"status":"refusing_writes"`},
		{"/partitions/stats", `"refusing_writes":{"count":1,"offline":0,"too_few_in_sync":1,`},
		{"/nodes", `"marks":["disk full"]`},
		{"/settings", `"min_in_sync_replicas":2`},
		{"/metrics", `clusterkit_node_impaired{node="node-2",reason="disk full"} 1`},
		{"/metrics", `clusterkit_partitions_below_min_in_sync 1`},
	} {
		w := get(h, tc.path)
		if w.Code != http.StatusOK || !strings.Contains(w.Body.String(), tc.want) {
			t.Errorf("%s: got %d %.600s, want %s", tc.path, w.Code, w.Body, tc.want)
		}
	}
}
