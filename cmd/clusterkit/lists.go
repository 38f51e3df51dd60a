package main

import (
	"bufio"
	"cmp"
	"fmt"
	"io"
	"net/url"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/skshohagmiah/clusterkit/http/httpjson"
	"github.com/skshohagmiah/clusterkit/topology"
)

// pageFlags select a part of a list.
type pageFlags struct {
	Offset uint32 `placeholder:"N" help:"Skip the first N rows."`
	Limit  uint32 `placeholder:"N" help:"Show at most N rows. Default: all."`
}

func (f pageFlags) query() url.Values {
	query := url.Values{"offset": {fmt.Sprint(f.Offset)}}
	if f.Limit > 0 {
		query.Set("limit", fmt.Sprint(f.Limit))
	}
	return query
}

// partitionsCmd lists the partitions.
type partitionsCmd struct {
	apiClient
	outputFlags
	pageFlags
}

// partitionList is the response of GET /partitions.
type partitionList struct {
	Count      int                  `json:"count"`
	Version    uint64               `json:"version"`
	Partitions []httpjson.Partition `json:"partitions"`
}

// lacksQuorum reports whether the node had no quorum. Every state is then unknown.
func (l partitionList) lacksQuorum() bool {
	return len(l.Partitions) > 0 && l.Partitions[0].State == string(topology.StateUnknown)
}

const noQuorumWarning = "This node has no quorum, so the placement may be out of date: see clusterkit status.\n"

// Help implements kong.HelpProvider.
func (*partitionsCmd) Help() string {
	return `Prints one line for each partition. A replica is in sync unless a state follows its name. A node without a quorum shows the last placement that it knows, with the state "unknown".

Example:

    clusterkit partitions | grep -v healthy`
}

// Run fetches and prints the partitions.
func (c *partitionsCmd) Run(e *env) error {
	var list partitionList
	if err := c.get(e.ctx, "partitions", c.query(), &list); err != nil {
		return err
	}
	if list.Partitions == nil {
		return c.unexpectedJSON("partitions")
	}
	if list.lacksQuorum() {
		safePrintf(e.stderr, noQuorumWarning)
	}
	if c.wantsJSON() {
		return printJSON(e.stdout, list)
	}
	if len(list.Partitions) < list.Count {
		safePrintf(e.stderr, "Showing %s of %s partitions.\n",
			formatCount(len(list.Partitions)), formatCount(list.Count))
	}
	return printPartitions(e.stdout, list.Partitions)
}

func printPartitions(out io.Writer, partitions []httpjson.Partition) error {
	buffer := bufio.NewWriter(out) // A tabwriter writes each cell separately.
	w := tabwriter.NewWriter(buffer, 0, 0, columnGap, ' ', 0)
	safePrintf(w, "PARTITION\tSTATE\tEPOCH\tPRIMARY\tREPLICAS\tMOVE\n")
	for _, p := range partitions {
		var replicas []string
		for _, r := range p.Replicas {
			replicas = append(replicas, formatReplica(r))
		}
		safePrintf(w, "%s\t%s\t%d\t%s\t%s\t%s\n", p.ID, p.State, p.Epoch, cmp.Or(p.PrimaryNode, "-"),
			cmp.Or(strings.Join(replicas, ", "), "-"), formatMoveInFlight(p.Move))
	}
	return cmp.Or(w.Flush(), buffer.Flush())
}

// formatReplica returns the replica's node, followed by whatever is unusual about it.
func formatReplica(r httpjson.Replica) string {
	var marks []string
	for _, mark := range []struct {
		applies bool
		text    string
	}{
		{r.State != topology.ReplicaInSync.String(), r.State}, {r.Damaged, "damaged"},
		{r.MachineStopped, "machine stopped"}, {r.FallingBehind, "falling behind"}, {r.Pin != "", "pinned"},
	} {
		if mark.applies {
			marks = append(marks, mark.text)
		}
	}
	if marks == nil {
		return r.Node
	}
	return r.Node + " (" + strings.Join(marks, ", ") + ")"
}

// formatMoveInFlight returns a phrase such as "replica from node-1 to node-4 (drain)", or "-" for nil.
func formatMoveInFlight(m *httpjson.Move) string {
	if m == nil {
		return "-"
	}
	text := "replica"
	if m.Role {
		text = "primary"
	}
	if m.From != "" {
		text += " from " + m.From
	}
	if m.To != "" {
		text += " to " + m.To
	}
	return text + " (" + m.Reason + ")"
}

// failoversCmd lists the failovers that one node has witnessed.
type failoversCmd struct {
	apiClient
	outputFlags
	pageFlags
}

// Help implements kong.HelpProvider.
func (*failoversCmd) Help() string {
	return `Lists the failovers and losses of quorum that one node has witnessed, newest first. A node forgets them when it restarts, so ask one that has survived. With -o json, each has the times of its stages and its partitions.

Example:

    clusterkit failovers --limit 1`
}

// Run fetches and prints the failovers.
func (c *failoversCmd) Run(e *env) error {
	var list httpjson.FailoverList
	if err := c.get(e.ctx, "failovers", c.query(), &list); err != nil {
		return err
	}
	switch {
	case list.Failovers == nil:
		return c.unexpectedJSON("failovers")
	case c.wantsJSON():
		return printJSON(e.stdout, list)
	case len(list.Failovers) == 0 && c.Offset == 0:
		safePrintf(e.stdout, "%s has witnessed no failover since %s UTC, and knows of no earlier ones.\n",
			list.Node, list.Since.UTC().Format(time.DateTime))
		return nil
	}
	w := tabwriter.NewWriter(e.stdout, 0, 0, columnGap, ' ', 0)
	safePrintf(w, "TIME (UTC)\tFAILOVER\n")
	for _, f := range list.Failovers {
		// Unlike a column of durations, the node's text says whether each is exact or only a bound.
		safePrintf(w, "%s\t%s\n", f.At.UTC().Format(time.DateTime), f.Text)
	}
	return w.Flush()
}
