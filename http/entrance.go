package http

import (
	"net/http"

	"github.com/skshohagmiah/clusterkit/topology"
)

// Entrance is what a node is told that joins, by GET /entrance: as little as it needs
// to be heard by gossip, which tells it the rest.
type Entrance struct {
	// NodeID is the node that answers.
	NodeID string `json:"node_id"`
	// ClusterID is the cluster that its DataDir belongs to; "" for none.
	ClusterID string `json:"cluster_id"`
	// GossipAddrs are where the node gossips, and the active ones of its map. All
	// addresses of a cluster may have changed: then the first is right.
	GossipAddrs []string `json:"gossip_addrs"`
	// Config and Hash are what the cluster was founded with; nil and "" while the node
	// has no map.
	Config *topology.ConfigDocument `json:"config,omitempty"`
	Hash   string                   `json:"hash,omitempty"`
}

// entrance lets a node find its cluster. It asks for no token, so that nodes send theirs
// to nobody.
func (h *Handler) entrance(w http.ResponseWriter, r *http.Request) error {
	if !h.node.Knows(r) {
		return codeForbidden.errorf("this is for nodes: " +
			"show a node's certificate, at HTTPAddr itself and through no proxy")
	}
	e := Entrance{NodeID: h.node.ID(), ClusterID: h.node.ClusterID(), GossipAddrs: []string{}}
	if own := h.node.GossipAddr(); own != "" {
		e.GossipAddrs = append(e.GossipAddrs, own)
	}
	if t := h.node.Topology(); t.Founded() {
		e.ClusterID, e.Hash = t.ClusterID, t.Hash
		e.Config = &topology.ConfigDocument{
			ClusterName: t.Config.ClusterName, PartitionCount: t.Config.PartitionCount,
			ReplicationFactor: t.Config.ReplicationFactor,
		}
		for _, n := range t.Nodes {
			if n.State == topology.NodeActive && n.ID != e.NodeID {
				e.GossipAddrs = append(e.GossipAddrs, n.GossipAddr)
			}
		}
	}
	return answer(w, e)
}
