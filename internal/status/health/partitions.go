package health

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	public "github.com/skshohagmiah/clusterkit/topology"
)

// Offline returns a problem for each group of offline partitions that wait for the same nodes, or for an election.
func Offline(t *topology.Topology) (problems []public.Problem) {
	electing := topology.OfflineGroup{Electing: true}
	for _, group := range t.OfflinePartitions() {
		if group.Electing {
			electing.Partitions = append(electing.Partitions, group.Partitions...)
			continue
		}
		problems = append(problems, describeOffline(t, group))
	}
	if len(electing.Partitions) > 0 {
		problems = slices.Insert(problems, 0, describeOffline(t, electing))
	}
	return problems
}

func describeOffline(t *topology.Topology, g topology.OfflineGroup) public.Problem {
	p := public.Problem{
		Kind: public.ProblemOffline, Severity: public.SeverityCritical,
		Subject: public.Subject{Partitions: g.Partitions}, Message: g.Partitions[0] + " waits",
	}
	if len(g.Partitions) > 1 {
		p.Message = fmt.Sprintf("%d partitions wait", len(g.Partitions))
	}
	isDown := func(node string) bool { return !slices.Contains(g.Candidates, node) }
	switch {
	case g.Electing:
		p.Message += " for the election of a primary"
		p.Advice = "wait, because it ends by itself"
		return p
	case g.AwaitsSurvivor:
		p.Message += " for a node that the recovery has kept"
		p.Advice = "start all of those nodes, and wait until they are active"
		return p
	case len(g.AwaitedNodes) == 0:
		p.Message += " for an operator, because every in-sync replica is lost"
	case !slices.ContainsFunc(g.AwaitedNodes, isDown):
		p.Message += " for " + strings.Join(g.AwaitedNodes, " and ") + " to find the newest data"
		p.Advice = "wait, because it usually ends by itself; if it lasts, read the logs of those nodes"
		return p
	default:
		awaited := slices.Clone(g.AwaitedNodes)
		for i, id := range awaited {
			if t.Node(id).Impairment == topology.ImpairmentStoreDown && t.Active(id) {
				awaited[i] = "the store of " + id
			}
		}
		p.Message += " for " + strings.Join(awaited, " or ")
		if g.Since != 0 {
			p.Message += ", down since " + formatTimeOfDay(g.Since)
		}
		p.Advice = "start it with its data, or scale up again; "
		if g.NoStoreDeclared {
			p.Advice += "if the program keeps no data, set Options.Storage to StorageNone; "
		}
		p.Advice += "only if it cannot return, and "
	}
	if len(g.Candidates) == 0 && len(g.AwaitedNodes) > 0 {
		// Only a node with a replica can be promoted, as long as there is a replica.
		p.Advice += "to accept data loss, remove it: clusterkit remove NODE --force"
		return p
	}
	candidates := cmp.Or(strings.Join(g.Candidates, " or "), "any node")
	p.Advice += "to accept data loss, promote " + candidates + ": clusterkit promote NODE"
	return p
}

// formatTimeOfDay formats a Unix time in milliseconds as "15:04:05 UTC".
func formatTimeOfDay(unixMillis int64) string {
	sinceMidnight := time.Duration(unixMillis%(24*time.Hour).Milliseconds()) * time.Millisecond
	return fmt.Sprintf("%02d:%02d:%02d UTC",
		sinceMidnight/time.Hour, sinceMidnight/time.Minute%60, sinceMidnight/time.Second%60)
}

const awaitReplicasAdvice = "start any node that is down, or wait for the copies"

// missingReplicas reports the partitions that are not offline, but have fewer in-sync replicas than they should. It
// counts the replicas, because the state "moving" can hide a missing one.
func missingReplicas(t *topology.Topology) (problems []public.Problem) {
	var refusing, serving []string
	hasStores := t.HasStores()
	for _, p := range t.Partitions {
		switch isOffline := p.Primary == "" && p.Epoch > 0; {
		case hasStores && p.Primary != "" && t.LacksMinimum(p):
			refusing = append(refusing, p.ID)
		case !isOffline && p.InSync() < t.Config.ReplicationFactor:
			serving = append(serving, p.ID)
		}
	}
	advice := awaitReplicasAdvice
	switch {
	case len(t.UnseenMembers) > 0:
		advice = "start any node that is down, and the initial members that have never joined (" +
			strings.Join(t.UnseenMembers, ", ") + "), or give those up with clusterkit remove"
	case len(t.Nodes) < t.Config.ReplicationFactor:
		advice = fmt.Sprintf("add nodes, because the cluster has only %d", len(t.Nodes))
	case t.Pause != nil && t.Pause.Reason == topology.PauseOperator:
		advice = "start any node that is down, or run clusterkit resume"
	case slices.ContainsFunc(t.ServiceProblems(), IsFailingCopy):
		advice = "start any node that is down, and fix the cause of the failing copies, or roll back the build"
	}
	if len(refusing) > 0 {
		problems = append(problems, public.Problem{
			Kind: public.ProblemTooFewInSync, Severity: public.SeverityCritical,
			Subject: public.Subject{Partitions: refusing}, Advice: advice,
			Message: fmt.Sprintf("%d of %d partitions refuse writes, because a write needs %d in-sync replicas",
				len(refusing), len(t.Partitions), t.EventualMinInSync()),
		})
	}
	if len(serving) > 0 {
		problems = append(problems, public.Problem{
			Kind: public.ProblemUnderReplicated, Severity: public.SeverityDegraded,
			Subject: public.Subject{Partitions: serving}, Advice: advice,
			Message: fmt.Sprintf("%d of %d partitions have fewer than %d in-sync replicas",
				len(serving), len(t.Partitions), t.Config.ReplicationFactor),
		})
	}
	return problems
}

// unreliableData reports the partitions that the cluster cannot repair, because it knows no replica to be right.
func unreliableData(t *topology.Topology) (problems []public.Problem) {
	var broken, differing []string
	for _, p := range t.Partitions {
		if p.NoIntactData() {
			broken = append(broken, p.ID)
		}
		if p.Mismatch {
			differing = append(differing, p.ID)
		}
	}
	if len(broken) > 0 {
		problems = append(problems, public.Problem{
			Kind: public.ProblemNoIntactReplica, Severity: public.SeverityCritical,
			Subject: public.Subject{Partitions: broken},
			Message: "no in-sync replica of " + nameSome(broken) + " is intact, so reads of damaged keys fail",
			Advice: "start any node that is down, and delete no data; if this lasts, accept the " +
				"loss with clusterkit promote PRIMARY PARTITION, and restore lost data from a backup " +
				"(a state machine returns to its last saved state, or starts empty without one)",
		})
	}
	if len(differing) > 0 {
		problems = append(problems, public.Problem{
			Kind: public.ProblemMismatch, Severity: public.SeverityCritical,
			Subject: public.Subject{Partitions: differing},
			Message: "the replicas of " + nameSome(differing) + " have different data, and no majority agrees",
			Advice: "replace the node with the wrong data, or restore a backup; " +
				"then start or remove any node that is down, and run clusterkit verify",
		})
	}
	return problems
}

// replicaFaults lists what can be wrong with a single replica.
var replicaFaults = []struct {
	kind     public.ProblemKind
	severity public.Severity
	applies  func(*topology.Replica) bool
	format   string // of the message; its arguments are the node and the partitions
	advice   string
}{
	{
		public.ProblemDamaged, public.SeverityDegraded, (*topology.Replica).HasBadData,
		"%s has damaged data in %s",
		"keep it running so that the other replicas repair it, and check its disk",
	},
	{
		public.ProblemRebuilding, public.SeverityDegraded, (*topology.Replica).Rebuilding,
		"%s could not open its damaged table store, and is rebuilding %s",
		"keep the other replicas running, and check its disk for errors and free space",
	},
	{
		public.ProblemCopyFailed, public.SeverityDegraded, (*topology.Replica).CopyFailed,
		"%s has failed to copy %s",
		"fix the cause, which GET /rebalance shows to an operator; the cluster keeps trying",
	},
	{
		public.ProblemFallingBehind, public.SeverityDegraded, func(r *topology.Replica) bool { return r.FallingBehind },
		"%s is falling behind, because it copies %s more slowly than the writes arrive",
		"reduce the writes, or give it a faster link or disk",
	},
	{
		public.ProblemLagging, public.SeverityWarning,
		func(r *topology.Replica) bool { return r.State == topology.ReplicaLagging },
		"%s is behind in %s, and writes do not wait for it",
		"check its load and its link; to keep a distant node in sync, raise SlowReplicaThreshold",
	},
}

// faultyReplicas returns one problem for each fault and node. Thousands of replicas may fail for the same reason.
func faultyReplicas(t *topology.Topology) (problems []public.Problem) {
	for _, fault := range replicaFaults {
		partitions, copyErrors := make(map[string][]string), make(map[string]string) // by node
		for _, p := range t.Partitions {
			for i := range p.Replicas {
				if r := &p.Replicas[i]; fault.applies(r) {
					partitions[r.Node] = append(partitions[r.Node], p.ID)
					copyErrors[r.Node] = cmp.Or(copyErrors[r.Node], r.Problem)
				}
			}
		}
		for _, node := range slices.Sorted(maps.Keys(partitions)) {
			problems = append(problems, public.Problem{
				Kind: fault.kind, Severity: fault.severity, Advice: fault.advice, Error: copyErrors[node],
				Subject: public.Subject{Node: node, Partitions: partitions[node]},
				Message: fmt.Sprintf(fault.format, node, nameSome(partitions[node])),
			})
		}
	}
	return problems
}

func noRoom(t *topology.Topology) []public.Problem {
	ids := t.WaitingForRoom()
	if len(ids) == 0 {
		return nil
	}
	return []public.Problem{{
		Kind: public.ProblemNoRoom, Severity: public.SeverityDegraded, Subject: public.Subject{Partitions: ids},
		Message: "no node has room for a new replica of " + nameSome(ids),
		Advice:  "add space or a node, or delete data",
	}}
}

// RoomShortage describes the current ProblemNoRoom to an operator, or returns "" if there is none.
func RoomShortage(t *topology.Topology) string {
	if problems := noRoom(t); len(problems) > 0 {
		return problems[0].String()
	}
	return ""
}

func unfinishedRestore(t *topology.Topology) []public.Problem {
	if t.Restore == nil {
		return nil
	}
	if t.Restore.ReplacesStore() {
		return []public.Problem{{
			Kind: public.ProblemUnfinishedRestore, Severity: public.SeverityCritical,
			Message: "a restore is unfinished, so the store refuses all reads and writes",
			Advice: "stop a node whose database fails or hangs; if the restore was interrupted, " +
				t.Restore.Repetition(),
		}}
	}
	return []public.Problem{{
		Kind: public.ProblemUnfinishedRestore, Severity: public.SeverityDegraded,
		Message: fmt.Sprintf("a restore is unfinished, so its tables (%.200s) do not have the keys of the backup yet",
			strings.Join(t.Restore.TableNames(), ", ")),
		Advice: "if it was interrupted, give it up with clusterkit restore --discard --cluster-id " + t.ClusterID +
			", or " + t.Restore.Repetition(),
	}}
}

func paused(t *topology.Topology) []public.Problem {
	if t.Pause == nil {
		return nil
	}
	message := "healing and balancing are paused"
	if t.Pause.TTL > 0 {
		message += " for " + t.Pause.TTL.String()
	}
	if t.Pause.Reason == topology.PauseMassFailure {
		message += " because many nodes failed at the same time"
	} else {
		message += " by an operator"
	}
	if t.Pause.Note != "" {
		message += " (" + t.Pause.Note + ")"
	}
	return warning(public.ProblemPaused, "", message, "to end the pause, run clusterkit resume")
}
