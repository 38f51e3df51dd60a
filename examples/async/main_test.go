package main

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	sdk "github.com/skshohagmiah/clusterkit/client"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/examples/async/client"
	"github.com/skshohagmiah/clusterkit/examples/internal/storetest"
	"github.com/skshohagmiah/clusterkit/examples/internal/wire"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
)

var must = storetest.Must

// The tests of server-side cover the replication that both examples share.

func TestAsync_PlannedChangesLoseNothing(t *testing.T) {
	store := storetest.ThroughClient(t, open, client.New)
	store.Promise = clustertest.SurvivesPlannedChanges
	clustertest.CheckStore(t, store, storetest.AsInMain)
}

func TestAsync_ClosedClientRefusesWrites(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := storetest.Start(t, 1, open)
		kv := client.New(c.Client())
		must(t, kv.Close())
		if err := kv.Set("k", "v"); !errors.Is(err, sdk.ErrClosed) {
			t.Errorf("after Close: got %v", err)
		}
	})
}

// The primaries still have connections to the node's previous process.
func TestAsync_RestartedReplicaDoesNotCountAsLagging(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := storetest.Start(t, 3, open)
		kv := client.New(c.Client())
		writeAndReplicate := func() {
			for i := range 100 {
				must(t, kv.Set(fmt.Sprint(i), "v"))
			}
			time.Sleep(time.Second)
		}
		writeAndReplicate()
		must(t, c.Stop(2))
		c.Restart(2)
		c.WaitHealthy()
		time.Sleep(time.Second)
		c.Node(2).OnPartitionChange(func(partitionID string, _, copyTo *clusterkit.Node) {
			t.Errorf("%s must copy %s again", copyTo.ID, partitionID)
		})
		writeAndReplicate()
		must(t, kv.Close())
	})
}

func TestAsync_ClientCannotActAsANode(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := storetest.Start(t, 3, open)
		p, nodes := c.Locate("k")
		pool := wire.NewPool(t.Context(), c.Client().DialStream)
		for _, node := range nodes {
			for _, op := range []wire.Op{wire.Replicate, wire.Fetch} {
				request := wire.Request{Op: op, Partition: p.ID, Epoch: p.Epoch}
				if _, err := pool.Call(t.Context(), c.Node(node).GetMyNodeID(), request); err == nil {
					t.Errorf("node %d has accepted %+v", node, request)
				}
			}
		}
	})
}

func TestAsync_RoleMustListTheStream(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		reader, writer := strings.Repeat("reader", 6), strings.Repeat("writer", 6)
		c := storetest.Start(t, 1, open, func(_ int, o *clusterkit.Options) {
			o.Security.AuthToken = strings.Repeat("admin", 7)
			o.Security.Roles = []clusterkit.ClientRole{
				{Name: "reader", Tokens: []string{reader}, Grants: []clusterkit.Grant{{Table: "kv"}}},
				{Name: "writer", Tokens: []string{writer}, Streams: []string{wire.Protocol}},
			}
		})
		for token, want := range map[string]error{reader: sdk.ErrDenied, writer: nil} {
			kv := client.New(c.Client(sdk.WithAuthToken(token), sdk.WithInsecureToken()))
			if err := kv.Set("k", "v"); !errors.Is(err, want) {
				t.Errorf("%s: got %v, want %v", token, err, want)
			}
			must(t, kv.Close())
		}
	})
}
