package http

import (
	"net/http"

	"github.com/skshohagmiah/clusterkit/internal/control/fsm"
	"github.com/skshohagmiah/clusterkit/internal/httpjson"
	"github.com/skshohagmiah/clusterkit/topology"
)

func describeUpgrade(t *topology.Topology) httpjson.Upgrade {
	return httpjson.Upgrade{ClusterVersion: t.ClusterVersion, HighestClusterVersion: t.HighestClusterVersion()}
}

// raiseClusterVersion serves POST /upgrade. The request must name the version, because the operation cannot be undone.
func (h *Handler) raiseClusterVersion(r *http.Request, in struct {
	ClusterVersion *int `json:"cluster_version"`
}) error {
	if in.ClusterVersion == nil {
		return codeMissingParam.errorf(
			`the field cluster_version is required: {"cluster_version":2}; GET /upgrade shows the highest possible one`)
	}
	return h.node.Operate(r.Context(), fsm.RaiseClusterVersion{To: *in.ClusterVersion})
}
