package main

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"text/tabwriter"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/recovery"
)

// inspectCmd shows the Raft state in the data directory of a stopped node.
type inspectCmd struct {
	outputFlags
	DataDir string `required:"" type:"path" placeholder:"DIR" help:"Data directory of the stopped node."`
}

// Help implements kong.HelpProvider.
func (*inspectCmd) Help() string {
	return `Reads the node identity, the Raft log and the snapshots, and verifies every checksum. It changes nothing. The node must be stopped.

To choose which node to recover after a loss of quorum, inspect every survivor. Choose the node whose last entry has the highest term. If the terms are equal, choose the highest index. Nodes with the same term and index have the same log. If a log fails a checksum, take the next node.

Example:

    clusterkit inspect --data-dir /var/lib/myservice/clusterkit`
}

// Run opens the data directory and prints a summary.
func (c *inspectCmd) Run(e *env) error {
	store, err := recovery.OpenStopped(c.DataDir, "")
	if err != nil {
		return err
	}
	if c.wantsJSON() {
		err = printJSON(e.stdout, newInspectJSON(store.State()))
	} else {
		printDataDir(e.stdout, store.State())
	}
	return errors.Join(err, store.Close())
}

// printDataDir prints a summary of a data directory as text.
func printDataDir(out io.Writer, state recovery.StoredState) {
	t := state.Topology
	w := tabwriter.NewWriter(out, 0, 0, columnGap, ' ', 0)
	row := func(name, format string, args ...any) {
		safePrintf(w, "%s\t%s\n", name, fmt.Sprintf(format, args...))
	}
	row("DataDir", "%s", state.Dir)
	row("node", "%s (uuid %s)", state.NodeID, state.UUID)
	row("cluster", "%s (id %s)", t.Config.ClusterName, state.ClusterID)
	row("last entry", "term %d, index %d", state.LastTerm, state.LastIndex)
	row("current term", "%d", state.Term)
	if state.SnapshotIndex > 0 {
		row("snapshot", "up to index %d", state.SnapshotIndex)
	}
	row("topology", "version %d: %d partitions, replication factor %d",
		t.Version, len(t.Partitions), t.Config.ReplicationFactor)
	row("voters", "%s", formatServers(t, state.Servers))
	for i, n := range t.Nodes {
		name := ""
		if i == 0 {
			name = "nodes"
		}
		row(name, "%s %s", n.ID, formatNodeState(n))
	}
	for _, d := range state.SkippedSnapshots {
		row("damaged", "%s (skipped: an older snapshot and the log yield the same state)", d)
	}
	_ = w.Flush() // there is nowhere to report a failed write
}

// formatNodeState returns a node's state, followed by the reason if it is down.
func formatNodeState(n *topology.Node) string {
	if n.Reason != "" {
		return fmt.Sprintf("%s (%s)", n.State, n.Reason)
	}
	return n.State.String()
}

// formatServers lists the voters of a Raft configuration.
// It identifies each server by node ID, or by UUID if the server is not in the topology.
func formatServers(t *topology.Topology, servers []recovery.Server) string {
	var out []string
	for _, s := range servers {
		name := s.UUID
		if n := t.NodeByUUID(s.UUID); n != nil {
			name = n.ID
		}
		out = append(out, name+"="+s.Address)
	}
	slices.Sort(out)
	return strings.Join(out, " ")
}

// inspectJSON is the JSON output of inspect.
type inspectJSON struct {
	DataDir         string       `json:"data_dir"`
	NodeID          string       `json:"node_id"`
	UUID            string       `json:"uuid"`
	ClusterID       string       `json:"cluster_id"`
	ClusterName     string       `json:"cluster_name"`
	LastTerm        uint64       `json:"last_term"`
	LastIndex       uint64       `json:"last_index"`
	CurrentTerm     uint64       `json:"current_term"`
	SnapshotIndex   uint64       `json:"snapshot_index"`
	TopologyVersion uint64       `json:"topology_version"`
	Voters          []serverJSON `json:"voters"`
	Nodes           []nodeJSON   `json:"nodes"`
	Damaged         []string     `json:"damaged_snapshots"`
}

type serverJSON struct {
	UUID     string `json:"uuid"`
	RaftAddr string `json:"raft_addr"`
}

type nodeJSON struct {
	ID       string `json:"id"`
	UUID     string `json:"uuid"`
	RaftAddr string `json:"raft_addr"`
	Status   string `json:"status"`
	Reason   string `json:"down_reason,omitempty"`
}

func newInspectJSON(state recovery.StoredState) inspectJSON {
	out := inspectJSON{
		DataDir: state.Dir, NodeID: state.NodeID, UUID: state.UUID, ClusterID: state.ClusterID,
		ClusterName: state.Topology.Config.ClusterName,
		LastTerm:    state.LastTerm, LastIndex: state.LastIndex,
		CurrentTerm: state.Term, SnapshotIndex: state.SnapshotIndex,
		TopologyVersion: state.Topology.Version, Voters: []serverJSON{}, Nodes: []nodeJSON{},
		Damaged: append([]string{}, state.SkippedSnapshots...),
	}
	for _, s := range state.Servers {
		out.Voters = append(out.Voters, serverJSON{s.UUID, s.Address})
	}
	for _, n := range state.Topology.Nodes {
		out.Nodes = append(out.Nodes, nodeJSON{n.ID, n.UUID, n.RaftAddr, n.State.String(), string(n.Reason)})
	}
	return out
}
