package main

import (
	"context"
	"encoding/binary"
	"encoding/gob"
	"io"
	"time"

	"github.com/lni/dragonboat/v4"
	"github.com/lni/dragonboat/v4/config"
	"github.com/lni/dragonboat/v4/logger"
	"github.com/lni/dragonboat/v4/plugin/tan"
	"github.com/lni/dragonboat/v4/statemachine"

	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
)

var dragonboatSystems = []cluster.System{
	dragonboatSystem("dragonboat", nil),
	dragonboatSystem("dragonboat-tan", tan.Factory),
}

// dragonboatGroup is the ID of the only Raft group. When the nodes share a machine, one group is faster than
// several, because its batches are larger.
const dragonboatGroup = 1

// dragonboatSystem has three nodes that run this binary, and the values in memory. An election takes at least ten
// ticks. With a nil log, the Raft log is stored in pebble.
func dragonboatSystem(name string, log config.LogDBFactory) cluster.System {
	nodes := launcher{3, configureRPCNode(name), connectRPC}
	return cluster.System{
		Name: name, Durability: "2 of 3 disks", Linearizable: true, Start: nodes.start,
		Serve: func(ctx context.Context) error { return serveDragonboat(ctx, log) },
	}
}

// serveDragonboat serves until ctx ends.
func serveDragonboat(ctx context.Context, log config.LogDBFactory) error {
	node, err := readRPCNodeConfig()
	if err != nil {
		return err
	}
	for _, name := range []string{"dragonboat", "raft", "rsm", "transport", "logdb", "tan", "grpc", "config"} {
		logger.GetLogger(name).SetLevel(logger.WARNING)
	}
	const tickMilliseconds = 200 // as in the examples of dragonboat
	host, err := dragonboat.NewNodeHost(config.NodeHostConfig{
		NodeHostDir: node.Dir, RTTMillisecond: tickMilliseconds, RaftAddress: node.Raft[node.Index],
		Expert: config.ExpertConfig{LogDBFactory: log},
	})
	if err != nil {
		return err
	}
	defer host.Close()
	members := make(map[uint64]dragonboat.Target)
	for i, addr := range node.Raft {
		members[dragonboatID(i)] = addr
	}
	err = host.StartReplica(members, false, newShardState, config.Config{
		ReplicaID: dragonboatID(node.Index), ShardID: dragonboatGroup,
		ElectionRTT: 10, HeartbeatRTT: 1, CheckQuorum: true, PreVote: true,
	})
	if err != nil {
		return err
	}
	n := dragonboatNode{host}
	if err := serveRPC(ctx, node.RPC, n); err != nil {
		return err
	}
	n.transferLeadership(dragonboatID(node.Index), dragonboatID((node.Index+1)%len(members)))
	return nil
}

// dragonboatID converts the index of a node to an ID, which starts at 1.
func dragonboatID(index int) uint64 { return uint64(index + 1) } //#nosec G115 -- a small number

// dragonboatNode has the methods that net/rpc serves.
type dragonboatNode struct{ host *dragonboat.NodeHost }

// transferLeadership waits up to a second until this node is not the leader.
func (n dragonboatNode) transferLeadership(self, successor uint64) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	for ; ctx.Err() == nil; time.Sleep(10 * time.Millisecond) {
		if leader, _, _, _ := n.host.GetLeaderID(dragonboatGroup); leader != self {
			return
		}
		_ = n.host.RequestLeaderTransfer(dragonboatGroup, successor) // the loop retries
	}
}

// Set proposes the whole batch as one entry.
func (n dragonboatNode) Set(pairs []Pair, _ *struct{}) error {
	ctx, cancel := context.WithTimeout(context.Background(), attemptTimeout)
	defer cancel()
	_, err := n.host.SyncPropose(ctx, n.host.GetNoOPSession(dragonboatGroup), encodePairs(pairs))
	return err
}

// Get confirms the leadership once for all keys.
func (n dragonboatNode) Get(keys []string, values *[]string) error {
	ctx, cancel := context.WithTimeout(context.Background(), attemptTimeout)
	defer cancel()
	result, err := n.host.SyncRead(ctx, dragonboatGroup, keys)
	*values, _ = result.([]string)
	return err
}

// Leader returns the index of the leader.
func (n dragonboatNode) Leader(_ struct{}, leader *int) error {
	id, _, valid, err := n.host.GetLeaderID(dragonboatGroup)
	if err != nil || !valid {
		return errNoLeader
	}
	*leader = int(id) - 1 //#nosec G115 -- a small number
	return nil
}

// shardState is the state machine. Dragonboat guards it with a read-write lock.
type shardState map[string]string

func newShardState(_, _ uint64) statemachine.IStateMachine { return shardState{} }

// encodePairs returns the command of a log entry: each key and value in turn, after its length as a varint.
func encodePairs(pairs []Pair) (command []byte) {
	for _, p := range pairs {
		for _, text := range []string{p.Key, p.Value} {
			command = binary.AppendVarint(command, int64(len(text)))
			command = append(command, text...)
		}
	}
	return command
}

func (s shardState) Update(entry statemachine.Entry) (statemachine.Result, error) {
	rest := entry.Cmd
	next := func() string {
		length, lengthSize := binary.Varint(rest)
		text := rest[lengthSize:][:length]
		rest = rest[lengthSize+len(text):]
		return string(text)
	}
	for len(rest) > 0 {
		key := next()
		s[key] = next()
	}
	return statemachine.Result{}, nil
}

func (s shardState) Lookup(keys any) (any, error) {
	var values []string
	for _, key := range keys.([]string) {
		values = append(values, s[key])
	}
	return values, nil
}

func (s shardState) SaveSnapshot(w io.Writer, _ statemachine.ISnapshotFileCollection, _ <-chan struct{}) error {
	return gob.NewEncoder(w).Encode(s)
}

func (s shardState) RecoverFromSnapshot(r io.Reader, _ []statemachine.SnapshotFile, _ <-chan struct{}) error {
	return gob.NewDecoder(r).Decode(&s)
}

func (shardState) Close() error { return nil }
