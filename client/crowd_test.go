package client_test

import (
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/client"
)

// Clients fetch their routes without credentials. Here they send far more requests than the rate limit admits for other
// endpoints, as they do after a crash. A queue at that limit would make them hedge, and so send yet more.
func TestRefresh_ManyClientsDoNotDelayEachOther(t *testing.T) {
	runSite(t, func(t *testing.T, s *site) {
		s.deploy(nil)
		clients := make([]*client.Client, 100)
		for i := range clients {
			clients[i] = s.connect(unchanged)
		}
		for range 15 {
			for _, c := range clients {
				c.Refresh()
			}
			time.Sleep(10 * time.Millisecond)
		}
		start := time.Now()
		s.connect(unchanged)
		if took := time.Since(start); took > 10*time.Millisecond {
			t.Errorf("one more client had its routes after %v, want at most 10ms", took)
		}
	})
}
