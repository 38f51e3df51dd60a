package command

import (
	"context"
	"fmt"

	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/internal/lab/report"
)

// Rounds measures several systems in turn, so that a drift in the machine's speed affects them alike.
type Rounds struct {
	Systems []cluster.System
	Spec    cluster.Spec

	count   int
	against string
}

// Rounds declares the flags -system, -nodes, -partitions, -rounds and -against. systems is the default of -system.
// The default layout has as many nodes as etcd, and the library's default number of partitions.
func (f Flags) Rounds(r *Rounds, systems string) {
	List(f, &r.Systems, "system", systems, "systems", f.systems, systemName)
	f.IntVar(&r.Spec.Nodes, "nodes", 3, "number of ClusterKit nodes")
	f.IntVar(&r.Spec.Partitions, "partitions", 16, "number of ClusterKit partitions")
	f.IntVar(&r.count, "rounds", 1, "number of rounds; each round deploys every system again")
	f.StringVar(&r.against, "against", "", "fail if a ratio to the last system is worse than in this JSON `file`")
}

// Programs returns the programs that the systems build, for Env.Network.
func (r *Rounds) Programs() (programs []string) {
	for _, system := range r.Systems {
		programs = append(programs, system.Programs...)
	}
	return programs
}

// Run calls measure through Env.WithClient, for each round and system. An error of one system becomes a failed
// check, and the other systems continue.
func (r *Rounds) Run(ctx context.Context, env *Env, measure Measure) (err error) {
	var earlier *report.Report
	if r.against != "" {
		if earlier, err = report.Load(r.against); err != nil {
			return err
		}
	}
	for round := 1; round <= r.count; round++ {
		for _, system := range r.Systems {
			err := env.WithClient(ctx, system, r.Spec, measure)
			if ctx.Err() != nil {
				return ctx.Err()
			}
			if err != nil {
				env.Report.Check(system.Name, fmt.Sprint("round ", round), err)
			}
		}
	}
	if earlier != nil {
		reference := r.Systems[len(r.Systems)-1].Name
		env.Report.Check("all", "no regression", report.Regressions(earlier, env.Report, reference))
	}
	return nil
}
