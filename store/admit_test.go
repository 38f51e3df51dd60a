package store_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"reflect"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/internal/testutil/memdb"
	"github.com/skshohagmiah/clusterkit/ring"
	"github.com/skshohagmiah/clusterkit/store"
)

const importedPartitions = 8

// The ways in which three nodes form a cluster.
var (
	byBootstrap clustertest.Option = func(i int, o *clusterkit.Options) {
		if o.Bootstrap, o.JoinAddr = i == 0, ""; i > 0 {
			o.JoinAddr = "10.0.0.1:8080"
		}
	}
	byList clustertest.Option = func(_ int, o *clusterkit.Options) {
		o.Bootstrap, o.JoinAddr = false, ""
		o.InitialMembers = []string{"node-0=10.0.0.1:8080", "node-1=10.0.0.2:8080", "node-2=10.0.0.3:8080"}
	}
	byDiscovery clustertest.Option = func(_ int, o *clusterkit.Options) {
		o.Bootstrap, o.JoinAddr, o.BootstrapExpect = false, "10.0.0.1:8080,10.0.0.2:8080,10.0.0.3:8080", 3
	}
	formations = map[string]clustertest.Option{"list": byList, "discovery": byDiscovery}
)

// runUnformed is like run, but starts no node and checks nothing.
func runUnformed(t *testing.T, formation clustertest.Option, test func(t *testing.T, l *lab)) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		l := &lab{t: t, values: make(map[string]string)}
		l.Cluster = clustertest.NewCluster(t, 0, func(node *clusterkit.ClusterKit) *store.Store {
			replicated, err := store.New(node, &l.databases[indexOf(node.GetMyNodeID())], store.Options{})
			if err != nil {
				t.Error(err)
			}
			return replicated
		}, formation, func(_ int, o *clusterkit.Options) { o.Config.PartitionCount = importedPartitions })
		test(t, l)
	})
}

// giveRows puts rows into the database of a node, as a program without a cluster would.
func (l *lab) giveRows(node int) {
	locator, err := ring.NewLocator(ring.XXHash64, importedPartitions)
	if err != nil {
		l.t.Fatal(err)
	}
	for i := range 40 {
		key := fmt.Sprint("row-", i)
		l.databases[node].Store([]store.Change{{Partition: locator.Locate(key), Key: key, Data: []byte("value")}})
		l.values[key] = "value"
	}
}

// wantRefusal starts nodes. Within a minute, one must stop with ErrRefused and a text, and no database may change.
func (l *lab) wantRefusal(text string, nodes ...int) {
	l.t.Helper()
	before := make(map[int]memdb.Contents)
	for _, i := range nodes {
		before[i] = l.databases[i].Dump()
	}
	err := l.Start(nodes...)
	time.Sleep(time.Minute)
	for _, i := range nodes {
		if !reflect.DeepEqual(l.databases[i].Dump(), before[i]) {
			l.t.Errorf("the database of node-%d has changed from %v to %v", i, before[i], l.databases[i].Dump())
		}
		if l.isReady(i) {
			l.t.Errorf("node-%d is ready", i)
		}
	}
	for _, i := range nodes {
		err = errors.Join(err, l.Node(i).Stop())
	}
	if !errors.Is(err, clusterkit.ErrRefused) || !strings.Contains(err.Error(), text) {
		l.t.Errorf("got %v, want ErrRefused with %q", err, text)
	}
	l.Kill(nodes...)
}

func (l *lab) isReady(node int) bool {
	ended, cancel := context.WithCancel(l.t.Context())
	cancel()
	return l.Node(node).WaitReady(ended) == nil
}

// wantAllRows starts nodes, and checks that every replica then has every acknowledged or imported row.
func (l *lab) wantAllRows(nodes ...int) {
	l.t.Helper()
	l.Restart(nodes...)
	l.WaitHealthy()
	l.awaitEquality(time.Minute)
	l.checkReplicas()
}

func TestAdmit_NewClusterRefusesTheDatabasesOfAnotherUntilTheDirectoriesReturn(t *testing.T) {
	for name, formation := range map[string]clustertest.Option{
		"list": byList, "discovery": byDiscovery, "bootstrap": byBootstrap,
	} {
		t.Run(name, func(t *testing.T) {
			runUnformed(t, formation, func(t *testing.T, l *lab) {
				l.wantAllRows(0, 1, 2)
				l.fill("key")
				l.Kill(0, 1, 2)
				for i := range 3 {
					if err := os.Rename(l.DataDir(i), l.DataDir(i)+".away"); err != nil {
						t.Fatal(err)
					}
				}
				l.wantRefusal("delete the bookmark", 0, 1, 2)
				for i := range 3 {
					err := errors.Join(os.RemoveAll(l.DataDir(i)), os.Rename(l.DataDir(i)+".away", l.DataDir(i)))
					if err != nil {
						t.Fatal(err)
					}
				}
				l.wantAllRows(0, 1, 2)
			})
		})
	}
}

func TestAdmit_NoClusterFormsWithoutTheDataOfAnInitialMember(t *testing.T) {
	for name, formation := range formations {
		for owner := range 3 {
			for _, hasBookmark := range []bool{false, true} {
				t.Run(fmt.Sprint(name, "/owner=", owner, "/bookmark=", hasBookmark), func(t *testing.T) {
					runUnformed(t, formation, func(t *testing.T, l *lab) {
						l.giveRows(owner)
						if hasBookmark {
							_ = l.databases[owner].SwapBookmark(t.Context(), "", "ID.7.0123456789abcdef")
						}
						l.wantRefusal("to import", 0, 1, 2)
					})
				})
			}
		}
	}
}

func TestAdmit_NewClusterWaitsForALateOrSlowMember(t *testing.T) {
	t.Run("late", func(t *testing.T) {
		runUnformed(t, byList, func(t *testing.T, l *lab) {
			l.giveRows(1)
			l.Restart(0, 2) // It returns after five seconds.
			l.Restart(1)
			if err := l.Node(0).Stop(); !errors.Is(err, clusterkit.ErrRefused) {
				t.Errorf("the first node has stopped with %v, want ErrRefused", err)
			}
			l.Kill(0)
		})
	})
	t.Run("slow", func(t *testing.T) {
		runUnformed(t, byList, func(t *testing.T, l *lab) {
			l.giveRows(1)
			l.databases[1].Intercept(func(ctx context.Context, method string, _ int, _ []store.Change) error {
				if method == "Save" {
					return pause(ctx, 20*time.Second)
				}
				return nil
			})
			l.wantRefusal("the database of node-1", 0, 1, 2)
		})
	})
	t.Run("absent", func(t *testing.T) {
		runUnformed(t, byList, func(t *testing.T, l *lab) {
			l.Restart(0, 2)
			l.await("a majority forms the cluster", 20*time.Second, func() bool { return l.isReady(0) })
		})
	})
}

// The backend follows the advice of store.Bookmarker for all its methods.
func TestAdmit_BackendMayRefuseToSaveWithoutABookmark(t *testing.T) {
	for _, hasRows := range []bool{false, true} {
		t.Run(fmt.Sprint("rows=", hasRows), func(t *testing.T) {
			runUnformed(t, byList, func(t *testing.T, l *lab) {
				for i := range l.databases {
					d := &l.databases[i]
					d.Intercept(func(_ context.Context, method string, _ int, _ []store.Change) error {
						if !strings.HasSuffix(method, "Bookmark") && d.Dump().Bookmark == "" {
							return errBroken
						}
						return nil
					})
				}
				if !hasRows {
					l.wantAllRows(0, 1, 2)
					return
				}
				l.giveRows(1)
				rows := l.databases[1].Dump().Rows
				if err := l.Start(0, 1, 2); !errors.Is(err, clusterkit.ErrRefused) {
					t.Errorf("got %v, want ErrRefused", err)
				}
				if got := l.databases[1].Dump().Rows; !reflect.DeepEqual(got, rows) {
					t.Errorf("the rows have changed to %v", got)
				}
			})
		})
	}
}

func TestAdmit_FirstNodeImportsItsRowsEvenIfOthersStartWithIt(t *testing.T) {
	runUnformed(t, byBootstrap, func(t *testing.T, l *lab) {
		l.giveRows(0)
		l.wantAllRows(0, 1, 2)
	})
}

func TestAdmit_JoiningNodeKeepsRowsThatItsClusterHasNotWritten(t *testing.T) {
	for text, bookmark := range map[string]string{
		"no cluster has written":    "",
		"to import the rows, start": "ID.7",
		"bookmark of a cluster":     "ID.7.0123456789abcdef",
	} {
		t.Run(text, func(t *testing.T) {
			run(t, setup{}, func(t *testing.T, l *lab) {
				l.fill("key")
				rows := map[int]map[string]string{5: {"a": "b"}}
				l.databases[3].Replace(memdb.Contents{Rows: rows, Bookmark: bookmark})
				l.wantRefusal(text, 3)
				l.databases[3].Replace(memdb.Contents{})
				l.start(3)
			})
		})
	}
}

func TestAdmit_MemberLeavesTheDatabaseOfAnotherClusterAlone(t *testing.T) {
	foreign := memdb.Contents{Rows: map[int]map[string]string{0: {"a": "b"}}, Bookmark: "ID.7.0123456789abcdef"}
	t.Run("at its start", func(t *testing.T) {
		run(t, setup{}, func(t *testing.T, l *lab) {
			l.fill("key")
			l.Kill(1)
			own := l.databases[1].Dump()
			l.databases[1].Replace(foreign)
			l.wantRefusal("bookmark of a cluster", 1)
			l.databases[1].Replace(own)
			l.start(1)
		})
	})
	t.Run("while it runs", func(t *testing.T) {
		run(t, setup{}, func(t *testing.T, l *lab) {
			l.fill("key")
			own := l.databases[1].Dump()
			l.databases[1].Replace(foreign)
			time.Sleep(time.Minute)
			if err := l.Node(1).Stop(); !errors.Is(err, clusterkit.ErrRefused) {
				t.Errorf("the node has stopped with %v, want ErrRefused", err)
			}
			if got := l.databases[1].Dump(); !reflect.DeepEqual(got, foreign) {
				t.Errorf("the database has changed to %v", got)
			}
			l.databases[1].Replace(own)
			l.start(1)
		})
	})
}

// A store has the four methods in DataDir, as one of release 0.1.0 could have anywhere. Later builds differ.
func TestAdmit_DurableStoreNeedsABookmarkAndKeepsItsRowsWhenItAddsOne(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		l := &lab{t: t, values: make(map[string]string)}
		var build struct {
			sync.Mutex
			hasBookmark bool
			options     store.Options
		}
		deploy := func(hasBookmark bool, options store.Options) {
			build.Lock()
			defer build.Unlock()
			build.hasBookmark, build.options = hasBookmark, options
		}
		deploy(false, store.Options{InDataDir: true})
		l.Cluster = clustertest.NewCluster(t, 3, func(node *clusterkit.ClusterKit) *store.Store {
			build.Lock()
			defer build.Unlock()
			var backend store.Backend = &l.databases[indexOf(node.GetMyNodeID())]
			if !build.hasBookmark {
				backend = struct{ store.Backend }{backend}
			}
			replicated, err := store.New(node, backend, build.options)
			if err != nil {
				t.Error(err)
			}
			return replicated
		})
		l.fill("key")
		l.Kill(0, 1, 2)

		deploy(false, store.Options{})
		for _, node := range []int{0, 3} { // a member, and a new node
			err := l.Start(node)
			if !errors.Is(err, clusterkit.ErrInvalid) || !strings.Contains(err.Error(), "Bookmarker") {
				t.Errorf("node-%d without a bookmark: got %v, want ErrInvalid with the fix", node, err)
			}
			l.Kill(node)
		}
		deploy(true, store.Options{})
		l.wantAllRows(0, 1, 2)
	})
}
