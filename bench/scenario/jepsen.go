package scenario

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/skshohagmiah/clusterkit/bench/command"
	"github.com/skshohagmiah/clusterkit/bench/system"
	"github.com/skshohagmiah/clusterkit/internal/lab/check"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/internal/lab/fault"
	"github.com/skshohagmiah/clusterkit/internal/lab/workload"
)

// The default run ends within 20 minutes. The last history starts after at most 14 minutes, and may take 20 s and
// historyOvertime. Checking it takes at most a minute, and so does the diagram of a history that has failed.
const (
	defaultJepsenBudget = 14 * time.Minute
	// historyOvertime limits what follows the faults of a history: the recovery, the last reads and the restores.
	historyOvertime = 3 * time.Minute
)

type jepsen struct {
	*nemesis
	system                      cluster.System
	histories, broken, clusters int
	budget                      time.Duration
	// lastStart is the end of the budget. No history starts after it.
	lastStart time.Time
}

// jepsenBatch holds the histories that one deployment records: first to end-1.
type jepsenBatch struct {
	system     cluster.System
	first, end int
	// position is the part of the system's histories that precede the batch, from 0 to 1.
	position float64
	// passed counts the histories that have passed all their checks.
	passed int
}

var jepsenCommand = command.Command{
	Name:    "jepsen",
	Summary: "record histories under faults and check that each is linearizable",
	Setup: func(flags command.Flags) command.Run {
		j := &jepsen{nemesis: newNemesis(flags)}
		flags.System(&j.system, "", "a system to check (default: 5/8 table, 1/4 state machines, 1/8 tableserver)")
		flags.DurationVar(&j.budget, "budget", defaultJepsenBudget, "start no history after this time")
		flags.IntVar(&j.histories, "histories", 200, "number of histories, if the budget allows them")
		flags.IntVar(&j.broken, "broken", 8, "histories within which a broken client must be caught; 0 skips them")
		flags.IntVar(&j.clusters, "clusters", 3, "number of clusters that run at the same time")
		flags.AtLeast("histories", 0)
		flags.AtLeast("broken", 0)
		return j.run
	},
}

// plan divides the histories among systems and deployments. The budget may end after any batch, so every system has
// one of the first batches, and the systems then advance in proportion to their shares.
func (j *jepsen) plan() ([]jepsenBatch, error) {
	if j.clusters > 16 || j.histories+j.broken == 0 {
		return nil, errors.New("a flag is out of range: use 1 to 16 -clusters and at least one history")
	}
	var batches []jepsenBatch
	add := func(s cluster.System, histories int) {
		const perDeployment = 12
		for first := 0; first < histories; first += perDeployment {
			batches = append(batches, jepsenBatch{
				system: s, first: first, end: min(first+perDeployment, histories),
				position: float64(first) / float64(histories),
			})
		}
	}
	if j.broken > 0 {
		batches = append(batches, jepsenBatch{system: system.TableStale, end: j.broken})
	}
	if j.system.Name == "" {
		share := (j.histories + 3) / 8
		others := []cluster.System{system.SnapshotMachine, system.JournalMachine, system.TableServer}
		add(system.Table, j.histories-len(others)*share)
		for _, s := range others {
			add(s, share)
		}
		slices.SortStableFunc(batches, func(a, b jepsenBatch) int { return cmp.Compare(a.position, b.position) })
		return batches, nil
	}
	if !j.system.Linearizable {
		return nil, fmt.Errorf("%s is not linearizable: choose another system", j.system.Name)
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
	j.lastStart = time.Now().Add(j.budget)
	err = workload.ForEach(ctx, j.clusters, len(batches), func(ctx context.Context, i int) error {
		if !j.hasTimeLeft() {
			return nil
		}
		ctx, cancel := context.WithDeadline(ctx, j.lastStart.Add(j.historyTimeout()))
		defer cancel()
		return j.deploy(ctx, env, &batches[i])
	})
	if err != nil {
		return err
	}
	summary, err := j.summarize(batches)
	env.Report.Note("%s", summary)
	return err
}

func (j *jepsen) hasTimeLeft() bool { return time.Now().Before(j.lastStart) }

func (j *jepsen) historyTimeout() time.Duration { return j.length + historyOvertime }

// summarize says how many histories of each system have passed, in a run in which none has failed. It returns an error
// if the run proves nothing: the broken client was not caught, or the budget allowed no history.
func (j *jepsen) summarize(batches []jepsenBatch) (summary string, err error) {
	var systems []string
	var total int
	passed := make(map[string]int)
	for _, batch := range batches {
		if !batch.system.Linearizable {
			if batch.passed == 0 {
				err = errors.New("the broken client was not caught: raise -broken or -budget")
			}
			continue
		}
		if batch.first == 0 {
			systems = append(systems, batch.system.Name)
		}
		passed[batch.system.Name] += batch.passed
		total += batch.passed
	}
	if total == 0 && j.histories > 0 {
		err = errors.New("the budget ended before the first history: raise -budget")
	}
	var counts []string
	for _, name := range systems {
		counts = append(counts, fmt.Sprintf(" %s: %d.", name, passed[name]))
	}
	summary = fmt.Sprintf("%d histories passed.%s", total, strings.Join(counts, ""))
	if total < j.histories {
		summary += fmt.Sprintf(" The budget of %v left no time for the other %d.", j.budget, j.histories-total)
	}
	return summary, err
}

// deploy runs a batch on a new cluster. If the cluster can lose power, each node gets its own disk.
func (j *jepsen) deploy(ctx context.Context, env *command.Env, batch *jepsenBatch) error {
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

// runBatch stops at the first history that fails, or when the budget has ended. A history of the broken client passes
// if it is not linearizable, and one such history is enough.
func (j *jepsen) runBatch(ctx context.Context, t *command.Trial, batch *jepsenBatch) error {
	if err := t.Settle(ctx); err != nil {
		return err
	}
	broken := !t.System.Linearizable
	for number := batch.first; number < batch.end && j.hasTimeLeft(); number++ {
		name := fmt.Sprintf("history %d, fault %s", number, j.faultName(number))
		start := time.Now()
		history, err := j.record(ctx, t, number)
		if err != nil {
			return fmt.Errorf("%s, %s: %w", t.System.Name, name, err)
		}
		succeeded, failed := history.Counts()
		t.Logf("%s, %s: %d operations succeeded, %d failed", t.System.Name, name, succeeded, failed)
		t.AddCost("succeeded per history", "ops", float64(succeeded))
		recorded := time.Now()
		t.AddCost("time to record a history", "s", recorded.Sub(start).Seconds())
		verdict := checkHistory(t, history, fmt.Sprint("history-", number))
		t.AddDuration("time to check a history", time.Since(recorded))
		switch {
		case broken && errors.Is(verdict, check.ErrNotLinearizable):
			t.Check("stale reads are caught", nil)
			batch.passed++
			return nil
		case broken && (verdict == nil || errors.Is(verdict, errFewOperations)): // The next history may catch it.
		case verdict != nil: // This includes a check that has timed out.
			t.Check(name, verdict)
			return errors.New("a history has not passed its check")
		default:
			batch.passed++
		}
	}
	if batch.passed > 0 {
		t.Check(fmt.Sprintf("linearizability of histories %d to %d", batch.first, batch.first+batch.passed-1), nil)
	}
	return nil
}

// record runs one round on five new keys. Each worker has its own client. If the clients support it,
// record also runs and verifies a multiKeyLoad or a commandLoad.
func (j *jepsen) record(ctx context.Context, t *command.Trial, number int) (*check.History, error) {
	ctx, cancel := context.WithTimeout(ctx, j.historyTimeout())
	defer cancel()
	clients := make([]cluster.Client, j.clients)
	var multiKeyClients []multiKeyClient
	for i := range clients {
		if t.System.Name == system.TableServer.Name && i%2 == 1 {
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

// minOperations is the number of successful operations below which a run proves nothing.
const minOperations = 50

var errFewOperations = errors.New("too few operations succeeded")

// checkHistory returns nil if a history is linearizable and long enough to prove something.
// If the system has broken its promise, it saves the history.
func checkHistory(t *command.Trial, history *check.History, name string) error {
	verdict := history.Check(time.Minute)
	if errors.Is(verdict, check.ErrNotLinearizable) && t.System.Linearizable {
		dir, err := t.TempDir("history")
		if err != nil {
			return errors.Join(verdict, err)
		}
		file := filepath.Join(dir, name)
		return errors.Join(fmt.Errorf("%w: see %s.html", verdict, file), history.Save(file))
	}
	if succeeded, _ := history.Counts(); verdict == nil && succeeded < minOperations {
		return fmt.Errorf("%w: %d, want at least %d", errFewOperations, succeeded, minOperations)
	}
	return verdict
}
