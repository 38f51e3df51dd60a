//go:build linux

package attack

import (
	"context"
	"maps"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster/network"
	"github.com/skshohagmiah/clusterkit/internal/testutil/certstest"
)

// A client without credentials begins handshakes with a large certificate on one port after the other, and finishes
// none. The node stays within the memory that deploy/kubernetes requests, and keeps its roles. It responds to probes,
// even from that client's address, and lets a restarted node rejoin.
func TestHandshakeFlood_LeavesTheClusterWorking(t *testing.T) {
	const maxResidentMB, minHandshakes = 256, 2000
	s := startSecureCluster(t, newSecret(t), 3, "MIN_LEASE=1500ms") // The attacker shares the CPUs with the nodes.
	s.waitVoters()
	target, restarted := s.nodes[0], s.nodes[2]
	attacker := s.attackerHost()
	for _, port := range []cluster.Port{cluster.HTTP, cluster.Raft, cluster.KV} {
		s.waitSettled()
		addr, epochs := target.Addr(port), s.epochs()
		handshakes, stop := s.startHandshakeFlood(attacker, addr)
		peakMB, probes := 0, 0
		for ; handshakes.Load() < minHandshakes && s.ctx.Err() == nil; probes++ {
			peakMB = max(peakMB, residentMB(t, target.PID()))
			url := "http://" + target.Addr(cluster.HTTP) + "/ready"
			if code, body := s.request(attacker, http.MethodGet, url, ""); code != http.StatusOK {
				t.Errorf("%s: a probe got status %d: %s", addr, code, body)
			}
			time.Sleep(50 * time.Millisecond) // the period of the probes
		}
		if now := s.epochs(); !maps.Equal(now, epochs) {
			t.Errorf("%s: the epochs have changed from %v to %v", addr, epochs, now)
		}
		must(t, restarted.Stop())
		s.start(restarted)
		s.checkServing()
		peakMB = max(peakMB, residentMB(t, target.PID()))
		stop()
		t.Logf("%s: %d handshakes, %d probes, %d MB", addr, handshakes.Load(), probes, peakMB)
		if peakMB >= maxResidentMB {
			t.Errorf("%s: the node has used %d MB, want less than %d", addr, peakMB, maxResidentMB)
		}
	}
}

// epochs returns the epoch of each partition, which rises with each change of its primary.
func (s *testCluster) epochs() map[string]uint64 {
	epochs := make(map[string]uint64)
	for _, p := range s.topology().PartitionMap.Partitions {
		epochs[p.ID] = p.Epoch
	}
	return epochs
}

// startHandshakeFlood keeps up to 2,000 unfinished handshakes of 250 KB open, and renews them until stop is called.
func (s *testCluster) startHandshakeFlood(from *network.Host, addr string) (handshakes *atomic.Int64, stop func()) {
	const lanes, connsPerLane = 20, 100
	ctx, cancel := context.WithCancel(s.ctx)
	handshakes = new(atomic.Int64)
	var running sync.WaitGroup
	for range lanes {
		running.Go(func() {
			var open []net.Conn
			for ctx.Err() == nil {
				conn, err := from.Dial(ctx, "tcp", addr)
				if err != nil {
					continue
				}
				if open = append(open, conn); len(open) > connsPerLane {
					_ = open[0].Close()
					open = open[1:]
				}
				_ = conn.SetDeadline(time.Now().Add(5 * time.Second))
				_ = certstest.PauseInCertificate(conn, 250_000) // The node may evict it first.
				handshakes.Add(1)
			}
			for _, conn := range open {
				_ = conn.Close()
			}
		})
	}
	stop = func() { cancel(); running.Wait() }
	s.t.Cleanup(stop)
	return handshakes, stop
}
