package propose

import (
	"context"
	"errors"
	"math"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/textcheck"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

// slowLeader takes a fixed time for each proposal, and records the sizes of the proposals.
type slowLeader struct {
	latency time.Duration

	mu    sync.Mutex
	sizes []int
}

func (l *slowLeader) propose(ctx context.Context, cmds ...fsm.Command) (fsm.Result, error) {
	l.mu.Lock()
	l.sizes = append(l.sizes, len(cmds))
	l.mu.Unlock()
	select {
	case <-time.After(l.latency):
		return namePartitions(cmds), nil
	case <-ctx.Done():
		return fsm.Result{}, topology.ErrUnavailable
	}
}

func (l *slowLeader) expectSizes(t *testing.T, want ...int) {
	t.Helper()
	l.mu.Lock()
	defer l.mu.Unlock()
	if !slices.Equal(l.sizes, want) {
		t.Errorf("proposal sizes = %v, want %v", l.sizes, want)
	}
}

// startOutbox runs an outbox until the test ends.
func startOutbox(t *testing.T, propose func(context.Context, ...fsm.Command) (fsm.Result, error)) *Outbox {
	outbox := NewOutbox(propose)
	var running sync.WaitGroup
	running.Go(func() { _ = outbox.Run(t.Context()) })
	t.Cleanup(running.Wait)
	return outbox
}

func TestOutbox_SharesProposals(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		leader := &slowLeader{latency: 2 * time.Millisecond}
		outbox := startOutbox(t, leader.propose)
		posted := []PostedAck{outbox.Post(fsm.Ack{})}
		time.Sleep(time.Millisecond)
		leader.expectSizes(t, 1) // The first one does not wait.
		for i := range maxAcksPerProposal + 5 {
			posted = append(posted, outbox.Post(fsm.Ack{Partition: i + 1}))
		}
		for i, ack := range posted {
			result, err := ack.Wait(t.Context())
			if err != nil || len(result.Outcomes) != 1 || result.Outcomes[0].Reason != strconv.Itoa(i) {
				t.Fatalf("acknowledgement %d: wait = %v, %v, want its own outcome", i, result, err)
			}
		}
		leader.expectSizes(t, 1, maxAcksPerProposal, 5)
	})
}

// A leader that hangs delays only the acknowledgements that it has received. Their repetitions do not pile up, and
// are proposed again after the timeout.
func TestOutbox_LeaderHangs(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		leader := &slowLeader{latency: time.Hour}
		outbox := startOutbox(t, leader.propose)
		first := outbox.Post(fsm.Ack{Partition: 1})
		time.Sleep(time.Millisecond)
		outbox.Post(fsm.Ack{Partition: 1})
		outbox.Post(fsm.Ack{Partition: 2})
		outbox.Post(fsm.Ack{Partition: 2})
		time.Sleep(maxAckDelay)
		leader.expectSizes(t, 1, 1)

		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := first.Wait(ctx); !errors.Is(err, topology.ErrUnknown) {
			t.Errorf("wait with a deadline = %v, want ErrUnknown", err)
		}
		if _, err := first.Wait(t.Context()); !errors.Is(err, topology.ErrUnavailable) {
			t.Errorf("wait = %v, want the error of the proposal", err)
		}
		outbox.Post(fsm.Ack{Partition: 1})
		time.Sleep(time.Millisecond)
		leader.expectSizes(t, 1, 1, 1)
	})
}

func TestOutbox_ResponseWithoutOutcomes(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		outbox := startOutbox(t, func(context.Context, ...fsm.Command) (fsm.Result, error) { return fsm.Result{}, nil })
		if _, err := outbox.Post(fsm.Ack{}).Wait(t.Context()); !errors.Is(err, topology.ErrUnknown) {
			t.Errorf("wait = %v, want ErrUnknown", err)
		}
	})
}

// The cluster port accepts any proposal that is smaller than the largest value of the custom data.
func TestOutbox_LargestProposalFits(t *testing.T) {
	ack := fsm.Ack{
		Partition: topology.MaxPartitions, Node: strings.Repeat("n", textcheck.MaxIDBytes),
		Incarnation: math.MaxUint64, Session: math.MaxUint64, Step: fsm.AckReleased,
	}
	encoded, err := fsm.EncodeEntry(fsm.Entry{Commands: slices.Repeat([]fsm.Command{ack}, maxAcksPerProposal)})
	if err != nil || len(encoded) > topology.MaxDataValue {
		t.Errorf("got %d bytes and %v, want at most %d", len(encoded), err, topology.MaxDataValue)
	}
}
