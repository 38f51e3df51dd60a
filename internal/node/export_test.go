package node

import (
	"context"

	"github.com/skshohagmiah/clusterkit/gossip"
	"github.com/skshohagmiah/clusterkit/internal/config"
	"github.com/skshohagmiah/clusterkit/internal/node/join"
	"github.com/skshohagmiah/clusterkit/internal/node/listen"
	"github.com/skshohagmiah/clusterkit/internal/status/lifecycle"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/transport/peer"
	"github.com/skshohagmiah/clusterkit/raftstore"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	"github.com/skshohagmiah/clusterkit/raftstore/leadership"
	"github.com/skshohagmiah/clusterkit/raftstore/lease"
)

// Package clustertest imports this package, so the tests that use it are in package node_test. This file gives them
// the private state that they need.

const (
	StartTimeout = startTimeout
	WarmUpDelay  = leadership.WarmUpDelay
	WaitTimeout  = waitTimeout
)

var (
	DescribeFailures   = lifecycle.DescribeFailures
	PendingReplicaWork = lifecycle.PendingReplicaWork

	CreateOnLoopback        = create
	StartOnLoopback         = start
	WithTopology            = nodeWithTopology
	Healthy                 = healthy
	AwaitTopology           = awaitTopology
	AwaitCondition          = awaitCondition
	WantIncompatibleVersion = wantIncompatibleVersion
)

func (n *Node) Options() config.Options  { return n.config.Options }
func (n *Node) HTTPAddr() string         { return n.httpAddr }
func (n *Node) Ports() *listen.Ports     { return n.ports }
func (n *Node) IsLeader() bool           { return n.member.Load().store.IsLeader() }
func (n *Node) Record() topology.Node    { return n.member.Load().record }
func (n *Node) Store() *raftstore.Store  { return n.member.Load().store }
func (n *Node) Gossip() *gossip.Gossip   { return n.member.Load().gossip }
func (n *Node) PeerClient() *peer.Client { return n.member.Load().client }
func (n *Node) PeerPort() *peer.Port     { return n.member.Load().port }
func (n *Node) Leases() *lease.Leases    { return n.member.Load().leases }

func (n *Node) Propose(ctx context.Context, cmd fsm.Command) (fsm.Result, error) {
	return n.member.Load().proposer.Propose(ctx, cmd)
}

// Register makes one attempt to register the node.
func (n *Node) Register(ctx context.Context) error {
	r := join.Registration{Maintainer: n.member.Load().maintainer}
	return r.Submit(ctx)
}

// FailTask starts a task that fails, and returns as soon as the node has canceled the other tasks.
func (n *Node) FailTask(err error) {
	n.startTask("test", func(context.Context) error { return err })
	<-n.ctx.Done()
}

// BeforeHooksStop makes Stop call f just before it cancels the hooks.
func (n *Node) BeforeHooksStop(f func()) {
	m := n.member.Load()
	cancelHooks := m.cancelHooks
	m.cancelHooks = func() {
		f()
		cancelHooks()
	}
}

// OnOpenStores registers a store that only calls open.
func (n *Node) OnOpenStores(open func() error) error {
	return n.Stores.register(localStore{name: "test", open: open, run: func(context.Context) error { return nil }})
}
