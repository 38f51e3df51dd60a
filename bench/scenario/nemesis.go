package scenario

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/skshohagmiah/clusterkit/bench/command"
	"github.com/skshohagmiah/clusterkit/bench/system"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/internal/lab/fault"
	"github.com/skshohagmiah/clusterkit/internal/lab/workload"
)

// nemesis runs rounds of load under repeated faults, for the subcommand jepsen.
type nemesis struct {
	faults  []string // one for each round, in turn
	length  time.Duration
	clients int
	hosts   bool
	lease   time.Duration
	spec    cluster.Spec
}

// nemesisFaults lists the faults. A "mixed" round picks from all of them at random.
var nemesisFaults = []fault.Fault{
	fault.Kill, longPause, fault.Partition, fault.DropOutbound, boundedJoin, fault.Drain, wipeAndRecover,
	fault.PowerFailure, blackout, splitAndKill,
}

func newNemesis(flags command.Flags) *nemesis {
	const faults = "none,kill,pause,partition,drop-outbound,power-failure,blackout,mixed,split,join,drain,wipe"
	n := &nemesis{spec: cluster.Spec{Nodes: 5, Partitions: 16}}
	command.List(flags, &n.faults, "fault", faults, "faults, used in turn",
		strings.Split(faults, ","), func(name string) string { return name })
	flags.DurationVar(&n.length, "duration", 20*time.Second, "length of one round")
	flags.IntVar(&n.clients, "clients", 5, "number of concurrent clients")
	flags.DurationVar(&n.lease, "lease", 0, "Failover.MinLease of the nodes; 0 is the system's default")
	flags.BoolVar(&n.hosts, "hosts", true,
		"use emulated hosts; without them, pauses and kills replace network and power faults")
	return n
}

// prepare sets up the lease and the network. See command.Env.Network for its error.
func (n *nemesis) prepare(ctx context.Context, env *command.Env, programs ...string) (err error) {
	n.spec.Env = system.LeaseEnv(n.lease)
	if n.hosts {
		n.spec.Network, err = env.Network(ctx, programs...)
	}
	if errors.Is(err, command.ErrNoNetwork) {
		env.Report.Note("Pauses and kills replaced network and power faults: %v", err)
		return nil
	}
	return err
}

// canLosePower reports whether the nodes of a system get their own disks. Emulated hosts come with
// the private mount namespace that this needs.
func (n *nemesis) canLosePower(s cluster.System) bool {
	return isBuiltIn(s) && n.spec.Network != nil && fault.PowerFailure.Available() == nil
}

// isBuiltIn reports whether a system tests the library's own storage, with splits and power failures.
func isBuiltIn(s cluster.System) bool {
	return slices.Contains([]string{system.Table.Name, system.SnapshotMachine.Name, system.JournalMachine.Name}, s.Name)
}

func (n *nemesis) faultName(round int) string { return n.faults[round%len(n.faults)] }

// choose returns the faults of a round, with substitutes for those that the deployment does not support.
func (n *nemesis) choose(t *command.Trial, round int) []fault.Fault {
	name := n.faultName(round)
	if name == fault.None.Name {
		return []fault.Fault{fault.None}
	}
	var chosen []fault.Fault
	for _, f := range nemesisFaults {
		switch {
		case name != f.Name && name != "mixed":
		case f.NeedsNetwork && n.spec.Network == nil:
			chosen = append(chosen, longPause)
		case (f.Name == fault.PowerFailure.Name || f.Name == blackout.Name) && !n.canLosePower(t.System),
			f.Name == splitAndKill.Name && !isBuiltIn(t.System),
			t.Cluster == nil && slices.Contains([]string{"join", "drain", "wipe"}, f.Name):
			chosen = append(chosen, fault.Kill)
		default:
			chosen = append(chosen, f)
		}
	}
	return chosen
}

// round runs the operation under faults and waits for recovery.
func (n *nemesis) round(
	ctx context.Context, t *command.Trial, round int, load workload.Config, op workload.Func,
) error {
	ctx, cancel := context.WithTimeout(ctx, n.length+command.RecoveryTimeout)
	defer cancel()
	load.Seed = t.Seed<<32 + uint64(round) //#nosec G115 -- round is not negative
	load.Workers = n.clients
	load.Duration = n.length
	load.Timeout = 5 * time.Second
	running := workload.Start(ctx, load, op)
	rng := rand.New(rand.NewPCG(load.Seed, uint64(n.clients))) //#nosec G115 G404 -- reproducible faults
	err := fault.Repeat(ctx, t.Deployment, n.choose(t, round), rng, time.Second, n.length)
	running.Stop()
	if err != nil {
		return err
	}
	err = waitRecovered(ctx, t.Deployment)
	if exited := len(t.Nodes()) - len(cluster.Running(t.Nodes())); exited > 0 {
		return fmt.Errorf("%d nodes have exited unexpectedly", exited)
	}
	return err
}

// waitRecovered waits until all nodes serve and all replicas are in sync. A round can fail one node so often that
// ClusterKit gives it no primaries for 90 s, so this does not always wait for balance.
func waitRecovered(ctx context.Context, d cluster.Deployment) error {
	if c := cluster.Of(d); c != nil {
		return c.WaitRecovered(ctx)
	}
	return d.WaitSettled(ctx)
}

// longPause lasts 1.5 s longer than other faults, so that the paused node is always replaced.
var longPause = fault.Fault{Name: "pause", Apply: func(ctx context.Context, t fault.Target) (fault.Heal, error) {
	heal, err := fault.Pause.Apply(ctx, t)
	return heal, errors.Join(err, cluster.Sleep(ctx, 1500*time.Millisecond))
}}

// boundedJoin adds a node, or drains one if the cluster already has seven.
var boundedJoin = fault.Fault{Name: "join", Apply: func(ctx context.Context, t fault.Target) (fault.Heal, error) {
	if len(t.Deployment.Nodes()) >= 7 {
		return fault.Drain.Apply(ctx, t)
	}
	return fault.Join.Apply(ctx, t)
}}

// blackout cuts the power of all nodes at the same moment.
var blackout = fault.Fault{Name: "blackout", Apply: func(ctx context.Context, t fault.Target) (fault.Heal, error) {
	nodes := cluster.Running(t.Deployment.Nodes())
	for _, n := range nodes {
		if err := n.StartPause(); err != nil {
			return nil, err
		}
	}
	return fault.PowerFailure.Inject(ctx, t.Deployment, nodes...)
}}

// splitAndKill doubles the partitions, up to 256, and kills a node as soon as the split has committed.
var splitAndKill = fault.Fault{Name: "split", Apply: func(ctx context.Context, t fault.Target) (fault.Heal, error) {
	c := cluster.Of(t.Deployment)
	doc, err := c.Topology(ctx)
	if err != nil {
		return nil, err
	}
	count := 2 * doc.Cluster.Config.PartitionCount
	if count > 256 {
		return fault.Kill.Apply(ctx, t)
	}
	// The cluster refuses a split while a replica is out of sync, and aborts one that takes too long.
	err = cluster.Poll(ctx, "a split", func() error {
		return c.Post(ctx, "/partitions/split", map[string]int{"count": count})
	})
	if err != nil {
		return nil, err
	}
	return fault.Kill.Apply(ctx, t)
}}

// wipeAndRecover deletes a node's data directory. It waits for recovery, because no protocol
// survives the loss of two of three disks.
var wipeAndRecover = fault.Fault{Name: "wipe", Apply: func(ctx context.Context, t fault.Target) (fault.Heal, error) {
	_, err := fault.Wipe.Apply(ctx, t)
	return nil, errors.Join(err, t.Start(), waitRecovered(ctx, t.Deployment))
}}
