package main

import (
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/recovery"
)

// recoverCmd rewrites the Raft configuration of a stopped node after a permanent loss of quorum.
type recoverCmd struct {
	DataDir string     `required:"" type:"path" placeholder:"DIR" help:"Data directory of the stopped node."`
	Node    string     `placeholder:"NODE" help:"Fail unless the data directory belongs to this node."`
	Keep    []survivor `type:"list" placeholder:"NODE=RAFT_ADDR" help:"Surviving node to keep as a voter. Give it twice at most, and include this node. Default: only this node."`
	Yes     bool       `help:"Perform the recovery. Without this flag, the command is a dry run."`
}

// survivor is a value of --keep, written as NODE=RAFT_ADDR.
type survivor recovery.Survivor

// UnmarshalText implements encoding.TextUnmarshaler.
func (s *survivor) UnmarshalText(b []byte) error {
	id, addr, ok := strings.Cut(string(b), "=")
	if !ok || id == "" || addr == "" {
		return fmt.Errorf("invalid survivor %q: use NODE=RAFT_ADDR, such as node-3=10.0.0.3:9001", b)
	}
	s.NodeID, s.Address = id, addr
	return nil
}

// Help implements kong.HelpProvider.
func (*recoverCmd) Help() string {
	return `Use this command only if a majority of the Raft voters is permanently lost, so that the cluster cannot elect a leader. If you can restart a majority with their data directories, do that instead.

Procedure:

 1. Stop every surviving node. Make sure that no supervisor restarts the lost nodes.

 2. Copy every data directory that you can still read, and your own store if you have one. A node that rejoins later discards its data, even if that is newer.

 3. Run "clusterkit inspect --data-dir DIR" on each survivor. Choose the node whose last entry has the highest term. If the terms are equal, choose the highest index.

 4. Run "clusterkit recover --data-dir DIR" on that node, and review what would be lost. Then run the command again with --yes.

 5. Start the node. It elects itself, and serves every partition for which it has an in-sync replica. If "clusterkit status" shows a lower cluster version than you had, repeat "clusterkit upgrade" now.

 6. Start the other survivors one at a time. Wait until "clusterkit status" shows each one as active. They rejoin and become voters automatically. A node that lost its data directory joins as a new node, with JoinAddr.

Recover only one node this way. Two separately recovered nodes form two clusters (split brain). If two nodes survive, keep both, so that each partition resumes from the newer replica. Stop all survivors and run the command on both with the same list, for example:

    clusterkit recover --data-dir DIR --keep node-3=10.0.0.3:9001 --keep node-5=10.0.0.5:9001 --yes

The command first copies the Raft log, the snapshots and the node identity to DIR/recover-backup-<UTC time>. It then writes one new snapshot atomically, and empties the log. If it is interrupted, delete any directory recover-backup-<UTC time>.tmp, and run it again. To undo a recovery, stop the node and replace raft.db and snapshots in DIR with the copies in the backup.`
}

// Run prints the recovery plan and, with --yes, applies it.
func (c *recoverCmd) Run(e *env) (err error) {
	store, err := recovery.OpenStopped(c.DataDir, c.Node)
	if err != nil {
		return fmt.Errorf("%w\nNothing was changed. Do not delete any data directory while the quorum is lost", err)
	}
	defer func() { err = errors.Join(err, store.Close()) }()
	keep := make([]recovery.Survivor, len(c.Keep))
	for i, k := range c.Keep {
		keep[i] = recovery.Survivor(k)
	}
	state := store.State()
	plan, err := state.PlanRecovery(keep)
	if err != nil {
		return fmt.Errorf("%w\nNothing was changed", err)
	}
	printDataDir(e.stdout, state)
	safePrintf(e.stdout, "\n")
	printRecoveryPlan(e.stdout, state, plan)
	if !c.Yes {
		safePrintf(e.stdout, "\nNothing was changed. Run the command again with --yes to perform the recovery.\n")
		return nil
	}
	backup, err := store.Recover(plan, e.now())
	if err != nil {
		return err
	}
	safePrintf(e.stdout, "\nDone. The previous state is saved in %s\n", backup)
	if len(plan.Survivors) > 1 {
		safePrintf(e.stdout, "Run recover with the same --keep list on each of %s before you start any of them.\n",
			joinNodeIDs(plan.Survivors))
		return nil
	}
	safePrintf(e.stdout, "Start %s now. It is the only voter until other nodes rejoin.\n", plan.Survivors[0].ID)
	return nil
}

// printRecoveryPlan prints the new voters and the consequences of the recovery.
func printRecoveryPlan(out io.Writer, state recovery.StoredState, plan recovery.Plan) {
	safePrintf(out, "The recovery makes these the only voters: %s\n", formatServers(state.Topology, plan.Voters))
	kept, total := countKeptVoters(state, plan)
	if kept > total/2 {
		safePrintf(out, "\nWARNING: %d of the %d voters are in this list, which is a majority: "+
			"no recovery is needed.\nStart them together instead.\n", kept, total)
	}
	safePrintf(out, "\nConsequences:\n")
	safePrintf(out, "- Changes committed after term %d, index %d are lost, because this node never received them.\n",
		state.LastTerm, state.LastIndex)
	safePrintf(out, "  If replicas moved or fell behind in those changes, their partitions can lose any of their data.\n")
	safePrintf(out, "  Each partition therefore reports a possible loss when it resumes.\n")
	safePrintf(out, "  Copy the data directory of every node before it rejoins.\n")
	safePrintf(out, "  If a survivor has a higher term, or the same term and a higher index, recover it instead.\n")
	safePrintf(out, "- Only the kept nodes compare their replicas. A node that rejoins later copies theirs, even if its\n")
	safePrintf(out, "  own are newer. If two nodes survive, name both with --keep.\n")
	safePrintf(out, "- The cluster version is %d. If the lost nodes had raised it, run \"clusterkit upgrade\" again\n",
		state.Topology.ClusterVersion)
	safePrintf(out, "  before they rejoin, and do not roll back.\n")
	safePrintf(out, "- Entries in this node's log that no majority confirmed become committed.\n")
	if len(plan.Lost) > 0 {
		safePrintf(out, "- %s: no votes or roles until they rejoin. Until then, do not start a majority\n",
			joinNodeIDs(plan.Lost))
		safePrintf(out, "  of the old voters with their old data directories: they would form a second cluster.\n")
	}
	printOffline(out, state.Topology, plan.Offline)
	printMinInSync(out, state.Topology)
}

// printMinInSync explains how to let partitions accept writes with the replicas that remain.
func printMinInSync(out io.Writer, t *topology.Topology) {
	minimum := t.EffectiveSettings().MinInSyncReplicas
	if !t.HasStores() || minimum == 1 {
		return
	}
	safePrintf(out, "- Tables reject writes to partitions with fewer than %d in-sync replicas. To accept writes with\n",
		minimum)
	safePrintf(out, "  one replica, run \"clusterkit settings --min-in-sync-replicas=1\" after the start.\n")
	safePrintf(out, "  When the cluster has healed, restore the default with --min-in-sync-replicas=-1.\n")
	if t.HasMachines() {
		safePrintf(out, "  The same minimum applies to the commands of state machines.\n")
	}
}

// countKeptVoters returns how many of the current voters the recovery keeps, and their total number.
func countKeptVoters(state recovery.StoredState, plan recovery.Plan) (kept, total int) {
	for _, s := range state.Servers {
		for _, v := range plan.Voters {
			if v.UUID == s.UUID {
				kept++
			}
		}
	}
	return kept, len(state.Servers)
}

// maxListedPartitions limits how many partition IDs printOffline lists per group.
const maxListedPartitions = 8

// printOffline prints the partitions that have no in-sync replica on a kept node.
// It groups them by the nodes that do have one.
func printOffline(out io.Writer, t *topology.Topology, offline []*topology.Partition) {
	if len(offline) == 0 {
		safePrintf(out, "- No partition goes offline: each has an in-sync replica on a kept node.\n")
		return
	}
	safePrintf(out, "- %d of %d partitions have no in-sync replica on a kept node. They stay offline until the\n",
		len(offline), len(t.Partitions))
	safePrintf(out, "  node shown by \"clusterkit status\" returns with its data, or you run \"clusterkit promote\".\n")
	var order []string
	groups := make(map[string][]string)
	for _, p := range offline {
		var inSync []string
		for _, rep := range p.Replicas {
			if rep.State == topology.ReplicaInSync {
				inSync = append(inSync, rep.Node)
			}
		}
		label := "no in-sync replica"
		if len(inSync) > 0 {
			label = "in-sync only on " + strings.Join(inSync, ", ")
		}
		if groups[label] == nil {
			order = append(order, label)
		}
		groups[label] = append(groups[label], p.ID)
	}
	for _, label := range order {
		ids := groups[label]
		more := ""
		if len(ids) > maxListedPartitions {
			more = fmt.Sprintf(" and %d more", len(ids)-maxListedPartitions)
			ids = ids[:maxListedPartitions]
		}
		safePrintf(out, "    %s: %s%s\n", label, strings.Join(ids, " "), more)
	}
}

func joinNodeIDs(nodes []*topology.Node) string {
	ids := make([]string, len(nodes))
	for i, n := range nodes {
		ids[i] = n.ID
	}
	return strings.Join(ids, ", ")
}
