package node

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit/hooks"
	ckhttp "github.com/skshohagmiah/clusterkit/http"
	"github.com/skshohagmiah/clusterkit/internal/certs"
	"github.com/skshohagmiah/clusterkit/internal/config"
	"github.com/skshohagmiah/clusterkit/internal/dial"
	"github.com/skshohagmiah/clusterkit/internal/history"
	"github.com/skshohagmiah/clusterkit/internal/inflight"
	"github.com/skshohagmiah/clusterkit/internal/local"
	"github.com/skshohagmiah/clusterkit/internal/streams"
	"github.com/skshohagmiah/clusterkit/internal/wakeup"
	"github.com/skshohagmiah/clusterkit/raftstore"
	"github.com/skshohagmiah/clusterkit/topology"
)

// startWait is how long Start waits for the node to be a member. A node that
// cannot reach its cluster goes on trying after Start has returned.
const startWait = 5 * time.Second

// base is what a node has before it knows its cluster. The member that it becomes
// shares it.
type base struct {
	config   *config.Config
	httpAddr string // where others reach the HTTP API, once it is open
	logger   *slog.Logger
	logGate  *gate // of logger
	network  config.Network
	names    *dial.Names

	view      atomic.Pointer[view]
	published wakeup.Set // woken after view, and when the lease begins or ends
	history   history.History
	writes    inflight.Writes // of this node as owner
	hooks     *hooks.Dispatcher
	position  atomic.Pointer[func(partition int) (epoch, sequence uint64)] // of OnPosition; nil: nobody tells
	splitter  splitter

	// Start opens these. Requests may come before, by a Handler that the application has mounted.
	identity *raftstore.Identity         // under Node.mu until then
	certs    atomic.Pointer[certs.Store] // stays nil without TLS
	door     atomic.Pointer[local.Door]  // of DataDir
	begun    []string                    // the stores that DataDir has

	ctx    context.Context // ends with Stop, or when the node fails
	cancel context.CancelCauseFunc
}

// Node is one process in one cluster. New makes it, Start joins it to its cluster, Stop
// ends it. Its methods may be called concurrently, from hooks as well; what they promise
// package clusterkit says, which has them under the same names.
type Node struct {
	base
	handler   *ckhttp.Handler
	member    atomic.Pointer[member] // nil until the node knows its cluster
	lifecycle *hooks.Lifecycle
	streams   streams.Switch
	clients   streams.Switch // of programs outside the cluster
	reach     reach

	mu      sync.Mutex
	started bool
	stopped bool
	stores  []store

	stranded  atomic.Bool            // see watchStranded
	joinError atomic.Pointer[string] // why the cluster was not found when the node looked last
	settled   atomic.Bool            // see unsettled

	tasks sync.WaitGroup
	done  chan struct{} // closed when every task has ended
}

// New returns a node that has not started. It touches neither network nor disk.
func New(c *config.Config) *Node {
	n := &Node{done: make(chan struct{})}
	n.config, n.httpAddr = c, c.HTTPAddr
	n.logger, n.logGate = newClosable(c.Logger)
	n.names = dial.New(dial.Machine)
	if n.network = c.Network; n.network == nil {
		n.network = machine{names: n.names}
	}
	n.ctx, n.cancel = context.WithCancelCause(context.Background())
	n.hooks = hooks.New(hooks.Config{NodeID: c.NodeID, Source: n, Logger: n.logger})
	n.handler = ckhttp.New(ckhttp.Config{
		Node: public{n}, Access: n.access(), Names: c.Names(), Profiles: c.Profiling,
		Insecure: c.Unprotected() != nil, Logger: n.logger, Started: time.Now(),
	})
	n.lifecycle = hooks.NewLifecycle(n, n.logger)
	return n
}

// Start opens the node's addresses and lets it enter its cluster.
func (n *Node) Start() error {
	n.mu.Lock()
	switch {
	case n.stopped:
		n.mu.Unlock()
		return ErrStopped
	case n.started:
		n.mu.Unlock()
		return ErrStarted
	}
	n.started = true
	n.mu.Unlock()
	n.tasks.Add(1) // so that no task is added to a group that is waited for
	go n.awaitEnd()
	err := n.start()
	if err != nil {
		n.end(err)
	}
	n.tasks.Done()
	if err != nil {
		<-n.done
	}
	return err
}

// awaitEnd closes done when the node was told to end and everything has ended.
func (n *Node) awaitEnd() {
	<-n.ctx.Done()
	n.tasks.Wait()
	if n.identity != nil {
		if err := n.identity.Close(); err != nil {
			n.logger.Warn("cannot release DataDir", "error", err)
		}
	}
	n.names.Close()
	n.logGate.close()
	close(n.done)
}

func (n *Node) start() error {
	n.warnInsecure()
	if err := n.openCerts(); err != nil {
		return err
	}
	id, err := raftstore.LoadIdentity(n.config.DataDir, n.config.NodeID)
	if err != nil {
		return fmt.Errorf("clusterkit: %w", err)
	}
	if why := id.Left(); why != "" {
		return errors.Join(fmt.Errorf("%w, and stays out: %s", ErrLeft, why), id.Close())
	}
	n.mu.Lock()
	n.identity = id
	n.mu.Unlock()
	door, err := local.Open(n.config.DataDir)
	if err != nil {
		return fmt.Errorf("clusterkit: the token for operators: %w", err)
	}
	n.door.Store(door)
	if err := n.openStores(); err != nil {
		return err
	}
	if store := n.certs.Load(); store != nil {
		n.task("certificates", store.Run)
	}
	if err := n.serveHTTP(); err != nil {
		return err
	}
	if len(n.config.Founders) > 0 {
		n.task("stranded", n.watchStranded)
	}
	target, err := n.enter(n.ctx)
	switch {
	case errors.Is(err, ErrRefused) || errors.Is(err, errNoSeeds):
		return err
	case err != nil:
		n.joinFailed(err)
		n.task("enter", n.keepEntering)
	default:
		if err := n.launch(target); err != nil {
			return err
		}
	}
	return n.awaitMembership()
}

// keepEntering tries for ever to find the cluster, with backoff and jitter. It never
// founds one of its own.
func (n *Node) keepEntering(ctx context.Context) error {
	for failures := 1; backOff(ctx, failures); failures++ {
		target, err := n.enter(ctx)
		switch {
		case err == nil:
			return n.launch(target)
		case errors.Is(err, ErrRefused) || errors.Is(err, errNoSeeds):
			return err
		}
		n.joinFailed(err)
	}
	return nil
}

// joinFailed takes note of why the cluster was not found: for Ready, and for the log.
func (n *Node) joinFailed(err error) {
	if n.ctx.Err() != nil {
		return // it was stopped
	}
	why := err.Error()
	n.joinError.Store(&why)
	n.logger.Warn("cannot enter the cluster yet, and will go on trying", "error", err)
}

// awaitMembership waits until the node is registered and leased, but not long: a cluster
// that cannot be reached must not keep a service from starting.
func (n *Node) awaitMembership() error {
	ctx, cancel := context.WithTimeout(n.ctx, startWait)
	defer cancel()
	err := n.until(ctx, func() (bool, error) {
		m, t := n.member.Load(), n.Topology()
		return m != nil && m.registered(t) && placed(t) && n.view.Load().leased(), nil
	})
	if err == nil {
		return nil
	}
	if n.ctx.Err() == nil {
		n.logger.Warn("not a member yet: the node goes on trying", "waited", startWait.String())
		return nil
	}
	err = context.Cause(n.ctx)
	if m := n.member.Load(); errors.Is(err, ErrStopped) && m != nil && m.entered(n.Topology()) {
		return nil // a hook has stopped the node already: it was called since the node was a member
	}
	return err
}

// placed reports whether every partition has had a primary: in a cluster that
// was just founded that takes one commit more.
func placed(t *topology.Topology) bool {
	return t.Founded() && !slices.ContainsFunc(t.Partitions, func(p *topology.Partition) bool { return p.Epoch == 0 })
}

// serveHTTP opens HTTPAddr and serves the API.
func (n *Node) serveHTTP() error {
	addr := n.httpAddr
	opened := addr
	l, err := n.network.Listen(addr)
	switch {
	case err == nil:
		opened = l.Addr().String()
	case !mayAppear(addr, err):
		return fmt.Errorf("clusterkit: listen on HTTPAddr %s: %w (is another process using it? choose another "+
			"HTTPAddr)", addr, err)
	default:
		n.logger.Warn("HTTPAddr does not resolve to an address of this machine yet, retrying",
			"http_addr", addr, "error", err)
	}
	n.warnOfAccess()
	n.httpAddr = n.advertisedHTTP(opened)
	server := ckhttp.NewServer(served{n.handler}, n.logger)
	inner := server.ConnContext
	server.ConnContext = func(ctx context.Context, conn net.Conn) context.Context {
		return certs.Context(inner(ctx, conn), conn)
	}
	n.task("http", func(ctx context.Context) error {
		for failures := 1; l == nil; failures++ {
			if !backOff(ctx, failures) {
				return nil
			}
			if l, err = n.network.Listen(addr); err != nil && !mayAppear(addr, err) {
				return fmt.Errorf("clusterkit: listen on HTTPAddr %s: %w", addr, err)
			}
		}
		defer n.clients.Close()
		stop := context.AfterFunc(ctx, func() { _ = server.Close() })
		defer stop()
		defer func() { _ = server.Close() }() // what is open still, when the listener failed
		listener := n.secureHTTP(n.door.Load().Listener(ckhttp.Listener(l, n.logger)))
		if err := server.Serve(listener); !errors.Is(err, http.ErrServerClosed) {
			return fmt.Errorf("clusterkit: serve HTTPAddr %s: %w", n.httpAddr, err)
		}
		return nil
	})
	return nil
}

// advertisedHTTP returns the address under which others reach the HTTP API:
// the host that was given, or that of the cluster port when HTTPAddr names
// none, and the port that was opened.
func (n *Node) advertisedHTTP(opened string) string {
	host, _, _ := net.SplitHostPort(n.httpAddr) // validated
	if ip := net.ParseIP(host); host == "" || ip != nil && ip.IsUnspecified() {
		host, _, _ = net.SplitHostPort(n.config.RaftAddr)
	}
	_, port, _ := net.SplitHostPort(opened)
	return net.JoinHostPort(host, port)
}

// task runs f, which must return soon after its context ends and leave
// nothing behind. An error ends the node.
func (n *Node) task(name string, f func(context.Context) error) {
	n.tasks.Go(func() {
		if err := f(n.ctx); err != nil && n.ctx.Err() == nil {
			if errors.Is(err, ErrLeft) {
				n.logger.Info("the node has left its cluster, as it was told to")
			} else {
				n.logger.Error("fatal error, the node shuts down", "task", name, "error", err)
			}
			n.end(err)
		}
	})
}

// end ends the node. Its lease goes first: when the cluster port closes the
// others take this process for dead, and others for primaries, while it may
// still answer its application.
func (n *Node) end(cause error) {
	if m := n.member.Load(); m != nil {
		m.leases.Release()
	}
	n.cancel(cause)
}

// Done is closed when the node has ended.
func (n *Node) Done() <-chan struct{} { return n.done }

// Err returns why the node ended by itself, ErrLeft when it has left its
// cluster; nil while it runs and after Stop.
func (n *Node) Err() error {
	if err := context.Cause(n.ctx); n.ctx.Err() != nil && !errors.Is(err, ErrStopped) {
		return err
	}
	return nil
}
