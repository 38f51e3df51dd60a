package main

import (
	"context"
	"fmt"
	"io"
	"net/url"
	"slices"
	"strconv"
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
// givenUp is the number of replicas that the command removes from each of them.
func showPositions(
	ctx context.Context, c *apiClient, out io.Writer, match func(httpjson.Partition) bool, givenUp int,
) error {
	var affected []httpjson.Partition
	for offset := 0; ; {
		var page struct {
			Count      int                  `json:"count"`
			Partitions []httpjson.Partition `json:"partitions"`
		}
		if err := c.get(ctx, "partitions", url.Values{"offset": {strconv.Itoa(offset)}}, &page); err != nil {
			return fmt.Errorf("read the positions of the replicas: %w", err)
		}
		offset += len(page.Partitions)
		isLastPage := len(page.Partitions) == 0 || offset >= min(page.Count, topology.MaxPartitions)
		for _, p := range page.Partitions {
			if match(p) {
				affected = append(affected, p)
			}
		}
		if isLastPage {
			return printPositions(out, affected, givenUp)
		}
	}
}

func printPositions(out io.Writer, partitions []httpjson.Partition, givenUp int) error {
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
	for _, p := range partitions {
		if len(p.Replicas) == givenUp {
			safePrintf(w, "%s restarts EMPTY with this command, because no replica of it remains.\n", p.ID)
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
