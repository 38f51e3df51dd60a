package wire

import (
	"context"
	"errors"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/topology"
)

// poolOf returns a pool whose nodes all answer with handle.
func poolOf(t *testing.T, handle Handler) *Pool {
	return NewPool(t.Context(), func(context.Context, string, string) (net.Conn, error) {
		near, far := net.Pipe()
		go func() {
			for s := newStream(t.Context(), slowConn{far}); s.answerBatch(t.Context(), handle) == nil; {
			}
		}()
		return slowConn{near}, nil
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
		for i := range 500 {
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

// slowConn takes 100 ms for each whole MiB.
type slowConn struct{ net.Conn }

func (c slowConn) Write(b []byte) (int, error) {
	time.Sleep(time.Duration(len(b)>>20) * 100 * time.Millisecond)
	return c.Conn.Write(b)
}

func TestPool_DoesNotTakeLargeValuesForSilence(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		records := slices.Repeat([]Record{{Value: strings.Repeat("v", 1<<20)}}, 30) // three seconds of slowConn
		pool := poolOf(t, func(_ context.Context, r Request) (Response, error) {
			return Response{Batch: records[:r.Limit]}, nil
		})
		results := []func(context.Context) Result{pool.Send(Request{Op: Fetch, Limit: len(records)}, "a")}
		for _, record := range records {
			results = append(results, pool.Send(Request{Op: Put, Record: record}, "a"))
		}
		for i, next := range results {
			if err := next(t.Context()).Err; err != nil {
				t.Fatalf("request %d: %v", i, err)
			}
		}
	})
}
