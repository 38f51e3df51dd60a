package http

import (
	"net/http"
	"strconv"

	"github.com/skshohagmiah/clusterkit/http/api"
	"github.com/skshohagmiah/clusterkit/http/httpjson"
	"github.com/skshohagmiah/clusterkit/internal/status/health"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

// millisPerSecond converts the topology's timestamps, which are Unix milliseconds, to seconds.
const millisPerSecond = 1000

// nodeStatusJSON is the response to GET /nodes/{id}.
type nodeStatusJSON struct {
	httpjson.NodeRecord
	Intent         string  `json:"intent"`     // "", cordon, drain or leave
	WeightSet      bool    `json:"weight_set"` // an operator has overridden the weight
	RestartSeconds float64 `json:"restart_seconds"`
	SinceUnix      float64 `json:"since_unix_seconds"` // time of the last status change; 0 if unknown
	Primaries      int     `json:"primaries"`
	Replicas       int     `json:"replicas"`
}

// nodeEndpoint returns an endpoint that responds with describe's result for the node named in the
// path.
func (h *Handler) nodeEndpoint(describe func(*topology.Topology, *topology.Node) any) ServeFunc {
	return h.withTopology(func(w http.ResponseWriter, r *http.Request, t *topology.Topology) error {
		n := t.Node(r.PathValue("id"))
		if n == nil {
			return codeNotFound.errorf("node %s not found: GET /nodes lists all nodes", quoted(r.PathValue("id")))
		}
		return WriteOK(w, describe(t, n))
	})
}

func (h *Handler) describeNode(t *topology.Topology, n *topology.Node) any {
	n = asKnown(t, h.hasLease()).Node(n.ID)
	primaries, replicas := t.ReplicaCounts(n.ID)
	return nodeStatusJSON{
		NodeRecord: newNodeRecord(n), Intent: string(n.Intent), WeightSet: n.WeightSet,
		RestartSeconds: n.RestartTTL.Seconds(), SinceUnix: float64(n.Since) / millisPerSecond,
		Primaries: primaries, Replicas: replicas,
	}
}

// drainProgress returns the response to GET /nodes/{id}/drain.
func drainProgress(t *topology.Topology, n *topology.Node) any {
	primaries, replicas := t.ReplicaCounts(n.ID)
	progress := map[string]any{
		"node": n.ID, "intent": string(n.Intent), "primaries_left": primaries, "replicas_left": replicas,
		"done": replicas == 0 && !n.CanKeepReplicas(),
	}
	if shortage := health.RoomShortage(t); shortage != "" && replicas > 0 {
		progress["blocked"] = shortage
	}
	return progress
}

func (h *Handler) safeToStop(_ *topology.Topology, n *topology.Node) any {
	s := h.node.SafeToStop(n.ID)
	return map[string]any{"node": n.ID, "safe": s.Safe, "reasons": orEmpty(s.Reasons)}
}

// orEmpty returns a non-nil copy of list, so that an empty list encodes as [] instead of null.
func orEmpty[T any](list []T) []T { return append([]T{}, list...) }

// serveSettings serves GET /settings: the cluster settings currently in effect.
func (h *Handler) serveSettings(w http.ResponseWriter, _ *http.Request, t *topology.Topology) error {
	return WriteOK(w, api.NewSettingsDocument(t.EffectiveSettings()))
}

// rebalanceJSON is the response to GET /rebalance.
type rebalanceJSON struct {
	Version uint64 `json:"version"`
	// Pause is null unless rebalancing is paused. Rebalance is the latest run, or null before the first.
	Pause     *pauseJSON             `json:"pause"`
	Rebalance *rebalanceRunJSON      `json:"rebalance"`
	Moves     []httpjson.PlannedMove `json:"moves"`
	// InError lists the replicas whose data copy has failed, and has not succeeded since.
	InError []replicaErrorJSON `json:"replicas_in_error"`
	// Pins lists the replicas that manual moves have pinned.
	Pins []httpjson.Pin `json:"pins"`
	// Conflicts describes the placement rules that cannot be satisfied.
	Conflicts []string `json:"conflicts"`
}

type pauseJSON struct {
	Reason     string  `json:"reason"` // operator or mass_failure
	Note       string  `json:"note"`
	TTLSeconds float64 `json:"ttl_seconds"` // 0 if the pause does not expire
}

type rebalanceRunJSON struct {
	Trigger   string  `json:"trigger"`
	Done      bool    `json:"done"`
	Moves     int     `json:"moves"`
	Copies    int     `json:"copies"`
	Aborted   int     `json:"aborted"`
	BeganUnix float64 `json:"began_unix_seconds"`
	EndedUnix float64 `json:"ended_unix_seconds"` // 0 until the run ends
}

type replicaErrorJSON struct {
	Partition string `json:"partition"`
	Node      string `json:"node"`
	Problem   string `json:"problem,omitempty"`
}

func (h *Handler) serveRebalance(w http.ResponseWriter, r *http.Request, t *topology.Topology) error {
	return WriteOK(w, h.describeRebalance(t).redactedFor(r))
}

// redactedFor removes the errors of the copies, unless the client of r may read them.
func (b rebalanceJSON) redactedFor(r *http.Request) rebalanceJSON {
	if !MayReadErrors(r) {
		for i := range b.InError {
			b.InError[i].Problem = ""
		}
	}
	return b
}

// describeRebalance returns the response to GET /rebalance for an operator.
func (h *Handler) describeRebalance(t *topology.Topology) rebalanceJSON {
	out := rebalanceJSON{
		Version: t.Version, Moves: []httpjson.PlannedMove{}, InError: []replicaErrorJSON{},
		Pins: []httpjson.Pin{}, Conflicts: orEmpty(h.node.Conflicts()),
	}
	if p := t.Pause; p != nil {
		out.Pause = &pauseJSON{string(p.Reason), p.Note, p.TTL.Seconds()}
	}
	if run := t.Rebalance; run != nil {
		out.Rebalance = &rebalanceRunJSON{
			string(run.Trigger), run.Done, run.Moves, run.Copies, run.Aborted,
			float64(run.Began) / millisPerSecond, float64(run.Ended) / millisPerSecond,
		}
	}
	for _, p := range t.Partitions {
		if m := p.Move; m != nil {
			out.Moves = append(out.Moves, httpjson.PlannedMove{
				Partition: p.ID, From: m.From, To: m.To, Role: m.RoleOnly,
				Stage: stageName(m), Reason: string(m.Reason),
			})
		}
		for _, r := range p.Replicas {
			if r.CopyFailed() {
				out.InError = append(out.InError, replicaErrorJSON{p.ID, r.Node, r.Problem})
			}
			if r.Pin != topology.PinNone {
				out.Pins = append(out.Pins, httpjson.Pin{Partition: p.ID, Node: r.Node, Pin: r.Pin.String()})
			}
		}
	}
	return out
}

// serveData serves GET /data. It returns the custom data value for the key parameter, or lists all
// keys if the parameter is absent. With values=true, that list has the values too.
func (h *Handler) serveData(w http.ResponseWriter, r *http.Request, t *topology.Topology) error {
	if !r.URL.Query().Has("key") {
		type key struct {
			Key     string `json:"key"`
			Bytes   int    `json:"bytes"`
			Version uint64 `json:"version"`
			Value   []byte `json:"value,omitempty"`
		}
		keys, hasValues := make([]key, len(t.Data)), r.URL.Query().Get("values") == "true"
		for i, datum := range t.Data {
			keys[i] = key{Key: datum.Key, Bytes: len(datum.Value), Version: datum.Version}
			if hasValues {
				keys[i].Value = datum.Value
			}
		}
		return WriteOK(w, map[string]any{"version": t.Version, "keys": keys, "count": len(keys)})
	}
	name := r.URL.Query().Get("key")
	datum := t.Datum(name)
	if datum == nil {
		return codeNotFound.errorf("custom data key %s not found", quoted(name))
	}
	if !checkNotModified(w, r, strconv.Quote(strconv.FormatUint(datum.Version, 10))) {
		WriteBody(w, http.StatusOK, "application/octet-stream", datum.Value)
	}
	return nil
}

// servePlan serves POST /rebalance/plan, a dry run that changes nothing. It uses POST because the
// scenario is sent in the body.
func (h *Handler) servePlan(w http.ResponseWriter, r *http.Request) error {
	var in struct {
		Add []struct {
			ID     string `json:"id"`
			Zone   string `json:"zone"`
			Weight int    `json:"weight"`
		} `json:"add"`
		Remove  []string       `json:"remove"`
		Weights map[string]int `json:"weights"`
		Factor  int            `json:"replication_factor"`
	}
	if err := DecodeJSON(w, r, &in, MaxJSON); err != nil {
		return err
	}
	scenario := topology.Scenario{Remove: in.Remove, Weights: in.Weights, ReplicationFactor: in.Factor}
	for _, n := range in.Add {
		scenario.Add = append(scenario.Add, topology.Node{ID: n.ID, Zone: n.Zone, Weight: n.Weight})
	}
	preview, err := h.node.Preview(scenario)
	if err != nil {
		return err
	}
	moves := make([]httpjson.PlannedMove, len(preview.Moves))
	for i, m := range preview.Moves {
		moves[i] = httpjson.PlannedMove{
			Partition: m.Partition, From: m.From, To: m.To, Role: m.RoleOnly,
			Stage: "planned", Reason: string(m.Reason),
		}
	}
	return WriteOK(w, map[string]any{
		"moves": moves, "copies": preview.Copies, "role_moves": preview.RoleMoves,
		"before": preview.Before, "after": preview.After, "violations": orEmpty(preview.Violations),
	})
}

func newNodeRecord(n *topology.Node) httpjson.NodeRecord {
	return httpjson.NodeRecord{
		NodeDocument: httpjson.NewNodeDocument(n), UUID: n.UUID,
		RaftAddr: n.RaftAddr, GossipAddr: n.GossipAddr, DownReason: string(n.Reason),
		ForwardOnly: n.ForwardOnly, NonVoter: n.NonVoter,
		Release: n.Release, MinClusterVersion: n.MinClusterVersion, MaxClusterVersion: n.MaxClusterVersion,
	}
}

func describeMember(n *topology.Node, build string, counts httpjson.ReplicaCounts, c fsm.RaftStatus) httpjson.Node {
	node := httpjson.Node{
		NodeRecord: newNodeRecord(n), ReplicaCounts: counts, Build: build, Suffrage: suffrage(c, n.UUID),
	}
	if n.State != topology.NodeUnknown {
		node.Leader, node.Marks = n.UUID == c.LeaderUUID, nodeMarks(n, counts)
	}
	return node
}

// nodeMarks returns the values of httpjson.Node.Marks for a node.
func nodeMarks(n *topology.Node, load httpjson.ReplicaCounts) (marks []string) {
	drains, isEmpty := n.Intent == topology.IntentDrain, load == httpjson.ReplicaCounts{}
	for _, m := range []struct {
		applies bool
		text    string
	}{
		{n.ForwardOnly, "forwards only"}, {n.NonVoter, "declines to vote"},
		{n.Intent == topology.IntentCordon, "cordoned"}, {n.Intent == topology.IntentLeave, "leaves"},
		{drains && !isEmpty, "draining"}, {drains && isEmpty, "drained"},
		{n.RestartTTL > 0, "may restart"},
		{n.Suspension.InForce(), "suspended"}, {n.Suspension.InForce(), n.SuspensionLabel()},
	} {
		if m.applies {
			marks = append(marks, m.text)
		}
	}
	return marks
}
