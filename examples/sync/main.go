// Command sync is a node of a leaderless key-value store built on ClusterKit. Each key is an ABD
// register: reads and writes go to a quorum of replicas, and stay linearizable through crashes and
// rebalancing. See README.md.
package main

import (
	"errors"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/examples/internal/kvapi"
	"github.com/skshohagmiah/clusterkit/examples/internal/launch"
	"github.com/skshohagmiah/clusterkit/examples/sync/internal/register"
	"github.com/skshohagmiah/clusterkit/examples/sync/internal/store"
)

func main() {
	var p program
	os.Exit(launch.Main("sync", p.open, p.prepare))
}

// program is the launch.App of one node.
type program struct {
	*register.Node
	data   *store.Store
	logger *slog.Logger
}

// prepare opens the store and publishes its ID. The ID lets other nodes detect that this node has
// lost its disk.
func (p *program) prepare(env *launch.Env, logger *slog.Logger) (err error) {
	p.data, err = store.Open(filepath.Join(env.Options.DataDir, "kv"), logger)
	if err != nil {
		return err
	}
	id, err := p.data.ID()
	if err != nil {
		return errors.Join(err, p.data.Close())
	}
	env.Options.Services[register.StoreService] = id
	return nil
}

func (p *program) open(ck *clusterkit.ClusterKit, _ launch.Env, logger *slog.Logger) (_ launch.App, err error) {
	p.logger = logger
	p.Node, err = register.NewNode(ck, p.data, logger)
	if err != nil {
		return nil, errors.Join(err, p.data.Close())
	}
	ck.OnTransition(p.Transition)
	return p, nil
}

// Handler returns the key-value HTTP API.
func (p *program) Handler() http.Handler { return kvapi.NewMux(p.Node, p.logger) }

// Close stops the node and closes the store.
func (p *program) Close() error {
	p.Node.Close()
	return p.data.Close()
}
