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
	var victim atomic.Pointer[lab.Node[*Log]]
	network, nodes := simnet.New(1), make([]lab.Node[*Log], 3)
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
				<-stands.Done()
			}
		}
		n.App = NewLog(n.Kit, "tape", func(int) (Machine, error) { return &slow{wait: wait}, nil }, LogOptions{})
		if err := n.Kit.Start(); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = n.Kit.Stop() })
	}
	whole := func(ck *clusterkit.ClusterKit) *clusterkit.Partition {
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
	primary := nodes[whole(nodes[0].Kit).Primary[5]-'1']
	for range 3 { // the second one tells that the first is to be applied
		is(t, "a command", errorOf(primary.App.Do(ctx, "k", []byte("x"))), nil)
	}
	r := primary.Kit.Snapshot().Partitions[0].Replica(victim.Load().Kit.GetMyNodeID())
	if r != nil && r.State == clusterkit.ReplicaInSync {
		t.Error("three commands are answered, and a replica that has applied none is in-sync")
	}
	goOn()
	whole(primary.Kit)
	if got := copyOf(victim.Load()); string(got) != "xxx" {
		t.Errorf("it is in-sync again with %q, want xxx", got)
	}
}
