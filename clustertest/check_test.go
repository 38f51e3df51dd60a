package clustertest

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
)

func wantFailure(t *testing.T, err error, want string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), want) {
		t.Fatalf("want a failure with %q, got: %v", want, err)
	}
	t.Log(err)
}

func skipInShortRaceRun(t *testing.T) {
	if bubble.RaceEnabled && testing.Short() {
		t.Skip("the race detector makes each check slow, so a short run has only one")
	}
}

// checkRule is like checkStore. To save time, it runs only the first event and those that are made to test a rule.
func checkRule[A any](t *testing.T, store Store[A], r rule) error {
	return inVirtualTime(t, stallTimeout, func(t *testing.T) error {
		c := newChecker(t, store, nil)
		return c.run(slices.DeleteFunc(c.schedule(), func(e scheduledEvent) bool {
			return e.kind != calm && e.tests != r
		}))
	})
}

// After a change of the check, run this test with -count 50.
func TestCheckStore_PassesACorrectStore(t *testing.T) {
	t.Parallel()
	t.Run("durable", func(t *testing.T) {
		skipInShortRaceRun(t)
		CheckStore(t, kvStore(noFault), func(_ int, o *clusterkit.Options) { o.StoreUsesWrite = true })
	})
	t.Run("volatile", func(t *testing.T) {
		store := kvStore(noFault)
		store.Close = nil
		CheckStore(t, store, Volatile)
	})
}

func TestCheckStore_NamesTheRuleOfEachFault(t *testing.T) {
	skipInShortRaceRun(t)
	t.Parallel()
	for f, want := range map[fault]rule{
		writeStaysOnReplica: ruleWriteOnPrimary,
		writesAreUnordered:  ruleOrder,
		readsAnyNode:        ruleReadOnPrimary,
		ignoresSendErrors:   ruleAcknowledge,
		copiesInBackground:  ruleFinishCopy,
		copyOverwrites:      ruleMergeCopy,
		movesBetweenLookups: ruleOwnKey,
		copyKeepsDeleted:    ruleCopyDeletes,
		skipsWaitVersion:    ruleMergeCopy,
		ignoresCopyError:    ruleFinishCopy,
		ignoresUnknown:      ruleAcknowledge,
		dropsByPrefix:       rulePrefix,
	} {
		t.Run(string(f), func(t *testing.T) { wantFailure(t, checkStore(t, kvStore(f)), string(want)) })
	}
	for f, want := range map[fault]rule{ // Only the last events show these faults.
		forgetsOnRestart: ruleStorage,
		forwardsAgain:    ruleForwardOnce,
		copiesOnePage:    ruleCopyAll,
	} {
		t.Run(string(f), func(t *testing.T) { wantFailure(t, checkRule(t, kvStore(f), want), string(want)) })
	}
}

func TestCheckStore_PassesACorrectBackend(t *testing.T) {
	skipInShortRaceRun(t)
	t.Parallel()
	CheckStore(t, backendStore(t, noFault)) // The example has a volatile one.
}

func TestCheckStore_NamesTheMethodOfEachFaultyBackend(t *testing.T) {
	skipInShortRaceRun(t)
	t.Parallel()
	const probably = "probably broken: "
	for f, want := range map[fault]rule{
		applyIgnoresDeletes: backendApply,
		readsAnyNode:        backendUseStore,
		savesByPrefix:       backendPrefix,
		loadsByPrefix:       backendPrefix,
		dropsByPrefix:       backendPrefix,
		selectsByPrefix:     backendPrefix,
	} {
		t.Run(string(f), func(t *testing.T) {
			wantFailure(t, checkStore(t, backendStore(t, f)), probably+string(want))
		})
	}
	t.Run(string(loadMerges), func(t *testing.T) { // Unless it is volatile, a restart would show it too.
		wantFailure(t, checkStore(t, backendStore(t, loadMerges), Volatile), probably+string(backendReplace))
	})
	t.Run(string(copiesOnePage), func(t *testing.T) {
		wantFailure(t, checkRule(t, backendStore(t, copiesOnePage), ruleCopyAll), probably+string(backendCopyAll))
	})
	t.Run(string(forgetsOnRestart), func(t *testing.T) {
		wantFailure(t, checkRule(t, backendStore(t, forgetsOnRestart), ruleStorage), probably+string(backendStorage))
	})
}

func TestCheckStore_WeakerPromiseExcusesOnlyFailures(t *testing.T) {
	skipInShortRaceRun(t)
	t.Parallel()
	losesInFailure, losesInJoin := kvStore(forgetsOnRestart), kvStore(copiesInBackground)
	losesInFailure.Promise, losesInJoin.Promise = SurvivesPlannedChanges, SurvivesPlannedChanges
	if err := checkRule(t, losesInFailure, ruleStorage); err != nil {
		t.Fatal(err)
	}
	wantFailure(t, checkStore(t, losesInJoin), "was acknowledged")
}

func TestCheckStore_FailsAStoreThatDoesNotWork(t *testing.T) {
	skipInShortRaceRun(t)
	t.Parallel()
	refusal := errors.New("refused")
	deletesWith := func(f func() error) func(*Store[*kv]) {
		return func(s *Store[*kv]) { s.Delete = func(*kv, context.Context, string) error { return f() } }
	}
	for want, spoil := range map[string]func(*Store[*kv]){
		"set Setup, Write":     func(s *Store[*kv]) { s.Read = nil },
		"use SurvivesFailures": func(s *Store[*kv]) { s.Promise = 7 },
		"each write of": func(s *Store[*kv]) {
			s.Write = func(*kv, context.Context, string, string) error { return refusal }
		},
		"each read of": func(s *Store[*kv]) {
			s.Read = func(*kv, context.Context, string) (string, bool, error) { return "", false, refusal }
		},
		"no client has written": func(s *Store[*kv]) {
			s.Read = func(*kv, context.Context, string) (string, bool, error) { return "other", true, nil }
		},
		"each delete of":   deletesWith(func() error { return refusal }),
		"its delete was":   deletesWith(func() error { return nil }),
		"has not returned": deletesWith(func() error { select {} }),
		"panicked: bug":    deletesWith(func() error { panic("bug") }),
		"has not settled": func(s *Store[*kv]) {
			s.Setup = func(ck *clusterkit.ClusterKit) *kv {
				if ck.GetMyNodeID() == nodeID(checkedNodes) {
					ck.OnTransition(func(context.Context, clusterkit.Transition) error { return refusal })
				}
				return kvStore(noFault).Setup(ck)
			}
		},
	} {
		t.Run(want, func(t *testing.T) {
			store := kvStore(noFault)
			spoil(&store)
			wantFailure(t, checkStore(t, store), want)
		})
	}
}

func TestCheckStore_ReportsAMutexThatStopsVirtualTime(t *testing.T) {
	var mu sync.Mutex
	ended := make(chan struct{})
	mu.Lock()
	err := inVirtualTime(t, time.Second, func(t *testing.T) error {
		t.Cleanup(func() { close(ended) })
		mu.Lock()
		defer mu.Unlock()
		return nil
	})
	mu.Unlock()
	<-ended
	wantFailure(t, err, "clustertest/check_test.go") // The stack shows who waits.
}

func TestCheckStore_AllowsThatMutexInRealTime(t *testing.T) {
	if testing.Short() {
		t.Skip("it takes about a minute")
	}
	var mu sync.Mutex
	store := kvStore(noFault)
	store.RealTime = true
	store.Write = func(s *kv, ctx context.Context, key, value string) error {
		mu.Lock()
		time.Sleep(time.Millisecond)
		mu.Unlock()
		return s.set(ctx, key, value)
	}
	CheckStore(t, store)
}
