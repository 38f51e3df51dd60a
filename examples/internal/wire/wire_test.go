package wire

import (
	"context"
	"errors"
	"net"
	"sync"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/topology"
)

// poolOf returns a pool whose nodes all answer with handle.
func poolOf(t *testing.T, handle Handler) *Pool {
	return NewPool(t.Context(), func(context.Context, string, string) (net.Conn, error) {
		near, far := net.Pipe()
		go func() {
			for s := newStream(t.Context(), far); s.answerBatch(t.Context(), handle) == nil; {
			}
		}()
		return near, nil
	})
}

func TestPool_GivesEachCallerItsOwnResult(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		pool := poolOf(t, func(_ context.Context, r Request) (Response, error) {
			if r.Limit%2 == 1 {
				return Response{}, ErrStale
			}
			return Response{Batch: make([]Record, r.Limit)}, nil
		})
		var callers sync.WaitGroup
		for i := range 3 * frameRecords {
			callers.Go(func() {
				got, err := pool.Call(t.Context(), "a", Request{Limit: i})
				if (err != nil) != (i%2 == 1) || (err == nil && len(got.Batch) != i) {
					t.Errorf("call %d: got %d records, %v", i, len(got.Batch), err)
				}
			})
		}
		callers.Wait()
	})
}

func TestRetry_DoesNotRepeatAWriteThatMayRunLate(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		pool := poolOf(t, func(context.Context, Request) (Response, error) {
			<-t.Context().Done()
			return Response{}, nil
		})
		attempts := 0
		attempt := func(ctx context.Context, r *Request) (Response, error) {
			attempts++
			return pool.Call(ctx, "a", *r)
		}
		_, err := Retry(t.Context(), Request{Op: Put}, attempt)
		if !errors.Is(err, topology.ErrUnknown) || attempts > 1 {
			t.Errorf("Put: got %v after %d attempts", err, attempts)
		}
		if _, err := Retry(t.Context(), Request{}, attempt); !errors.Is(err, topology.ErrUnavailable) || attempts < 3 {
			t.Errorf("Get: got %v after %d attempts", err, attempts)
		}
	})
}
