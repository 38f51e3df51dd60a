package store

import (
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/cockroachdb/pebble/v2"
)

// idKey is the key of the store's ID.
var idKey = []byte{metaSpace, 'i'}

// partitionMetaKey returns the key of a partition's metadata value.
func partitionMetaKey(partition int) []byte {
	//#nosec G115 -- a partition is below topology.MaxPartitions
	return binary.BigEndian.AppendUint32([]byte{metaSpace, 'n'}, uint32(partition))
}

// ID returns the store's random ID, which the first call generates and persists.
// A changed ID shows that the disk was lost or replaced.
func (s *Store) ID() (string, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	v, err := s.readRaw(idKey)
	if err == nil && v == nil {
		v = []byte(rand.Text())
		err = s.db.Set(idKey, v, pebble.Sync)
	}
	if err != nil {
		return "", fmt.Errorf("store: id: %w", err)
	}
	return string(v), nil
}

// SetPartitionMeta atomically stores one number for each given partition. The caller defines
// what the numbers mean. It returns when they are on disk.
func (s *Store) SetPartitionMeta(values map[int]uint64) error {
	b := s.db.NewBatch()
	var err error
	for partition, n := range values {
		err = errors.Join(err, b.Set(partitionMetaKey(partition), binary.BigEndian.AppendUint64(nil, n), nil))
	}
	if err == nil {
		err = s.db.Apply(b, pebble.Sync)
	}
	if err = errors.Join(err, b.Close()); err != nil {
		return fmt.Errorf("store: write partition metadata: %w", err)
	}
	return nil
}

// PartitionMeta returns the number that SetPartitionMeta stored for a partition, or 0.
func (s *Store) PartitionMeta(partition int) (uint64, error) {
	v, err := s.readRaw(partitionMetaKey(partition))
	if err != nil || v == nil {
		return 0, err
	}
	if len(v) != 8 {
		return 0, errCorrupt
	}
	return binary.BigEndian.Uint64(v), nil
}

// readRaw returns a copy of the value of a pebble key, or nil if the key does not exist.
func (s *Store) readRaw(key []byte) ([]byte, error) {
	v, closer, err := s.db.Get(key)
	if errors.Is(err, pebble.ErrNotFound) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("store: read: %w", err)
	}
	return append([]byte{}, v...), closer.Close()
}

func bounds(from, to []byte) *pebble.IterOptions {
	return &pebble.IterOptions{LowerBound: from, UpperBound: to}
}

// Count returns the number of live keys and of tombstones in a partition.
func (s *Store) Count(partition int) (keys, tombstones int, err error) {
	it, err := s.db.NewIter(bounds(partitionPrefix(partition), partitionPrefix(partition+1)))
	if err != nil {
		return 0, 0, fmt.Errorf("store: count: %w", err)
	}
	for it.First(); it.Valid(); it.Next() {
		_, deleted, err := decodeHeader(it.Value())
		switch {
		case err != nil:
			return 0, 0, errors.Join(err, it.Close())
		case deleted:
			tombstones++
		default:
			keys++
		}
	}
	return keys, tombstones, errors.Join(it.Error(), it.Close())
}

// Page returns up to limit records of a partition whose keys are greater than after. The records
// are sorted by key and have no values. Pass "" to start at the first key.
func (s *Store) Page(partition int, after string, limit int) (page []Record, err error) {
	it, err := s.db.NewIter(bounds(keySuccessor(recordKey(partition, after)), partitionPrefix(partition+1)))
	if err != nil {
		return nil, fmt.Errorf("store: page: %w", err)
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	for it.First(); it.Valid() && len(page) < limit; it.Next() {
		v, deleted, err := decodeHeader(it.Value())
		if err != nil {
			return nil, err
		}
		page = append(page, Record{
			Partition: partition, Key: string(it.Key()[keyPrefixLen:]), Version: v, Deleted: deleted,
		})
	}
	return page, it.Error()
}
