package storage

import (
	"errors"
	"testing"

	"github.com/cockroachdb/pebble/v2"

	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/replica/internal/storage/sstables"
)

// Pebble takes seconds to describe a large bad block, so no read may hand it one, not even the first read after Open.
// The test tells who has rejected the block by the error, and so needs neither a large block nor a clock.
func TestBadBlock_NeverReachesPebble(t *testing.T) {
	reads := map[string]func(s *rotStore) error{
		"lookup": func(s *rotStore) (err error) {
			for n := 1; n < rotKeysPerBucket && err == nil; n++ {
				_, _, err = readValue(s.pebble, rotKey(rotBuckets-1, n))
			}
			return err
		},
		"scan": func(s *rotStore) error {
			iter, err := s.pebble.NewIter(&pebble.IterOptions{})
			check(s.t, err)
			for valid := iter.First(); valid; {
				valid = iter.Next()
			}
			return iter.Close()
		},
		"compaction": func(s *rotStore) error { return s.compactAll() },
		"Verify":     func(s *rotStore) error { return s.Verify(s.t.Context(), everything, nil) },
	}
	for name, read := range reads {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				s := newRotStore(t, realFiles(t), 0)
				s.flip(s.dataBlock(90))
				s.reopen()
				if err := read(s); !errors.Is(err, sstables.ErrBadBlock) {
					t.Errorf("got the error %v, want the store's own error for a bad block", err)
				}
			})
		})
	}
}
