package node

import (
	"context"
	"fmt"
	"strings"
	"time"

	ckhttp "github.com/skshohagmiah/clusterkit/http"
)

// readyPollInterval is how often WaitReady evaluates the readiness checks. It polls because
// the checks also depend on the Raft leader and the voters, whose changes wake no subscriber.
const readyPollInterval = 20 * time.Millisecond

// WaitReady blocks until every check of Ready passes, the node stops, or ctx is done.
func (n *Node) WaitReady(ctx context.Context) error {
	poll := time.NewTicker(readyPollInterval)
	defer poll.Stop()
	for {
		if current := n.lifecycle.state(); current.wasStopCalled() || current.isTerminated() {
			if err := n.Err(); err != nil {
				return err
			}
			return ErrStopped
		}
		failures := describeFailures(n.Ready())
		if failures == "" {
			return nil
		}
		if err := ctx.Err(); err != nil {
			return fmt.Errorf("clusterkit: node is not ready: %s: %w", failures, err)
		}
		select {
		case <-poll.C:
		case <-ctx.Done():
		case <-n.ctx.Done():
		}
	}
}

// describeFailures lists the failing checks on one line. It returns "" if all checks pass.
func describeFailures(checks []ckhttp.Check) string {
	var failures []string
	for _, check := range checks {
		if check.OK {
			continue
		}
		failure := check.Name
		if check.Detail != "" {
			failure += " (" + strings.ReplaceAll(check.Detail, "\n", "; ") + ")"
		}
		failures = append(failures, failure)
	}
	return strings.Join(failures, ", ")
}
