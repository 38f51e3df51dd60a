package main

import (
	"context"
	_ "embed"
	"errors"
	"fmt"
	"log"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/skshohagmiah/clusterkit"
)

const (
	redisTimeout  = time.Second
	checkInterval = 100 * time.Millisecond
	// A record is a version, followed by valueMark and the value, or by tombstone.
	valueMark = "="
	tombstone = "-"
)

//go:embed store.lua
var scriptSource string
var script = redis.NewScript(scriptSource)

// store replicates partitions between the Redis servers of all nodes.
type store struct {
	ck       *clusterkit.ClusterKit
	self     clusterkit.Node
	sequence atomic.Uint64 // orders the writes of an epoch, which has only one primary process
	clients  sync.Map      // a *redis.Client for each address
}

// newStore connects a node that has not started to its server. services is the node's Options.Services.
func newStore(ck *clusterkit.ClusterKit, services map[string]string) (*store, error) {
	s := &store{ck: ck, self: clusterkit.Node{ID: ck.GetMyNodeID(), Services: services}}
	ck.OnTransition(s.onTransition)
	if err := s.check(context.Background()); err != nil { // The server may have restarted while the node was down.
		return nil, fmt.Errorf("cannot use the server at REDIS_ADDR: %w", err)
	}
	return s, nil
}

// call runs an operation of store.lua on the server alongside a node.
func (s *store) call(
	ctx context.Context, node clusterkit.Node, operation, partition string, epoch uint64, args ...any,
) *redis.Cmd {
	addr := node.Service("redis")
	client, ok := s.clients.Load(addr)
	if !ok { // Retries are off, because a write should leave a failed replica behind instead of waiting for it.
		options := &redis.Options{Addr: addr, MaxRetries: -1, DialerRetries: 1, ContextTimeoutEnabled: true}
		client, _ = s.clients.LoadOrStore(addr, redis.NewClient(options))
	}
	ctx, cancel := context.WithTimeout(ctx, redisTimeout)
	defer cancel()
	keys := []string{node.ID + ":state", node.ID + ":" + partition}
	return script.Run(ctx, client.(*redis.Client), keys, append([]any{operation, partition, digits(epoch)}, args...)...)
}

// digits formats numbers so that they compare correctly as strings.
func digits(n uint64) string { return fmt.Sprintf("%020d", n) }

func (s *store) read(ctx context.Context, key string) (value string, found bool, err error) {
	err = s.ck.Read(ctx, key, func(p *clusterkit.Partition) error {
		content, err := s.call(ctx, s.self, "read", p.ID, p.Epoch, key).Text()
		value, found = strings.CutPrefix(content, valueMark)
		return err
	})
	return value, found, err
}

// checkRoom fails if a server of the partition is full. A follower that refused the value later would go out,
// and miss the deletes that make room. Any other failure is left to the write.
func (s *store) checkRoom(ctx context.Context, partition *clusterkit.Partition) error {
	ctx = context.WithoutCancel(ctx) // The write also continues if the client hangs up.
	nodes := s.ck.GetNodes(partition)
	errs := make([]error, len(nodes))
	var calls sync.WaitGroup
	for i, node := range nodes {
		calls.Go(func() {
			if err := s.call(ctx, node, "room", "", 0).Err(); redis.HasErrorPrefix(err, "FULL") {
				errs[i] = fmt.Errorf("the Redis of %s: %w", node.ID, err)
			}
		})
	}
	calls.Wait()
	return errors.Join(errs...)
}

// write stores a value or a tombstone on all replicas, even if the client hangs up after the first.
func (s *store) write(ctx context.Context, key, content string) error {
	return s.ck.Write(context.WithoutCancel(ctx), key, func(ctx context.Context, token clusterkit.FencingToken) error {
		record := digits(token.Epoch) + digits(s.sequence.Add(1)) + content
		lastCopy, err := s.call(ctx, s.self, "merge", token.PartitionID, token.Epoch, key, record).Uint64()
		if err != nil {
			return err
		}
		// The last copy may lack the record, so this node must know its learner before it chooses the receivers.
		if err := s.ck.WaitVersion(ctx, lastCopy); err != nil {
			return err
		}
		return s.ck.Replicate(ctx, token, func(ctx context.Context, to clusterkit.Node) error {
			return s.call(ctx, to, "merge", token.PartitionID, token.Epoch, key, record).Err()
		})
	})
}

// onTransition needs no server to give up a role, so the roles can leave a node whose server is down.
func (s *store) onTransition(ctx context.Context, t clusterkit.Transition) error {
	switch t.After {
	case clusterkit.RoleLearner:
		return s.copyPartition(ctx, t)
	case clusterkit.RolePrimary:
		return s.call(ctx, s.self, "promote", t.PartitionID, t.Epoch, digits(t.Version)).Err()
	case clusterkit.RoleNone:
		return s.call(ctx, s.self, "drop", t.PartitionID, t.Epoch).Err()
	}
	return nil
}

// copyPartition merges the primary's records into those that this node has, one page at a time.
// On a full server it fails only after the last page, because each page may have deletes that make room.
func (s *store) copyPartition(ctx context.Context, t clusterkit.Transition) error {
	var errFull error
	for cursor := "0"; ; {
		page, err := s.call(ctx, *t.Primary, "scan", t.PartitionID, t.Epoch, digits(t.Version), cursor).Slice()
		if err != nil {
			return err
		}
		cursor = page[0].(string)
		err = s.call(ctx, s.self, "copy", t.PartitionID, t.Epoch, page[1].([]any)...).Err()
		if redis.HasErrorPrefix(err, "FULL") {
			errFull = err
		} else if err != nil {
			return err
		}
		if cursor == "0" {
			return errFull
		}
	}
}

// check returns nil if this node's server works. One that has lost data refuses all calls until the loss is reported.
func (s *store) check(ctx context.Context) error {
	if err := s.call(ctx, s.self, "check", "", 0).Err(); !redis.HasErrorPrefix(err, "LOST") {
		return err
	}
	if err := s.ck.ReportDataLoss(ctx); err != nil {
		return err
	}
	return s.call(ctx, s.self, "adopt", "", 0).Err()
}

func (s *store) isFull(ctx context.Context) bool {
	return redis.HasErrorPrefix(s.call(ctx, s.self, "room", "", 0).Err(), "FULL")
}

// needsCopy reports whether a replica of this node must catch up. Its copy may bring the deletes that make room.
func (s *store) needsCopy() bool {
	return slices.ContainsFunc(s.ck.Snapshot().Partitions, func(p *clusterkit.Partition) bool {
		own := p.Replica(s.self.ID)
		return own != nil && (own.State == clusterkit.ReplicaOut || own.State == clusterkit.ReplicaLearner)
	})
}

// watch tells the cluster when this node's server fails, fills up or recovers, until ctx is done.
func (s *store) watch(ctx context.Context) {
	reported, confirmed := clusterkit.ImpairmentNone, true
	for ; ctx.Err() == nil; time.Sleep(checkInterval) {
		impairment := clusterkit.ImpairmentNone
		if err := s.check(ctx); err != nil {
			impairment = clusterkit.ImpairmentStoreDown
			if impairment != reported {
				log.Printf("cannot use Redis: %v", err)
			}
		} else if s.isFull(ctx) && !s.needsCopy() { // A node that is reported as full gets no copies.
			impairment = clusterkit.ImpairmentDiskFull
		}
		if impairment != reported || !confirmed {
			reported = impairment
			confirmed = s.ck.ReportImpairment(ctx, impairment) == nil
		}
	}
}
