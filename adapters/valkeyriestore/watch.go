package valkeyriestore

import (
	"bytes"
	"context"
	"errors"
	"maps"
	"slices"

	"github.com/kvtools/valkeyrie/store"

	"github.com/skshohagmiah/clusterkit/replica"
)

// Watch sends the current state of a key, and then newer states. It may skip states, but never the latest one.
// A pair with LastIndex 0 means that the key does not exist. The watch continues through failovers.
// The channel closes when ctx ends, the store closes, or the table reports a permanent error.
func (s *Store) Watch(ctx context.Context, key string, _ *store.ReadOptions) (<-chan *store.KVPair, error) {
	pairs := make(chan *store.KVPair)
	err := s.start(ctx, func(ctx context.Context) {
		defer close(pairs)
		for event, err := range s.values.Watch(ctx, key) {
			if errors.Is(err, replica.ErrUnavailable) {
				continue
			}
			pair := &store.KVPair{Key: key}
			if event.Type == replica.EventPut {
				pair = newPair(event.Entry)
			}
			if err != nil || !send(ctx, pairs, pair) {
				return
			}
		}
	})
	if err != nil {
		return nil, err
	}
	return pairs, nil
}

// WatchTree sends all keys below a directory, at first and after each change. It holds them in memory.
// The channel closes like that of Watch.
func (s *Store) WatchTree(ctx context.Context, directory string, _ *store.ReadOptions) (<-chan []*store.KVPair, error) {
	lists := make(chan []*store.KVPair)
	err := s.start(ctx, func(ctx context.Context) {
		defer close(lists)
		s.watchTree(ctx, directoryPrefix(directory), lists)
	})
	if err != nil {
		return nil, err
	}
	return lists, nil
}

func (s *Store) watchTree(ctx context.Context, prefix string, lists chan<- []*store.KVPair) {
	entries := make(map[string]replica.Entry[[]byte])
	synced := false
	for event, err := range s.values.WatchPrefix(ctx, prefix) {
		if errors.Is(err, replica.ErrUnavailable) {
			continue
		}
		if err != nil {
			return
		}
		switch event.Type {
		case replica.EventPut:
			entries[event.Key] = event.Entry
		case replica.EventDelete, replica.EventExpire:
			delete(entries, event.Key)
		case replica.EventSynced:
			synced = true
		case replica.EventResync:
			synced = false
			clear(entries)
		}
		delete(entries, prefix) // Like List, omit the directory itself.
		if synced && !send(ctx, lists, sortedPairs(entries)) {
			return
		}
	}
}

// sortedPairs returns a copy of the entries that the receiver may modify.
func sortedPairs(entries map[string]replica.Entry[[]byte]) []*store.KVPair {
	pairs := make([]*store.KVPair, 0, len(entries))
	for _, key := range slices.Sorted(maps.Keys(entries)) {
		pair := newPair(entries[key])
		pair.Value = bytes.Clone(pair.Value)
		pairs = append(pairs, pair)
	}
	return pairs
}

// send reports whether it has sent the value before ctx ended.
func send[T any](ctx context.Context, channel chan<- T, value T) bool {
	select {
	case channel <- value:
		return true
	case <-ctx.Done():
		return false
	}
}
