package scenario

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/skshohagmiah/clusterkit/bench/command"
	"github.com/skshohagmiah/clusterkit/bench/system"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/internal/lab/report"
	"github.com/skshohagmiah/clusterkit/internal/lab/workload"
)

// minImportRatio is the target for the rows per second of an import, over those of SetMany.
const minImportRatio = 0.7

type importOptions struct {
	rounds, megabytes, batch, callers int
}

var importCommand = command.Command{
	Name:    "import",
	Summary: `compare the rows per second of "clusterkit table import" with those of SetMany from a client`,
	Setup: func(flags command.Flags) command.Run {
		var o importOptions
		flags.IntVar(&o.rounds, "rounds", 5, "number of pairs of an import and a SetMany")
		flags.IntVar(&o.megabytes, "megabytes", 50, "size of each load; a row counts as its value and 200 bytes")
		flags.IntVar(&o.batch, "batch", 5000, "rows of each SetMany")
		flags.IntVar(&o.callers, "callers", 1, "number of concurrent calls of SetMany")
		return o.run
	},
}

func (o *importOptions) run(ctx context.Context, env *command.Env) error {
	if _, err := cluster.Build(ctx, cluster.CLIProgram); err != nil { // The first import would include that.
		return err
	}
	for _, nodes := range []int{1, 3} {
		for _, size := range []int{20, 1000} {
			spec := cluster.Spec{Nodes: nodes, Replicas: nodes, Partitions: 16}
			load := importLoad{importOptions: o, valueSize: size, rows: o.megabytes * 1e6 / (200 + size)}
			if err := env.WithClient(ctx, system.Table, spec, load.measure); err != nil {
				return err
			}
		}
	}
	return nil
}

// importLoad writes the same rows in two ways. Each time they have a new prefix, so all keys are new.
type importLoad struct {
	*importOptions
	valueSize, rows int
}

// measure lets the two ways take turns to be first, so that a growing table favors neither.
func (l importLoad) measure(ctx context.Context, t *command.Trial) error {
	name := fmt.Sprintf("%d-node cluster, %d bytes: ", len(t.Nodes()), l.valueSize)
	ways := []func(context.Context, *command.Trial, string) (time.Duration, error){l.timeImport, l.timeSetMany}
	for round := range l.rounds {
		var rates [2]float64
		for _, way := range []int{round % 2, 1 - round%2} {
			elapsed, err := ways[way](ctx, t, fmt.Sprintf("%04d/", 2*round+(way+round)%2))
			if err != nil {
				return err
			}
			rates[way] = float64(l.rows) / elapsed.Seconds()
		}
		t.AddGain(name+"import", "rows/s", rates[0])
		t.AddGain(name+"SetMany", "rows/s", rates[1])
		ratio := report.Metric{Name: name + "import / SetMany", Unit: "×"}.AtLeast(minImportRatio)
		t.Report.Add(t.System.Name, ratio, rates[0]/rates[1])
	}
	return nil
}

func (l importLoad) row(prefix string, number int) (key, value string) {
	return fmt.Sprintf("%s%08d", prefix, number), workload.Value(number, l.valueSize)
}

// timeImport includes the start of the command, but not the writing of its file.
func (l importLoad) timeImport(ctx context.Context, t *command.Trial, prefix string) (time.Duration, error) {
	dir, err := t.TempDir("import")
	if err != nil {
		return 0, err
	}
	path := filepath.Join(dir, "rows.jsonl")
	if err := l.writeLines(path, prefix); err != nil {
		return 0, err
	}
	start := time.Now()
	err = t.Nodes()[0].RunCLI(ctx, nil, "table", "import", "bench", path)
	return time.Since(start), errors.Join(err, os.RemoveAll(dir))
}

func (l importLoad) writeLines(path, prefix string) error {
	file, err := os.Create(path) //#nosec G304 -- it is in a temporary directory
	if err != nil {
		return err
	}
	lines := bufio.NewWriter(file)
	for number := range l.rows {
		key, value := l.row(prefix, number)
		_, _ = fmt.Fprintf(lines, `{"key":%q,"value":%q}`+"\n", key, value) // Flush returns the error.
	}
	return errors.Join(lines.Flush(), file.Close())
}

// timeSetMany includes neither the connection of the client nor the making of the maps.
func (l importLoad) timeSetMany(ctx context.Context, t *command.Trial, prefix string) (time.Duration, error) {
	var batches []map[string]string
	for number := range l.rows {
		if number%l.batch == 0 {
			batches = append(batches, make(map[string]string, l.batch))
		}
		key, value := l.row(prefix, number)
		batches[len(batches)-1][key] = value
	}
	start := time.Now()
	err := workload.ForEach(ctx, l.callers, len(batches), func(ctx context.Context, i int) error {
		return workload.SetAll(ctx, t.Client, batches[i])
	})
	return time.Since(start), err
}
