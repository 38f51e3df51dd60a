package store_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/testutil/memdb"
	"github.com/skshohagmiah/clusterkit/raftstore/recovery"
	"github.com/skshohagmiah/clusterkit/topology"
)

// snapshotVolume copies the DataDir and the database of a node. The result puts both back.
func (l *lab) snapshotVolume(node int) (restore func()) {
	l.t.Helper()
	time.Sleep(time.Second) // The node finishes its record.
	dump, volume := l.databases[node].Dump(), l.t.TempDir()
	if err := os.CopyFS(volume, os.DirFS(l.DataDir(node))); err != nil {
		l.t.Fatal(err)
	}
	return func() {
		l.databases[node].Replace(dump)
		if err := errors.Join(os.RemoveAll(l.DataDir(node)), os.CopyFS(l.DataDir(node), os.DirFS(volume))); err != nil {
			l.t.Fatal(err)
		}
	}
}

// cutPower kills all nodes, a moment after the last write.
func (l *lab) cutPower() {
	time.Sleep(100 * time.Millisecond)
	l.Kill(l.Running()...)
}

// holdersOf returns the nodes that have a partition, beginning with its primary, and then the others.
func (l *lab) holdersOf(partition int) (holders, others []int) {
	p := l.latest().Partitions[partition]
	holders = []int{indexOf(p.Primary)}
	for node := range l.Len() {
		if id := fmt.Sprint("node-", node); p.Replica(id) == nil {
			others = append(others, node)
		} else if id != p.Primary {
			holders = append(holders, node)
		}
	}
	return holders, others
}

// serves reports whether a node answers a read in a partition.
func (l *lab) serves(node, partition int) bool {
	ctx, cancel := context.WithTimeout(l.t.Context(), 100*time.Millisecond)
	defer cancel()
	return l.App(node).Read(ctx, l.keyIn(partition, "key"), func(int) error { return nil }) == nil
}

// leaveAlone restarts a cluster of five so that one replica of partition 0 is in sync, and the two others are down.
func (l *lab) leaveAlone(holders, others []int, whileDown func()) {
	l.t.Helper()
	l.cutPower()
	whileDown()
	l.start(others[0], others[1], holders[0])
	// If the leader has failed the nodes one by one, another replica was the last to be in sync.
	if time.Sleep(10 * time.Second); l.latest().Partitions[0].Primary != fmt.Sprint("node-", holders[0]) {
		l.t.Fatalf("node-%d is not the primary: %+v", holders[0], l.latest().Partitions[0])
	}
}

// stopLastReplica stops a node although no other has its partitions.
func (l *lab) stopLastReplica(node int) {
	l.t.Helper()
	if err := l.Stop(node); err != nil && !strings.Contains(err.Error(), "offline until a stopped node returns") {
		l.t.Fatal(err)
	}
}

func TestOldVolume_LosesInEveryOrderOfThreeStarts(t *testing.T) {
	for _, order := range [][]int{{0, 1, 2}, {0, 2, 1}, {1, 0, 2}, {1, 2, 0}, {2, 0, 1}, {2, 1, 0}} {
		for _, gap := range []time.Duration{0, 20 * time.Second} {
			t.Run(fmt.Sprint(order, gap), func(t *testing.T) {
				run(t, setup{}, func(t *testing.T, l *lab) {
					l.fill("before")
					holders, _ := l.holdersOf(0)
					restore := l.snapshotVolume(holders[1])
					l.mustWrite(l.keyIn(0, "after"), "value") // No link connects the two followers.
					l.cutPower()
					restore()
					for _, i := range order {
						l.start(holders[i])
						time.Sleep(gap)
					}
				})
			})
		}
	}
}

func TestOldVolume_LosesIfItIsTheLastInSync(t *testing.T) {
	for name, leave := range map[string]func(l *lab, node int){
		"crash": func(l *lab, node int) { l.Kill(node) },
		"stop":  func(l *lab, node int) { l.stop(node) },
	} {
		for _, witness := range []int{1, 2} {
			t.Run(fmt.Sprint(name, witness), func(t *testing.T) {
				run(t, setup{}, func(t *testing.T, l *lab) {
					restore := l.snapshotVolume(0)
					l.fill("after")
					for _, node := range []int{2, 1, 0} {
						time.Sleep(5 * time.Second)
						leave(l, node)
					}
					restore()
					l.start(0, witness)
					time.Sleep(20 * time.Second)
					l.start(3 - witness)
				})
			})
		}
	}
}

// The third node objects while the others still wait to register. If they registered as intact, they could be in sync
// without it for a moment, and only an operator could then promote it.
func TestOldVolume_TwoLoseAgainstTheThirdNode(t *testing.T) {
	refuseIntactReturn := func(e topology.Event) {
		if e.Kind == topology.EventNodeRejoin && e.Node.ID != "node-2" && !strings.Contains(e.Cause, "lost its data") {
			t.Errorf("an old volume has registered as intact: %v", e)
		}
	}
	s := setup{beforeStart: func(node *clusterkit.ClusterKit) { node.OnEvent(refuseIntactReturn) }}
	run(t, s, func(t *testing.T, l *lab) {
		first, second := l.snapshotVolume(0), l.snapshotVolume(1)
		l.fill("after")
		l.cutPower()
		first()
		second()
		l.start(0, 1, 2)
	})
}

func TestOldVolume_WaitsAmongNodesThatNeverHadThePartition(t *testing.T) {
	for name, during := range map[string]func(l *lab, holders []int){
		"for long": func(*lab, []int) { time.Sleep(15 * time.Minute) },
		"through further crashes": func(l *lab, holders []int) {
			for range 4 { // Each start advances the bookmark.
				l.start(holders[0])
				time.Sleep(time.Minute)
			}
		},
		"through a clean stop": func(l *lab, holders []int) {
			l.stopLastReplica(holders[0])
			l.start(holders[0])
		},
		"with a witness that has lost its DataDir": func(l *lab, holders []int) {
			l.databases[holders[2]].Replace(memdb.Contents{})
			if err := os.RemoveAll(l.DataDir(holders[2])); err != nil {
				l.t.Fatal(err)
			}
			l.start(holders[2])
			time.Sleep(2 * time.Minute)
		},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, setup{nodes: 5, partitions: 1}, func(t *testing.T, l *lab) {
				holders, others := l.holdersOf(0)
				restore := l.snapshotVolume(holders[0])
				l.fill("after")
				l.leaveAlone(holders, others, restore)
				during(l, holders)
				if time.Sleep(10 * time.Second); l.serves(holders[0], 0) || l.loads() > 0 {
					t.Errorf("the old volume serves, or %d replicas have copied it", l.loads())
				}
				l.start(holders[1], holders[2])
			})
		})
	}
}

func TestOldVolume_FromAfterACleanStopWaitsToo(t *testing.T) {
	run(t, setup{nodes: 5, partitions: 1}, func(t *testing.T, l *lab) {
		holders, others := l.holdersOf(0)
		old := holders[0]
		l.stop(old)
		restore := l.snapshotVolume(old)
		l.start(old)
		l.awaitHealth()
		l.fill("after")
		l.cutPower()
		restore()
		// The cluster refuses a DataDir until it counts more starts than the one that it knows.
		l.start(old)
		l.stop(old)
		l.leaveAlone(holders, others, func() {})
		if l.serves(old, 0) {
			t.Error("the old volume serves")
		}
		l.start(holders[1:]...)
		l.await("the loss is found", time.Minute, func() bool { return l.latest().Partitions[0].Primary == "" })
		if err := l.Node(old).Admin().PromoteReplica(t.Context(), fmt.Sprint("node-", holders[1])); err != nil {
			t.Fatal(err)
		}
	})
}

func TestInquiry_EndsWithAWitnessOrAnOperator(t *testing.T) {
	type ending func(l *lab, admin clusterkit.Admin, holders []int) error
	id := func(node int) string { return fmt.Sprint("node-", node) }
	for name, end := range map[string]ending{
		"a witness returns": func(l *lab, _ clusterkit.Admin, holders []int) error { return l.Start(holders[1]) },
		"a witness returns with an empty database": func(l *lab, _ clusterkit.Admin, holders []int) error {
			l.databases[holders[1]].Replace(memdb.Contents{})
			return l.Start(holders[1])
		},
		"promote": func(l *lab, admin clusterkit.Admin, holders []int) error {
			return admin.PromoteReplica(l.t.Context(), id(holders[0]))
		},
		"promote the partition": func(l *lab, admin clusterkit.Admin, holders []int) error {
			return admin.PromoteReplica(l.t.Context(), id(holders[0]), "partition-0")
		},
		"promote on the node itself": func(l *lab, _ clusterkit.Admin, holders []int) error {
			return l.Node(holders[0]).Admin().PromoteReplica(l.t.Context(), id(holders[0]))
		},
		"remove the witnesses": func(l *lab, admin clusterkit.Admin, holders []int) error {
			return errors.Join(admin.RemoveNode(l.t.Context(), id(holders[1]), true),
				admin.RemoveNode(l.t.Context(), id(holders[2]), true))
		},
		"a minimum of 1": func(l *lab, admin clusterkit.Admin, _ []int) error {
			return admin.Configure(l.t.Context(), clusterkit.Settings{MinInSyncReplicas: 1})
		},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, setup{nodes: 5, partitions: 1}, func(t *testing.T, l *lab) {
				l.fill("key")
				holders, others := l.holdersOf(0)
				l.leaveAlone(holders, others, func() {})
				epoch := l.latest().Partitions[0].Epoch
				time.Sleep(3 * time.Minute)
				l.checkWaitIsExplained(holders, others[0])
				if l.serves(holders[0], 0) || l.latest().Partitions[0].Epoch != epoch {
					t.Fatalf("the node does not wait as the primary: %+v", l.latest().Partitions[0])
				}
				if err := end(l, l.Node(others[0]).Admin(), holders); err != nil {
					t.Fatal(err)
				}
				l.await("the node serves", 3*time.Second, func() bool { return l.serves(holders[0], 0) })
				l.insist(l.keyIn(0, "later"), "value", time.Minute)
				if name != "remove the witnesses" {
					l.start(holders[1:]...)
				}
			})
		})
	}
}

// checkWaitIsExplained fails the test unless health names the ways out, and no node is suspended.
func (l *lab) checkWaitIsExplained(holders []int, observer int) {
	l.t.Helper()
	want := fmt.Sprintf("start node-%d or node-%d, or accept a possible loss of writes with clusterkit promote node-%d",
		holders[1], holders[2], holders[0])
	problems := l.Node(observer).Health().Problems
	explains := func(p topology.Problem) bool {
		return p.Severity == topology.SeverityCritical && p.Advice == want && strings.Contains(p.Message, "partition-0")
	}
	blames := func(p topology.Problem) bool {
		return p.Kind == topology.ProblemSuspended || p.Kind == topology.ProblemHookFailing
	}
	if !slices.ContainsFunc(problems, explains) || slices.ContainsFunc(problems, blames) {
		l.t.Errorf("got the problems %+v, want the advice %q, and no blame", problems, want)
	}
}

func TestInquiry_WaitsForEachPartitionSeparately(t *testing.T) {
	run(t, setup{nodes: 5, partitions: 16}, func(t *testing.T, l *lab) {
		l.fill("key")
		holders, others := l.holdersOf(0)
		before := l.latest()
		id, _, _ := strings.Cut(l.databases[holders[0]].Dump().Bookmark, ".")
		l.cutPower()
		l.start(others[0], others[1], holders[0])
		time.Sleep(10 * time.Second)
		for index, p := range l.latest().Partitions {
			running := topology.Partition{Replicas: slices.Clone(before.Partitions[index].Replicas)}
			running.Replicas = slices.DeleteFunc(running.Replicas, func(r topology.Replica) bool {
				return slices.Contains(holders[1:], indexOf(r.Node))
			})
			if got, want := l.serves(indexOf(p.Primary), index), len(running.Replicas) > 1; got != want {
				t.Errorf("%s is served: got %v, want %v", p.ID, got, want)
			}
		}
		l.start(holders[0]) // It has served since its last start, and must not take that for a rollback.
		time.Sleep(10 * time.Second)
		l.start(holders[1:]...)
		if l.awaitHealth(); !strings.HasPrefix(l.databases[holders[0]].Dump().Bookmark, id) {
			t.Error("a sound volume was reported as lost")
		}
	})
}

func TestInquiry_NeedsNoWitnessAfterACleanStop(t *testing.T) {
	run(t, setup{nodes: 5, partitions: 1}, func(t *testing.T, l *lab) {
		l.fill("key")
		holders, others := l.holdersOf(0)
		for _, node := range others { // They get no copy.
			if err := l.Node(node).Admin().Cordon(t.Context(), fmt.Sprint("node-", node)); err != nil {
				t.Fatal(err)
			}
		}
		l.Kill(holders[1:]...)
		l.await("it is alone", time.Minute, func() bool { return l.latest().Partitions[0].InSync() == 1 })
		l.stopLastReplica(holders[0])
		l.start(holders[0])
		l.await("the node serves", 3*time.Second, func() bool { return l.serves(holders[0], 0) })
		l.start(holders[1:]...)
	})
}

func TestInquiry_LetsWritesResumeSoonAfterAPowerFailure(t *testing.T) {
	for _, returning := range [][]int{{0, 1, 2}, {0, 1}} {
		t.Run(fmt.Sprint(returning), func(t *testing.T) {
			run(t, setup{}, func(t *testing.T, l *lab) {
				l.fill("before")
				l.cutPower()
				began := time.Now()
				l.start(returning...)
				for partition := range 6 {
					l.insist(l.keyIn(partition, "after"), "value", time.Minute)
				}
				taken := time.Since(began)
				if t.Log("writes have resumed after", taken); taken > 5*time.Second {
					t.Error("want at most 5s")
				}
				l.start(2)
			})
		})
	}
}

func TestInquiry_NeedsNoWitnessAfterARecovery(t *testing.T) {
	run(t, setup{}, func(t *testing.T, l *lab) {
		l.fill("key")
		l.cutPower()
		stopped, err := recovery.OpenStopped(l.DataDir(0), "node-0")
		if err != nil {
			t.Fatal(err)
		}
		plan, err := stopped.State().PlanRecovery(nil)
		if err == nil {
			_, err = stopped.Recover(plan, time.Now())
		}
		if err := errors.Join(err, stopped.Close()); err != nil {
			t.Fatal(err)
		}
		for range 2 {
			l.start(0)
			l.await("the node serves", 5*time.Second, func() bool { return l.serves(0, 0) })
		}
		for _, node := range []int{1, 2} {
			l.databases[node].Replace(memdb.Contents{})
			if err := os.RemoveAll(l.DataDir(node)); err != nil {
				t.Fatal(err)
			}
		}
		l.start(1, 2)
	})
}
