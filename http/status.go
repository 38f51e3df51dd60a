package http

import (
	"context"
	"fmt"
	"net/http"
	"runtime"
	"runtime/debug"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/http/httpjson"
	"github.com/skshohagmiah/clusterkit/internal/auth/access"
	"github.com/skshohagmiah/clusterkit/internal/status/health"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	public "github.com/skshohagmiah/clusterkit/topology"
)

// statusTimeout limits how long GET /status waits for the figures of other nodes. It exceeds the 2 s after which
// the tables give up on a node, so that one silent node does not hide the figures of the others.
const statusTimeout = 3 * time.Second

// serveStatus serves GET /status. Operators ask during outages, so it fails only on a node without a topology.
func (h *Handler) serveStatus(w http.ResponseWriter, r *http.Request, t *topology.Topology) error {
	if err := h.throttleElements(r, len(t.Nodes)+len(t.Partitions)); err != nil {
		return err
	}
	measured, tables := h.measure(r.Context()) // It may wait, so everything else is read afterwards.
	t, seen := h.node.Topology(), h.node.Observations()
	status := h.describeCluster(asKnown(t, !seen.NoQuorum))
	status.Load, status.TableStatus = withoutKey(measured.Load), tables

	// A meter does not know to which table, cache or route a key belongs, so no narrower grant suffices.
	// CanRead would take a nil client for the application itself, but here it is an anonymous one.
	if client := access.FromContext(r.Context()); client == nil || !client.CanRead(access.Any, "") {
		status.Redacted = measured.Load != nil && measured.Load.Limit != nil && measured.Load.Limit.Key != nil
		measured.Load = status.Load
	}
	seen.Measurements = measured
	status.Health = health.Of(t, seen)
	status.Redacted = redactErrors(status.Problems, r) || status.Redacted
	status.ProblemLines = health.Lines(status.Problems)
	return WriteOK(w, status)
}

// measure collects the figures that take time. Without a quorum it returns none, rather than wait for missing nodes.
func (h *Handler) measure(ctx context.Context) (measured health.Measurements, tables httpjson.TableStatus) {
	if !h.hasLease() {
		return measured, tables
	}
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	measured.Load = h.node.Load(ctx)
	if describe := h.routes.Load().extension.Status; describe != nil {
		measured.TableWarnings = describe(ctx, &tables)
	}
	measured.Conflicts = h.node.Conflicts()
	return measured, tables
}

// asKnown returns t for display. Without a quorum, a node cannot tell whether the others have failed or have carried on
// without it, so every state is unknown. The endpoints by which clients route keep the last states, as the best guess.
func asKnown(t *topology.Topology, hasQuorum bool) *topology.Topology {
	if hasQuorum {
		return t
	}
	return t.Unconfirmed()
}

// describeCluster returns the part of the status that needs no other node.
func (h *Handler) describeCluster(t *topology.Topology) httpjson.Status {
	consensus, builds, b := h.node.Consensus(), h.node.Builds(), balanceOf(t)
	status := httpjson.Status{
		ID: t.ClusterID, Name: t.Config.ClusterName, Version: t.Version,
		PartitionCount: len(t.Partitions), ReplicationFactor: t.Config.ReplicationFactor,
		ClusterVersion: t.ClusterVersion, HighestClusterVersion: t.HighestClusterVersion(),
		Primaries: b.primaries, Replicas: b.replicas, Moves: countMoves(t), Pins: h.describeRebalance(t).Pins,
		Leader: leaderID(t, consensus), Singletons: describeSingletons(t),
		Workloads: describeWorkloads(t, h.node.WorkloadStats()), Hooks: h.node.Hooks(),
	}
	for _, n := range t.Nodes {
		status.Nodes = append(status.Nodes, describeMember(n, builds[n.Process()], b.nodes[n.ID], consensus))
	}
	return status
}

// MayReadErrors reports whether the client of r gets the application's errors. Only an operator does, because reads
// are public by default, and such an error may contain a password.
func MayReadErrors(r *http.Request) bool {
	client := access.FromContext(r.Context())
	return client != nil && client.CanOperate()
}

// redactErrors removes the errors that the client of r may not read, and reports whether it has removed any.
func redactErrors(problems []public.Problem, r *http.Request) (redacted bool) {
	if MayReadErrors(r) {
		return false
	}
	for i := range problems {
		redacted = redacted || problems[i].Error != ""
		problems[i].Error = ""
	}
	return redacted
}

// leaderID returns the NodeID of the Raft leader, or "" if it is unknown.
func leaderID(t *topology.Topology, c fsm.RaftStatus) string {
	if n := t.NodeByUUID(c.LeaderUUID); n != nil && n.State != topology.NodeUnknown {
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
	return WriteOK(w, map[string]any{
		"leader_id": n.ID, "leader_ip": n.IP, "leader_raft_addr": n.RaftAddr, "term": c.Term,
	})
}

func (h *Handler) serveConsensusStats(w http.ResponseWriter, _ *http.Request) error {
	c := h.node.Consensus()
	t := h.node.Topology()
	return WriteOK(w, struct {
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

// serveNodes serves GET /nodes, ordered by ID. The count field is the total number of nodes,
// regardless of the page.
func (h *Handler) serveNodes(w http.ResponseWriter, r *http.Request) error {
	return h.serveList(w, r, "nodes", func(t *topology.Topology) int { return len(t.Nodes) },
		func(t *topology.Topology) (string, func() encodedBody) {
			c, hasQuorum, builds := h.node.Consensus(), h.hasLease(), h.node.Builds()
			// The Raft roles and the builds are not part of the topology, so they are part of the cache key.
			return fmt.Sprint(c.LeaderUUID, c.Voters, c.NonVoters, hasQuorum, builds), func() encodedBody {
				t := asKnown(t, hasQuorum)
				loads := nodeLoads(t)
				return encodeList(t.Nodes, func(n *topology.Node) any {
					return describeMember(n, builds[n.Process()], loads[n.ID], c)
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

// uptimeSeconds returns the uptime in seconds, truncated to milliseconds.
func (h *Handler) uptimeSeconds() float64 { return h.uptime().Truncate(time.Millisecond).Seconds() }

func (h *Handler) serveHealthDetailed(w http.ResponseWriter, r *http.Request) error {
	t := h.node.Topology()
	members := h.countNodesByState(t)
	members["known"] = len(t.Nodes)
	c := h.node.Consensus()
	ready, checks := h.readiness()
	report := health.Of(t, h.node.Observations())
	redactErrors(report.Problems, r)
	detail := map[string]any{
		"status": "ok", "ready": ready, "checks": checks,
		"node_id": h.node.ID(), "uptime_seconds": h.uptimeSeconds(),
		"started": h.config.Started.UTC().Format(time.RFC3339),
		"build":   h.build,
		"cluster": map[string]any{
			"id": t.ClusterID, "name": t.Config.ClusterName, "version": t.Version,
			"leader_id": leaderID(asKnown(t, h.hasLease()), c),
		},
		"nodes": members, "partitions": h.countPartitionsByState(t), "consensus": c, "hooks": h.node.Hooks(),
		"streams": h.feed.streams.open.Load(), "below_min_in_sync": t.BelowMinInSync(),
		"rebalance": h.describeRebalance(t).redactedFor(r), "lease": h.node.Lease(), "problems": report.Problems,
	}
	isCritical := func(p public.Problem) bool { return p.Severity == public.SeverityCritical }
	switch {
	case report.Has(public.ProblemNoQuorum):
		detail["status"] = "no_quorum"
	case report.Has(public.ProblemOffline, public.ProblemTooFewInSync),
		slices.ContainsFunc(report.Find(public.ProblemSuspended), isCritical): // Writes need an impaired node.
		detail["status"] = "refusing_writes"
	case report.Has(public.ProblemRecovering):
		detail["status"] = "recovering"
	case len(t.ServiceProblems()) > len(report.Find(public.ProblemLeaseGrowing)): // A long lease fails no call.
		detail["status"] = "service_problems"
	}
	return WriteOK(w, detail)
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
