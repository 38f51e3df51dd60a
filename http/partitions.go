package http

import (
	"net/http"
	"slices"

	"github.com/skshohagmiah/clusterkit/http/api"
	"github.com/skshohagmiah/clusterkit/http/httpjson"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/ring"
)

func describePartition(t *topology.Topology, p *topology.Partition) httpjson.Partition {
	out := httpjson.Partition{
		PartitionDocument: httpjson.NewPartitionDocument(p, t.Config.ReplicationFactor), Version: p.Version,
		Replicas: make([]httpjson.Replica, len(p.Replicas)),
	}
	for i, r := range p.Replicas {
		out.Replicas[i] = httpjson.Replica{
			Node: r.Node, State: r.State.String(), FallingBehind: r.FallingBehind,
			Damaged: r.HasBadData(), MachineStopped: r.MachineStopped,
		}
		if r.Pin != topology.PinNone {
			out.Replicas[i].Pin = r.Pin.String()
		}
		if r.Position.Known {
			out.Replicas[i].Position = &httpjson.Position{Epoch: r.Position.Epoch, Sequence: r.Position.Sequence}
			out.Replicas[i].Incomplete = !r.MayBeComplete()
		}
	}
	if m := p.Move; m != nil {
		out.Move = &httpjson.Move{
			From: m.From, To: m.To, Role: m.RoleOnly, Stage: stageName(m), Reason: string(m.Reason),
		}
	}
	return out
}

// servePartitions serves GET /partitions, ordered by index. The count field is the total number of
// partitions, regardless of the page.
func (h *Handler) servePartitions(w http.ResponseWriter, r *http.Request) error {
	return h.serveList(w, r, "partitions", func(t *topology.Topology) int { return len(t.Partitions) },
		func(t *topology.Topology) (string, func() encodedBody) {
			hasQuorum, keySuffix := h.hasLease(), ""
			if !hasQuorum {
				keySuffix = "-unconfirmed"
			}
			return keySuffix, func() encodedBody {
				t := asKnown(t, hasQuorum)
				return encodeList(t.Partitions, func(p *topology.Partition) any { return describePartition(t, p) })
			}
		})
}

// keyJSON is the response of GET /partitions/key.
type keyJSON struct {
	Key       string             `json:"key"`
	Table     string             `json:"table,omitempty"`
	HashTag   string             `json:"hash_tag,omitempty"`
	Partition httpjson.Partition `json:"partition"`
	Epoch     uint64             `json:"epoch"`
	Primary   *api.NodeDocument  `json:"primary"`
	Replicas  []api.NodeDocument `json:"replicas"`
	// TablePartition and Note are set if the key has a hash tag, but the request names no table.
	TablePartition string `json:"table_partition,omitempty"`
	Note           string `json:"note,omitempty"`
}

// servePartitionForKey serves GET /partitions/key: the partition of a key and the nodes that serve it.
// All tables place a key in the same partition, so this node does not need to declare the table.
func (h *Handler) servePartitionForKey(w http.ResponseWriter, r *http.Request) error {
	q := r.URL.Query()
	if !q.Has("key") {
		return codeMissingParam.errorf("the parameter key is missing: GET /partitions/key?key=user:123")
	}
	key := q.Get("key")
	if len(key) > maxKeyBytes {
		return codeInvalidParam.errorf("the parameter key has %d bytes: use at most %d", len(key), maxKeyBytes)
	}
	table := q.Get("table")
	if q.Has("table") && (table == "" || len(table) > maxTableBytes) {
		return codeInvalidParam.errorf("the parameter table has %d bytes: use 1 to %d", len(table), maxTableBytes)
	}
	t, err := h.BootstrappedTopology()
	if err != nil {
		return err
	}
	p, err := h.locate(t, key)
	if err != nil {
		return err
	}
	out := keyJSON{Key: key, Table: table}
	if tag, tagged := ring.HashTag(key); tagged {
		tablePartition, err := h.locate(t, tag)
		if err != nil {
			return err
		}
		out.HashTag = tag
		if table != "" {
			p = tablePartition
		} else {
			out.TablePartition = tablePartition.ID
			out.Note = "this lookup hashed the whole key, but a table hashes only the hash tag: " +
				"add the parameter table to look up a key of a table"
		}
	}
	out.setPartition(t, p)
	return WriteOK(w, out)
}

// locate returns the partition that the hash of the whole text selects.
func (h *Handler) locate(t *topology.Topology, text string) (*topology.Partition, error) {
	p, err := h.node.GetPartition(text)
	if err != nil {
		return nil, codeNotReady.errorf("%v", err)
	}
	// GetPartition may have read a newer topology. Use the partition from t, so that it is consistent with
	// the nodes of t.
	if p.Index < len(t.Partitions) {
		p = t.Partitions[p.Index]
	}
	return p, nil
}

// setPartition sets the fields that describe a partition and its nodes.
func (k *keyJSON) setPartition(t *topology.Topology, p *topology.Partition) {
	k.Partition = describePartition(t, p)
	k.Epoch = p.Epoch
	k.Replicas = []api.NodeDocument{}
	for _, replica := range p.Replicas {
		n := t.Node(replica.Node)
		switch {
		case n == nil:
		case replica.Node == p.Primary:
			k.Primary = new(httpjson.NewNodeDocument(n))
		case replica.State == topology.ReplicaInSync:
			k.Replicas = append(k.Replicas, httpjson.NewNodeDocument(n))
		}
	}
}

// nodeLoads returns the load of every node, by node ID.
func nodeLoads(t *topology.Topology) map[string]httpjson.ReplicaCounts {
	out := make(map[string]httpjson.ReplicaCounts, len(t.Nodes))
	for _, n := range t.Nodes {
		out[n.ID] = httpjson.ReplicaCounts{}
	}
	for _, p := range t.Partitions {
		for _, r := range p.Replicas {
			load := out[r.Node]
			switch r.State {
			case topology.ReplicaInSync:
				load.Replicas++
			case topology.ReplicaLearner, topology.ReplicaOut:
				if t.Active(r.Node) { // The replicas of a node that is down copy nothing.
					load.Learners++
				}
			case topology.ReplicaLagging:
				load.Lagging++
			}
			if r.Node == p.Primary {
				load.Primaries++
			}
			out[r.Node] = load
		}
	}
	return out
}

func (h *Handler) servePartitionStats(w http.ResponseWriter, r *http.Request, t *topology.Topology) error {
	b := balanceOf(t)
	stats := map[string]any{
		"count": len(t.Partitions), "replication_factor": t.Config.ReplicationFactor, "version": t.Version,
		"states": h.countPartitionsByState(t), "moves": countMoves(t), "nodes": b.nodes,
		"primaries": b.primaries, "replicas": b.replicas,
	}
	if summary := h.node.Load(r.Context()); summary != nil {
		stats["load"] = withoutKey(summary)
	}
	return WriteOK(w, stats)
}

// hasLease reports whether this node holds a lease, or is in a gap between two. A quorum has then
// recently confirmed its view of the cluster.
func (h *Handler) hasLease() bool {
	lease := h.node.Lease()
	return lease.Valid || lease.InGap
}

// countNodesByState always includes the active and down states. Without a lease the topology may be
// stale, so it counts every node as unknown.
func (h *Handler) countNodesByState(t *topology.Topology) map[string]int {
	out := map[string]int{topology.NodeActive.String(): 0, topology.NodeDown.String(): 0}
	if !h.hasLease() {
		out[string(topology.StateUnknown)] = len(t.Nodes)
		return out
	}
	for _, n := range t.Nodes {
		out[n.State.String()]++
	}
	if retired := len(t.RetiredNodes()); retired > 0 {
		out[topology.NodeDown.String()] -= retired
		out["retired"] = retired
	}
	return out
}

// countPartitionsByState includes states whose count is zero. Without a lease the topology may be
// stale, so it returns only the unknown state.
func (h *Handler) countPartitionsByState(t *topology.Topology) map[topology.PartitionState]int {
	if !h.hasLease() {
		return map[topology.PartitionState]int{topology.StateUnknown: len(t.Partitions)}
	}
	out := map[topology.PartitionState]int{
		topology.StateHealthy: 0, topology.StateDegraded: 0, topology.StateMoving: 0, topology.StateOffline: 0,
		topology.StateUnplaced: 0,
	}
	for _, p := range t.Partitions {
		out[p.State(t.Config.ReplicationFactor)]++
	}
	return out
}

// countMoves returns the number of partition moves in flight.
func countMoves(t *topology.Topology) int {
	return topology.CountFunc(t.Partitions, func(p *topology.Partition) bool { return p.Move != nil })
}

// balance holds the load of every node and the resulting spreads.
type balance struct {
	nodes               map[string]httpjson.ReplicaCounts
	primaries, replicas httpjson.Spread
}

// balanceOf computes the balance of a topology. It includes impaired nodes, because those may still lead partitions.
func balanceOf(t *topology.Topology) balance {
	b := balance{nodes: nodeLoads(t)}
	var primaries, replicas, weights []int
	for _, n := range t.Nodes {
		if n.CanKeepReplicas() && n.Intent == topology.IntentNone {
			primaries = append(primaries, b.nodes[n.ID].Primaries)
			replicas = append(replicas, b.nodes[n.ID].Replicas)
			weights = append(weights, max(n.Weight, 1))
		}
	}
	b.primaries, b.replicas = spreadOf(primaries, weights), spreadOf(replicas, weights)
	return b
}

// spreadOf computes the spread for nodes with the given loads and weights. counts[i] and weights[i]
// belong to the same node.
func spreadOf(counts, weights []int) httpjson.Spread {
	if len(counts) == 0 {
		return httpjson.Spread{}
	}
	totalCount, totalWeight := 0, 0
	for i, c := range counts {
		totalCount += c
		totalWeight += weights[i]
	}
	average := float64(totalCount) / float64(len(counts))
	s := httpjson.Spread{Min: slices.Min(counts), Max: slices.Max(counts), Avg: average}
	if totalCount == 0 {
		return s
	}
	for i, c := range counts {
		s.Imbalance = max(s.Imbalance, float64(c)*float64(totalWeight)/(float64(totalCount)*float64(weights[i])))
	}
	return s
}

// stageName returns "prepare", "revoke" or "settle". For the HTTP API, the whole handover of a role is one stage.
func stageName(m *topology.Move) string {
	if m.IsHandingOver() {
		return topology.StageRevoke.String()
	}
	return m.Stage.String()
}
