package cluster

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
)

// A Release is a commit whose stored data every later release must open.
type Release struct {
	// Version is the semantic version without the leading "v". It is empty for a commit from before 0.1.0.
	Version string
	// Commit is the full hash.
	Commit string
	// ClusterVersion is the highest cluster version that the commit supports.
	ClusterVersion int
}

// Releases returns the releases, oldest first. Add to the list when you release, and never remove from it.
func Releases() []Release {
	return []Release{
		{Commit: "af0e624374734b319821d3ac082ec3bf7bcaf30e", ClusterVersion: 3},
		{Commit: "9c80260d1ad9e69f56f6681c1bec2c0a7056abe2", ClusterVersion: 8},
		{Commit: "6fd86393a8d5639ca31b39b99dde0ebf35e4e0aa", ClusterVersion: 11},
		{Version: "0.1.0", Commit: "cbf745b6968b6b161909de0b91833c57a9460d63", ClusterVersion: 13},
	}
}

// LastRelease returns the release whose clusters, programs and clients must keep working with this source tree.
func LastRelease() Release {
	releases := Releases()
	return releases[len(releases)-1]
}

// Name returns the version, or the short hash of a commit that has none.
func (r Release) Name() string {
	if r.Version == "" {
		return r.Commit[:8]
	}
	return r.Version
}

// Export writes the files of a commit of this checkout into dir, which it creates. It needs git and tar.
func Export(ctx context.Context, commit, dir string) error {
	root, err := Root()
	if err := errors.Join(err, os.MkdirAll(dir, 0o750)); err != nil {
		return err
	}
	archive, err := filepath.Abs(filepath.Join(dir, ".source.tar"))
	if err != nil {
		return err
	}
	//#nosec G204 -- the caller chooses the commit
	export := exec.CommandContext(ctx, "git", "-C", root, "archive", "--output", archive, "--end-of-options", commit)
	if messages, err := export.CombinedOutput(); err != nil {
		return fmt.Errorf("export commit %s: %w: %s: if this clone is shallow, run \"git fetch --unshallow\"",
			commit, err, messages)
	}
	//#nosec G204 -- the caller chooses the directory
	if messages, err := exec.CommandContext(ctx, "tar", "-x", "-f", archive, "-C", dir).CombinedOutput(); err != nil {
		return fmt.Errorf("extract commit %s: %w: %s", commit, err, messages)
	}
	return os.Remove(archive)
}
