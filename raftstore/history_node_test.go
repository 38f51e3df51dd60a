package raftstore

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/skshohagmiah/clusterkit/internal/testutil/simnet"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/raftstore/election"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	"github.com/skshohagmiah/clusterkit/raftstore/internal/disk"
	"github.com/skshohagmiah/clusterkit/raftstore/lease"
)

// machine is a node of a history. It keeps its DataDir while its processes come and go.
type machine struct {
	name, uuid, dir string
	ip              string                  // on the network of the leases
	raftAddr        atomic.Pointer[string]  // on the relay; it can change while the machine is down
	running         atomic.Pointer[process] // nil while the machine is down
}

// process is one run of a machine. It has the real Store, leases and elector, and a planner that only fails over.
type process struct {
	*machine
	history *history
	record  topology.Node
	id      *Identity
	disk    *fragileDisk
	store   *Store
	leases  *lease.Leases
	changed wakeup.Set

	ctx   context.Context
	tasks sync.WaitGroup
	ended chan struct{} // closed when the process has released its DataDir
}

var errCrashed = errors.New("the process has crashed")

// start runs a new process on a machine that is down.
func (h *history) start(m *machine) {
	id, err := beginRun(m.dir, m.name)
	if err != nil {
		h.t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(h.ctx)
	p := &process{machine: m, history: h, id: id, ctx: ctx, ended: make(chan struct{})}
	p.record = topology.Node{
		ID: m.name, UUID: m.uuid, Incarnation: id.Incarnation(), RaftAddr: m.ip + ":9001", Weight: 1,
	}
	tune := h.tune
	tune.wrap = func(inner disk.Backend) disk.Backend {
		p.disk = &fragileDisk{Backend: inner, ctx: ctx, crash: cancel, latency: h.diskLatency}
		return p.disk
	}
	addr := *m.raftAddr.Load()
	p.store, err = Open(Config{
		Identity: id, Streams: h.relay.listen(m.uuid, addr), Address: addr, Logger: h.logger(m), tune: tune,
		Resolve: func(uuid string) (string, bool) { return *h.machineOf(uuid).raftAddr.Load(), true },
		LeaderSilent: func(term uint64) bool {
			return m.running.Load() == p && p.leases.LeaderSilent(term)
		},
		OnApply: func(before, after *topology.Topology) { h.checks.checkTopology(m.name, before, after) },
	})
	if err != nil {
		cancel()
		h.t.Fatalf("%s does not start: %v", m.name, errors.Join(err, id.Close()))
	}
	h.checks.checkStoredVote(p)
	p.openLeases()
	m.running.Store(p)
	h.lastProcess[m] = p
	p.tasks.Go(func() { _ = p.store.Run(ctx) }) // awaitCrash checks the error.
	p.tasks.Go(func() { _ = p.leases.Run(ctx) })
	p.tasks.Go(p.watchStore)
	p.tasks.Go(p.elect)
	p.tasks.Go(p.plan)
	go p.awaitCrash()
}

// awaitCrash ends the process like a power failure, so its deferred writes are lost.
func (p *process) awaitCrash() {
	defer close(p.ended)
	<-p.ctx.Done()
	h := p.history
	p.running.Store(nil)
	h.note("%s is down", p.name)
	p.store.health.Fail(errCrashed)
	if err := p.store.Err(); !errors.Is(err, errCrashed) {
		h.t.Errorf("%s has failed by itself: %v", p.name, err)
	}
	h.leaseNet.Host(p.ip).Crash()
	err := p.store.Close()
	p.tasks.Wait()
	if err := errors.Join(err, p.id.Close()); err != nil {
		h.t.Errorf("close %s: %v", p.name, err)
	}
}

// watchStore passes on the Store's signal, and checks what has changed.
func (p *process) watchStore() {
	changed, unsubscribe := p.store.Subscribe()
	defer unsubscribe()
	for checked := uint64(0); wakeup.Wait(p.ctx, changed); {
		p.changed.Wake()
		p.history.checks.checkLeases(p.history.processes())
		checked = p.history.checks.checkLog(p, checked)
	}
}

// elect runs the early elections, like package leadership. It learns of each crash immediately.
func (p *process) elect() {
	elector, started := election.Elector{Self: p.uuid}, time.Now()
	for wakeup.Sleep(p.ctx, 50*time.Millisecond) {
		term := p.store.Term()
		leader, _ := p.store.Leader()
		o := election.Observation{
			Now: time.Since(started), Leader: leader, LeaderSilent: p.leases.LeaderSilent(term),
			Voters: p.store.Voters(),
		}
		for _, m := range p.history.machines {
			member := topology.Member{UUID: m.uuid, State: topology.MemberAlive}
			if m.running.Load() == nil {
				member.State, member.Evidence = topology.MemberDead, topology.EvidenceCrash
			}
			o.Members = append(o.Members, member)
		}
		ctx, cancel := context.WithTimeout(p.ctx, time.Second)
		switch action, _ := elector.Next(o); action { // A failed attempt is repeated.
		case election.Campaign:
			_, _ = p.store.CampaignInTerm(ctx, term)
		case election.PreVote:
			_, _ = p.store.PreVote(ctx)
		}
		cancel()
	}
}

// plan lets a leader fail over the nodes whose lease has ended, register those that return, and complete their copies.
func (p *process) plan() {
	for wakeup.Sleep(p.ctx, 100*time.Millisecond) {
		if !p.store.IsLeader() {
			continue
		}
		t := p.store.Topology()
		var commands []fsm.Command
		for _, n := range t.ActiveNodes() {
			if p.leases.StateOf(n).Expired {
				commands = append(commands,
					fsm.FailNode{Node: n.ID, UUID: n.UUID, Incarnation: n.Incarnation, Reason: topology.DownSilence})
			}
		}
		for _, other := range p.history.processes() {
			if other.registrationIn(t) == 0 && !p.history.isIsolated(other.machine) {
				commands = append(commands, fsm.RegisterNode{Node: other.record})
			}
		}
		if commands = append(commands, completedCopies(t)...); len(commands) > 0 {
			_, _ = p.store.Commit(p.ctx, fsm.Entry{Commands: commands}) // The next round plans again.
		}
	}
}

// completedCopies returns an acknowledgement for each replica that is copying.
func completedCopies(t *topology.Topology) (acks []fsm.Command) {
	for _, partition := range t.Partitions {
		for _, r := range partition.Replicas {
			n := t.Node(r.Node)
			if r.State == topology.ReplicaLearner && n.State == topology.NodeActive && partition.Primary != "" {
				acks = append(acks, fsm.Ack{
					Partition: partition.Index, Node: n.ID, Incarnation: n.Incarnation, Session: r.Session,
					Step: fsm.AckCopied,
				})
			}
		}
	}
	return acks
}

// write commits a value that no other entry has, and returns the entry's index.
func (p *process) write(ctx context.Context) (uint64, error) {
	value := strconv.AppendUint(nil, p.history.writes.Add(1), 10)
	result, err := p.store.Commit(ctx, fsm.Entry{Commands: []fsm.Command{fsm.PutData{Key: "key", Value: value}}})
	return result.Index, err
}

// registrationIn returns the index at which this process became active in t, or 0.
func (p *process) registrationIn(t *topology.Topology) uint64 {
	n := t.Node(p.name)
	if n == nil || n.State != topology.NodeActive || n.Incarnation != p.record.Incarnation {
		return 0
	}
	return n.StateIndex
}

func (p *process) openLeases() {
	host := p.history.leaseNet.Host(p.ip)
	listener, err := host.Listen(p.record.RaftAddr)
	if err != nil {
		p.history.t.Fatal(err)
	}
	wake, _ := p.changed.Subscribe()
	env := leaseEnvironment{Listener: listener, host: host, process: p}
	p.leases = lease.New(lease.Config{
		Self: p.record.Process(), Streams: env, Topology: env, Clock: env, Observer: env, Consensus: p.store,
		AuthorizePeer: func(net.Conn, ...string) error { return nil }, CanServe: p.store.Healthy,
		Wake: wake, OnLeaderSilent: func() {}, Logger: slog.New(slog.DiscardHandler),
		Changed: func() { p.history.checks.checkLeases(p.history.processes()) },
	})
}

// leaseEnvironment is the Streams, Topology, Clock and Observer of a process's leases.
type leaseEnvironment struct {
	net.Listener
	host    *simnet.Host
	process *process
}

func (e leaseEnvironment) Dial(ctx context.Context, addr string) (net.Conn, error) {
	return e.host.DialContext(ctx, addr)
}

func (e leaseEnvironment) Nodes() []lease.Node { return lease.ActiveNodes(e.process.store.Topology()) }
func (e leaseEnvironment) Now() time.Duration  { return time.Since(e.process.history.began) }

func (e leaseEnvironment) Registration() uint64 {
	return e.process.registrationIn(e.process.store.Topology())
}

func (leaseEnvironment) PingReceived(string)             {}
func (leaseEnvironment) PingsStopped()                   {}
func (leaseEnvironment) Elected()                        {}
func (leaseEnvironment) LeaseRequested(string)           {}
func (leaseEnvironment) LeaseEnded(string)               {}
func (leaseEnvironment) LeaseReleased()                  {}
func (leaseEnvironment) LeaseRenewed(_, _ time.Duration) {}

// fragileDisk is a disk.Backend that takes time for each write, and can crash its process before any of them.
type fragileDisk struct {
	disk.Backend
	ctx     context.Context // canceled by the crash
	crash   func()
	latency func() time.Duration

	fatalWrite atomic.Int64 // If positive, it counts down to the write that the crash prevents.
	stall      atomic.Int64 // the additional duration of the next write
}

func (d *fragileDisk) beforeWrite() error {
	if d.fatalWrite.Add(-1) == 0 {
		d.crash()
	}
	wakeup.Sleep(d.ctx, d.latency()+time.Duration(d.stall.Swap(0)))
	if d.ctx.Err() != nil {
		return errCrashed
	}
	return nil
}

func (d *fragileDisk) StoreLogs(logs []*raft.Log) error {
	if err := d.beforeWrite(); err != nil {
		return err
	}
	return d.Backend.StoreLogs(logs)
}

func (d *fragileDisk) DeleteRange(first, last uint64) error {
	if err := d.beforeWrite(); err != nil {
		return err
	}
	return d.Backend.DeleteRange(first, last)
}

func (d *fragileDisk) Set(key, value []byte) error {
	if err := d.beforeWrite(); err != nil {
		return err
	}
	return d.Backend.Set(key, value)
}
