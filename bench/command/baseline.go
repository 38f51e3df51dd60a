package command

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime/debug"
	"slices"
	"strings"

	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/internal/lab/report"
)

const rootModule = "github.com/skshohagmiah/clusterkit"

// comparison runs a subcommand on an earlier commit and on the current sources.
type comparison struct {
	commit string
	rounds int
	args   []string // the subcommand and its flags
}

func (c comparison) run(ctx context.Context, env *Env) error {
	root, rootErr := cluster.Root()
	current, executableErr := os.Executable()
	if err := errors.Join(rootErr, executableErr); err != nil {
		return err
	}
	info, ok := debug.ReadBuildInfo()
	if !ok {
		return errors.New("this binary has no build information: build it with go build")
	}
	env.Logf("building the harness on commit %s", c.commit)
	baseline, err := buildBaseline(ctx, env, root, c.commit, strings.TrimPrefix(info.Path, rootModule))
	if err != nil {
		return err
	}
	return c.alternate(ctx, env, baseline, current)
}

// buildBaseline builds the main package in mainDir on a commit, and returns the path of the binary. It prefers the
// current harness, so that only the library differs. If that does not compile against the commit's API, it builds the
// commit's own harness, and notes that in the report.
func buildBaseline(ctx context.Context, env *Env, root, commit, mainDir string) (string, error) {
	hash, err := runTool(ctx, root, "git", "rev-parse", "--verify", "--end-of-options", commit+"^{commit}")
	if err != nil {
		return "", fmt.Errorf("unknown commit %q: check the name, or fetch the history: %w", commit, err)
	}
	binary, err := buildCommit(ctx, root, hash, mainDir, "internal/lab", "bench")
	if err == nil || ctx.Err() != nil {
		return binary, err
	}
	env.Logf("%v\nbuilding the commit's own harness instead", err)
	env.Report.Note("The baseline ran its own harness, because the current one does not compile on commit %s.", commit)
	return buildCommit(ctx, root, hash, mainDir)
}

// buildCommit exports a commit to root/bin/baseline, replaces currentDirs with their current contents, and builds
// the main package in mainDir. It returns the path of the binary.
func buildCommit(ctx context.Context, root, hash, mainDir string, currentDirs ...string) (string, error) {
	dir := filepath.Join(root, "bin", "baseline", hash[:12])
	bin := filepath.Join(dir, "bin")
	if err := errors.Join(os.RemoveAll(dir), os.MkdirAll(bin, 0o750), cluster.Export(ctx, hash, dir)); err != nil {
		return "", err
	}
	linkErr := os.Symlink(filepath.Join(root, "bin", "peers"), filepath.Join(bin, "peers")) // the peers' servers
	if err := errors.Join(linkErr, cluster.Overlay(dir, root, currentDirs...)); err != nil {
		return "", err
	}
	binary := filepath.Join(bin, "bench")
	// -mod=mod adds the dependencies that only the commit has. Without -trimpath, cluster.Root
	// returns the exported tree, so the node programs are built there too.
	_, err := runTool(ctx, filepath.Join(dir, mainDir),
		"go", "build", "-o", binary, "-mod=mod", "-trimpath=false", "-buildvcs=false")
	if err != nil {
		return "", fmt.Errorf("build the harness on commit %.12s: %w", hash, err)
	}
	return binary, nil
}

// runTool runs a program in a directory and returns its standard output without surrounding space.
func runTool(ctx context.Context, dir string, args ...string) (string, error) {
	cmd := exec.CommandContext(ctx, args[0], args[1:]...) //#nosec G204 -- git and go
	cmd.Dir = dir
	output, err := cmd.Output()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		return "", fmt.Errorf("%s: %s", args[0], strings.TrimSpace(string(exit.Stderr)))
	}
	return strings.TrimSpace(string(output)), err
}

// alternate runs both binaries once per round. It reverses their order after each round, so that a
// drift in the machine's speed affects both alike.
func (c comparison) alternate(ctx context.Context, env *Env, baseline, current string) error {
	env.Report.Baseline = report.New("commit " + c.commit)
	sides := []struct {
		name, binary string
		results      *report.Report
	}{{"baseline", baseline, env.Report.Baseline}, {"current", current, env.Report}}
	for round := range c.rounds {
		for _, side := range sides {
			env.Logf("round %d of %d: %s", round+1, c.rounds, side.name)
			results, err := c.runOnce(ctx, env, side.binary)
			if err != nil {
				return fmt.Errorf("%s: %w", side.name, err)
			}
			side.results.Merge(results)
		}
		slices.Reverse(sides)
	}
	if err := errors.Join(env.Report.Baseline.MissedTargets(), env.Report.Baseline.FailedChecks()); err != nil {
		env.Report.Note("The baseline missed targets or failed checks:\n%v", err)
	}
	if len(env.Report.Series) > 0 && len(env.Report.Baseline.Series) == 0 {
		return errors.New("the baseline measured nothing")
	}
	return nil
}

// runOnce returns the results of one run. The results, and not the exit status, say what has failed.
func (c comparison) runOnce(ctx context.Context, env *Env, binary string) (*report.Report, error) {
	dir, err := env.TempDir("round")
	if err != nil {
		return nil, err
	}
	path := filepath.Join(dir, "results.json")
	//#nosec G204 -- a build of this program
	cmd := exec.CommandContext(ctx, binary, slices.Concat(c.args, []string{"-o", path})...)
	cmd.Stderr = os.Stderr
	cmd.Cancel = func() error { return cmd.Process.Signal(os.Interrupt) } // lets it remove its files
	runErr := cmd.Run()
	results, err := report.Load(path)
	if err != nil {
		return nil, errors.Join(runErr, err)
	}
	return results, ctx.Err()
}
