package main

import (
	"context"
	"io"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/http/api"
	"github.com/skshohagmiah/clusterkit/internal/control/topology"
)

// maxListedCopies limits how many copies status prints as text.
const maxListedCopies = 20

// copyStatus is the progress of the running copies of table data.
type copyStatus struct {
	Copies []api.CopyStats `json:"copies,omitempty"`
	// CopiesError says why the progress is unknown.
	CopiesError string `json:"copies_error,omitempty"`
}

// fetchCopies returns the progress of the copies. GET /tables queries every node, so fetchCopies skips the request
// if no active node has a learner.
func (c *statusCmd) fetchCopies(ctx context.Context, nodes []statusNode) copyStatus {
	isCopying := func(n statusNode) bool { return n.Learners > 0 && n.Status == topology.NodeActive.String() }
	if !slices.ContainsFunc(nodes, isCopying) {
		return copyStatus{}
	}
	report, err := c.getTableReport(ctx)
	if err != nil {
		return copyStatus{CopiesError: err.Error()}
	}
	return copyStatus{Copies: report.Copies}
}

func (s copyStatus) print(out io.Writer) {
	if s.CopiesError != "" {
		safePrintf(out, "copying     the progress is unknown: %s\n", s.CopiesError)
	}
	for i, c := range s.Copies {
		if i == maxListedCopies {
			safePrintf(out, "copying     %d more replicas: use --json to list all\n", len(s.Copies)-i)
			break
		}
		safePrintf(out, "copying     %s to %s: %s left, %s\n",
			c.Partition, c.Node, formatBytes(c.BytesLeft), formatTimeLeft(c))
	}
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
