package main

import (
	"context"
	_ "embed"
	"encoding/gob"
	"errors"
	"fmt"
	"io"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/store"
)

const redisTimeout = time.Second

//go:embed store.lua
var scriptSource string
var script = redis.NewScript(scriptSource)

// backend keeps each partition of a node in one hash of that node's Redis. A change without data deletes its key.
type backend struct {
	client *redis.Client
	nodeID string
	// fence grows with each start and each failed call. Redis refuses a lower fence than it has seen,
	// so a call that has timed out cannot take effect after a later one.
	fence atomic.Int64
}

var (
	_ store.Bookmarker   = (*backend)(nil)
	_ store.EmptyChecker = (*backend)(nil)
	_ store.Splitter     = (*backend)(nil)
)

func newBackend(nodeID, addr string) *backend {
	// Retries are off, because the first attempt has the same fence as the second, and could arrive much later.
	options := &redis.Options{Addr: addr, MaxRetries: -1, DialerRetries: 1, ContextTimeoutEnabled: true}
	b := &backend{client: redis.NewClient(options), nodeID: nodeID}
	b.fence.Store(time.Now().UnixMicro())
	return b
}

// call runs an operation of store.lua. It ignores the end of ctx, because a failed call fences the others in flight.
func (b *backend) call(ctx context.Context, operation string, partitions []int, args ...any) *redis.Cmd {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), redisTimeout)
	defer cancel()
	keys := []string{b.nodeID + ":state"}
	for _, partition := range partitions {
		keys = append(keys, fmt.Sprint(b.nodeID, ":partition-", partition))
	}
	fence := b.fence.Load()
	reply := script.Run(ctx, b.client, keys, append([]any{operation, fence}, args...)...)
	if reply.Err() != nil {
		b.fence.CompareAndSwap(fence, fence+1)
	}
	return reply
}

func (b *backend) Apply(ctx context.Context, changes []store.Change) error {
	var partitions []int
	var args []any
	for _, change := range changes {
		partitions = append(partitions, change.Partition)
		args = append(args, change.Key, change.Data)
	}
	return b.call(ctx, "apply", partitions, args...).Err()
}

func (b *backend) Save(ctx context.Context, partition int, to io.Writer) error {
	encoder := gob.NewEncoder(to)
	return b.scan(ctx, partition, func(page []store.Change) error { return encoder.Encode(page) })
}

// Load stores one page at a time, so that Redis serves the other partitions in between.
func (b *backend) Load(ctx context.Context, partition int, from io.Reader) error {
	if err := b.Drop(ctx, partition); err != nil {
		return err
	}
	for decoder := gob.NewDecoder(from); ctx.Err() == nil; {
		var page []store.Change
		if err := decoder.Decode(&page); errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
		if err := b.Apply(ctx, page); err != nil {
			return err
		}
	}
	return ctx.Err()
}

func (b *backend) Drop(ctx context.Context, partition int) error {
	return b.call(ctx, "drop", []int{partition}).Err()
}

func (b *backend) Split(ctx context.Context, split clusterkit.Split) error {
	return b.scan(ctx, split.From, func(page []store.Change) error {
		var moves []store.Change
		for _, record := range page {
			if split.Moves(record.Key) {
				moves = append(moves,
					store.Change{Partition: split.Into, Key: record.Key, Data: record.Data},
					store.Change{Partition: split.From, Key: record.Key})
			}
		}
		return b.Apply(ctx, moves)
	})
}

func (b *backend) Bookmark(ctx context.Context) (string, error) {
	return b.call(ctx, "bookmark", nil).Text()
}

func (b *backend) SwapBookmark(ctx context.Context, old, next string) error {
	return b.call(ctx, "swap", nil, old, next).Err()
}

// IsEmpty bypasses the script, which refuses a server that has no bookmark yet.
func (b *backend) IsEmpty(ctx context.Context) (bool, error) {
	partitions := b.client.Scan(ctx, 0, b.nodeID+":partition-*", 0).Iterator()
	for range partitions.Vals(ctx) {
		return false, nil
	}
	return true, partitions.Err()
}

// read returns the data of a key's last change, or "" if the key is absent.
func (b *backend) read(ctx context.Context, partition int, key string) (string, error) {
	return b.call(ctx, "read", []int{partition}, key).Text()
}

// scan visits a partition in pages. Each record has the form of the change that would create it.
func (b *backend) scan(ctx context.Context, partition int, visit func(page []store.Change) error) error {
	for cursor := "0"; ctx.Err() == nil; {
		reply, err := b.call(ctx, "scan", []int{partition}, cursor).Slice()
		if err != nil {
			return err
		}
		var page []store.Change
		for pairs := reply[1].([]any); len(pairs) > 0; pairs = pairs[2:] {
			key, data := pairs[0].(string), pairs[1].(string)
			page = append(page, store.Change{Partition: partition, Key: key, Data: []byte(data)})
		}
		cursor = reply[0].(string)
		if err := visit(page); err != nil || cursor == "0" {
			return err
		}
	}
	return ctx.Err()
}
