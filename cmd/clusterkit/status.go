package main

import (
	"context"
	"fmt"
	"io"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/skshohagmiah/clusterkit/http/api"
	"github.com/skshohagmiah/clusterkit/internal/control/topology"
	"github.com/skshohagmiah/clusterkit/internal/httpjson"
	"github.com/skshohagmiah/clusterkit/internal/load"
	"github.com/skshohagmiah/clusterkit/internal/util/sanitize"
)

// maxListedErrors limits how many failed replicas status lists. Thousands may fail for the same reason.
const maxListedErrors = 5

// maxListedPins limits how many pins status lists, so that the nodes stay on the screen.
const maxListedPins = 10

// maxListedProblems limits how many problems of the service status lists.
const maxListedProblems = 10

// statusCmd shows a summary of the cluster.
type statusCmd struct {
	apiClient
	outputFlags
}

// statusJSON is the JSON output of status. It combines parts of several API responses.
type statusJSON struct {
	ID                string                          `json:"id"`
	Name              string                          `json:"name"`
	Version           uint64                          `json:"version"`
	Leader            string                          `json:"leader_id"` // "" while none is known
	Nodes             []statusNode                    `json:"nodes"`
	Partitions        map[topology.PartitionState]int `json:"partition_states"`
	Primaries         httpjson.Spread                 `json:"primaries"`
	Replicas          httpjson.Spread                 `json:"replicas"`
	Moves             int                             `json:"moves"`
	PartitionCount    int                             `json:"partition_count"`
	ReplicationFactor int                             `json:"replication_factor"`
	// RefusingWrites counts the partitions that refuse writes. It is nil if there is none.
	RefusingWrites *httpjson.RefusingWrites `json:"refusing_writes,omitempty"`
	// Waiting lists the nodes that offline partitions are waiting for.
	Waiting []httpjson.Waiting `json:"waiting,omitempty"`
	// DataProblems lists damaged replicas and other problems of the stored data.
	DataProblems []httpjson.DataProblem `json:"data_problems,omitempty"`
	// ServiceProblems lists the routes, jobs and state machines that no node serves, and those that keep failing.
	ServiceProblems []httpjson.ServiceProblem `json:"service_problems,omitempty"`
	// Warnings says what the cluster cannot do because too many nodes only forward or do not vote.
	Warnings []string `json:"warnings,omitempty"`
	// Singletons says where each singleton job runs.
	Singletons []httpjson.Singleton `json:"singletons,omitempty"`
	// Load is the measured load, without the rate of each partition. It is nil while there is no leader.
	Load *httpjson.Load `json:"load,omitempty"`
	// NotReady explains why the queried node has no leader. It is empty if there is a leader.
	NotReady string `json:"not_ready,omitempty"`
	rebalanceStatus
	storageStatus
	httpjson.Upgrade
}

// rebalanceStatus is the part of GET /rebalance that explains why replicas are not being created or moved.
type rebalanceStatus struct {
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
	Pins      []httpjson.Pin `json:"pins,omitempty"`
	Conflicts []string       `json:"conflicts,omitempty"`
}

// statusNode is a node as returned by GET /nodes.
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
	Lagging   int    `json:"lagging,omitempty"`
	Suffrage  string `json:"suffrage,omitempty"` // whether the node is a Raft voter
	Leader    bool   `json:"leader"`

	Release           string `json:"release"`
	MinClusterVersion int    `json:"min_cluster_version"`
	MaxClusterVersion int    `json:"max_cluster_version"`

	Marks []string `json:"marks,omitempty"` // labels shown after the status, such as "cordoned"
}

// partitionStats is the response of GET /partitions/stats.
type partitionStats struct {
	States      map[topology.PartitionState]int `json:"states"`
	Moves       int                             `json:"moves"`
	Primaries   httpjson.Spread                 `json:"primaries"`
	Replicas    httpjson.Spread                 `json:"replicas"`
	Waiting     []httpjson.Waiting              `json:"waiting"`
	Refusing    *httpjson.RefusingWrites        `json:"refusing_writes"`
	Problems    []httpjson.DataProblem          `json:"data_problems"`
	Singletons  []httpjson.Singleton            `json:"singletons"`
	Service     []httpjson.ServiceProblem       `json:"service_problems"`
	Warnings    []string                        `json:"warnings"`
	HasMachines bool                            `json:"has_state_machines"`
	Load        *httpjson.Load                  `json:"load"`
}

// fetch collects the status with several requests. The responses may reflect different topology versions.
func (c *statusCmd) fetch(ctx context.Context) (statusJSON, error) {
	var cluster api.Document
	var nodes struct {
		Nodes []statusNode `json:"nodes"`
	}
	var stats partitionStats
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
	var rebalance rebalanceStatus
	if err == nil {
		err = c.get(ctx, "rebalance", nil, &rebalance)
	}
	var upgrade httpjson.Upgrade
	if err == nil {
		err = c.get(ctx, "upgrade", nil, &upgrade)
	}
	if err != nil {
		if isAPIError(err) {
			if reason := c.notReadyReason(ctx); reason != "" {
				err = fmt.Errorf("%w\n%s", err, reason)
			}
		}
		return statusJSON{}, err
	}
	if cluster.Cluster.ID == "" || nodes.Nodes == nil || stats.States == nil {
		return statusJSON{}, c.notAPIError(c.Addr.base.JoinPath("cluster"), unexpectedJSON)
	}
	err = c.get(ctx, "consensus/leader", nil, &leader)
	if err != nil && !hasErrorCode(err, "no_leader") {
		return statusJSON{}, err
	}
	if stats.States[topology.StateUnknown] > 0 {
		// The queried node's view may be stale, so do not present its node states as current.
		for i := range nodes.Nodes {
			n := &nodes.Nodes[i]
			n.Status = string(topology.StateUnknown)
			n.Reason = ""
			n.Leader = false
		}
		// These fields advise the operator. Omit them, because they may be outdated
		// and following the advice requires a quorum.
		stats.Refusing = nil
		stats.Waiting = nil
		stats.Problems = nil
		stats.Service = nil
		stats.Warnings = nil
		stats.Load = nil
		rebalance.Conflicts = nil
	}
	c.addRestricted(ctx, &stats)
	if stats.Load != nil {
		stats.Load.PartitionRates = nil
	}
	notReady := ""
	if leader.ID == "" {
		notReady = c.notReadyReason(ctx)
	}
	doc := cluster.Cluster
	return statusJSON{
		ID: doc.ID, Name: doc.Name, Version: doc.Version, Leader: leader.ID, Nodes: nodes.Nodes,
		Partitions: stats.States, Primaries: stats.Primaries, Replicas: stats.Replicas, Moves: stats.Moves,
		Waiting: stats.Waiting, rebalanceStatus: rebalance, PartitionCount: doc.Config.PartitionCount,
		ReplicationFactor: doc.Config.ReplicationFactor, NotReady: notReady, Upgrade: upgrade,
		DataProblems: stats.Problems, Singletons: stats.Singletons, RefusingWrites: stats.Refusing,
		ServiceProblems: stats.Service, Warnings: stats.Warnings, Load: stats.Load,
		storageStatus: c.fetchStorage(ctx, nodes.Nodes, stats.HasMachines),
	}, nil
}

// addRestricted asks for the statistics again, now with the user's credentials, if they have a part that an anonymous
// client does not get: the errors of the service, or a busy key. It leaves stats unchanged on any failure.
func (c *statusCmd) addRestricted(ctx context.Context, stats *partitionStats) {
	hasKey := stats.Load != nil && stats.Load.Limit != nil && stats.Load.Limit.Cause == load.CauseKey
	if len(stats.Service) == 0 && !hasKey {
		return
	}
	client := c.apiClient
	client.offersCredentials = true
	var restricted partitionStats
	if err := client.get(ctx, "partitions/stats", nil, &restricted); err == nil {
		stats.Service, stats.Load = restricted.Service, restricted.Load
	}
}

// notReadyReason returns the node's explanation of why it has no cluster or no leader.
// It returns "" on any failure, because the reason only supplements other output.
func (c *statusCmd) notReadyReason(ctx context.Context) string {
	var health struct {
		Checks []struct {
			Name   string `json:"name"`
			Detail string `json:"detail"`
		} `json:"checks"`
	}
	if err := c.get(ctx, "health/detailed", nil, &health); err != nil {
		return ""
	}
	var reasons []string
	for _, check := range health.Checks {
		if (check.Name == "member" || check.Name == "leader") && check.Detail != "" {
			reasons = append(reasons, check.Detail)
		}
	}
	return sanitize.Text(strings.Join(reasons, "; "))
}

// Run fetches and prints the status.
func (c *statusCmd) Run(e *env) error {
	s, err := c.fetch(e.ctx)
	if err != nil {
		return err
	}
	if c.wantsJSON() {
		return printJSON(e.stdout, s)
	}
	printStatus(e.stdout, s)
	return nil
}

// printStatus prints the status as text. Typical output fits in 80 columns.
func printStatus(out io.Writer, s statusJSON) {
	leader := s.Leader
	if leader == "" {
		leader = "none known: an election is in progress, or there is no quorum"
	}
	safePrintf(out, "cluster     %s (topology version %d)\nleader      %s\npartitions  %d:",
		s.Name, s.Version, leader, s.PartitionCount)
	order := []topology.PartitionState{
		topology.StateHealthy, topology.StateDegraded, topology.StateMoving, topology.StateOffline,
		topology.StateUnplaced, "unknown",
	}
	for _, state := range order {
		if n := s.Partitions[state]; n > 0 {
			safePrintf(out, " %d %s", n, state)
		}
	}
	safePrintf(out, "; replication factor %d\n", s.ReplicationFactor)
	safePrintf(out, "primaries   %s\nreplicas    %s\n", formatSpread(s.Primaries), formatSpread(s.Replicas))
	if s.hasLoad() {
		printLoad(out, s.Load)
	}
	printVersions(out, s.Upgrade, s.Nodes)
	if s.NotReady != "" {
		safePrintf(out, "not ready   %s\n", s.NotReady)
	}
	if s.RefusingWrites != nil {
		safePrintf(out, "outage      %s\n", s.RefusingWrites.Text)
	}
	for _, w := range s.Waiting {
		safePrintf(out, "waiting     %s\n", w.Text)
	}
	printServiceProblems(out, s.ServiceProblems) // A state machine that has stopped is the cause of data problems.
	for _, problem := range s.DataProblems {
		safePrintf(out, "problem     %s\n", problem.Text)
	}
	for _, warning := range s.Warnings {
		safePrintf(out, "warning     %s\n", warning)
	}
	for _, n := range s.Nodes {
		if n.Lagging > 0 {
			safePrintf(out, "lagging     %s is behind in %d of its replicas, and writes do not wait for it: "+
				"check its load and its link, or raise SlowReplicaThreshold\n", n.ID, n.Lagging)
		}
	}
	printSingletons(out, s.Singletons)
	s.storageStatus.print(out)
	s.rebalanceStatus.print(out)
	safePrintf(out, "\n")
	printStatusNodes(out, s)
}

// printStatusNodes prints a table with a row for each node.
func printStatusNodes(out io.Writer, s statusJSON) {
	w := tabwriter.NewWriter(out, 0, 0, columnGap, ' ', 0)
	safePrintf(w, "NODE\tADDRESS\tSTATUS\tRAFT\tPRIMARIES\tREPLICAS\tLEARNERS")
	if s.hasLoad() {
		safePrintf(w, "\tLOAD")
	}
	safePrintf(w, "\n")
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
		safePrintf(w, "%s\t%s\t%s\t%s\t%d\t%d\t%d", n.ID, n.IP, state, raft, n.Primaries, n.Replicas, n.Learners)
		if s.hasLoad() {
			safePrintf(w, "\t%s", formatNodeLoad(s.Load, n.ID))
		}
		safePrintf(w, "\n")
	}
	_ = w.Flush() // there is nowhere to report a failed write
}

// printServiceProblems prints the first problems. One broken job can cause a problem on every node.
func printServiceProblems(out io.Writer, problems []httpjson.ServiceProblem) {
	for i, problem := range problems {
		if i == maxListedProblems {
			safePrintf(out, "problem     %d more: see clusterkit status --json\n", len(problems)-i)
			break
		}
		safePrintf(out, "problem     %s\n", problem.Text)
	}
}

// printSingletons prints the node of each singleton job, or the reason why it has none.
func printSingletons(out io.Writer, singletons []httpjson.Singleton) {
	for _, s := range singletons {
		if s.Node == "" {
			safePrintf(out, "singleton   %s: %s\n", s.Name, s.Problem)
		} else {
			safePrintf(out, "singleton   %s on %s (%s, epoch %d)\n", s.Name, s.Node, s.Partition, s.Epoch)
		}
	}
}

// print prints the pause, the failed replicas, the pins and the placement conflicts.
func (s rebalanceStatus) print(out io.Writer) {
	if p := s.Pause; p != nil {
		cause := "by an operator"
		if p.Reason == string(topology.PauseMassFailure) {
			cause = "because many nodes failed at the same time"
		}
		safePrintf(out, "paused      healing and balancing, %s", cause)
		if p.Note != "" {
			safePrintf(out, ": %s", p.Note)
		}
		if p.TTL > 0 {
			safePrintf(out, "; for %s", time.Duration(p.TTL*float64(time.Second)))
		}
		safePrintf(out, "\n")
	}
	for i, r := range s.InError {
		if i == maxListedErrors {
			safePrintf(out, "failed      %d more replicas: see GET /rebalance\n", len(s.InError)-i)
			break
		}
		safePrintf(out, "failed      copying %s to %s: %s\n", r.Partition, r.Node, r.Problem)
	}
	for i, pin := range s.Pins {
		if i == maxListedPins {
			safePrintf(out, "pinned      %d more: see clusterkit status --json\n", len(s.Pins)-i)
			break
		}
		safePrintf(out, "pinned      %s of %s on %s\n", pin.Pin, pin.Partition, pin.Node)
	}
	for _, conflict := range s.Conflicts {
		safePrintf(out, "conflict    %s\n", conflict)
	}
}

// formatSpread returns the range per node, and the load of the fullest node relative to its weighted fair share.
func formatSpread(d httpjson.Spread) string {
	if d.Max == 0 {
		return "none"
	}
	return fmt.Sprintf("%d to %d per node (max %.2fx fair share)", d.Min, d.Max, d.Imbalance)
}
