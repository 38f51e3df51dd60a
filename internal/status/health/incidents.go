package health

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	public "github.com/skshohagmiah/clusterkit/topology"
)

// linkIncidents sets Problem.Incident. Problems that share a cause or a consequence form one incident.
//
// A problem is a consequence only if the topology shows that other problems explain all of it. Suppose that node-3 is
// down, and that 16 partitions lack a replica. If one of them lacks it on node-2, starting node-3 would not end that
// problem, so it stands alone.
func linkIncidents(t *topology.Topology, seen Observations, problems []public.Problem) {
	if len(problems) < 2 {
		return
	}
	e, id := gatherEvidence(t, seen, problems), 0
	for i := range problems {
		p := &problems[i]
		causes := e.causesOf(p)
		if len(causes) == 0 || slices.Contains(causes, nil) {
			continue
		}
		id++
		merged := make(map[int]bool)
		for _, member := range append(causes, p) {
			merged[member.Incident.ID], member.Incident.ID = true, id
		}
		for k := range problems {
			if other := &problems[k].Incident; other.ID != 0 && merged[other.ID] {
				other.ID = id
			}
		}
		p.Incident.Consequence = true
	}
	markRepeatedAdvice(problems)
}

// endWithCause has the kinds whose advice is only to look for the cause, or to remove it.
var endWithCause = []public.ProblemKind{
	public.ProblemPlacement, public.ProblemLagging, public.ProblemDisconnected, public.ProblemCopyFailed,
}

// markRepeatedAdvice visits each incident in the order of its display. It compares advice only with the last one shown,
// because a reader applies that to a line that has none.
func markRepeatedAdvice(problems []public.Problem) {
	lastShown := make(map[int]string) // by incident
	for _, isConsequence := range []bool{false, true} {
		for i := range problems {
			p := &problems[i]
			if p.Incident.ID == 0 || p.Incident.Consequence != isConsequence {
				continue
			}
			pointsToCause := p.Advice == awaitReplicasAdvice || slices.Contains(endWithCause, p.Kind)
			p.Incident.RepeatsAdvice = (isConsequence && pointsToCause) || p.Advice == lastShown[p.Incident.ID]
			if !p.Incident.RepeatsAdvice {
				lastShown[p.Incident.ID] = p.Advice
			}
		}
	}
}

// evidence finds the causes of problems. In the results of its methods, nil stands for a part that has no known cause.
type evidence struct {
	*topology.Topology
	problems map[problemKey]*public.Problem
	peers    map[string]string // by the message of a problem: the node that the failing calls go to
	// holders counts the nodes that can hold replicas now. If they are too few only because of outages, shortage has
	// those.
	holders  int
	shortage []*public.Problem
}

type problemKey struct {
	kind       public.ProblemKind
	node, name string
}

func gatherEvidence(t *topology.Topology, seen Observations, problems []public.Problem) evidence {
	e := evidence{Topology: t, problems: make(map[problemKey]*public.Problem), peers: make(map[string]string)}
	for i, p := range problems {
		e.problems[problemKey{p.Kind, p.Subject.Node, p.Subject.Name}] = &problems[i]
	}
	for _, record := range serviceRecords(t, seen) {
		e.peers[Describe(record).Message] = record.Peer
	}
	var outages []*public.Problem
	for _, n := range t.Nodes {
		if n.CanKeepReplicas() && n.CanServe() {
			e.holders++
		} else if !n.Draining() {
			outages = append(outages, e.outage(n.ID))
		}
	}
	if lacking := t.Config.ReplicationFactor - e.holders; lacking > 0 && lacking <= len(outages) {
		e.shortage = outages
	}
	return e
}

// causesOf may return a cause more than once.
func (e evidence) causesOf(p *public.Problem) []*public.Problem {
	var cause *public.Problem
	switch node, name, peer := p.Subject.Node, p.Subject.Name, e.peers[p.Message]; p.Kind {
	case public.ProblemOffline:
		return e.inEachPartition(p, e.whyOffline)
	case public.ProblemTooFewInSync:
		return e.inEachPartition(p, e.whyWritesAreRefused)
	case public.ProblemUnderReplicated:
		return e.inEachPartition(p, e.whyReplicasAreMissing)
	case public.ProblemPlacement:
		const tooFewNodes = "%d replicas wanted, but the nodes allow only %d"
		if p.Message == fmt.Sprintf(tooFewNodes, e.Config.ReplicationFactor, e.holders) {
			return e.shortage
		}
	case public.ProblemJobWaiting:
		cause = e.down(node)
	case public.ProblemCopyFailed:
		cause = cmp.Or(e.suspension(node, storeDown), e.failingCopy(node))
	case public.ProblemLagging:
		cause = e.suspension(node, missesWrites...)
	case public.ProblemDisconnected, public.ProblemForwardsFailing:
		cause = e.suspension(peer, topology.SuspendedUnreachable)
	case public.ProblemReplicationFailing, public.ProblemWritesFailed:
		cause = cmp.Or(e.outage(peer), e.suspension(node, topology.SuspendedIsolated))
	case public.ProblemSuspended:
		cause = e.problems[problemKey{failingWork[e.Node(node).Suspension.Reason], node, name}]
	default:
	}
	return []*public.Problem{cause}
}

const storeDown = topology.SuspensionReason(topology.ImpairmentStoreDown)

// failingWork has the problem that leads to each suspension for the application's work.
var failingWork = map[topology.SuspensionReason]public.ProblemKind{
	topology.SuspendedJob: public.ProblemJobFailing, topology.SuspendedHook: public.ProblemHookFailing,
}

// missesWrites has the reasons for a suspension that also keep a node's replicas from following their primaries.
var missesWrites = []topology.SuspensionReason{
	topology.SuspendedUnreachable, topology.SuspendedLagging,
	topology.SuspensionReason(topology.ImpairmentDiskFull), topology.SuspensionReason(topology.ImpairmentDiskSlow),
	topology.SuspensionReason(topology.ImpairmentDiskStuck), topology.SuspensionReason(topology.ImpairmentApplySlow),
}

// inEachPartition collects the causes for all partitions that a problem names.
func (e evidence) inEachPartition(
	p *public.Problem, explain func(*topology.Partition) []*public.Problem,
) (causes []*public.Problem) {
	for _, id := range p.Subject.Partitions {
		index, _ := strconv.Atoi(strings.TrimPrefix(id, "partition-")) // The ID comes from the topology.
		found := explain(e.Partitions[index])
		if len(found) == 0 {
			return nil
		}
		causes = append(causes, found...)
	}
	return causes
}

func (e evidence) whyOffline(p *topology.Partition) (causes []*public.Problem) {
	if status, _ := e.OfflineStatus(p); !status.Electing {
		for _, node := range status.AwaitedNodes {
			causes = append(causes, e.outage(node))
		}
	}
	return causes
}

// whyWritesAreRefused includes the replicas that are down, but have to stay in the in-sync set.
func (e evidence) whyWritesAreRefused(p *topology.Partition) []*public.Problem {
	causes := e.whyReplicasAreMissing(p)
	for _, r := range p.Replicas {
		if cause := e.outage(r.Node); cause != nil && r.State == topology.ReplicaInSync {
			causes = append(causes, cause)
		}
	}
	return causes
}

func (e evidence) whyReplicasAreMissing(p *topology.Partition) (causes []*public.Problem) {
	for i := range p.Replicas {
		if cause := e.whyOutOfSync(&p.Replicas[i]); cause != nil {
			causes = append(causes, cause)
		}
	}
	switch {
	case p.InSync()+len(causes) >= e.Config.ReplicationFactor:
		return causes
	case p.InSync() >= e.holders: // The replica is gone, and no node is left to take its place.
		return e.shortage
	}
	return nil
}

func (e evidence) whyOutOfSync(r *topology.Replica) *public.Problem {
	if r.State == topology.ReplicaInSync {
		return nil
	}
	cause := cmp.Or(e.outage(r.Node), e.suspension(r.Node, missesWrites...))
	for _, fault := range replicaFaults {
		if cause == nil && fault.applies(r) {
			cause = e.find(fault.kind, r.Node)
		}
	}
	return cmp.Or(cause, e.failingCopy(r.Node))
}

func (e evidence) failingCopy(node string) *public.Problem {
	return e.problems[problemKey{public.ProblemHookFailing, node, copyHook.Name}]
}

// outage returns the problem which says that a node or its store is down.
func (e evidence) outage(node string) *public.Problem {
	if n := e.Node(node); n != nil && n.State == topology.NodeActive { // Its straggler delays no replica.
		return e.suspension(node, storeDown)
	}
	return e.down(node)
}

func (e evidence) down(node string) *public.Problem {
	return cmp.Or(e.find(public.ProblemNodeDown, node), e.find(public.ProblemNodeRetired, node))
}

// suspension returns the problem which says that a node is suspended, if that is for one of the reasons.
func (e evidence) suspension(node string, reasons ...topology.SuspensionReason) *public.Problem {
	p := e.find(public.ProblemSuspended, node)
	if p == nil || !slices.Contains(reasons, e.Node(node).Suspension.Reason) {
		return nil
	}
	return p
}

func (e evidence) find(kind public.ProblemKind, node string) *public.Problem {
	return e.problems[problemKey{kind: kind, node: node}]
}
