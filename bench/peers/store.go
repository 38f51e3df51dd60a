package main

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"github.com/skshohagmiah/clusterkit/lab/procs"
)

// A system is something to compare, in one of its settings.
type system struct {
	// Name and Setting tell it from the others.
	Name, Setting string
	// Writes says where a write is when it is acknowledged, Reads what a read promises.
	Writes, Reads string
	// open starts its nodes in a directory, and a client of them.
	open func(ctx context.Context, dir string) (store, error)
}

func (s system) name() string { return s.Name + ", " + s.Setting }

// A store is a running system with a client as its documentation recommends it. Reads and
// writes come from many goroutines, the rest from one.
type store interface {
	set(ctx context.Context, key, value string) error
	// get returns "" for a key that is not there.
	get(ctx context.Context, key string) (string, error)
	// owners has the client look where the keys are now, and returns who answers for each.
	owners(ctx context.Context) (func(key string) *procs.Process, error)
	// settled returns when all nodes serve, and every replica is in sync.
	settled(ctx context.Context) error
	// retire ends a node in the order that the documentation asks for.
	retire(ctx context.Context, n *procs.Process) error
	processes() []*procs.Process
	// close ends the client and kills the nodes.
	close()
}

// group is the processes of a store.
type group []*procs.Process

// begin starts a node in a directory of its own for each list of arguments.
func begin(dir string, commands [][]string, env ...string) (group, error) {
	var g group
	for i, args := range commands {
		name := "node-" + strconv.Itoa(i+1)
		home := filepath.Join(dir, name)
		if err := os.Mkdir(home, 0o700); err != nil { //#nosec G703 -- in a temporary folder
			return g, err
		}
		p := &procs.Process{Name: name, Args: args, Env: append(os.Environ(), env...), Log: filepath.Join(home, "log")}
		if err := p.Start(); err != nil {
			return g, err
		}
		g = append(g, p)
	}
	return g, nil
}

func (g group) processes() []*procs.Process { return g }

func (g group) retire(_ context.Context, n *procs.Process) error { return n.Stop() }

func (g group) kill() {
	for _, p := range g {
		_ = p.Kill() // not running
	}
}

var (
	errNoOwner = errors.New("nobody leads")
	errBehind  = errors.New("a replica is behind")
)

// until calls f until it succeeds, each time for as long as a client is patient.
func until(ctx context.Context, f func(context.Context) error) error {
	for {
		attempt, cancel := context.WithTimeout(ctx, patience)
		err := f(attempt)
		cancel()
		if err == nil {
			return nil
		}
		select {
		case <-time.After(20 * time.Millisecond):
		case <-ctx.Done():
			return errors.Join(ctx.Err(), err)
		}
	}
}
