package join

import (
	"errors"
	"strings"
	"testing"

	ckhttp "github.com/skshohagmiah/clusterkit/http"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/version"
)

func TestCheckClusterVersion_GivesTheFixThatSuitsTheCluster(t *testing.T) {
	t.Parallel()
	for found, fix := range map[int]string{
		0:                         "", // The member has no topology yet.
		version.FirstCluster - 1:  "take a backup",
		version.MigratedCluster:   "stop all nodes",
		version.FirstCluster:      "",
		version.Cluster().Max + 1: "use a newer release",
	} {
		err := checkClusterVersion(ckhttp.JoinInfo{ClusterVersion: found}, "node-1:8080")
		isRefusal := errors.Is(err, ErrRefused) && errors.Is(err, topology.ErrIncompatibleVersion)
		if (err == nil) != (fix == "") || (err != nil && (!isRefusal || !strings.Contains(err.Error(), fix))) {
			t.Errorf("version %d: got %v, want the fix %q", found, err, fix)
		}
	}
}
