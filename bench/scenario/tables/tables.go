// Package tables measures what a table costs in memory, disk and time. It observes systems only
// through their clients and /proc, so its figures compare across commits and with other stores.
package tables

import (
	"cmp"
	"context"
	"fmt"
	"reflect"
	"time"

	"github.com/skshohagmiah/clusterkit/bench/command"
	"github.com/skshohagmiah/clusterkit/lab/cluster"
	"github.com/skshohagmiah/clusterkit/lab/workload"
)

const (
	keySize = 16
	// bulkWorkers is the number of operations in flight while a trial loads keys.
	bulkWorkers = 1024
)

// options holds the flags. Every subcommand offers the first three, and those others to which it
// gives a default.
type options struct {
	system                             string // the default of -system
	nodes, partitions, keys, valueSize int
	overwrites, runs, workers          int
	watchers, watchedKeys              int
	duration                           time.Duration
}

// define returns a subcommand that calls measure for each system in turn.
func define(name, summary string, defaults options, measure func(context.Context, *trial) error) command.Command {
	return command.Command{Name: name, Summary: summary, Setup: func(flags command.Flags) command.Run {
		o := defaults
		rounds := command.Rounds{Spec: cluster.Spec{Nodes: o.nodes, Partitions: o.partitions}}
		flags.Rounds(&rounds, cmp.Or(o.system, "table"), 1)
		o.declare(flags)
		return func(ctx context.Context, env *command.Env) error {
			o.nodes = rounds.Spec.Nodes
			o.partitions = rounds.Spec.Partitions
			return rounds.Run(ctx, env, func(ctx context.Context, t *command.Trial) error {
				return measure(ctx, &trial{o, t})
			})
		}
	}}
}

func (o *options) declare(flags command.Flags) {
	if o.duration > 0 {
		flags.DurationVar(&o.duration, "duration", o.duration, "length of each measurement")
	}
	optional := func(value *int, name, usage string) {
		if *value > 0 {
			flags.IntVar(value, name, *value, usage)
		}
	}
	optional(&o.keys, "keys", "number of 16-byte keys")
	optional(&o.valueSize, "value-size", "value size in bytes")
	optional(&o.overwrites, "overwrites", "number of writes after the keys are loaded")
	optional(&o.runs, "runs", "number of repetitions")
	optional(&o.workers, "workers", "operations in flight per client or node")
	optional(&o.watchers, "watchers", "number of watches")
	optional(&o.watchedKeys, "watched-keys", "number of keys over which the watches are spread")
}

// trial is a running system with one client.
type trial struct {
	options
	*command.Trial
}

// withTrial starts the system, calls measure and stops the system.
func (o options) withTrial(
	ctx context.Context, env *command.Env, system cluster.System, measure func(context.Context, *trial) error,
) error {
	spec := cluster.Spec{Nodes: o.nodes, Partitions: o.partitions}
	return env.WithClient(ctx, system, spec, func(ctx context.Context, t *command.Trial) error {
		return measure(ctx, &trial{o, t})
	})
}

// key returns distinct keys of keySize bytes. The odd multiplier (Fibonacci hashing) scatters
// them, so that a sorted store gains nothing from the order of the writes.
func key(index int) string {
	return fmt.Sprintf("%016x", uint64(index+1)*0x9e3779b97f4a7c15) //#nosec G115 -- index is not negative
}

// write stores the values first to end-1, and cycles through the keys.
func (t *trial) write(ctx context.Context, first, end int) error {
	t.Logf("writing %d values", end-first)
	return workload.ForEach(ctx, t.writesInFlight(), end-first, func(ctx context.Context, i int) error {
		ctx, cancel := context.WithTimeout(ctx, time.Minute)
		defer cancel()
		return t.Client.Set(ctx, key((first+i)%t.keys), workload.Value(first+i, t.valueSize))
	})
}

// writesInFlight limits the values in flight to about 16 MB.
func (t *trial) writesInFlight() int { return min(bulkWorkers, 16<<20/t.valueSize) }

// writeAll stores a value under every key. It uses batches if the client has them.
func (t *trial) writeAll(ctx context.Context) error {
	t.Logf("loading %d keys", t.keys)
	return workload.Preload(ctx, t.Client, t.keys, t.valueSize, key)
}

// feature returns the trial's client as one of the optional interfaces of package cluster.
func feature[T any](t *trial) (T, error) {
	client, ok := t.Client.(T)
	if !ok {
		return client, fmt.Errorf("the client is not a %v: choose another system", reflect.TypeFor[T]())
	}
	return client, nil
}

// fill writes every key and waits until the system has settled.
func (t *trial) fill(ctx context.Context) error {
	if err := t.writeAll(ctx); err != nil {
		return err
	}
	return t.Settle(ctx)
}

// load returns a configuration that spreads operations evenly over the keys.
func (t *trial) load() workload.Config {
	keys := func(op *workload.Op) string { return key(op.Rand.IntN(t.keys)) }
	return workload.Config{Workers: t.workers, Duration: t.duration, Keys: keys, Seed: t.Seed}
}

func (t *trial) writes() workload.Func {
	return workload.Mix{Writes: 1, ValueSize: t.valueSize}.Func(t.Client)
}
