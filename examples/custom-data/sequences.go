package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/examples/custom-data/flags"
)

const (
	sequencePrefix = "sequences/"
	// maxBlock is the most numbers that one request can allocate.
	maxBlock = 1_000_000
	// minBackoff and maxBackoff bound the exponential backoff after a conflict.
	minBackoff = time.Millisecond
	maxBackoff = 50 * time.Millisecond
)

// sequences allocates numbers that are unique across the cluster. One metadata key per sequence
// holds the next number, and a node advances it with compare-and-set.
type sequences struct {
	cluster flags.Cluster
	// semaphore admits one request at a time. Concurrent requests on one node would only
	// conflict with each other.
	semaphore chan struct{}
}

func newSequences(c flags.Cluster) *sequences {
	return &sequences{cluster: c, semaphore: make(chan struct{}, 1)}
}

// allocate reserves count consecutive numbers and returns the first. After an error the numbers
// may have been reserved but stay unused, so a sequence can have gaps.
func (s *sequences) allocate(ctx context.Context, name string, count uint64) (uint64, error) {
	if !flags.ValidName(name) {
		return 0, fmt.Errorf("%w: name %.80q: use 1 to 64 of a-z 0-9 . _ -", clusterkit.ErrInvalid, name)
	}
	if count < 1 || count > maxBlock {
		return 0, fmt.Errorf("%w: count %d: use 1 to %d", clusterkit.ErrInvalid, count, maxBlock)
	}
	select {
	case s.semaphore <- struct{}{}:
		defer func() { <-s.semaphore }()
	case <-ctx.Done():
		return 0, fmt.Errorf("%w: %w", clusterkit.ErrUnavailable, ctx.Err())
	}
	for backoff := minBackoff; ; backoff = min(2*backoff, maxBackoff) {
		next, version, err := s.readNext(name)
		if err != nil {
			return 0, err
		}
		err = s.cluster.CompareAndSetCustomData(ctx, sequencePrefix+name, version,
			strconv.AppendUint(nil, next+count, 10))
		if !errors.Is(err, clusterkit.ErrConflict) {
			return next, err
		}
		select {
		//#nosec G404 -- jitter does not need to be unpredictable
		case <-time.After(rand.N(backoff)): // give this node time to apply the conflicting write
		case <-ctx.Done():
			return 0, fmt.Errorf("%w: repeated conflicts with other nodes: %w", clusterkit.ErrUnavailable, ctx.Err())
		}
	}
}

// readNext returns the next number of a sequence and the version of its key.
func (s *sequences) readNext(name string) (next, version uint64, err error) {
	d := s.cluster.Snapshot().Datum(sequencePrefix + name)
	if d == nil {
		return 1, 0, nil
	}
	next, err = strconv.ParseUint(string(d.Value), 10, 64)
	if err != nil {
		return 0, 0, fmt.Errorf("%s holds %.40q, which is not a number: delete the key", d.Key, d.Value)
	}
	return next, d.Version, nil
}
