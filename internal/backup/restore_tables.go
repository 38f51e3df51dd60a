package backup

// This file writes the chunks of the tables and state machines.
//
// Each key is in only one chunk that a restore sends, and the tables stay hidden until all chunks have succeeded. So
// the order of the keys cannot matter, and several chunks are in flight. The pieces and commands of a state machine go
// into a log, so they keep their order.

import (
	"cmp"
	"context"
	"sync"
	"sync/atomic"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sync/semaphore"

	"github.com/skshohagmiah/clusterkit/internal/adminclient"
	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// chunksInFlight limits the concurrent requests of a restore, and thus its memory.
const chunksInFlight = 6

func (r *Restoration) writeTables(ctx context.Context) error {
	if len(r.Plan.Tables) == 0 {
		return nil
	}
	sender := chunkSender{client: *r.client, places: semaphore.NewWeighted(chunksInFlight)}
	sends, ctx := errgroup.WithContext(ctx)
	sends.SetLimit(chunksInFlight)
	err := r.readAgain(ctx, topology.TableStore, func(chunk Chunk) error {
		const start = `{"store":"` + topology.TableStore + `","data":`
		body, isOrdered, err := r.Plan.AppendWrite(append(sender.emptyBody(), start...), chunk.Data)
		if err != nil || len(body) == len(start) {
			return err
		}
		body = append(body, '}')
		if isOrdered {
			return sender.send(ctx, body)
		}
		sends.Go(func() error { return sender.send(ctx, body) })
		return nil
	})
	err = cmp.Or(sends.Wait(), err) // A failed request also ends the reading.
	*r.client = sender.client
	return err
}

// chunkSender sends the requests of a restore. Its methods may be called concurrently.
type chunkSender struct {
	// mu protects the next two fields.
	mu sync.Mutex
	// client has the node that responded last. Each request changes nodes in a copy.
	client adminclient.Batch
	// freeBodies are those of finished requests.
	freeBodies [][]byte
	// isOverloaded means that a node has lacked room for a request, as under a low limit for the client's bytes. From
	// then on, each attempt takes all places.
	isOverloaded atomic.Bool
	places       *semaphore.Weighted
}

// emptyBody returns memory for the next request, or nil.
func (s *chunkSender) emptyBody() []byte {
	s.mu.Lock()
	defer s.mu.Unlock()
	last := len(s.freeBodies) - 1
	if last < 0 {
		return nil
	}
	body := s.freeBodies[last]
	s.freeBodies = s.freeBodies[:last]
	return body[:0]
}

// send takes over the memory of body.
func (s *chunkSender) send(ctx context.Context, body []byte) error {
	s.mu.Lock()
	client := s.client
	s.mu.Unlock()
	attempts := 0
	err := client.Retry(ctx, func(ctx context.Context) error {
		attempts++
		places := int64(1)
		if s.isOverloaded.Load() {
			places = chunksInFlight
		}
		if err := s.places.Acquire(ctx, places); err != nil {
			return err
		}
		defer s.places.Release(places)
		u := client.Addr.Base.JoinPath("backup")
		err := client.PostBytes(ctx, u, "application/json", body, new(adminclient.Result))
		if adminclient.HasCode(err, "overloaded") {
			s.isOverloaded.Store(true)
		}
		return err
	})
	if err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.client = client
	if attempts == 1 { // The transport may still be reading the body of a failed attempt.
		s.freeBodies = append(s.freeBodies, body)
	}
	return nil
}
