package main

import (
	"context"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/skshohagmiah/clusterkit/http/httpjson"
	"github.com/skshohagmiah/clusterkit/internal/adminclient"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

const (
	// pollInterval is how often a waiting command checks the progress of its operation.
	pollInterval = 500 * time.Millisecond
	// pollFailureTimeout is how long polling may keep failing before the command fails.
	// It is long enough for the polled node to restart.
	pollFailureTimeout = 30 * time.Second
)

// operationFlags are the flags shared by commands that change the cluster.
type operationFlags struct {
	apiClient
	outputFlags
}

// escapePath escapes each segment and joins the segments into a URL path.
func escapePath(segments ...string) string {
	for i, segment := range segments {
		segments[i] = url.PathEscape(segment)
	}
	return strings.Join(segments, "/")
}

// runOperation posts body to path, calls each wait function in order, and prints the result.
func (c *operationFlags) runOperation(e *env, path string, body any, waits ...func() error) error {
	var result adminclient.Result
	if err := c.post(e.ctx, path, body, &result); err != nil {
		return err
	}
	for _, wait := range waits {
		if err := wait(); err != nil {
			return err
		}
	}
	return c.printResult(e, result)
}

func (c *operationFlags) printResult(e *env, result adminclient.Result) error {
	if c.wantsJSON() {
		return printJSON(e.stdout, result)
	}
	safePrintf(e.stdout, "Done (topology version %d).\n", result.Version)
	return nil
}

// waitFlags are the flags of commands that can wait for their operation to complete.
type waitFlags struct {
	Wait    bool          `help:"Wait for the operation to complete, and report its progress."`
	Timeout time.Duration `placeholder:"10m" help:"Stop waiting after this long and exit with status 1. The operation is not canceled. Default: no timeout."`
}

// progressFunc describes the work that remains. It returns "" once the operation is complete.
type progressFunc func(context.Context) (string, error)

// waitUntilDone polls progress until the operation is complete, and prints each new description
// to standard error. It tolerates errors for pollFailureTimeout. Without --wait it does nothing.
func (w waitFlags) waitUntilDone(e *env, progress progressFunc) error {
	if !w.Wait {
		return nil
	}
	ctx := e.ctx
	if w.Timeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, w.Timeout)
		defer cancel()
	}
	lastMessage := ""
	lastSuccess := e.now()
	for {
		message, err := progress(ctx)
		switch {
		case err == nil && message == "":
			return nil
		case err == nil:
			lastSuccess = e.now()
		case e.now().Sub(lastSuccess) > pollFailureTimeout:
			return err
		default:
			message = err.Error()
		}
		if message != lastMessage && ctx.Err() == nil {
			safePrintf(e.stderr, "%s  %s\n", e.now().Format(time.TimeOnly), message)
			lastMessage = message
		}
		if !wakeup.Sleep(ctx, pollInterval) {
			return fmt.Errorf("stopped waiting (%w): an operation that has started continues", ctx.Err())
		}
	}
}

// runWhenAllowed posts body to path and prints the result. With --wait, it retries for as long as the node responds
// with a conflict, which means that the cluster's current state does not allow the operation.
func (c *operationFlags) runWhenAllowed(e *env, w waitFlags, path string, body any) error {
	var result adminclient.Result
	err := c.post(e.ctx, path, body, &result)
	if adminclient.HasCode(err, "conflict") && w.Wait {
		err = w.waitUntilDone(e, func(ctx context.Context) (string, error) {
			err := c.post(ctx, path, body, &result)
			if adminclient.HasCode(err, "conflict") {
				return "retrying until the cluster allows it, or you interrupt: " + err.Error(), nil
			}
			return "", err
		})
	}
	if err != nil {
		return err
	}
	return c.printResult(e, result)
}

// nodeCmd implements cordon and uncordon, whose only argument is a node ID.
// The name of the command is also the last segment of its API path.
type nodeCmd struct {
	operationFlags
	Node string `arg:"" help:"Node ID, such as node-3."`
}

// Run posts the selected operation for the node.
func (c *nodeCmd) Run(e *env) error {
	return c.runOperation(e, escapePath("nodes", c.Node, e.command), nil)
}

// drainCmd implements drain and leave, which both move all replicas off a node.
type drainCmd struct {
	nodeCmd
	waitFlags
}

// Run starts the drain and, with --wait, waits for it to complete.
func (c *drainCmd) Run(e *env) error {
	return c.runOperation(e, escapePath("nodes", c.Node, e.command), nil, func() error {
		return c.waitUntilDone(e, c.drainProgress(c.Node, e.command == "leave"))
	})
}

// drainProgress returns a function that reports how many replicas the node still holds.
// If the node is leaving, the operation is complete only once the node is no longer a member.
func (c *operationFlags) drainProgress(node string, leaving bool) progressFunc {
	lastReplicaCount := -1 // unknown until the first response
	return func(ctx context.Context) (string, error) {
		var drain struct {
			Primaries int    `json:"primaries_left"`
			Replicas  int    `json:"replicas_left"`
			Blocked   string `json:"blocked"`
			Done      bool   `json:"done"`
		}
		err := c.get(ctx, escapePath("nodes", node, "drain"), nil, &drain)
		if leaving && err != nil {
			removed := adminclient.HasCode(err, "not_found")
			// If --addr is the leaving node itself, it stops responding once it has left.
			exited := !adminclient.IsResponse(err) && lastReplicaCount == 0
			if removed || exited {
				return "", nil
			}
		}
		if err != nil || (drain.Done && !leaving) {
			return "", err
		}
		lastReplicaCount = drain.Replicas
		text := fmt.Sprintf("%s has %d replicas, %d of them primaries", node, drain.Replicas, drain.Primaries)
		if drain.Blocked != "" {
			text += "; " + drain.Blocked
		}
		return text, nil
	}
}

// restartCmd prepares a node for a restart, if the cluster can tolerate one.
type restartCmd struct {
	operationFlags
	waitFlags
	Node string        `arg:"" optional:"" help:"Node ID. Default: the node at --addr."`
	TTL  time.Duration `name:"ttl" default:"2m" help:"How long the node may be down before its replicas are reassigned. 0s cancels a prepared restart."`
}

// Help implements kong.HelpProvider.
func (*restartCmd) Help() string {
	return "This command does not restart the process. Exit status 0 means that you can restart it now: " +
		"the node has handed over its primary roles, and the cluster rejects other restarts that would be " +
		"unsafe at the same time. Otherwise the command prints the reason and exits with status 1. " +
		"With --wait, it retries until the restart is safe."
}

// Run announces the restart of the node to the cluster.
func (c *restartCmd) Run(e *env) error {
	if c.Node == "" {
		ctx, cancel := context.WithTimeout(e.ctx, adminclient.ResponseTimeout)
		defer cancel()
		var err error
		if c.Node, err = getNodeID(ctx, c.connect()); err != nil {
			return err
		}
	}
	body := map[string]string{"ttl": c.TTL.String()}
	return c.runWhenAllowed(e, c.waitFlags, escapePath("nodes", c.Node, "restart-intent"), body)
}

// promoteCmd forces an unclean promotion for partitions whose in-sync replicas are permanently lost.
type promoteCmd struct {
	apiClient
	dryRunFlag
	Node       string   `arg:"" help:"ID of the node to promote."`
	Partitions []string `arg:"" optional:"" placeholder:"PARTITION" help:"Partitions to promote, such as partition-3. Default: all offline partitions that have a replica on the node, or none at all, or for which a new node waits. Those without a running replica restart empty."`
}

// Help implements kong.HelpProvider.
func (*promoteCmd) Help() string {
	return `"clusterkit status" shows which nodes the offline partitions are waiting for. If possible, restart ` +
		"those nodes with their data instead, which loses nothing. This command permanently discards the writes " +
		"that only those nodes have. If they return later, they copy their data from the promoted node.\n\n" +
		"The command first shows the position of each replica. Where another running replica is newer than the " +
		"node's, that one becomes the primary. To discard that replica instead, stop its node first. " +
		"A partition without any replica restarts empty.\n\n" +
		"For a new node that still waits for its copies, the default is all offline partitions. Those of which no " +
		"running node has data restart empty.\n\n" +
		"After a crash, a node with package store serves a partition only once another replica confirms that its " +
		"volume is not an old snapshot. This command also ends that wait.\n\n" +
		"If every replica of a partition is damaged, name its primary and the partition. The primary then " +
		"permanently discards the keys that no running replica can repair. A state machine returns to its last " +
		"saved state, and starts empty if it has no usable one. If the saved files are damaged, first stop the " +
		"node, move the partition's directory out of DataDir/machines, and start it again. " +
		`For a machine that has stopped at a command, see "clusterkit machine skip".`
}

// Run promotes the node's replicas.
func (c *promoteCmd) Run(e *env) error {
	var elsewhere []string // the offline partitions that only other nodes have
	isAffected := func(p httpjson.Partition) bool {
		if len(c.Partitions) > 0 {
			return slices.Contains(c.Partitions, p.ID)
		}
		if isOffline(p) && !isOfflineOn(p, c.Node) && len(p.Replicas) > 0 {
			elsewhere = append(elsewhere, p.ID)
		}
		return isOfflineOn(p, c.Node) || (isOffline(p) && len(p.Replicas) == 0)
	}
	affected, err := showPositions(e.ctx, &c.apiClient, e.stdout, isAffected)
	if err != nil {
		return err
	}
	for _, p := range affected {
		if len(p.Replicas) == 0 {
			safePrintf(e.stdout, "%s %s.\n", p.ID, restartsEmpty)
		}
	}
	if len(elsewhere) > 0 {
		safePrintf(e.stdout, "If %s is new and still waits for its copies, these partitions also resume, "+
			"and are empty unless a running node has their data: %s.\n", c.Node, strings.Join(elsewhere, ", "))
	}
	if err := c.showWaits(e); err != nil {
		safePrintf(e.stderr, "warning: it is unknown whether the node waits for another replica: %v\n", err)
	}
	if err := c.showStoppedMachines(e); err != nil {
		safePrintf(e.stderr, "warning: the effect on state machines is unknown: %v\n", err)
	}
	if c.DryRun {
		return nil
	}
	var result adminclient.Result
	request := map[string]any{"node": c.Node, "partitions": c.Partitions}
	if err := c.post(e.ctx, "partitions/promote", request, &result); err != nil {
		return err
	}
	safePrintf(e.stdout, "Done (topology version %d). Run \"clusterkit status\" to check for offline partitions.\n",
		result.Version)
	return nil
}

// showWaits prints the partitions that the node leads, and does not serve until another replica has answered.
func (c *promoteCmd) showWaits(e *env) error {
	status, err := getStatus(e.ctx, c.connect())
	if err != nil {
		return err
	}
	for _, problem := range status.Find(topology.ProblemHookSlow) {
		if strings.HasSuffix(problem.Advice, "clusterkit promote "+c.Node) {
			safePrintf(e.stdout, "%s. This command ends that wait, and an old volume then overwrites newer ones.\n",
				problem.Message)
		}
	}
	return nil
}
