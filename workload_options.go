package clusterkit

import (
	"fmt"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/control/quiesce"
	"github.com/skshohagmiah/clusterkit/internal/workload/route"
)

// WorkloadOption configures a route, a job, a mounted handler or a server. The call that declares one of those panics
// with ErrInvalid if an option does not apply to it, or has an invalid value.
type WorkloadOption struct {
	name  string
	apply func(*route.Options) error
}

// The names of the options, for errors.
const (
	optionHashTags          = "WithHashTags"
	optionGracePeriod       = "WithGracePeriod"
	optionStreamGracePeriod = "WithStreamGracePeriod"
)

// WithHashTags makes a route place keys as the tables of package replica do: "cart/{alice}/3" belongs to the
// partition of "alice". The handler then runs on the node that stores the key. By default, a route hashes the
// whole key, as GetPartition and Write do.
func WithHashTags() WorkloadOption {
	return WorkloadOption{optionHashTags, func(o *route.Options) error {
		o.HashTags = true
		return nil
	}}
}

// WithGracePeriod sets how long a planned move or a stopping node waits for a request or a job. The period must be
// positive. The default is 30 s. When Run, Shutdown or Stop stops the node, the default is all the time that
// the call has, and no period extends that time.
//
// A request continues undisturbed during the period, and is canceled afterwards. Set a long period for reports or
// uploads that take more than 30 s. Set a short one for long polls, because new requests for the partition may have to
// wait as long. A move that only balances the cluster waits for up to twice the period.
//
// A job is canceled first, and has the period to return. Afterwards its successor starts regardless.
//
// A failover has no grace period, and a node whose disk is full or stuck gives requests at most 3 s.
func WithGracePeriod(period time.Duration) WorkloadOption {
	return WorkloadOption{optionGracePeriod, func(o *route.Options) error { return setPeriod(&o.Grace.Period, period) }}
}

// WithStreamGracePeriod is like [WithGracePeriod] for the requests whose response is a stream, such as server-sent
// events or a WebSocket. The default is 200 ms, because most streams last until one side ends them. Set a longer period
// for streams that end by themselves, such as exports or generated text. It does not apply to jobs.
func WithStreamGracePeriod(period time.Duration) WorkloadOption {
	return WorkloadOption{optionStreamGracePeriod, func(o *route.Options) error {
		return setPeriod(&o.Grace.Stream, period)
	}}
}

func setPeriod(field *time.Duration, period time.Duration) error {
	if period <= 0 {
		return fmt.Errorf("the period is %v: use a positive one", period)
	}
	*field = min(period, quiesce.Never)
	return nil
}

// resolveOptions applies the options of a call. It panics if one is invalid, or has one of the refused names.
func resolveOptions(call string, options []WorkloadOption, refused ...string) route.Options {
	var resolved route.Options
	for _, option := range options {
		if slices.Contains(refused, option.name) {
			panic(fmt.Errorf("%w: %s does not apply to %s: remove the option", ErrInvalid, option.name, call))
		}
		if option.apply == nil {
			continue
		}
		if err := option.apply(&resolved); err != nil {
			panic(fmt.Errorf("%w: %s: %w", ErrInvalid, option.name, err))
		}
	}
	return resolved
}

// jobGracePeriod returns the grace period that the options of a job set, or 0.
func jobGracePeriod(call string, options []WorkloadOption) time.Duration {
	return resolveOptions(call, options, optionHashTags, optionStreamGracePeriod).Grace.Period
}
