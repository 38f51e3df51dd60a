package scenario

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/skshohagmiah/clusterkit/bench/command"
	"github.com/skshohagmiah/clusterkit/bench/system"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
)

// This file has the programs around the cluster of a rollout: the CLI, a Go client and the archiver.

const clientID = "client"

func (r *rollout) useCLI(program string) {
	for _, n := range r.Nodes() {
		n.CLI = program
	}
}

func (r *rollout) startClient(ctx context.Context, build string) error {
	r.client.ID, r.client.Args = clientID, []string{build}
	r.client.Setenv("KV_ADDR", r.client.Addr(cluster.KV))
	r.client.Setenv(system.ClientOfVariable, strings.Join(cluster.Addrs(r.Nodes(), cluster.HTTP), ","))
	if err := r.client.Start(); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, command.RecoveryTimeout)
	defer cancel()
	return cluster.Poll(ctx, "the client whose log is "+r.client.Log, func() error {
		_, err := system.FeatureClient{Process: r.client, Feature: system.FeatureTable}.Get(ctx, "probe")
		return err
	})
}

// checkBackup takes a backup through each node, and verifies it with the new CLI. Call it without a load, because a
// backup of 0.1.0 fails while the custom data keeps changing.
func (r *rollout) checkBackup(ctx context.Context) error {
	path := filepath.Join(r.Cluster.Spec.Dir, "backup")
	for _, n := range r.Nodes() {
		const acceptHooks = "--without-own-store" // The CLI of 0.1.0 neither needs nor knows it.
		err := n.Backup(ctx, path)
		if err != nil && strings.Contains(err.Error(), acceptHooks) {
			err = n.Backup(ctx, path, acceptHooks)
		}
		if err != nil {
			return err
		}
		if output, err := cluster.Command(ctx, r.newCLI, "verify-backup", path).CombinedOutput(); err != nil {
			return fmt.Errorf("verify the backup from %s: %w: %s", n.ID, err, output)
		}
	}
	return nil
}

func (r *rollout) startArchiver(ctx context.Context) error {
	dir, err := r.TempDir("archiver")
	if err == nil {
		r.archiver, err = r.Nodes()[0].StartArchiver(ctx, dir)
	}
	return err
}

// checkArchiver waits until the archiver, if it has started, has reached the present. Only a crash may cause a gap
// after the start of its step.
func (r *rollout) checkArchiver(ctx context.Context, step rolloutStep, start time.Time) error {
	if r.archiver == nil {
		return nil
	}
	timeline, err := r.archiver.WaitRestorable(ctx, time.Now())
	timeline.Gaps = slices.DeleteFunc(timeline.Gaps, func(gap cluster.Period) bool {
		return step.isCrash || gap.From.Before(start)
	})
	return errors.Join(err, timeline.CheckNoGap())
}

// upgradePrograms replaces the programs as docs/operations.md demands before a raise. The archiver keeps its archive.
func (r *rollout) upgradePrograms(ctx context.Context) error {
	r.useCLI(r.newCLI)
	if err := errors.Join(r.client.Stop(), r.client.ExitErr(), r.archiver.Stop(), r.archiver.ExitErr()); err != nil {
		return err
	}
	r.archiver.Args[0] = r.newCLI
	return errors.Join(r.archiver.Start(), r.startClient(ctx, r.newBuild))
}

// restoreArchive verifies the archive with the new CLI, and restores it into a new cluster of one node. That must have
// every write that has been acknowledged so far.
func (r *rollout) restoreArchive(ctx context.Context) error {
	const allowedLag = 2 * time.Second // See docs/backups.md.
	moment := time.Now().Add(allowedLag)
	reader := cluster.Archiver{Dir: r.archiver.Dir, Process: &cluster.Process{Args: []string{r.newCLI}}}
	_, verifyErr := reader.WaitRestorable(ctx, moment)
	spec, specErr := rolloutSpec(r.Env, 1)
	if err := errors.Join(verifyErr, specErr); err != nil {
		return err
	}
	archived := slices.DeleteFunc(sinceStart(r.features), func(f feature) bool { return !f.isArchived })
	return r.With(ctx, system.EveryFeature(r.newBuild), spec, func(ctx context.Context, empty *command.Trial) error {
		err := empty.Nodes()[0].RunCLI(ctx, nil, "restore", reader.Dir, "--at", "latest", "--older-store")
		if err != nil {
			return err
		}
		if err := verifyFeatures(ctx, archived, empty.Nodes()); err != nil {
			return fmt.Errorf("in the restored cluster: %w", err)
		}
		return nil
	})
}
