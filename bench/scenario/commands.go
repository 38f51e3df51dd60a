package scenario

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"time"

	"github.com/skshohagmiah/clusterkit/bench/command"
	"github.com/skshohagmiah/clusterkit/internal/lab/check"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/internal/lab/workload"
)

// machineClient is the client of a state machine that can append.
type machineClient interface {
	cluster.Client
	cluster.Appender
}

// commandLoad sends commands to all partitions of a state machine, alongside a history of single keys.
//
// A history overwrites its five keys so often that a lost or repeated command rarely shows in it. This load therefore
// appends once to each of many new keys. A lost command leaves its key empty, and a repeated one doubles the value.
type commandLoad struct {
	client  machineClient
	load    *workload.Load
	written check.Acknowledged
}

// startCommandLoad starts the workers. The caller must stop the load.
func startCommandLoad(ctx context.Context, client machineClient, round int) *commandLoad {
	c := &commandLoad{client: client}
	config := workload.Config{
		Workers: 4, Keys: workload.Unique(fmt.Sprintf("h%d-command-", round)),
		Pause: 10 * time.Millisecond, Timeout: 5 * time.Second,
	}
	c.load = workload.Start(ctx, config, func(ctx context.Context, op *workload.Op) error {
		value := workload.Value(op.Sequence, 100)
		err := client.Append(ctx, op.Key, value)
		if err == nil {
			c.written.Add(op.Key, value)
		}
		return err
	})
	return c
}

// verify stops the load, reads the final state of the recovered cluster, and returns all violations.
func (c *commandLoad) verify(ctx context.Context, t *command.Trial) error {
	c.load.Stop()
	t.AddCost("commands per history", "ops", float64(c.written.Len()))
	ctx, cancel := context.WithTimeout(ctx, command.RecoveryTimeout)
	defer cancel()
	errs := []error{c.written.Verify(ctx, c.client), compareReplicas(ctx, t.Cluster.Running()[0])}
	for _, n := range t.Nodes() {
		if line := brokenMachine.FindString(n.Output()); line != "" {
			errs = append(errs, fmt.Errorf("the log of %s has %s", n.ID, line))
		}
	}
	return errors.Join(errs...)
}

// brokenMachine matches the log of a node that has not found what it had made durable. Such a node copies the state of
// another, so its clients would notice a missing fsync only if all replicas missed the same one.
var brokenMachine = regexp.MustCompile(
	`msg="a state machine(?: has lost commands|'s directory is unusable| has stopped).*`)

// compareReplicas runs "clusterkit verify" until that has reached all replicas, or has found a difference.
func compareReplicas(ctx context.Context, n *cluster.Node) (verdict error) {
	err := cluster.Poll(ctx, "a complete verification", func() error {
		verdict = n.RunCLI(ctx, nil, "verify")
		if verdict != nil && strings.Contains(verdict.Error(), "some data was not checked") {
			return verdict
		}
		return nil
	})
	return cmp.Or(err, verdict)
}
