package sim

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	"github.com/skshohagmiah/clusterkit/ring"
)

const (
	planInterval = 50 * ms
	// maxSplits is how often the partitions can double.
	maxSplits = 2
)

// control replaces Raft and the planner.
type control struct {
	topology *topology.Topology
	// topologies has every version, oldest first.
	topologies []*topology.Topology
	raftIndex  uint64
	// The control plane has no quorum until noQuorumUntil.
	noQuorumUntil time.Duration
	// keepRoles stops the planner from moving the roles of impaired nodes.
	keepRoles bool
}

func describeTopology(t *topology.Topology) string {
	var b strings.Builder
	fmt.Fprintf(&b, "version %d, minimum %d;", t.Version, t.EventualMinInSync())
	for _, n := range t.Nodes {
		fmt.Fprintf(&b, " %s %v %s", n.ID, n.State, n.Impairment)
	}
	for _, p := range t.Partitions {
		fmt.Fprintf(&b, "\n\tp%d epoch %d primary %q:", p.Index, p.Epoch, p.Primary)
		for _, r := range p.Replicas {
			fmt.Fprintf(&b, " %s/%v/%d", r.Node, r.State, r.LogSession())
		}
		if p.Move != nil {
			fmt.Fprintf(&b, " move %s>%s %v", p.Move.From, p.Move.To, p.Move.Stage)
		}
	}
	return b.String()
}

func (s *simulation) bootstrap() {
	s.topology = &topology.Topology{}
	s.commit(fsm.Bootstrap{ClusterID: "sim", Hash: ring.XXHash64.String(), Config: topology.Config{
		ClusterName: "sim", PartitionCount: s.partitions, ReplicationFactor: s.replicationFactor,
		Buckets: s.partitions << (maxSplits + 1),
	}})
	s.commit(fsm.Configure{Settings: topology.Settings{MinInSyncReplicas: s.minInSync}})
	s.after(planInterval, s.plan)
}

// commit applies one entry and publishes the result. It reports whether the topology has changed.
func (s *simulation) commit(commands ...fsm.Command) bool {
	s.raftIndex++
	previous := s.topology
	next, _ := fsm.Apply(previous, s.raftIndex, fsm.Entry{Commands: commands})
	if next == previous {
		return false
	}
	if more := suspensions(next); len(more) > 0 {
		next, _ = fsm.Apply(previous, s.raftIndex, fsm.Entry{Commands: slices.Concat(commands, more)})
	}
	if s.trace != nil {
		s.logf("commit %T%+v: %s", commands[0], commands, describeTopology(next))
	}
	s.topology = next
	s.topologies = append(s.topologies, next)
	s.observeTopology(previous)
	s.story.tellTopology(previous, next)
	s.releaseHeld()
	for _, m := range s.machines {
		if p := m.process; p != nil {
			wait := max(m.isolatedUntil, m.staleUntil, s.now) - s.now
			p.after(wait+s.delay(s.latency, time.Second), func() { p.receiveTopology(next) })
		}
	}
	return true
}

func (p *process) receiveTopology(t *topology.Topology) {
	n := t.Node(p.id)
	if n == nil || n.Incarnation != p.incarnation || (p.latest != nil && t.Version <= p.latest.Version) {
		return
	}
	p.latest = t
	p.renewLease()
	p.after(p.sim.delay(20*us, 100*ms), func() {
		if last := len(p.offered) - 1; last >= 0 && p.offered[last] == p.latest {
			return
		}
		p.sim.logf("%s gets version %d", p.id, p.latest.Version)
		p.offered = append(p.offered, p.latest)
		p.must(p.engine.SetTopology(p.latest))
	})
}

// updateView finds the topology that the engine has applied, and submits the requests that waited for it.
func (p *process) updateView() {
	version := p.engine.Replication.TopologyVersion()
	i := slices.IndexFunc(p.offered, func(t *topology.Topology) bool { return t.Version == version })
	if i < 0 || p.view == p.offered[i] {
		return
	}
	p.offered = p.offered[i:]
	p.view = p.offered[0]
	for _, x := range p.waiting {
		p.after(0, func() { p.submit(x) })
	}
	p.waiting = nil
}

func (p *process) isServing(partition int, epoch uint64) bool {
	if p.sim.now >= p.leaseUntil {
		return false
	}
	assignment := p.latest.Partitions[partition]
	return assignment.Serving() == p.id && assignment.Epoch == epoch
}

func (p *process) hasLease(partition int, epoch uint64) bool {
	serving := p.isServing(partition, epoch)
	if serving {
		p.sim.observeService(p, partition)
	}
	return serving
}

func (p *process) reachesControl() bool {
	return p.sim.now >= max(p.isolatedUntil, p.sim.noQuorumUntil)
}

func (p *process) isRegistered() bool {
	n := p.sim.topology.Node(p.id)
	return n != nil && n.Incarnation == p.incarnation && n.State == topology.NodeActive
}

// renewLease extends the lease of a node that has seen its current registration.
func (p *process) renewLease() {
	s := p.sim
	registered := p.isRegistered() && p.latest != nil && p.latest.Version >= s.topology.Node(p.id).StateIndex
	if registered && p.reachesControl() {
		p.leaseUntil = s.now + s.lease
	}
}

func (p *process) contactControl() {
	s := p.sim
	if p.reachesControl() && !p.isRegistered() {
		storage := topology.StorageDurable
		if s.volatile {
			storage = topology.StorageVolatile
		}
		s.commit(fsm.RegisterNode{Node: topology.Node{
			ID: p.id, UUID: p.id, Incarnation: p.incarnation, Storage: storage,
			ReportsPositions: !s.volatile, HasTables: true,
			IP: p.id + ":1", RaftAddr: p.id + ":2", GossipAddr: p.id + ":3",
		}})
	}
	p.renewLease()
	if p.reportDue {
		p.report()
	}
}

// propose commits a command later. The commands of one process stay in order.
func (p *process) propose(command fsm.Command) {
	s := p.sim
	p.commandAt = max(p.commandAt, s.now+s.delay(ms, 300*ms))
	s.after(p.commandAt-s.now, func() { s.commit(command) })
}

// report sends the node's impairment, positions and drained roles to the control plane.
func (p *process) report() {
	p.reportDue = !p.reachesControl()
	if p.reportDue {
		return
	}
	if t := p.engine.Replication.PositionsTopology(); t != nil && t != p.engine.Replication.Topology() {
		for _, assignment := range t.Partitions { // A split waits for these.
			if assignment.NeedsPosition(p.id) {
				p.reportPosition(assignment)
			}
		}
	}
	if p.view == nil {
		return
	}
	if impairment := p.engine.Replication.Lag().Disk().Impairment(); impairment != p.reported {
		p.reported = impairment
		p.propose(fsm.ReportImpairment{Node: p.id, Incarnation: p.incarnation, Impairment: impairment})
	}
	p.reportDamage()
	for i, assignment := range p.view.Partitions {
		if !p.sim.volatile && assignment.NeedsPosition(p.id) {
			p.reportPosition(assignment)
		}
		move := assignment.Move
		revoked := move != nil && move.Stage == topology.StageRevoke && move.From == p.id
		if revoked && p.engine.Replication.Drained(i) {
			p.propose(fsm.Ack{
				Partition: i, Node: p.id, Incarnation: p.incarnation, Session: move.Session, Step: fsm.AckRevoked,
			})
		}
	}
}

func (p *process) reportPosition(assignment *topology.Partition) {
	last, committed := p.engine.Replication.Position(assignment.Index), p.engine.Replication.Committed(assignment.Index)
	p.propose(fsm.ReportPositions{
		Node: p.id, Incarnation: p.incarnation, Reports: map[int]fsm.PositionReport{assignment.Index: {
			Epoch:     assignment.Epoch,
			Last:      topology.Position{Known: true, Epoch: last.Epoch, Sequence: last.Index},
			Committed: topology.Position{Known: true, Epoch: committed.Epoch, Sequence: committed.Index},
		}},
	})
}

func (p *process) requestMembership(change fsm.Command) {
	s := p.sim
	s.logf("%s requests %+v", p.id, change)
	p.checkFlapping(change)
	if !p.reachesControl() || s.chance(s.jitter) {
		return
	}
	apply := func() { s.commit(change) }
	if !s.hold(nil, apply) {
		s.after(s.delay(ms, time.Second), apply)
	}
}

// maxJoinsPerSecond limits how often a primary may ask to add one follower. A deadline and the interval between
// repeated requests each allow only a few, so more mean that the rules for joining and for leaving contradict each
// other.
const maxJoinsPerSecond = 20

// checkFlapping fails the history if the primary adds and removes a follower in a loop.
func (p *process) checkFlapping(command fsm.Command) {
	change, ok := command.(fsm.MarkReplica)
	if !ok || !change.InSync {
		return
	}
	if p.joins == nil {
		p.joins = make(map[joinWindow]int)
	}
	window := joinWindow{change.Partition, change.Node, p.sim.now.Truncate(time.Second)}
	p.joins[window]++
	if p.joins[window] > maxJoinsPerSecond {
		p.sim.failf("%s has asked %d times in a second to add %s to p%d",
			p.id, p.joins[window], change.Node, change.Partition)
	}
}

type joinWindow struct {
	partition int
	node      string
	second    time.Duration
}

func (s *simulation) plan() {
	s.after(planInterval, s.plan)
	if s.now < s.noQuorumUntil || (s.topology.Partitions[0].Epoch == 0 && len(s.topology.Nodes) < s.nodes) {
		return
	}
	var failures []fsm.FailNode
	for _, n := range s.topology.Nodes {
		p := s.machine(n.ID).process
		// A crash ends the lease. A silent node is failed only after its lease has expired.
		lost := p == nil || (s.now >= p.leaseUntil && (p.paused || !p.reachesControl()))
		if n.State == topology.NodeActive && lost && s.chance(0.7) {
			failures = append(failures, fsm.FailNode{
				Node: n.ID, UUID: n.UUID, Incarnation: n.Incarnation, Reason: topology.DownSilence,
			})
		}
	}
	if len(failures) > 0 {
		s.commit(fsm.FailNodes{Nodes: failures})
	}
	for i := range s.topology.Partitions {
		s.planPartition(s.topology.Partitions[i])
	}
}

func (s *simulation) planPartition(p *topology.Partition) {
	t := s.topology
	switch {
	case p.Epoch == 0:
		place := fsm.Place{Partition: p.Index}
		for i := range s.replicationFactor {
			place.Replicas = append(place.Replicas, s.machines[(p.Index+i)%s.nodes].id)
		}
		s.commit(place)
	case len(p.Replicas) == 0:
		s.commit(fsm.Place{Partition: p.Index, Replicas: []string{pick(s, s.machines...).id}})
	case p.Primary == "":
		if t.CanElect(p) && s.chance(0.1) {
			s.commit(fsm.PromoteReplica{Partition: p.Index})
		} else if p.InSync() == 0 || (s.acceptLoss && t.ActiveInSync(p) == 0 && s.chance(0.3)) {
			s.commit(fsm.PromoteReplica{Partition: p.Index, Node: pick(s, p.Replicas...).Node})
		}
	case p.Move != nil:
		if p.Move.Stage == topology.StageSettle {
			s.commit(fsm.MoveSettle{Partition: p.Index, Session: p.Move.Session})
		}
	case p.Replica(p.Primary).Damaged() && !p.NoIntactReplica():
		s.findSuccessor(p, func(r topology.Replica) bool { return fsm.CanServeAllKeys(t, &r) })
	case !t.Node(p.Primary).CanStayPrimary() && !s.keepRoles:
		s.findSuccessor(p, func(r topology.Replica) bool { return t.Node(r.Node).CanBecomePrimary() })
	case len(p.Replicas) < s.replicationFactor:
		s.moveReplica(p, "", pick(s, s.machines...).id)
	case len(p.Replicas) > s.replicationFactor:
		s.moveReplica(p, pick(s, p.Replicas...).Node, "")
	}
}

// findSuccessor offers the primary role to a random replica, if that one fits. A steady planner takes the first that
// fits.
func (s *simulation) findSuccessor(p *topology.Partition, fits func(topology.Replica) bool) {
	candidates := p.Replicas
	if !s.steady {
		candidates = []topology.Replica{pick(s, p.Replicas...)}
	}
	if i := slices.IndexFunc(candidates, fits); i >= 0 {
		s.transferRole(p, candidates[i].Node)
	}
}

func (s *simulation) transferRole(p *topology.Partition, to string) {
	s.commit(fsm.MoveStart{
		Partition: p.Index, Version: p.Version, From: p.Primary, To: to, RoleOnly: true, Reason: topology.ReasonBalance,
	})
}

func (s *simulation) moveReplica(p *topology.Partition, from, to string) {
	s.commit(fsm.MoveStart{Partition: p.Index, Version: p.Version, From: from, To: to, Reason: topology.ReasonBalance})
}

// split reports whether a split has started.
func (s *simulation) split() bool {
	command := fsm.Split{Count: 2 * len(s.topology.Partitions), CapableNodes: make(map[string]uint64)}
	for _, n := range s.topology.Nodes {
		command.CapableNodes[n.ID] = n.Incarnation
	}
	return command.Count <= s.partitions<<maxSplits && s.commit(command)
}

// isHealthy reports whether all replicas are in-sync, and all nodes are well and know that.
func (s *simulation) isHealthy() bool {
	t := s.topology
	hasRot := func(m *machine) bool { return len(m.rot) > 0 }
	if slices.ContainsFunc(s.machines, hasRot) || slices.ContainsFunc(t.Partitions, (*topology.Partition).HasDamage) {
		return false
	}
	for _, p := range t.Partitions {
		if p.Primary == "" || p.Move != nil || p.InSync() != s.replicationFactor || p.InSync() != len(p.Replicas) {
			return false
		}
	}
	return !slices.ContainsFunc(s.machines, func(m *machine) bool {
		p := m.process
		return p == nil || p.paused || p.view != t || s.now >= p.leaseUntil || t.Node(m.id).Impaired()
	})
}

// crashAndFail crashes machines, and marks them as down in one commit.
func (s *simulation) crashAndFail(machines ...*machine) {
	var command fsm.FailNodes
	for _, m := range machines {
		m.crash()
		if n := s.topology.Node(m.id); n != nil {
			command.Nodes = append(command.Nodes, fsm.FailNode{
				Node: n.ID, UUID: n.UUID, Incarnation: n.Incarnation, Reason: topology.DownSilence,
			})
		}
	}
	s.commit(command)
}
