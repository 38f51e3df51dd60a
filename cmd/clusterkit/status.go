package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/skshohagmiah/clusterkit/http/httpjson"
	"github.com/skshohagmiah/clusterkit/internal/adminclient"
	"github.com/skshohagmiah/clusterkit/internal/status/health"
	"github.com/skshohagmiah/clusterkit/replica/tableapi"
	"github.com/skshohagmiah/clusterkit/topology"
)

// maxListed limits each list of status, so that the nodes stay on the screen.
const maxListed = 15

// statusCmd shows a summary of the cluster.
type statusCmd struct {
	apiClient
	outputFlags
	Check bool `help:"Exit with 0 if the cluster is healthy, 1 if degraded, and 2 if critical or if the check fails."`
}

// clusterStatus is the response of GET /status, with the type of its tables.
type clusterStatus struct {
	httpjson.Status
	Tables *tableapi.TableReport `json:"tables,omitempty"`
}

// getStatus fetches GET /status.
func getStatus(ctx context.Context, client adminclient.Client) (status clusterStatus, err error) {
	if err := client.Get(ctx, "status", nil, &status); err != nil {
		return status, err
	}
	if status.ID == "" || status.Nodes == nil {
		return status, adminclient.NotAPIError(client.Addr.Base.JoinPath("status"), adminclient.UnexpectedJSON)
	}
	return status, nil
}

// Run prints the status. With --check, whatever is not known to be healthy or degraded counts as critical, because a
// cluster that has died cannot say so.
func (c *statusCmd) Run(e *env) error {
	health, err := c.show(e)
	switch {
	case !c.Check:
		return err
	case err != nil:
		return exitError{fmt.Errorf("the health is unknown: %w", err), exitCritical}
	case health == topology.Healthy:
		return nil
	case health == topology.Degraded:
		return exitError{fmt.Errorf("the health is %q", health), exitDegraded}
	}
	return exitError{fmt.Errorf("the health is %q", health), exitCritical}
}

// show fetches and prints the status. It offers the user's credentials only if the node has withheld something.
func (c *statusCmd) show(e *env) (topology.HealthStatus, error) {
	client := c.connect()
	status, err := getStatus(e.ctx, client)
	if err != nil {
		return "", err
	}
	if status.Redacted {
		client.OffersCredentials = true
		if complete, err := getStatus(e.ctx, client); err == nil { // Otherwise the first is still worth showing.
			status = complete
		}
	}
	if c.wantsJSON() {
		return status.Health.Status, printJSON(e.stdout, status)
	}
	printStatus(e.stdout, status)
	return status.Health.Status, nil
}

// printStatus prints the status as text. Except for the problems, typical output fits in 80 columns.
func printStatus(out io.Writer, s clusterStatus) {
	safePrintf(out, "cluster     %s (topology version %d)\nhealth      %s\n", s.Name, s.Version, s.Health.Status)
	safePrintf(out, "leader      %s\npartitions  %d:",
		cmp.Or(s.Leader, "none known: an election is in progress, or there is no quorum"), s.PartitionCount)
	for _, state := range []topology.PartitionState{
		topology.StateHealthy, topology.StateDegraded, topology.StateMoving, topology.StateOffline,
		topology.StateUnplaced, topology.StateUnknown,
	} {
		if n := s.Partitions[state]; n > 0 {
			safePrintf(out, " %d %s", n, state)
		}
	}
	safePrintf(out, "; replication factor %d\n", s.ReplicationFactor)
	var total httpjson.ReplicaCounts
	for _, n := range s.Nodes {
		total.Primaries += n.Primaries
		total.Replicas += n.Replicas
	}
	primaries, replicas := formatSpread(s.Primaries, total.Primaries), formatSpread(s.Replicas, total.Replicas)
	if s.Has(topology.ProblemNoQuorum) {
		primaries, replicas = "unknown", "unknown"
	}
	safePrintf(out, "primaries   %s\nreplicas    %s\n", primaries, replicas)
	if hasLoad(s) {
		printLoad(out, s.Load)
	}
	printVersions(out, s)
	for _, job := range s.Singletons {
		safePrintf(out, "singleton   %s on %s (%s, epoch %d)\n",
			job.Name, cmp.Or(job.Node, "no node"), job.Partition, job.Epoch)
	}
	if s.Tables != nil {
		printStorage(out, s.Tables)
	}
	if s.NoTables != "" {
		safePrintf(out, "tables      %s\n", s.NoTables)
	}
	printFirst(out, s.Pins, func(pin httpjson.Pin) {
		safePrintf(out, "pinned      %s of %s on %s\n", pin.Pin, pin.Partition, pin.Node)
	})
	printProblems(out, health.Lines(s.Problems))
	safePrintf(out, "\n")
	printStatusNodes(out, s)
}

// printFirst calls printOne for the first maxListed elements, and says how many it has omitted.
func printFirst[T any](out io.Writer, list []T, printOne func(T)) {
	for _, element := range list[:min(len(list), maxListed)] {
		printOne(element)
	}
	if more := len(list) - maxListed; more > 0 {
		safePrintf(out, "            and %d more: see clusterkit status --json\n", more)
	}
}

// printStorage prints the sizes of the state machines, and the progress of the running copies.
func printStorage(out io.Writer, report *tableapi.TableReport) {
	caveat := ""
	if len(report.Unreachable) > 0 {
		caveat = ", on the nodes that have responded"
	}
	for _, t := range report.Tables {
		if t.Kind == tableapi.KindStateMachine {
			safePrintf(out, "machine     %s: about %s of state, about %s of log%s\n",
				t.Name, formatBytes(t.Bytes), formatBytes(t.LogBytes), caveat)
		}
	}
	printFirst(out, report.Copies, func(c tableapi.CopyStats) {
		subject := c.Partition
		if c.Machine != "" {
			subject = fmt.Sprintf("state machine %q of %s", c.Machine, c.Partition)
		}
		safePrintf(out, "copying     %s to %s: %s\n", subject, c.Node, formatCopyProgress(c))
	})
}

// printStatusNodes prints a table with a row for each node.
func printStatusNodes(out io.Writer, s clusterStatus) {
	w := tabwriter.NewWriter(out, 0, 0, columnGap, ' ', 0)
	safePrintf(w, "NODE\tADDRESS\tSTATUS\tRAFT\tPRIMARIES\tREPLICAS\tLEARNERS")
	hasTables := s.Tables != nil && len(s.Tables.Nodes) > 0
	if hasTables {
		safePrintf(w, "\tFREE")
	}
	if hasLoad(s) {
		safePrintf(w, "\tLOAD")
	}
	safePrintf(w, "\n")
	for _, n := range s.Nodes {
		raft := n.Suffrage
		switch {
		case n.Leader:
			raft = "leader"
		case raft == "":
			raft = "-"
		}
		state := n.Status
		if n.DownReason != "" {
			state += " (" + n.DownReason + ")"
		}
		state = strings.Join(append([]string{state}, n.Marks...), ", ")
		safePrintf(w, "%s\t%s\t%s\t%s", n.ID, n.IP, state, raft)
		if s.Has(topology.ProblemNoQuorum) {
			safePrintf(w, "\t?\t?\t?")
		} else {
			safePrintf(w, "\t%d\t%d\t%d", n.Primaries, n.Replicas, n.Learners)
		}
		if hasTables {
			safePrintf(w, "\t%s", formatFreeSpace(s.Tables.Nodes, n.ID))
		}
		if hasLoad(s) {
			safePrintf(w, "\t%s", formatNodeLoad(s.Load, n.ID))
		}
		safePrintf(w, "\n")
	}
	_ = w.Flush() // there is nowhere to report a failed write
}

// formatFreeSpace returns the free disk space of a node, the rest of a volatile node's memory, or "-" if it is unknown.
func formatFreeSpace(nodes []tableapi.NodeStats, id string) string {
	i := slices.IndexFunc(nodes, func(n tableapi.NodeStats) bool { return n.ID == id })
	if i < 0 {
		return "-"
	}
	return formatBytes(nodes[i].DiskFreeBytes)
}

// formatSpread returns the range per node, and the load of the fullest node relative to its weighted fair share.
// total includes the nodes that the spread omits.
func formatSpread(d httpjson.Spread, total int) string {
	switch {
	case d.Max == 0 && total == 0:
		return "none"
	case d.Max == 0:
		return fmt.Sprintf("%d, all on nodes that are cordoned, draining or down", total)
	}
	return fmt.Sprintf("%d to %d per node (max %.2fx fair share)", d.Min, d.Max, d.Imbalance)
}

func formatCopyProgress(c tableapi.CopyStats) string {
	left := about(formatBytes(c.BytesLeft))
	if c.Machine != "" { // The size of a snapshot is known.
		left = formatBytes(c.BytesLeft) + " of " + formatBytes(c.Bytes)
	}
	return left + " left, " + formatTimeLeft(c)
}

func formatTimeLeft(c tableapi.CopyStats) string {
	switch {
	case c.FallingBehind:
		return "falling behind"
	case c.SecondsLeft < 0:
		return "no estimate yet"
	}
	left := time.Duration(c.SecondsLeft * float64(time.Second))
	return "about " + max(left.Round(time.Second), time.Second).String()
}
