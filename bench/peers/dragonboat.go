package main

import (
	"context"
	"encoding/gob"
	"encoding/json"
	"io"
	"sync"
	"time"

	"github.com/lni/dragonboat/v4"
	"github.com/lni/dragonboat/v4/config"
	"github.com/lni/dragonboat/v4/logger"
	"github.com/lni/dragonboat/v4/statemachine"
)

// boat is a node of dragonboat: a Raft group for each shard, and the values in memory.
type boat struct {
	host *dragonboat.NodeHost
	seat seat
}

// serveDragonboat returns a node whose ticks take so many milliseconds; an election takes ten
// of them or more.
func serveDragonboat(tick uint64) func(context.Context) error {
	return func(ctx context.Context) error {
		s, err := takeSeat()
		if err != nil {
			return err
		}
		for _, name := range []string{"dragonboat", "raft", "rsm", "transport", "logdb", "tan", "grpc", "config"} {
			logger.GetLogger(name).SetLevel(logger.WARNING)
		}
		host, err := dragonboat.NewNodeHost(config.NodeHostConfig{
			NodeHostDir: s.Dir, RTTMillisecond: tick, RaftAddress: s.Rafts[s.Number],
		})
		if err != nil {
			return err
		}
		defer host.Close()
		members := make(map[uint64]dragonboat.Target)
		for i, addr := range s.Rafts {
			members[uint64(i+1)] = addr //#nosec G115 -- a small number
		}
		for shard := range uint64(shards) {
			if err := host.StartConcurrentReplica(members, false, newValues, config.Config{
				//#nosec G115 -- a small number
				ReplicaID: uint64(s.Number + 1), ShardID: shard + 1, ElectionRTT: 10, HeartbeatRTT: 1,
				CheckQuorum: true, PreVote: true,
			}); err != nil {
				return err
			}
		}
		b := &boat{host, s}
		defer b.handOver()
		return serveFront(ctx, s.Fronts[s.Number], b)
	}
}

// handOver has the next node lead what this one leads, and waits a moment for it.
func (b *boat) handOver() {
	next := uint64((b.seat.Number+1)%len(b.seat.Rafts) + 1) //#nosec G115 -- a small number
	for began := time.Now(); time.Since(began) < time.Second; time.Sleep(10 * time.Millisecond) {
		leads := false
		for shard, leader := range b.leaders() {
			if leader == b.seat.Number {
				leads = true
				_ = b.host.RequestLeaderTransfer(uint64(shard+1), next) //#nosec G115 -- a small number
			}
		}
		if !leads {
			return
		}
	}
}

func (b *boat) set(ctx context.Context, key, value string) error {
	command, err := json.Marshal(Pair{key, value})
	if err != nil {
		return err
	}
	//#nosec G115 -- a small number
	_, err = b.host.SyncPropose(ctx, b.host.GetNoOPSession(uint64(shardOf(key)+1)), command)
	return err
}

func (b *boat) get(ctx context.Context, key string) (string, error) {
	answer, err := b.host.SyncRead(ctx, uint64(shardOf(key)+1), key) //#nosec G115 -- a small number
	value, _ := answer.(string)
	return value, err
}

func (b *boat) leaders() []int {
	all := make([]int, shards)
	for i := range all {
		id, _, valid, err := b.host.GetLeaderID(uint64(i + 1)) //#nosec G115 -- a small number
		if all[i] = int(id) - 1; err != nil || !valid {        //#nosec G115 -- a small number
			all[i] = -1
		}
	}
	return all
}

// settled reads from each shard: this node has then applied all that was committed.
func (b *boat) settled(ctx context.Context) error {
	for shard := range uint64(shards) {
		if _, err := b.host.SyncRead(ctx, shard+1, ""); err != nil {
			return err
		}
	}
	return nil
}

// values is the state of a shard.
type values struct {
	mu  sync.RWMutex
	all map[string]string
}

func newValues(uint64, uint64) statemachine.IConcurrentStateMachine {
	return &values{all: make(map[string]string)}
}

func (v *values) Update(entries []statemachine.Entry) ([]statemachine.Entry, error) {
	v.mu.Lock()
	defer v.mu.Unlock()
	for _, e := range entries {
		var p Pair
		if err := json.Unmarshal(e.Cmd, &p); err != nil {
			return nil, err
		}
		v.all[p.Key] = p.Value
	}
	return entries, nil
}

func (v *values) Lookup(key any) (any, error) {
	v.mu.RLock()
	defer v.mu.RUnlock()
	return v.all[key.(string)], nil
}

func (v *values) PrepareSnapshot() (any, error) { return nil, nil }

func (v *values) SaveSnapshot(_ any, w io.Writer, _ statemachine.ISnapshotFileCollection, _ <-chan struct{}) error {
	v.mu.RLock()
	defer v.mu.RUnlock()
	return gob.NewEncoder(w).Encode(v.all)
}

func (v *values) RecoverFromSnapshot(r io.Reader, _ []statemachine.SnapshotFile, _ <-chan struct{}) error {
	v.mu.Lock()
	defer v.mu.Unlock()
	return gob.NewDecoder(r).Decode(&v.all)
}

func (v *values) Close() error { return nil }
