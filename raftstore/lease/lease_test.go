package lease

import (
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/internal/testutil/simnet"
)

// All nodes get a lease soon after an election, and keep it. A partitioned node loses its lease by its
// own clock before the leader reports it as ended. The node gets no new lease until it registers again.
func TestLeases_PartitionedHolderExpiresFirst(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		cluster := newTestCluster(t, 4, 3)
		cluster.nodes[3].clockRatePercent.Store(99) // worst case: the holder's clock is slow
		cluster.run()
		cluster.consistently(200*time.Millisecond, "no leases without a leader", func() bool {
			_, leading := cluster.nodes[0].State(cluster.member(3))
			return !cluster.nodes[0].hasLease() && !cluster.nodes[3].hasLease() && !leading
		})
		cluster.elect(0, 1)
		cluster.eventually(100*time.Millisecond, "all nodes hold a lease", cluster.allValid)
		cluster.consistently(10*time.Second, "all nodes keep their leases", cluster.allValid)

		cluster.net.Isolate("10.0.0.4")
		ended := func() bool {
			s, leading := cluster.nodes[0].State(cluster.member(3))
			if !leading {
				t.Fatal("State reports that node 0 is not the leader")
			}
			return s.Expired
		}
		cluster.eventually(2*testDuration, "the lease ends at the holder", func() bool {
			if ended() && cluster.nodes[3].hasLease() {
				t.Fatal("lease reported as ended while its holder considers it valid")
			}
			return !cluster.nodes[3].hasLease()
		})
		if cluster.nodes[3].Remaining() != 0 {
			t.Errorf("Remaining = %v after expiry, want 0", cluster.nodes[3].Remaining())
		}
		cluster.eventually(300*time.Millisecond, "the leader reports the lease as ended", ended)
		cluster.consistently(3*time.Second, "the other nodes keep their leases",
			func() bool {
				return cluster.nodes[0].hasLease() && cluster.nodes[1].hasLease() && cluster.nodes[2].hasLease()
			})

		cluster.net.Heal()
		cluster.consistently(3*time.Second, "no lease for the old registration",
			func() bool { return !cluster.nodes[3].hasLease() && ended() })
		cluster.register(3, newRegistration)
		cluster.eventually(time.Second, "the new registration gets a lease", cluster.allValid)
		if s, _ := cluster.nodes[0].State(cluster.member(3)); s.Expired || !s.Renewing {
			t.Errorf("new registration: state = %+v, want renewing", s)
		}
	})
}

// The leader grants leases from its committed topology, which a node's lookups follow a moment later. The first grant
// may therefore arrive early, even at the leader itself.
func TestLeases_EarlyGrantTakesEffectWithTheRegistration(t *testing.T) {
	t.Parallel()
	for name, i := range map[string]int{"leader": 0, "follower": 2} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				cluster := newTestCluster(t, 3, 3)
				late := cluster.nodes[i]
				late.registration.Store(0)
				cluster.run()
				cluster.elect(0, 1)
				cluster.eventually(100*time.Millisecond, "another node holds a lease", cluster.nodes[1].hasLease)
				cluster.consistently(testDuration/8, "no lease before the registration is applied", func() bool {
					return late.Remaining() == 0
				})

				late.registration.Store(cluster.member(i).Registration)
				cluster.wakeAll()
				cluster.eventually(time.Millisecond, "the node holds a lease", late.hasLease)
				if left := late.Remaining(); left > testDuration-testDuration/8 {
					t.Errorf("the lease has %v left, but it must count from its request", left)
				}
			})
		})
	}
}

// Each host in turn rejects inbound traffic to its cluster port for about a second, starting at various
// points in a round. No node loses its lease or considers the leader silent.
func TestLeases_SurviveFirewallReload(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		cluster := newTestCluster(t, 4, 3)
		cluster.run()
		cluster.elect(0, 1)
		cluster.eventually(100*time.Millisecond, "all nodes hold a lease", cluster.allValid)
		for offset := time.Duration(0); offset < testDuration/roundsPerLease; offset += 10 * time.Millisecond {
			time.Sleep(offset)
			for i := range cluster.nodes {
				cluster.net.Reject(fmt.Sprintf("10.0.0.%d", i+1))
				cluster.consistently(1050*time.Millisecond, "valid leases and no leader silence", func() bool {
					return cluster.allValid() && !cluster.nodes[1].LeaderSilent(1) && !cluster.nodes[2].LeaderSilent(1)
				})
			}
			cluster.net.Reject()
		}
	})
}

// While all nodes respond, even with jitter, runLeader wakes once per round. Those wakeups are most of
// an idle leader's CPU cost.
func TestLeader_WakesOncePerRound(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		cluster := newTestCluster(t, 5, 5)
		cluster.net.SetDelay(100*time.Microsecond, 3*time.Millisecond)
		cluster.run()
		cluster.elect(0, 1)
		cluster.eventually(200*time.Millisecond, "all nodes hold a lease", cluster.allValid)
		const rounds = 30
		before := cluster.nodes[0].wakeups.Load()
		cluster.consistently(rounds*testDuration/roundsPerLease, "all nodes keep their leases", cluster.allValid)
		if n := cluster.nodes[0].wakeups.Load() - before; n < rounds-2 || n > rounds+2 {
			t.Errorf("in %d rounds runLeader woke %d times, want once per round", rounds, n)
		}
	})
}

// A node that cannot serve, for example because its disk hangs, loses its lease although it responds to
// pings. It gets a new lease after it recovers and registers again.
func TestLeases_UnhealthyNodeLosesLease(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		cluster := newTestCluster(t, 4, 3)
		cluster.run()
		cluster.elect(0, 1)
		cluster.eventually(100*time.Millisecond, "all nodes hold a lease", cluster.allValid)
		cluster.nodes[3].unhealthy.Store(true)
		cluster.eventually(2*MaxDuration, "the leader reports the lease as ended", func() bool {
			s, _ := cluster.nodes[0].State(cluster.member(3))
			if s.Expired && cluster.nodes[3].hasLease() {
				t.Fatal("lease reported as ended while its holder considers it valid")
			}
			return s.Expired
		})
		cluster.consistently(2*testDuration, "the other nodes keep their leases", func() bool {
			return cluster.nodes[0].hasLease() && cluster.nodes[1].hasLease() && cluster.nodes[2].hasLease()
		})
		cluster.nodes[3].unhealthy.Store(false)
		cluster.register(3, newRegistration)
		cluster.eventually(time.Second, "a lease for the new registration", cluster.allValid)
	})
}

// Rounds are confirmed even when the round-trip time exceeds the retry interval.
func TestLeases_SurviveHighLatency(t *testing.T) {
	t.Parallel()
	const ms = time.Millisecond
	for delay, jitter := range map[time.Duration]time.Duration{
		5 * ms: ms, 30 * ms: 7 * ms, 100 * ms: 25 * ms, 200 * ms: 20 * ms,
	} {
		bubble.Test(t, func(t *testing.T) {
			cluster := newTestCluster(t, 5, 3)
			cluster.net.SetDelay(delay, jitter)
			cluster.run()
			cluster.elect(0, 1)
			took := cluster.eventually(20*delay, "all nodes hold a lease", cluster.allValid)
			t.Logf("one way %v: first leases after %v", delay, took)
			cluster.consistently(10*time.Second, "all nodes keep their leases", cluster.allValid)
			cluster.net.Isolate("10.0.0.5")
			cluster.consistently(10*time.Second, "the reachable nodes keep their leases", func() bool {
				return !slices.ContainsFunc(cluster.nodes[:4], func(node *testNode) bool { return !node.hasLease() })
			})
		})
	}
}

// The round-trip time suddenly exceeds the round interval, or even the lease duration. No lease ends
// permanently. The duration grows to match, and shrinks again when the latency drops.
func TestLeases_AdaptToLatencyChange(t *testing.T) {
	t.Parallel()
	const ms = time.Millisecond
	for delay, maxOutage := range map[time.Duration]time.Duration{30 * ms: 0, 60 * ms: 0, 200 * ms: 2000 * ms} {
		for quarter := range 4 { // quarters of the round interval
			bubble.Test(t, func(t *testing.T) {
				cluster := newTestCluster(t, 5, 5)
				cluster.run()
				cluster.elect(0, 1)
				cluster.eventually(100*ms, "all nodes hold a lease", cluster.allValid)
				time.Sleep(3*time.Second + time.Duration(quarter)*testDuration/roundsPerLease/4)
				cluster.net.SetDelay(delay, 0)
				if maxOutage > 0 {
					time.Sleep(testDuration)
					cluster.eventually(maxOutage-testDuration, "all nodes hold a lease again", cluster.allValid)
				}
				cluster.consistently(5*time.Second, "all nodes keep their leases", cluster.allValid)
				cluster.net.SetDelay(100*time.Microsecond, 0)
				cluster.consistently(time.Second, "leases stay valid after the latency drops", cluster.allValid)
				time.Sleep(3 * maxShrinkDelay)
				cluster.nodes[0].leader.mu.Lock()
				defer cluster.nodes[0].leader.mu.Unlock()
				if d := cluster.nodes[0].leader.tuner.duration; d != testDuration {
					t.Errorf("lease duration = %v, want the default", d)
				}
			})
		}
	}
}

// Leases stay valid across leader changes, and the new leader reports none as ended.
func TestLeases_SurviveLeaderChange(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		cluster := newTestCluster(t, 5, 5)
		cluster.run()
		cluster.elect(0, 1)
		cluster.eventually(100*time.Millisecond, "all nodes hold a lease", cluster.allValid)
		for term := uint64(2); term < 8; term++ {
			leader := int(term) % 5
			cluster.elect(leader, term)
			cluster.consistently(700*time.Millisecond, "all nodes keep their leases", func() bool {
				for i := range cluster.nodes {
					if s, leading := cluster.nodes[leader].State(cluster.member(i)); leading && s.Expired {
						t.Fatalf("leader of term %d reported node %d's lease as ended", term, i)
					}
				}
				return cluster.allValid()
			})
		}
	})
}

// A partitioned leader cannot renew its own lease, even though it is still in its old term. After the
// partition heals, it learns that it was deposed.
func TestLeader_DeposedGrantsNothing(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		cluster := newTestCluster(t, 3, 3)
		cluster.run()
		cluster.elect(0, 1)
		cluster.eventually(100*time.Millisecond, "all nodes hold a lease", cluster.allValid)
		cluster.net.Isolate("10.0.0.1")
		cluster.eventually(testDuration, "the leader has no lease", func() bool { return !cluster.nodes[0].hasLease() })
		// A quorum elects another leader without the old leader's knowledge.
		for _, node := range cluster.nodes[1:] {
			node.term.Store(2)
		}
		cluster.nodes[2].isLeader.Store(true)
		cluster.wakeAll()
		cluster.eventually(100*time.Millisecond, "the others have leases",
			func() bool { return cluster.nodes[1].hasLease() && cluster.nodes[2].hasLease() })
		cluster.net.Heal()
		cluster.consistently(5*time.Second, "the old leader does not disturb the new leases", func() bool {
			return cluster.nodes[1].hasLease() && cluster.nodes[2].hasLease()
		})
		cluster.nodes[0].leader.mu.Lock()
		defer cluster.nodes[0].leader.mu.Unlock()
		if cluster.nodes[0].leader.granter == nil || !cluster.nodes[0].leader.granter.deposed {
			t.Error("old leader is not marked as deposed")
		}
	})
}

// A leader that loses its quorum but is not replaced loses its lease. It regains the lease soon after
// the quorum returns, without registering again.
func TestLeader_RegainsLeaseWithQuorum(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		cluster := newTestCluster(t, 3, 3)
		cluster.run()
		cluster.elect(0, 1)
		cluster.eventually(100*time.Millisecond, "all nodes hold a lease", cluster.allValid)
		cluster.net.Isolate("10.0.0.1")
		cluster.eventually(testDuration, "the leader has no lease", func() bool { return !cluster.nodes[0].hasLease() })
		cluster.consistently(2*testDuration, "the leader's lease is neither renewed nor ended", func() bool {
			leaderState, _ := cluster.nodes[0].State(cluster.member(0))
			return !cluster.nodes[0].hasLease() && !leaderState.Expired && !leaderState.Renewing
		})
		cluster.net.Heal()
		cluster.eventually(2*time.Second, "the leader has a lease again", func() bool {
			return cluster.nodes[0].hasLease()
		})
		cluster.eventually(testDuration, "the other nodes regain their leases", cluster.allValid)
	})
}

// Voter c has restarted. It can confirm no round until it has registered again, and for that its old lease must end.
func TestLeader_EndsALeaseOfAnEarlierTermWithoutQuorum(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		cluster := newTestCluster(t, 3, 3)
		leader := cluster.nodes[0]
		cluster.net.Isolate("10.0.0.3")
		cluster.run()
		cluster.elect(0, 1)
		cluster.eventually(100*time.Millisecond, "b has confirmed a round", cluster.nodes[1].hasLease)
		cluster.net.Isolate("10.0.0.2")
		hasEnded := func(i int) bool {
			state, _ := leader.State(cluster.member(i))
			return state.Expired
		}
		cluster.consistently(MaxDuration, "an earlier lease of c may last", func() bool { return !hasEnded(2) })
		cluster.eventually(time.Second, "the lease of c has ended", func() bool { return hasEnded(2) })
		cluster.consistently(2*MaxDuration, "the lease of b has not ended", func() bool { return !hasEnded(1) })
	})
}

// A lease becomes invalid immediately when the node applies another registration or calls Release.
func TestLeases_InvalidAfterRegistrationOrRelease(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		cluster := newTestCluster(t, 3, 3)
		cluster.run()
		cluster.elect(0, 1)
		cluster.eventually(100*time.Millisecond, "all nodes hold a lease", cluster.allValid)
		before := cluster.nodes[1].changes.Load()
		cluster.nodes[1].registration.Store(9)
		if cluster.nodes[1].hasLease() {
			t.Fatal("lease is valid for another registration")
		}
		cluster.wakeAll()
		cluster.eventually(10*time.Millisecond, "Changed is called",
			func() bool { return cluster.nodes[1].changes.Load() > before })
		cluster.consistently(time.Second, "no lease until the leader applies the new registration",
			func() bool { return !cluster.nodes[1].hasLease() })
		cluster.register(1, 9)
		cluster.eventually(time.Second, "the new registration gets a lease", cluster.allValid)

		before = cluster.nodes[2].changes.Load()
		cluster.nodes[2].Release()
		if cluster.nodes[2].hasLease() || cluster.nodes[2].Remaining() != 0 ||
			cluster.nodes[2].changes.Load() != before+1 {
			t.Error("after Release: want no lease and one call of Changed")
		}
		cluster.consistently(3*time.Second, "no new lease after Release", func() bool {
			return !cluster.nodes[2].hasLease()
		})
		if s, _ := cluster.nodes[0].State(cluster.member(2)); !s.Expired || s.Renewing {
			t.Errorf("leader's state = %+v, want ended", s)
		}
	})
}

// Config.Changed is called without locks held, so it may call methods of Leases.
func TestLeases_ChangedIsCalledWithoutLocks(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		cluster := newTestCluster(t, 3, 3)
		var ended atomic.Bool
		leader := cluster.nodes[0]
		leader.changed = func() {
			if s, ok := leader.State(cluster.member(2)); ok && s.Expired {
				ended.Store(true)
			}
		}
		cluster.run()
		cluster.elect(0, 1)
		cluster.eventually(100*time.Millisecond, "all nodes hold a lease", cluster.allValid)
		cluster.net.Isolate("10.0.0.3")
		cluster.eventually(2*MaxDuration, "Changed observes the ended lease", ended.Load)
	})
}

// blackholeConn silently discards writes while dropping is set, like a connection to a host that has
// lost power.
type blackholeConn struct {
	net.Conn
	dropping *atomic.Bool
}

func (c blackholeConn) Write(b []byte) (int, error) {
	if c.dropping.Load() {
		return len(b), nil
	}
	return c.Conn.Write(b)
}

// A stream that stops delivering data without closing is replaced before any lease expires.
func TestLeader_ReplacesIdleStreams(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		cluster := newTestCluster(t, 3, 3)
		var mu sync.Mutex
		var dropFlags []*atomic.Bool
		cluster.nodes[0].wrap = func(c net.Conn) net.Conn {
			mu.Lock()
			defer mu.Unlock()
			dropFlags = append(dropFlags, new(atomic.Bool))
			return blackholeConn{c, dropFlags[len(dropFlags)-1]}
		}
		cluster.run()
		cluster.elect(0, 1)
		cluster.eventually(100*time.Millisecond, "all nodes hold a lease", cluster.allValid)
		mu.Lock()
		for _, dropping := range dropFlags {
			dropping.Store(true)
		}
		mu.Unlock()
		cluster.consistently(10*time.Second, "all nodes keep their leases", cluster.allValid)
		if n := cluster.nodes[0].dials.Load() + cluster.nodes[1].dials.Load() + cluster.nodes[2].dials.Load(); n != 6 {
			t.Errorf("got %d dials, want 6: 2 initial dials, 2 reverse dials and 2 redials", n)
		}
	})
}

// Under packet loss, a new stream may fail as well. The old one often recovers first.
func TestLeader_KeepsAnIdleStreamUntilItIsReplaced(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		cluster := newTestCluster(t, 3, 3)
		var dropping atomic.Bool
		var dials atomic.Int32
		cluster.nodes[0].wrap = func(c net.Conn) net.Conn {
			switch dials.Add(1) {
			case 1:
				return blackholeConn{c, &dropping}
			case 2:
			default:
				_ = c.Close()
			}
			return c
		}
		for _, node := range cluster.nodes[1:] {
			node.wrap = func(c net.Conn) net.Conn {
				_ = c.Close()
				return c
			}
		}
		cluster.run()
		cluster.elect(0, 1)
		cluster.eventually(100*time.Millisecond, "all nodes hold a lease", cluster.allValid)
		dropping.Store(true)
		cluster.consistently(silenceTimeout(testDuration)+10*time.Millisecond, "valid leases", cluster.allValid)
		dropping.Store(false)
		cluster.consistently(10*time.Second, "all nodes keep their leases", cluster.allValid)
	})
}

// A node that receives only small packets must lose its lease, because application data cannot reach
// it.
func TestLeases_MTUBlackHoleEndsLease(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		cluster := newTestCluster(t, 4, 3)
		cluster.run()
		cluster.elect(0, 1)
		cluster.eventually(100*time.Millisecond, "all nodes hold a lease", cluster.allValid)
		const pathMTU = 1300 // the network drops larger writes
		cluster.net.SetMTU("10.0.0.4", pathMTU)
		cluster.eventually(3*MaxDuration, "the affected node's lease ends", func() bool {
			s, _ := cluster.nodes[0].State(cluster.member(3))
			return s.Expired && !cluster.nodes[3].hasLease()
		})
		cluster.consistently(5*time.Second, "the other nodes keep their leases",
			func() bool {
				return cluster.nodes[0].hasLease() && cluster.nodes[1].hasLease() && cluster.nodes[2].hasLease()
			})
		cluster.net.Heal()
		cluster.register(3, newRegistration)
		cluster.eventually(5*time.Second, "a lease for the new registration", cluster.allValid)

		// If the leader's own path is affected, it reports no other node's lease as ended.
		cluster.net.SetMTU("10.0.0.1", pathMTU)
		cluster.consistently(5*MaxDuration, "no other node's lease ends", func() bool {
			for i := 1; i < 4; i++ {
				if s, _ := cluster.nodes[0].State(cluster.member(i)); s.Expired {
					return false
				}
			}
			return true
		})
		cluster.eventually(grantTimeout, "the voters would replace the leader", func() bool {
			return cluster.nodes[1].LeaderSilent(1) && cluster.nodes[2].LeaderSilent(1)
		})
	})
}

// A node authenticates the leader as a voter, and the leader ignores a node that fails authentication.
func TestLeases_AuthenticateBothEnds(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		cluster := newTestCluster(t, 3, 2)
		authChecks := make(map[string]int)
		var mu sync.Mutex
		for _, node := range cluster.nodes {
			node.config.AuthorizePeer = func(_ net.Conn, uuids ...string) error {
				mu.Lock()
				defer mu.Unlock()
				authChecks[strings.Join(uuids, " ")]++
				if slices.Equal(uuids, []string{"b"}) {
					return errors.New("wrong identity")
				}
				return nil
			}
		}
		cluster.run()
		cluster.elect(0, 2)
		time.Sleep(3 * testDuration)
		mu.Lock()
		defer mu.Unlock()
		if authChecks["a b"] == 0 || authChecks["b"] == 0 || authChecks["c"] == 0 {
			t.Errorf("authentication checks = %v, want the voters, b and c", authChecks)
		}
		if cluster.nodes[1].hasLease() || cluster.nodes[2].hasLease() { // no quorum without b
			t.Error("lease granted without an authenticated quorum")
		}
	})
}

// With the shortest lease, a stream that closes early is replaced before the lease ends. The dials to a node that stays
// unreachable slow down to those of the default lease.
func TestLeader_RedialsFollowTheLease(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		cluster := newTestClusterWithLease(t, 3, 3, MinDuration)
		leader := cluster.nodes[0]
		var failures atomic.Int64 // how many more dials of the leader fail
		failures.Store(2)
		leader.wrap = func(c net.Conn) net.Conn {
			if failures.Add(-1) >= 0 {
				_ = c.Close()
			}
			return c
		}
		cluster.run()
		cluster.elect(0, 1)
		cluster.eventually(MinDuration/2, "all nodes hold a lease", cluster.allValid)

		_ = cluster.nodes[2].listener.Close()
		cluster.nodes[2].registration.Store(0) // An unregistered node does not dial the leader.
		leader.leader.mu.Lock()
		_ = leader.leader.links[cluster.nodes[2].id].conn.Close()
		leader.leader.mu.Unlock()
		time.Sleep(time.Second)
		before := leader.dials.Load()
		time.Sleep(10 * redialInterval)
		if dials := leader.dials.Load() - before; dials < 9 || dials > 11 {
			t.Errorf("got %d dials in 10 intervals, want one in each", dials)
		}
	})
}

// The leader's heartbeats arrive, but its pings never do.
func TestLeaderSilent_EachLeaderHasTimeForItsFirstGrant(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		cluster := newTestCluster(t, 3, 3)
		registered, unregistered := cluster.nodes[1], cluster.nodes[2]
		unregistered.registration.Store(0)
		for term := uint64(1); term <= 2; term++ {
			cluster.elect(0, term)
			cluster.consistently(grantTimeout, "the voters wait", func() bool {
				return !registered.LeaderSilent(term) && !unregistered.LeaderSilent(term)
			})
			if !registered.LeaderSilent(term) || !unregistered.LeaderSilent(term) {
				t.Errorf("the voters keep the leader of term %d", term)
			}
		}
	})
}

func TestLeaderSilent_AVoterThatCannotServeExpectsNoGrant(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		cluster := newTestCluster(t, 3, 3)
		cluster.run()
		cluster.elect(0, 1)
		cluster.eventually(100*time.Millisecond, "all nodes hold a lease", cluster.allValid)
		voter := cluster.nodes[1]
		keepsLeader := func() bool { return !voter.LeaderSilent(1) }

		voter.unhealthy.Store(true)
		cluster.consistently(3*grantTimeout, "the voter keeps its leader", keepsLeader)

		// Its lease has ended, and this leader never lets it register again.
		voter.unhealthy.Store(false)
		cluster.consistently(grantTimeout-testDuration, "the voter waits for a grant", keepsLeader)
		cluster.eventually(2*testDuration, "the voter would replace the leader", func() bool { return !keepsLeader() })
	})
}

func TestLeaderSilent_AStallDoesNotExcuseALeaderThatWasSlow(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		cluster := newTestCluster(t, 3, 3)
		cluster.run()
		cluster.elect(0, 1)
		cluster.eventually(100*time.Millisecond, "all nodes hold a lease", cluster.allValid)
		const step = 20 * time.Millisecond // A sudden delay would look like the end of the pings.
		for delay := step; delay < slowRoundTrip+2*step; delay += step {
			cluster.net.SetLink("10.0.0.1", "10.0.0.2", simnet.Link{Delay: delay})
			time.Sleep(testDuration / 2)
		}
		voter := cluster.nodes[1]
		cluster.consistently(grantTimeout/2, "the voter waits", func() bool { return !voter.LeaderSilent(1) })
		voter.unhealthy.Store(true)
		time.Sleep(grantTimeout / 2)
		voter.unhealthy.Store(false)
		if !voter.LeaderSilent(1) || voter.PingsStopped(1) {
			t.Error("the voter keeps a leader whose grants are late, or has no pings")
		}
	})
}

func TestLeaderSilent_ARestartedVoterOutwaitsTheStartingGrace(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		cluster := newTestCluster(t, 3, 3)
		voter := cluster.nodes[1]
		voter.registration.Store(0)
		voter.acknowledgeRound(0, MaxDuration)
		cluster.elect(0, 1)
		cluster.consistently(startingGrace(MaxDuration)+MaxDuration, "the voter waits",
			func() bool { return !voter.LeaderSilent(1) })
		cluster.eventually(time.Second, "the voter would replace the leader",
			func() bool { return voter.LeaderSilent(1) })
	})
}
