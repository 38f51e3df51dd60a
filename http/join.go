package http

import (
	"net/http"

	"github.com/skshohagmiah/clusterkit/http/api"
	"github.com/skshohagmiah/clusterkit/internal/node/membership"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/version"
)

// JoinInfo is the response to GET /join-info. It contains the minimum that a joining node needs to
// reach the cluster through gossip.
type JoinInfo struct {
	// NodeID is the ID of the responding node.
	NodeID string `json:"node_id"`
	// ClusterID is the cluster that the node's DataDir belongs to, or "" if there is none.
	ClusterID string `json:"cluster_id"`
	// GossipAddrs lists the gossip address of the responding node, followed by those of the other active
	// nodes in its topology. The first is current even if every node has changed its address.
	GossipAddrs []string `json:"gossip_addrs"`
	// Config and Hash are the settings that the cluster was bootstrapped with. They are nil and "" until
	// the node has a topology.
	Config *api.ConfigDocument `json:"config,omitempty"`
	Hash   string              `json:"hash,omitempty"`
	// ClusterVersion is the cluster version in the node's topology, or 0 until it has one.
	ClusterVersion int `json:"cluster_version,omitempty"`
	// Ballot is set while the node waits to form a cluster with BootstrapExpect and JoinAddr.
	Ballot *membership.Ballot `json:"ballot,omitempty"`
	// Database is set while the database of package store keeps other nodes from forming a cluster with this one, or
	// from joining it.
	Database string `json:"database,omitempty"`
}

// serveJoinInfo serves GET /join-info. It requires no bearer token, so that a joining node never sends
// its token to an unverified address.
func (h *Handler) serveJoinInfo(w http.ResponseWriter, r *http.Request) error {
	if !h.node.IsNodeRequest(r) {
		return codeForbidden.errorf("only nodes may use this endpoint: " +
			"present a node certificate, and connect directly to HTTPAddr without a proxy")
	}
	info := JoinInfo{NodeID: h.node.ID(), ClusterID: h.node.ClusterID(), GossipAddrs: []string{}}
	if localAddr := h.node.GossipAddr(); localAddr != "" {
		info.GossipAddrs = append(info.GossipAddrs, localAddr)
	}
	if store := h.store.Load(); store != nil {
		info.Database = store.Database()
	}
	if t := h.node.Topology(); t.Bootstrapped() && info.Database == "" {
		info.ClusterID, info.Hash = t.ClusterID, t.Hash
		info.ClusterVersion = max(t.ClusterVersion, version.FirstCluster) // The next commit migrates an older one.
		info.Config = &api.ConfigDocument{
			ClusterName: t.Config.ClusterName, PartitionCount: t.Config.PartitionCount,
			ReplicationFactor: t.Config.ReplicationFactor,
		}
		for _, n := range t.Nodes {
			if n.State == topology.NodeActive && n.ID != info.NodeID {
				info.GossipAddrs = append(info.GossipAddrs, n.GossipAddr)
			}
		}
	}
	if info.ClusterID == "" {
		info.Ballot = h.node.Ballot()
	}
	return WriteOK(w, info)
}
