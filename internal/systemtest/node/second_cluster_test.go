package node_test

import (
	"bytes"
	"log/slog"
	"os"
	"path/filepath"
	"regexp"
	"testing"
	"testing/synctest"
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

func TestBootstrap_IsLoggedWithTheAbsolutePath(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		workDir, err := os.Getwd()
		if err != nil {
			t.Fatal(err)
		}
		relative, err := filepath.Rel(workDir, c.DataDir(0))
		if err != nil {
			t.Skip("the DataDir is on another volume:", err)
		}
		var log bytes.Buffer
		c.set(0, func(o *clusterkit.Options) {
			o.DataDir, o.Logger = relative, slog.New(slog.NewTextHandler(&log, nil))
		})
		for range 2 { // The restart is no bootstrap.
			awaitReady(t, c.start(0))
			if err := c.Stop(0); err != nil {
				t.Fatal(err)
			}
		}
		synctest.Wait()
		logged := regexp.MustCompile(`bootstrapped.* data_dir=(.*)`).FindAllStringSubmatch(log.String(), -1)
		if len(logged) != 1 || logged[0][1] != c.DataDir(0) {
			t.Errorf("logged %q, want one bootstrap in %s", logged, c.DataDir(0))
		}
	})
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
				c.set(0, withBootstrap(true))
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
