package main

import (
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/examples/internal/nodetest"
)

// Jobs are delivered in order. After a redelivery, the first worker cannot complete the job.
func TestQueue_RedeliversAfterHoldExpires(t *testing.T) {
	t.Parallel()
	cluster := clustertest.NewCluster(t, 3, newHandler)
	take := func(hold, want string) (receipt string) {
		t.Helper()
		receipt, work, _ := strings.Cut(nodetest.Expect(t, cluster.App(1), "POST /mail/take?hold="+hold, 200), " ")
		if work != want {
			t.Errorf("got job %q, want %q", work, want)
		}
		return receipt
	}
	nodetest.Expect(t, cluster.App(0), "POST /mail?work=a", 200)
	nodetest.Expect(t, cluster.App(2), "POST /mail?work=b", 200)
	nodetest.Expect(t, cluster.App(0), "POST /mail/take?hold=soon", 400)
	nodetest.Expect(t, cluster.App(0), "POST /mail%7D/take?hold=1h", 204) // another queue
	slow := take("10m", "a")
	quick := take("1h", "b")
	nodetest.Expect(t, cluster.App(0), "POST /mail/take?hold=1h", 204)
	nodetest.Expect(t, cluster.App(0), "DELETE /mail/"+quick, 200)
	nodetest.Expect(t, cluster.App(0), "DELETE /mail/"+quick, 409)

	cluster.Kill(2)
	cluster.AdvanceTime(11 * time.Minute)
	second := take("1h", "a")
	nodetest.Expect(t, cluster.App(0), "DELETE /mail/"+slow, 409)
	nodetest.Expect(t, cluster.App(0), "DELETE /mail/"+second, 200)
	cluster.AdvanceTime(2 * time.Hour)
	nodetest.Expect(t, cluster.App(0), "POST /mail/take?hold=1h", 204)
}

func TestQueue_GivesConcurrentWorkersDifferentJobs(t *testing.T) {
	t.Parallel()
	cluster := clustertest.NewCluster(t, 3, newHandler)
	const jobs = 30
	for i := range jobs {
		nodetest.Expect(t, cluster.App(0), fmt.Sprint("POST /mail?work=", i), 200)
	}
	var workers sync.WaitGroup
	var taken sync.Map
	for i := range jobs {
		workers.Go(func() {
			_, work, _ := strings.Cut(nodetest.Expect(t, cluster.App(i%3), "POST /mail/take?hold=1h", 200), " ")
			if _, duplicate := taken.LoadOrStore(work, true); duplicate {
				t.Errorf("two workers hold job %q", work)
			}
		})
	}
	workers.Wait()
}
