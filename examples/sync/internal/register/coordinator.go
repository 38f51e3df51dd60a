package register

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit/examples/internal/kvapi"
	"github.com/skshohagmiah/clusterkit/examples/sync/internal/store"
)

const (
	// roundTimeout limits one round of requests. The coordinator then starts a new round.
	roundTimeout = time.Second
	// hedgeDelay is how long a get waits for its first quorum before it tries the other members.
	hedgeDelay = 4 * time.Millisecond
	// roundRetryInterval is the pause after a failed round.
	roundRetryInterval = 5 * time.Millisecond
)

// ConfigCache holds the newest known Config of each partition. Implementations must be safe for
// concurrent use.
type ConfigCache interface {
	// Config returns the cached Config. Its Number is zero if none is known.
	Config(partition int) Config
	// Learn offers a Config that a replica reported. The cache ignores an older one.
	Learn(partition int, c Config)
	// Refresh makes one brief attempt to find a newer Config.
	Refresh(ctx context.Context, partition int)
}

// Coordinator runs the client side of the ABD protocol. It is safe for concurrent use.
type Coordinator struct {
	configs   ConfigCache
	transport Transport
	writer    uint64 // random ID that breaks ties between versions
	sequence  atomic.Uint64
	rotation  atomic.Uint32 // spreads reads over the members
	disabled  disabledRules
}

// disabledRules turns protocol rules off. ReadOne uses it, and so do the tests that show that each
// rule is needed.
type disabledRules struct {
	readAny, noWriteBack, newVersionOnRetry, noQuery bool
}

// NewCoordinator returns a Coordinator with a random writer ID.
func NewCoordinator(configs ConfigCache, t Transport) *Coordinator {
	var b [8]byte
	_, _ = rand.Read(b[:]) // never fails
	return &Coordinator{configs: configs, transport: t, writer: binary.BigEndian.Uint64(b[:])}
}

// ErrUnavailable means that no quorum responded in time. The operation had no effect.
var ErrUnavailable = fmt.Errorf("register: no quorum of replicas responded: %w", kvapi.ErrUnavailable)

// errNoQuorum is the error of one failed round.
var errNoQuorum = errors.New("register: no quorum in this round")

// Read returns the value of the last completed write, or of a concurrent one. found is false if
// the key does not exist or was deleted. Read retries until ctx is done, and then returns
// ErrUnavailable. The caller owns the returned value.
func (c *Coordinator) Read(ctx context.Context, partition int, key string) (value []byte, found bool, err error) {
	newest, agreed, err := c.query(ctx, partition, key)
	if err != nil {
		return nil, false, err
	}
	if !agreed && !c.disabled.noWriteBack {
		// Read repair: the newest record may be on a minority only. Write it to a quorum, so that
		// no later read returns an older one.
		if err := c.propagate(ctx, newest); err != nil {
			return nil, false, fmt.Errorf("%w: %w", ErrUnavailable, err)
		}
	}
	found = newest.Version != store.Version{} && !newest.Deleted
	return bytes.Clone(newest.Value), found, nil
}

// ReadOne returns the value that a single member holds. It is not linearizable: the value may be
// older than a completed write or an earlier read.
func (c *Coordinator) ReadOne(ctx context.Context, partition int, key string) (value []byte, found bool, err error) {
	weak := Coordinator{
		configs: c.configs, transport: c.transport, writer: c.writer,
		disabled: disabledRules{readAny: true, noWriteBack: true},
	}
	weak.rotation.Store(c.rotation.Add(1))
	return weak.Read(ctx, partition, key)
}

// Write sets a key, or deletes it if deleted is true. It retries until ctx is done, and returns:
//
//	nil                 the record is durable on a quorum
//	ErrUnavailable      nothing was written
//	kvapi.ErrUnknown    the write may take effect at any later time, or never
func (c *Coordinator) Write(ctx context.Context, partition int, key string, value []byte, deleted bool) error {
	// Requests to slow members outlive this call, so they need their own copy of the value.
	record := store.Record{Partition: partition, Key: key, Value: bytes.Clone(value), Deleted: deleted}
	sequence := c.sequence.Add(1)
	for {
		newest := store.Record{}
		if !c.disabled.noQuery {
			var err error
			if newest, _, err = c.query(ctx, partition, key); err != nil {
				return err
			}
		}
		record.Version = store.Version{Epoch: newest.Version.Epoch + 1, Writer: c.writer, Sequence: sequence}
		attempt, cancel := ctx, context.CancelFunc(func() {})
		if c.disabled.newVersionOnRetry {
			attempt, cancel = context.WithTimeout(ctx, roundTimeout/4)
			sequence = c.sequence.Add(1)
		}
		err := c.propagate(attempt, record)
		cancel()
		switch {
		case err == nil:
			return nil
		case ctx.Err() != nil:
			return fmt.Errorf("%w: %w", kvapi.ErrUnknown, err)
		}
	}
}

// query is the first phase of ABD. It returns the newest record in a quorum, and whether every
// member of that quorum has it.
func (c *Coordinator) query(
	ctx context.Context, partition int, key string,
) (newest store.Record, agreed bool, err error) {
	err = c.retry(ctx, partition, func(config *Config) error {
		q := &Request{
			Op: OpGet, Partition: partition, ConfigNumber: config.Number, Key: key, Brief: kvapi.HasSizeLimit(ctx),
		}
		results, err := c.round(ctx, config, q)
		if err != nil {
			return err
		}
		newest, agreed = store.Record{Partition: partition, Key: key}, true
		for i, result := range results {
			var record store.Record
			if result.Status == StatusOK {
				record = result.Record
				if record.Key != key || validateRecord(&record, partition) != nil {
					return errMalformed
				}
			}
			agreed = agreed && (i == 0 || record.Version == newest.Version)
			if record.Version.Compare(newest.Version) > 0 {
				newest = record
			}
		}
		return nil
	})
	if err != nil {
		err = fmt.Errorf("%w: %w", ErrUnavailable, err)
	}
	return newest, agreed, err
}

// propagate is the second phase of ABD. It stores a record on a quorum, with its version
// unchanged.
func (c *Coordinator) propagate(ctx context.Context, record store.Record) error {
	return c.retry(ctx, record.Partition, func(config *Config) error {
		q := &Request{Op: OpPut, Partition: record.Partition, ConfigNumber: config.Number, Record: record}
		_, err := c.round(ctx, config, q)
		return err
	})
}

// retry calls round with the newest known Config until it succeeds or ctx is done.
func (c *Coordinator) retry(ctx context.Context, partition int, round func(*Config) error) error {
	for {
		err := ctx.Err()
		if err != nil {
			return err
		}
		config := c.configs.Config(partition)
		if config.Number > 0 {
			err = round(&config)
			if err == nil || isTooLong(err) {
				return err
			}
		}
		if c.configs.Config(partition).Number > config.Number {
			continue // a response carried a newer Config
		}
		c.configs.Refresh(ctx, partition)
		if !sleep(ctx, roundRetryInterval) {
			return errors.Join(ctx.Err(), err)
		}
	}
}
