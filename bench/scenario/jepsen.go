package scenario

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/bench/command"
	"github.com/skshohagmiah/clusterkit/bench/system"
	"github.com/skshohagmiah/clusterkit/internal/lab/check"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/internal/lab/fault"
	"github.com/skshohagmiah/clusterkit/internal/lab/workload"
)

type jepsen struct {
	*nemesis
	system                      cluster.System
	histories, broken, clusters int
}

// jepsenBatch holds the histories that one deployment records: first to end-1.
type jepsenBatch struct {
	system     cluster.System
	first, end int
}

var jepsenCommand = command.Command{
	Name:    "jepsen",
	Summary: "record histories under faults and check that each is linearizable",
	Setup: func(flags command.Flags) command.Run {
		const faults = "none,kill,pause,partition,drop-outbound,power-failure,blackout,mixed,split,join,drain,wipe"
		j := &jepsen{nemesis: newNemesis(flags, faults)}
		flags.System(&j.system, "", "a system to check (default: 1/2 table, 1/4 state machines, 1/4 examples)")
		flags.IntVar(&j.histories, "histories", 200, "number of histories")
		flags.IntVar(&j.broken, "broken", 8, "histories within which a broken client must be caught; 0 skips them")
		flags.IntVar(&j.clusters, "clusters", 3, "number of clusters that run at the same time")
		flags.AtLeast("histories", 0)
		flags.AtLeast("broken", 0)
		return j.run
	},
}

// plan divides the histories among systems and deployments.
func (j *jepsen) plan() ([]jepsenBatch, error) {
	if j.clusters > 16 || j.histories+j.broken == 0 {
		return nil, errors.New("a flag is out of range: use 1 to 16 -clusters and at least one history")
	}
	var batches []jepsenBatch
	add := func(s cluster.System, histories int) {
		const perDeployment = 12
		for first := 0; first < histories; first += perDeployment {
			batches = append(batches, jepsenBatch{s, first, min(first+perDeployment, histories)})
		}
	}
	if j.broken > 0 {
		batches = append(batches, jepsenBatch{system.SyncBroken, 0, j.broken})
	}
	if j.system.Name == "" {
		share := (j.histories + 3) / 8
		others := []cluster.System{system.SnapshotMachine, system.JournalMachine, system.ServerSide, system.Sync}
		add(system.Table, j.histories-len(others)*share)
		for _, s := range others {
			add(s, share)
		}
		return batches, nil
	}
	if !j.system.Linearizable {
		return nil, fmt.Errorf("%s is not linearizable: choose another system, or use bench loss", j.system.Name)
	}
	add(j.system, j.histories)
	return batches, nil
}

func (j *jepsen) run(ctx context.Context, env *command.Env) error {
	batches, err := j.plan()
	if err != nil {
		return err
	}
	programs := []string{cluster.CLIProgram}
	for _, batch := range batches {
		programs = slices.Concat(programs, batch.system.Programs)
	}
	if err := j.prepare(ctx, env, programs...); err != nil {
		return err
	}
	if _, err := cluster.Build(ctx, cluster.CLIProgram); err != nil {
		return err
	}
	return workload.ForEach(ctx, j.clusters, len(batches), func(ctx context.Context, i int) error {
		return j.deploy(ctx, env, batches[i])
	})
}

// deploy runs a batch on a new cluster. If the cluster can lose power, each node gets its own disk.
func (j *jepsen) deploy(ctx context.Context, env *command.Env, batch jepsenBatch) error {
	spec := j.spec
	var disks []func() error
	if j.canLosePower(batch.system) {
		spec.Prepare = func(n *cluster.Node) error {
			unmount, err := fault.MountDisk(n, 512)
			if unmount != nil {
				disks = append(disks, unmount)
			}
			return err
		}
	}
	return env.With(ctx, batch.system, spec, func(ctx context.Context, t *command.Trial) error {
		err := j.runBatch(ctx, t, batch)
		for _, unmount := range disks {
			err = errors.Join(err, unmount())
		}
		if err != nil {
			return err // the disk images stay for inspection
		}
		for _, n := range t.Nodes() {
			err = errors.Join(err, os.RemoveAll(fault.DiskImage(n)))
		}
		return err
	})
}

// runBatch stops at the first history that fails.
func (j *jepsen) runBatch(ctx context.Context, t *command.Trial, batch jepsenBatch) error {
	if err := t.Settle(ctx); err != nil {
		return err
	}
	broken := !t.System.Linearizable
	for number := batch.first; number < batch.end; number++ {
		name := fmt.Sprintf("history %d, fault %s", number, j.faultName(number))
		history, err := j.record(ctx, t, number)
		if err != nil {
			return fmt.Errorf("%s, %s: %w", t.System.Name, name, err)
		}
		succeeded, failed := history.Counts()
		t.Logf("%s, %s: %d operations succeeded, %d failed", t.System.Name, name, succeeded, failed)
		t.AddCost("succeeded per history", "ops", float64(succeeded))
		verdict := checkHistory(t, history, fmt.Sprint("history-", number))
		switch {
		case broken && errors.Is(verdict, check.ErrNotLinearizable):
			t.Check("stale reads are caught", nil)
			return nil
		case broken && errors.Is(verdict, errFewOperations):
		case verdict != nil:
			t.Check(name, verdict)
			return errors.New("a history has failed its check")
		}
	}
	if broken {
		return errors.New("the broken client was not caught")
	}
	t.Check(fmt.Sprintf("linearizability of histories %d to %d", batch.first, batch.end-1), nil)
	return nil
}

// record runs one round on five new keys. Each worker has its own client. If the clients support it,
// record also runs and verifies a multiKeyLoad or a commandLoad.
func (j *jepsen) record(ctx context.Context, t *command.Trial, number int) (*check.History, error) {
	clients := make([]cluster.Client, j.clients)
	var multiKeyClients []multiKeyClient
	for i := range clients {
		if t.System.Name == system.ServerSide.Name && i%2 == 1 {
			clients[i] = system.HTTPClient(t.Nodes())
			continue
		}
		client, err := t.NewClient(ctx)
		if err != nil {
			return nil, err
		}
		defer func() { _ = client.Close() }()
		clients[i] = client
		if client, ok := client.(multiKeyClient); ok {
			multiKeyClients = append(multiKeyClients, client)
		}
	}
	mix := workload.Mix{Reads: 5, Writes: 4, Deletes: 1, History: check.NewHistory()}
	load := workload.Config{Keys: workload.Uniform(fmt.Sprintf("h%d-k", number), 5), Pause: 10 * time.Millisecond}
	if client, ok := clients[0].(machineClient); ok {
		commands := startCommandLoad(ctx, client, number)
		defer commands.load.Stop()
		if err := j.round(ctx, t, number, load, mix.Func(clients...)); err != nil {
			return nil, err
		}
		err := commands.verify(ctx, t)
		if err != nil {
			t.Check(fmt.Sprint("commands and replicas of history ", number), err)
		}
		return mix.History, err
	}
	if len(multiKeyClients) == 0 {
		return mix.History, j.round(ctx, t, number, load, mix.Func(clients...))
	}
	multiKey := startMultiKeyLoad(ctx, multiKeyClients, number, t.Seed)
	defer multiKey.stop()
	if t.Cluster != nil {
		backups, err := startBackupLoad(ctx, t, multiKey.bank, multiKeyClients[0])
		if err != nil {
			return nil, err
		}
		multiKey.backups = backups
	}
	if err := j.round(ctx, t, number, load, mix.Func(clients...)); err != nil {
		return nil, err
	}
	err := multiKey.verify(ctx, t)
	if err != nil {
		t.Check(fmt.Sprint("transactions, scans, watch and backups of history ", number), err)
	}
	return mix.History, err
}
