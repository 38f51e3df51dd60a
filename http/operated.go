package http

import (
	"net/http"
	"strconv"

	"github.com/skshohagmiah/clusterkit/topology"
)

// operatedNode is a node as operators see it.
type operatedNode struct {
	nodeRecord
	Intent         string  `json:"intent"` // "", cordon, drain or leave
	WeightSet      bool    `json:"weight_set"`
	RestartSeconds float64 `json:"restart_seconds"`
	Flapping       bool    `json:"flapping"`
	SinceUnix      float64 `json:"since_unix_seconds"` // of its status; 0 when unknown
	Primaries      int     `json:"primaries"`
	Replicas       int     `json:"replicas"`
}

// ofNode is an endpoint that answers with something of the node that the path names.
func (h *Handler) ofNode(part func(*topology.Topology, *topology.Node) any) endpoint {
	return func(w http.ResponseWriter, r *http.Request) error {
		t, err := h.founded()
		if err != nil {
			return err
		}
		n := t.Node(r.PathValue("id"))
		if n == nil {
			return codeNotFound.errorf("there is no node %s: GET /nodes lists them", quoted(r.PathValue("id")))
		}
		return answer(w, part(t, n))
	}
}

func describeNode(t *topology.Topology, n *topology.Node) any {
	primaries, replicas := t.Held(n.ID)
	return operatedNode{
		nodeRecord: record(n), Intent: string(n.Intent), WeightSet: n.WeightSet, RestartSeconds: n.Restart.Seconds(),
		Flapping: n.Flapping, SinceUnix: float64(n.Since) / 1000, Primaries: primaries, Replicas: replicas,
	}
}

// drainProgress says how far a drain has come.
func drainProgress(t *topology.Topology, n *topology.Node) any {
	primaries, replicas := t.Held(n.ID)
	return map[string]any{
		"node": n.ID, "intent": string(n.Intent), "primaries_left": primaries, "replicas_left": replicas,
		"done": replicas == 0 && !n.Staying(),
	}
}

func (h *Handler) safeToStop(_ *topology.Topology, n *topology.Node) any {
	s := h.node.SafeToStop(n.ID)
	return map[string]any{"node": n.ID, "safe": s.Safe, "reasons": orEmpty(s.Reasons)}
}

// orEmpty returns a list that JSON does not write as null.
func orEmpty[T any](list []T) []T { return append([]T{}, list...) }

// plannedJSON is a move under way.
type plannedJSON struct {
	Partition string `json:"partition"`
	From      string `json:"from"`
	To        string `json:"to"`
	Role      bool   `json:"role"`
	Stage     string `json:"stage"`
	Reason    string `json:"reason"`
}

// settings are the ones in force.
func settings(t *topology.Topology) topology.SettingsDocument { return t.InForce().Document() }

// rebalanceJSON is the answer of GET /rebalance: the pause, the newest rebalance and what is
// being moved.
type rebalanceJSON struct {
	Version uint64 `json:"version"`
	// Pause is null while nothing is paused, Rebalance before the first one.
	Pause     *pauseJSON    `json:"pause"`
	Rebalance *periodJSON   `json:"rebalance"`
	Moves     []plannedJSON `json:"moves"`
	// InError are the replicas whose copy was given up.
	InError []errorJSON `json:"replicas_in_error"`
	// Conflicts are the rules of placement that cannot be kept, in words.
	Conflicts []string `json:"conflicts"`
}

type pauseJSON struct {
	Reason     string  `json:"reason"` // operator or mass_failure
	Note       string  `json:"note"`
	TTLSeconds float64 `json:"ttl_seconds"` // 0: no end
}

type periodJSON struct {
	Trigger   string  `json:"trigger"`
	Done      bool    `json:"done"`
	Moves     int     `json:"moves"`
	Copies    int     `json:"copies"`
	Aborted   int     `json:"aborted"`
	BeganUnix float64 `json:"began_unix_seconds"`
	EndedUnix float64 `json:"ended_unix_seconds"` // 0 while it lasts
}

type errorJSON struct {
	Partition string `json:"partition"`
	Node      string `json:"node"`
	Problem   string `json:"problem"`
}

// describeRebalance collects the answer.
func (h *Handler) describeRebalance(t *topology.Topology) rebalanceJSON {
	out := rebalanceJSON{
		Version: t.Version, Moves: []plannedJSON{}, InError: []errorJSON{},
		Conflicts: orEmpty(h.node.Conflicts()),
	}
	if p := t.Pause; p != nil {
		out.Pause = &pauseJSON{string(p.Reason), p.Note, p.TTL.Seconds()}
	}
	if b := t.Rebalance; b != nil {
		out.Rebalance = &periodJSON{
			string(b.Trigger), b.Done, b.Moves, b.Copies, b.Aborted, float64(b.Began) / 1000, float64(b.Ended) / 1000,
		}
	}
	for _, p := range t.Partitions {
		if m := p.Move; m != nil {
			out.Moves = append(out.Moves, plannedJSON{p.ID, m.From, m.To, m.Role, m.Stage.String(), string(m.Reason)})
		}
		for _, r := range p.Replicas {
			if r.State == topology.ReplicaError {
				out.InError = append(out.InError, errorJSON{p.ID, r.Node, r.Problem})
			}
		}
	}
	return out
}

// data lists the keys of the replicated metadata, or serves one value.
func (h *Handler) data(w http.ResponseWriter, r *http.Request) error {
	t, err := h.founded()
	if err != nil {
		return err
	}
	if !r.URL.Query().Has("key") {
		type key struct {
			Key     string `json:"key"`
			Bytes   int    `json:"bytes"`
			Version uint64 `json:"version"`
		}
		keys := make([]key, len(t.Data))
		for i, d := range t.Data {
			keys[i] = key{d.Key, len(d.Value), d.Version}
		}
		return answer(w, map[string]any{"version": t.Version, "keys": keys, "count": len(keys)})
	}
	name := r.URL.Query().Get("key")
	d := t.Datum(name)
	if d == nil {
		return codeNotFound.errorf("there is no custom data under %s", quoted(name))
	}
	if !unmodified(w, r, strconv.Quote(strconv.FormatUint(d.Version, 10))) {
		send(w, http.StatusOK, "application/octet-stream", d.Value)
	}
	return nil
}

// plan is a dry run: it is asked by POST, since the question is a body, and
// changes nothing.
func (h *Handler) plan(w http.ResponseWriter, r *http.Request) error {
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
	if err := decode(w, r, &in, maxJSON); err != nil {
		return err
	}
	s := topology.Scenario{Remove: in.Remove, Weights: in.Weights, ReplicationFactor: in.Factor}
	for _, n := range in.Add {
		s.Add = append(s.Add, topology.Node{ID: n.ID, Zone: n.Zone, Weight: n.Weight})
	}
	p, err := h.node.Preview(s)
	if err != nil {
		return err
	}
	moves := make([]plannedJSON, len(p.Moves))
	for i, m := range p.Moves {
		moves[i] = plannedJSON{
			Partition: m.Partition, From: m.From, To: m.To, Role: m.Role, Stage: "planned", Reason: string(m.Reason),
		}
	}
	return answer(w, map[string]any{
		"moves": moves, "copies": p.Copies, "role_moves": p.RoleMoves,
		"before": p.Before, "after": p.After, "violations": orEmpty(p.Violations),
	})
}
