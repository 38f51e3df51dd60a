package pod

import (
	"errors"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/testutil/kubeapi"
	"github.com/skshohagmiah/clusterkit/raftstore"
	"github.com/skshohagmiah/clusterkit/replica"
	"github.com/skshohagmiah/clusterkit/topology"
)

func TestScale_FailsNoWriteAndLosesNone(t *testing.T) {
	testSet(t, 3, func(t *testing.T, s *set) {
		s.writeDuring(0, func() {
			s.grow(9)
			s.WaitHealthy()

			s.slowDownCopies()
			surplus := s.shrink(3)
			if took := s.awaitExit(time.Hour, surplus...); took < slowCopy {
				t.Errorf("the pods have left within %v, so the copies were not slow", took)
			}
			for _, i := range surplus {
				if copies := s.copiesTo[i].Load(); copies > 0 {
					t.Errorf("the surplus pod %s has received %d copies", name(i), copies)
				}
			}
			s.speedUpCopies()

			s.awaitExit(shortGrace, s.shrink(1)...)
			s.grow(3)
			s.WaitHealthy()
		})
		s.expectMembers(0, 1, 2)
	})
}

// A StatefulSet with OrderedReady deletes the next pod only when the previous one is gone.
func TestScaleIn_WorksWithOneSignalAtATime(t *testing.T) {
	testSet(t, 4, func(t *testing.T, s *set) {
		s.api.Scale(0, 2)
		for _, i := range []int{3, 2} {
			s.deletePods(i)
			s.awaitExit(shortGrace, i)
		}
		s.expectMembers(0, 1)
	})
}

func TestScaleIn_WaitsForAPodThatRestarts(t *testing.T) {
	for _, size := range []int{2, 3} {
		t.Run(name(size), func(t *testing.T) {
			testSet(t, size, func(t *testing.T, s *set) {
				s.deletePods(0)
				s.awaitExit(shortGrace, 0)
				surplus := s.shrink(1)
				time.Sleep(90 * time.Second)
				s.createPods(0)
				s.awaitExit(5*time.Minute, surplus...)
				s.expectMembers(0)
			})
		})
	}
}

// The surplus pod has not registered since its start, but the cluster needs its vote and its data.
func TestScaleIn_RestartedPodWaitsForAQuorum(t *testing.T) {
	testSet(t, 2, func(t *testing.T, s *set) {
		s.Kill(0, 1)
		s.createPods(1)
		s.shrink(1)
		time.Sleep(90 * time.Second)
		s.createPods(0)
		s.awaitExit(5*time.Minute, 1)
		s.expectMembers(0)
	})
}

// The surplus pod registers first, confirms the leader, and gives up its vote before the others have registered.
func TestScaleIn_PodLeavesWhileTheOthersReturnFromACrash(t *testing.T) {
	testSet(t, 3, func(t *testing.T, s *set) {
		s.awaitExit(time.Hour, s.shrink(2)...)
		s.Kill(0, 1)
		s.api.Scale(0, 3)
		s.createPods(2)
		s.shrink(2)
		s.createPods(0, 1)
		s.awaitExit(5*time.Minute, 2)
		s.expectMembers(0, 1)
	})
}

func TestScaleIn_PodThatNeverJoinedExits(t *testing.T) {
	testSet(t, 3, func(t *testing.T, s *set) {
		s.initialMembers, s.lacksJoinAddr = []int{7, 8, 9}, true // None of them runs.
		s.grow(4)
		s.awaitExit(shortGrace, s.shrink(3)...)
		s.expectMembers(0, 1, 2)
	})
}

func TestScaleIn_PodWithTheVolumeOfAnEarlierClusterExits(t *testing.T) {
	testSet(t, 4, func(t *testing.T, s *set) {
		s.awaitExit(time.Hour, s.shrink(3)...)
		s.awaitExit(shortGrace, s.shrink(0)...)
		for i := range 3 {
			s.must(os.RemoveAll(s.DataDir(i)))
		}
		s.written = 0
		s.grow(3) // With node-3, JoinAddr could reveal its cluster, and the others would create none.
		s.WaitHealthy()
		s.grow(4)
		s.awaitExit(shortGrace, s.shrink(3)...)

		s.must(os.RemoveAll(s.DataDir(3)))
		s.grow(4)
		s.expectMembers(0, 1, 2, 3)
	})
}

func TestRestart_CostsOneReadAndNoFile(t *testing.T) {
	for _, size := range []int{1, 3} {
		t.Run(name(size), func(t *testing.T) {
			testSet(t, size, func(t *testing.T, s *set) {
				requests := s.api.Requests()
				s.deletePods(0)
				s.awaitExit(5*time.Second, 0) // Withdraw takes 4 s.
				if got := s.api.Requests() - requests; got != 1 {
					t.Errorf("the pod has made %d requests, want 1", got)
				}
				if _, err := os.Stat(filepath.Join(s.DataDir(0), recordFile)); err == nil {
					t.Error("the pod has recorded a leave")
				}
				s.createPods(0)
				s.expectMembers(span(0, size)...)
			})
		})
	}
}

func TestRestart_PodsTakeTurns(t *testing.T) {
	testSet(t, 3, func(t *testing.T, s *set) {
		s.writeDuring(0, func() {
			s.deletePods(1, 2)
			for _, i := range []int{2, 1} {
				s.awaitExit(shortGrace, i)
				time.Sleep(3 * time.Second)
				s.createPods(i)
			}
		})
		s.expectMembers(0, 1, 2)
	})
}

// The cluster cannot spare node-1 while node-2 is away, so node-1 still waits when it becomes surplus.
func TestRestart_TurnsIntoALeave(t *testing.T) {
	testSet(t, 3, func(t *testing.T, s *set) {
		s.Kill(0)
		time.Sleep(2 * time.Second)
		s.deletePods(2)
		time.Sleep(5 * time.Second)
		s.api.Scale(0, 2)
		s.createPods(0)
		s.awaitExit(time.Hour, 2)
		s.expectMembers(0, 1)
	})
}

func TestStopAll_KeepsTheDataAndCopiesNothing(t *testing.T) {
	for name, stop := range map[string]func(*kubeapi.Server){
		"no replicas":           func(api *kubeapi.Server) { api.Scale(0, 0) },
		"deleted":               func(api *kubeapi.Server) { api.DeleteSet(false) },
		"deleted in foreground": func(api *kubeapi.Server) { api.DeleteSet(true) },
	} {
		t.Run(name, func(t *testing.T) {
			testSet(t, 5, func(t *testing.T, s *set) {
				all := s.Running()
				s.slowDownCopies()
				stop(s.api)
				s.deletePods(all...)
				s.awaitExit(15*time.Second, all...)
				for _, i := range all {
					if copies := s.copiesTo[i].Load(); copies > 0 {
						t.Errorf("pod %d has received %d copies", i, copies)
					}
				}
				s.speedUpCopies()
				s.grow(5)
				s.expectMembers(all...)
			})
		})
	}
}

func TestScaleIn_WithoutTheAPILosesNothing(t *testing.T) {
	for name, fault := range map[string]int{
		"silent": kubeapi.Silent, "refused": http.StatusForbidden, "failing": http.StatusInternalServerError,
	} {
		t.Run(name, func(t *testing.T) {
			testSet(t, 3, func(t *testing.T, s *set) {
				s.api.Fail(fault)
				s.awaitExit(shortGrace, s.shrink(1)...)
				if !s.hasLogged("cannot tell whether this pod will return") {
					t.Error("the pods have not logged why they did not leave")
				}
				s.expectAdviceToScaleUp()
				s.grow(3)
				s.expectMembers(0, 1, 2)
				s.await("a new pod warns", func() bool { return s.hasLogged("a scale-in only stops this pod") })
			})
		})
	}
}

func TestScaleIn_OutlastsFaultsOfTheAPI(t *testing.T) {
	testSet(t, 4, func(t *testing.T, s *set) {
		s.slowDownCopies()
		s.api.Fail(http.StatusTooManyRequests)
		s.shrink(3)
		time.Sleep(5 * time.Second)
		s.api.Fail(0)
		time.Sleep(time.Second)
		s.api.Fail(kubeapi.Silent)
		s.awaitExit(time.Hour, 3)
		s.expectMembers(0, 1, 2)
	})
}

// An API server can refuse valid requests just after its start.
func TestScaleIn_OutlastsABriefRefusal(t *testing.T) {
	for _, status := range []int{http.StatusUnauthorized, http.StatusForbidden} {
		t.Run(http.StatusText(status), func(t *testing.T) {
			testSet(t, 3, func(t *testing.T, s *set) {
				s.api.Fail(status)
				surplus := s.shrink(1)
				time.Sleep(apiTimeout - 2*time.Second)
				s.api.Fail(0)
				s.awaitExit(time.Hour, surplus...)
				if s.hasLogged("cannot tell whether this pod will return") {
					t.Fatal("a pod has given up")
				}
				s.expectMembers(0)
			})
		})
	}
}

func TestRestart_DoesNotWaitForTheAPIWithoutAToken(t *testing.T) {
	testSet(t, 3, func(t *testing.T, s *set) {
		s.must(os.Remove(filepath.Join(s.accountDir, "token")))
		s.deletePods(2)
		s.awaitExit(apiTimeout, 2)
	})
}

func TestLeave_WaitsAsLongAsTheAPIAsks(t *testing.T) {
	testSet(t, 4, func(t *testing.T, s *set) {
		s.copyTime.Store(int64(5 * time.Minute))
		s.shrink(3)
		s.api.Throttle(8 * time.Second)
		before := s.api.Requests()
		time.Sleep(20 * time.Second)
		if got := s.api.Requests() - before; got != 3 {
			t.Errorf("the pod has sent %d requests in 20 s, want one every 8 s", got)
		}

		s.api.Scale(0, 4)
		s.api.Fail(0)
		s.awaitExit(2*time.Minute, 3)
		if !s.hasLogged("the leave is canceled") {
			t.Error("the pod has not noticed that it is wanted again")
		}
	})
}

func TestScaleIn_AsksAgainBeforeItGivesUp(t *testing.T) {
	testSet(t, 4, func(t *testing.T, s *set) {
		s.api.Throttle(3 * apiTimeout)
		s.shrink(3)
		s.api.Fail(0)
		s.awaitExit(time.Hour, 3)
		if s.hasLogged("cannot tell whether this pod will return") {
			t.Fatal("the pod has given up")
		}
		s.expectMembers(0, 1, 2)
	})
}

// beginSlowLeave lets four of five pods begin to leave. Their copies to the first pod take minutes.
func (s *set) beginSlowLeave() (surplus []int) {
	s.slowDownCopies()
	surplus = s.shrink(1)
	s.await("the pods leave", func() bool { return s.copiesTo[0].Load() > 0 })
	s.speedUpCopies() // The copies that have begun remain slow.
	return surplus
}

// returnAfterLeave creates the pods that do not run, and restarts those containers that complete an earlier leave.
func (s *set) returnAfterLeave(replicas int) {
	s.t.Helper()
	s.grow(replicas)
	time.Sleep(30 * time.Second)
	for i := range replicas {
		if errors.Is(s.Node(i).Err(), clusterkit.ErrLeft) {
			s.startContainers(i)
		}
	}
	s.expectMembers(span(0, replicas)...)
}

func TestLeave_EndsEarly(t *testing.T) {
	for name, interrupt := range map[string]func(s *set, surplus []int){
		"no pod is wanted": func(s *set, surplus []int) {
			s.api.Scale(0, 0)
			s.deletePods(0)
			s.awaitExit(20*time.Second, append(surplus, 0)...)
		},
		"the pods are deleted by force": func(s *set, surplus []int) {
			for _, i := range surplus {
				s.api.DeletePod(name(i), 0)
			}
			s.awaitExit(shortGrace, surplus...)
		},
		"the pods crash": func(s *set, surplus []int) { s.Kill(surplus...) },
	} {
		t.Run(name, func(t *testing.T) {
			testSet(t, 5, func(t *testing.T, s *set) {
				interrupt(s, s.beginSlowLeave())
				s.returnAfterLeave(5)
			})
		})
	}
}

func TestCanceledLeave_PodsTakeTurns(t *testing.T) {
	testSet(t, 7, func(t *testing.T, s *set) {
		s.writeDuring(0, func() {
			s.slowDownCopies()
			surplus := s.shrink(3)
			time.Sleep(15 * time.Second)
			s.api.Scale(0, 7)
			time.AfterFunc(shortGrace, s.speedUpCopies) // Any sooner, a stop could copy what the cluster cannot spare.
			s.replaceAsTheyExit(40*time.Second, surplus...)
		})
		s.expectMembers(span(0, 7)...)
	})
}

// A move to new volumes is rolled back, so the leaves of all pods that have data are canceled.
func TestCanceledLeave_PodsTakeTurnsAfterARollback(t *testing.T) {
	testSet(t, 3, func(t *testing.T, s *set) {
		const startup = 20 * time.Second
		s.copyTime.Store(int64(10 * time.Minute))
		s.api.Scale(3, 3)
		s.deletePods(0, 1, 2)
		s.createPods(3, 4, 5)
		time.Sleep(startup)
		s.api.Scale(0, 3)
		s.deletePods(3, 4, 5)
		old := []*container{s.App(0), s.App(1), s.App(2)}
		time.AfterFunc(startup, s.speedUpCopies)
		s.replaceAsTheyExit(startup, 0, 1, 2)
		slices.SortFunc(old, func(a, b *container) int { return a.exitedAt.Compare(b.exitedAt) })
		for i, c := range old[1:] {
			if gap := c.exitedAt.Sub(old[i].exitedAt); gap < startup {
				t.Errorf("a pod has exited %v after another, which was not back yet", gap)
			}
		}
		s.awaitExit(time.Hour, 3, 4, 5)
		s.expectMembers(0, 1, 2)
	})
}

// The cluster has only two nodes when node-1 is wanted again, and a write needs both.
func TestCanceledLeave_WaitsForThePodsThatHadLeft(t *testing.T) {
	testSet(t, 3, func(t *testing.T, s *set) {
		s.must(s.Node(0).Admin().Configure(t.Context(), clusterkit.Settings{MinInSyncReplicas: 2}))
		s.awaitExit(time.Hour, s.shrink(2)...)
		s.shrink(1)
		s.expectBlockedLeave(0, "min-in-sync-replicas")
		s.writeDuring(0, func() {
			s.api.Scale(0, 3)
			time.Sleep(time.Minute)
			s.createPods(2)
			s.replaceAsTheyExit(20*time.Second, 1)
		})
		s.expectMembers(0, 1, 2)
	})
}

// cancelLeaveWithoutATurn returns when node-1 and node-2 have canceled their leaves. The cluster can spare neither,
// because node-0 is down.
func (s *set) cancelLeaveWithoutATurn() {
	s.must(s.Node(0).Admin().PauseRebalancing(s.t.Context(), 0, "keeps the replicas in place"))
	s.shrink(1)
	time.Sleep(5 * time.Second)
	s.Kill(0)
	time.Sleep(5 * time.Second)
	s.api.Scale(0, 3)
	s.await("the leaves are canceled", func() bool { return strings.Count(s.logText(), "the leave is canceled") == 2 })
}

func TestCanceledLeave_WaitsAsLongAsTheGracePeriodAllows(t *testing.T) {
	testSet(t, 3, func(t *testing.T, s *set) {
		s.gracePeriod = 4 * time.Minute
		s.cancelLeaveWithoutATurn()
		time.Sleep(time.Minute)
		s.gracePeriod = shortGrace // The manual says so.
		s.deletePods(1)
		s.awaitExit(shortGrace, 1)
		if took := s.awaitExit(4*time.Minute, 2); took < 4*time.Minute-stopReserve {
			t.Errorf("the pod gave up after %v", took)
		}
	})
}

func TestUninstall_EndsThePodsThatLeave(t *testing.T) {
	// Of nine pods, those that leave can keep a quorum. Of four, the one that leaves cannot.
	for size, status := range map[int]int{4: http.StatusUnauthorized, 9: http.StatusForbidden} {
		t.Run(name(size), func(t *testing.T) {
			testSet(t, size, func(t *testing.T, s *set) {
				s.copyTime.Store(int64(10 * time.Minute))
				surplus := s.shrink(3)
				time.Sleep(15 * time.Second)
				s.api.Fail(status)
				s.deletePods(0, 1, 2)
				s.awaitExit(shortGrace, 0, 1, 2)
				if took := s.awaitExit(150*time.Second, surplus...); took < refusalTimeout {
					t.Errorf("the pods gave up after %v", took)
				}
				s.api.Fail(0)
				s.speedUpCopies()
				s.returnAfterLeave(size)
			})
		})
	}
}

// The two pods are wanted and up, but neither may count on the other to stay.
func TestUninstall_EndsThePodsThatWaitForTheirTurn(t *testing.T) {
	testSet(t, 3, func(t *testing.T, s *set) {
		s.cancelLeaveWithoutATurn()
		s.api.Fail(http.StatusUnauthorized)
		s.awaitExit(150*time.Second, 1, 2)
	})
}

// The topology of node-3 still lists the others as active.
func TestUninstall_NeedsNoQuorum(t *testing.T) {
	testSet(t, 4, func(t *testing.T, s *set) {
		s.copyTime.Store(int64(10 * time.Minute))
		s.shrink(3)
		time.Sleep(5 * time.Second)
		s.Kill(0, 1, 2)
		s.api.Fail(http.StatusUnauthorized)
		s.awaitExit(2*time.Minute, 3)
	})
}

func TestLeave_OutlastsARefusalWhileANodeStays(t *testing.T) {
	for name, down := range map[string][]int{"with a quorum": nil, "without": {1, 2}} {
		t.Run(name, func(t *testing.T) {
			testSet(t, 4, func(t *testing.T, s *set) {
				s.copyTime.Store(int64(5 * time.Minute))
				s.shrink(3)
				time.Sleep(5 * time.Second)
				s.api.Fail(http.StatusForbidden)
				s.Kill(down...)
				time.Sleep(2 * refusalTimeout)
				s.speedUpCopies()
				s.createPods(down...)
				s.awaitExit(time.Hour, 3)
				s.expectMembers(0, 1, 2)
			})
		})
	}
}

func TestLeave_HealthSaysWhatBlocksIt(t *testing.T) {
	testSet(t, 4, func(t *testing.T, s *set) {
		admin := s.Node(0).Admin()
		s.must(admin.PauseRebalancing(t.Context(), 0, "a test"))
		s.shrink(3)
		s.expectBlockedLeave(0, "node-3 cannot leave, because moves are paused")

		s.must(admin.Cordon(t.Context(), name(1)))
		s.must(admin.ResumeRebalancing(t.Context()))
		s.expectBlockedLeave(0, "cordoned")

		s.must(admin.Uncordon(t.Context(), name(1)))
		s.awaitExit(time.Hour, 3)
		s.expectMembers(0, 1, 2)
	})
}

// The wanted pods do not start, so the surplus ones are only cordoned.
func TestLeave_HealthSaysThatNoNodeStays(t *testing.T) {
	testSet(t, 3, func(t *testing.T, s *set) {
		s.api.Scale(3, 3)
		s.deletePods(0, 1, 2)
		s.expectBlockedLeave(0, "no node that stays is up")

		s.createPods(3, 4, 5)
		s.awaitExit(time.Hour, 0, 1, 2)
		s.expectMembers(3, 4, 5)
	})
}

func TestLeave_HealthSaysThatACopyHangs(t *testing.T) {
	testSet(t, 4, func(t *testing.T, s *set) {
		s.copyTime.Store(int64(3 * time.Hour))
		s.shrink(3)
		time.Sleep(14 * time.Minute)
		if s.Node(0).Health().Has(topology.ProblemLeaveBlocked) {
			t.Fatal(s.problems(0))
		}
		s.expectBlockedLeave(0, "no copy has ended for 15 minutes")
	})
}

// Two rounds of copies together outlast the limit for one. The placement depends on the order of the joins, so by
// default one round can be enough. If each of three nodes receives one copy at a time, six copies need two or more.
func TestLeave_WithLongCopiesIsNoProblem(t *testing.T) {
	testSet(t, 4, func(t *testing.T, s *set) {
		s.must(s.Node(0).Admin().Configure(t.Context(), clusterkit.Settings{NodeCopies: 1}))
		s.copyTime.Store(int64(10 * time.Minute))
		s.shrink(3)
		time.Sleep(16 * time.Minute)
		if len(s.Running()) != 4 || s.Node(0).Health().Has(topology.ProblemLeaveBlocked) {
			t.Fatalf("the pods %v run, with the problems %s", s.Running(), s.problems(0))
		}
	})
}

func TestLeave_WithSlowCopiesIsNoProblem(t *testing.T) {
	testSet(t, 5, func(t *testing.T, s *set) {
		s.slowDownCopies()
		s.shrink(2)
		s.await("the pods have left", func() bool {
			if s.Node(0).Health().Has(topology.ProblemLeaveBlocked) {
				t.Fatal(s.problems(0))
			}
			return len(s.Running()) == 2
		})
	})
}

// A tool applies both steps of the move to new volumes together, so no listed pod belongs to the cluster.
func TestNewList_FormsNoSecondCluster(t *testing.T) {
	testSet(t, 3, func(t *testing.T, s *set) {
		s.initialMembers = []int{3, 4, 5}
		s.api.Scale(3, 3)
		s.deletePods(0, 1, 2)
		s.createPods(3, 4, 5)
		s.awaitExit(time.Hour, 0, 1, 2)
		s.expectMembers(3, 4, 5)
	})
}

func TestStart_WarnsIfTheStatefulSetDoesNotExist(t *testing.T) {
	testSet(t, 1, func(t *testing.T, s *set) {
		const warning = "the StatefulSet does not exist"
		if s.hasLogged(warning) {
			t.Fatal("the control has warned")
		}
		s.api.DeleteSet(false)
		s.createPods(1)
		s.await("the pod warns", func() bool { return s.hasLogged(warning) })
	})
}

func TestLeave_EndsBeforeTheGracePeriod(t *testing.T) {
	for name, fault := range map[string]int{"with the API": 0, "without": kubeapi.Silent} {
		t.Run(name, func(t *testing.T) {
			testSet(t, 5, func(t *testing.T, s *set) {
				s.gracePeriod = 90 * time.Second
				s.copyTime.Store(int64(10 * time.Minute))
				surplus := s.shrink(1)
				s.api.Fail(fault)
				if took := s.awaitExit(s.gracePeriod, surplus...); took < s.gracePeriod-stopReserve {
					t.Errorf("the pods gave up after %v", took)
				}
				s.expectAdviceToScaleUp()
				s.api.Fail(0)
				s.speedUpCopies()
				s.returnAfterLeave(5)
			})
		})
	}
}

// The cluster has finished the leave by itself, but the node learns that only in its next pod.
func TestLeave_OfACrashedPodCostsItsSuccessorOneRestart(t *testing.T) {
	testSet(t, 4, func(t *testing.T, s *set) {
		s.slowDownCopies()
		s.shrink(3)
		s.Kill(3)
		s.expectMembers(0, 1, 2)

		s.speedUpCopies()
		s.grow(4)
		s.awaitEnd(3)
		s.startContainers(3)
		s.expectMembers(0, 1, 2, 3)
	})
}

func TestLeave_CancellationKeepsAnOperatorsCordon(t *testing.T) {
	testSet(t, 4, func(t *testing.T, s *set) {
		s.must(s.Node(3).Admin().Cordon(t.Context(), name(3)))
		intent := func() topology.NodeIntent { return s.Node(0).Snapshot().Node(name(3)).Intent }
		s.slowDownCopies()
		s.shrink(3)
		s.await("the pod leaves", func() bool { return intent() == topology.IntentLeave })
		s.api.Scale(0, 4)
		s.awaitExit(shortGrace, 3)
		if got := intent(); got != topology.IntentCordon {
			t.Errorf("the intent is %q, want the cordon", got)
		}
	})
}

func TestLeftNode_JoinsOnlyInAnotherPod(t *testing.T) {
	testSet(t, 4, func(t *testing.T, s *set) {
		s.must(s.App(0).notes.Set(t.Context(), "deleted", "text"))
		s.must(s.Node(3).Leave(t.Context())) // as "clusterkit leave" does
		s.awaitEnd(3)
		s.must(s.App(0).notes.Delete(t.Context(), "deleted"))

		for range 2 {
			s.startContainers(3)
			s.awaitEnd(3)
			err := s.App(3).err
			if !errors.Is(err, clusterkit.ErrLeft) || !strings.Contains(err.Error(), "delete the pod") {
				t.Fatalf("a restarted container has returned %v, want ErrLeft with advice", err)
			}
		}

		s.createPods(3)
		s.expectMembers(0, 1, 2, 3)
		s.api.Scale(3, 1) // The node that has returned now serves everything.
		s.deletePods(0, 1, 2)
		s.awaitExit(time.Hour, 0, 1, 2)
		s.expectMembers(3)
		if _, err := s.App(3).notes.Get(t.Context(), "deleted"); !errors.Is(err, replica.ErrNotFound) {
			t.Errorf("reading a key that was deleted in the node's absence has returned %v, want ErrNotFound", err)
		}
	})
}

// With wiped volumes, node-0 and node-1 would be a majority of the initial members without a cluster.
func TestLeftNodes_NeverFormASecondCluster(t *testing.T) {
	testSet(t, 3, func(t *testing.T, s *set) {
		s.api.Scale(2, 1)
		s.deletePods(0, 1)
		s.awaitExit(time.Hour, 0, 1)
		s.Partition(2)
		s.grow(3)
		time.Sleep(time.Minute)
		s.Heal()
		s.expectMembers(0, 1, 2)
	})
}

// A copied volume may hold the record of its original's pod.
func TestRefusedNode_KeepsItsMarker(t *testing.T) {
	testSet(t, 3, func(t *testing.T, s *set) {
		s.Kill(2)
		marker := []byte(raftstore.RefusalPrefix + "it is a copy")
		s.must(os.WriteFile(filepath.Join(s.DataDir(2), raftstore.LeaveMarkerFile), marker, 0o600))
		s.must(os.WriteFile(filepath.Join(s.DataDir(2), "leaving-pod.json"), []byte(`{"pod_uid":"other"}`), 0o600))
		for range 2 {
			s.createPods(2)
			s.awaitEnd(2)
			if err := s.App(2).err; !errors.Is(err, clusterkit.ErrRefused) {
				t.Fatalf("a new pod has returned %v, want ErrRefused", err)
			}
		}
	})
}

// In release 0.1.0, a node that has bootstrapped a second cluster writes the same marker as one that has left.
func TestLeftNode_UnexplainedMarkerStays(t *testing.T) {
	testSet(t, 3, func(t *testing.T, s *set) {
		s.Kill(2)
		s.must(os.WriteFile(filepath.Join(s.DataDir(2), raftstore.LeaveMarkerFile), []byte("wipe it"), 0o600))
		for range 2 {
			s.createPods(2)
			s.awaitEnd(2)
			if err := s.App(2).err; err == nil || !strings.Contains(err.Error(), "wipe it") {
				t.Fatalf("a new pod has returned %v, want the marker's reason", err)
			}
		}
	})
}
