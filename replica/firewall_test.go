package replica

import (
	"testing"
	"time"
)

// Each host in turn rejects inbound connections for about a second, while all partitions take writes.
func TestFirewallReload_MovesNoPrimary(t *testing.T) {
	runAPI(t, apiConfig{}, func(l *apiLab) {
		before := l.kit(1).Snapshot()
		stopAndCheck := l.startCounting(l.on(1), 100*time.Millisecond)
		for range 2 {
			for node := 1; node <= 3; node++ {
				l.Net.Reject(nodeIP(node))
				time.Sleep(1200 * time.Millisecond)
				l.Net.Reject()
				time.Sleep(2 * time.Second)
			}
		}
		stopAndCheck(l.on(2))
		l.Healthy()

		for i, p := range l.kit(1).Snapshot().Partitions {
			if want := before.Partitions[i].Epoch; p.Epoch != want {
				l.T.Errorf("%s has epoch %d, want %d", p.ID, p.Epoch, want)
			}
		}
	})
}
