// Package valkeyriestore implements the Store of github.com/kvtools/valkeyrie on replicated tables.
//
// Keys are stored as they are, so "a" and "/a" differ. A directory contains all keys that start with its name
// and a slash, and the empty directory contains every key. Reads are always consistent.
package valkeyriestore

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"

	"github.com/kvtools/valkeyrie/store"

	"github.com/skshohagmiah/clusterkit/replica"
	"github.com/skshohagmiah/clusterkit/replica/lock"
)

// ErrClosed means that a watch or a lock was requested from a closed store.
var ErrClosed = errors.New("valkeyriestore: the store is closed")

// Store is a valkeyrie store. Its methods may be called concurrently. They return the errors of package store
// where one applies, and otherwise those of the tables. KVPair.LastIndex is the key's revision.
type Store struct {
	values *replica.Table[[]byte]
	locks  *lock.Table

	mu      sync.Mutex // orders the start of a task and Close
	running context.Context
	stop    context.CancelFunc
	tasks   sync.WaitGroup
}

var _ store.Store = (*Store)(nil)

// New returns a store that keeps its keys in values, and its locks in locks.
// Several stores may share the tables. Call Close to release the store.
func New(values *replica.Table[[]byte], locks *lock.Table) *Store {
	s := &Store{values: values, locks: locks}
	s.running, s.stop = context.WithCancel(context.Background())
	return s
}

// Close ends the store's watches and releases its locks, for which it waits up to 1.25 s. The error is always nil.
// The caller owns the node or client of the tables.
func (s *Store) Close() error {
	s.mu.Lock()
	s.stop()
	s.mu.Unlock()
	s.tasks.Wait()
	return nil
}

// start runs task on a goroutine, with a context that also ends when the store closes.
func (s *Store) start(ctx context.Context, task func(context.Context)) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.running.Err() != nil {
		return ErrClosed
	}
	s.tasks.Go(func() {
		ctx, cancel := s.untilClosed(ctx)
		defer cancel()
		task(ctx)
	})
	return nil
}

// untilClosed returns a context that ends with ctx, or with the cause ErrClosed when the store closes.
func (s *Store) untilClosed(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	unregister := context.AfterFunc(s.running, func() { cancel(ErrClosed) })
	return ctx, func() {
		unregister()
		cancel(nil)
	}
}

// Get returns a key with its value, or store.ErrKeyNotFound.
func (s *Store) Get(ctx context.Context, key string, _ *store.ReadOptions) (*store.KVPair, error) {
	entry, err := s.values.GetEntry(ctx, key)
	if errors.Is(err, replica.ErrNotFound) {
		return nil, store.ErrKeyNotFound
	}
	if err != nil {
		return nil, err
	}
	return newPair(entry), nil
}

// Exists reports whether a key exists.
func (s *Store) Exists(ctx context.Context, key string, _ *store.ReadOptions) (bool, error) {
	_, err := s.values.Get(ctx, key)
	if errors.Is(err, replica.ErrNotFound) {
		return false, nil
	}
	return err == nil, err
}

// Put stores a value. It ignores IsDir. A TTL with KeepAlive is store.ErrCallNotSupported.
func (s *Store) Put(ctx context.Context, key string, value []byte, options *store.WriteOptions) error {
	return s.set(ctx, key, value, options)
}

func (s *Store) set(
	ctx context.Context, key string, value []byte, options *store.WriteOptions, write ...replica.WriteOption,
) error {
	if options != nil && options.TTL != 0 {
		if options.KeepAlive {
			return fmt.Errorf("%w: KeepAlive; use a lock with DeleteOnUnlock", store.ErrCallNotSupported)
		}
		write = append(write, replica.WithTTL(options.TTL))
	}
	return s.values.Set(ctx, key, value, write...)
}

// Delete removes a key. The error is store.ErrKeyNotFound if the key does not exist.
func (s *Store) Delete(ctx context.Context, key string) error {
	var revision uint64
	if err := s.values.Delete(ctx, key, replica.ReturnRevision(&revision)); err != nil {
		return err
	}
	if revision == 0 {
		return store.ErrKeyNotFound
	}
	return nil
}

// AtomicPut is like Put, but fails with store.ErrKeyModified unless the key has the LastIndex of previous.
// If previous is nil, it fails with store.ErrKeyExists if the key exists.
func (s *Store) AtomicPut(
	ctx context.Context, key string, value []byte, previous *store.KVPair, options *store.WriteOptions,
) (bool, *store.KVPair, error) {
	condition, conflict := replica.IfAbsent(), store.ErrKeyExists
	if previous != nil {
		condition, conflict = replica.IfRevision(previous.LastIndex), store.ErrKeyModified
	}
	pair := &store.KVPair{Key: key, Value: value}
	err := s.set(ctx, key, value, options, condition, replica.ReturnRevision(&pair.LastIndex))
	if errors.Is(err, replica.ErrConditionFailed) {
		return false, nil, conflict
	}
	if err != nil {
		return false, nil, err
	}
	return true, pair, nil
}

// AtomicDelete removes a key if it has the LastIndex of previous. Otherwise the error is store.ErrKeyModified,
// store.ErrKeyNotFound or store.ErrPreviousNotSpecified.
func (s *Store) AtomicDelete(ctx context.Context, key string, previous *store.KVPair) (bool, error) {
	if previous == nil {
		return false, store.ErrPreviousNotSpecified
	}
	var revision uint64
	err := s.values.Delete(ctx, key, replica.IfRevision(previous.LastIndex), replica.ReturnRevision(&revision))
	if err != nil && !errors.Is(err, replica.ErrConditionFailed) {
		return false, err
	}
	if revision != 0 {
		return true, nil
	}
	if _, err := s.Get(ctx, key, nil); err != nil {
		return false, err
	}
	return false, store.ErrKeyModified
}

// List returns all keys below a directory, at any depth and in key order. The result is not a snapshot.
// The error is store.ErrKeyNotFound if there are none and the directory is not a key either.
func (s *Store) List(ctx context.Context, directory string, _ *store.ReadOptions) ([]*store.KVPair, error) {
	prefix := directoryPrefix(directory)
	pairs := []*store.KVPair{}
	found := false
	for entry, err := range s.values.Scan(ctx, prefix) {
		if err != nil {
			return nil, err
		}
		found = true
		if entry.Key != prefix {
			pairs = append(pairs, newPair(entry))
		}
	}
	if !found {
		if _, err := s.Get(ctx, strings.TrimSuffix(directory, "/"), nil); err != nil {
			return nil, err
		}
	}
	return pairs, nil
}

// DeleteTree removes all keys below a directory. It is not atomic.
func (s *Store) DeleteTree(ctx context.Context, directory string) error {
	_, err := s.values.DeletePrefix(ctx, directoryPrefix(directory))
	return err
}

func directoryPrefix(directory string) string {
	if directory == "" {
		return ""
	}
	return strings.TrimSuffix(directory, "/") + "/"
}

func newPair(entry replica.Entry[[]byte]) *store.KVPair {
	return &store.KVPair{Key: entry.Key, Value: entry.Value, LastIndex: entry.Revision}
}
