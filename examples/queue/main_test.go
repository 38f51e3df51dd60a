package main

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/examples/internal/nodetest"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/replica/statemachine"
	"github.com/skshohagmiah/clusterkit/replica/statemachine/machinetest"
)

func TestQueues_IsAStateMachine(t *testing.T) {
	t.Parallel()
	later := time.Now().Add(time.Hour)
	machinetest.Check(t, openQueues, []statemachine.Command[Change]{
		{Key: "mail", Value: Change{Add: &Add{Work: []byte("a")}}},
		{Key: "mail", Value: Change{Add: &Add{Work: []byte{0xff}}}},
		{Key: "other", Value: Change{Add: &Add{}}},
		{Key: "mail", Value: Change{Take: &Take{Receipt: "slow", Hold: time.Minute}}},
		{Key: "mail", Value: Change{Take: &Take{Receipt: "quick", Hold: time.Minute}}},
		{Key: "mail", Value: Change{Take: &Take{Receipt: "none", Hold: time.Minute}}},
		{Key: "mail", Value: Change{Complete: &Complete{Receipt: "quick"}}},
		{Key: "mail", Value: Change{Complete: &Complete{Receipt: "slow"}}, Time: later},
		{Key: "mail", Value: Change{Take: &Take{Receipt: "again", Hold: time.Minute}}, Time: later},
		{Key: "mail", Value: Change{Complete: &Complete{Receipt: "again"}}, Time: later},
		{Key: "mail", Value: Change{}},
	})
}

// A node that stops ends its polls without a job, wherever their queues are.
func TestQueue_StopEndsLongPolls(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		cluster := clustertest.NewCluster(t, 3, newHandler)
		node := cluster.Node(0)
		node.Mount(cluster.App(0))
		web, addr := cluster.Client().HTTP(), node.Snapshot().Node(node.GetMyNodeID()).IP
		var polls sync.WaitGroup
		for i := range 20 {
			polls.Go(func() {
				response, err := web.PostForm(fmt.Sprintf("http://%s/mail%d/take?hold=5s&wait=1m", addr, i), nil)
				if err != nil || response.StatusCode != 204 {
					t.Errorf("got %v and %v, want status 204", response, err)
				}
			})
		}
		time.Sleep(time.Second)
		started := time.Now()
		if err := cluster.Stop(0); err != nil || time.Since(started) > 2*time.Second {
			t.Errorf("the stop returned %v after %v", err, time.Since(started))
		}
		polls.Wait()
	})
}

// Two workers wait through a failover. One gets the next job, and the other gets it when that hold has expired.
func TestQueue_LongPollsGetNewAndExpiredJobs(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		cluster := clustertest.NewCluster(t, 3, newHandler)
		partition, err := cluster.Node(0).GetPartition("mail")
		if err != nil {
			t.Fatal(err)
		}
		owner := slices.IndexFunc(cluster.Running(), func(i int) bool { return cluster.Node(i).IsPrimary(partition) })
		entry := cluster.App((owner + 1) % 3)
		receipts := make(chan string, 2)
		for range 2 {
			go func() {
				receipts <- strings.TrimSuffix(nodetest.Expect(t, entry, "POST /mail/take?hold=5s&wait=1m", 200), " a")
			}()
		}
		nodetest.Expect(t, entry, "POST /mail/take?hold=5s&wait=long", 400)
		nodetest.Expect(t, entry, "POST /mail/take?hold=5s&wait=1s", 204)
		cluster.Kill(owner)
		nodetest.Expect(t, entry, "POST /mail?work=a", 200)
		added := time.Now()
		stale, current := <-receipts, <-receipts
		if took := time.Since(added); took < 5*time.Second || took > 6*time.Second {
			t.Errorf("the second delivery came after %v, want the hold of 5 s", took)
		}
		nodetest.Expect(t, entry, "DELETE /mail/"+stale, 409)
		nodetest.Expect(t, entry, "DELETE /mail/"+current, 200)
		nodetest.Expect(t, entry, "POST /mail/take?hold=5s&wait=6s", 204)
	})
}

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
	nodetest.Expect(t, cluster.App(0), "POST /mail?work=50%off", 400)
	nodetest.Expect(t, cluster.App(0), "POST /mail", 400)
	nodetest.Expect(t, cluster.App(0), "POST /mail/take?hold=soon", 400)
	nodetest.Expect(t, cluster.App(0), "POST /mail%7D/take?hold=1h", 204) // another queue
	slow := take("10m", "a")
	quick := take("1h", "b")
	nodetest.Expect(t, cluster.App(0), "POST /mail/take?hold=1h", 204)
	nodetest.Expect(t, cluster.App(0), "DELETE /mail/"+quick, 200)
	nodetest.Expect(t, cluster.App(0), "DELETE /mail/"+quick, 409)

	cluster.Kill(2)
	cluster.AdvanceTime(11 * time.Minute)
	nodetest.Expect(t, cluster.App(0), "DELETE /mail/"+slow, 409)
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
