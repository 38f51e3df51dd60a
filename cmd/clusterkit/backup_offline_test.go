package main

import (
	"context"
	"io"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/replica"
)

// backUpAndRestoreAfterKill makes a backup of three nodes, and kills some of them. It then runs a backup and the dry
// run of a restore at the same time, each through node-0, and calls check with their errors and durations.
func backUpAndRestoreAfterKill(t *testing.T, replicas int, killed []int, check func(error, time.Duration)) {
	declare := func(node *clusterkit.ClusterKit) *replica.Table[int] {
		return replica.New[int](node, "stock", replica.Options{})
	}
	c := clustertest.NewCluster(t, 3, declare, func(_ int, o *clusterkit.Options) {
		o.Config = &clusterkit.Config{PartitionCount: 6, ReplicationFactor: replicas}
	})
	mustSucceed(t, c.App(0).Set(t.Context(), "apples", 1))
	client := func() apiClient { return simulatedClient(t, c) }
	file := outputOf(t, &backupCmd{apiClient: client()})
	commands := []runnable{
		&backupCmd{apiClient: client()},
		&restoreCmd{apiClient: client(), File: "-", Table: []string{"stock"}, Overwrite: true, DryRun: true},
	}
	c.Kill(killed...)
	start := time.Now()
	var running sync.WaitGroup
	for _, command := range commands {
		running.Go(func() {
			err := command.Run(&env{
				ctx: t.Context(), stdin: strings.NewReader(file), stdout: io.Discard, stderr: io.Discard, now: time.Now,
			})
			check(err, time.Since(start))
		})
	}
	running.Wait()
}

func TestBackupAndRestore_FailSoonAndNameTheOutage(t *testing.T) {
	for want, killed := range map[string][]int{"offline": {2}, "quorum": {1, 2}} {
		t.Run(want, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				backUpAndRestoreAfterKill(t, 1, killed, func(err error, took time.Duration) {
					if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "--addr") {
						t.Errorf("got %v, want an error with %q and without --addr", err, want)
					}
					if took > 30*time.Second {
						t.Errorf("failed after %v with %v, want at most 30 s", took, err)
					}
				})
			})
		})
	}
}

func TestBackupAndRestore_WaitForAFailover(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		backUpAndRestoreAfterKill(t, 2, []int{2}, func(err error, _ time.Duration) {
			if err != nil {
				t.Error(err)
			}
		})
	})
}

func TestUnreachable_AdvisesAnotherAddrOnlyIfThatAddressFails(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := clustertest.NewCluster(t, 2, func(node *clusterkit.ClusterKit) any { return node })
		client := simulatedClient(t, c).batch()
		_, err := client.PinCluster(t.Context())
		mustSucceed(t, err)
		c.Kill(0, 1)
		wantAdvice := func(ctx context.Context, want bool) {
			t.Helper()
			_, err := getStatus(ctx, client.Client)
			if err == nil || strings.Contains(err.Error(), "--addr") != want {
				t.Errorf("got %v, want advice about --addr: %t", err, want)
			}
		}
		interrupted, cancel := context.WithCancel(t.Context())
		cancel()
		wantAdvice(interrupted, false)
		for _, isAddr := range []bool{true, false, true} {
			wantAdvice(t.Context(), isAddr)
			client.SwitchNode()
		}
	})
}
