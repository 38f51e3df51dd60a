package main

import (
	"io"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/replica/lock"
)

func TestBackup_PointsToAnOfflinePartitionAndNotOnlyToTheLastNode(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		declare := func(node *clusterkit.ClusterKit) *lock.Table { return lock.New(node, "locks") }
		c := clustertest.NewCluster(t, 3, declare, func(_ int, o *clusterkit.Options) {
			o.Config = &clusterkit.Config{PartitionCount: 6, ReplicationFactor: 1}
		})
		if _, err := c.App(0).Lock(t.Context(), "report"); err != nil {
			t.Fatal(err)
		}
		var command backupCmd
		command.apiClient = simulatedClient(t, c)
		c.Kill(2)
		err := command.Run(&env{ctx: t.Context(), stdout: io.Discard, stderr: io.Discard, now: time.Now})
		if err == nil || !strings.Contains(err.Error(), "offline") {
			t.Errorf("got %v, want an error that mentions offline partitions", err)
		}
	})
}
