package pod

// These tests follow the advice of docs/kubernetes.md, docs/problems.md and package statefulset for the cases that need
// an operator.

import (
	"os"
	"slices"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
)

func TestManual_ReturnToThePreviousSizeAfterZero(t *testing.T) {
	testSet(t, 5, func(t *testing.T, s *set) {
		s.awaitExit(shortGrace, s.shrink(0)...)
		s.grow(2)
		s.expectAdviceToScaleUp()

		s.grow(5)
		s.WaitHealthy()
		s.awaitExit(time.Hour, s.shrink(2)...)
		s.expectMembers(0, 1)
	})
}

func TestManual_RemoveASurplusPodThatWasDown(t *testing.T) {
	testSet(t, 3, func(t *testing.T, s *set) {
		s.Kill(2)
		s.awaitExit(time.Hour, s.shrink(1)...)
		time.Sleep(5 * time.Minute)
		if s.Node(0).Snapshot().Node(name(2)) == nil {
			t.Fatal("the cluster has removed the node by itself, so the manual needs no advice")
		}

		s.must(s.Node(0).Admin().RemoveNode(t.Context(), name(2), true))
		s.expectMembers(0)
		s.must(s.write(0))
	})
}

// The pod that stays cannot remove the other, because it has no quorum.
func TestManual_ScaleUpForASurplusPodThatWasDown(t *testing.T) {
	testSet(t, 2, func(t *testing.T, s *set) {
		s.Kill(1)
		s.shrink(1)
		s.expectAdviceToScaleUp()

		s.grow(2)
		s.expectMembers(0, 1)
		s.awaitExit(time.Hour, s.shrink(1)...)
		s.expectMembers(0)
	})
}

func TestManual_DeleteASurplusPodThatCannotReachItsCluster(t *testing.T) {
	testSet(t, 4, func(t *testing.T, s *set) {
		s.Kill(3)
		s.Partition(3)
		s.createPods(3)
		s.shrink(3)
		time.Sleep(5 * time.Minute)
		if !slices.Contains(s.Running(), 3) {
			t.Fatal("the pod has not waited for its cluster")
		}

		s.gracePeriod = shortGrace
		s.deletePods(3)
		s.awaitExit(shortGrace, 3)
	})
}

func TestManual_BeginWithAListOfOne(t *testing.T) {
	testSet(t, 1, func(t *testing.T, s *set) {
		s.grow(3)
		s.expectMembers(0, 1, 2)

		s.initialMembers = []int{0, 1, 2} // With the list of one, node-0 would now create a second cluster.
		s.Kill(0)
		s.must(os.RemoveAll(s.DataDir(0)))
		s.createPods(0)
		s.expectMembers(0, 1, 2)
	})
}

func TestManual_MinimumOfTwoKeepsTheSecondPod(t *testing.T) {
	testSet(t, 3, func(t *testing.T, s *set) {
		s.must(s.Node(0).Admin().Configure(t.Context(), clusterkit.Settings{MinInSyncReplicas: 2}))
		s.writeDuring(0, func() {
			surplus := s.shrink(1)
			time.Sleep(3 * time.Minute)
			s.expectBlockedLeave(0, "min-in-sync-replicas is 2")
			if !slices.ContainsFunc(s.Running(), func(i int) bool { return i > 0 }) {
				t.Error("both pods have left, so a write has only one replica")
			}

			s.must(s.Node(0).Admin().Configure(t.Context(), clusterkit.Settings{MinInSyncReplicas: 1}))
			s.awaitExit(time.Hour, surplus...)
		})
		s.expectMembers(0)
	})
}

func TestManual_MoveToNewVolumes(t *testing.T) {
	testSet(t, 3, func(t *testing.T, s *set) {
		s.grow(6)
		s.expectMembers(span(0, 6)...)

		s.initialMembers = []int{3, 4, 5} // The new list also starts a rollout.
		s.api.Scale(3, 3)
		s.deletePods(0, 1, 2)
		for _, i := range []int{5, 4, 3} {
			s.deletePods(i)
			s.awaitExit(shortGrace, i)
			s.createPods(i)
			s.must(s.Node(i).WaitReady(t.Context()))
		}
		s.awaitExit(time.Hour, 0, 1, 2)
		s.expectMembers(3, 4, 5)
	})
}
