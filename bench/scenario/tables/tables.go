// Package tables measures scans, watches and backups. It observes systems only
// through their clients, so its figures compare across commits and with other stores.
package tables

import (
	"context"
	"fmt"
	"reflect"
	"time"

	"github.com/skshohagmiah/clusterkit/bench/command"
	"github.com/skshohagmiah/clusterkit/internal/lab/workload"
)

// options holds the flags. A subcommand offers those to which it gives a default.
type options struct {
	keys, valueSize int
	runs, workers   int
	watchers        int
	duration        time.Duration
}

// define returns a subcommand that calls measure for each system in turn.
func define(name, summary string, defaults options, measure func(context.Context, *trial) error) command.Command {
	return command.Command{Name: name, Summary: summary, Setup: func(flags command.Flags) command.Run {
		o := defaults
		var rounds command.Rounds
		flags.Rounds(&rounds, "table", 1)
		o.declare(flags)
		return func(ctx context.Context, env *command.Env) error {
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
	optional(&o.runs, "runs", "number of repetitions")
	optional(&o.workers, "workers", "operations in flight per client or node")
	optional(&o.watchers, "watchers", "number of watches")
}

// trial is a running system with one client.
type trial struct {
	options
	*command.Trial
}

// key returns distinct keys of 16 bytes. The odd multiplier (Fibonacci hashing) scatters
// them, so that a sorted store gains nothing from the order of the writes.
func key(index int) string {
	return fmt.Sprintf("%016x", uint64(index+1)*0x9e3779b97f4a7c15) //#nosec G115 -- index is not negative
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
	t.Logf("writing %d keys", t.keys)
	if err := workload.Preload(ctx, t.Client, t.keys, t.valueSize, key); err != nil {
		return err
	}
	return t.Settle(ctx)
}
