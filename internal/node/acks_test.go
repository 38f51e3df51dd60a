package node

import (
	"context"
	"errors"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/bubble"
	"github.com/skshohagmiah/clusterkit/topology"
)

// TestAcknowledgementsGoTogether: the first one waits for nothing, those that come
// while it is under way are one entry, and each caller hears what became of its own.
func TestAcknowledgementsGoTogether(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var sizes []int
		late := errors.New("no leader")
		s := newAcks(func(cmds []topology.Command) error {
			sizes = append(sizes, len(cmds))
			time.Sleep(10 * time.Millisecond)
			if len(sizes) == 2 {
				return late
			}
			return nil
		})
		var wg sync.WaitGroup
		errs := make([]error, 9)
		for i := range errs {
			wg.Go(func() {
				time.Sleep(time.Duration(i) * time.Millisecond)
				errs[i] = s.send(t.Context(), []topology.Command{topology.Ack{Partition: i}})
			})
		}
		wg.Wait()
		if want := []int{1, 8}; !slices.Equal(sizes, want) {
			t.Errorf("entries of %v acknowledgements, want %v", sizes, want)
		}
		for i, err := range errs {
			if first := i == 0; first != (err == nil) || !first && !errors.Is(err, late) {
				t.Errorf("acknowledgement %d: %v", i, err)
			}
		}
	})
}

// TestAnAcknowledgementIsGivenUpAlone: who gives up waiting holds nobody up.
func TestAnAcknowledgementIsGivenUpAlone(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		s := newAcks(func([]topology.Command) error { time.Sleep(time.Second); return nil })
		var wg sync.WaitGroup
		wg.Go(func() {
			if err := s.send(t.Context(), []topology.Command{topology.Ack{}}); err != nil {
				t.Error(err)
			}
		})
		time.Sleep(time.Millisecond)
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
		defer cancel()
		began := time.Now()
		if err := s.send(ctx, []topology.Command{topology.Ack{}}); !errors.Is(err, context.DeadlineExceeded) ||
			time.Since(began) > 10*time.Millisecond {
			t.Errorf("%v after %v", err, time.Since(began))
		}
		if err := s.send(t.Context(), []topology.Command{topology.Ack{}}); err != nil {
			t.Error(err)
		}
		wg.Wait()
	})
}
