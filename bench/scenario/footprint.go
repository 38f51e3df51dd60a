package scenario

import (
	"cmp"
	"context"
	"debug/buildinfo"
	"fmt"
	"os"
	"time"

	"github.com/skshohagmiah/clusterkit/bench/command"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/internal/lab/report"
)

// footprintPrograms names the directories in bench/footprint. Each name is also that of a system in the report.
var footprintPrograms = []string{"owners", "table"}

// footprintCommand measures what the smallest programs cost. The binary comes from go build without cgo, and keeps its
// debug information. The memory is resident, so it includes the program's code.
var footprintCommand = command.Command{
	Name:    "footprint",
	Summary: "binary, modules, memory and idle CPU of the smallest programs without and with a table",
	Setup: func(flags command.Flags) command.Run {
		idle := flags.Duration("idle", 30*time.Second, "length of each idle measurement")
		return func(ctx context.Context, env *command.Env) error {
			for _, program := range footprintPrograms {
				if err := measureFootprint(ctx, env, program, *idle); err != nil {
					return fmt.Errorf("%s: %w", program, err)
				}
			}
			return nil
		}
	},
}

func measureFootprint(ctx context.Context, env *command.Env, program string, idle time.Duration) error {
	env.Logf("building %s", program)
	binary, err := cluster.Build(ctx, "bench/footprint/"+program)
	if err != nil {
		return err
	}
	if err := measureBinary(env.Report, program, binary); err != nil {
		return err
	}
	return measureIdleProgram(ctx, env, program, binary, idle)
}

// measureBinary reports the size of a binary, and how many modules it links besides ClusterKit.
func measureBinary(results *report.Report, program, binary string) error {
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
	results.Add(program, report.Metric{Name: "binary", Unit: "MB"}, float64(file.Size())/1e6)
	results.Add(program, report.Metric{Name: "other modules", Unit: "modules"}, float64(modules))
	return nil
}

// measureIdleProgram starts three nodes with the default lease, and reports what each one uses without requests.
func measureIdleProgram(ctx context.Context, env *command.Env, program, binary string, idle time.Duration) error {
	dir, err := env.TempDir(program)
	if err != nil {
		return err
	}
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
	env.Report.Add(program, report.Metric{Name: "idle memory", Unit: "MB"}, costs.Resident...)
	env.Report.Add(program, report.Metric{Name: "idle CPU", Unit: "% of a core"}, costs.CPU...)
	return nil
}
