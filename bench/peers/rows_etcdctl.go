package main

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"os/exec"
	"slices"
	"strings"

	"github.com/skshohagmiah/clusterkit/bench/scenario/rows"
)

// etcdctl has the calls of etcd's command, which is connected to the leader.
type etcdctl struct {
	rows.Row
	program, endpoint string
}

func openEtcdctl(r rows.Row, endpoint string) (rows.Calls, error) {
	program, err := installedPath("etcdctl")
	c := etcdctl{Row: r, program: program, endpoint: endpoint}
	return rows.Calls{
		Get: c.get, Scan: c.scan,
		Dump:         c.command("get", "--prefix"),
		DeletePrefix: c.command("del", "--prefix"),
		Backup:       c.command("snapshot", "save"),
		Set: func(ctx context.Context, key string, v rows.Value) error {
			return c.run(ctx, strings.NewReader(v.Text), nil, "put", key)
		},
		Status: func(ctx context.Context) error { return c.run(ctx, nil, nil, "endpoint", "status", "--cluster") },
	}, err
}

// run runs the command. stdin and stdout may be nil.
func (c etcdctl) run(ctx context.Context, stdin io.Reader, stdout io.Writer, args ...string) error {
	var stderr bytes.Buffer
	//#nosec G204 -- a program in bin/peers
	cmd := exec.CommandContext(ctx, c.program, "--command-timeout=60s", "--endpoints", c.endpoint)
	cmd.Args = append(cmd.Args, args...)
	cmd.Env = []string{} // The user's ETCDCTL variables may describe a real cluster.
	cmd.Stdin, cmd.Stdout, cmd.Stderr = stdin, stdout, &stderr
	if err := cmd.Run(); err != nil {
		return fmt.Errorf("etcdctl %v: %w: %s", args, err, bytes.TrimSpace(stderr.Bytes()))
	}
	return nil
}

// command returns a call that adds one more argument, and discards the output.
func (c etcdctl) command(args ...string) func(context.Context, string) error {
	return func(ctx context.Context, last string) error {
		return c.run(ctx, nil, nil, append(slices.Clip(args), last)...)
	}
}

func (c etcdctl) get(ctx context.Context, key string) error {
	var output rows.Output
	if err := c.run(ctx, nil, &output, "get", key); err != nil {
		return err
	}
	return c.CheckLength(output.Bytes, 1)
}

// scan counts two lines for a pair. It prints a struct in hexadecimal digits, because CBOR can contain line breaks.
func (c etcdctl) scan(ctx context.Context, prefix string) (int, error) {
	var output rows.Output
	args := []string{"get", "--prefix", prefix, fmt.Sprint("--hex=", c.Entries > 0)}
	if err := c.run(ctx, nil, &output, args...); err != nil {
		return 0, err
	}
	return output.Lines / 2, c.CheckLength(output.Bytes, output.Lines/2)
}
