package workload

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/lab/check"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
)

// Keys chooses the key of an operation.
type Keys func(op *Op) string

// Uniform chooses among the keys prefix+"0" to prefix+(count-1) with equal probability.
func Uniform(prefix string, count int) Keys {
	return func(op *Op) string { return prefix + strconv.Itoa(op.Rand.IntN(count)) }
}

// Unique gives every operation a new key.
func Unique(prefix string) Keys {
	return func(op *Op) string { return prefix + strconv.Itoa(op.Sequence) }
}

// Mix describes key-value operations.
type Mix struct {
	// Reads, Writes and Deletes are relative weights. At least one must be positive.
	Reads, Writes, Deletes int
	// ValueSize is the minimum size of a value in bytes. The values of one load are distinct.
	ValueSize int
	// Filled makes a read of an absent key an error; see Preload.
	Filled bool
	// History, if set, records every operation.
	History *check.History
}

// Func returns the operation. Workers are assigned to the clients in turn.
func (m Mix) Func(clients ...cluster.Client) Func {
	return func(ctx context.Context, op *Op) error {
		client := clients[op.Worker%len(clients)]
		choice := op.Rand.IntN(m.Reads + m.Writes + m.Deletes)
		switch {
		case choice < m.Reads:
			return m.read(op, func() (string, error) { return client.Get(ctx, op.Key) })
		case choice < m.Reads+m.Writes:
			value := Value(op.Sequence, m.ValueSize)
			return m.write(op, value, func() error { return client.Set(ctx, op.Key, value) })
		default:
			return m.write(op, "", func() error { return client.Delete(ctx, op.Key) })
		}
	}
}

func (m Mix) read(op *Op, get func() (string, error)) (err error) {
	var value string
	if m.History != nil {
		value, err = m.History.Read(op.Worker, op.Key, get)
	} else {
		value, err = get()
	}
	if err == nil && m.Filled && len(value) < max(m.ValueSize, 1) {
		return fmt.Errorf("%s has %d bytes, want a value of %d", op.Key, len(value), m.ValueSize)
	}
	return err
}

func (m Mix) write(op *Op, value string, set func() error) error {
	op.Write = true
	if m.History != nil {
		return m.History.Write(op.Worker, op.Key, value, set)
	}
	return set()
}

// padding holds random letters. It is the same in every process.
var padding = sync.OnceValue(func() string {
	const letters = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ"
	rng := rand.New(rand.NewPCG(0, 0)) //#nosec G404 -- reproducible values
	text := make([]byte, 1<<20)
	for i := range text {
		text[i] = letters[rng.IntN(len(letters))]
	}
	return string(text)
})

// Value returns the decimal number, which must not be negative, padded to size bytes. The padding
// is random letters that depend only on the number, so a store gains little by compressing values.
func Value(number, size int) string {
	var value strings.Builder
	value.Grow(max(size, 0))
	value.WriteString(strconv.Itoa(number))
	const stride = 7919 // a prime, so that consecutive numbers get different letters
	for offset := number * stride % len(padding()); value.Len() < size; offset = 0 {
		letters := padding()[offset:]
		value.WriteString(letters[:min(len(letters), size-value.Len())])
	}
	return value.String()
}

// The limits of Preload. etcd accepts 128 operations and 1.5 MiB in one request.
const (
	maxBatchKeys    = 100
	maxBatchBytes   = 1 << 20
	batchesInFlight = 10
)

// Preload stores Value(i, valueSize) under key(i), for i from 0 to count-1. It calls SetAll for each batch of keys.
func Preload(ctx context.Context, client cluster.Client, count, valueSize int, key func(i int) string) error {
	batchSize := min(maxBatchKeys, max(maxBatchBytes/max(valueSize, 1), 1))
	batches := (count + batchSize - 1) / batchSize
	return ForEach(ctx, batchesInFlight, batches, func(ctx context.Context, batch int) error {
		values := make(map[string]string, batchSize)
		for i := batch * batchSize; i < min((batch+1)*batchSize, count); i++ {
			values[key(i)] = Value(i, valueSize)
		}
		return SetAll(ctx, client, values)
	})
}

// SetAll stores the values in one call if the client is a cluster.BatchWriter, and with concurrent calls otherwise.
// It retries for up to a minute, because a bulk load can cause an election in a system with short timeouts.
func SetAll(ctx context.Context, client cluster.Client, values map[string]string) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	return cluster.Poll(ctx, "a batch of writes", func() error {
		if writer, ok := client.(cluster.BatchWriter); ok {
			return writer.SetMany(ctx, values)
		}
		keys := slices.Collect(maps.Keys(values))
		return ForEach(ctx, len(keys), len(keys), func(ctx context.Context, i int) error {
			return client.Set(ctx, keys[i], values[keys[i]])
		})
	})
}
