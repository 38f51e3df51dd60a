package main

import (
	"context"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/http/api"
	"github.com/skshohagmiah/clusterkit/internal/control/topology"
)

// maxListedCopies limits how many copies status prints as text.
const maxListedCopies = 20

// storageStatus has the sizes of the state machines, and the progress of the running copies.
type storageStatus struct {
	Machines []machineSize `json:"state_machines,omitempty"`
	// Unreachable has the nodes that are missing from those sizes.
	Unreachable []api.MissingNode `json:"state_machines_unreachable,omitempty"`
	Copies      []api.CopyStats   `json:"copies,omitempty"`
	// StorageError says why the sizes and the progress are unknown.
	StorageError string `json:"storage_error,omitempty"`
}

// machineSize is the size of a state machine's directories and logs on its primaries.
type machineSize struct {
	Name     string `json:"name"`
	Bytes    int64  `json:"bytes"`
	LogBytes int64  `json:"log_bytes"`
}

// fetchStorage returns the sizes and the progress. GET /tables queries every node, so fetchStorage skips the request
// if the cluster has no state machine, and no active node has a learner.
func (c *statusCmd) fetchStorage(ctx context.Context, nodes []statusNode, hasMachines bool) storageStatus {
	isCopying := func(n statusNode) bool { return n.Learners > 0 && n.Status == topology.NodeActive.String() }
	if !hasMachines && !slices.ContainsFunc(nodes, isCopying) {
		return storageStatus{}
	}
	report, err := c.getTableReport(ctx)
	if err != nil {
		return storageStatus{StorageError: err.Error()}
	}
	status := storageStatus{Copies: report.Copies}
	for _, table := range report.Tables {
		if table.Kind == api.KindStateMachine {
			size := machineSize{Name: table.Name, Bytes: table.Bytes, LogBytes: table.LogBytes}
			status.Machines, status.Unreachable = append(status.Machines, size), report.Unreachable
		}
	}
	return status
}

func (s storageStatus) print(out io.Writer) {
	if s.StorageError != "" {
		safePrintf(out, "storage     the sizes and the progress of copies are unknown: %s\n", s.StorageError)
	}
	for _, m := range s.Machines {
		safePrintf(out, "machine     %s: %s of state, %s of log", m.Name, formatBytes(m.Bytes), formatBytes(m.LogBytes))
		if len(s.Unreachable) > 0 {
			safePrintf(out, ", on the nodes that have responded")
		}
		safePrintf(out, "\n")
	}
	for i, c := range s.Copies {
		if i == maxListedCopies {
			safePrintf(out, "copying     %d more replicas: use --json to list all\n", len(s.Copies)-i)
			break
		}
		subject := c.Partition
		if c.Machine != "" {
			subject = fmt.Sprintf("state machine %q of %s", c.Machine, c.Partition)
		}
		safePrintf(out, "copying     %s to %s: %s\n", subject, c.Node, formatCopyProgress(c))
	}
}

func formatCopyProgress(c api.CopyStats) string {
	left := formatBytes(c.BytesLeft)
	if c.Machine != "" {
		left += " of " + formatBytes(c.Bytes)
	}
	return left + " left, " + formatTimeLeft(c)
}

func formatTimeLeft(c api.CopyStats) string {
	switch {
	case c.FallingBehind:
		return "falling behind"
	case c.SecondsLeft < 0:
		return "no estimate yet"
	}
	left := time.Duration(c.SecondsLeft * float64(time.Second))
	return "about " + max(left.Round(time.Second), time.Second).String()
}
