package fsm

import (
	"errors"
	"fmt"
	"slices"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/textcheck"
)

// Check verifies the invariants of a topology, and returns the violations joined into one error. DecodeSnapshot calls
// it on every snapshot, and tests call it after every commit.
func Check(t *topology.Topology) error {
	if !t.Bootstrapped() {
		if len(t.Nodes) != 0 || len(t.Partitions) != 0 {
			return errors.New("fsm: the topology holds nodes or partitions but was never bootstrapped")
		}
		return nil
	}
	// A corrupt snapshot can contain anything, so first verify the structure that the other checks rely on.
	if err := checkShape(t); err != nil {
		return fmt.Errorf("fsm: %w", err)
	}
	var errs []error
	report := func(format string, args ...any) { errs = append(errs, fmt.Errorf(format, args...)) }
	checkNodes(t, report)
	checkClusterVersion(t, report)
	checkData(t, report)
	checkCatalog(t, report)
	checkSpace(t, report)
	checkFormerReplicas(t, report)
	checkStragglers(t, report)
	checkSingletons(t, report)
	checkSplit(t, report)
	checkBuckets(t, report)
	if p := t.Pause; p != nil && (p.Session == 0 || p.Session > t.Version || p.TTL < 0) {
		report("a pause has session %d and TTL %s", p.Session, p.TTL)
	}
	if r := t.Rebalance; r != nil && (r.Session == 0 || r.Session > t.Version) {
		report("a rebalance has session %d", r.Session)
	}
	for i, p := range t.Partitions {
		if len(errs) >= maxViolations {
			break
		}
		if p == nil || p.Index != i || p.ID != topology.PartitionID(i) {
			report("partition %d is missing or misnamed", i)
			continue
		}
		checkPartition(t, p, func(format string, args ...any) { report(p.ID+": "+format, args...) })
	}
	return errors.Join(errs...)
}

// maxViolations is the number of violations after which Check stops examining partitions, to keep the error readable.
const maxViolations = 100

// reportFunc records one violated invariant. Its arguments are those of fmt.Errorf.
type reportFunc func(format string, args ...any)

// checkShape verifies the configuration and the lengths of the slices, and that no node is nil.
func checkShape(t *topology.Topology) error {
	if err := t.Settings.Validate(); err != nil {
		return fmt.Errorf("settings: %w", err)
	}
	if err := t.Config.Validate(); err != nil {
		return err
	}
	switch {
	case !textcheck.IsID(t.ClusterID) || !textcheck.IsPrintable(t.Hash, textcheck.MaxIDBytes):
		return fmt.Errorf("ClusterID %.80q or Hash %.80q is malformed", t.ClusterID, t.Hash)
	case len(t.Partitions) != t.Config.PartitionCount:
		return fmt.Errorf("%d partitions, configured %d", len(t.Partitions), t.Config.PartitionCount)
	case t.Settings.MinInSyncReplicas < 0:
		return fmt.Errorf("settings: MinInSyncReplicas is %d", t.Settings.MinInSyncReplicas)
	case len(t.Nodes) > topology.MaxNodes:
		return fmt.Errorf("%d nodes, at most %d", len(t.Nodes), topology.MaxNodes)
	case len(t.Receipts) > maxReceipts:
		return fmt.Errorf("%d receipts, at most %d", len(t.Receipts), maxReceipts)
	}
	if i := slices.Index(t.Nodes, nil); i >= 0 {
		return fmt.Errorf("node %d is missing", i)
	}
	return nil
}

func checkNodes(t *topology.Topology, report reportFunc) {
	uuids := make(map[string]string, len(t.Nodes))
	for i, n := range t.Nodes {
		if i > 0 && t.Nodes[i-1].ID >= n.ID {
			report("nodes are not sorted at %s", n.ID)
		}
		if other, ok := uuids[n.UUID]; ok {
			report("nodes %s and %s share a uuid", other, n.ID)
		}
		uuids[n.UUID] = n.ID
		if err := n.Validate(); err != nil {
			report("%w", err)
		}
		if n.Weight < 1 {
			report("node %s has weight %d", n.ID, n.Weight)
		}
		if !isValidIntent(n.Intent) || n.RestartTTL < 0 || n.StateIndex > t.Version {
			report("node %s has intent %.80q, restart %s, state index %d", n.ID, n.Intent, n.RestartTTL, n.StateIndex)
		}
		if err := topology.ValidateProblems(n.ID, n.Problems); err != nil {
			report("%w", err)
		}
		if err := n.Suspension.Validate(len(t.Partitions)); err != nil {
			report("%w", err)
		}
		if !topology.IsValidImpairment(n.Impairment) {
			report("node %s has impairment %.80q", n.ID, n.Impairment)
		}
		if n.State != topology.NodeActive && n.State != topology.NodeDown {
			report("node %s has %s", n.ID, n.State)
		}
	}
}

func checkPartition(t *topology.Topology, p *topology.Partition, report reportFunc) {
	for i, r := range p.Replicas {
		if i > 0 && p.Replicas[i-1].Node >= r.Node {
			report("replicas are not sorted at %s", r.Node)
		}
		if t.Node(r.Node) == nil {
			report("replica on unknown node %s", r.Node)
		}
		if err := r.Validate(); err != nil {
			report("replica on %s %w", r.Node, err)
		}
		if r.LogSession() > t.Version {
			report("replica on %s has session %d", r.Node, r.LogSession())
		}
		if r.State == topology.ReplicaLagging && !t.Active(r.Node) {
			report("%s is lagging, but down", r.Node)
		}
		if r.FallingBehind && !isCopying(t, p, &r) {
			report("%s is falling behind, but is not copying", r.Node)
		}
		isSettlingSource := p.Move != nil && p.Move.Stage == topology.StageSettle && p.Move.From == r.Node
		if r.State == topology.ReplicaLeaving && !isSettlingSource {
			report("%s is leaving without a move in the settle stage", r.Node)
		}
	}
	if p.Epoch == 0 && len(p.Replicas) != 0 {
		report("replicas without an epoch")
	}
	if p.Version > t.Version {
		report("version %d is above the topology's %d", p.Version, t.Version)
	}
	checkPrimary(t, p, report)
	checkElection(t, p, report)
	checkMove(t, p, report)
	checkDamage(t, p, report)
	checkPins(t, p, report)
}

func checkPrimary(t *topology.Topology, p *topology.Partition, report reportFunc) {
	if p.Primary == "" {
		if p.PrimaryIncarnation != 0 {
			report("an incarnation without a primary")
		}
		return
	}
	for _, r := range p.Replicas {
		if r.State == topology.ReplicaInSync && !t.Active(r.Node) {
			report("%s is in-sync but down, although the partition has a primary", r.Node)
		}
	}
	n, r := t.Node(p.Primary), p.Replica(p.Primary)
	if r == nil || r.State != topology.ReplicaInSync {
		report("the primary is not an in-sync replica")
	}
	if n == nil || n.State != topology.NodeActive || n.Incarnation != p.PrimaryIncarnation {
		report("the primary's incarnation is not active")
	}
	if p.Epoch == 0 {
		report("a primary without an epoch")
	}
}

func checkMove(t *topology.Topology, p *topology.Partition, report reportFunc) {
	move := p.Move
	if move == nil {
		return
	}
	if move.Session == 0 || move.Session > t.Version {
		report("a move has session %d", move.Session)
	}
	if err := move.Validate(); err != nil {
		report("a move %w", err)
	}
	if violation := moveViolation(t, p); violation != "" {
		report("a move %s", violation)
	}
}

// moveViolation returns the requirement of its current stage that p's move violates, or "" if the move is valid.
func moveViolation(t *topology.Topology, p *topology.Partition) string {
	move := p.Move
	target, source := p.Replica(move.To), p.Replica(move.From)
	switch move.Stage {
	case topology.StagePrepare:
		if target == nil || !target.NeedsCopy() || !t.Active(move.To) {
			return "is in the prepare stage, but its target is not an active learner"
		}
		if move.From != "" && source == nil {
			return "has a source that holds no replica"
		}
	case topology.StageRelease, topology.StageRevoke, topology.StageDrained:
		if target == nil || target.State != topology.ReplicaInSync || !t.Active(move.To) {
			return "hands the role over, but its target is not in-sync and active"
		}
		if p.Primary != move.From {
			return "hands the role over, but its source is not the primary"
		}
	case topology.StageSettle:
		if source == nil || source.State != topology.ReplicaLeaving || !t.Active(move.From) {
			return "is in the settle stage, but its source is not active and leaving"
		}
	default: // Move.Validate reports it.
	}
	return ""
}
