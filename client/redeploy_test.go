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

// write sends a request to the service with Do, and returns the cluster of the last attempt.
func write(ctx context.Context, c *client.Client) (clusterID string, err error) {
	err = c.Do(ctx, client.Request{Key: "k", Write: true}, func(ctx context.Context, to client.Target) error {
		clusterID = to.ClusterID
		_, _, err := get(ctx, c, "http://"+to.Addr)
		return err
	})
	return clusterID, err
}

func TestRedeploy_IsReportedOrFollowed(t *testing.T) {
	runSite(t, func(t *testing.T, s *site) {
		ctx := t.Context()
		s.deploy(nil)
		oldID := s.nodes[0].Snapshot().ClusterID
		notified := make(chan [2]string, 10)
		follow := client.WithFollowNewCluster(func(oldID, newID string) { notified <- [2]string{oldID, newID} })
		var staying, following []*client.Client
		for _, route := range []func(string) string{unchanged, everythingTo(refused)} {
			// Without long polls, the clients know nothing until their next request.
			options := []client.Option{
				client.WithAuthToken(siteToken), client.WithoutEvents(), client.WithPollInterval(time.Hour),
			}
			staying = append(staying, s.connect(route, options...))
			following = append(following, s.connect(route, append(options, follow)...))
		}
		s.deploy(nil)
		newID := s.nodes[0].Snapshot().ClusterID

		for _, c := range staying {
			_, err := write(ctx, c)
			changed, ok := errors.AsType[*client.ClusterChangedError](err)
			if !ok || changed.OldID != oldID || changed.NewID != newID || !errors.Is(err, client.ErrUnavailable) {
				t.Errorf("Do: got %v, want ErrUnavailable and a change from %s to %s", err, oldID, newID)
			}
			if _, err := streamName(ctx, c, "node-1"); !errors.Is(err, client.ErrClusterChanged) {
				t.Errorf("DialStream: got %v, want ErrClusterChanged", err)
			}
		}
		for _, c := range following {
			if got, err := write(ctx, c); got != newID || err != nil {
				t.Fatalf("Do used cluster %s, %v, want %s", got, err, newID)
			}
			if got := <-notified; got != [2]string{oldID, newID} {
				t.Errorf("the notification is %v, want %s and %s", got, oldID, newID)
			}
		}
	})
}

func TestRedeploy_DoesNotRepeatUncertainWriteInNewCluster(t *testing.T) {
	runSite(t, func(t *testing.T, s *site) {
		s.deploy(nil)
		c := s.connect(unchanged, client.WithFollowNewCluster(nil))
		request := client.Request{Key: "k", Write: true, Idempotent: true}
		err := c.Do(t.Context(), request, func(_ context.Context, to client.Target) error {
			if to.Attempt > 1 {
				t.Errorf("the write was repeated in cluster %s", to.ClusterID)
				return nil
			}
			s.deploy(nil)
			time.Sleep(time.Minute)
			return errors.New("no response")
		})
		if !errors.Is(err, client.ErrUnknown) || !errors.Is(err, client.ErrClusterChanged) {
			t.Errorf("got %v, want ErrUnknown and ErrClusterChanged", err)
		}
	})
}

// A seed that leads to another cluster proves nothing while the client's own nodes respond. A client that has
// followed a new cluster never returns to the old one.
func TestRedeploy_NeverAlternatesBetweenClusters(t *testing.T) {
	runSite(t, func(t *testing.T, s *site) {
		s.deploy(nil)
		blue := s.nodes[0].Snapshot().ClusterID
		green := s.startLoneNode("10.0.8.1").Snapshot().ClusterID
		var entry atomic.Value
		entry.Store("10.0.0.1:8080")
		dial := func(ctx context.Context, _, addr string) (net.Conn, error) {
			if addr == siteEntry {
				addr = entry.Load().(string)
			}
			return s.network.Host(siteClient).DialContext(ctx, addr)
		}
		c, err := client.New([]string{siteEntry}, client.WithDialer(dial), client.WithFollowNewCluster(nil))
		s.must(err)
		defer c.Close()
		step := func(entryAddr string, unreachable []string, wantID string, wantErr error) {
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
		step("10.0.0.1:8080", nil, blue, nil)
		step("10.0.8.1:8080", []string{"10.0.0.1"}, blue, nil)
		step("10.0.8.1:8080", []string{"10.0.0.1", "10.0.0.2"}, green, nil)
		step("10.0.0.1:8080", []string{"10.0.8.1"}, green, client.ErrClusterChanged)
		step("10.0.0.1:8080", nil, green, nil)
	})
}
