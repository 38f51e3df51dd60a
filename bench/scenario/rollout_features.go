package scenario

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/bench/system"
	"github.com/skshohagmiah/clusterkit/internal/lab/check"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
)

const (
	// reusedKeys is the number of keys of a feature that uses each many times. It covers all rolloutPartitions.
	reusedKeys = 32
	// verifyTimeout limits the check of a feature, which waits for what happens in the background.
	verifyTimeout = 2 * time.Minute
)

// A feature is the use of one part of the library during a rollout, with what must hold for it.
type feature struct {
	name  string
	calls system.Feature
	// isInClient says that a Go client has the feature too, and isArchived that an archive has all its writes.
	isInClient, isArchived bool
	// call uses the feature once, and may be nil. Its error is excused in a crash, so verify reports the violations.
	call func(context.Context, featureCall) error
	// verify checks the feature through one node. It never overlaps with call.
	verify func(context.Context, system.FeatureClient) error
	// verifyAll is set if verify checks only the calls since its last run.
	verifyAll func(context.Context, system.FeatureClient) error
}

func everyFeature(c *cluster.Cluster, w *watches) []feature {
	holdings := check.Holdings(c.Spec.Env[system.SharedDirVariable])
	return []feature{
		writesOnce(feature{name: "tables", calls: system.FeatureTable, isInClient: true, isArchived: true}),
		writesOnce(feature{name: "long TTLs", calls: system.FeatureLongTTL, isInClient: true, isArchived: true}),
		writesOnce(feature{name: "methods", calls: system.FeatureMethod, isInClient: true, isArchived: true}),
		writesOnce(feature{name: "machines", calls: system.FeatureMachine, isInClient: true, isArchived: true}),
		writesOnce(feature{name: "routes", calls: system.FeatureRoute, isArchived: true}),
		writesOnce(feature{name: "package store", calls: system.FeatureStore}),
		writesOnce(feature{name: "hooks", calls: system.FeatureHooks}),
		shortTTLs(), transactions(), w.feature(), locks(holdings), jobs(holdings), caches(), customData(),
	}
}

// verifyFeatures lets the nodes take turns, so that the checks too cross between the releases.
func verifyFeatures(ctx context.Context, features []feature, nodes []*cluster.Node) error {
	var errs []error
	for i, f := range features {
		ctx, cancel := context.WithTimeout(ctx, verifyTimeout)
		err := f.verify(ctx, system.FeatureClient{Process: nodes[i%len(nodes)], Feature: f.calls})
		cancel()
		if err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", f.name, err))
		}
	}
	return errors.Join(errs...)
}

// sinceStart returns features whose verify checks all calls so far.
func sinceStart(features []feature) []feature {
	features = slices.Clone(features)
	for i, f := range features {
		if f.verifyAll != nil {
			features[i].verify = f.verifyAll
		}
	}
	return features
}

func reusedKey(index int) string { return fmt.Sprint("key-", index) }

// writesOnce completes a feature that writes each key once. An acknowledged write must stay. If the feature appends, a
// write that takes effect twice doubles the value, which not even a failed write may do.
func writesOnce(f feature) feature {
	var acknowledged, recent, failed check.Acknowledged
	count := 0
	f.call = func(ctx context.Context, c featureCall) error {
		count++
		key, value := fmt.Sprint(f.calls, "-", count), fmt.Sprint("value-", count)
		c.reaches(key)
		if err := c.Set(ctx, key, value); err != nil {
			failed.Add(key, value)
			return err
		}
		acknowledged.Add(key, value)
		recent.Add(key, value)
		return nil
	}
	f.verify = func(ctx context.Context, c system.FeatureClient) error {
		defer func() { recent = check.Acknowledged{} }()
		return recent.Verify(ctx, c)
	}
	f.verifyAll = func(ctx context.Context, c system.FeatureClient) error {
		_, err := failed.Missing(ctx, c)
		return errors.Join(err, acknowledged.Verify(ctx, c))
	}
	return f
}

// shortTTLs checks that keys expire.
func shortTTLs() feature {
	var written check.Acknowledged
	f := feature{name: "short TTLs", calls: system.FeatureShortTTL, isInClient: true}
	f.call = func(ctx context.Context, c featureCall) error {
		key := fmt.Sprint(f.calls, "-", written.Len())
		c.reaches(key)
		written.Add(key, "value")
		return c.Set(ctx, key, "value")
	}
	f.verify = func(ctx context.Context, c system.FeatureClient) error {
		defer func() { written = check.Acknowledged{} }()
		return cluster.Poll(ctx, "the keys to expire", func() error {
			expired, err := written.Missing(ctx, c)
			if err == nil && len(expired) < written.Len() {
				return fmt.Errorf("%d of %d have", len(expired), written.Len())
			}
			return err
		})
	}
	return f
}

// transactions checks that transfers are atomic, and that none is lost or repeated.
func transactions() feature {
	var banks []*check.Bank
	for i := range reusedKeys {
		banks = append(banks, check.NewBank(reusedKey(i), 1))
	}
	f := feature{name: "transactions", calls: system.FeatureTable, isInClient: true, isArchived: true}
	f.call = func(ctx context.Context, c featureCall) error {
		i := c.op.Rand.IntN(reusedKeys)
		c.reaches(reusedKey(i))
		return banks[i].Transfer(ctx, c, 0, c.op.Rand)
	}
	f.verify = func(ctx context.Context, c system.FeatureClient) (err error) {
		for _, bank := range banks {
			err = errors.Join(err, bank.Audit(ctx, c, 0), bank.Err())
		}
		return err
	}
	return f
}

// watches has a watch in each process, with a prefix of its own. None may skip, repeat or reorder a write.
type watches struct {
	sequences []*check.Sequences
	running   sync.WaitGroup
}

// startWatches watches until ctx ends. It starts a watch again only after its process has stopped.
func startWatches(ctx context.Context, processes []*cluster.Node) *watches {
	w := new(watches)
	for i, p := range processes {
		prefix := fmt.Sprintf("watch-%d/", i)
		sequences := check.NewSequences(prefix, 1, 0)
		w.sequences = append(w.sequences, sequences)
		w.running.Go(func() {
			client := system.FeatureClient{Process: p, Feature: system.FeatureTable}
			for watched := 0; ctx.Err() == nil; _ = cluster.Sleep(ctx, 100*time.Millisecond) {
				if pid := p.PID(); pid != watched && (p.ID == clientID || p.Get(ctx, "/ready", nil) == nil) {
					_ = client.WatchPrefix(ctx, prefix, func(event cluster.Event) { // verify notices an early end.
						if watched != pid {
							watched = pid
							sequences.HandleEvent(cluster.Event{Kind: cluster.EventResync})
						}
						sequences.HandleEvent(event)
					})
				}
			}
		})
	}
	return w
}

// keyRecorder passes the keys of writes to featureCall.reaches.
type keyRecorder struct{ featureCall }

func (r keyRecorder) Set(ctx context.Context, key, value string) error {
	r.reaches(key)
	return r.featureCall.Set(ctx, key, value)
}

func (w *watches) feature() feature {
	f := feature{name: "watches", calls: system.FeatureTable, isInClient: true}
	f.call = func(ctx context.Context, c featureCall) (err error) {
		for _, sequences := range w.sequences {
			err = errors.Join(err, sequences.Write(ctx, keyRecorder{c}, 0, c.op.Rand))
		}
		return err
	}
	f.verify = func(ctx context.Context, _ system.FeatureClient) error {
		for _, sequences := range w.sequences {
			if _, err := sequences.WaitWatched(ctx); err != nil || sequences.Err() != nil {
				return errors.Join(err, sequences.Err())
			}
		}
		return nil
	}
	return f
}

// locks lets two processes compete for a lock. It must have one holder at a time, and its tokens must rise.
func locks(holdings check.Holdings) feature {
	f := feature{name: "locks", calls: system.FeatureLock, isInClient: true}
	f.call = func(ctx context.Context, c featureCall) error {
		key, rival := reusedKey(c.op.Rand.IntN(reusedKeys)), c.other()
		c.reaches(key)
		rivalErr := make(chan error, 1)
		go func() { rivalErr <- rival.Set(ctx, key, "") }()
		return errors.Join(c.Set(ctx, key, ""), <-rivalErr)
	}
	f.verify = func(context.Context, system.FeatureClient) error {
		total := 0
		for i := range reusedKeys {
			count, err := holdings.Verify(reusedKey(i))
			if err != nil {
				return err
			}
			total += count
		}
		if total == 0 {
			return errors.New("no lock has been held")
		}
		return nil
	}
	return f
}

// jobs checks the same for the job of each partition and for the singleton, and that all of them are still running.
func jobs(holdings check.Holdings) feature {
	names := []string{system.SingletonName}
	for partition := range rolloutPartitions {
		names = append(names, system.JobName(partition))
	}
	return feature{name: "jobs", verify: func(ctx context.Context, _ system.FeatureClient) error {
		for _, name := range names {
			before, err := holdings.Verify(name)
			if err != nil {
				return err
			}
			err = cluster.Poll(ctx, "work of "+name, func() error {
				count, err := holdings.Verify(name)
				if err == nil && count == before {
					return errors.New("it does not run")
				}
				return err
			})
			if err != nil {
				return err
			}
		}
		return nil
	}}
}

// versions has the last acknowledged value of each of the reusedKeys. Each write stores a higher number.
type versions struct {
	acknowledged [reusedKeys]int
	last         int
}

func (v *versions) write(ctx context.Context, c system.FeatureClient, index int) error {
	v.last++
	err := c.Set(ctx, reusedKey(index), strconv.Itoa(v.last))
	if err == nil {
		v.acknowledged[index] = v.last
	}
	return err
}

// checkCurrent returns an error if a value starts with an outdated number.
func (v *versions) checkCurrent(index int, value string) error {
	number, _, _ := strings.Cut(value, " ")
	if got, _ := strconv.Atoi(number); got < v.acknowledged[index] { // An absent key counts as 0.
		return fmt.Errorf("%s is %q after a write of %d", reusedKey(index), value, v.acknowledged[index])
	}
	return nil
}

// caches checks that no value is older than a successful Invalidate.
func caches() feature {
	var v versions
	var violation error
	f := feature{name: "caches", calls: system.FeatureCache}
	f.call = func(ctx context.Context, c featureCall) error {
		i := c.op.Rand.IntN(reusedKeys)
		if err := v.write(ctx, c.FeatureClient, i); err != nil {
			return err
		}
		first, firstErr := c.Get(ctx, reusedKey(i))
		second, secondErr := c.other().Get(ctx, reusedKey(i))
		if err := errors.Join(firstErr, secondErr); err != nil {
			return err
		}
		violation = cmp.Or(violation, v.checkCurrent(i, first), v.checkCurrent(i, second))
		if first == second { // A node that cannot reach the owner loads the value itself, and does not cache it.
			c.reaches(reusedKey(i))
		}
		return nil
	}
	f.verify = func(context.Context, system.FeatureClient) error { return violation }
	return f
}

// customData checks that each write reaches the nodes, and stays until the next one.
func customData() feature {
	var v versions
	await := func(ctx context.Context, client func() system.FeatureClient, index int) error {
		return cluster.Poll(ctx, "the custom data", func() error {
			value, err := client().Get(ctx, reusedKey(index))
			return errors.Join(err, v.checkCurrent(index, value))
		})
	}
	f := feature{name: "custom data", calls: system.FeatureCustomData}
	f.call = func(ctx context.Context, c featureCall) error {
		i := c.op.Rand.IntN(reusedKeys)
		c.reaches(reusedKey(i))
		if err := v.write(ctx, c.FeatureClient, i); err != nil {
			return err
		}
		return await(ctx, c.other, i)
	}
	f.verify = func(ctx context.Context, c system.FeatureClient) (err error) {
		for i := range reusedKeys {
			err = errors.Join(err, await(ctx, func() system.FeatureClient { return c }, i))
		}
		return err
	}
	return f
}
