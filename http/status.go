package http

import (
	"fmt"
	"net/http"
	"runtime"
	"runtime/debug"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/topology"
)

// leaderID returns the NodeID of the Raft leader, or "". Pure.
func leaderID(t *topology.Topology, c topology.Consensus) string {
	if n := t.NodeByUUID(c.LeaderUUID); n != nil {
		return n.ID
	}
	return ""
}

func (h *Handler) consensusLeader(w http.ResponseWriter, _ *http.Request) error {
	c := h.node.Consensus()
	n := h.node.Topology().NodeByUUID(c.LeaderUUID)
	if n == nil || !h.inTouch() {
		return codeNoLeader.errorf("no leader is known: an election is under way, or no quorum can be reached")
	}
	return answer(w, map[string]any{
		"leader_id": n.ID, "leader_ip": n.IP, "leader_raft_addr": n.RaftAddr, "term": c.Term,
	})
}

func (h *Handler) consensusStats(w http.ResponseWriter, _ *http.Request) error {
	c := h.node.Consensus()
	t := h.node.Topology()
	return answer(w, struct {
		topology.Consensus
		NodeID    string   `json:"node_id"`
		LeaderID  string   `json:"leader_id"`
		Voters    []string `json:"voters"`
		NonVoters []string `json:"non_voters"`
		// GossipAddr is where this process gossips, whatever is committed.
		GossipAddr string `json:"gossip_addr,omitempty"`
		// ClusterID is the cluster that its DataDir belongs to.
		ClusterID string `json:"cluster_id,omitempty"`
	}{
		c, h.node.ID(), leaderID(t, c), nodeIDs(t, c.Voters), nodeIDs(t, c.NonVoters), h.node.GossipAddr(),
		h.node.ClusterID(),
	})
}

// nodeIDs names servers of the Raft configuration by NodeID, and those that
// the topology does not know by UUID. Pure.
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

// nodeRecord is a node as it is committed, with what only operators want to know.
type nodeRecord struct {
	topology.NodeDocument
	UUID        string `json:"uuid"`
	Incarnation uint64 `json:"incarnation"`
	RaftAddr    string `json:"raft_addr"`
	GossipAddr  string `json:"gossip_addr"`
	DownReason  string `json:"down_reason,omitempty"`
}

func record(n *topology.Node) nodeRecord {
	return nodeRecord{
		NodeDocument: n.Document(), UUID: n.UUID, Incarnation: n.Incarnation,
		RaftAddr: n.RaftAddr, GossipAddr: n.GossipAddr, DownReason: string(n.Reason),
	}
}

// nodeJSON is a node with what it carries and its part in Raft.
type nodeJSON struct {
	nodeRecord
	load
	// Suffrage is "voter" or "nonvoter"; absent while it is not known.
	Suffrage string `json:"suffrage,omitempty"`
	Leader   bool   `json:"leader"`
	// Marks say why a node that is well gets nothing new, or loses what it has.
	Marks []string `json:"marks,omitempty"`
}

// marks returns those of a node, in words. Pure.
func marks(n *topology.Node) (all []string) {
	for _, m := range []struct {
		is   bool
		text string
	}{
		{n.Intent == topology.IntentCordon, "cordoned"}, {n.Intent == topology.IntentDrain, "drained"},
		{n.Intent == topology.IntentLeave, "leaves"},
		{n.Restart > 0, "may restart"}, {n.Flapping, "flaps"}, {n.Unreached, "unreached"},
	} {
		if m.is {
			all = append(all, m.text)
		}
	}
	return all
}

// nodes lists the nodes in the order of their IDs. count is that of the whole
// list, whatever part of it was asked for.
func (h *Handler) nodes(w http.ResponseWriter, r *http.Request) error {
	return h.list(w, r, "nodes", func(t *topology.Topology) int { return len(t.Nodes) },
		func(t *topology.Topology) (string, func() encoding) {
			c := h.node.Consensus()
			return fmt.Sprint(c.LeaderUUID, c.Voters, c.NonVoters), func() encoding {
				per := loads(t)
				return listOf(t.Nodes, func(n *topology.Node) any {
					return nodeJSON{record(n), per[n.ID], suffrage(c, n.UUID), n.UUID == c.LeaderUUID, marks(n)}
				})
			}
		})
}

func suffrage(c topology.Consensus, uuid string) string {
	switch {
	case slices.Contains(c.Voters, uuid):
		return "voter"
	case slices.Contains(c.NonVoters, uuid):
		return "nonvoter"
	}
	return ""
}

// health is liveness: the process serves. It never depends on the cluster, or
// a lost quorum would restart every node that could restore it.
func (h *Handler) health(w http.ResponseWriter, _ *http.Request) error {
	return answer(w, map[string]any{"status": "ok", "node_id": h.node.ID(), "uptime_seconds": h.seconds()})
}

// seconds returns the uptime in whole milliseconds: more digits say nothing.
func (h *Handler) seconds() float64 { return h.uptime().Truncate(time.Millisecond).Seconds() }

func (h *Handler) healthDetailed(w http.ResponseWriter, _ *http.Request) error {
	t := h.node.Topology()
	members := h.members(t)
	members["known"] = len(t.Nodes)
	c := h.node.Consensus()
	ready, checks := h.checks()
	detail := map[string]any{
		"status": "ok", "ready": ready, "checks": checks,
		"node_id": h.node.ID(), "uptime_seconds": h.seconds(), "started": h.c.Started.UTC().Format(time.RFC3339),
		"build": h.build,
		"cluster": map[string]any{
			"id": t.ClusterID, "name": t.Config.ClusterName, "version": t.Version, "leader_id": leaderID(t, c),
		},
		"nodes": members, "partitions": h.states(t), "consensus": c, "hooks": h.node.Hooks(),
		"streams":   h.feed.streams.open.Load(),
		"rebalance": h.describeRebalance(t), "waiting": waiting(t), "unreached": unreached(t),
		"lease": h.node.Lease(),
	}
	if !h.inTouch() {
		detail["status"] = "no_quorum"
	}
	return answer(w, detail)
}

// waitingJSON says whom offline partitions wait for, and what an operator can do.
type waitingJSON struct {
	topology.Waiting
	Text string `json:"text"`
}

// waiting lists them. Pure.
func waiting(t *topology.Topology) []waitingJSON {
	out := []waitingJSON{}
	for _, w := range t.Waiting() {
		out = append(out, waitingJSON{w, w.String()})
	}
	return out
}

// unreached lists the nodes to which others cannot deliver. Pure.
func unreached(t *topology.Topology) []string {
	out := []string{}
	for _, u := range t.Unreached() {
		out = append(out, u.String())
	}
	return out
}

// ready is readiness: this node is a member, knows a leader, and all its
// replicas are in-sync.
func (h *Handler) ready(w http.ResponseWriter, _ *http.Request) error {
	ok, checks := h.checks()
	status := http.StatusOK
	if !ok {
		status = http.StatusServiceUnavailable
	}
	write(w, status, map[string]any{"ready": ok, "node_id": h.node.ID(), "checks": checks})
	return nil
}

// checks returns the checks, and whether they make the node ready: a node
// that checks nothing is not.
func (h *Handler) checks() (bool, []Check) {
	checks := h.node.Ready()
	return len(checks) > 0 && !slices.ContainsFunc(checks, func(c Check) bool { return !c.OK }), orEmpty(checks)
}

// buildJSON says what was built from what.
type buildJSON struct {
	// Version is that of the ClusterKit module, or "(devel)".
	Version string `json:"version"`
	// Revision is the version control revision of the program, if it is known.
	Revision string `json:"revision,omitempty"`
	Go       string `json:"go"`
	Platform string `json:"platform"`
}

// readBuild reads what the linker left in the program.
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
