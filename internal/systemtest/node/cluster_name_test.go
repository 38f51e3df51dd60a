package node_test

import (
	"context"
	"errors"
	"io/fs"
	"maps"
	"net"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore"
	"github.com/skshohagmiah/clusterkit/raftstore/recovery"
)

func withClusterName(name string) change {
	return func(o *clusterkit.Options) { o.Config = &clusterkit.Config{ClusterName: name} }
}

// forbiddenNetwork fails the test if a node uses it.
type forbiddenNetwork struct{ t *testing.T }

func (n forbiddenNetwork) fail(action, addr string) error {
	n.t.Errorf("the node %s %s", action, addr)
	return net.ErrClosed
}

func (n forbiddenNetwork) Listen(addr string) (net.Listener, error) {
	return nil, n.fail("listens on", addr)
}

func (n forbiddenNetwork) ListenPacket(addr string) (net.PacketConn, error) {
	return nil, n.fail("listens on", addr)
}

func (n forbiddenNetwork) DialContext(_ context.Context, addr string) (net.Conn, error) {
	return nil, n.fail("dials", addr)
}

// readTree returns the content of each file below dir.
func readTree(t *testing.T, dir string) map[string]string {
	t.Helper()
	files, root := make(map[string]string), os.DirFS(dir)
	err := fs.WalkDir(root, ".", func(path string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		content, err := fs.ReadFile(root, path)
		files[path] = string(content)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return files
}

// wantRefusalAsStaging starts the stopped node i under the name "staging". It must fail without a trace.
func (c *cluster) wantRefusalAsStaging(i int, storedName string) {
	c.t.Helper()
	before, changes := readTree(c.t, c.DataDir(i)), c.changes[i]
	c.set(i, withClusterName("staging"), func(o *clusterkit.Options) { o.Network = forbiddenNetwork{c.t} })
	err := c.Start(i)
	c.changes[i] = changes
	if !errors.Is(err, clusterkit.ErrRefused) {
		c.t.Fatalf("Start = %v, want ErrRefused", err)
	}
	for _, want := range []string{`"` + storedName + `"`, `"staging"`, "restore its backup", "original is gone"} {
		if !strings.Contains(err.Error(), want) {
			c.t.Errorf("Start = %v, want %q", err, want)
		}
	}
	if !maps.Equal(before, readTree(c.t, c.DataDir(i))) {
		c.t.Error("Start has changed the DataDir")
	}
}

func TestClusterName_MustMatchTheDataDir(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct{ name, first, second, stored string }{
		{"set on all nodes", "production", "production", "production"},
		{"set on the first node", "production", "", "production"},
		{"default", "", "", "clusterkit-cluster"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			run(t, func(t *testing.T, c *cluster) {
				c.set(0, withClusterName(tc.first))
				c.set(1, withClusterName(tc.second))
				c.form(2)
				for _, accepted := range []string{"", tc.stored} {
					c.Kill(0, 1)
					for i := range 2 {
						c.wantRefusalAsStaging(i, tc.stored)
						c.set(i, withClusterName(accepted))
					}
					for _, n := range c.startAll(0, 1) {
						awaitReady(t, n)
					}
				}
			})
		})
	}
}

// The refusal advises to keep the name once the original is gone. The copies have other addresses than the original.
func TestClusterName_CopyRunsUnderTheOldNameOnceTheOriginalIsGone(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		c.configure = withClusterName("production")
		original := c.form(3)
		c.Kill(0, 1, 2)
		for i, n := range original {
			if err := os.CopyFS(c.DataDir(3+i), os.DirFS(c.DataDir(i))); err != nil {
				t.Fatal(err)
			}
			c.set(3+i, withID(n.ID()), func(o *clusterkit.Options) {
				o.Bootstrap, o.JoinAddr = false, httpAddr(3)+","+httpAddr(4)+","+httpAddr(5)
			})
			c.wantRefusalAsStaging(3+i, "production")
		}
		for _, n := range c.startAll(3, 4, 5) {
			awaitReady(t, n)
			awaitTopology(t, n, "the original's partitions", func(topo *topology.Topology) bool {
				return topo.ClusterID == original[0].ClusterID() && healthy(topo, 3)
			})
		}
	})
}

// The node has crashed after it bound its DataDir, and before it wrote the first entry of the log.
func TestClusterName_SurvivesAnInterruptedBootstrap(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		identity, err := raftstore.ReadIdentity(c.DataDir(0), "node-1")
		if err != nil {
			t.Fatal(err)
		}
		err = errors.Join(identity.BeginRun(), identity.SetCluster("c-1", "production"), identity.Close())
		if err != nil {
			t.Fatal(err)
		}
		c.wantRefusalAsStaging(0, "production")
		n := c.start(0)
		awaitReady(t, n)
		if name := n.Topology().Config.ClusterName; name != "production" {
			t.Errorf("the cluster is named %q, want the name in the DataDir", name)
		}
	})
}

func TestClusterName_SurvivesARecovery(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		c.set(0, withClusterName("production"))
		c.form(3)
		c.Kill(0, 1, 2)
		store, err := recovery.OpenStopped(c.DataDir(1), "")
		if err != nil {
			t.Fatal(err)
		}
		plan, planErr := store.State().PlanRecovery(nil)
		_, err = store.Recover(plan, time.Now())
		if err := errors.Join(planErr, err, store.Close()); err != nil {
			t.Fatal(err)
		}
		c.wantRefusalAsStaging(1, "production")
		awaitTopology(t, c.start(1), "the survivor to serve", func(topo *topology.Topology) bool {
			return healthy(topo, 1) && topo.Partitions[0].Primary == "node-2"
		})
		c.Kill(1)
		c.wantRefusalAsStaging(1, "production")
	})
}
