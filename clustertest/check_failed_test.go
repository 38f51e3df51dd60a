package clustertest

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
)

// failedWriteEvents begins the names of the events that leave failed writes behind.
const failedWriteEvents = "writes reach"

// checkEvents is like checkStore. To save time, it runs only the events whose names have a prefix.
func checkEvents[A any](t *testing.T, store Store[A], prefix string) error {
	return inVirtualTime(t, stallTimeout, func(t *testing.T) error {
		c := newChecker(t, store, nil)
		return c.run(slices.DeleteFunc(c.schedule(), func(e scheduledEvent) bool {
			return !strings.HasPrefix(e.name, prefix)
		}))
	})
}

func TestCheckStore_FailsAChangeThatNeverSucceeds(t *testing.T) {
	skipInShortRaceRun(t)
	t.Parallel()
	for _, f := range []fault{refusesAbsentDelete, refusesSameValue} {
		t.Run(string(f), func(t *testing.T) { wantFailure(t, checkStore(t, kvStore(f)), string(ruleRepeat)) })
	}
	t.Run("backend", func(t *testing.T) {
		wantFailure(t, checkStore(t, backendStore(t, refusesAbsentDelete)), string(backendRepeat))
	})
}

func TestCheckStore_FailsAStoreThatCannotDropAnEmptyPartition(t *testing.T) {
	skipInShortRaceRun(t)
	t.Parallel()
	wantFailure(t, checkStore(t, kvStore(cannotDropEmpty)), string(ruleDropEmpty))
	wantFailure(t, checkStore(t, backendStore(t, cannotDropEmpty)), string(backendDropEmpty))
}

func TestCheckStore_FailsReplicasThatDifferAfterAFailedWrite(t *testing.T) {
	skipInShortRaceRun(t)
	t.Parallel()
	t.Run(string(neverRepairs), func(t *testing.T) {
		wantFailure(t, checkStore(t, kvStore(neverRepairs)), "The event: writes reach no follower")
	})
	for f, want := range map[fault]string{
		repairsNoDelete:   "after a failed delete",
		undoesFailedWrite: "The event: writes reach one follower",
	} {
		t.Run(string(f), func(t *testing.T) {
			err := checkEvents(t, kvStore(f), failedWriteEvents)
			wantFailure(t, err, want)
			wantFailure(t, err, string(ruleRepair))
		})
	}
	t.Run("backend", func(t *testing.T) {
		wantFailure(t, checkEvents(t, backendStore(t, undoesFailedWrite), failedWriteEvents), string(backendRepair))
	})
}

func TestCheckStore_AllowsTenSecondsForARepair(t *testing.T) {
	skipInShortRaceRun(t)
	t.Parallel()
	punctual, late := kvStoreThatRepairsEvery(10*time.Second, noFault), kvStoreThatRepairsEvery(time.Minute, noFault)
	if err := checkEvents(t, punctual, failedWriteEvents); err != nil {
		t.Fatal(err)
	}
	wantFailure(t, checkEvents(t, late, failedWriteEvents), string(ruleRepair))
}

// In docs/own-protocol.md, the node on which a write has failed asks the current primary to repair it.
func TestOwnProtocol_ReplicasEndEqualIfThePrimaryChangesBeforeTheRepair(t *testing.T) {
	t.Parallel()
	for f, wantValues := range map[fault]int{noFault: 1, neverRepairs: 2} {
		bubble.Test(t, func(t *testing.T) {
			c := newChecker(t, kvStore(f), nil)
			p := c.moveOffLeader(0)
			key, primary := c.newKey(p.Index), c.nodeOrAny(p.Primary)
			followers := without(c.followers(), primary)
			c.rejectPrimary(primary, followers)
			if c.do(operation{key: key, value: "failed", node: primary}).err == nil {
				t.Fatal("the write has succeeded")
			}
			if !c.movePrimary(p.Index, nodeID(followers[0])) {
				t.Fatal("the primary has not changed")
			}
			c.cluster.Heal()
			c.awaitRepairs(p.Index)

			values := make(map[string]bool)
			for _, node := range append(followers, primary) {
				c.cluster.App(node).with(p.Index, func(own *shard) { values[own.Rows[key].Value] = true })
			}
			if len(values) != wantValues {
				t.Errorf("fault %q: the replicas have %v, want %d values", f, values, wantValues)
			}
		})
	}
}
