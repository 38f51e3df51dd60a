package cache

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/attach"
	"github.com/skshohagmiah/clusterkit/internal/codec"
	"github.com/skshohagmiah/clusterkit/internal/util/textcheck"
)

// MaxKeyBytes is the length of the longest key.
const MaxKeyBytes = 64 << 10

const (
	maxNameBytes       = 40 // The name is part of a stream protocol, which has at most 64 bytes.
	minMaxBytes        = 1 << 10
	defaultLoadTimeout = 30 * time.Second
	defaultMaxLoads    = 128
)

var (
	// ErrNotFound is for a loader to return or wrap if the key does not exist. Like all errors, it is not cached. To
	// cache an absence, return a value that says so, such as a nil pointer.
	ErrNotFound = errors.New("the key does not exist")
	// ErrPanic means that the loader panicked or called runtime.Goexit. The node that ran it logs the stack.
	ErrPanic = errors.New("the loader panicked")
)

// Options configures a cache on one node. Nodes may have different options.
type Options struct {
	// MaxBytes limits the memory of the entries on this node. An entry counts as its key, its encoded value and
	// 160 bytes of overhead. A larger value is returned, but not cached. It is required, and at least 1,024.
	// During a move, the entries that wait for their next owner may take as much again, for a few seconds.
	MaxBytes int64
	// TTL is how long a value stays cached after its load has finished. Default: values do not expire.
	TTL time.Duration
	// LoadTimeout limits one call of the loader. After that time, the callers get context.DeadlineExceeded even
	// if the loader keeps running, and the next Get starts a new load. A load may wait as long for its turn.
	// Default: 30 seconds.
	LoadTimeout time.Duration
	// MaxLoads limits the loaders that run concurrently on this node. Further loads wait. Those whose callers have
	// all left are then canceled, except for a quarter of MaxLoads. A loader counts until it returns, but yields its
	// turn to nested loads while it is in Get. Default: 128.
	MaxLoads int
	// Errors lists the loader's sentinel errors that callers test with errors.Is, such as sql.ErrNoRows. Nodes
	// identify them by their text. ErrNotFound, ErrPanic and context.DeadlineExceeded are always included.
	Errors []error
}

func validate(name string, o Options) error {
	switch {
	case !textcheck.IsID(name) || len(name) > maxNameBytes:
		return fmt.Errorf("the name is not valid: use 1 to %d characters from A-Z a-z 0-9 . _ -", maxNameBytes)
	case o.MaxBytes < minMaxBytes:
		return fmt.Errorf("MaxBytes is %d: use at least %d", o.MaxBytes, minMaxBytes)
	case o.TTL < 0:
		return fmt.Errorf("TTL is %v: use a positive duration, or 0 for no expiry", o.TTL)
	case o.LoadTimeout < 0:
		return fmt.Errorf("LoadTimeout is %v: use a positive duration, or 0 for the default", o.LoadTimeout)
	case o.MaxLoads < 0:
		return fmt.Errorf("MaxLoads is %d: use a positive number, or 0 for the default", o.MaxLoads)
	case slices.Contains(o.Errors, nil):
		return errors.New("an element of Errors is nil: remove it")
	}
	return nil
}

// Cache is one node's access to a cache of values of type V. Its methods are safe for concurrent use.
type Cache[V any] struct {
	name    string
	codec   *codec.Typed[V]
	service *service
	// err is set if the declaration is invalid. Then codec and service are nil.
	err error
}

// New declares a cache on a node. Call it on every node, before Start. The cache stops with the node.
// The name has 1 to 40 characters from A-Z a-z 0-9 . _ -. V is any type that a table can store; see package replica.
//
// To add a cache to a running cluster, deploy its declaration before the code that uses it. A new build may change V:
// the owner keeps one entry for each type, and Invalidate removes them all.
//
// The function load reads a value from the data source. It runs concurrently, and on any node, so it must not depend
// on the values in the caller's context. It should return when its context is done. It may call Get of any cache
// with that context, as long as no key depends on itself.
//
// If the declaration is invalid, Start and every call of the cache return clusterkit.ErrInvalid, or
// clusterkit.ErrConflict if the name is taken. If the node has already started, the calls return clusterkit.ErrStarted.
func New[V any](
	node *clusterkit.ClusterKit, name string, options Options, load func(ctx context.Context, key string) (V, error),
) *Cache[V] {
	c, err := declare(node, name, options, load)
	if err == nil {
		return c
	}
	err = fmt.Errorf("cache %q: %w", name, err)
	// Make Start return err. This fails only if the node has started, or if another invalid cache came first.
	_ = attach.Of(node).AttachCache("(invalid)", func() error { return err }, nil, nil)
	return &Cache[V]{name: name, err: err}
}

func declare[V any](
	node *clusterkit.ClusterKit, name string, options Options, load func(context.Context, string) (V, error),
) (*Cache[V], error) {
	if load == nil {
		return nil, fmt.Errorf("%w: the loader is nil: pass a function", clusterkit.ErrInvalid)
	}
	typed, typeErr := codec.For[V](nil)
	if err := cmp.Or(validate(name, options), typeErr); err != nil {
		return nil, fmt.Errorf("%w: %w", clusterkit.ErrInvalid, err)
	}
	options.LoadTimeout = cmp.Or(options.LoadTimeout, defaultLoadTimeout)
	options.MaxLoads = cmp.Or(options.MaxLoads, defaultMaxLoads)
	options.Errors = append([]error{ErrNotFound, ErrPanic, context.DeadlineExceeded}, options.Errors...)
	loadEncoded := func(ctx context.Context, key string) ([]byte, error) {
		value, err := load(ctx, key)
		if err != nil {
			return nil, err
		}
		return typed.Encode(value)
	}
	s := newService(node, name, options, typed.Fingerprint(), loadEncoded)
	err := s.host.AttachCache(name, s.open, s.run, s.outbox.flush)
	if errors.Is(err, clusterkit.ErrStarted) {
		return nil, fmt.Errorf("%w: call cache.New before Start", clusterkit.ErrStarted)
	}
	if err != nil {
		return nil, err
	}
	return &Cache[V]{name: name, codec: typed, service: s}, nil
}

// Get returns the value of a key, and loads it if it is not cached. The caller owns the result and may modify it.
// If ctx is done first, Get returns, and the owner's load continues for other callers; see Options.MaxLoads.
//
// A failure of the cluster does not fail Get. If the owner cannot serve the key, Get runs the loader on this node and
// does not cache the result. It also does so before Start and after Stop.
//
// The error is ctx.Err(), clusterkit.ErrInvalid for a key above MaxKeyBytes, or a failure to load or encode the value.
// On every node, a loader's error keeps only its text and its matches among Options.Errors.
func (c *Cache[V]) Get(ctx context.Context, key string) (V, error) {
	var value V
	if err := c.checkCall(ctx, key); err != nil {
		return value, err
	}
	encoded, err := c.service.get(ctx, key)
	if err == nil {
		value, err = c.codec.Decode(encoded)
	}
	if err != nil {
		return value, fmt.Errorf("cache %q: %w", c.name, err)
	}
	return value, nil
}

// Invalidate removes a key from the cache. Once it has returned nil, no later Get on any node returns a value whose
// load began before the call. It does not wait for a load in flight.
//
// Invalidate retries through failovers until ctx is done, and for at most ten seconds. It then returns
// clusterkit.ErrUnavailable. It returns that error without a retry if the owner's program lacks the cache.
// The other errors are ctx.Err(), clusterkit.ErrStopped, and clusterkit.ErrInvalid for a key above MaxKeyBytes.
// After any error the old value may still be cached, so repeat the call.
func (c *Cache[V]) Invalidate(ctx context.Context, key string) error {
	if err := c.checkCall(ctx, key); err != nil {
		return err
	}
	if err := c.service.invalidate(ctx, key); err != nil {
		c.service.counters.failedInvalidations.Add(1)
		return fmt.Errorf("cache %q: invalidate: %w", c.name, err)
	}
	c.service.counters.invalidations.Add(1)
	return nil
}

func (c *Cache[V]) checkCall(ctx context.Context, key string) error {
	if len(key) > MaxKeyBytes {
		return fmt.Errorf("cache %q: %w: the key has %d bytes: use at most %d",
			c.name, clusterkit.ErrInvalid, len(key), MaxKeyBytes)
	}
	if c.err != nil {
		return c.err
	}
	return ctx.Err()
}
