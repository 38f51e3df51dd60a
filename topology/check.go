package topology

import (
	"errors"
	"fmt"
	"slices"
)

// Check tests every invariant of a topology and returns all violations
// joined, or nil. It runs after every commit in tests, and on every snapshot
// that is read.
func (t *Topology) Check() error {
	if !t.Founded() {
		if len(t.Nodes) != 0 || len(t.Partitions) != 0 {
			return errors.New("topology: holds nodes or partitions but was never founded")
		}
		return nil
	}
	// What the walk below relies on comes first: a snapshot may hold anything.
	if err := t.checkShape(); err != nil {
		return fmt.Errorf("topology: %w", err)
	}
	var errs []error
	say := func(format string, args ...any) { errs = append(errs, fmt.Errorf(format, args...)) }
	t.checkNodes(say)
	t.checkData(say)
	t.checkSplit(say)
	if p := t.Pause; p != nil && (p.Session == 0 || p.Session > t.Version || p.TTL < 0) {
		say("a pause has session %d and TTL %s", p.Session, p.TTL)
	}
	if r := t.Rebalance; r != nil && (r.Session == 0 || r.Session > t.Version) {
		say("a rebalance has session %d", r.Session)
	}
	for i, p := range t.Partitions {
		if len(errs) >= maxViolations {
			break
		}
		if p == nil || p.Index != i || p.ID != Name(i) {
			say("partition %d is missing or misnamed", i)
			continue
		}
		t.checkPartition(p, func(format string, args ...any) { say(p.ID+": "+format, args...) })
	}
	return errors.Join(errs...)
}

// maxViolations bounds the report: a broken map of 65,536 partitions is not
// better understood by 65,536 sentences.
const maxViolations = 100

// violation takes note of one broken invariant, in prose.
type violation func(format string, args ...any)

// checkShape tests counts and pointers.
func (t *Topology) checkShape() error {
	if err := t.Settings.Validate(); err != nil {
		return fmt.Errorf("settings: %w", err)
	}
	if err := t.Config.Validate(); err != nil {
		return err
	}
	switch {
	case !validID(t.ClusterID) || !printable(t.Hash, maxIDBytes):
		return fmt.Errorf("ClusterID %.80q or Hash %.80q is malformed", t.ClusterID, t.Hash)
	case len(t.Partitions) != t.Config.PartitionCount:
		return fmt.Errorf("%d partitions, configured %d", len(t.Partitions), t.Config.PartitionCount)
	case len(t.Nodes) > MaxNodes:
		return fmt.Errorf("%d nodes, at most %d", len(t.Nodes), MaxNodes)
	case len(t.receipts) > maxReceipts:
		return fmt.Errorf("%d receipts, at most %d", len(t.receipts), maxReceipts)
	}
	if i := slices.Index(t.Nodes, nil); i >= 0 {
		return fmt.Errorf("node %d is missing", i)
	}
	return nil
}

func (t *Topology) checkNodes(say violation) {
	uuids := make(map[string]string, len(t.Nodes))
	for i, n := range t.Nodes {
		if i > 0 && t.Nodes[i-1].ID >= n.ID {
			say("nodes are not sorted at %s", n.ID)
		}
		if other, ok := uuids[n.UUID]; ok {
			say("nodes %s and %s share a uuid", other, n.ID)
		}
		uuids[n.UUID] = n.ID
		if err := n.Validate(); err != nil {
			say("%w", err)
		}
		if n.Weight < 1 {
			say("node %s has weight %d", n.ID, n.Weight)
		}
		if !n.Intent.valid() || n.Restart < 0 || n.StateIndex > t.Version {
			say("node %s has intent %.80q, restart %s, state index %d", n.ID, n.Intent, n.Restart, n.StateIndex)
		}
		if n.State != NodeActive && n.State != NodeDown {
			say("node %s has %s", n.ID, n.State)
		}
	}
}

func (t *Topology) checkPartition(p *Partition, say violation) {
	for i, r := range p.Replicas {
		if i > 0 && p.Replicas[i-1].Node >= r.Node {
			say("replicas are not sorted at %s", r.Node)
		}
		if t.Node(r.Node) == nil {
			say("replica on unknown node %s", r.Node)
		}
		if r.Session > t.Version || r.State < ReplicaLearner || r.State > ReplicaError {
			say("replica on %s has %s, session %d", r.Node, r.State, r.Session)
		}
		if r.Position != (Position{}) && (p.Primary != "" || r.State != ReplicaInSync) {
			say("%s has a position and does not wait", r.Node)
		}
		if r.Missed && r.State == ReplicaInSync {
			say("%s is in-sync, and has missed a write", r.Node)
		}
		if r.State == ReplicaLeaving && (p.Move == nil || p.Move.Stage != StageSettle || p.Move.From != r.Node) {
			say("%s is leaving without a move that settles", r.Node)
		}
	}
	if p.Lost && len(p.Replicas) != 0 {
		say("lost, and has replicas")
	}
	if p.Epoch == 0 && len(p.Replicas) != 0 {
		say("replicas without an epoch")
	}
	if p.Version > t.Version {
		say("version %d is above the topology's %d", p.Version, t.Version)
	}
	t.checkPrimary(p, say)
	t.checkMove(p, say)
}

func (t *Topology) checkPrimary(p *Partition, say violation) {
	if p.Primary == "" {
		if p.PrimaryIncarnation != 0 {
			say("an incarnation without a primary")
			return
		}
		last := ""
		for _, r := range p.Replicas {
			if r.State == ReplicaInSync && (!t.Active(r.Node) || !r.Position.Told && p.InSync() > 1) {
				return // it waits for this one
			}
			if r.State == ReplicaInSync {
				last = r.Node
			}
		}
		if last != "" {
			say("offline although %s is in-sync and active, and there is nobody to wait for", last)
		}
		return
	}
	for _, r := range p.Replicas {
		if r.State == ReplicaInSync && !t.Active(r.Node) {
			say("%s is in-sync but down, beside an active primary", r.Node)
		}
	}
	n, r := t.Node(p.Primary), p.Replica(p.Primary)
	if r == nil || r.State != ReplicaInSync {
		say("the primary is not an in-sync replica")
	}
	if n == nil || n.State != NodeActive || n.Incarnation != p.PrimaryIncarnation {
		say("the primary's incarnation is not active")
	}
	if p.Epoch == 0 {
		say("a primary without an epoch")
	}
}

func (t *Topology) checkMove(p *Partition, say violation) {
	m := p.Move
	if m == nil {
		return
	}
	if m.Session == 0 || m.Session > t.Version {
		say("a move has session %d", m.Session)
	}
	if m.Role && m.Stage != StageRevoke {
		say("a move of the role alone has %s", m.Stage)
	}
	if why := t.lacks(p); why != "" {
		say("a move %s", why)
	}
}

// lacks says what the partition's move has not, and its stage stands on; "" if it has all.
func (t *Topology) lacks(p *Partition) string {
	m := p.Move
	to, from := p.Replica(m.To), p.Replica(m.From)
	switch m.Stage {
	case StagePrepare:
		if to == nil || to.State != ReplicaLearner || !t.Active(m.To) {
			return "prepares a target that is not an active learner"
		}
		if m.From != "" && from == nil {
			return "has a source that holds no replica"
		}
	case StageRevoke:
		if to == nil || to.State != ReplicaInSync || !t.Active(m.To) {
			return "hands over to a target that is not in-sync and active"
		}
		if p.Primary != m.From {
			return "revokes a node that is not the primary"
		}
	case StageSettle:
		if from == nil || from.State != ReplicaLeaving || !t.Active(m.From) {
			return "settles without an active source that is leaving"
		}
	default:
		return "has " + m.Stage.String()
	}
	return ""
}

// CheckStep tests the invariants that hold between a topology and its
// successor: versions and epochs never go back, an epoch names one incarnation
// for ever, and of what the cluster was founded as only the replication factor
// changes, and the number of partitions by splits. Both must have passed Check.
func CheckStep(before, after *Topology) error {
	if after.Version < before.Version {
		return fmt.Errorf("topology: version went back from %d to %d", before.Version, after.Version)
	}
	if before.Founded() && !sameConfig(before, after) {
		return errors.New("topology: identity or configuration changed")
	}
	var errs []error
	for i, p := range before.Partitions {
		q := after.Partitions[i]
		switch {
		case q == p || q.equal(p): // from a snapshot it is another of the same
		case q.Epoch < p.Epoch:
			errs = append(errs, fmt.Errorf("%s: epoch went back from %d to %d", p.ID, p.Epoch, q.Epoch))
		case q.Epoch == p.Epoch && q.Primary != "" && p.Primary != "" &&
			(q.Primary != p.Primary || q.PrimaryIncarnation != p.PrimaryIncarnation):
			errs = append(errs, fmt.Errorf("%s: epoch %d names %s and %s", p.ID, p.Epoch, p.Primary, q.Primary))
		case q.Epoch == p.Epoch && p.Primary == "" && q.Primary != "":
			errs = append(errs, fmt.Errorf("%s: left offline without a new epoch", p.ID))
		case q.Version <= p.Version:
			errs = append(errs, fmt.Errorf("%s: changed under version %d", p.ID, q.Version))
		}
	}
	return errors.Join(errs...)
}
