package store

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/hooks/ownership"
	"github.com/skshohagmiah/clusterkit/internal/outcome"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

// settleTimeout limits how long a read waits for the other replicas. A write waits equally long for a follower.
const settleTimeout = 5 * time.Second

var errUnconfirmed = errors.New("the other replicas have not confirmed it in time")

// Read calls read, which reads the key from the backend, while this node is the key's primary. If Read returns nil,
// read has seen every write that was acknowledged before, and a failover keeps what it has seen. Read may call it more
// than once, so use the result only afterwards.
//
// Read usually sends no message, takes no lock and allocates nothing. If a write of the key is in flight, it waits for
// that write. If the key's last write has failed, Read replicates that change itself. A new primary first asks its
// followers which keys they may lack. A read never waits for a copy, though. So a failed write can still vanish if the
// primary no longer has its change, above all after a crash, until the followers have been repaired.
//
// The errors are that of read, those of ClusterKit.Read, and ErrUnavailable: during a restore, and if the other
// replicas cannot store the key's last change, or have not done so within five seconds.
func (s *Store) Read(ctx context.Context, key string, read func(partition int) error) error {
	if read == nil {
		return fmt.Errorf("%w: Read needs a function", clusterkit.ErrInvalid)
	}
	return s.node.Read(ctx, key, func(p *clusterkit.Partition) error {
		if err := s.checkNotRestoring(); err != nil {
			return err
		}
		in := ownership.Token{Partition: p.Index, Epoch: p.Epoch}
		for isFirst := true; ; isFirst = false {
			readErr := read(p.Index) // An error such as "not found" is a result too.
			if s.hints.isSettled(in, key) {
				return readErr
			}
			r := reader{key: key}
			// A resend may have stored the change in this node's backend for the first time.
			if err := s.awaitReader(ctx, in, &r); err != nil || !isFirst || !r.hasMetFailure {
				return cmp.Or(err, readErr)
			}
		}
	})
}

// awaitSettled returns nil once a failover keeps whatever the caller has read of a key, or a later value. It does not
// wait for the writes that begin after it, so a busy key starves no reader.
func (s *Store) awaitSettled(ctx context.Context, in ownership.Token, key string) error {
	return s.awaitReader(ctx, in, &reader{key: key})
}

func (s *Store) awaitReader(ctx context.Context, in ownership.Token, r *reader) error {
	waitCtx, cancel := context.WithTimeoutCause(ctx, settleTimeout, errUnconfirmed)
	defer cancel()
	defer context.AfterFunc(s.lifetime, cancel)()
	for {
		s.mu.Lock()
		changed, err := s.examineLocked(r, in)
		s.mu.Unlock()
		switch {
		case changed == nil && err == nil:
			return nil
		case changed == nil:
		case wakeup.Wait(waitCtx, changed):
			continue
		case ctx.Err() != nil:
			return ctx.Err()
		case s.lifetime.Err() != nil:
			return clusterkit.ErrStopped
		default:
			err = errUnconfirmed
		}
		return outcome.Wrap(clusterkit.ErrUnavailable, fmt.Errorf(
			"a failover of partition-%d could lose the key's last change: %v; try again", in.Partition, err))
	}
}

// reader is the state of one call of awaitSettled.
type reader struct {
	key     string
	awaited *unsettledKey // nil until the reader has found one
	// settlements and resends are the counts of awaited at that time.
	settlements, resends int
	hasMetFailure        bool // the key has had a failed change
}

// examineLocked returns a channel for which the reader must wait, or else its result. The caller holds s.mu.
func (s *Store) examineLocked(r *reader, in ownership.Token) (changed <-chan struct{}, err error) {
	p := s.partitionLocked(in.Partition)
	t := p.term
	switch {
	case r.awaited != nil && r.awaited.settlements > r.settlements:
		return nil, nil
	case p.promotedIn < in.Epoch: // A hook of the program reads before that of the store has run.
		return nil, nil
	case t == nil || t.epoch != in.Epoch:
		return nil, errNoLongerPrimary
	case t.uncertainty.covers(r.key):
		return t.uncertainty.changed.next(), nil
	}
	k := t.keys[r.key]
	if k == nil {
		return nil, nil
	}
	if k != r.awaited {
		r.awaited, r.settlements, r.resends = k, k.settlements, k.resendsBegun
	}
	if k.resendsEnded > r.resends && k.resendErr != nil { // An earlier attempt may have met a fault that has ended.
		return nil, k.resendErr
	}
	r.hasMetFailure = r.hasMetFailure || k.last != nil
	if k.last != nil && k.resendsEnded == k.resendsBegun {
		s.beginResendLocked(k)
	}
	return k.changed.next(), nil
}

// beginResendLocked writes the last change of a key again, for all its readers. The caller holds s.mu.
func (s *Store) beginResendLocked(k *unsettledKey) {
	k.resendsBegun++
	key, index := k.last.Key, k.last.Partition
	s.goroutines.Go(func() {
		ctx, cancel := context.WithTimeout(s.lifetime, settleTimeout)
		defer cancel()
		if s.ownership.Topology().Partitions[index].InSync() > 1 {
			// The minimum may be the replication factor, and the former primary down. It must catch up when it returns.
			ctx = ownership.IgnoreMinimum(ctx)
		}
		err := s.write(ctx, key, kindResend, func(_ context.Context, token ownership.Token) ([]byte, error) {
			if last := s.lastUnsettled(token, key); last != nil {
				return last.Data, nil
			}
			return nil, errReplaced
		})
		if errors.Is(err, errReplaced) {
			err = nil
		}
		s.mu.Lock()
		defer s.mu.Unlock()
		k.resendsEnded, k.resendErr = k.resendsEnded+1, err
		k.changed.announce()
	})
}
