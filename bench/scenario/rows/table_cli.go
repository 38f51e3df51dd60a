package rows

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"os"
	"slices"

	"github.com/skshohagmiah/clusterkit/bench/command"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/replica/tableapi"
)

// Output counts what a command prints.
type Output struct{ Bytes, Lines int }

// Write implements io.Writer.
func (o *Output) Write(p []byte) (int, error) {
	o.Bytes += len(p)
	o.Lines += bytes.Count(p, []byte("\n"))
	return len(p), nil
}

// tableCLI has the Calls of a table through the command clusterkit.
type tableCLI struct {
	Row
	node       *cluster.Node
	table, dir string
}

func openTableCLI(t *command.Trial, r Row, table string) (Calls, error) {
	dir, err := t.TempDir("values")
	c := tableCLI{Row: r, node: t.Nodes()[0], table: table, dir: dir}
	return Calls{
		Get: c.get, Set: c.set, Scan: c.scan, Copy: c.copy,
		Dump:         c.command("table", "scan", table, "--prefix"),
		DeletePrefix: c.command("table", "delete", table, "--prefix"),
		Import:       c.command("table", "import", table),
		Restore:      c.command("restore", "--table", table, "--overwrite"),
		Backup:       func(ctx context.Context, path string) error { return c.node.Backup(ctx, path) },
		Status:       func(ctx context.Context) error { return c.node.RunCLI(ctx, nil, "status") },
		DeleteCopy: func(ctx context.Context) error {
			return c.node.RunCLI(ctx, nil, "table", "delete", table+copySuffix, "--all")
		},
	}, err
}

// command returns a call that adds one more argument, and discards the output.
func (c tableCLI) command(args ...string) func(context.Context, string) error {
	return func(ctx context.Context, last string) error {
		return c.node.RunCLI(ctx, nil, append(slices.Clip(args), last)...)
	}
}

func (c tableCLI) get(ctx context.Context, key string) error {
	var output Output
	if err := c.node.RunCLI(ctx, &output, "table", "get", c.table, key); err != nil {
		return err
	}
	return c.CheckLength(output.Bytes, 1)
}

func (c tableCLI) set(ctx context.Context, key string, v Value) error {
	file, err := os.CreateTemp(c.dir, "")
	if err != nil {
		return err
	}
	_, err = io.WriteString(file, v.Text)
	if err = errors.Join(err, file.Close()); err == nil {
		err = c.node.RunCLI(ctx, nil, "table", "put", c.table, key, "-f", file.Name())
	}
	return errors.Join(err, os.Remove(file.Name()))
}

func (c tableCLI) scan(ctx context.Context, prefix string) (int, error) {
	var output Output
	if err := c.node.RunCLI(ctx, &output, "table", "scan", c.table, "--prefix", prefix); err != nil {
		return 0, err
	}
	return output.Lines, c.CheckLength(output.Bytes, output.Lines)
}

func (c tableCLI) copy(ctx context.Context, _ string) (int, error) {
	var output bytes.Buffer
	if err := c.node.RunCLI(ctx, &output, "table", "copy", c.table, c.table+copySuffix, "-o", "json"); err != nil {
		return 0, err
	}
	var result tableapi.CopyResult
	err := json.Unmarshal(output.Bytes(), &result)
	return result.Copied, err
}
