package client_test

import (
	"context"
	"net/http"
	"net/url"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/client"
)

// The fake cluster ignores the host of a request, so one of its nodes can act as the proxy.
func TestWithProxy_ReachesOtherwiseUnreachableHosts(t *testing.T) {
	withVirtualCluster(t, func(t *testing.T, _ *fakeCluster, opts []client.Option) {
		const unreachable = "10.9.9.9:80"
		proxy := http.ProxyURL(&url.URL{Scheme: "http", Host: "10.0.0.3:80"})
		cl, err := client.New([]string{unreachable}, append(opts, client.WithProxy(proxy))...)
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = cl.Close() }()

		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if _, err := cl.Ready(ctx); err != nil {
			t.Fatalf("fetch the routes: %v", err)
		}
		status, _, err := get(ctx, cl, "http://"+unreachable+"/cluster")
		if err != nil || status != http.StatusOK {
			t.Errorf("a request with Client.HTTP: got status %d and error %v, want 200", status, err)
		}
	})
}
