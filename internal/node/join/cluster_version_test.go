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

func TestRefusalError_ReplacesTheAdviceOfALeaderWithVersion11(t *testing.T) {
	t.Parallel()
	// This is the response of commit 6fd86393.
	err := refusalError(errors.New("fsm: decode entry: it has format version 13, but ClusterKit 0.1.0 supports 11; " +
		"use a newer release of ClusterKit"))
	if !errors.Is(err, ErrRefused) || !errors.Is(err, topology.ErrIncompatibleVersion) ||
		!strings.Contains(err.Error(), "stop all nodes") || strings.Contains(err.Error(), "newer release") {
		t.Errorf("got %v, want only the advice to stop all nodes", err)
	}
	if err := refusalError(topology.ErrInvalid); !errors.Is(err, ErrRefused) || !errors.Is(err, topology.ErrInvalid) {
		t.Errorf("got %v, want the leader's own reason", err)
	}
}
