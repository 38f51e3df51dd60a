package node

// This file runs a node as the main part of a program: it starts the node and the application's server, and
// stops the node when the program should end. The node then stops the server; see package mount.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/http"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/hooks/inflight"
	"github.com/skshohagmiah/clusterkit/http/mount"
	"github.com/skshohagmiah/clusterkit/internal/config"
	"github.com/skshohagmiah/clusterkit/internal/node/listen"
	"github.com/skshohagmiah/clusterkit/internal/status/lifecycle"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/transport/keyed"
)

// notReadyLogInterval is how often Run logs why the node is not ready.
const notReadyLogInterval = 10 * time.Second

// Run runs the node and server, which may be nil, until ctx is done or one of them ends. It then stops the node.
// ClusterKit.Run documents the details.
func (n *Node) Run(ctx context.Context, server *http.Server, grace inflight.Grace) error {
	defer n.logQueue.Flush() // Run may log after the node has stopped.
	if n.hasStopped() {
		return cmp.Or(n.Err(), ErrStopped)
	}
	if err := n.checkRun(server); err != nil {
		return errors.Join(err, n.endRun())
	}
	ctx, end := context.WithCancel(ctx)
	defer end()

	// The server does not wait for the node. Other nodes may need it to copy data, and a client learns more from
	// status 503 than from a refused connection.
	var tasks sync.WaitGroup
	var serveErr, startErr error
	if server != nil {
		listener, err := n.listenForServer(ctx, server)
		if listener == nil {
			return errors.Join(err, n.endRun())
		}
		n.logger.Info("server is listening", "addr", listener.Addr().String())
		n.runsOnLoopback.Store(hasLoopbackServer(n.config, listener.Addr().String()))
		if err := n.publishServer(server.Addr, listener.Addr()); err != nil {
			n.logger.Info(`client.Transport cannot find the server: to use it, set Services["http"]`, "reason", err)
		}
		tasks.Go(func() {
			defer end()
			if err := n.Serve(server, listener, grace); !errors.Is(err, http.ErrServerClosed) {
				serveErr = err
			}
		})
	}
	tasks.Go(func() {
		defer end()
		if startErr = n.ensureStarted(); startErr == nil {
			n.logUntilReady(ctx)
			<-n.Done()
		}
	})

	<-ctx.Done()
	if !n.hasStopped() {
		n.logger.Info("shutting down", "timeout", n.config.ShutdownTimeout)
	}
	stopErr := n.endRun()
	if !n.hasStopped() {
		return stopErr // Stop has timed out. The tasks may be stuck on the same disk as the node.
	}
	tasks.Wait()
	return errors.Join(serveErr, cmp.Or(startErr, stopErr)) // Stop repeats an error of Start.
}

func (n *Node) hasStopped() bool {
	select {
	case <-n.Done():
		return true
	default:
		return false
	}
}

// checkRun refuses the settings that Run could not honor. server may be nil.
func (n *Node) checkRun(server *http.Server) error {
	if n.config.Withdraw >= n.config.ShutdownTimeout {
		return fmt.Errorf("%w: Withdraw %v does not fit into ShutdownTimeout %v: set ShutdownTimeout to Withdraw "+
			"plus the time of your longest request", topology.ErrInvalid, n.config.Withdraw, n.config.ShutdownTimeout)
	}
	if server == nil {
		return nil
	}
	if err := mount.CheckUnusedServer(server); err != nil {
		return err // This check comes first, because net/http gives a TLSConfig to a server that serves.
	}
	if server.TLSConfig != nil {
		return fmt.Errorf("%w: Run would ignore server.TLSConfig: set Security.TLS instead, "+
			"or run this server yourself and pass nil", topology.ErrInvalid)
	}
	return nil
}

// listenForServer opens the address of server. Like the node's own ports, it waits until that is an address of this
// machine. It returns neither a listener nor an error if ctx is done or the node stops first.
func (n *Node) listenForServer(ctx context.Context, server *http.Server) (listener net.Listener, err error) {
	addr := cmp.Or(server.Addr, ":80") // as in net/http
	for failures := 1; ; failures++ {
		if n.config.Network != nil {
			listener, err = n.config.Network.Listen(addr)
		} else {
			listener, err = new(net.ListenConfig).Listen(ctx, "tcp", addr)
		}
		if err == nil {
			return listener, nil
		}
		if !listen.IsAwaitingAddress(err) {
			return nil, fmt.Errorf("clusterkit: %w (is another process using it? choose another server.Addr)", err)
		}
		n.logger.Warn("server.Addr is not an address of this machine yet, retrying", "addr", addr, "error", err)
		if !backOff(ctx, failures) || n.hasStopped() {
			return nil, nil
		}
	}
}

// publishServer adds the address of the server to the node's services, unless the application has set that entry.
func (n *Node) publishServer(configured string, bound net.Addr) error {
	addr := n.ports.AdvertisedHTTPAddr(bound.String())
	host, _, _ := net.SplitHostPort(configured) // Listen has accepted the address, or it is empty.
	switch {
	case n.config.Services[keyed.Service] != "":
		return nil
	case n.lifecycle.State() != lifecycle.StateNew:
		return errors.New("the program has called Start before Run")
	case len(n.config.Services) == topology.MaxServices:
		return errors.New("the node has too many other services")
	case config.IsExposed(addr) && !config.IsExposed(bound.String()):
		return errors.New("the server listens on loopback, which would lead a client to its own machine")
	case host != "" && !net.ParseIP(host).IsUnspecified():
		_, port, _ := net.SplitHostPort(addr)
		addr = net.JoinHostPort(host, port)
	}
	services := map[string]string{keyed.Service: addr}
	maps.Copy(services, n.config.Services)
	n.Connections.Services.Store(&services)
	return nil
}

// hasLoopbackServer reports whether a node takes partitions on a network, but serves them only to its own machine.
// bound is the address of the server of Run, or "".
//
// The application's own entry for the server counts instead, because it may name a proxy in the same pod. Its other
// services do not count, because a store on loopback is a usual way to let only the node reach it.
func hasLoopbackServer(c *config.Config, bound string) bool {
	addr := cmp.Or(c.Services[keyed.Service], bound)
	return addr != "" && !config.IsExposed(addr) && config.IsExposed(c.RaftAddr) && !c.ForwardOnly
}

// ensureStarted starts the node, unless the application has done so.
// A stop that interrupts the start is not an error.
func (n *Node) ensureStarted() error {
	if err := n.Start(); !errors.Is(err, ErrStarted) && !errors.Is(err, ErrStopped) {
		return err
	}
	return nil
}

// logUntilReady logs the failing checks of the node, until it is ready or stops, or ctx is done. It never gives up:
// a node that restarts without a quorum must keep running, because its peers need its vote when they return.
func (n *Node) logUntilReady(ctx context.Context) {
	for {
		attempt, cancel := context.WithTimeout(ctx, notReadyLogInterval)
		err := n.Readiness.WaitReady(attempt)
		timedOut := attempt.Err() != nil && ctx.Err() == nil
		cancel()
		if err == nil || !timedOut {
			return
		}
		// n.logger would suppress the repetitions.
		n.unfilteredLogger.Info("waiting for the node to become ready", "reason", err)
	}
}

// endRun stops the node, and returns an error only if the node has failed. A handover that was cut short is not
// a failure of the program, because the other nodes take over regardless.
func (n *Node) endRun() error {
	ctx, cancel := context.WithTimeout(context.Background(), n.config.ShutdownTimeout)
	defer cancel()
	if err := n.Shutdown(ctx); errors.Is(err, ErrShutdownIncomplete) {
		// The node has closed n.logger by now.
		n.unfilteredLogger.Warn("the shutdown was not graceful", "error", err)
	}
	// After the deadline, the node still has to close its ports and files. Stop waits for that.
	if err := n.Stop(); !errors.Is(err, ErrShutdownIncomplete) {
		return err
	}
	return nil
}
