package revocation

import (
	"context"
	"errors"
	"fmt"
	"io"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/outcome"
	"github.com/skshohagmiah/clusterkit/internal/topology"
)

func TestRefusal_RefusesOnlyTheCallThatClosesACycle(t *testing.T) {
	const serving = 3
	cluster := &topology.Topology{ClusterID: "own"}
	var hooks Hooks
	var contexts [serving]context.Context
	var ends [serving]func()
	for i := range serving {
		move := &topology.Move{From: "a", To: "b", Stage: topology.StageRevoke}
		cluster.Partitions = append(cluster.Partitions, &topology.Partition{Move: move})
		contexts[i], ends[i] = hooks.Begin(t.Context(), i, func() *topology.Topology { return cluster })
	}
	cluster.Partitions = append(cluster.Partitions, new(topology.Partition))
	expect := func(from, to int, clusterID string, want error) {
		t.Helper()
		if err := Refusal(contexts[from], clusterID, to); err != want {
			t.Errorf("the call from %d to %d returned %v, want %v", from, to, err, want)
		}
	}

	expect(0, 0, "own", ErrRefused)
	expect(0, 0, "other", nil)
	expect(0, serving, "own", nil)
	expect(0, 1, "own", nil)
	expect(1, 2, "own", nil)
	expect(2, 0, "own", ErrRefused)
	expect(0, 1, "own", nil) // A refused call waits for nothing, so a retry of another call still may.
	ends[1]()
	expect(1, 1, "own", nil)
	expect(2, 0, "own", nil)
}

func TestIsOnlyCause(t *testing.T) {
	for err, want := range map[error]bool{
		nil:                                false,
		topology.ErrInvalid:                false,
		ErrRefused:                         true,
		fmt.Errorf("save: %v", ErrRefused): true,
		fmt.Errorf("demote: %w (%v)", io.EOF, ErrRefused):       false,
		outcome.Wrap(topology.ErrUnknown, ErrRefused):           true,
		errors.Join(ErrRefused, ErrRefused):                     true,
		fmt.Errorf("hook: %w", errors.Join(ErrRefused, io.EOF)): false,
	} {
		if got := IsOnlyCause(err); got != want {
			t.Errorf("IsOnlyCause(%v) = %t", err, got)
		}
	}
}
