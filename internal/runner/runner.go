// Package runner runs a node as the main part of a program: it starts the node and the application's server, and
// stops the node when the program should end. The node then stops the server; see package serve.
package runner

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/config"
	"github.com/skshohagmiah/clusterkit/internal/control/inflight"
	"github.com/skshohagmiah/clusterkit/internal/control/topology"
	"github.com/skshohagmiah/clusterkit/internal/node"
	"github.com/skshohagmiah/clusterkit/internal/util/guard"
	"github.com/skshohagmiah/clusterkit/internal/workload/serve"
)

// progressInterval is how often a Runner logs why its node is not ready.
const progressInterval = 10 * time.Second

// Runner runs one node. It is safe for concurrent use.
type Runner struct {
	node   *node.Node
	config *config.Config
	logger *slog.Logger
}

// New returns a Runner for a node with the configuration c.
func New(n *node.Node, c *config.Config) *Runner {
	return &Runner{node: n, config: c, logger: guard.Logger(c.Logger)}
}

// Run runs the node and server, which may be nil, until ctx is done or one of them ends. It then stops the node.
// ClusterKit.Run documents the details.
func (r *Runner) Run(ctx context.Context, server *http.Server, grace inflight.Grace) error {
	if r.hasStopped() {
		return cmp.Or(r.node.Err(), node.ErrStopped)
	}
	if err := r.check(server); err != nil {
		return errors.Join(err, r.shutDown())
	}
	ctx, end := context.WithCancel(ctx)
	defer end()

	// The server does not wait for the node. Other nodes may need it to copy data, and a client learns more from
	// status 503 than from a refused connection.
	var tasks sync.WaitGroup
	var serveErr, startErr error
	if server != nil {
		listener, err := r.listen(server)
		if err != nil {
			return errors.Join(err, r.shutDown())
		}
		r.logger.Info("server is listening", "addr", listener.Addr().String())
		tasks.Go(func() {
			defer end()
			if err := r.node.Serve(server, listener, grace); !errors.Is(err, http.ErrServerClosed) {
				serveErr = err
			}
		})
	}
	tasks.Go(func() {
		defer end()
		if startErr = r.start(); startErr == nil {
			r.logUntilReady(ctx)
			<-r.node.Done()
		}
	})

	<-ctx.Done()
	if !r.hasStopped() {
		r.logger.Info("shutting down", "timeout", r.config.ShutdownTimeout)
	}
	stopErr := r.shutDown()
	if !r.hasStopped() {
		return stopErr // Stop has timed out. The tasks may be stuck on the same disk as the node.
	}
	tasks.Wait()
	return errors.Join(serveErr, cmp.Or(startErr, stopErr)) // Stop repeats an error of Start.
}

func (r *Runner) hasStopped() bool {
	select {
	case <-r.node.Done():
		return true
	default:
		return false
	}
}

// check refuses the settings that Run could not honor. server may be nil.
func (r *Runner) check(server *http.Server) error {
	if r.config.Withdraw >= r.config.ShutdownTimeout {
		return fmt.Errorf("%w: Withdraw %v does not fit into ShutdownTimeout %v: set ShutdownTimeout to Withdraw "+
			"plus the time of your longest request", topology.ErrInvalid, r.config.Withdraw, r.config.ShutdownTimeout)
	}
	if server == nil {
		return nil
	}
	if err := serve.CheckUnused(server); err != nil {
		return err // This check comes first, because net/http gives a TLSConfig to a server that serves.
	}
	if server.TLSConfig != nil {
		return fmt.Errorf("%w: Run would ignore server.TLSConfig: set Security.TLS instead, "+
			"or run this server yourself and pass nil", topology.ErrInvalid)
	}
	return nil
}

// listen opens the address of server.
func (r *Runner) listen(server *http.Server) (listener net.Listener, err error) {
	addr := cmp.Or(server.Addr, ":80") // as in net/http
	if r.config.Network != nil {
		listener, err = r.config.Network.Listen(addr)
	} else {
		listener, err = net.Listen("tcp", addr)
	}
	if err != nil {
		return nil, fmt.Errorf("clusterkit: %w (is another process using it? choose another server.Addr)", err)
	}
	return listener, nil
}

// start starts the node, unless the application has done so. A stop that interrupts the start is not an error.
func (r *Runner) start() error {
	if err := r.node.Start(); !errors.Is(err, node.ErrStarted) && !errors.Is(err, node.ErrStopped) {
		return err
	}
	return nil
}

// logUntilReady logs the failing checks of the node, until it is ready or stops, or ctx is done. It never gives up:
// a node that restarts without a quorum must keep running, because its peers need its vote when they return.
func (r *Runner) logUntilReady(ctx context.Context) {
	for {
		attempt, cancel := context.WithTimeout(ctx, progressInterval)
		err := r.node.Readiness.WaitReady(attempt)
		timedOut := attempt.Err() != nil && ctx.Err() == nil
		cancel()
		if err == nil || !timedOut {
			return
		}
		r.logger.Info("waiting for the node to become ready", "reason", err)
	}
}

// shutDown stops the node, and returns an error only if the node has failed. A handover that was cut short is not
// a failure of the program, because the other nodes take over regardless.
func (r *Runner) shutDown() error {
	ctx, cancel := context.WithTimeout(context.Background(), r.config.ShutdownTimeout)
	defer cancel()
	if err := r.node.Shutdown(ctx); errors.Is(err, node.ErrShutdownIncomplete) {
		r.logger.Warn("the shutdown was not graceful", "error", err)
	}
	// After the deadline, the node still has to close its ports and files. Stop waits for that.
	if err := r.node.Stop(); !errors.Is(err, node.ErrShutdownIncomplete) {
		return err
	}
	return nil
}
