package propose

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

// TestAcks_BatchWhileProposalInFlight checks that the first acknowledgement is proposed immediately,
// and that those sent while it is in flight share one entry. Each caller gets the result of its own
// batch.
func TestAcks_BatchWhileProposalInFlight(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var sizes []int
		errNoLeader := errors.New("no leader")
		batcher := newAckBatcher(func(cmds []fsm.Command) (fsm.Result, error) {
			sizes = append(sizes, len(cmds))
			time.Sleep(10 * time.Millisecond)
			if len(sizes) == 2 {
				return fsm.Result{}, errNoLeader
			}
			return namePartitions(cmds), nil
		})
		var wg sync.WaitGroup
		errs := make([]error, 9)
		for i := range errs {
			wg.Go(func() {
				time.Sleep(time.Duration(i) * time.Millisecond)
				_, errs[i] = batcher.send(t.Context(), []fsm.Command{fsm.Ack{Partition: i}})
			})
		}
		wg.Wait()
		if want := []int{1, 8}; !slices.Equal(sizes, want) {
			t.Errorf("batch sizes = %v, want %v", sizes, want)
		}
		for i, err := range errs {
			first := i == 0
			if (first && err != nil) || (!first && !errors.Is(err, errNoLeader)) {
				t.Errorf("acknowledgement %d: send = %v, want the result of its own batch", i, err)
			}
		}
	})
}

func TestAcks_CanceledCallerDoesNotBlockOthers(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		batcher := newAckBatcher(slowCommit)
		var wg sync.WaitGroup
		wg.Go(func() {
			if _, err := batcher.send(t.Context(), []fsm.Command{fsm.Ack{}}); err != nil {
				t.Error(err)
			}
		})
		time.Sleep(time.Millisecond)
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
		defer cancel()
		began := time.Now()
		if _, err := batcher.send(ctx, []fsm.Command{fsm.Ack{}}); !errors.Is(err, context.DeadlineExceeded) ||
			time.Since(began) > 10*time.Millisecond {
			t.Errorf("send = %v after %v, want DeadlineExceeded within 10ms", err, time.Since(began))
		}
		if _, err := batcher.send(t.Context(), []fsm.Command{fsm.Ack{}}); err != nil {
			t.Error(err)
		}
		wg.Wait()
	})
}

// namePartitions returns a result in which the reason of each outcome is the partition of its Ack.
func namePartitions(cmds []fsm.Command) fsm.Result {
	var result fsm.Result
	for _, cmd := range cmds {
		result.Outcomes = append(result.Outcomes, fsm.Outcome{Reason: strconv.Itoa(cmd.(fsm.Ack).Partition)})
	}
	return result
}

func slowCommit(cmds []fsm.Command) (fsm.Result, error) {
	time.Sleep(time.Second)
	return namePartitions(cmds), nil
}

func TestAcks_EachCallerGetsItsOwnOutcomes(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		batcher := newAckBatcher(slowCommit)
		var wg sync.WaitGroup
		for i := range 5 {
			wg.Go(func() {
				cmds := []fsm.Command{fsm.Ack{Partition: 2 * i}, fsm.Ack{Partition: 2*i + 1}}
				got, err := batcher.send(t.Context(), cmds)
				if want := namePartitions(cmds); err != nil || !slices.Equal(got.Outcomes, want.Outcomes) {
					t.Errorf("send = %v, %v, want %v", got, err, want)
				}
			})
		}
		wg.Wait()
	})
}

func TestAcks_LingerCollectsOneBatch(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var sizes []int
		batcher := newAckBatcher(func(cmds []fsm.Command) (fsm.Result, error) {
			sizes = append(sizes, len(cmds))
			return namePartitions(cmds), nil
		})
		batcher.linger = func() time.Duration { return 75 * time.Millisecond }
		var wg sync.WaitGroup
		for i := range 5 {
			wg.Go(func() {
				time.Sleep(time.Duration(i) * time.Millisecond)
				if _, err := batcher.send(t.Context(), []fsm.Command{fsm.Ack{Partition: i}}); err != nil {
					t.Error(err)
				}
			})
		}
		wg.Wait()
		if want := []int{5}; !slices.Equal(sizes, want) {
			t.Errorf("batch sizes = %v, want %v", sizes, want)
		}
	})
}

func TestAcks_LingerGrowsWithNodesAndCopies(t *testing.T) {
	for _, tc := range []struct {
		nodes, copies int
		want          time.Duration
	}{
		{nodes: 5, copies: 0, want: 0},
		{nodes: 5, copies: 1, want: 0},
		{nodes: 5, copies: 101, want: 50 * time.Millisecond},
		{nodes: 30, copies: 2, want: 75 * time.Millisecond},
		{nodes: 100, copies: 1000, want: 100 * time.Millisecond},
	} {
		copying := &topology.Partition{Move: &topology.Move{Stage: topology.StagePrepare}}
		settling := &topology.Partition{Move: &topology.Move{Stage: topology.StageSettle}}
		partitions := append(slices.Repeat([]*topology.Partition{copying}, tc.copies), settling, &topology.Partition{})
		got := copyAckLinger(&topology.Topology{Nodes: make([]*topology.Node, tc.nodes), Partitions: partitions})
		if got != tc.want {
			t.Errorf("%d nodes and %d copies: linger = %v, want %v", tc.nodes, tc.copies, got, tc.want)
		}
	}
}

// A registration that outlived its sender could be committed days later, with the next acknowledgement. It would then
// bring back a node that has left, or replace the node's newer DataDir.
func TestAcks_CanceledCallerLeavesNothingBehind(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var committed []int
		batcher := newAckBatcher(func(cmds []fsm.Command) (fsm.Result, error) {
			for _, cmd := range cmds {
				committed = append(committed, cmd.(fsm.Ack).Partition)
			}
			return slowCommit(cmds)
		})
		send := func(partition int, timeout time.Duration) error {
			ctx, cancel := context.WithTimeout(t.Context(), timeout)
			defer cancel()
			_, err := batcher.send(ctx, []fsm.Command{fsm.Ack{Partition: partition}})
			return err
		}
		var first sync.WaitGroup
		first.Go(func() { _ = send(1, time.Minute) })
		synctest.Wait()
		if err := send(2, time.Millisecond); !errors.Is(err, topology.ErrUnavailable) {
			t.Errorf("a send that gives up before its turn: got %v, want ErrUnavailable", err)
		}
		first.Wait()
		if err := send(3, time.Minute); err != nil || !slices.Equal(committed, []int{1, 3}) {
			t.Errorf("committed %v with the error %v, want 1 and 3", committed, err)
		}
	})
}
