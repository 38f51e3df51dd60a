package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
)

var (
	errNoLeader = errors.New("there is no leader")
	errBehind   = errors.New("a replica is behind")
)

// launcher starts a peer system, which has a fixed number of nodes and ignores Spec.Nodes.
type launcher struct {
	count int
	// configure sets the arguments and the environment of a node.
	configure func(n *cluster.Node, all nodeSet) error
	// connect forms a deployment from running nodes. It is retried until it succeeds.
	connect func(ctx context.Context, nodes nodeSet) (cluster.Deployment, error)
}

func (l launcher) start(ctx context.Context, spec cluster.Spec) (d cluster.Deployment, err error) {
	var nodes nodeSet
	defer func() {
		if err != nil {
			nodes.Close()
		}
	}()
	for i := range l.count {
		n, err := cluster.NewNode(spec, i+1)
		if err != nil {
			return nil, err
		}
		nodes = append(nodes, n)
	}
	for _, n := range nodes {
		err = errors.Join(os.MkdirAll(n.DataPath(), 0o700), l.configure(n, nodes))
		if err == nil && spec.Prepare != nil {
			err = spec.Prepare(n)
		}
		if err == nil {
			err = n.Start()
		}
		if err != nil {
			return nil, err
		}
	}
	err = retry(ctx, "the cluster to form", func(ctx context.Context) (err error) {
		d, err = l.connect(ctx, nodes)
		return err
	})
	if err != nil {
		return nil, err
	}
	if err := d.WaitSettled(ctx); err != nil {
		d.Close()
		return nil, err
	}
	return d, nil
}

// nodeSet implements the methods of cluster.Deployment that the peers have in common.
type nodeSet []*cluster.Node

func (s nodeSet) Nodes() []*cluster.Node { return s }

func (s nodeSet) StopNode(_ context.Context, n *cluster.Node) error { return n.Stop() }

func (s nodeSet) Close() {
	for _, n := range s {
		n.Close()
	}
}

// setServer makes the node run a program that "make bench-peers" has put in bin/peers.
func setServer(n *cluster.Node, program string, args ...string) error {
	path, err := installedPath(program)
	n.Args = append([]string{path}, args...)
	return err
}

// installedPath returns the path of a program, or an error unless "make bench-peers" has put it in bin/peers.
func installedPath(program string) (string, error) {
	root, err := cluster.Root()
	if err != nil {
		return "", err
	}
	path := filepath.Join(root, "bin", "peers", program)
	if _, err := os.Stat(path); err != nil {
		return "", fmt.Errorf("%w: run make bench-peers", err)
	}
	return path, nil
}

// attemptTimeout limits one attempt of a request.
const attemptTimeout = 5 * time.Second

// retry is cluster.Poll with a timeout for each attempt.
func retry(ctx context.Context, condition string, try func(ctx context.Context) error) error {
	return cluster.Poll(ctx, condition, func() error {
		attempt, cancel := context.WithTimeout(ctx, attemptTimeout)
		defer cancel()
		return try(attempt)
	})
}
