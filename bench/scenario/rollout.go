package scenario

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/skshohagmiah/clusterkit/bench/command"
	"github.com/skshohagmiah/clusterkit/bench/system"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/internal/lab/workload"
	"github.com/skshohagmiah/clusterkit/topology"
)

const (
	// rolloutStepTimeout limits a step with its checks. It is generous, because a rollout judges no timing.
	rolloutStepTimeout = 10 * time.Minute
	rolloutPartitions  = 8
)

var rolloutCommand = command.Command{
	Name:    "rollout",
	Summary: "upgrade from the last release, roll back and crash, while every feature is in use",
	Setup:   func(command.Flags) command.Run { return runRollout },
}

// programs are the binaries of one release.
type programs struct{ features, cli string }

// rollout is a cluster that moves from the last release to this checkout, with the programs around it.
type rollout struct {
	*upgrade
	newCLI string
	// client is a Go client of the cluster. It and the archiver never restart by themselves.
	client   *cluster.Node
	archiver *cluster.Archiver
	features []feature
}

type rolloutStep struct {
	name string
	run  func(*rollout, context.Context) error
	// isCrash allows calls to fail during the step, and a gap in the archive.
	isCrash bool
}

// firstSteps write the data of the archiver's full backup.
var firstSteps = []rolloutStep{{name: "run the last release", run: (*rollout).awaitOldVersion}}

var rolloutSteps = []rolloutStep{
	{name: "upgrade one node", run: (*rollout).upgradeFirstNode},
	{name: "upgrade a second node", run: (*rollout).upgradeTwoNodes},
	{name: "refuse the raise while a node is old", run: (*rollout).refuseRaise},
	{name: "upgrade the last node", run: (*rollout).upgradeAllNodes},
	{name: "roll back the Raft leader", run: (*rollout).rollBackLeader},
	{name: "roll back the other nodes", run: (*rollout).rollBackAllNodes},
	{name: "upgrade two nodes again", run: (*rollout).upgradeTwoNodes},
	{name: "kill a new node, and start the old build", run: (*rollout).crashNewNode, isCrash: true},
	{name: "kill the Raft leader of a mixed cluster", run: (*rollout).killLeader, isCrash: true},
	{name: "kill an old node, and start the new build", run: (*rollout).crashOldNode, isCrash: true},
	{name: "finish the rollout", run: (*rollout).upgradeAllNodes},
}

// raiseSteps follow rolloutSteps, once the old programs have been replaced.
var raiseSteps = []rolloutStep{
	{name: "raise the cluster version", run: (*rollout).raiseWithCLI},
	{name: "refuse the old build with the DataDir unchanged", run: (*rollout).refuseDowngrade},
}

func runRollout(ctx context.Context, env *command.Env) error {
	release := cluster.LastRelease()
	env.Logf("building release %s and this checkout", release.Name())
	old, oldErr := buildRelease(ctx, env, release)
	features, featuresErr := cluster.Build(ctx, system.FeaturesProgram)
	cli, cliErr := cluster.Build(ctx, cluster.CLIProgram)
	spec, specErr := rolloutSpec(env, 3)
	if err := errors.Join(oldErr, featuresErr, cliErr, specErr); err != nil {
		return err
	}
	return env.With(ctx, system.EveryFeature(old.features), spec, func(ctx context.Context, t *command.Trial) error {
		r := &rollout{newCLI: cli, upgrade: &upgrade{
			Trial: t, oldBuild: old.features, newBuild: features,
			oldVersion: release.ClusterVersion, newVersion: release.ClusterVersion + 1,
			announce: func(ctx context.Context, n *cluster.Node) error {
				return n.RunCLI(ctx, nil, "restart", "--wait")
			},
		}}
		r.useCLI(old.cli)
		return r.run(ctx)
	})
}

// buildRelease builds a release's CLI, and today's FeaturesProgram with the release's library and dependencies.
func buildRelease(ctx context.Context, env *command.Env, release cluster.Release) (p programs, err error) {
	root, rootErr := cluster.Root()
	tree, treeErr := env.TempDir("release")
	if err := errors.Join(rootErr, treeErr); err != nil {
		return p, err
	}
	if err := cluster.Export(ctx, release.Commit, tree); err != nil {
		return p, err
	}
	if p.cli, err = cluster.BuildExported(ctx, tree, cluster.CLIProgram); err != nil {
		return p, err
	}
	if err := cluster.Overlay(tree, root, "internal/lab", "bench/system"); err != nil {
		return p, err
	}
	p.features, err = cluster.BuildExported(ctx, tree, system.FeaturesProgram)
	return p, err
}

// rolloutSpec has long limits, so that a busy machine does not look like a fault. A stopping node still serves the
// calls of those who have just seen it ready.
func rolloutSpec(env *command.Env, nodes int) (cluster.Spec, error) {
	shared, err := env.TempDir("shared")
	return cluster.Spec{
		Nodes: nodes, Replicas: nodes, Partitions: rolloutPartitions,
		Env: map[string]string{
			system.SharedDirVariable: shared, "MIN_LEASE": "1.5s", "SLOW_STORE": "5s", "WITHDRAW": "3s",
		},
	}, err
}

func (r *rollout) run(ctx context.Context) (err error) {
	dir, err := r.TempDir("client")
	if err != nil {
		return err
	}
	if r.client, err = cluster.NewNode(cluster.Spec{Dir: dir, Env: r.Cluster.Spec.Env}, 0); err != nil {
		return err
	}
	defer r.client.Close()
	defer func() {
		if r.archiver != nil {
			err = errors.Join(err, r.archiver.Kill())
		}
	}()
	if err := errors.Join(r.Settle(ctx), r.allowAllCopies(ctx), r.startClient(ctx, r.oldBuild)); err != nil {
		return err
	}
	watching, stopWatches := context.WithCancel(ctx)
	watches := startWatches(watching, r.processes())
	defer watches.running.Wait()
	defer stopWatches()
	r.features = everyFeature(r.Cluster, watches)

	_ = r.runSteps(ctx, firstSteps) && // The report has the failure, and the later steps depend on the earlier ones.
		r.check(ctx, "start its archiver", r.startArchiver) &&
		r.runSteps(ctx, rolloutSteps) &&
		r.check(ctx, "restore the old archiver's archive with the new CLI", r.restoreArchive) &&
		r.check(ctx, "upgrade the CLI, the client and the archiver", r.upgradePrograms) &&
		r.runSteps(ctx, raiseSteps) &&
		r.check(ctx, "keep the writes of all steps", r.verifyAllSteps) &&
		r.check(ctx, "restore the continued archive", r.restoreArchive)
	return nil
}

// allowAllCopies shortens each rollback by a minute. In release 0.1.0, the state machines of replicas that wait for
// their turn to copy delay the comparison of those that have it.
func (r *rollout) allowAllCopies(ctx context.Context) error {
	return r.Nodes()[0].RunCLI(ctx, nil, "settings", "--node-copies", fmt.Sprint(rolloutPartitions))
}

func (r *rollout) runSteps(ctx context.Context, steps []rolloutStep) (ok bool) {
	for _, step := range steps {
		if !r.check(ctx, step.name, func(ctx context.Context) error { return r.runStep(ctx, step) }) {
			return false
		}
	}
	return true
}

func (r *rollout) check(ctx context.Context, name string, run func(context.Context) error) (ok bool) {
	r.Logf("%s", name)
	ctx, cancel := context.WithTimeout(ctx, rolloutStepTimeout)
	defer cancel()
	err := run(ctx)
	r.Check(name, err)
	return err == nil
}

// runStep plays a step under load, and then checks the cluster, every feature, the CLI and the archiver.
func (r *rollout) runStep(ctx context.Context, step rolloutStep) error {
	load := r.startLoad(ctx)
	defer load.stop()
	comparisons := workload.Start(ctx, workload.Config{Pause: 200 * time.Millisecond}, r.checkOneTopology)
	defer comparisons.Stop()
	if err := load.awaitCalls(ctx); err != nil {
		return err
	}
	start := time.Now()
	if err := step.run(r, ctx); err != nil {
		return err
	}
	if err := r.awaitHealth(ctx); err != nil {
		return err
	}
	end := time.Now()
	if err := r.operate(ctx); err != nil {
		return err
	}
	if err := load.awaitCrossings(ctx, r); err != nil {
		return err
	}
	calls, failures := load.stop()
	r.Logf("%d calls, of which %d have failed", calls, len(failures))
	for _, failed := range failures {
		if !step.isCrash || failed.End().Before(start) || failed.Start.After(end) {
			return fmt.Errorf("a call has failed at %s: %w", failed.End().Format("15:04:05.000"), failed.Err)
		}
	}
	return errors.Join(
		verifyFeatures(ctx, r.features, r.Nodes()), r.checkBackup(ctx), r.checkArchiver(ctx, step, start),
		r.awaitHealth(ctx), comparisons.Stop().Err(),
	)
}

func (r *rollout) verifyAllSteps(ctx context.Context) error {
	return verifyFeatures(ctx, sinceStart(r.features), r.Nodes())
}

// awaitHealth waits until every node is healthy, and reports the release that each node should run. It fails
// immediately if a node reports a critical problem, because it follows the cluster's recovery.
func (r *rollout) awaitHealth(ctx context.Context) error {
	var verdict error
	err := cluster.Poll(ctx, "a healthy cluster", func() error {
		for _, n := range r.Nodes() {
			var status struct {
				topology.Health
				Nodes []struct{ ID, Release string }
			}
			if err := n.Get(ctx, "/status", &status); err != nil {
				return err
			}
			if status.Status == topology.Critical {
				verdict = fmt.Errorf("%s reports a critical problem: %+v", n.ID, status.Problems)
				return nil
			}
			if status.Status != topology.Healthy || len(status.Nodes) != len(r.Nodes()) {
				return fmt.Errorf("%s reports %+v", n.ID, status)
			}
			for _, member := range status.Nodes {
				isOld := member.Release == cluster.LastRelease().Version
				if build := r.Cluster.Node(member.ID).Args[0]; isOld != (build == r.oldBuild) {
					return fmt.Errorf("%s runs %s, but has the release %q", member.ID, build, member.Release)
				}
			}
		}
		return nil
	})
	return errors.Join(err, verdict)
}

// checkOneTopology returns an error if a node says that the topologies differ, which not even a crash excuses.
func (r *rollout) checkOneTopology(ctx context.Context, _ *workload.Op) error {
	for _, n := range r.Nodes() {
		var health topology.Health
		if n.Get(ctx, "/status", &health) == nil && health.Has(topology.ProblemTopologyDiffers) {
			return fmt.Errorf("%s reports %+v", n.ID, health.Problems)
		}
	}
	return nil
}

// operate uses the CLI on every node.
func (r *rollout) operate(ctx context.Context) error {
	for _, n := range r.Nodes() {
		var output strings.Builder
		value := fmt.Sprintf(`"%d"`, time.Now().UnixNano())
		err := errors.Join(
			n.RunCLI(ctx, nil, "status"),
			n.RunCLI(ctx, nil, "table", "put", "bench", "operator", value),
			n.RunCLI(ctx, &output, "table", "get", "bench", "operator"),
		)
		if err != nil {
			return err
		}
		if !strings.Contains(output.String(), value) {
			return fmt.Errorf("the CLI has read %s from %s, want %s", &output, n.ID, value)
		}
	}
	return compareReplicas(ctx, r.Nodes()[0])
}

func (r *rollout) awaitOldVersion(ctx context.Context) error {
	return r.awaitVersions(ctx, r.oldVersion, r.oldVersion)
}

func (r *rollout) upgradeFirstNode(ctx context.Context) error {
	return r.upgradeNodes(ctx, r.Nodes()[:1])
}

func (r *rollout) rollBackAllNodes(ctx context.Context) error {
	for _, n := range r.nodesWith(r.newBuild) {
		if err := r.restart(ctx, n, r.oldBuild); err != nil {
			return err
		}
	}
	return r.awaitOldVersion(ctx)
}

func (r *rollout) crashNewNode(ctx context.Context) error {
	return r.crash(ctx, r.nodesWith(r.newBuild)[0], r.oldBuild)
}

func (r *rollout) crashOldNode(ctx context.Context) error {
	return r.crash(ctx, r.nodesWith(r.oldBuild)[0], r.newBuild)
}

// crash kills a node, and starts it with a build once the others have taken over.
func (r *rollout) crash(ctx context.Context, n *cluster.Node, build string) error {
	if err := n.Kill(); err != nil {
		return err
	}
	if err := r.Cluster.Wait(ctx, "the failover", func(v cluster.Views) bool { return v.Replaced(n) }); err != nil {
		return err
	}
	return r.start(ctx, n, build)
}

func (r *rollout) raiseWithCLI(ctx context.Context) error {
	if err := r.Nodes()[0].RunCLI(ctx, nil, "upgrade", fmt.Sprint(r.newVersion)); err != nil {
		return err
	}
	return r.awaitVersions(ctx, r.newVersion, r.newVersion)
}

func (r *rollout) nodesWith(build string) []*cluster.Node {
	return slices.DeleteFunc(r.Nodes(), func(n *cluster.Node) bool { return n.Args[0] != build })
}

// processes returns the nodes and the client.
func (r *rollout) processes() []*cluster.Node { return append(r.Nodes(), r.client) }
