package main

import (
	"context"
	"fmt"
	"io"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"text/tabwriter"

	"github.com/skshohagmiah/clusterkit/http/httpjson"
	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// dryRunFlag is the flag of the commands that may lose data.
type dryRunFlag struct {
	DryRun bool `help:"Show the positions of the affected replicas, and change nothing."`
}

// isOffline reports whether p is offline, or was so when the node last had a quorum.
func isOffline(p httpjson.Partition) bool {
	wasOffline := p.State == string(topology.StateUnknown) && p.Epoch > 0 && p.PrimaryNode == ""
	return wasOffline || p.State == string(topology.StateOffline)
}

// isOfflineOn reports whether p is offline and has a replica on the node.
func isOfflineOn(p httpjson.Partition, nodeID string) bool {
	onNode := func(r httpjson.Replica) bool { return r.Node == nodeID }
	return isOffline(p) && slices.ContainsFunc(p.Replicas, onNode)
}

// showPositions prints the replicas of the partitions that match, so that the operator sees what a command may lose.
// It returns those partitions.
func showPositions(
	ctx context.Context, c *apiClient, out io.Writer, match func(httpjson.Partition) bool,
) ([]httpjson.Partition, error) {
	var affected []httpjson.Partition
	for offset := 0; ; {
		var page struct {
			Count      int                  `json:"count"`
			Partitions []httpjson.Partition `json:"partitions"`
		}
		if err := c.get(ctx, "partitions", url.Values{"offset": {strconv.Itoa(offset)}}, &page); err != nil {
			return nil, fmt.Errorf("read the positions of the replicas: %w", err)
		}
		offset += len(page.Partitions)
		isLastPage := len(page.Partitions) == 0 || offset >= min(page.Count, topology.MaxPartitions)
		for _, p := range page.Partitions {
			if match(p) {
				affected = append(affected, p)
			}
		}
		if isLastPage {
			return affected, printPositions(out, affected)
		}
	}
}

func printPositions(out io.Writer, partitions []httpjson.Partition) error {
	if len(partitions) == 0 {
		safePrintf(out, "No offline partition has a replica on this node.\n")
		return nil
	}
	w := tabwriter.NewWriter(out, 0, 0, columnGap, ' ', 0)
	safePrintf(w, "PARTITION\tNODE\tSTATE\tPOSITION\n")
	for _, p := range partitions {
		for _, r := range p.Replicas {
			safePrintf(w, "%s\t%s\t%s\t%s\n", p.ID, r.Node, r.State, describePosition(r))
		}
	}
	return w.Flush()
}

func describePosition(r httpjson.Replica) string {
	text := "not reported"
	if r.Position != nil {
		text = fmt.Sprintf("epoch %d, write %d", r.Position.Epoch, r.Position.Sequence)
	}
	if r.Incomplete {
		text += ", incomplete"
	}
	if r.Damaged {
		text += ", damaged"
	}
	return text
}

// restartsEmpty follows the ID of a partition that a command leaves without data.
const restartsEmpty = "restarts EMPTY with this command, because no replica of it remains"

// showRemoval prints the offline partitions of a node, and what becomes of each if the node is removed.
func showRemoval(ctx context.Context, c *apiClient, out io.Writer, nodeID string) error {
	affected, err := showPositions(ctx, c, out, func(p httpjson.Partition) bool { return isOfflineOn(p, nodeID) })
	if err != nil || len(affected) == 0 {
		return err
	}
	status, err := getStatus(ctx, c.connect())
	if err != nil {
		return fmt.Errorf("read the states of the nodes: %w", err)
	}
	canServe := make(map[string]bool)
	for _, n := range status.Nodes {
		canServe[n.ID] = n.Status == topology.NodeActive.String() &&
			!slices.Contains(n.Marks, string(topology.ImpairmentStoreDown))
	}
	staysInSync := func(r httpjson.Replica) bool {
		return r.Node != nodeID && r.State == topology.ReplicaInSync.String()
	}
	for _, p := range affected {
		if len(p.Replicas) > 1 && !slices.ContainsFunc(p.Replicas, staysInSync) {
			safePrintf(out, "%s loses any write that only %s has, because no in-sync replica remains.\n", p.ID, nodeID)
		}
		safePrintf(out, "%s %s.\n", p.ID, describeRemoval(p, nodeID, canServe))
	}
	return nil
}

// describeRemoval says what becomes of an offline partition without its replica on the removed node.
func describeRemoval(p httpjson.Partition, removed string, canServe map[string]bool) string {
	var remaining, down, complete []string
	for _, r := range p.Replicas {
		if r.Node == removed {
			continue
		}
		remaining = append(remaining, r.Node)
		if !canServe[r.Node] {
			down = append(down, r.Node)
		} else if !r.Incomplete {
			complete = append(complete, r.Node)
		}
	}
	all, sources := strings.Join(remaining, " and "), strings.Join(complete, " or ")
	switch {
	case len(remaining) == 0:
		return restartsEmpty
	case p.State == string(topology.StateUnknown):
		return "then has replicas on " + all + ". Without a quorum, their state is unknown"
	case len(down) == len(remaining):
		return "then still waits for " + describeAwaited(down, "restarts empty")
	case len(down) > 0 && len(complete) == 0:
		return "may then still wait for " + describeAwaited(down, "has only an incomplete copy")
	case len(down) > 0: // Whether the election needs those nodes depends on evidence that the API does not show.
		return "may then still wait for " + describeAwaited(down, "continues with the data on "+sources)
	case len(complete) == 0:
		return "then has only an incomplete copy, on " + all + `. If it stays offline, see "clusterkit promote"`
	}
	return "then continues with the data on " + sources
}

// describeAwaited names the nodes that a partition waits for. outcome says what becomes of the partition without them.
func describeAwaited(down []string, outcome string) string {
	if len(down) == 1 {
		return down[0] + ", which is down. If you give that up too, the partition " + outcome
	}
	return strings.Join(down, " and ") + ", which are down. If you give those up too, the partition " + outcome
}
