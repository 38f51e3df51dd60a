package scenario

import (
	"cmp"
	"context"
	"debug/buildinfo"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"github.com/skshohagmiah/clusterkit/bench/command"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/internal/lab/report"
)

// readmeSystem is the name of the README's first program in the report.
const readmeSystem = "readme"

var footprintCommand = command.Command{
	Name:    "footprint",
	Summary: "binary, modules, memory and idle CPU of the README's first program, on three nodes",
	Setup: func(flags command.Flags) command.Run {
		idle := flags.Duration("idle", 30*time.Second, "length of the idle measurement")
		return func(ctx context.Context, env *command.Env) error {
			dir, err := env.TempDir(readmeSystem)
			if err != nil {
				return err
			}
			binary, err := buildReadmeProgram(ctx, dir)
			if err != nil {
				return err
			}
			if err := measureBinary(env.Report, binary); err != nil {
				return err
			}
			return measureIdleProgram(ctx, env, binary, dir, *idle)
		}
	},
}

// buildReadmeProgram compiles the first Go block of README.md into dir, and returns the path of the binary.
func buildReadmeProgram(ctx context.Context, dir string) (string, error) {
	root, err := cluster.Root()
	if err != nil {
		return "", err
	}
	readme, err := os.ReadFile(filepath.Join(root, "README.md")) //#nosec G304 -- a file of the repository
	if err != nil {
		return "", err
	}
	_, rest, _ := strings.Cut(string(readme), "```go\n")
	program, _, found := strings.Cut(rest, "```")
	if !found {
		return "", errors.New("README.md has no Go block: restore its program")
	}
	source, binary := filepath.Join(dir, "main.go"), filepath.Join(dir, "program")
	if err := os.WriteFile(source, []byte(program), 0o600); err != nil { //#nosec G703 -- our own temporary directory
		return "", err
	}
	build := exec.CommandContext(ctx, "go", "build", "-C", root, "-o", binary, source) //#nosec G204 -- our own paths
	if output, err := build.CombinedOutput(); err != nil {
		return "", fmt.Errorf("build the program of README.md: %w\n%s", err, output)
	}
	return binary, nil
}

// measureBinary reports the size of a binary, and how many modules it links besides ClusterKit.
func measureBinary(results *report.Report, binary string) error {
	file, statErr := os.Stat(binary)
	info, infoErr := buildinfo.ReadFile(binary)
	if err := cmp.Or(statErr, infoErr); err != nil {
		return err
	}
	modules := 0
	for _, module := range info.Deps {
		if module.Path != "github.com/skshohagmiah/clusterkit" {
			modules++
		}
	}
	results.Add(readmeSystem, report.Metric{Name: "binary", Unit: "MB"}, float64(file.Size())/1e6)
	results.Add(readmeSystem, report.Metric{Name: "other modules", Unit: "modules"}, float64(modules))
	return nil
}

// measureIdleProgram starts the cluster of the README in dir, and reports what each node uses without requests.
func measureIdleProgram(ctx context.Context, env *command.Env, binary, dir string, idle time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, controlTimeout+quietPeriod+idle)
	defer cancel()
	c, err := cluster.Start(ctx, binary, cluster.Spec{Dir: dir, Nodes: 3, Partitions: 16})
	if err != nil {
		return err
	}
	defer c.Close()
	if err := c.WaitVoters(ctx, c.Spec.Nodes); err != nil {
		return err
	}
	env.Logf("waiting %v, then measuring the idle nodes for %v", quietPeriod, idle)
	c.CloseIdleConnections()
	if err := cluster.Sleep(ctx, quietPeriod); err != nil {
		return err
	}
	costs, err := cluster.MeasureCosts(c.Nodes(), func() error { return cluster.Sleep(ctx, idle) })
	if err != nil {
		return err
	}
	env.Report.Add(readmeSystem, report.Metric{Name: "idle memory", Unit: "MB"}, costs.Resident...)
	env.Report.Add(readmeSystem, report.Metric{Name: "idle CPU", Unit: "% of a core"}, costs.CPU...)
	return nil
}
