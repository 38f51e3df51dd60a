package node

import (
	"bytes"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	ckhttp "github.com/skshohagmiah/clusterkit/http"
	"github.com/skshohagmiah/clusterkit/internal/config"
	"github.com/skshohagmiah/clusterkit/internal/control/topology"
)

// logRecorder collects a node's log at the default level.
type logRecorder struct {
	mu   sync.Mutex
	text bytes.Buffer
}

func (r *logRecorder) Write(p []byte) (int, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.text.Write(p)
}

func (r *logRecorder) String() string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.text.String()
}

// expect waits until count lines contain part, and fails if more do.
func (r *logRecorder) expect(t *testing.T, count int, part string) {
	t.Helper()
	deadline := time.Now().Add(time.Minute)
	for strings.Count(r.String(), part) < count && time.Now().Before(deadline) {
		time.Sleep(lifecyclePollInterval)
	}
	if got := strings.Count(r.String(), part); got != count {
		t.Errorf("%d lines contain %q, want %d:\n%s", got, part, count, r)
	}
}

// expectNoWarnings ignores the warnings about Security.Insecure, which the simulated network needs.
func (r *logRecorder) expectNoWarnings(t *testing.T) {
	t.Helper()
	for line := range strings.Lines(r.String()) {
		insecure := strings.Contains(line, "Insecure") || strings.Contains(line, "set Security.AuthToken")
		if !insecure && !strings.Contains(line, "level=INFO") {
			t.Errorf("unexpected warning: %s", line)
		}
	}
}

// startRecorded starts a node and records its log.
func startRecorded(t *testing.T, o config.Options) (*Node, *logRecorder) {
	t.Helper()
	log := &logRecorder{}
	o.Profile, o.Logger = config.ProfileLocal, slog.New(slog.NewTextHandler(log, nil))
	if o.DataDir == "" {
		o.DataDir = t.TempDir()
	}
	n, err := newNode(o)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = n.Stop() })
	if err := n.Start(); err != nil {
		t.Error(err)
	}
	return n, log
}

// recordedCluster starts three nodes at the same time and waits until they are ready.
func recordedCluster(t *testing.T, sim *simulation) ([]*Node, []*logRecorder) {
	t.Helper()
	nodes, logs := make([]*Node, 3), make([]*logRecorder, 3)
	var starting sync.WaitGroup
	for i := range nodes {
		o := sim.place(config.Options{NodeID: fmt.Sprintf("node-%d", i+1), DataDir: t.TempDir()})
		if i > 0 {
			o.JoinAddr = "10.0.0.1:8080"
		}
		starting.Go(func() { nodes[i], logs[i] = startRecorded(t, o) })
	}
	starting.Wait()
	for i, n := range nodes {
		logs[i].expect(t, 1, `msg="node is ready"`)
		awaitTopology(t, n, "three copies", func(topo *topology.Topology) bool {
			return healthy(topo, 3) && primariesBalanced(topo)
		})
	}
	return nodes, logs
}

// checkNamed returns one of the node's readiness checks.
func checkNamed(n *Node, name string) ckhttp.Check {
	checks := n.Readiness.Ready()
	return checks[slices.IndexFunc(checks, func(c ckhttp.Check) bool { return c.Name == name })]
}

func TestLifecycleLog_OneLinePerEventAndNoWarnings(t *testing.T) {
	simulate(t, func(t *testing.T, sim *simulation) {
		nodes, logs := recordedCluster(t, sim)
		peer := nodes[2]
		for round := 1; round <= 2; round++ { // the logger must not drop the second round as a repetition
			if err := peer.Stop(); err != nil {
				t.Fatal(err)
			}
			time.Sleep(10 * time.Second) // the outage outlasts Raft's timeouts
			for _, log := range logs[:2] {
				log.expect(t, round, `msg="node-3 is down: it was stopped" event=node_leave`)
			}
			var restartLog *logRecorder
			peer, restartLog = startRecorded(t, restartOptions(peer))
			restartLog.expect(t, 1, `msg="node is ready"`)
			restartLog.expect(t, 0, "event=node_") // replayed log entries cause no peer events
			restartLog.expectNoWarnings(t)
			for _, log := range logs[:2] {
				log.expect(t, round, `msg="node-3 is up again"`)
			}
		}
		for i, log := range logs {
			if err := nodes[i].Stop(); err != nil {
				t.Fatal(err)
			}
			log.expect(t, 1, `msg="node started"`)
			log.expect(t, 1, fmt.Sprintf("dashboard=http://10.0.0.%d:8080/ui", i+1))
			log.expect(t, 1, `msg="node joined the cluster"`)
			log.expect(t, 1, `msg="node is ready"`)
			log.expect(t, 1, `msg="node stopped"`)
			log.expectNoWarnings(t)
		}
	})
}

func TestLifecycleLog_WarnsWhenJoinKeepsFailing(t *testing.T) {
	simulate(t, func(t *testing.T, sim *simulation) {
		_, log := startRecorded(t, sim.place(config.Options{NodeID: "node-2", JoinAddr: "10.0.0.99:8080"}))
		log.expect(t, 1, `level=WARN msg="cannot join the cluster yet`)
	})
}

func TestQuorumLoss_NamesMissingPeers(t *testing.T) {
	simulate(t, func(t *testing.T, sim *simulation) {
		nodes, logs := recordedCluster(t, sim)
		crash := func(n *Node) {
			n.terminate(ErrStopped)
			<-n.Done()
		}
		expectWaiting := func(n *Node, log *logRecorder) {
			t.Helper()
			log.expect(t, 1, "peers=node-2,node-3 needed=1")
			log.expect(t, 0, "cannot register yet")
			if c := checkNamed(n, "leader"); c.OK || !strings.Contains(c.Detail, "waiting for 1 of node-2, node-3") {
				t.Errorf("the leader check does not name the peers: %+v", c)
			}
			if c := checkNamed(n, "partitions_served"); c.OK || c.Detail == "" {
				t.Errorf("partitions_served without a quorum: %+v", c)
			}
		}
		crash(nodes[1])
		crash(nodes[2])
		expectWaiting(nodes[0], logs[0])

		crash(nodes[0])
		restarted, log := startRecorded(t, restartOptions(nodes[0]))
		expectWaiting(restarted, log)
		log.expect(t, 0, `msg="node is ready"`)

		start(t, restartOptions(nodes[1]))
		start(t, restartOptions(nodes[2]))
		log.expect(t, 1, `msg="quorum restored"`)
		log.expect(t, 1, `msg="node is ready"`)
	})
}

func TestQuorumWait_CountsNeededVoters(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		voters      int
		unreachable []string
		want        string // empty if the node does not wait
	}{
		{0, nil, ""},
		{3, []string{"b"}, ""},
		{2, []string{"b"}, "waiting for b:"},
		{3, []string{"c", "b"}, "waiting for 1 of b, c:"},
		{5, []string{"b", "c", "d", "e"}, "waiting for 2 of b, c, d, e:"},
	} {
		wait := newQuorumWait(tc.voters, tc.unreachable)
		if (wait.needed > 0) != (tc.want != "") || !strings.Contains(wait.String(), tc.want) {
			t.Errorf("%+v: newQuorumWait = %#v", tc, wait)
		}
	}
}
