package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/skshohagmiah/clusterkit/topology"
)

// mostErrors is how many copies that were given up are listed: thousands fail alike.
const mostErrors = 5

// status is the command that shows the cluster.
type status struct {
	api
	format
}

// statusJSON is what status prints for programs: parts of the HTTP API's answers.
type statusJSON struct {
	ID              string                          `json:"id"`
	Name            string                          `json:"name"`
	Version         uint64                          `json:"version"`
	Leader          string                          `json:"leader_id"` // "" while none is known
	Nodes           []statusNode                    `json:"nodes"`
	Partitions      map[topology.PartitionState]int `json:"partition_states"`
	Primaries       even                            `json:"primaries"`
	Replicas        even                            `json:"replicas"`
	Moves           int                             `json:"moves"`
	PartitionCount  int                             `json:"partition_count"`
	ReplicationWant int                             `json:"replication_factor"`
	// Waiting says whom offline partitions wait for.
	Waiting []statusWaiting `json:"waiting,omitempty"`
	statusHeld
}

// statusHeld is what keeps copies from being made: a part of GET /rebalance.
type statusHeld struct {
	Pause *struct {
		Reason string  `json:"reason"`
		Note   string  `json:"note"`
		TTL    float64 `json:"ttl_seconds"`
	} `json:"pause,omitempty"`
	InError []struct {
		Partition string `json:"partition"`
		Node      string `json:"node"`
		Problem   string `json:"problem"`
	} `json:"replicas_in_error,omitempty"`
	Conflicts []string `json:"conflicts,omitempty"`
}

// statusWaiting is an element of waiting of GET /partitions/stats.
type statusWaiting struct {
	topology.Waiting
	Text string `json:"text"`
}

// statusNode is a node of GET /nodes.
type statusNode struct {
	ID        string `json:"id"`
	IP        string `json:"ip"`
	Status    string `json:"status"`
	Reason    string `json:"down_reason,omitempty"`
	Zone      string `json:"zone"`
	Weight    int    `json:"weight"`
	Primaries int    `json:"primaries"`
	Replicas  int    `json:"replicas"`
	Learners  int    `json:"learners"`
	Suffrage  string `json:"suffrage,omitempty"`
	Leader    bool   `json:"leader"`

	Marks []string `json:"marks,omitempty"`
}

// even says how even something is over the active nodes.
type even struct {
	Min       int     `json:"min"`
	Max       int     `json:"max"`
	Avg       float64 `json:"avg"`
	Imbalance float64 `json:"imbalance"`
}

// fetch asks for all that status shows. The parts may be a version apart.
func (c *status) fetch(ctx context.Context) (statusJSON, error) {
	var cluster topology.Document
	var nodes struct {
		Nodes []statusNode `json:"nodes"`
	}
	var stats struct {
		States    map[topology.PartitionState]int `json:"states"`
		Moves     int                             `json:"moves"`
		Primaries even                            `json:"primaries"`
		Replicas  even                            `json:"replicas"`
		Waiting   []statusWaiting                 `json:"waiting"`
	}
	var leader struct {
		ID string `json:"leader_id"`
	}
	err := c.get(ctx, "cluster", nil, &cluster)
	if err == nil {
		err = c.get(ctx, "nodes", nil, &nodes)
	}
	if err == nil {
		err = c.get(ctx, "partitions/stats", nil, &stats)
	}
	var held statusHeld
	if err == nil {
		err = c.get(ctx, "rebalance", nil, &held)
	}
	if err != nil {
		return statusJSON{}, err
	}
	if cluster.Cluster.ID == "" || nodes.Nodes == nil || stats.States == nil {
		return statusJSON{}, c.stranger(c.Addr.base.JoinPath("cluster"), "with JSON of another shape")
	}
	var none *refused
	if err := c.get(ctx, "consensus/leader", nil, &leader); err != nil &&
		(!errors.As(err, &none) || none.Code != "no_leader") {
		return statusJSON{}, err
	}
	if stats.States[topology.StateUnknown] > 0 { // whom the node asked last is no news of them
		for i := range nodes.Nodes {
			n := &nodes.Nodes[i]
			n.Status, n.Reason, n.Leader = string(topology.StateUnknown), "", false
		}
	}
	d := cluster.Cluster
	return statusJSON{
		ID: d.ID, Name: d.Name, Version: d.Version, Leader: leader.ID, Nodes: nodes.Nodes,
		Partitions: stats.States, Primaries: stats.Primaries, Replicas: stats.Replicas, Moves: stats.Moves,
		Waiting: stats.Waiting, statusHeld: held, PartitionCount: d.Config.PartitionCount,
		ReplicationWant: d.Config.ReplicationFactor,
	}, nil
}

// Run implements the command.
func (c *status) Run(e *env) error {
	s, err := c.fetch(e.ctx)
	if err != nil {
		return err
	}
	if c.json() {
		return printJSON(e.out, s)
	}
	printStatus(e.out, s)
	return nil
}

// printStatus prints a cluster in less than 80 columns, but for long names.
func printStatus(out io.Writer, s statusJSON) {
	leader := s.Leader
	if leader == "" {
		leader = "none known: an election is under way, or no quorum can be reached"
	}
	say(out, "cluster     %s (version %d)\nleader      %s\npartitions  %d:",
		s.Name, s.Version, leader, s.PartitionCount)
	order := []topology.PartitionState{
		topology.StateHealthy, topology.StateDegraded, topology.StateMoving, topology.StateOffline,
		topology.StateUnplaced, "unknown",
	}
	for _, state := range order {
		if n := s.Partitions[state]; n > 0 {
			say(out, " %d %s", n, state)
		}
	}
	say(out, "; replication factor %d\nprimaries   %s\nreplicas    %s\n", s.ReplicationWant, s.Primaries, s.Replicas)
	for _, w := range s.Waiting {
		say(out, "waiting     %s\n", w.Text)
	}
	s.statusHeld.print(out)
	say(out, "\n")
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	say(w, "NODE\tADDRESS\tSTATUS\tRAFT\tPRIMARIES\tREPLICAS\tLEARNERS\n")
	for _, n := range s.Nodes {
		raft := n.Suffrage
		switch {
		case n.Leader:
			raft = "leader"
		case raft == "":
			raft = "-"
		}
		state := n.Status
		if n.Reason != "" {
			state += " (" + n.Reason + ")"
		}
		state = strings.Join(append([]string{state}, n.Marks...), ", ")
		say(w, "%s\t%s\t%s\t%s\t%d\t%d\t%d\n", n.ID, n.IP, state, raft, n.Primaries, n.Replicas, n.Learners)
	}
	_ = w.Flush() // standard output is gone: nobody to tell
}

func (h statusHeld) print(out io.Writer) {
	if p := h.Pause; p != nil {
		who := "by an operator"
		if p.Reason == string(topology.PauseMassFailure) {
			who = "since many nodes were lost at once"
		}
		say(out, "paused      healing and balancing, %s", who)
		if p.Note != "" {
			say(out, ": %s", p.Note)
		}
		if p.TTL > 0 {
			say(out, "; for %s", time.Duration(p.TTL*float64(time.Second)))
		}
		say(out, "\n")
	}
	for i, r := range h.InError {
		if i == mostErrors {
			say(out, "given up    %d more copies: GET /rebalance\n", len(h.InError)-i)
			break
		}
		say(out, "given up    the copy of %s on %s: %s\n", r.Partition, r.Node, r.Problem)
	}
	for _, cannot := range h.Conflicts {
		say(out, "conflict    %s\n", cannot)
	}
}

// String is "5 to 6 per node", and how far above its fair share by weight the
// fullest node is.
func (e even) String() string {
	if e.Max == 0 {
		return "none"
	}
	return fmt.Sprintf("%d to %d per node (fullest %.2f of its share)", e.Min, e.Max, e.Imbalance)
}
