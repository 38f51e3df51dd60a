package interop

import (
	"context"
	"net/http"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/health"
	"google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/workload"
)

// The client of grpc-go is stricter about trailers than that of Connect.
func TestGRPC_CallsRunOnTheOwner(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := clustertest.NewCluster(t, 3, func(ck *clusterkit.ClusterKit) http.Handler {
			checks := health.NewServer()
			checks.SetServingStatus(ck.GetMyNodeID(), grpc_health_v1.HealthCheckResponse_SERVING)
			server := grpc.NewServer()
			grpc_health_v1.RegisterHealthServer(server, checks)
			mux := http.NewServeMux()
			mux.Handle("/grpc.health.v1.Health/", workload.Route(ck, "health", roomOf, server))
			mux.Handle("/rooms.v1.Rooms/", newRoomService(ck))
			return mux
		})
		ctx, cancel := context.WithTimeout(metadata.AppendToOutgoingContext(t.Context(), "room", "lobby"), time.Minute)
		defer cancel()
		owner := ownerOf(t, c, "lobby")
		for node := range c.Len() {
			addr := clustertest.Serve(c.Node(node), c.App(node))
			conn, err := grpc.NewClient("passthrough:///"+addr,
				grpc.WithContextDialer(c.Dial),
				grpc.WithTransportCredentials(insecure.NewCredentials()))
			if err != nil {
				t.Fatal(err)
			}
			defer conn.Close()
			services := map[string]codes.Code{c.Node(owner).GetMyNodeID(): codes.OK, "other": codes.NotFound}
			for service, want := range services {
				request := &grpc_health_v1.HealthCheckRequest{Service: service}
				if _, err := grpc_health_v1.NewHealthClient(conn).Check(ctx, request); status.Code(err) != want {
					t.Errorf("through node %d: got %v, want %v", node, err, want)
				}
			}
			err = conn.Invoke(ctx, "/rooms.v1.Rooms/Say", new(text), new(text))
			if status.Code(err) != codes.InvalidArgument {
				t.Errorf("through node %d, the error of the Connect handler arrived as %v", node, err)
			}
		}
	})
}
