package router

import (
	"context"
	"net"
	"strconv"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/skshohagmiah/clusterkit/internal/auth/access"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/internal/transport/rpc"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
)

// numberedCluster has each key in the partition whose number is its name.
type numberedCluster struct{ *scriptedCluster }

func (c numberedCluster) Routes() Routes { return numberedRoutes{c.scriptedCluster.Routes()} }

type numberedRoutes struct{ Routes }

func (numberedRoutes) Locate(name string) int {
	partition, _ := strconv.Atoi(name)
	return partition
}

// Each response may have megabytes, which no limit counts before they arrive.
func TestBatch_SendsFewerRequestsForAClientWithALowLimit(t *testing.T) {
	for limit, want := range map[int64]int64{access.MinBytes: 2, 1 << 30: maxConcurrentRequests} {
		bubble.Test(t, func(t *testing.T) {
			const partitions = 2 * maxConcurrentRequests
			c := new(scriptedCluster)
			c.assign(1, "a", partitions)
			var unanswered atomic.Int64
			c.handle = func(string, *rpc.Request, net.Conn) { unanswered.Add(1) }
			r := c.newRouterFor(t, numberedCluster{c})
			keys := make([]protocol.Key, partitions)
			for i := range keys {
				keys[i] = protocol.Key{Table: "t", Name: strconv.Itoa(i)}
			}
			limits := access.Limits{Bytes: limit}
			role := access.Role{Name: "reader", Grants: []access.Grant{{Table: "t"}}}
			policy := access.NewPolicy([]access.Role{role}, limits, limits)
			reader, err := policy.Client(access.Identity{Role: role.Name})
			if err != nil {
				t.Fatal(err)
			}
			ctx, cancel := context.WithCancel(access.NewContext(t.Context(), reader))
			defer cancel()

			go NewBatch(r).ReadKeys(ctx, keys, func(string, *protocol.Record) {})
			synctest.Wait()
			if got := unanswered.Load(); got != want {
				t.Errorf("with a limit of %d bytes, %d requests are in flight, want %d", limit, got, want)
			}
		})
	}
}
