package main

import (
	"context"
	"encoding/gob"
	"encoding/json"
	"io"
	"time"

	"github.com/lni/dragonboat/v4"
	"github.com/lni/dragonboat/v4/config"
	"github.com/lni/dragonboat/v4/logger"
	"github.com/lni/dragonboat/v4/statemachine"

	"github.com/skshohagmiah/clusterkit/lab/cluster"
)

var dragonboatSystems = []cluster.System{
	dragonboatSystem("dragonboat", 200), // the tick of its examples
	dragonboatSystem("dragonboat-fast", 20),
}

// dragonboatSystem has three nodes, one Raft group per shard, and the values in memory.
// An election takes at least ten ticks.
func dragonboatSystem(name string, tickMilliseconds uint64) cluster.System {
	system := cluster.System{Name: name, Durability: "2 of 3 disks", Linearizable: true}
	return librarySystem(system, 3, func(ctx context.Context, node nodeConfig) error {
		for _, name := range []string{"dragonboat", "raft", "rsm", "transport", "logdb", "tan", "grpc", "config"} {
			logger.GetLogger(name).SetLevel(logger.WARNING)
		}
		host, err := dragonboat.NewNodeHost(config.NodeHostConfig{
			NodeHostDir: node.Dir, RTTMillisecond: tickMilliseconds, RaftAddress: node.Raft[node.Index],
		})
		if err != nil {
			return err
		}
		defer host.Close()
		members := make(map[uint64]dragonboat.Target)
		for i, addr := range node.Raft {
			members[dragonboatID(i)] = addr
		}
		for shard := range shardCount {
			err := host.StartReplica(members, false, newShardState, config.Config{
				ReplicaID: dragonboatID(node.Index), ShardID: dragonboatID(shard),
				ElectionRTT: 10, HeartbeatRTT: 1, CheckQuorum: true, PreVote: true,
			})
			if err != nil {
				return err
			}
		}
		n := dragonboatNode{host}
		defer n.transferLeadership(dragonboatID(node.Index), dragonboatID((node.Index+1)%len(members)))
		return serveRPC(ctx, node, n)
	})
}

// dragonboatID converts the index of a node or shard to an ID, which starts at 1.
func dragonboatID(index int) uint64 { return uint64(index + 1) } //#nosec G115 -- a small number

type dragonboatNode struct{ host *dragonboat.NodeHost }

// transferLeadership waits up to a second until this node leads no shard.
func (n dragonboatNode) transferLeadership(self, successor uint64) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	for leads := true; leads && ctx.Err() == nil; time.Sleep(10 * time.Millisecond) {
		leads = false
		for shard := range shardCount {
			if leader, _, _, _ := n.host.GetLeaderID(dragonboatID(shard)); leader == self {
				leads = true
				_ = n.host.RequestLeaderTransfer(dragonboatID(shard), successor) // the loop retries
			}
		}
	}
}

func (n dragonboatNode) Set(p Pair, _ *struct{}) error {
	ctx, cancel := context.WithTimeout(context.Background(), attemptTimeout)
	defer cancel()
	command, err := json.Marshal(p)
	if err == nil {
		_, err = n.host.SyncPropose(ctx, n.host.GetNoOPSession(dragonboatID(shardOf(p.Key))), command)
	}
	return err
}

func (n dragonboatNode) Get(key string, value *string) (err error) {
	*value, err = n.read(shardOf(key), key)
	return err
}

func (n dragonboatNode) read(shard int, key string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), attemptTimeout)
	defer cancel()
	result, err := n.host.SyncRead(ctx, dragonboatID(shard), key)
	value, _ := result.(string)
	return value, err
}

func (n dragonboatNode) Leaders(_ struct{}, leaders *[shardCount]int) error {
	for shard := range leaders {
		id, _, valid, err := n.host.GetLeaderID(dragonboatID(shard))
		if err != nil || !valid {
			return errNoLeader
		}
		leaders[shard] = int(id) - 1 //#nosec G115 -- a small number
	}
	return nil
}

// Settled reads from each shard. A read waits until the node has applied all committed entries.
func (n dragonboatNode) Settled(int, *struct{}) error {
	for shard := range shardCount {
		if _, err := n.read(shard, ""); err != nil {
			return err
		}
	}
	return nil
}

// shardState is the state machine of a shard. Dragonboat guards it with a read-write lock.
type shardState map[string]string

func newShardState(_, _ uint64) statemachine.IStateMachine { return shardState{} }

func (s shardState) Update(entry statemachine.Entry) (statemachine.Result, error) {
	var p Pair
	err := json.Unmarshal(entry.Cmd, &p)
	s[p.Key] = p.Value
	return statemachine.Result{}, err
}

func (s shardState) Lookup(key any) (any, error) { return s[key.(string)], nil }

func (s shardState) SaveSnapshot(w io.Writer, _ statemachine.ISnapshotFileCollection, _ <-chan struct{}) error {
	return gob.NewEncoder(w).Encode(s)
}

func (s shardState) RecoverFromSnapshot(r io.Reader, _ []statemachine.SnapshotFile, _ <-chan struct{}) error {
	return gob.NewDecoder(r).Decode(&s)
}

func (shardState) Close() error { return nil }
