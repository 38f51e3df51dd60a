package main

import (
	"context"
	"fmt"
	"io"
	"maps"
	"slices"
	"text/tabwriter"
	"time"

	"github.com/skshohagmiah/clusterkit/topology"
)

// simple are operations on the whole cluster that take nothing.
type simple struct{ asking }

// Run implements the command.
func (c *simple) Run(e *env) error {
	return c.ask(e, map[string]string{"rebalance": "rebalance", "resume": "rebalance/resume"}[e.command], nil)
}

// pause stops moves for a while.
type pause struct {
	asking
	For    time.Duration `placeholder:"1h" help:"When it ends by itself. Default: never."`
	Reason string        `help:"For those who wonder."`
}

// Run implements the command.
func (c *pause) Run(e *env) error {
	return c.ask(e, "rebalance/pause", map[string]string{"ttl": c.For.String(), "reason": c.Reason})
}

// remove forgets a node that is gone.
type remove struct {
	asking
	Node  string `arg:"" help:"The node, which is down."`
	Force bool   `help:"Remove the replicas that it is known to have as well."`
}

// Run implements the command.
func (c *remove) Run(e *env) error {
	return c.ask(e, at("nodes", c.Node, "remove"), map[string]bool{"force": c.Force})
}

// weight sets a node's share.
type weight struct {
	asking
	Node   string `arg:"" help:"The node."`
	Weight int    `arg:"" help:"Its share of replicas and primaries, relative to the others; 0 gives it back to the node's own options."`
}

// Run implements the command.
func (c *weight) Run(e *env) error {
	return c.ask(e, at("nodes", c.Node, "weight"), map[string]int{"weight": c.Weight})
}

// reset has a replica copy again.
type reset struct {
	asking
	Partition string `arg:"" help:"The partition, such as partition-5."`
	Node      string `arg:"" help:"The node whose replica is in error."`
}

// Run implements the command.
func (c *reset) Run(e *env) error {
	return c.ask(e, at("partitions", c.Partition, "reset"), map[string]string{"node": c.Node})
}

// move moves a replica of a partition.
type move struct {
	asking
	waiting
	Partition string `arg:"" help:"The partition, such as partition-5."`
	To        string `arg:"" help:"The node that gets it. One that has a copy takes the primary's role over."`
	From      string `placeholder:"NODE" help:"The node that gives it. Default: the primary."`
}

// Run implements the command.
func (c *move) Run(e *env) error {
	what := map[string]string{"from": c.From, "to": c.To}
	return c.ask(e, at("partitions", c.Partition, "move"), what, func() error { return c.moved(e) })
}

// moved waits until the move is over, and says whether it was given up.
func (c *move) moved(e *env) error {
	if !c.Wait {
		return nil
	}
	err := c.await(e, func(ctx context.Context) (string, error) {
		var now struct {
			Moves []plannedMove `json:"moves"`
		}
		err := c.get(ctx, "rebalance", nil, &now)
		for _, m := range now.Moves {
			if m.Partition == c.Partition {
				return fmt.Sprintf("%s from %s to %s: %s", m.Partition, m.From, m.To, m.Stage), nil
			}
		}
		return "", err
	})
	if err != nil {
		return err
	}
	var at topology.Document
	if err := c.get(e.ctx, "cluster", nil, &at); err != nil {
		return err
	}
	p := at.Cluster.PartitionMap.Partitions[c.Partition]
	if p.PrimaryNode != c.To && !slices.Contains(p.ReplicaNodes, c.To) {
		return fmt.Errorf("%s is not on %s: the move was given up; the log of the leader says why", c.Partition, c.To)
	}
	return nil
}

// splitting doubles the number of partitions.
type splitting struct {
	asking
	waiting
	Count int `arg:"" help:"Twice the present number of partitions."`
}

// Help implements kong.HelpProvider.
func (*splitting) Help() string {
	return `Each partition becomes two, where it is: nothing is copied, and writes wait for a moment. ` +
		`Exit code 1 says what is in the way, such as a copy that is not in-sync; with --wait it is tried again until it is done.`
}

// Run implements the command.
func (c *splitting) Run(e *env) error {
	var d done
	err := c.unhindered(e, func(ctx context.Context) error {
		return c.post(ctx, "partitions/split", map[string]int{"count": c.Count}, &d)
	})
	if err != nil {
		return err
	}
	return c.say(e, d)
}

// plannedMove is a move of GET /rebalance and POST /rebalance/plan.
type plannedMove struct {
	Partition string `json:"partition"`
	From      string `json:"from"`
	To        string `json:"to"`
	Role      bool   `json:"role"`
	Stage     string `json:"stage"`
	Reason    string `json:"reason"`
}

// plan is a dry run.
type plan struct {
	api
	format
	Add    []string       `placeholder:"NODE" help:"A node that would join; repeat for each."`
	Remove []string       `placeholder:"NODE" help:"A node that would leave; repeat for each."`
	Weight map[string]int `placeholder:"NODE=WEIGHT" help:"A weight that would be set."`

	ReplicationFactor int `placeholder:"3" help:"How many replicas each partition would have."`
}

// plannedJSON is what the cluster would do.
type plannedJSON struct {
	Moves      []plannedMove            `json:"moves"`
	Copies     int                      `json:"copies"`
	RoleMoves  int                      `json:"role_moves"`
	Before     map[string]topology.Load `json:"before"`
	After      map[string]topology.Load `json:"after"`
	Violations []string                 `json:"violations"`
}

// Run implements the command.
func (c *plan) Run(e *env) error {
	add := make([]map[string]string, len(c.Add))
	for i, id := range c.Add {
		add[i] = map[string]string{"id": id}
	}
	var p plannedJSON
	what := map[string]any{
		"add": add, "remove": c.Remove, "weights": c.Weight, "replication_factor": c.ReplicationFactor,
	}
	if err := c.post(e.ctx, "rebalance/plan", what, &p); err != nil {
		return err
	}
	if c.json() {
		return printJSON(e.out, p)
	}
	return printPreview(e.out, p)
}

func printPreview(out io.Writer, p plannedJSON) error {
	say(out, "%d copies, and %d primaries change without one. Nothing was changed.\n\n", p.Copies, p.RoleMoves)
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	say(w, "NODE\tREPLICAS\tPRIMARIES\n")
	both := maps.Clone(p.Before)
	maps.Copy(both, p.After)
	for _, id := range sortedKeys(both) {
		before, after := p.Before[id], p.After[id]
		say(w, "%s\t%d → %d\t%d → %d\n", id, before.Replicas, after.Replicas, before.Primaries, after.Primaries)
	}
	if err := w.Flush(); err != nil {
		return err
	}
	for _, v := range p.Violations {
		say(out, "%s\n", v)
	}
	return nil
}
