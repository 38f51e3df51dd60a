package systemtest

import (
	"context"
	"encoding/binary"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/internal/attach"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/replica"
	"github.com/skshohagmiah/clusterkit/replica/lock"
	"github.com/skshohagmiah/clusterkit/replica/statemachine"
	"github.com/skshohagmiah/clusterkit/store"
	"github.com/skshohagmiah/clusterkit/topology"
)

// writeFunc makes one write on a node. The key belongs to a partition of which that node is the primary.
type writeFunc func(ctx context.Context, key string) error

// blankBackend is a store that keeps nothing.
type blankBackend struct{}

func (blankBackend) Apply(context.Context, []store.Change) error { return nil }
func (blankBackend) Save(context.Context, int, io.Writer) error  { return nil }
func (blankBackend) Load(context.Context, int, io.Reader) error  { return nil }
func (blankBackend) Drop(context.Context, int) error             { return nil }

// blankMachine is a state machine that keeps only the index of its last command.
type blankMachine struct{ applied uint64 }

func openBlankMachine(dir string) (*blankMachine, error) {
	saved, err := os.ReadFile(filepath.Join(dir, "applied"))
	if errors.Is(err, os.ErrNotExist) {
		return &blankMachine{}, nil
	} else if err != nil {
		return nil, err
	}
	return &blankMachine{binary.BigEndian.Uint64(saved)}, nil
}

func (m *blankMachine) Applied() (uint64, error)  { return m.applied, nil }
func (m *blankMachine) Checksum() (uint64, error) { return m.applied, nil }
func (m *blankMachine) Close() error              { return nil }

func (m *blankMachine) Apply(c statemachine.Command[int]) (int, error) {
	m.applied = c.Index
	return 0, nil
}

func (m *blankMachine) Snapshot() func(string) error {
	saved := binary.BigEndian.AppendUint64(nil, m.applied)
	return func(dir string) error { return os.WriteFile(filepath.Join(dir, "applied"), saved, 0o600) }
}

func declareTableWrite(ck *clusterkit.ClusterKit) writeFunc {
	table := replica.New[int](ck, "numbers", replica.Options{})
	return func(ctx context.Context, key string) error { return table.Set(ctx, key, 1) }
}

// writesByFeature declares each feature whose writes need a minimum of replicas.
var writesByFeature = map[string]func(*clusterkit.ClusterKit) writeFunc{
	"table": declareTableWrite,
	"machine": func(ck *clusterkit.ClusterKit) writeFunc {
		set := statemachine.New(ck, "blank", openBlankMachine)
		return func(ctx context.Context, key string) error {
			_, err := set.Propose(ctx, key, 1)
			return err
		}
	},
	"lock": func(ck *clusterkit.ClusterKit) writeFunc {
		locks := lock.New(ck, "locks")
		return func(ctx context.Context, key string) error {
			held, err := locks.TryLock(ctx, key)
			if err != nil {
				return err
			}
			return held.Unlock(ctx)
		}
	},
	"store": func(ck *clusterkit.ClusterKit) writeFunc {
		s, err := store.New(ck, blankBackend{}, store.Options{InDataDir: true})
		if err != nil {
			panic(err)
		}
		return func(ctx context.Context, key string) error { return s.Write(ctx, key, []byte("1")) }
	},
}

// listedCluster is a cluster that has bootstrapped from a list.
type listedCluster struct {
	*clustertest.Cluster[writeFunc]
	t *testing.T
}

// startListed lists the first nodes as initial members, starts the first few of them, and waits until node-0 is ready.
func startListed(
	t *testing.T, declare func(*clusterkit.ClusterKit) writeFunc, listed, started int, options ...clustertest.Option,
) listedCluster {
	t.Helper()
	all := []int{0, 1, 2, 3, 4}
	c := clustertest.NewCluster(t, 0, declare, append(options, withInitialMembers(all[:listed]))...)
	c.Restart(all[:started]...)
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	must(t, c.Node(0).WaitReady(ctx))
	return listedCluster{c, t}
}

// write writes a key of which node-0 is the primary.
func (c listedCluster) write() error {
	ctx, cancel := context.WithTimeout(c.t.Context(), 5*time.Second)
	defer cancel()
	for _, key := range strings.Split("abcdefghijklmnopqrstuvwxyz", "") {
		if p, err := c.Node(0).GetPartition(key); err == nil && c.Node(0).IsPrimary(p) {
			return c.App(0)(ctx, key)
		}
	}
	c.t.Fatal("node-0 is the primary of no key")
	return nil
}

func TestInitialMembers_NoWriteIsOnOneDisk(t *testing.T) {
	for name, declare := range writesByFeature {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				c := startListed(t, declare, 3, 2)
				for _, p := range attach.Of(c.Node(0)).Topology().Partitions {
					if p.InSync() != 2 {
						t.Fatalf("node-0 is ready while %s has %d in-sync replicas, want 2", p.ID, p.InSync())
					}
				}
				must(t, c.write())
				time.Sleep(time.Minute)

				_ = c.Stop(1) // It may report that the cluster could not spare the node.
				time.Sleep(5 * time.Second)
				if c.write() == nil {
					t.Error("a write is acknowledged on one disk")
				}
				problems := c.Node(0).Health().Problems
				if !slices.ContainsFunc(problems, func(p topology.Problem) bool {
					return p.Kind == topology.ProblemTooFewInSync && strings.Contains(p.Advice, "(node-2)")
				}) {
					t.Errorf("no problem explains the refusal and names node-2: %v", problems)
				}

				c.Restart(2)
				c.WaitHealthy()
				must(t, c.write())
			})
		})
	}
}

// declareSlowCopies registers a hook whose copies take the default MinCopyTime of 5 s.
func declareSlowCopies(ck *clusterkit.ClusterKit) writeFunc {
	ck.OnPartitionChange(func(string, *clusterkit.Node, *clusterkit.Node) {})
	return func(ctx context.Context, key string) error {
		return ck.Write(ctx, key, func(context.Context, clusterkit.FencingToken) error { return nil })
	}
}

func TestBootstrapExpect_FirstWriteWaitsForASecondReplica(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := clustertest.NewCluster(t, 0, declareSlowCopies, func(_ int, o *clusterkit.Options) {
			o.Bootstrap, o.JoinAddr, o.BootstrapExpect = false, "10.0.0.1:8080,10.0.0.2:8080,10.0.0.3:8080", 3
		})
		c.Restart(0, 1, 2)
		time.Sleep(2 * time.Second) // The partitions are placed, and no copy has ended.
		if err := (listedCluster{c, t}).write(); !errors.Is(err, clusterkit.ErrUnavailable) {
			t.Errorf("a write during the first copies returned %v, want ErrUnavailable", err)
		}
		c.WaitHealthy()
		must(t, listedCluster{c, t}.write())
	})
}

func TestInitialMembers_OneNodeWritesIfThatIsIntended(t *testing.T) {
	othersForward := func(i int, o *clusterkit.Options) { o.ForwardOnly = i > 0 }
	twoReplicas := func(_ int, o *clusterkit.Options) { o.Config.ReplicationFactor = 2 }
	stop := func(c listedCluster) { must(c.t, c.Stop(1)) }
	scaleIn := func(c listedCluster) {
		for _, i := range slices.Backward(c.Running()[1:]) {
			ctx, cancel := context.WithTimeout(c.t.Context(), time.Minute)
			must(c.t, errors.Join(c.Node(i).Leave(ctx), c.Stop(i)))
			cancel()
		}
	}
	for name, test := range map[string]struct {
		listed, started int
		options         []clustertest.Option
		shrink          func(listedCluster)
	}{
		"a lone node":         {1, 1, nil, scaleIn},
		"a pair":              {2, 2, nil, stop},
		"two replicas":        {3, 2, []clustertest.Option{twoReplicas}, stop},
		"one gateway":         {3, 2, []clustertest.Option{othersForward}, func(listedCluster) {}},
		"two gateways":        {3, 3, []clustertest.Option{othersForward}, func(listedCluster) {}},
		"two of three leave":  {3, 2, nil, scaleIn},
		"all three scale in":  {3, 3, nil, scaleIn},
		"three of five leave": {5, 3, nil, scaleIn},
		"the third is removed": {3, 2, nil, func(c listedCluster) {
			must(c.t, c.Node(0).Admin().RemoveNode(c.t.Context(), "node-2", false))
			stop(c)
		}},
		"an explicit minimum": {3, 2, nil, func(c listedCluster) {
			must(c.t, c.Node(0).Admin().Configure(c.t.Context(), clusterkit.Settings{MinInSyncReplicas: 1}))
			stop(c)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				c := startListed(t, declareTableWrite, test.listed, test.started, test.options...)
				must(t, c.write())
				time.Sleep(time.Minute)
				test.shrink(c)
				time.Sleep(5 * time.Second)
				must(t, c.write())
			})
		})
	}
}
