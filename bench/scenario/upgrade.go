package scenario

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net/http"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/bench/command"
	"github.com/skshohagmiah/clusterkit/bench/system"
	"github.com/skshohagmiah/clusterkit/internal/lab/check"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/internal/lab/workload"
)

const (
	// nextBuildTag selects the test build of the library. It also supports nextVersion, and encodes the Raft entries
	// and snapshots of that cluster version in a format that the normal build cannot read.
	nextBuildTag = "clusterkit_next"
	nextVersion  = 15
	// upgradeTimeout limits the steps of one cluster.
	upgradeTimeout = 10 * time.Minute
	// maxUpgradeWait is the target for the longest write.
	maxUpgradeWait = 250 * time.Millisecond
	// writesPerStep is the number of writes that must be acknowledged after each step.
	writesPerStep = 100
	// refusalFormat is part of the error with which the old build refuses a cluster version above its highest.
	refusalFormat = " %d; use a newer release of ClusterKit"
)

var upgradeCommand = command.Command{
	Name:    "upgrade",
	Summary: "upgrade, roll back and crash a cluster under writes, with a test build that has a newer format",
	Setup:   func(command.Flags) command.Run { return runUpgrades },
}

// upgrade is one cluster of three nodes that moves from an old build to a new one.
type upgrade struct {
	*command.Trial
	oldBuild, newBuild string
	// oldVersion and newVersion are the highest cluster versions of the builds.
	oldVersion, newVersion int
	// announce returns when the cluster allows the restart of a node.
	announce func(context.Context, *cluster.Node) error
}

// upgradeStep is one action of an operator or one fault. It returns an error if the cluster responds incorrectly.
type upgradeStep struct {
	name string
	run  func(*upgrade, context.Context) error
}

// A cluster can raise its version only once, so each crash around the raise has its own cluster.
var upgradePlans = [][]upgradeStep{
	{
		{"upgrade two of three nodes", (*upgrade).upgradeTwoNodes},
		{"refuse the raise while a node is old", (*upgrade).refuseRaise},
		{"roll back an upgraded Raft leader", (*upgrade).rollBackLeader},
		{"kill the Raft leader of a mixed cluster", (*upgrade).killLeader},
		{"finish the rolling upgrade", (*upgrade).upgradeAllNodes},
		{"raise the version while a node is dead", (*upgrade).raiseWithoutFirstNode},
		{"refuse the old build on the node that missed the raise", (*upgrade).refuseOldBuildOnFirstNode},
		{"refuse a downgrade with the DataDir unchanged", (*upgrade).refuseDowngrade},
	},
	{
		{"upgrade every node", (*upgrade).upgradeAllNodes},
		{"kill the Raft leader during the raise", (*upgrade).killLeaderDuringRaise},
	},
}

func runUpgrades(ctx context.Context, env *command.Env) error {
	env.Logf("building the test build")
	newBuild, buildErr := cluster.BuildWithTag(ctx, "bench", nextBuildTag)
	oldBuild, executableErr := os.Executable()
	if err := errors.Join(buildErr, executableErr); err != nil {
		return err
	}
	for _, steps := range upgradePlans {
		measure := func(ctx context.Context, t *command.Trial) error {
			u := &upgrade{
				Trial: t, oldBuild: oldBuild, newBuild: newBuild, oldVersion: nextVersion - 1, newVersion: nextVersion,
			}
			u.announce = u.announceOverHTTP
			return u.runSteps(ctx, steps)
		}
		if err := env.WithClient(ctx, system.Table, cluster.Spec{Nodes: 3}, measure); err != nil {
			return err
		}
	}
	return nil
}

// runSteps runs the steps under continuous writes, and then reads every acknowledged write.
func (u *upgrade) runSteps(ctx context.Context, steps []upgradeStep) error {
	ctx, cancel := context.WithTimeout(ctx, upgradeTimeout)
	defer cancel()
	if err := u.Settle(ctx); err != nil {
		return err
	}
	var acknowledged check.Acknowledged
	config := workload.Config{
		Workers: 8, Pause: 5 * time.Millisecond, Timeout: time.Minute, Keys: workload.Unique("key-"),
	}
	load := workload.Start(ctx, config, func(ctx context.Context, op *workload.Op) error {
		return acknowledged.Write(ctx, u.Client.Set, op.Key, "value of "+op.Key)
	})
	defer load.Stop()

	boundaries := []time.Time{time.Now()}
	for _, step := range steps {
		u.Logf("%s", step.name)
		err := step.run(u, ctx)
		if err == nil {
			err = awaitWrites(ctx, &acknowledged)
		}
		u.Check(step.name, err)
		if err != nil {
			return nil // The report has the failure, and the later steps depend on this one.
		}
		boundaries = append(boundaries, time.Now())
	}
	writes := load.Stop()
	for _, slow := range writes.Where(func(s workload.Sample) bool { return s.Latency > maxUpgradeWait }).Samples {
		u.Logf("a write that started at %s waited %v", slow.Start.Format("15:04:05.000"), slow.Latency)
	}
	for i, step := range steps {
		longest := writes.Between(boundaries[i], boundaries[i+1]).Percentile(100)
		u.AddLimited("longest write: "+step.name, "ms", milliseconds(maxUpgradeWait), milliseconds(longest))
	}
	u.AddGain("acknowledged", "writes", float64(acknowledged.Len()))
	u.Check("every write succeeded, with retries", writes.Err())
	u.Check("no lost writes", acknowledged.Verify(ctx, u.Client))
	return nil
}

// awaitWrites waits until the cluster has acknowledged writesPerStep more writes.
func awaitWrites(ctx context.Context, acknowledged *check.Acknowledged) error {
	want := acknowledged.Len() + writesPerStep
	return cluster.Poll(ctx, "more writes", func() error {
		if got := acknowledged.Len(); got < want {
			return fmt.Errorf("%d of %d writes are acknowledged", got, want)
		}
		return nil
	})
}

func (u *upgrade) upgradeTwoNodes(ctx context.Context) error {
	return u.upgradeNodes(ctx, u.Nodes()[:2])
}

func (u *upgrade) upgradeAllNodes(ctx context.Context) error {
	if err := u.upgradeNodes(ctx, u.Nodes()); err != nil {
		return err
	}
	return u.awaitVersions(ctx, u.oldVersion, u.newVersion)
}

func (u *upgrade) refuseRaise(ctx context.Context) error {
	err := u.raise(ctx)
	response, ok := errors.AsType[*cluster.StatusError](err)
	if !ok || response.Status != http.StatusConflict || !strings.Contains(string(response.Body), "by node-3 (") {
		return fmt.Errorf("got %v, want a conflict that names node-3", err)
	}
	return u.awaitVersions(ctx, u.oldVersion, u.oldVersion)
}

// rollBackLeader starts the old build on a log that the new build has written as the leader.
func (u *upgrade) rollBackLeader(ctx context.Context) error {
	leader, err := u.Cluster.Leader(ctx)
	if err != nil {
		return err
	}
	if leader.Args[0] == u.oldBuild { // A restart moves the leadership to one of the upgraded nodes.
		if err := u.restart(ctx, leader, u.oldBuild); err != nil {
			return err
		}
		if leader, err = u.Cluster.Leader(ctx); err != nil {
			return err
		}
	}
	if err := u.commitEntry(ctx); err != nil {
		return err
	}
	return u.restart(ctx, leader, u.oldBuild)
}

func (u *upgrade) killLeader(ctx context.Context) error {
	leader, err := u.Cluster.Leader(ctx)
	if err != nil {
		return err
	}
	if err := leader.Kill(); err != nil {
		return err
	}
	if err := u.commitEntry(ctx); err != nil {
		return err
	}
	return u.start(ctx, leader, leader.Args[0])
}

func (u *upgrade) raiseWithoutFirstNode(ctx context.Context) error {
	if err := u.Nodes()[0].Kill(); err != nil {
		return err
	}
	if err := u.raise(ctx); err != nil {
		return err
	}
	return errors.Join(u.commitEntry(ctx), u.awaitVersions(ctx, u.newVersion, u.newVersion))
}

// refuseOldBuildOnFirstNode starts the old build on a DataDir that still has the old version. The Raft leader
// refuses the node each time, whether or not it has a JoinAddr.
func (u *upgrade) refuseOldBuildOnFirstNode(ctx context.Context) error {
	n := u.Nodes()[0]
	n.Setenv("BOOTSTRAP", "") // It excludes JOIN_ADDR.
	for _, joinAddr := range []string{u.Nodes()[1].Addr(cluster.HTTP), "", ""} {
		n.Setenv("JOIN_ADDR", joinAddr)
		if err := u.wantRefusal(ctx, n); err != nil {
			return err
		}
	}
	if err := u.start(ctx, n, u.newBuild); err != nil {
		return err
	}
	return u.awaitVersions(ctx, u.newVersion, u.newVersion)
}

func (u *upgrade) refuseDowngrade(ctx context.Context) error {
	n := u.Nodes()[1]
	if err := u.stop(ctx, n); err != nil {
		return err
	}
	before, beforeErr := hashFiles(n.DataPath())
	refusalErr := u.wantRefusal(ctx, n)
	after, afterErr := hashFiles(n.DataPath())
	if err := errors.Join(beforeErr, refusalErr, afterErr); err != nil {
		return err
	}
	if !maps.Equal(before, after) {
		return fmt.Errorf("the old build changed the DataDir from %x to %x", before, after)
	}
	return u.start(ctx, n, u.newBuild)
}

// killLeaderDuringRaise kills the leader during the raise, which the client retries. The seed chooses the delay.
func (u *upgrade) killLeaderDuringRaise(ctx context.Context) error {
	leader, err := u.Cluster.Leader(ctx)
	if err != nil {
		return err
	}
	var raiseErr error
	var request sync.WaitGroup
	request.Go(func() { raiseErr = u.raise(ctx) })
	const longestDelay = 5 // milliseconds; about the duration of a commit
	sleepErr := cluster.Sleep(ctx, time.Duration(u.Seed%longestDelay)*time.Millisecond)
	killErr := leader.Kill()
	request.Wait()
	if err := errors.Join(raiseErr, sleepErr, killErr, u.commitEntry(ctx)); err != nil {
		return err
	}
	if err := u.start(ctx, leader, u.newBuild); err != nil {
		return err
	}
	return u.awaitVersions(ctx, u.newVersion, u.newVersion)
}

// upgradeNodes restarts those nodes that run the old build with the new build, one at a time.
func (u *upgrade) upgradeNodes(ctx context.Context, nodes []*cluster.Node) error {
	for _, n := range nodes {
		if n.Args[0] == u.newBuild {
			continue
		}
		if err := u.restart(ctx, n, u.newBuild); err != nil {
			return err
		}
	}
	return nil
}

func (u *upgrade) restart(ctx context.Context, n *cluster.Node, build string) error {
	if err := u.stop(ctx, n); err != nil {
		return err
	}
	return u.start(ctx, n, build)
}

// stop stops a node as docs/operations.md describes.
func (u *upgrade) stop(ctx context.Context, n *cluster.Node) error {
	if err := u.announce(ctx, n); err != nil {
		return err
	}
	return n.Stop()
}

func (u *upgrade) announceOverHTTP(ctx context.Context, n *cluster.Node) error {
	return cluster.Poll(ctx, "permission to restart "+n.ID, func() error {
		return u.Cluster.Post(ctx, "/nodes/"+n.ID+"/restart-intent", map[string]string{"ttl": "5m"})
	})
}

// start starts a node with the given build, and waits until the cluster can lose any node again.
func (u *upgrade) start(ctx context.Context, n *cluster.Node, build string) error {
	n.Args[0] = build
	if err := n.Start(); err != nil {
		return err
	}
	if err := n.WaitReady(ctx); err != nil {
		return err
	}
	return u.Settle(ctx)
}

// wantRefusal starts a node with the old build, which must exit with the advice to use a newer release.
func (u *upgrade) wantRefusal(ctx context.Context, n *cluster.Node) error {
	earlierOutput := n.Output()
	n.Args[0] = u.oldBuild
	if err := n.Start(); err != nil {
		return err
	}
	if err := n.WaitExit(ctx); err != nil {
		return err
	}
	output := strings.TrimSpace(strings.TrimPrefix(n.Output(), earlierOutput))
	lastLine := output[strings.LastIndexByte(output, '\n')+1:]
	givesUpData := strings.Contains(output, "wipe") || strings.Contains(output, "aside")
	if !strings.Contains(lastLine, fmt.Sprintf(refusalFormat, u.oldVersion)) || givesUpData {
		return fmt.Errorf("%s exited without a clear refusal:\n%s", n.ID, output)
	}
	u.Logf("%s exited: %s", n.ID, lastLine)
	return nil
}

func (u *upgrade) raise(ctx context.Context) error {
	return u.Cluster.Post(ctx, "/upgrade", map[string]int{"cluster_version": u.newVersion})
}

// commitEntry appends an entry to the Raft log, in the format of the current cluster version.
func (u *upgrade) commitEntry(ctx context.Context) error {
	return u.Cluster.Post(ctx, "/data?key=upgrade", time.Now())
}

// awaitVersions waits until every running node reports the cluster version and the highest version of all nodes.
func (u *upgrade) awaitVersions(ctx context.Context, current, highest int) error {
	return cluster.Poll(ctx, "the cluster version", func() error {
		for _, n := range u.Cluster.Running() {
			var got struct {
				Current int `json:"cluster_version"`
				Highest int `json:"highest_cluster_version"`
			}
			if err := n.Get(ctx, "/status", &got); err != nil {
				return err
			}
			if got.Current != current || got.Highest != highest {
				return fmt.Errorf("%s reports %+v, want %d and %d", n.ID, got, current, highest)
			}
		}
		return nil
	})
}

// hashFiles returns the SHA-256 of every file under dir, by path. A directory has the hash 0.
func hashFiles(dir string) (map[string][sha256.Size]byte, error) {
	hashes := make(map[string][sha256.Size]byte)
	files := os.DirFS(dir)
	err := fs.WalkDir(files, ".", func(path string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			hashes[path] = [sha256.Size]byte{}
			return err
		}
		content, err := fs.ReadFile(files, path)
		hashes[path] = sha256.Sum256(content)
		return err
	})
	return hashes, err
}
