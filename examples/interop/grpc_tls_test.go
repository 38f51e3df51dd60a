package interop

import (
	"context"
	"net/http"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/health"
	"google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/internal/auth/clientauth"
	"github.com/skshohagmiah/clusterkit/internal/auth/credential"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/internal/testutil/certstest"
	"github.com/skshohagmiah/clusterkit/workload"
)

// grpc-go refuses a TLS server that does not negotiate h2.
func TestGRPC_ConnectsToServeOverTLSWithItsRole(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		files := certstest.New(t, "node-0", "node-1", "node-2")
		c := clustertest.NewCluster(t, 3, newCheckedHealthService, func(_ int, o *clusterkit.Options) {
			o.Security.TLS = files.TLS(o.NodeID, clusterkit.HTTPSMutual)
			o.Security.AuthToken = "operator-token-0123456789abcdef01234567"
			o.Security.Roles = []clusterkit.ClientRole{
				{Name: "member", Grants: []clusterkit.Grant{{Table: "rooms"}}},
				{Name: "guest", Grants: []clusterkit.Grant{{Table: "news"}}},
			}
		})
		ctx, cancel := context.WithTimeout(metadata.AppendToOutgoingContext(t.Context(), "room", "lobby"), time.Minute)
		defer cancel()
		onOwner := &grpc_health_v1.HealthCheckRequest{Service: c.Node(ownerOf(t, c, "lobby")).GetMyNodeID()}
		for node := range c.Len() {
			addr := clustertest.Serve(c.Node(node), c.App(node))
			for role, want := range map[string]codes.Code{"member": codes.OK, "guest": codes.PermissionDenied} {
				ca, cert, key := files.Paths(files.IssueRole(t, role))
				config, err := clientauth.LoadTLS(ca, cert, key, credential.DefaultDomain)
				if err != nil {
					t.Fatal(err)
				}
				conn, err := grpc.NewClient("passthrough:///"+addr, grpc.WithContextDialer(c.Dial),
					grpc.WithTransportCredentials(credentials.NewTLS(config)))
				if err != nil {
					t.Fatal(err)
				}
				defer conn.Close()
				if _, err := grpc_health_v1.NewHealthClient(conn).Check(ctx, onOwner); status.Code(err) != want {
					t.Errorf("as a %s through node %d: got %v, want %v", role, node, err, want)
				}
			}
		}
	})
}

// newCheckedHealthService returns a routed service that knows only its own node, and needs a role that may read rooms.
func newCheckedHealthService(ck *clusterkit.ClusterKit) http.Handler {
	checks := health.NewServer()
	checks.SetServingStatus(ck.GetMyNodeID(), grpc_health_v1.HealthCheckResponse_SERVING)
	checkRole := func(ctx context.Context, request any, _ *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
		if err := clusterkit.CheckAccess(ctx, "rooms", "lobby", false); err != nil {
			return nil, status.Error(codes.PermissionDenied, err.Error())
		}
		return next(ctx, request)
	}
	server := grpc.NewServer(grpc.UnaryInterceptor(checkRole))
	grpc_health_v1.RegisterHealthServer(server, checks)
	return workload.Route(ck, "health", roomOf, server)
}
