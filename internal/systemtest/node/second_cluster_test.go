package node_test

import (
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
)

func withBootstrap(bootstrap bool) change {
	return func(o *clusterkit.Options) { o.Bootstrap = bootstrap }
}

// Node-1 returns first and without its disk, bootstraps, and restarts before the others are back.
func TestSecondCluster_StopsAfterARestart(t *testing.T) {
	for name, restart := range map[string]change{
		"same options": withBootstrap(true),
		"no Bootstrap": func(o *clusterkit.Options) { o.Bootstrap, o.JoinAddr = false, httpAddr(1) },
	} {
		t.Run(name, func(t *testing.T) {
			runWithFixedAddresses(t, func(t *testing.T, c *cluster) {
				c.form(3)
				c.Kill(0, 1, 2)
				c.wipe(0)
				awaitReady(t, c.start(0, withBootstrap(true)))
				awaitReady(t, c.start(0, restart))
				others := c.startAll(1, 2)
				wantRefusal(t, c.awaitExit(0), "second cluster", "aside", "clusterkit backup")
				wantRefusal(t, c.Start(0), "second cluster", c.markerPath(0))

				c.moveDisk(0, 3)
				c.start(0, withBootstrap(false), withJoinAddr(httpAddr(1)))
				awaitActiveAt(t, others[0], "node-1", 0)
			})
		})
	}
}

// Three nodes without their volumes have formed a second cluster. It recalls node-1 when that has its volume again.
func TestSecondCluster_CannotStopTheFirst(t *testing.T) {
	for name, size := range map[string]int{"one node": 1, "two nodes": 2, "three nodes": 3} {
		t.Run(name, func(t *testing.T) {
			runWithFixedAddresses(t, func(t *testing.T, c *cluster) {
				first := c.form(size)[0].ClusterID()
				for i := range size {
					c.Kill(i)
				}
				for i := range size {
					c.moveDisk(i, 3+i)
				}
				for i := range 3 {
					awaitReady(t, c.start(i))
				}
				c.WaitHealthy()
				c.Kill(0)
				c.moveDisk(0, 6)
				c.moveDisk(3, 0)
				n := c.start(0)
				time.Sleep(time.Minute)
				if n.Err() != nil || n.ClusterID() != first {
					t.Errorf("Err = %v in cluster %s, want a running node of cluster %s", n.Err(), n.ClusterID(), first)
				}
			})
		})
	}
}
