package main

import (
	"context"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/http/api"
	"github.com/skshohagmiah/clusterkit/internal/control/topology"
	"github.com/skshohagmiah/clusterkit/internal/httpjson"
)

// maxListedCopies limits how many copies status prints as text.
const maxListedCopies = 20

// copyStatus is the progress of the running copies of tables and state machines.
type copyStatus struct {
	Copies []api.CopyStats `json:"copies,omitempty"`
	// CopiesError says why the progress is unknown.
	CopiesError string `json:"copies_error,omitempty"`
}

// fetchCopies returns the progress of the copies. GET /tables queries every node, so fetchCopies skips the request
// if no active node has a learner or a state machine that has stopped.
func (c *statusCmd) fetchCopies(
	ctx context.Context, nodes []statusNode, problems []httpjson.ServiceProblem,
) copyStatus {
	isStopped := func(p httpjson.ServiceProblem) bool { return p.Kind == topology.ServiceMachineStopped }
	isCopying := func(n statusNode) bool { return n.Learners > 0 && n.Status == topology.NodeActive.String() }
	if !slices.ContainsFunc(nodes, isCopying) && !slices.ContainsFunc(problems, isStopped) {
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
