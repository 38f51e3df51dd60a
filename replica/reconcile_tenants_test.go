package replica

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/replica/internal/reconcile"
)

const (
	// deadServerTimeout is how long each call for the tenant "dead" takes.
	deadServerTimeout = 10 * time.Second
	// tenantQueueLimit is the number of keys that fill the queue in these tests.
	tenantQueueLimit = 2048
)

// runTenants runs a test in which f reconciles the jobs.
func runTenants(t *testing.T, nodes int, f reconcileFunc, test func(l jobsLab)) {
	declare := func(node *clusterkit.ClusterKit) jobTables {
		jobs := reconciledBy(f)(node)
		jobs.service.SetReconcileQueueLimit(tenantQueueLimit)
		return jobTables{jobs: jobs}
	}
	runLab(t, nodes, false, declare, func(l *lab[jobTables]) { test(jobsLab{l}) })
}

// addKeys writes n keys. The format has one verb, for their number.
func (l jobsLab) addKeys(format string, n int) {
	values := make(map[string]int)
	for i := range n {
		values[fmt.Sprintf(format, i)] = i
	}
	must(l.T, l.jobs().SetMany(l.T.Context(), values))
}

func TestReconcile_OneTenantDelaysTheOthersByOneCall(t *testing.T) {
	const tenants, keysEach, retryAfter = 30, 20, time.Minute
	for name, test := range map[string]struct {
		deadFormat string
		deadKeys   int
	}{
		"a backlog":                  {"{dead}/%d", tenantQueueLimit / 3},
		"more than the queue holds":  {"{dead}/%d", 3 * tenantQueueLimit},
		"the tag at the end of keys": {"%d/{dead}", 3 * tenantQueueLimit},
	} {
		t.Run(name, func(t *testing.T) {
			var otherCalls atomic.Int64
			send := func(ctx context.Context, key string, _ int) (time.Duration, error) {
				if strings.Contains(key, "{dead}") {
					wakeup.Sleep(ctx, deadServerTimeout)
				} else {
					otherCalls.Add(1)
				}
				return retryAfter, nil
			}
			runTenants(t, 1, send, func(l jobsLab) {
				wantOneRound := func(what string, within time.Duration, cause func()) {
					l.T.Helper()
					otherCalls.Store(0)
					cause()
					l.Await(within, what, func() bool { return otherCalls.Load() >= tenants*keysEach })
				}
				const oneCall = deadServerTimeout + time.Second
				l.addKeys(test.deadFormat, test.deadKeys)
				wantOneRound("the others' new keys have their calls", oneCall, func() {
					for tenant := range tenants {
						l.addKeys(fmt.Sprintf("{tenant-%d}/%%d", tenant), keysEach)
					}
				})
				wantOneRound("the others' timers have their calls", retryAfter+oneCall, func() {})
				wantOneRound("the others' old keys have their calls after a restart", oneCall, func() {
					l.Stop(1)
					l.Start(1)
				})
			})
		})
	}
}

func TestReconcile_OneTenantsChangesOfKeysWithTimersLeaveRoomForOthers(t *testing.T) {
	const keys = 3 * tenantQueueLimit
	var isDead atomic.Bool
	var calls, otherCalls atomic.Int64
	send := func(ctx context.Context, key string, _ int) (time.Duration, error) {
		if !strings.HasPrefix(key, "{dead}") {
			otherCalls.Add(1)
		} else if isDead.Load() {
			wakeup.Sleep(ctx, deadServerTimeout)
		}
		calls.Add(1)
		return 24 * time.Hour, nil
	}
	runTenants(t, 1, send, func(l jobsLab) {
		l.addKeys("{dead}/%d", keys)
		l.Await(time.Minute, "all keys have timers", func() bool { return calls.Load() >= keys })
		isDead.Store(true)
		l.addKeys("{dead}/%d", keys)
		for round := range int64(2) { // The followers may still take the first round if the queue is full.
			l.addKeys("{tenant-%d}", 30)
			l.Await(deadServerTimeout+time.Second, "the others have their calls", func() bool {
				return otherCalls.Load() == 30*(round+1)
			})
		}
	})
}

func TestReconcile_TenantThatIsAloneGetsAllWorkersAndShowsItsBacklog(t *testing.T) {
	keys := 3 * tenantQueueLimit
	block := func(ctx context.Context, _ string, _ int) (time.Duration, error) {
		<-ctx.Done()
		return 0, nil
	}
	runTenants(t, 1, block, func(l jobsLab) {
		l.addKeys("{acme}/%d", keys)
		time.Sleep(time.Minute)
		synctest.Wait()
		got := l.jobs().service.Backlogs()["jobs"]
		got.OldestWait = got.OldestWait.Round(time.Minute)
		want := reconcile.Backlog{
			Keys: keys, Queued: keys - reconcile.MaxCalls, Running: reconcile.MaxCalls, OldestWait: time.Minute,
		}
		if got != want {
			l.T.Errorf("the backlog is %+v, want %+v", got, want)
		}
	})
}

func TestReconcile_SeesTheLatestValueOfKeysThatTheQueueHadNoRoomFor(t *testing.T) {
	const keysEach = 3 * tenantQueueLimit / 4
	formats := []string{"{acme}/%d", "a/%d/{acme}", "%d/{globex}", "{initech}/%d"}
	for name, fault := range map[string]func(jobsLab){
		"no fault": func(jobsLab) {},
		"failover": func(l jobsLab) {
			partition, err := l.jobs().Partition("{acme}")
			must(l.T, err)
			primary := nodeNumber(raftState(l.Running()[1].Kit).Partitions[partition].Primary)
			l.Crash(primary)
			l.Start(primary)
		},
		"split": func(l jobsLab) {
			node := l.Running()[1].Kit
			must(l.T, node.Admin().SplitPartitions(l.T.Context(), 2*len(raftState(node).Partitions)))
		},
	} {
		t.Run(name, func(t *testing.T) {
			var mu sync.Mutex
			seen, calls := make(map[string]int), 0
			record := func(ctx context.Context, key string, value int) (time.Duration, error) {
				wakeup.Sleep(ctx, time.Second)
				mu.Lock()
				defer mu.Unlock()
				seen[key] = min(seen[key], value)
				calls++
				return 0, nil
			}
			runTenants(t, 3, record, func(l jobsLab) {
				const rounds = 3
				for round := 1; round <= rounds; round++ {
					values := make(map[string]int)
					for _, format := range formats {
						for i := range keysEach {
							values[fmt.Sprintf(format, i)] = -round
						}
					}
					must(l.T, l.jobs().SetMany(l.T.Context(), values))
					time.Sleep(5 * time.Second) // The next round changes keys before and behind the refills.
					if round == 2 {
						fault(l)
					}
				}
				l.Await(10*time.Minute, "no key needs a call", func() bool {
					keys := 0
					for _, node := range l.Running() {
						keys += node.App.jobs.service.Backlogs()["jobs"].Keys
					}
					return keys == 0
				})
				mu.Lock()
				defer mu.Unlock()
				latest := 0
				for _, value := range seen {
					if value == -rounds {
						latest++
					}
				}
				if keys := len(formats) * keysEach; latest != keys || calls > rounds*keys {
					l.T.Errorf("%d calls saw the latest value of %d keys, want at most %d calls for %d keys",
						calls, latest, rounds*keys, keys)
				}
			})
		})
	}
}

func TestReconcile_QuickTenantWaitsOneCallDespiteManyDeadOnes(t *testing.T) {
	const dueAfter = 45 * time.Second
	for name, test := range map[string]struct {
		deadTenants, deadKeys, quickKeys int
		isTimer                          bool
	}{
		"timers, with more tenants than their share": {20, 100, 100, true},
		"changes, with more tenants than workers":    {70, 20, 100, false},
		"both overflow": {1, 2 * tenantQueueLimit, 2 * tenantQueueLimit, false},
	} {
		t.Run(name, func(t *testing.T) {
			var due time.Time
			var quickCalls atomic.Int64
			send := func(ctx context.Context, key string, _ int) (time.Duration, error) {
				if strings.HasPrefix(key, "{dead") {
					wakeup.Sleep(ctx, deadServerTimeout)
					return 0, errors.New("the server is dead")
				}
				if wait := time.Until(due); wait > 0 {
					return wait, nil
				}
				quickCalls.Add(1)
				return 0, nil
			}
			runTenants(t, 1, send, func(l jobsLab) {
				due = time.Now().Add(dueAfter)
				if test.isTimer {
					l.addKeys("{quick}/%d", test.quickKeys)
					time.Sleep(time.Second)
				}
				for tenant := range test.deadTenants {
					l.addKeys(fmt.Sprintf("{dead-%d}/%%d", tenant), test.deadKeys)
				}
				time.Sleep(time.Until(due))
				if !test.isTimer {
					l.addKeys("{quick}/%d", test.quickKeys)
				}
				l.Await(deadServerTimeout+time.Second, "the quick tenant has its calls", func() bool {
					return quickCalls.Load() >= int64(test.quickKeys)
				})
			})
		})
	}
}

func TestReconcile_KeysThatAlwaysChangeDoNotHideTheOthersOfTheirTag(t *testing.T) {
	const hotKeys, coldKeys = tenantQueueLimit / 2, 2 * tenantQueueLimit
	var jobs atomic.Pointer[Table[int]]
	var coldCalls atomic.Int64
	send := func(ctx context.Context, key string, attempts int) (time.Duration, error) {
		if strings.Contains(key, "cold") {
			coldCalls.Add(1)
			return 0, nil
		}
		defer wakeup.Sleep(ctx, time.Second)
		return 0, jobs.Load().Set(ctx, key, attempts+1)
	}
	runTenants(t, 1, send, func(l jobsLab) {
		jobs.Store(l.jobs())
		l.addKeys("{acme}/hot/%d", hotKeys)
		l.addKeys("{acme}/cold/%d", coldKeys)
		l.Await(2*time.Minute, "the cold keys have their calls", func() bool { return coldCalls.Load() >= coldKeys })
	})
}
