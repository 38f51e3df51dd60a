package scenario

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/skshohagmiah/clusterkit/bench/system"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/internal/lab/workload"
)

// featureLoad has one caller for each feature that takes calls.
type featureLoad []featureCaller

type featureCaller struct {
	*workload.Load
	feature feature
	// entries are the processes that have the feature.
	entries []*cluster.Node
}

// A featureCall is one use of a feature, through one process.
type featureCall struct {
	system.FeatureClient
	op *workload.Op
	// other returns a client of the same feature in any process that is ready, which may be the same one.
	other func() system.FeatureClient
}

// reaches records that the call makes its process work with the primary of a key.
func (c featureCall) reaches(key string) { c.op.Label = c.Process.ID + " " + key }

// startLoad starts the callers. Like a load balancer, they call only nodes that are ready, and repeat no call.
func (r *rollout) startLoad(ctx context.Context) (load featureLoad) {
	for _, f := range r.features {
		if f.call == nil {
			continue
		}
		entries := r.Nodes()
		if f.isInClient {
			entries = r.processes()
		}
		config := workload.Config{Pause: 100 * time.Millisecond, Timeout: time.Minute, Seed: r.Seed}
		caller := workload.Start(ctx, config, func(ctx context.Context, op *workload.Op) error {
			choose := func() system.FeatureClient {
				return system.FeatureClient{Process: chooseReady(ctx, entries, op), Feature: f.calls}
			}
			c := featureCall{FeatureClient: choose(), op: op, other: choose}
			if err := f.call(ctx, c); err != nil {
				return fmt.Errorf("%s through %s: %w", f.name, c.Process.ID, err)
			}
			return nil
		})
		load = append(load, featureCaller{Load: caller, feature: f, entries: entries})
	}
	return load
}

// chooseReady returns a random process that is ready. If none is before ctx ends, the call to the result fails.
func chooseReady(ctx context.Context, processes []*cluster.Node, op *workload.Op) (p *cluster.Node) {
	_ = cluster.Poll(ctx, "a ready process", func() error {
		if p = processes[op.Rand.IntN(len(processes))]; p.ID == clientID {
			return nil
		}
		return p.Get(ctx, "/ready", nil)
	})
	return p
}

// awaitCalls waits until each caller is at work.
func (l featureLoad) awaitCalls(ctx context.Context) error {
	return cluster.Poll(ctx, "the first calls", func() error {
		if slices.ContainsFunc(l, func(c featureCaller) bool { return c.Result().Count() == 0 }) {
			return errors.New("a call has not ended")
		}
		return nil
	})
}

// awaitCrossings waits until each feature has made new calls from every process to a primary on every node. In a mixed
// cluster, calls have then crossed from the old release to the new one, and back. A failed call ends the wait too.
func (l featureLoad) awaitCrossings(ctx context.Context, r *rollout) error {
	ownerOf, err := r.awaitOwners(ctx)
	if err != nil {
		return err
	}
	since := time.Now()
	var failure error
	for _, caller := range l {
		err := cluster.Poll(ctx, "calls of "+caller.feature.name, func() error {
			calls := caller.Result().Between(since, time.Now())
			if failure = calls.Err(); failure != nil {
				return nil
			}
			crossings := make(map[[2]string]bool)
			for _, call := range calls.Samples {
				if entry, key, ok := strings.Cut(call.Label, " "); ok {
					crossings[[2]string{entry, ownerOf(key).ID}] = true
				}
			}
			if len(crossings) < len(caller.entries)*len(r.Nodes()) {
				return fmt.Errorf("they have crossed only %v", crossings)
			}
			return nil
		})
		if err := cmp.Or(err, failure); err != nil {
			return err
		}
	}
	return nil
}

// awaitOwners is like Owners, but waits until every partition has a primary, and every node is one. A busy machine can
// get a node suspended for a while.
func (r *rollout) awaitOwners(ctx context.Context) (ownerOf func(key string) *cluster.Node, err error) {
	err = cluster.Poll(ctx, "a primary on every node", func() (err error) {
		if ownerOf, err = r.Owners(ctx); err != nil {
			return err
		}
		owners := make(map[*cluster.Node]bool)
		for i := range reusedKeys {
			owners[ownerOf(reusedKey(i))] = true
		}
		if owners[nil] || len(owners) < len(r.Nodes()) {
			return errors.New("a node has no partition, or a partition has no primary")
		}
		return nil
	})
	return ownerOf, err
}

// stop waits for the calls in flight. It returns the number of all calls, and the failed ones.
func (l featureLoad) stop() (calls int, failures []workload.Sample) {
	for _, caller := range l {
		result := caller.Stop()
		calls += result.Count()
		failures = append(failures, result.Failed().Samples...)
	}
	return calls, failures
}
