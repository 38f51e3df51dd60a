package node_test

import (
	"bytes"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	ckhttp "github.com/skshohagmiah/clusterkit/http"
	"github.com/skshohagmiah/clusterkit/internal/topology"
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
		time.Sleep(100 * time.Millisecond)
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

// record returns the log of all later runs of node i, until the next call.
func (c *cluster) record(i int) *logRecorder {
	log := &logRecorder{}
	c.set(i, func(o *clusterkit.Options) { o.Logger = slog.New(slog.NewTextHandler(log, nil)) })
	return log
}

// startRecorded starts a node and records its log.
func (c *cluster) startRecorded(i int, changes ...change) (*Node, *logRecorder) {
	c.t.Helper()
	log := c.record(i)
	return c.start(i, changes...), log
}

// recordedCluster starts three nodes at the same time and waits until they are ready.
func recordedCluster(t *testing.T, c *cluster) ([]*Node, []*logRecorder) {
	t.Helper()
	logs := []*logRecorder{c.record(0), c.record(1), c.record(2)}
	nodes := c.startAll(0, 1, 2)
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
	runWithFixedAddresses(t, func(t *testing.T, c *cluster) {
		nodes, logs := recordedCluster(t, c)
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
			peer, restartLog = c.startRecorded(2)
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
	runWithFixedAddresses(t, func(t *testing.T, c *cluster) {
		_, log := c.startRecorded(1, withJoinAddr("10.0.0.99:8080"))
		log.expect(t, 1, `level=WARN msg="cannot join the cluster yet`)
	})
}

func TestQuorumLoss_NamesMissingPeers(t *testing.T) {
	runWithFixedAddresses(t, func(t *testing.T, c *cluster) {
		nodes, logs := recordedCluster(t, c)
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
		c.Kill(1, 2)
		expectWaiting(nodes[0], logs[0])

		c.Kill(0)
		restarted, log := c.startRecorded(0)
		expectWaiting(restarted, log)
		log.expect(t, 0, `msg="node is ready"`)

		c.start(1)
		c.start(2)
		log.expect(t, 1, `msg="quorum restored"`)
		log.expect(t, 1, `msg="node is ready"`)
	})
}
