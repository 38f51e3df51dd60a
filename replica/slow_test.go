package replica

import (
	"context"
	"fmt"
	"log/slog"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/simnet"
	"github.com/skshohagmiah/clusterkit/replica/internal/lab"
)

// slow is a tape that waits before it applies commands.
type slow struct {
	tape
	wait func()
}

func (m *slow) Apply(b *Batch) error {
	if len(b.Commands) > 0 {
		m.wait()
	}
	return m.tape.Apply(b)
}

// TestSlowApplier: a replica that receives commands and does not apply them gathers no backlog.
// Writers wait, then it leaves the in-sync set, and is back when it has applied what it missed.
// The time is real: a machine is called under a mutex, for which that of a bubble stands still.
func TestSlowApplier(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	stands, goOn := context.WithCancel(ctx)
	defer goOn()
	primary, victim, _ := stall(ctx, t, simnet.New(1), stands.Done())
	goOn()
	allInSync(ctx, t, primary.Kit)
	if got := copyOf(victim); string(got) != "xxx" {
		t.Errorf("it is in-sync again with %q, want xxx", got)
	}
}

// TestFailoverPastSlowApplier: the primary dies while such a replica stands still. The other one
// takes over, with all that was answered.
func TestFailoverPastSlowApplier(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	network := simnet.New(1)
	primary, _, other := stall(ctx, t, network, ctx.Done())
	network.Host(lab.IP(int(primary.Kit.GetMyNodeID()[5] - '0'))).Crash()
	is(t, "a command", errorOf(other.App.Do(ctx, "k", []byte("y"))), nil)
	if got := copyOf(other); string(got) != "xxxy" {
		t.Errorf("the next primary has %q, want xxxy", got)
	}
}

// stall starts three nodes, and has three commands answered, of which one follower applies none
// before it may go on.
func stall(
	ctx context.Context, t *testing.T, network *simnet.Network, goOn <-chan struct{},
) (primary, stuck, other *lab.Node[*Log]) {
	var victim atomic.Pointer[lab.Node[*Log]]
	nodes := make([]lab.Node[*Log], 3)
	for i := range nodes {
		n, ip := &nodes[i], lab.IP(i+1)
		o := clusterkit.Options{
			NodeID:   fmt.Sprint("node-", i+1),
			HTTPAddr: ip + ":8080", RaftAddr: ip + ":9001", GossipAddr: ip + ":10001",
			DataDir: t.TempDir(), Config: &clusterkit.Config{PartitionCount: 1, ReplicationFactor: 3},
			Network: network.Host(ip), Volatile: true, Insecure: true, Logger: slog.New(slog.DiscardHandler),
		}
		if i > 0 {
			o.JoinAddr = lab.IP(1) + ":8080"
		}
		var err error
		if n.Kit, err = clusterkit.NewClusterKit(o); err != nil {
			t.Fatal(err)
		}
		wait := func() { // the first that applies a command without leading
			if n.Kit.Snapshot().Partitions[0].Primary != o.NodeID && victim.CompareAndSwap(nil, n) {
				<-goOn
			}
		}
		n.App = NewLog(n.Kit, "tape", func(int) (Machine, error) { return &slow{wait: wait}, nil }, LogOptions{})
		if err := n.Kit.Start(); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = n.Kit.Stop() })
	}
	primary = &nodes[allInSync(ctx, t, nodes[0].Kit).Primary[5]-'1']
	for range 3 { // the second one tells that the first is to be applied
		is(t, "a command", errorOf(primary.App.Do(ctx, "k", []byte("x"))), nil)
	}
	r := primary.Kit.Snapshot().Partitions[0].Replica(victim.Load().Kit.GetMyNodeID())
	if r != nil && r.State == clusterkit.ReplicaInSync {
		t.Error("three commands are answered, and a replica that has applied none is in-sync")
	}
	for i := range nodes {
		if n := &nodes[i]; n != primary && n != victim.Load() {
			other = n
		}
	}
	return primary, victim.Load(), other
}

func allInSync(ctx context.Context, t *testing.T, ck *clusterkit.ClusterKit) *clusterkit.Partition {
	for {
		now := ck.Snapshot()
		if p := now.Partitions[0]; p.InSync() == 3 && p.Move == nil && now.Rebalance != nil && now.Rebalance.Done {
			return p
		}
		if err := ck.WaitVersion(ctx, now.Version+1); err != nil {
			t.Fatal(err)
		}
	}
}
