package http

import (
	"fmt"
	"net/http"
	"runtime"
	"runtime/debug"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/control/fsm"
	"github.com/skshohagmiah/clusterkit/internal/control/topology"
	"github.com/skshohagmiah/clusterkit/internal/httpjson"
)

// leaderID returns the NodeID of the Raft leader, or "" if it is unknown.
func leaderID(t *topology.Topology, c fsm.RaftStatus) string {
	if n := t.NodeByUUID(c.LeaderUUID); n != nil {
		return n.ID
	}
	return ""
}

func (h *Handler) serveConsensusLeader(w http.ResponseWriter, _ *http.Request) error {
	c := h.node.Consensus()
	n := h.node.Topology().NodeByUUID(c.LeaderUUID)
	if n == nil || !h.hasLease() {
		return codeNoLeader.errorf("no leader is known: an election is in progress, or this node cannot reach a quorum")
	}
	return writeOK(w, map[string]any{
		"leader_id": n.ID, "leader_ip": n.IP, "leader_raft_addr": n.RaftAddr, "term": c.Term,
	})
}

func (h *Handler) serveConsensusStats(w http.ResponseWriter, _ *http.Request) error {
	c := h.node.Consensus()
	t := h.node.Topology()
	return writeOK(w, struct {
		fsm.RaftStatus
		NodeID    string   `json:"node_id"`
		LeaderID  string   `json:"leader_id"`
		Voters    []string `json:"voters"`
		NonVoters []string `json:"non_voters"`
		// GossipAddr is this process's current gossip address, which may differ from the committed one.
		GossipAddr string `json:"gossip_addr,omitempty"`
		// ClusterID is the cluster that the node's DataDir belongs to.
		ClusterID string `json:"cluster_id,omitempty"`
	}{
		c, h.node.ID(), leaderID(t, c), nodeIDs(t, c.Voters), nodeIDs(t, c.NonVoters), h.node.GossipAddr(),
		h.node.ClusterID(),
	})
}

// nodeIDs converts Raft server UUIDs to sorted NodeIDs. A UUID that is not in the topology is returned
// unchanged.
func nodeIDs(t *topology.Topology, uuids []string) []string {
	out := make([]string, len(uuids))
	for i, u := range uuids {
		out[i] = u
		if n := t.NodeByUUID(u); n != nil {
			out[i] = n.ID
		}
	}
	slices.Sort(out)
	return out
}

func newNodeRecord(n *topology.Node) httpjson.NodeRecord {
	return httpjson.NodeRecord{
		NodeDocument: httpjson.NewNodeDocument(n), UUID: n.UUID, Incarnation: n.Incarnation,
		RaftAddr: n.RaftAddr, GossipAddr: n.GossipAddr, DownReason: string(n.Reason),
		ForwardOnly: n.ForwardOnly, NonVoter: n.NonVoter,
		Release: n.Release, MinClusterVersion: n.MinClusterVersion, MaxClusterVersion: n.MaxClusterVersion,
	}
}

// nodeJSON is an element of GET /nodes: a node with its load and its Raft role.
type nodeJSON struct {
	httpjson.NodeRecord
	nodeLoad
	// Suffrage is "voter" or "nonvoter". It is absent if the node is down and no longer expected.
	Suffrage string `json:"suffrage,omitempty"`
	Leader   bool   `json:"leader"`
	// Marks explain why a live node receives no new partitions or no vote, or is losing its partitions.
	Marks []string `json:"marks,omitempty"`
}

// nodeMarks returns the values of nodeJSON.Marks for a node.
func nodeMarks(n *topology.Node, load nodeLoad) (marks []string) {
	drains, isEmpty := n.Intent == topology.IntentDrain, load == nodeLoad{}
	for _, m := range []struct {
		applies bool
		text    string
	}{
		{n.ForwardOnly, "forwards only"}, {n.NonVoter, "declines to vote"},
		{n.Intent == topology.IntentCordon, "cordoned"}, {n.Intent == topology.IntentLeave, "leaves"},
		{drains && !isEmpty, "draining"}, {drains && isEmpty, "drained"},
		{n.RestartTTL > 0, "may restart"}, {n.Flapping, "flaps"}, {n.Unreachable, "slow or unreachable"},
		{n.Impaired(), string(n.Impairment)},
	} {
		if m.applies {
			marks = append(marks, m.text)
		}
	}
	return marks
}

// serveNodes serves GET /nodes, ordered by ID. The count field is the total number of nodes,
// regardless of the page.
func (h *Handler) serveNodes(w http.ResponseWriter, r *http.Request) error {
	return h.serveList(w, r, "nodes", func(t *topology.Topology) int { return len(t.Nodes) },
		func(t *topology.Topology) (string, func() encodedBody) {
			c := h.node.Consensus()
			// The Raft roles are not part of the topology, so they are part of the cache key.
			return fmt.Sprint(c.LeaderUUID, c.Voters, c.NonVoters), func() encodedBody {
				loads := nodeLoads(t)
				return encodeList(t.Nodes, func(n *topology.Node) any {
					isLeader, load := n.UUID == c.LeaderUUID, loads[n.ID]
					return nodeJSON{newNodeRecord(n), load, suffrage(c, n.UUID), isLeader, nodeMarks(n, load)}
				})
			}
		})
}

// suffrage returns "voter", "nonvoter", or "" if the node does not receive the log.
func suffrage(c fsm.RaftStatus, uuid string) string {
	switch {
	case slices.Contains(c.Voters, uuid):
		return "voter"
	case slices.Contains(c.NonVoters, uuid):
		return "nonvoter"
	}
	return ""
}

// serveHealth serves GET /health, the liveness probe. Its status never depends on the cluster.
// Otherwise a loss of quorum would make the orchestrator restart the very nodes that could restore it.
func (h *Handler) serveHealth(w http.ResponseWriter, _ *http.Request) error {
	body := map[string]any{"status": "ok", "node_id": h.node.ID(), "uptime_seconds": h.uptimeSeconds()}
	if impaired := h.node.Topology().ImpairedNodes(); len(impaired) > 0 {
		body["impaired"] = impaired
	}
	return writeOK(w, body)
}

// uptimeSeconds returns the uptime in seconds, truncated to milliseconds.
func (h *Handler) uptimeSeconds() float64 { return h.uptime().Truncate(time.Millisecond).Seconds() }

func (h *Handler) serveHealthDetailed(w http.ResponseWriter, r *http.Request) error {
	t := h.node.Topology()
	members := h.countNodesByState(t)
	members["known"] = len(t.Nodes)
	c := h.node.Consensus()
	ready, checks := h.readiness()
	problems := describeServiceProblems(t, r)
	detail := map[string]any{
		"status": "ok", "ready": ready, "checks": checks,
		"node_id": h.node.ID(), "uptime_seconds": h.uptimeSeconds(),
		"started": h.config.Started.UTC().Format(time.RFC3339),
		"build":   h.build,
		"cluster": map[string]any{
			"id": t.ClusterID, "name": t.Config.ClusterName, "version": t.Version, "leader_id": leaderID(t, c),
		},
		"nodes": members, "partitions": h.countPartitionsByState(t), "consensus": c, "hooks": h.node.Hooks(),
		"streams":   h.feed.streams.open.Load(),
		"rebalance": h.describeRebalance(t), "waiting": describeWaiting(t), "unreached": describeUnreachable(t),
		"lease": h.node.Lease(), "impaired": orEmpty(t.ImpairedNodes()), "below_min_in_sync": t.BelowMinInSync(),
		"data_problems": describeDataProblems(t), "disconnected": orEmpty(h.node.Disconnected()),
		"service_problems": problems, "warnings": h.warnings(t),
	}
	if len(problems) > 0 {
		detail["status"] = "service_problems"
	}
	if h.node.Failovers().IsRecovering() {
		detail["status"] = "recovering"
	}
	if refusing := describeRefusingWrites(t); refusing != nil {
		detail["status"] = "refusing_writes"
		detail["refusing_writes"] = refusing
	}
	if !h.hasLease() {
		detail["status"] = "no_quorum"
	}
	return writeOK(w, detail)
}

// warnings returns the warnings about the topology and the lease. It never returns nil.
func (h *Handler) warnings(t *topology.Topology) []string {
	warnings := t.Warnings()
	if warning := h.node.Lease().Warning; warning != "" {
		warnings = append(warnings, warning)
	}
	return orEmpty(warnings)
}

// describeRefusingWrites counts the partitions that refuse writes. It returns nil if there is none.
func describeRefusingWrites(t *topology.Topology) *httpjson.RefusingWrites {
	refusal := t.WriteRefusal(t.Partitions...)
	if refusal.Count() == 0 {
		return nil
	}
	text := refusalText(refusal, len(t.Partitions))
	switch {
	case refusal.TooFewInSync == 0: // describeWaiting has the next step.
	case t.Pause != nil && t.Pause.Reason == topology.PauseOperator:
		text += fmt.Sprintf(": a write needs %d replicas; start the nodes that are down, or run clusterkit resume",
			t.EventualMinInSync())
	default:
		text += fmt.Sprintf(": a write needs %d replicas; start the nodes that are down, or wait for the copies",
			t.EventualMinInSync())
	}
	return &httpjson.RefusingWrites{Count: refusal.Count(), WriteRefusal: refusal, Text: text}
}

// refusalText returns a phrase such as "2 of 13 partitions refuse writes (2 offline)".
func refusalText(refusal topology.WriteRefusal, total int) string {
	verb := "refuse"
	if refusal.Count() == 1 {
		verb = "refuses"
	}
	return fmt.Sprintf("%d of %s %s writes (%v)", refusal.Count(), partitionsText(total), verb, refusal)
}

// partitionsText returns "1 partition", "2 partitions", and so on.
func partitionsText(count int) string {
	if count == 1 {
		return "1 partition"
	}
	return fmt.Sprintf("%d partitions", count)
}

// describeWaiting lists what the offline partitions are waiting for. It never returns nil.
func describeWaiting(t *topology.Topology) []httpjson.Waiting {
	out := []httpjson.Waiting{}
	for _, w := range t.OfflinePartitions() {
		out = append(out, httpjson.Waiting{OfflineGroup: w, Text: w.String()})
	}
	return out
}

// describeUnreachable describes the active nodes to which primaries cannot replicate. It never returns nil.
func describeUnreachable(t *topology.Topology) []string {
	out := []string{}
	for _, u := range t.UnreachableNodes() {
		out = append(out, u.String())
	}
	return out
}

// serveReady serves GET /ready, the readiness probe. It responds with status 503 unless every check of
// Node.Ready passes.
func (h *Handler) serveReady(w http.ResponseWriter, _ *http.Request) error {
	ok, checks := h.readiness()
	status := http.StatusOK
	if !ok {
		status = http.StatusServiceUnavailable
	}
	writeJSON(w, status, map[string]any{"ready": ok, "node_id": h.node.ID(), "checks": checks})
	return nil
}

// readiness reports whether the node is ready, and returns the checks. A node without checks is not
// ready.
func (h *Handler) readiness() (bool, []Check) {
	checks := h.node.Ready()
	failed := slices.ContainsFunc(checks, func(c Check) bool { return !c.OK })
	return len(checks) > 0 && !failed, orEmpty(checks)
}

// buildJSON identifies the build of the running program.
type buildJSON struct {
	// Version is the version of the ClusterKit module, or "(devel)".
	Version string `json:"version"`
	// Revision is the version control revision of the program, if it is known.
	Revision string `json:"revision,omitempty"`
	Go       string `json:"go"`
	Platform string `json:"platform"`
}

// readBuild reads the build information embedded in the binary.
func readBuild() buildJSON {
	const module = "github.com/skshohagmiah/clusterkit"
	b := buildJSON{Version: "(devel)", Go: runtime.Version(), Platform: runtime.GOOS + "/" + runtime.GOARCH}
	info, ok := debug.ReadBuildInfo()
	if !ok {
		return b
	}
	for _, d := range append(info.Deps, &info.Main) {
		if d.Path == module && d.Version != "" {
			b.Version = d.Version
		}
	}
	for _, s := range info.Settings {
		if s.Key == "vcs.revision" {
			b.Revision = s.Value
		}
	}
	return b
}
