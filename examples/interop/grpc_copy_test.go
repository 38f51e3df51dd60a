package interop

import (
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
)

// A copy lasts as long as the goroutines that OnPartitionChange has started, except for those of a connection.
func TestGRPC_IdleConnectionOfAHookDoesNotProlongItsCopy(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var c namingCluster
		var addr string // of a server; the first nodes copy before it is known
		var calls atomic.Int32
		c = clustertest.NewCluster(t, 3, func(ck *clusterkit.ClusterKit) string {
			isNew := addr != ""
			ck.OnPartitionChange(func(_ string, _, to *clusterkit.Node) {
				if !isNew || to.ID != ck.GetMyNodeID() {
					return
				}
				calls.Add(1)
				err := dialPlain(t, c, addr).Invoke(t.Context(), "/names.Names/Ask", &text{}, &text{})
				if err != nil {
					t.Error(err)
				}
			})
			respond := func(_ any, stream grpc.ServerStream) error { return stream.SendMsg(&text{}) }
			return clustertest.Serve(ck, grpc.NewServer(grpc.UnknownServiceHandler(respond)))
		})
		addr = c.App(0)
		c.Restart(3)
		time.Sleep(25 * time.Second) // The connections would last for half an hour.
		for _, p := range c.Node(3).Snapshot().Partitions {
			if r := p.Replica("node-3"); r != nil && r.State != clusterkit.ReplicaInSync {
				t.Errorf("the replica of %s is %v", p.ID, r.State)
			}
		}
		if calls.Load() == 0 {
			t.Error("no hook has made a call")
		}
	})
}
