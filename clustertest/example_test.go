package clustertest_test

import (
	"context"
	"os"
	"path/filepath"
	"testing"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/clustertest"
)

// partitionDirs is a program with only a hook. It keeps a directory for each partition of its node.
type partitionDirs struct{ root string }

func (d partitionDirs) transition(_ context.Context, t clusterkit.Transition) error {
	if t.After == clusterkit.RoleNone {
		return os.RemoveAll(filepath.Join(d.root, t.PartitionID))
	}
	return os.MkdirAll(filepath.Join(d.root, t.PartitionID), 0o700)
}

// testLostDisk would be named TestLostDisk in your package.
func testLostDisk(t *testing.T) {
	cluster := clustertest.NewCluster(t, 3, func(node *clusterkit.ClusterKit) partitionDirs {
		dirs := partitionDirs{root: filepath.Join(clustertest.DataDir(node), "partitions")}
		node.OnTransition(dirs.transition)
		return dirs
	})

	cluster.Kill(1)
	if err := os.RemoveAll(cluster.DataDir(1)); err != nil {
		t.Fatal(err)
	}
	cluster.Restart(1)
	cluster.WaitHealthy()

	if dirs, err := os.ReadDir(cluster.App(1).root); len(dirs) != 6 {
		t.Fatalf("the hook has restored %d of 6 partitions: %v", len(dirs), err)
	}
}

func Example() {
	_ = testLostDisk // "go test" calls a test function with its *testing.T.
}
