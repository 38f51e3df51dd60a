package main

import (
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/examples/internal/nodetest"
	"github.com/skshohagmiah/clusterkit/replica/replicatest"
)

// A lock passes to the next owner on release or expiry, and it survives a restart.
func TestLocks_PassOnWithIncreasingTokens(t *testing.T) {
	t.Parallel()
	cluster := replicatest.NewCluster(t, 3, newHandler)
	lock := func(node int, owner string) uint64 {
		body := nodetest.Expect(t, cluster.App(node), "POST /locks/report?ttl=1h&owner="+owner, 200)
		token, _ := strconv.ParseUint(body, 10, 64)
		return token
	}
	ann := lock(0, "ann")
	nodetest.Expect(t, cluster.App(1), "DELETE /locks/report?owner=eve", 200) // has no effect
	if again := lock(1, "ann"); again != ann {
		t.Errorf("after a renewal ann has token %d, want %d", again, ann)
	}
	waiter := make(chan uint64)
	go func() { waiter <- lock(2, "bob") }()
	nodetest.Expect(t, cluster.App(1), "DELETE /locks/report?owner=ann", 200)
	bob := <-waiter

	go func() { waiter <- lock(0, "eve") }()
	cluster.AdvanceTime(2 * time.Hour) // bob never releases the lock
	eve := <-waiter
	if ann >= bob || bob >= eve {
		t.Errorf("got tokens %d, %d and %d, want them to increase", ann, bob, eve)
	}

	token := lock(0, "eve")
	cluster.Restart(0, 1, 2)
	if again := lock(0, "eve"); again != token {
		t.Errorf("after a restart eve has token %d, want %d", again, token)
	}
}

func TestLocks_ExcludeConcurrentOwners(t *testing.T) {
	t.Parallel()
	cluster := replicatest.NewCluster(t, 3, newHandler)
	var owners sync.WaitGroup
	var holders atomic.Int32
	for i := range 6 {
		owners.Go(func() {
			target := "/locks/report?ttl=1h&owner=" + strconv.Itoa(i)
			for range 10 {
				nodetest.Expect(t, cluster.App(i%3), "POST "+target, 200)
				if holders.Add(1) > 1 {
					t.Error("two owners hold the lock")
				}
				nodetest.Expect(t, cluster.App(i%3), "POST "+target, 200) // renews the lock
				holders.Add(-1)
				nodetest.Expect(t, cluster.App(i%3), "DELETE "+target, 200)
			}
		})
	}
	owners.Wait()
}
