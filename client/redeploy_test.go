package client_test

import (
	"context"
	"errors"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/client"
)

func TestRedeploy_IsReported(t *testing.T) {
	runSite(t, func(t *testing.T, s *site) {
		ctx := t.Context()
		s.deploy(nil)
		oldID := s.cluster.Node(0).Snapshot().ClusterID
		var clients []*client.Client
		for _, route := range []func(string) string{unchanged, everythingTo(refused)} {
			// Without long polls, the clients know nothing until their next request.
			options := []client.Option{
				client.WithAuthToken(siteToken), client.WithoutEvents(), client.WithPollInterval(time.Hour),
			}
			clients = append(clients, s.connect(route, options...))
		}
		s.deploy(nil)
		newID := s.cluster.Node(0).Snapshot().ClusterID

		for _, c := range clients {
			_, err := send(ctx, c, "POST", "/?key=k", nil)
			changed, ok := errors.AsType[*client.ClusterChangedError](err)
			if !ok || changed.OldID != oldID || changed.NewID != newID || !errors.Is(err, client.ErrUnavailable) {
				t.Errorf("Transport: got %v, want ErrUnavailable and a change from %s to %s", err, oldID, newID)
			}
			if _, err := streamName(ctx, c, "node-1"); !errors.Is(err, client.ErrClusterChanged) {
				t.Errorf("DialStream: got %v, want ErrClusterChanged", err)
			}
		}
	})
}

// A seed that leads to another cluster proves nothing while the client's own nodes respond. The error ends
// when they respond again.
func TestRedeploy_NeverSwitchesToAnotherCluster(t *testing.T) {
	runSite(t, func(t *testing.T, s *site) {
		s.deploy(nil)
		wantID := s.cluster.Node(0).Snapshot().ClusterID
		s.cluster.Restart(loneNode)
		var entry atomic.Value
		entry.Store("10.0.0.1:8080")
		dial := func(ctx context.Context, _, addr string) (net.Conn, error) {
			if addr == siteEntry {
				addr = entry.Load().(string)
			}
			return s.network.Host(siteClient).DialContext(ctx, addr)
		}
		c, err := client.New([]string{siteEntry}, client.WithDialer(dial))
		s.must(err)
		defer c.Close()
		step := func(entryAddr string, unreachable []string, wantErr error) {
			t.Helper()
			entry.Store(entryAddr)
			s.network.Heal()
			for _, ip := range unreachable {
				s.network.Cut(siteClient, ip)
			}
			time.Sleep(2 * time.Minute)
			if id, err := c.Routes().ClusterID, c.Err(); id != wantID || !errors.Is(err, wantErr) {
				t.Fatalf("the client uses cluster %s with error %v, want %s with %v", id, err, wantID, wantErr)
			}
		}
		step("10.0.0.1:8080", nil, nil)
		step(loneAddr, []string{"10.0.0.1"}, nil)
		step(loneAddr, []string{"10.0.0.1", "10.0.0.2"}, client.ErrClusterChanged)
		step("10.0.0.1:8080", nil, nil)
	})
}
