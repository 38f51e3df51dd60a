// Package fault is internal to ClusterKit, and may change with any release. It injects process,
// network and disk faults into any cluster.Deployment, and heals them.
package fault

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os/exec"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
)

// Fault is a failure that can be applied to a node.
type Fault struct {
	Name string
	// NeedsNetwork is true if the deployment must have been started with Spec.Network.
	NeedsNetwork bool
	// Tool names a program that the fault needs, if any.
	Tool string
	// Apply starts the fault on one target.
	// It may return a nil Heal if there is nothing to undo. Callers use Inject.
	Apply func(ctx context.Context, target Target) (Heal, error)
}

// Target is the node to which a fault is applied.
type Target struct {
	*cluster.Node
	Deployment cluster.Deployment
	// Peers are the nodes that the same injection does not target.
	Peers []*cluster.Node
}

// Heal ends a fault. It does not wait for the deployment to recover.
type Heal func(ctx context.Context) error

// Available returns an error if the fault's tool is not installed.
func (f Fault) Available() error {
	if f.Tool == "" {
		return nil
	}
	_, err := exec.LookPath(f.Tool)
	return err
}

// Inject applies the fault to each of the nodes. Calling the returned Heal again has no effect.
// If Inject fails, it heals the nodes that it has already affected.
func (f Fault) Inject(ctx context.Context, d cluster.Deployment, nodes ...*cluster.Node) (Heal, error) {
	if err := f.Available(); err != nil {
		return nil, fmt.Errorf("fault %s: %w", f.Name, err)
	}
	if f.NeedsNetwork && slices.ContainsFunc(nodes, func(n *cluster.Node) bool { return n.Host == nil }) {
		return nil, fmt.Errorf("fault %s needs emulated hosts: set Spec.Network", f.Name)
	}
	peers := slices.DeleteFunc(slices.Clone(d.Nodes()), func(n *cluster.Node) bool { return slices.Contains(nodes, n) })
	var active Active
	for _, n := range nodes {
		heal, err := f.Apply(ctx, Target{Node: n, Deployment: d, Peers: peers})
		if err != nil {
			return nil, errors.Join(fmt.Errorf("fault %s on %s: %w", f.Name, n.ID, err), active.Heal(ctx))
		}
		if heal != nil {
			active = append(active, heal)
		}
	}
	return active.Heal, nil
}

// Active collects the Heal functions of injected faults. It is not safe for concurrent use.
type Active []Heal

// Heal heals all faults, the latest first, and empties the collection.
func (a *Active) Heal(ctx context.Context) error {
	var errs []error
	for _, heal := range slices.Backward(*a) {
		errs = append(errs, heal(ctx))
	}
	*a = nil
	return errors.Join(errs...)
}

// Repeat injects a random one of the faults into a random node until the duration has passed.
// Each fault, and each pause before one, lasts between one and two intervals. Repeat heals every
// fault before it continues or returns. It injects at least one fault, however short the duration is.
func Repeat(
	ctx context.Context, d cluster.Deployment, faults []Fault, rng *rand.Rand, interval, duration time.Duration,
) error {
	period, cancel := context.WithTimeout(ctx, duration)
	defer cancel()
	wait := func() error { return cluster.Sleep(period, interval+time.Duration(rng.Float64()*float64(interval))) }
	_ = wait() // the end of the period only shortens the first pause
	for more := ctx.Err() == nil; more; more = wait() == nil {
		nodes := cluster.Running(d.Nodes())
		if len(nodes) == 0 {
			return errors.New("all nodes have exited")
		}
		heal, err := faults[rng.IntN(len(faults))].Inject(ctx, d, nodes[rng.IntN(len(nodes))])
		if err != nil {
			return err
		}
		_ = wait() // the end of the period only shortens the fault
		if err := heal(ctx); err != nil {
			return err
		}
	}
	return ctx.Err()
}

// All returns the faults that can be selected by name. It omits LoseHost, which needs its own kind of network.
func All() []Fault {
	return []Fault{
		None, Kill, Restart, Pause, Stall(100*time.Millisecond, 300*time.Millisecond),
		Wipe, Drain, Join, ClockJump(24 * time.Hour), CPULoad,
		Partition, DropOutbound, DropInbound, PacketLoss, Latency,
		SlowDisk(30 * time.Millisecond), HungDisk(), DiskError("EIO"),
	}
}
