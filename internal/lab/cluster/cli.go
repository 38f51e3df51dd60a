package cluster

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
)

// RunCLI runs a command of Node.CLI against the node, which must not use TLS.
// stdout may be nil. The error of a failed command includes its standard error.
func (n *Node) RunCLI(ctx context.Context, stdout io.Writer, args ...string) error {
	program, err := n.cliProgram(ctx)
	if err != nil {
		return err
	}
	var stderr bytes.Buffer
	cmd := Command(ctx, program, args...)
	cmd.Args = append(cmd.Args, n.cliFlags()...)
	cmd.Env = append(cmd.Env, "CLUSTERKIT_TOKEN="+n.Token())
	cmd.Stdout = stdout
	cmd.Stderr = &stderr
	if err := cmd.Run(); err != nil {
		return fmt.Errorf("clusterkit %v on %s: %w: %s", args, n.ID, err, bytes.TrimSpace(stderr.Bytes()))
	}
	return nil
}

// StartCLI is like RunCLI, but runs the command in the background, and appends its output to the file log.
func (n *Node) StartCLI(ctx context.Context, log string, args ...string) (*Process, error) {
	program, err := n.cliProgram(ctx)
	if err != nil {
		return nil, err
	}
	p := &Process{Args: slices.Concat([]string{program}, args, n.cliFlags()), Log: log}
	p.Setenv("CLUSTERKIT_TOKEN", n.Token())
	return p, p.Start()
}

func (n *Node) cliProgram(ctx context.Context) (string, error) {
	if n.CLI != "" {
		return n.CLI, nil
	}
	return Build(ctx, CLIProgram)
}

func (n *Node) cliFlags() []string { return []string{"--addr", n.Addr(HTTP), "--token-in-clear"} }

// Backup writes a backup of the node's cluster to a file, with RunCLI. After an error the file is incomplete.
func (n *Node) Backup(ctx context.Context, path string, flags ...string) error {
	file, err := os.Create(path) //#nosec G304 -- the caller chooses the file
	if err != nil {
		return err
	}
	err = n.RunCLI(ctx, file, append([]string{"backup"}, flags...)...)
	return errors.Join(err, file.Close())
}
