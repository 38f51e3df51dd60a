// Package rows times each feature through each interface, alongside the peers that can do the same work. A Row names
// one such measurement, and a Store adapts a system to the rows.
package rows

import (
	"cmp"
	"context"
	"errors"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/skshohagmiah/clusterkit/bench/command"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/internal/lab/report"
)

// defaults spans the features, interfaces and sizes, and includes the rows in which ClusterKit does worst. It must take
// at most four minutes on two cores. Bulk rows with the same number and size share their clusters.
const defaults = `
	get/client/10B/64  get/client/1MB/4  get/client/200map/16  get/http/10B/64  get/cli/10B/1
	getmany100/client/10B/1  getmany100/http/10B/4  getmany100/http/200map/4
	scan10000/client/10B/1  scan10000/http/10B/1
	set/client/100B/1  set/client/10B/64  set/client/100B/512  set/client/200map/16
	set/http/10B/64  set/http/200map/4  set/http/1MB/4  set/cli/10B/1
	txn2/client/10B/64  watch100/client/10B/100  watch100/http/10B/100  lock/client/0B/1
	propose/client/10B/64
	load20000/http/100B/1  import20000/cli/100B/1  delete20000/client/100B/1
	backup100000/cli/100B/1  dump100000/cli/100B/1  restore100000/cli/100B/1  copy100000/cli/100B/1
	backup500/cli/100KB/1  dump500/cli/100KB/1  restore500/cli/100KB/1
	idle4096/client/0B/1  metrics4096/http/0B/1`

type options struct {
	rows     []Row
	peers    []Store
	rounds   int
	duration time.Duration
}

// Command returns the subcommand, which compares ClusterKit with the peers.
func Command(peers []Store) command.Command {
	nameOf := func(s Store) string { return s.System.Name }
	var names []string
	for _, peer := range peers {
		names = append(names, nameOf(peer))
	}
	return command.Command{
		Name:    "rows",
		Summary: "time features through Go, HTTP and the CLI; name rows like getmany100/http/10B/4, or none for a list",
		Setup: func(flags command.Flags) command.Run {
			var o options
			command.List(flags, &o.peers, "peers", strings.Join(names, ","), "systems to compare with", peers, nameOf)
			flags.AtLeast("peers", 0)
			flags.IntVar(&o.rounds, "rounds", 3, "number of samples of each row and system")
			flags.DurationVar(&o.duration, "duration", 400*time.Millisecond, "length of a sample that repeats a call")
			flags.Arguments(o.add)
			return o.run
		},
	}
}

func (o *options) add(name string) error {
	r, err := Parse(name)
	if err == nil && !slices.Contains(o.rows, r) {
		o.rows = append(o.rows, r)
	}
	return err
}

func (o *options) run(ctx context.Context, env *command.Env) error {
	if len(o.rows) == 0 {
		for name := range strings.FieldsSeq(defaults) {
			if err := o.add(name); err != nil {
				return err
			}
		}
	}
	for _, group := range groupByCluster(o.rows) {
		stores := []Store{ourStore(group[0])}
		for _, peer := range o.peers {
			if slices.ContainsFunc(group, peer.Supports) {
				stores = append(stores, peer)
			}
		}
		err := withSites(ctx, env, stores, specOf(group[0]), func(sites []site) error {
			for _, r := range group {
				if err := o.measure(ctx, env, r, sites); err != nil {
					return err
				}
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// groupByCluster returns the rows that can share their clusters, each group in the order of the features.
func groupByCluster(rows []Row) (groups [][]Row) {
	for _, r := range rows {
		i := slices.IndexFunc(groups, func(group []Row) bool { return group[0].clusterKey() == r.clusterKey() })
		if i < 0 {
			i, groups = len(groups), append(groups, nil)
		}
		groups[i] = append(groups[i], r)
	}
	for _, group := range groups {
		slices.SortStableFunc(group, func(a, b Row) int { return cmp.Compare(a.featureIndex(), b.featureIndex()) })
	}
	return groups
}

func specOf(r Row) cluster.Spec {
	// Balancing by load would move partitions between the samples.
	env := map[string]string{"AUTH_TOKEN": "a-token-for-nodes-on-loopback-only", "BALANCE_BY": "count"}
	spec := cluster.Spec{Nodes: 3, Partitions: 16, Env: env}
	if r.feature().layout == partitioned {
		spec.Partitions = r.Count
	}
	return spec
}

// measure lets the systems take turns, and another one begins each round. The first site is ours. The error of a system
// becomes a failed check, and the others continue.
func (o *options) measure(ctx context.Context, env *command.Env, r Row, sites []site) (err error) {
	sites = slices.DeleteFunc(slices.Clone(sites), func(s site) bool { return !s.Supports(r) })
	dir, err := env.TempDir("files")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	works, errs := make([]*work, len(sites)), make([]error, len(sites))
	for i, s := range sites {
		works[i], errs[i] = s.open(ctx, r, dir)
	}
	samples := make([][]float64, len(sites))
	for round := range o.rounds {
		for turn := range sites {
			if i := (round + turn) % len(sites); errs[i] == nil {
				var sample float64
				works[i].round = round
				sample, errs[i] = sites[i].sample(ctx, works[i], o.duration)
				samples[i] = append(samples[i], sample)
			}
		}
	}
	if ctx.Err() != nil {
		return ctx.Err()
	}
	metric := report.Metric{Name: r.Name, Unit: r.feature().unit, HigherIsBetter: r.feature().start != nil}
	env.Report.Headlines = append(env.Report.Headlines, r.Name)
	for i, s := range sites {
		if errs[i] != nil {
			env.Logf("%s: %s has failed: %v", r.Name, s.System.Name, errs[i])
			s.trial.Check(r.Name, errs[i])
			continue
		}
		env.Report.Add(s.System.Name, metric, samples[i]...)
		env.Logf("%s: %s: %s %s", r.Name, s.System.Name, report.Series{Samples: samples[i]}.Summary(), metric.Unit)
		if i > 0 {
			addAdvantage(env.Report, s.System.Name, metric)
		}
	}
	return nil
}

// addAdvantage reports how many times better ClusterKit was than a peer in each round.
func addAdvantage(results *report.Report, peer string, metric report.Metric) {
	ratios := results.Ratios(ourName, peer, metric.Name)
	if !metric.HigherIsBetter {
		ratios = results.Ratios(peer, ourName, metric.Name)
	}
	advantage := report.Metric{Name: metric.Name + ", advantage over " + peer, Unit: "×", HigherIsBetter: true}
	results.Add(ourName, advantage, ratios.Samples...)
	results.Headlines = append(results.Headlines, advantage.Name)
}
