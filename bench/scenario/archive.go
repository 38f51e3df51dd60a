package scenario

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"github.com/skshohagmiah/clusterkit/bench/command"
	"github.com/skshohagmiah/clusterkit/bench/system"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/internal/lab/report"
	"github.com/skshohagmiah/clusterkit/internal/lab/workload"
)

const (
	archiveValueSize = 100
	// minArchivedWrites and maxMomentRestore are the targets, as ratios to the same work without an archive.
	minArchivedWrites = 0.8
	maxMomentRestore  = 1.5
)

// archiveSpec has the library's default number of partitions.
var archiveSpec = cluster.Spec{Nodes: 3, Partitions: 16}

type archiveOptions struct {
	parts                          []string
	rounds, rows, changes, moments int
	bulkValueSize                  int
	duration                       time.Duration
}

var archiveCommand = command.Command{
	Name:    "archive",
	Summary: `measure the cost of "clusterkit backup --follow", and check restores of random moments`,
	Setup: func(flags command.Flags) command.Run {
		var o archiveOptions
		command.List(flags, &o.parts, "parts", "writes,bulk,restore,moments", "parts",
			[]string{"writes", "bulk", "restore", "moments"}, func(name string) string { return name })
		flags.IntVar(&o.rounds, "rounds", 5, "writes, bulk, restore: number of pairs with and without the archive")
		flags.DurationVar(&o.duration, "duration", 10*time.Second, "writes, bulk: length of each load")
		flags.IntVar(&o.bulkValueSize, "value-size", 1000, "bulk: bytes in each value")
		flags.IntVar(&o.rows, "rows", 200_000, "restore: rows of the full backup")
		flags.IntVar(&o.changes, "changes", 100_000, "restore: later writes; each replaces another row, or adds one")
		flags.IntVar(&o.moments, "moments", 100, "moments: number of restores")
		return o.run
	},
}

func (o *archiveOptions) run(ctx context.Context, env *command.Env) (err error) {
	faultySpec := archiveSpec
	if slices.Contains(o.parts, "moments") {
		faultySpec.Network, err = env.BridgedNetwork(ctx, cluster.CLIProgram)
		if err != nil && !errors.Is(err, command.ErrNoNetwork) {
			return err
		}
	}
	for _, part := range o.parts {
		switch part {
		case "writes":
			err = env.WithClient(ctx, system.Table, archiveSpec, o.measureWrites)
		case "bulk":
			err = env.WithClient(ctx, system.Table, archiveSpec, o.measureBulkWrites)
		case "restore":
			err = o.measureRestores(ctx, env)
		case "moments":
			err = o.checkMoments(ctx, env, faultySpec)
		}
		if err != nil {
			return fmt.Errorf("%s: %w", part, err)
		}
	}
	return nil
}

// compare returns what measure returns with the archive, over what it returns without. They take turns to be first,
// so that a drift in the machine's speed favors neither.
func (o *archiveOptions) compare(measure func(withArchive bool) (float64, error)) (ratios []float64, err error) {
	for round := range o.rounds {
		results := make(map[bool]float64)
		for _, withArchive := range []bool{round%2 == 1, round%2 == 0} {
			if results[withArchive], err = measure(withArchive); err != nil {
				return nil, err
			}
		}
		ratios = append(ratios, results[true]/results[false])
	}
	return ratios, nil
}

// whileArchiving calls work while a new archiver runs, and stops that once the archive has all that work has written.
func whileArchiving(
	ctx context.Context, t *command.Trial, work func(*cluster.Archiver) error,
) (*cluster.Archiver, cluster.Timeline, error) {
	dir, err := t.TempDir("archiver")
	if err != nil {
		return nil, cluster.Timeline{}, err
	}
	archiver, err := t.Nodes()[0].StartArchiver(ctx, dir)
	if err != nil {
		return nil, cluster.Timeline{}, err
	}
	if err := work(archiver); err != nil {
		return nil, cluster.Timeline{}, errors.Join(err, archiver.Kill())
	}
	timeline, err := archiver.WaitRestorable(ctx, time.Now())
	return archiver, timeline, errors.Join(err, archiver.Stop(), archiver.ExitErr())
}

// measureWrites runs the load of "run -workload write" on one cluster, with and without an archiver.
func (o *archiveOptions) measureWrites(ctx context.Context, t *command.Trial) error {
	if err := t.Settle(ctx); err != nil {
		return err
	}
	// The archiver works once a second. After that much warm-up, the measured time has its full share of that work.
	config := workload.Config{Workers: defaultCallers, Warmup: time.Second, Duration: o.duration, Seed: t.Seed}
	write := workload.Mix{Writes: 1, ValueSize: archiveValueSize}.Func(t.Client)
	var gaps error
	ratios, err := o.compare(func(withArchive bool) (rate float64, err error) {
		load := func(name string) error {
			result := workload.Run(ctx, config, write)
			rate = result.Summary().PerSecond
			t.Logf("%s: %s operations/s", name, report.Number(rate))
			t.AddGain(name, "ops/s", rate)
			return result.Err()
		}
		if !withArchive {
			err = load("writes without the archiver")
			return rate, err
		}
		_, timeline, err := whileArchiving(ctx, t, func(*cluster.Archiver) error {
			return load("writes with the archiver")
		})
		gaps = errors.Join(gaps, timeline.CheckNoGap())
		return rate, err
	})
	if err != nil {
		return err
	}
	t.Check("no gap at full load", gaps)
	metric := report.Metric{Name: "writes with the archiver, over those without"}
	t.Report.Add(t.System.Name, metric.AtLeast(minArchivedWrites), ratios...)
	return nil
}

// measureRestores restores a plain backup, and an archive that has later changes. Each restore gets a new cluster.
func (o *archiveOptions) measureRestores(ctx context.Context, env *command.Env) error {
	var plain, moment []string
	err := env.WithClient(ctx, system.Table, archiveSpec, func(ctx context.Context, t *command.Trial) (err error) {
		plain, moment, err = o.writeBackups(ctx, t)
		return err
	})
	if err != nil {
		return err
	}
	ratios, err := o.compare(func(withArchive bool) (seconds float64, err error) {
		name, args, changes := "restore of the full backup", plain, 0
		if withArchive {
			name, args, changes = "restore with the changes", moment, o.changes
		}
		err = env.WithClient(ctx, system.Table, archiveSpec, func(ctx context.Context, t *command.Trial) (err error) {
			if seconds, err = timeRestore(ctx, t, name, args); err != nil {
				return err
			}
			return o.verifyRows(ctx, t, changes)
		})
		return seconds, err
	})
	metric := report.Metric{Name: "restore with the changes, over that of the full backup"}
	env.Report.Add(system.Table.Name, metric.AtMost(maxMomentRestore), ratios...)
	return err
}

// writeBackups returns the arguments of the CLI that restore the rows alone, and the rows with their changes.
func (o *archiveOptions) writeBackups(ctx context.Context, t *command.Trial) (plain, moment []string, err error) {
	file := filepath.Join(t.Cluster.Spec.Dir, "backup")
	if err := workload.Preload(ctx, t.Client, o.rows, archiveValueSize, strconv.Itoa); err != nil {
		return nil, nil, err
	}
	if err := t.Nodes()[0].Backup(ctx, file); err != nil {
		return nil, nil, err
	}
	archiver, timeline, err := whileArchiving(ctx, t, func(*cluster.Archiver) error {
		return workload.ForEach(ctx, defaultCallers, o.changes, func(ctx context.Context, i int) error {
			return t.Client.Set(ctx, strconv.Itoa(i), workload.Value(o.rows+i, archiveValueSize))
		})
	})
	// After a gap, the archive would have some of the changes in an export, which is faster to restore.
	if err := errors.Join(err, timeline.CheckNoGap()); err != nil {
		return nil, nil, err
	}
	return []string{"restore", file}, archiver.RestoreArgs(timeline.Periods[0].To), nil
}

func timeRestore(ctx context.Context, t *command.Trial, name string, args []string) (seconds float64, err error) {
	ctx, cancel := context.WithTimeout(ctx, command.RecoveryTimeout)
	defer cancel()
	start := time.Now()
	restore, err := t.Nodes()[0].StartCLI(ctx, filepath.Join(t.Cluster.Spec.Dir, "restore.log"), args...)
	if err != nil {
		return 0, err
	}
	peak, err := restore.WaitPeakResident(ctx)
	seconds = time.Since(start).Seconds()
	if err := errors.Join(err, restore.Kill(), restore.ExitErr()); err != nil {
		return 0, fmt.Errorf("%s: %w: %s", name, err, restore.Output())
	}
	t.Logf("%s: %.2f s", name, seconds)
	t.AddCost(name, "s", seconds)
	t.AddCost(name+": peak memory of the CLI", "MB", peak/1e6)
	return seconds, nil
}

// verifyRows makes sure that a fast restore has done all its work.
func (o *archiveOptions) verifyRows(ctx context.Context, t *command.Trial, changes int) error {
	restored, err := readTable(ctx, t)
	if err != nil {
		return err
	}
	for i := range max(o.rows, changes) {
		want := workload.Value(i, archiveValueSize)
		if i < changes {
			want = workload.Value(o.rows+i, archiveValueSize)
		}
		if got := restored[strconv.Itoa(i)]; got != want {
			return fmt.Errorf("the restored row %d is %.20q, want %.20q", i, got, want)
		}
	}
	return nil
}

func readTable(ctx context.Context, t *command.Trial) (map[string]string, error) {
	ctx, cancel := context.WithTimeout(ctx, command.RecoveryTimeout)
	defer cancel()
	rows := make(map[string]string)
	return rows, t.Client.(cluster.Scanner).Scan(ctx, "", func(key, value string) { rows[key] = value })
}
