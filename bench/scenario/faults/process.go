package faults

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/internal/lab/fault"
)

func kill(t *trial, victims ...*cluster.Node) {
	t.start = time.Now()
	t.inject(fault.Kill, victims...)
	t.waitFailover(failoverTimeout, victims...)
	t.sleep(3 * time.Second)
	t.addSlowestWrite(t.Running()...)
}

// killTwo causes a mass failure, which pauses healing. Only a partition that has lost two of its three replicas may be
// copied, to one node, because it refuses writes until then.
func killTwo(t *trial) {
	before := cluster.Holders(t.topology())
	leader, follower := t.leader(), t.follower()
	kill(t, leader, follower)
	for partition, holders := range cluster.Holders(t.topology()) {
		allowed := 0
		if slices.Contains(before[partition], leader.ID) && slices.Contains(before[partition], follower.ID) {
			allowed = 1
		}
		added := slices.DeleteFunc(holders, func(id string) bool { return slices.Contains(before[partition], id) })
		t.require(len(added) <= allowed, "%s was copied to %v after a mass failure, want at most %d copies",
			partition, added, allowed)
	}
	waitForTraffic(t)
}

// waitForTraffic waits until enough operations have succeeded while two nodes are down. A partition that has lost
// two replicas refuses writes, and each refusal occupies a client for a while.
func waitForTraffic(t *trial) {
	t.must(t.poll(time.Minute, "traffic while both nodes are down", func() error {
		return enoughOperations(t.clients.since(t.start))
	}))
}

func killThree(t *trial) {
	t.inject(fault.Kill, t.Nodes()[2:]...)
	requireFenced(t, 5*time.Second, t.Nodes()[:2]...)
	healAndWaitForWrite(t)
}

func restartAll(t *trial) {
	t.inject(fault.Kill, t.Nodes()...)
	healAndWaitForWrite(t)
}

func healAndWaitForWrite(t *trial) {
	t.must(t.heal())
	started := time.Now()
	t.must(t.poll(recoveryTimeout, "the first write", func() error {
		writes := t.clients.since(started).Writes().Succeeded()
		if writes.Count() == 0 {
			return errors.New("no write was acknowledged")
		}
		t.addDuration("first write", writes.Samples[0].End().Sub(started))
		return nil
	}))
	t.sleep(time.Second)
}

func powerLoss(t *trial) {
	n := t.follower()
	t.inject(fault.Partition, n)
	kill(t, n)
}

// hang pauses a node while writes queue in its sockets. It must not serve them as a primary.
func hang(t *trial, n *cluster.Node, duration time.Duration) {
	// Without rebalancing, the node cannot legitimately become a primary again.
	t.must(t.post("/rebalance/pause", map[string]string{"reason": "fault"}))
	defer func() { t.check("scenario", t.post("/rebalance/resume", nil)) }()
	t.start = time.Now()
	resume := t.inject(fault.Pause, n)
	var responses [60]struct{ Node string }
	var writers sync.WaitGroup
	ctx, cancel := context.WithTimeout(t.ctx, 20*time.Second)
	defer writers.Wait()
	defer cancel()
	for i := range responses {
		body := map[string]string{"key": fmt.Sprintf("%s-queued-%d", t.clients.prefix, i), "value": "queued"}
		writers.Go(func() { _ = n.Do(ctx, http.MethodPost, cluster.KV, "/kv/set", body, &responses[i]) }) // may fail
	}
	t.waitFailover(failoverTimeout, n)
	t.sleep(duration - time.Since(t.start))
	t.must(resume(t.ctx))
	writers.Wait()
	served := 0
	for _, response := range responses {
		t.require(response.Node != n.ID, "%s served a write as primary after it was replaced", n.ID)
		if response.Node != "" {
			served++
		}
	}
	t.addCount("queued writes served, of 60", served)
	t.addSlowestWrite(t.Running(n)...)
}

func restart(t *trial, nodes ...*cluster.Node) {
	before := cluster.Holders(t.topology())
	for _, n := range nodes {
		stopped := time.Now()
		t.inject(fault.Restart, n)
		t.must(n.Start())
		t.must(t.within(readyTimeout-time.Since(stopped), n.WaitReady))
		t.must(t.agree(recoveryTimeout))
		err := t.clients.since(stopped, t.Running(n)...).Err()
		t.require(err == nil, "a request to another node failed while %s restarted: %v", n.ID, err)
	}
	after := cluster.Holders(t.topology())
	t.require(maps.EqualFunc(before, after, slices.Equal), "replicas moved from %v to %v", before, after)
	t.addSlowestWrite()
}

func jumpClocks(t *trial) {
	const day = 24 * time.Hour
	waitRecovered := func(n *cluster.Node) {
		t.must(t.within(readyTimeout, n.WaitReady))
		t.must(t.agree(recoveryTimeout))
	}
	var resets []fault.Heal
	for i, ahead := range [nodeCount]time.Duration{day, 10 * day, 100 * day, time.Minute, 100 * day} {
		resets = append(resets, t.inject(fault.ClockJump(ahead), t.Nodes()[i]))
		waitRecovered(t.Nodes()[i])
	}
	for i, reset := range resets {
		t.must(reset(t.ctx))
		waitRecovered(t.Nodes()[i])
	}
}
