package main

import (
	"context"
	"fmt"
	"io"
	"maps"
	"slices"
	"text/tabwriter"
	"time"

	"github.com/skshohagmiah/clusterkit/http/api"
	"github.com/skshohagmiah/clusterkit/http/httpjson"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/setting"
)

// rebalanceCmd implements rebalance and resume, which take no arguments.
type rebalanceCmd struct{ operationFlags }

// Run posts the request for the selected command.
func (c *rebalanceCmd) Run(e *env) error {
	pathByCommand := map[string]string{"rebalance": "rebalance", "resume": "rebalance/resume"}
	return c.runOperation(e, pathByCommand[e.command], nil)
}

// pauseCmd pauses healing and balancing.
type pauseCmd struct {
	operationFlags
	For    time.Duration `placeholder:"1h" help:"Resume automatically after this long. Default: stay paused."`
	Reason string        `help:"Note for other operators, shown by \"clusterkit status\"."`
}

// Run requests the pause.
func (c *pauseCmd) Run(e *env) error {
	return c.runOperation(e, "rebalance/pause", map[string]string{"ttl": c.For.String(), "reason": c.Reason})
}

// removeCmd removes a permanently failed node from the cluster.
type removeCmd struct {
	operationFlags
	Node  string `arg:"" help:"ID of the node, which must be down."`
	Force bool   `help:"Remove the node even if it still holds replicas. A partition loses data if the node had its only in-sync replica."`
	dryRunFlag
}

// Run requests the removal.
func (c *removeCmd) Run(e *env) error {
	if c.Force || c.DryRun {
		out := e.stdout
		if c.wantsJSON() {
			out = e.stderr
		}
		if err := showRemoval(e.ctx, &c.apiClient, out, c.Node); err != nil || c.DryRun {
			return err
		}
	}
	return c.runOperation(e, escapePath("nodes", c.Node, "remove"), map[string]bool{"force": c.Force})
}

// weightCmd sets a node's placement weight.
type weightCmd struct {
	operationFlags
	Node   string `arg:"" help:"Node ID."`
	Weight int    `arg:"" help:"Share of replicas and primaries, relative to other nodes. 0 restores the weight from the node's options."`
}

// Run sets the weight.
func (c *weightCmd) Run(e *env) error {
	return c.runOperation(e, escapePath("nodes", c.Node, "weight"), map[string]int{"weight": c.Weight})
}

// resetCmd clears the error of a replica, so that it copies its data again.
type resetCmd struct {
	operationFlags
	Partition string `arg:"" help:"Partition ID, such as partition-5."`
	Node      string `arg:"" help:"ID of the node with the failed replica."`
}

// Run requests the reset.
func (c *resetCmd) Run(e *env) error {
	return c.runOperation(e, escapePath("partitions", c.Partition, "reset"), map[string]string{"node": c.Node})
}

// moveCmd moves a replica or the primary role of a partition.
type moveCmd struct {
	operationFlags
	waitFlags
	Partition string `arg:"" help:"Partition ID, such as partition-5."`
	To        string `arg:"" help:"Destination node. If it already has a replica, it becomes the primary."`
	From      string `placeholder:"NODE" help:"Source node. Default: the primary."`
}

// Run starts the move and, with --wait, waits for it to complete.
func (c *moveCmd) Run(e *env) error {
	request := map[string]string{"from": c.From, "to": c.To}
	path := escapePath("partitions", c.Partition, "move")
	return c.runOperation(e, path, request, func() error { return c.waitForMove(e) })
}

// waitForMove waits until the move is no longer in progress. It returns an error if the
// destination then has no replica of the partition.
func (c *moveCmd) waitForMove(e *env) error {
	if !c.Wait {
		return nil
	}
	err := c.waitUntilDone(e, func(ctx context.Context) (string, error) {
		var rebalance struct {
			Moves []httpjson.PlannedMove `json:"moves"`
		}
		err := c.get(ctx, "rebalance", nil, &rebalance)
		for _, m := range rebalance.Moves {
			if m.Partition == c.Partition {
				return fmt.Sprintf("%s from %s to %s: %s", m.Partition, m.From, m.To, m.Stage), nil
			}
		}
		return "", err
	})
	if err != nil {
		return err
	}
	var doc api.Document
	if err := c.get(e.ctx, "cluster", nil, &doc); err != nil {
		return err
	}
	p := doc.Cluster.PartitionMap.Partitions[c.Partition]
	if p.PrimaryNode != c.To && !slices.Contains(p.ReplicaNodes, c.To) {
		return fmt.Errorf("the move of %s to %s was aborted: see the leader's log for the reason", c.Partition, c.To)
	}
	return nil
}

// unpinCmd releases the pins of a partition.
type unpinCmd struct {
	operationFlags
	Partition string `arg:"" help:"Partition ID, such as partition-5."`
}

// Run requests the release.
func (c *unpinCmd) Run(e *env) error {
	return c.runOperation(e, escapePath("partitions", c.Partition, "unpin"), nil)
}

// splitCmd doubles the number of partitions.
type splitCmd struct {
	operationFlags
	waitFlags
	Count int `arg:"" help:"New partition count, which must be twice the current count."`
}

// Help implements kong.HelpProvider.
func (*splitCmd) Help() string {
	return "Each partition is split in two on the nodes that hold it. Tables copy no data, and pause briefly. " +
		splitNotice + " " +
		"If the split is not possible now, for example because a replica is not in-sync, the command prints " +
		"the reason and exits with status 1. With --wait, it retries until the split succeeds."
}

const splitNotice = "A split pauses the commands and reads of state machines until each partition has copied and " +
	"pruned its state, which can take minutes."

// Run requests the split.
func (c *splitCmd) Run(e *env) error {
	safePrintf(e.stderr, "%s\n", splitNotice)
	return c.runWhenAllowed(e, c.waitFlags, "partitions/split", map[string]int{"count": c.Count})
}

// planCmd previews a rebalance without changing the cluster.
type planCmd struct {
	apiClient
	outputFlags
	Add    []string       `type:"list" placeholder:"NODE" help:"Assume that this node joins. Repeatable."`
	Remove []string       `type:"list" placeholder:"NODE" help:"Assume that this node leaves. Repeatable."`
	Weight map[string]int `placeholder:"NODE=WEIGHT" help:"Assume this node weight. Repeatable."`

	ReplicationFactor int `placeholder:"3" help:"Assume this replication factor."`
}

// planJSON is the response of POST /rebalance/plan, and the JSON output of plan.
type planJSON struct {
	Moves      []httpjson.PlannedMove   `json:"moves"`
	Copies     int                      `json:"copies"`
	RoleMoves  int                      `json:"role_moves"`
	Before     map[string]topology.Load `json:"before"`
	After      map[string]topology.Load `json:"after"`
	Violations []string                 `json:"violations"`
}

// Run requests and prints the plan.
func (c *planCmd) Run(e *env) error {
	add := make([]map[string]string, len(c.Add))
	for i, id := range c.Add {
		add[i] = map[string]string{"id": id}
	}
	weights := make(map[string]int)
	for id, weight := range c.Weight {
		weights[setting.Trim(id)] = weight
	}
	var plan planJSON
	request := map[string]any{
		"add": add, "remove": c.Remove, "weights": weights, "replication_factor": c.ReplicationFactor,
	}
	if err := c.post(e.ctx, "rebalance/plan", request, &plan); err != nil {
		return err
	}
	if c.wantsJSON() {
		return printJSON(e.stdout, plan)
	}
	return printRebalancePlan(e.stdout, plan)
}

// printRebalancePlan prints a summary of the plan, and each node's load before and after it.
func printRebalancePlan(out io.Writer, plan planJSON) error {
	safePrintf(out, "The plan copies %d replicas and transfers %d primary roles without copying. "+
		"Nothing was changed.\n\n", plan.Copies, plan.RoleMoves)
	w := tabwriter.NewWriter(out, 0, 0, columnGap, ' ', 0)
	safePrintf(w, "NODE\tREPLICAS\tPRIMARIES\n")
	allNodes := maps.Clone(plan.Before)
	maps.Copy(allNodes, plan.After)
	for _, id := range sortedKeys(allNodes) {
		before, after := plan.Before[id], plan.After[id]
		safePrintf(w, "%s\t%d → %d\t%d → %d\n",
			id, before.Replicas, after.Replicas, before.Primaries, after.Primaries)
	}
	if err := w.Flush(); err != nil {
		return err
	}
	for _, v := range plan.Violations {
		safePrintf(out, "%s\n", v)
	}
	return nil
}
