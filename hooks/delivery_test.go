package hooks

import (
	"context"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	public "github.com/skshohagmiah/clusterkit/topology"
)

func TestNeedsDelivery(t *testing.T) {
	t.Parallel()
	none := topology.Assignment{Role: topology.RoleNone}
	learner := topology.Assignment{Role: topology.RoleLearner, Session: 7, Incarnation: 1}
	nextSession := topology.Assignment{Role: topology.RoleLearner, Session: 9, Incarnation: 1}
	replica := topology.Assignment{Role: topology.RoleReplica, Session: 7, Incarnation: 1}
	restarted := topology.Assignment{Role: topology.RoleReplica, Session: 7, Incarnation: 2}
	for _, tc := range []struct {
		name                             string
		delivered, attempted, assignment topology.Assignment
		pendingHooks                     int
		want                             bool
	}{
		{"no role before or after", none, topology.Assignment{}, none, 0, false},
		{"no role, new hook", none, topology.Assignment{}, none, 1, false},
		{"first copy", none, topology.Assignment{}, learner, 0, true},
		{"unchanged", replica, topology.Assignment{}, replica, 0, false},
		{"unchanged, new hook", replica, topology.Assignment{}, replica, 1, true},
		{"learner became in-sync", learner, topology.Assignment{}, replica, 1, true},
		{"new session", learner, topology.Assignment{}, nextSession, 0, true},
		{"the node restarted", replica, topology.Assignment{}, restarted, 0, true},
		{"role removed", replica, topology.Assignment{}, none, 0, true},
		{"a call failed", none, learner, learner, 1, true},
		{"role removed during an attempt", none, learner, none, 1, true},
		{"previous role restored during an attempt", replica, learner, replica, 0, true},
	} {
		if got := needsDelivery(tc.delivered, tc.attempted, tc.assignment, tc.pendingHooks); got != tc.want {
			t.Errorf("%s: got %v, want %v", tc.name, got, tc.want)
		}
	}
}

func TestApplicableHooks_ChangeFuncsOnlyForLearner(t *testing.T) {
	t.Parallel()
	transitions := []TransitionFunc{func(context.Context, Transition) error { return nil }}
	changes := []ChangeFunc{func(string, *public.Node, *public.Node) {}}
	for _, role := range []topology.Role{
		topology.RoleNone, topology.RoleLearner, topology.RoleReplica, topology.RolePrimary, topology.RoleRevoked,
		topology.RoleLeaving,
	} {
		gotTransitions, gotChanges := applicableHooks(topology.Assignment{Role: role}, transitions, changes)
		wantChanges := 0
		if role == topology.RoleLearner {
			wantChanges = 1
		}
		if len(gotTransitions) != 1 || len(gotChanges) != wantChanges {
			t.Errorf("%s: got %d TransitionFuncs and %d ChangeFuncs, want 1 and %d",
				role, len(gotTransitions), len(gotChanges), wantChanges)
		}
	}
}

func TestRetryDelay_GrowsExponentiallyUpToLimit(t *testing.T) {
	t.Parallel()
	for attempt := 1; attempt < 100; attempt++ {
		limit := min(backoffMin<<min(attempt-1, 20), backoffMax)
		if got := retryDelay(attempt); got < limit/2 || got > limit {
			t.Errorf("attempt %d: %v, want %v to %v", attempt, got, limit/2, limit)
		}
	}
}
