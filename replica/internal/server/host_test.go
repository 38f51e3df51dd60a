package server

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/attach"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/internal/testutil/simnet"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/replication"
	"github.com/skshohagmiah/clusterkit/replica/internal/storage"
	"github.com/skshohagmiah/clusterkit/replica/internal/tablestate"
)

// The ID of a fake host is its IP address.
const nodeA, nodeB = "10.0.0.1", "10.0.0.2"

var protocolPorts = map[string]string{replicationProtocol: ":1", snapshotProtocol: ":2"}

// fixture replaces the control plane by one topology with one partition, which the test changes through commands.
type fixture struct {
	t        *testing.T
	dir      string
	network  *simnet.Network
	topology atomic.Pointer[topology.Topology]
	changed  wakeup.Set
	mu       sync.Mutex // serializes commands
	starts   uint64
}

// runFixture runs a test in virtual time.
func runFixture(t *testing.T, test func(*testing.T, *fixture)) {
	dir := t.TempDir()
	bubble.Test(t, func(t *testing.T) {
		f := &fixture{t: t, dir: dir, network: simnet.New(1)}
		f.topology.Store(&topology.Topology{})
		f.commit(fsm.Bootstrap{ClusterID: "test", Hash: "xxhash64", Config: topology.Config{
			ClusterName: "test", PartitionCount: 1, ReplicationFactor: 2,
		}})
		test(t, f)
	})
}

func (f *fixture) apply(command fsm.Command) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	current := f.topology.Load()
	next, outcomes := fsm.Apply(current, current.Version+1, fsm.Entry{Commands: []fsm.Command{command}})
	f.topology.Store(next)
	f.changed.Wake()
	return fsm.Result{Outcomes: outcomes}.Err()
}

func (f *fixture) commit(command fsm.Command) {
	f.t.Helper()
	if err := f.apply(command); err != nil {
		f.t.Fatalf("%+v: %v", command, err)
	}
}

func (f *fixture) partition() *topology.Partition { return f.topology.Load().Partitions[0] }

// becomes reports whether a condition holds within five seconds.
func becomes(condition func() bool) bool {
	deadline := time.Now().Add(5 * time.Second)
	for !condition() && time.Now().Before(deadline) {
		time.Sleep(time.Millisecond)
	}
	return condition()
}

// fakeHost is one process with a Server. A call of a method that the server should not need panics.
type fakeHost struct {
	attach.Host
	*fixture
	id          string
	incarnation uint64
	sockets     *simnet.Host
	leaseLost   atomic.Bool
	logFails    atomic.Bool
	server      *Server
	// onLeaseCheck, if set, runs in IsPrimary.
	onLeaseCheck atomic.Pointer[func()]
	// stop ends Run, and returns its error.
	stop func() error
}

func (f *fixture) open(id string) (h *fakeHost, err error) {
	f.starts++
	h = &fakeHost{fixture: f, id: id, incarnation: f.starts, sockets: f.network.Host(id)}
	h.server, err = Open(Config{
		Host:          h,
		Options:       attach.TablesConfig{DataDir: filepath.Join(f.dir, id), Logger: slog.New(slog.DiscardHandler)},
		Storage:       storage.Config{CacheBytes: 1 << 20, MemoryBytes: 16 << 20, ReserveBytes: -1},
		LogBytes:      32 << 20,
		RetainBytes:   1 << 20,
		SlowThreshold: time.Minute,
		OnNotice:      func(replication.Notice) {},
		SparseLog:     true,
		WrapLog:       func(log Log) Log { return faultyLog{log, &h.logFails} },
	})
	return h, err
}

// start opens, runs and registers a process.
func (f *fixture) start(id string) *fakeHost {
	f.t.Helper()
	h, err := f.open(id)
	if err != nil {
		f.t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(f.t.Context())
	result := make(chan error)
	go func() { result <- h.server.Run(ctx) }()
	h.stop = sync.OnceValue(func() error {
		cancel()
		return <-result
	})
	f.t.Cleanup(func() { _ = h.stop() })
	f.commit(fsm.RegisterNode{Node: topology.Node{
		ID: id, UUID: id, Incarnation: h.incarnation, HasTables: true,
	}})
	return h
}

// fail stops processes, and marks them as down together.
func (f *fixture) fail(hosts ...*fakeHost) {
	f.t.Helper()
	var command fsm.FailNodes
	for _, h := range hosts {
		if err := h.stop(); err != nil {
			f.t.Fatal(err)
		}
		command.Nodes = append(command.Nodes, fsm.FailNode{Node: h.id, UUID: h.id, Incarnation: h.incarnation})
	}
	f.commit(command)
}

func (h *fakeHost) ID() string                   { return h.id }
func (h *fakeHost) Incarnation() uint64          { return h.incarnation }
func (h *fakeHost) Topology() *topology.Topology { return h.topology.Load() }

func (h *fakeHost) IsPrimary(p *topology.Partition) bool {
	if hook := h.onLeaseCheck.Load(); hook != nil {
		(*hook)()
	}
	return p.Serving() == h.id && !h.leaseLost.Load()
}

func (h *fakeHost) WaitVersion(ctx context.Context, version uint64) error {
	changed, unsubscribe := h.changed.Subscribe()
	defer unsubscribe()
	for h.Topology().Version < version {
		if !wakeup.Wait(ctx, changed) {
			return ctx.Err()
		}
	}
	return nil
}

// ReportDamage implements attach.Host.
func (h *fakeHost) ReportDamage(_ context.Context, damaged, _ map[int]bool) error {
	return h.apply(fsm.ReportDamage{Node: h.ID(), Incarnation: h.Incarnation(), Damaged: damaged})
}

func (h *fakeHost) DialStream(ctx context.Context, node, name string) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	return h.sockets.DialContext(ctx, node+protocolPorts[name])
}

func (h *fakeHost) ListenStream(name string) (net.Listener, error) {
	listener, err := h.sockets.Listen(h.id + protocolPorts[name])
	return streamListener{listener}, err
}

type streamListener struct{ net.Listener }

func (l streamListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	return stream{conn}, err
}

type stream struct{ net.Conn }

func (s stream) NodeID() string {
	host, _, _ := net.SplitHostPort(s.RemoteAddr().String())
	return host
}

var errDisk = errors.New("the disk has failed")

type faultyLog struct {
	Log
	fails *atomic.Bool
}

func (l faultyLog) Append(batch []byte) error {
	if l.fails.Load() {
		return errDisk
	}
	return l.Log.Append(batch)
}

type completion chan struct{}

func (c completion) Complete() { close(c) }

// submit starts a request. The result waits for its response.
func (h *fakeHost) submit(request protocol.Request) func() protocol.Response {
	request.PartitionCount = 1
	request.TopologyVersion = max(request.TopologyVersion, h.Topology().Version)
	done := make(completion)
	op := &tablestate.Operation{Request: request, Timeout: time.Minute, Context: done}
	h.server.Submit(op)
	return func() protocol.Response {
		<-done
		return op.Response
	}
}

func (h *fakeHost) call(request protocol.Request) protocol.Response { return h.submit(request)() }

var testKey = protocol.Key{Table: "table", Name: "key"}

func getRequest() protocol.Request {
	return protocol.Request{Op: protocol.OpGet, Keys: []protocol.Key{testKey}}
}

func (f *fixture) setRequest(value string) protocol.Request {
	call := protocol.Call{Epoch: f.partition().Epoch}
	copy(call.ID[:], value)
	return protocol.Request{Op: protocol.OpWrite, Write: protocol.Write{
		Calls: []protocol.Call{call}, Mutations: []protocol.Mutation{{Key: testKey, Value: []byte(value)}},
	}}
}

// Operate implements attach.Host.
func (h *fakeHost) Operate(_ context.Context, commands ...fsm.Command) error {
	for _, command := range commands {
		if _, evicts := command.(fsm.MarkLagging); evicts {
			return topology.ErrUnavailable // Writes stay in flight while the network is cut.
		}
		if err := h.apply(command); err != nil {
			return err
		}
	}
	return nil
}
