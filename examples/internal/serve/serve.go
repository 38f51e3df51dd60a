// Package serve runs a ClusterKit node and an application's HTTP server as one process.
// It uses only the public API, so you can copy it into your own program.
package serve

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"os"
	"os/signal"
	"sync"
	"syscall"
	"time"

	"github.com/skshohagmiah/clusterkit"
)

const (
	// readHeaderTimeout limits how long a client may take to send its request headers.
	readHeaderTimeout = 5 * time.Second
	// defaultShutdownTimeout fits into the 30 s that Kubernetes allows by default.
	defaultShutdownTimeout = 25 * time.Second
	// cancelTimeout is how long canceled requests have to respond before their connections close.
	cancelTimeout = time.Second
	// progressInterval is how often WaitReady logs the failing readiness checks.
	progressInterval = 10 * time.Second
)

// errShutdown is the cause of the requests that a shutdown cancels. Without a cause, a route would assume that the
// client has left, and would not tell it that its response is incomplete.
var errShutdown = errors.New("the server is shutting down")

// Config describes the application's HTTP server.
type Config struct {
	// Addr is the host:port to listen on.
	Addr string
	// Handler serves the requests. Cross-origin browser requests that could change state
	// are rejected before they reach it.
	Handler http.Handler
	// ShutdownTimeout limits a graceful shutdown. The requests in flight may use three quarters of it,
	// and the node gets the rest to hand over its partitions. The default is 25 s.
	ShutdownTimeout time.Duration
}

// Run starts the HTTP server and ck, and serves until the process receives SIGINT or
// SIGTERM, or the node stops. It then drains the server and stops the node. A second
// signal terminates the process immediately.
//
// Run returns nil after a signal, even if the node was not ready yet, and after the node
// has left its cluster. Otherwise it returns the error of the server or the node.
// Declare tables and register hooks before calling Run.
func Run(ck *clusterkit.ClusterKit, config Config) error {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	context.AfterFunc(ctx, stop) // restore the default action for a second signal

	listener, err := net.Listen("tcp", config.Addr)
	if err != nil {
		return fmt.Errorf("%w; choose another address", err)
	}
	return run(ctx, ck, listener, config)
}

// run serves on listener until ctx is done, the server fails, or the node stops.
func run(ctx context.Context, ck *clusterkit.ClusterKit, listener net.Listener, config Config) error {
	logger := slog.With("addr", listener.Addr().String())
	requestCtx, cancelRequests := context.WithCancelCause(context.WithoutCancel(ctx))
	defer cancelRequests(errShutdown)
	server := &http.Server{
		Handler:           http.NewCrossOriginProtection().Handler(config.Handler),
		ReadHeaderTimeout: readHeaderTimeout,
		BaseContext:       func(net.Listener) context.Context { return requestCtx },
	}
	CloseUnusedOnShutdown(server)

	// The server does not wait for readiness. A node without a quorum should respond
	// with 503 instead of refusing connections.
	var tasks sync.WaitGroup
	exited := make(chan error, 2)
	tasks.Go(func() { exited <- server.Serve(listener) })
	tasks.Go(func() { exited <- runNode(ctx, ck, logger) })
	logger.Info("listening")

	var runErr error
	select {
	case <-ctx.Done():
	case runErr = <-exited:
	}

	timeout := cmp.Or(config.ShutdownTimeout, defaultShutdownTimeout)
	deadline := time.Now().Add(timeout)
	logger.Info("shutting down", "timeout", timeout)
	drain(server, timeout*3/4, cancelRequests) // requests in flight still need the node
	stopErr := shutDownBy(ck, deadline)
	if err := cmp.Or(runErr, stopErr); err != nil {
		return err
	}
	tasks.Wait()
	logger.Info("shutdown complete")
	return nil
}

// Shutdown stops ck gracefully and waits until it has stopped. It returns an error only if the node has
// failed. A handover that was cut short is logged, because the other nodes take over regardless.
func Shutdown(ck *clusterkit.ClusterKit) error {
	return shutDownBy(ck, time.Now().Add(defaultShutdownTimeout))
}

func shutDownBy(ck *clusterkit.ClusterKit, deadline time.Time) error {
	ctx, cancel := context.WithDeadline(context.Background(), deadline)
	defer cancel()
	if err := ck.Shutdown(ctx); errors.Is(err, clusterkit.ErrShutdownIncomplete) {
		slog.Warn("the shutdown was not graceful", "error", err)
	}
	// After the deadline, the node still has to close its ports and files. Stop waits for that.
	if err := ck.Stop(); !errors.Is(err, clusterkit.ErrShutdownIncomplete) {
		return err
	}
	return nil
}

// runNode starts ck and blocks until it stops. It returns the error of Start;
// Stop reports any later failure.
func runNode(ctx context.Context, ck *clusterkit.ClusterKit, logger *slog.Logger) error {
	if err := ck.Start(); err != nil {
		return err
	}
	if err := WaitReady(ctx, ck, logger); err == nil {
		logger.Info("ready for requests")
	}
	<-ck.Done()
	return nil
}

// WaitReady calls ck.WaitReady and logs the failing checks every ten seconds. It has no
// timeout of its own: a node that restarts without a quorum must keep running, because
// its peers need its vote when they return.
func WaitReady(ctx context.Context, ck *clusterkit.ClusterKit, logger *slog.Logger) error {
	for {
		attempt, cancel := context.WithTimeout(ctx, progressInterval)
		err := ck.WaitReady(attempt)
		cancel()
		timedOut := errors.Is(err, context.DeadlineExceeded) && ck.Err() == nil
		if !timedOut || ctx.Err() != nil {
			return err
		}
		logger.Info("waiting for the node to become ready", "reason", err)
	}
}

// drain closes the listener and waits for the requests in flight. After timeout it
// cancels those that remain, such as requests that wait for a lock.
func drain(server *http.Server, timeout time.Duration, cancelRequests context.CancelCauseFunc) {
	timer := time.AfterFunc(timeout, func() { cancelRequests(errShutdown) })
	defer timer.Stop()
	ctx, cancel := context.WithTimeout(context.Background(), timeout+cancelTimeout)
	defer cancel()
	if err := server.Shutdown(ctx); err != nil {
		slog.Warn("closing connections that are still active", "error", err)
		_ = server.Close() // Shutdown has already closed the listener
	}
}
