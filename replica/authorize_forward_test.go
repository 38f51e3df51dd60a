package replica

import (
	"context"
	"errors"
	"net"
	"testing"

	"github.com/skshohagmiah/clusterkit/client"
	"github.com/skshohagmiah/clusterkit/internal/auth/access"
)

// A client that reaches only one node keeps its own role and limits on the others.
func TestRoles_ApplyBehindAForwardingNode(t *testing.T) {
	runAPI(t, apiConfig{adjust: configureRoles}, func(l *apiLab) {
		partition, err := l.on(1).numbers.Partition("{a}")
		must(l.T, err)
		primary := nodeNumber(l.kit(1).Snapshot().Partitions[partition].Primary)
		entry := nodeIP(primary%3+1) + ":8080"
		onlyEntry := client.WithDialer(func(ctx context.Context, _, addr string) (net.Conn, error) {
			if addr != entry {
				return nil, errors.New("the test refuses the connection")
			}
			return l.Net.Host(clientIP).DialContext(ctx, addr)
		})
		l.checkTenant(l.ctx, l.dialAs("tenant", onlyEntry))
		if got := access.FromContext(l.contextOf(primary, "tenant")).Used(access.Connections); got == 0 {
			l.T.Error("the primary does not count the forwarded connection for its client")
		}
	})
}
