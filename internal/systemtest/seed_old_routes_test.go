package systemtest

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/client"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

// routesPollInterval is how often the "Smart Client" of the original README refreshes its routes.
const routesPollInterval = 30 * time.Second

// writeWithOldRoutes writes ten new keys a second until ctx is done, and adds the acknowledged ones to c.keys. It sends
// each write once, to the node that was the primary when it last polled the routes.
func (c *seedCluster) writeWithOldRoutes(ctx context.Context, currentRoutes func() *client.Routes) (sent int) {
	httpClient := c.HTTPClient()
	defer httpClient.CloseIdleConnections()
	routes, polledAt := currentRoutes(), time.Now()
	for ; wakeup.Sleep(ctx, 100*time.Millisecond); sent++ {
		if time.Since(polledAt) >= routesPollInterval {
			routes, polledAt = currentRoutes(), time.Now()
		}
		key := fmt.Sprint("key-", sent)
		primary := routes.Locate(key).Primary
		if primary == nil {
			continue
		}
		form := url.Values{"key": {key}, "value": {key}}
		if readReply(httpClient.PostForm("http://"+primary.Addr+"/kv/set", form)).status == http.StatusOK {
			c.keys = append(c.keys, key)
		}
	}
	return sent
}

// lostWithOldRoutes writes from just before an event until the client has polled the routes that follow it. It then
// counts the acknowledged writes that their primary lacks.
func lostWithOldRoutes(t *testing.T, handlerOf func(*DistributedKV) http.Handler, event func(*seedCluster)) (lost int) {
	c := newEmptySeedCluster(t, 0, handlerOf)
	time.Sleep(time.Minute) // A new cluster takes shortcuts.
	currentRoutes := c.Client().Routes

	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	var writer sync.WaitGroup
	var sent int
	writer.Go(func() { sent = c.writeWithOldRoutes(ctx, currentRoutes) })
	time.Sleep(5 * time.Second) // The partitions get keys to copy.
	event(c)
	c.WaitHealthy()
	time.Sleep(routesPollInterval)
	stop()
	writer.Wait()

	for _, key := range c.keys {
		primary := c.primaryOf(key)
		if primary == nil {
			t.Fatalf("%s has no primary in a healthy cluster", key)
		}
		if value, _ := primary.Get(key); value != key {
			lost++
		}
	}
	t.Logf("%d writes sent, %d acknowledged, %d of those lost", sent, len(c.keys), lost)
	if len(c.keys) < sent/2 {
		t.Error("most writes have failed, so the number of lost ones proves nothing")
	}
	return lost
}

func TestOriginalPrograms_LoseWritesOfAClientWithOldRoutes(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		if lostWithOldRoutes(t, (*DistributedKV).handler, (*seedCluster).restartInTurn) == 0 {
			t.Error("no write is lost, so the test of MarkedKV proves nothing")
		}
	})
}

func TestMarkedKV_KeepsWritesOfAClientWithOldRoutes(t *testing.T) {
	for name, event := range map[string]func(*seedCluster){
		"join":            func(c *seedCluster) { c.Restart(3) },
		"kill":            func(c *seedCluster) { c.Kill(1) },
		"restart":         func(c *seedCluster) { c.Restart(1) },
		"rolling restart": (*seedCluster).restartInTurn,
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				if lost := lostWithOldRoutes(t, markedHandler, event); lost > 0 {
					t.Errorf("%d acknowledged writes are lost", lost)
				}
			})
		})
	}
}

func TestMarkedKV_KeepsAWriteWhosePartitionMoves(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		const key = "color"
		c := newEmptySeedCluster(t, 0, markedHandler)
		former := c.primaryOf(key)
		partition, err := former.ck.GetPartition(key)
		must(t, err)

		kv := newMarkedKV(former)
		store := kv.storeLocally
		kv.storeLocally = func(key, value string) {
			next := former.ck.GetReplicas(partition)[0]
			must(t, former.ck.Admin().MovePartition(t.Context(), partition.ID, "", next.ID))
			c.WaitHealthy()
			store(key, value)
		}
		must(t, kv.Set(key, "blue", false))

		primary := c.primaryOf(key)
		if primary == former {
			t.Fatal("the partition has not moved")
		}
		if value, err := primary.Get(key); value != "blue" {
			t.Errorf("the new primary returns %q, %v; want the acknowledged write", value, err)
		}
	})
}
